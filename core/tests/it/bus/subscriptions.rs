//! The limits, filters and identities of subscriptions, and what a restart keeps of them.

use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::bus::lifecycle::SubscriptionState;
use strandline_core::bus::{BusConfig, BusRequest, Restore, SubscribeError, SubscribeRequest};
use strandline_core::storage::Filter;

use super::harness::{Harness, Seen, settings, wall};

const NOW: Monotonic = Monotonic::from_millis(0);

fn subscribe(harness: &mut Harness, name: &str, filter: Filter) -> Result<(), SubscribeError> {
    let result =
        harness.bus.subscribe(wall(0), SubscribeRequest::durable(name).filter(filter), harness.events.view());
    harness.run();
    result.map(drop)
}

/// Returns a filter of this size. A domain takes one byte, and a text two more than its length.
fn filter_of(bytes: usize) -> Filter {
    Filter::all().domain(3).domain(4).event_type("t").source(&"s".repeat(bytes - 7))
}

#[test]
fn a_name_can_have_128_bytes_and_a_filter_8_kib() {
    let (mut harness, name) = (Harness::new(settings()), "n".repeat(128));
    subscribe(&mut harness, &name, filter_of(8_192)).unwrap();
    let refused = SubscribeError::Filter { name: "a".into(), len: 8_193, max: 8_192 };
    assert_eq!(subscribe(&mut harness, "a", filter_of(8_193)), Err(refused));
    assert_eq!(*harness.restart().named(&name).filter, filter_of(8_192));
}

#[test]
fn a_new_filter_replaces_the_old_one_in_the_limit_of_all_subscriptions() {
    let (config, bus) = settings();
    let mut harness = Harness::new((config, BusConfig { subscriptions_bytes_max: 250, ..bus }));
    // Each subscription takes 100 bytes besides its filter.
    for (name, bytes) in [("left", 10), ("next", 20), ("left", 30)] {
        subscribe(&mut harness, name, filter_of(bytes)).unwrap();
    }
    let full = Err(SubscribeError::Full { count: 2, bytes: 250, max: 250 });
    assert_eq!(subscribe(&mut harness, "next", filter_of(21)), full);
    assert_eq!(subscribe(&mut harness.restart(), "next", filter_of(21)), full);
}

fn sources(names: &str) -> Filter {
    names.split_whitespace().fold(Filter::all(), Filter::source)
}

/// Returns a bus on which one, two and four events of the sources `a`, `b` and `c` have followed the subscription.
fn waiting_for(filter: &str) -> Harness {
    let mut harness = Harness::new(settings());
    subscribe(&mut harness, "a", sources(filter)).unwrap();
    for (source, events) in [("a", 1), ("b", 2), ("c", 4)] {
        harness.publish_as(source, "type", events);
    }
    harness
}

#[test]
fn a_new_filter_is_refused_if_waiting_events_match_only_the_old_one() {
    for (old, new, given_up) in
        [("", "b", 5), ("b", "", 0), ("a b", "b c", 1), ("b", "c", 2), ("b d", "b", 0)]
    {
        let mut harness = waiting_for(old);
        let before = harness.named("a");
        match subscribe(&mut harness, "a", sources(new)) {
            Err(SubscribeError::OtherFilter { waiting, .. }) => {
                assert_eq!(waiting, given_up, "{old} to {new}");
                assert_eq!(harness.named("a"), before);
            }
            result => {
                assert_eq!((result, given_up), (Ok(()), 0), "{old} to {new}");
                assert_eq!(*harness.named("a").filter, sources(new));
            }
        }
    }
}

#[test]
fn only_a_position_after_the_waiting_events_lets_a_filter_leave_them_out() {
    for (after, is_accepted) in [(0, false), (2, false), (3, true), (7, true), (8, false), (99, false)] {
        let mut harness = waiting_for("b");
        let request = SubscribeRequest::durable("a").filter(sources("c")).after(after);
        assert_eq!(
            harness.bus.subscribe(wall(0), request, harness.events.view()).is_ok(),
            is_accepted,
            "{after}"
        );
    }
}

#[test]
fn a_new_subscription_is_stored_with_its_first_position() {
    let (mut harness, request) = (Harness::new(settings()), SubscribeRequest::durable("a"));
    harness.publish(5);
    let connection = harness.subscribe(request.clone().after(2));
    harness.bus.disconnect(Monotonic::default(), wall(0), connection);
    assert_eq!(harness.named("a").state, SubscriptionState::Suspended);
    harness.run();
    let mut harness =
        Harness::prepared(harness.events_disk, harness.records_disk, harness.config, 0, |restore| {
            assert_eq!(restore.positions().collect::<Vec<_>>(), [("a", Seq::new(3))]);
            assert_eq!(restore.events_end(), Seq::new(3));
        });
    assert_eq!(harness.first_seen(request), Seen::Event(3));
}

#[test]
fn a_suspension_keeps_its_time_after_a_restart_unless_that_is_in_the_future() {
    for (now, since) in [(900, 500), (100, 100)] {
        let mut harness = Harness::new(settings());
        let connection = harness.subscribe(SubscribeRequest::durable("a"));
        harness.wait(500);
        harness.disconnect(connection);
        harness.wait(200);
        assert_eq!(Harness { now, ..harness }.restart().named("a").since, wall(since));
    }
}

#[test]
fn each_record_of_a_new_subscription_keeps_its_id_from_being_reused_or_overflowing() {
    let Harness { mut bus, events, .. } = Harness::new(settings());
    let old = bus.subscribe(wall(0), SubscribeRequest::durable("old"), events.view()).unwrap().subscription;
    for _ in 0..2 {
        let Some(BusRequest::Record { payload, .. }) = bus.poll_request(NOW) else { panic!("no record") };
        assert!(!bus.is_recorded(old), "a requested record is not durable yet");
        let mut restore = Restore::new();
        restore.add_record(Seq::ZERO, &payload).unwrap();
        let mut restored = restore.start(BusConfig::default(), NOW, wall(0), events.view());
        let new = restored.subscribe(wall(0), SubscribeRequest::durable("new"), events.view()).unwrap();
        assert!(new.subscription > old);

        for (id, is_valid) in [((1_u64 << 63) - 1, true), (1 << 63, false)] {
            let changed = [&payload[..8], &id.to_le_bytes(), &payload[16..]].concat();
            assert_eq!(Restore::new().add_record(Seq::ZERO, &changed).is_ok(), is_valid);
        }
    }
}

#[test]
fn connection_numbers_rise_with_each_connection_and_record_whatever_the_clock_says() {
    let (harness, mut numbers) = (Harness::new(settings()), Vec::new());
    for record in 0..20 {
        let (mut restore, wall) = (Restore::new(), wall((20 - record) * 1_300_000));
        restore.add_record(Seq::new(record), &[]).unwrap();
        let mut bus = restore.start(BusConfig::default(), NOW, wall, harness.events.view());
        for _ in 0..2 {
            numbers.push(
                bus.subscribe(wall, SubscribeRequest::default(), harness.events.view()).unwrap().number,
            );
        }
    }
    assert!(numbers.is_sorted_by(|earlier, later| earlier < later), "{numbers:?}");
}
