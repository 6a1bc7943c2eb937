//! The retention thread, with publishers and subscribers at the same time.

use strandline_core::Seq;
use strandline_core::bus::Retention;

use super::{
    Follower, KEEPS_ALL, MemoryDisk, draft, either, explore, open, open_with, payload, settings, spawn,
};
use crate::bus::SubscribeRequest;

/// Returns a payload that fills a segment, so that dropping the event removes a file.
fn large(n: u32) -> Vec<u8> {
    let mut payload = payload(7, n);
    payload.resize(60_000, b'x');
    payload
}

/// Events may be dropped while they are published, replayed or delivered. Each event must arrive once and in
/// order, or be in a gap.
#[test]
fn each_event_is_delivered_or_in_a_gap_while_events_are_dropped() {
    explore("events that expire", 1_000, || {
        let disk = MemoryDisk::default();
        let ages = Retention { age_ms_max: Some(2), compact_above: 0, ..KEEPS_ALL };
        let bus = open_with(&disk, settings(ages));
        let followers = [SubscribeRequest::durable("a"), SubscribeRequest::default()]
            .map(|request| Follower::new(bus.subscribe(request).unwrap(), 1, None));
        let handle = bus.clone();
        let publisher = spawn(move || {
            for n in 0..4 {
                handle.publish(draft(&large(n))).unwrap();
            }
        });
        let followers = followers.map(|mut follower| spawn(move || assert!(follower.follow(7).is_none())));
        for n in 4..6 {
            bus.publish(draft(&large(n))).unwrap();
        }
        publisher.join().unwrap();
        if either() {
            bus.compact().unwrap();
        }
        for follower in followers {
            follower.join().unwrap();
        }
        bus.close().unwrap();
        let first = bus.events().first();
        let again = open(&disk.after_power_loss());
        assert_eq!((again.events().first(), again.events().next_seq()), (first, Seq::new(7)));
        again.close().unwrap();
    });
}

/// The publishers need more space than there is. The retention thread makes room within the limit, and no
/// event is refused.
#[test]
fn the_retention_thread_makes_room_for_publishers() {
    explore("room for publishers", 300, || {
        let disk = MemoryDisk::default();
        let small = Retention { compact_above: 600 << 10, ..KEEPS_ALL };
        let bus = open_with(&disk, settings(small));
        let subscription = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        let publishers = [1, 2].map(|_| {
            let (handle, disk_handle) = (bus.clone(), disk.clone());
            spawn(move || {
                for n in 0..9 {
                    handle.publish(draft(&large(n))).unwrap();
                    assert!(disk_handle.bytes() <= 1 << 20, "{} bytes", disk_handle.bytes());
                }
            })
        });
        let mut follower = Follower::new(subscription, 1, None);
        assert!(follower.follow(19).is_none());
        for publisher in publishers {
            publisher.join().unwrap();
        }
        assert!(bus.events().first() > Seq::new(1), "old events were dropped");
        bus.close().unwrap();
    });
}

/// Events that a subscriber still needs are pinned: retention does not drop them until their acknowledgement
/// is durable.
#[test]
fn pinned_events_are_dropped_after_their_acknowledgement_is_durable() {
    explore("pinned events", 500, || {
        let disk = MemoryDisk::default();
        let small = Retention { compact_above: 300 << 10, ..KEEPS_ALL };
        let bus = open_with(&disk, settings(small));
        let subscription = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        let mut follower = Follower::new(subscription, 1, None);
        let reader_thread = spawn(move || {
            assert!(follower.follow(8).is_none());
            assert_eq!(follower.delivered, [1, 2, 3, 4, 5, 6, 7], "pinned events are not dropped");
            follower.subscription.acknowledge_nowait(Seq::new(7)).unwrap();
            follower.subscription.disconnect();
        });
        for n in 0..7 {
            bus.publish(draft(&large(n))).unwrap();
        }
        reader_thread.join().unwrap();
        for n in 7..9 {
            bus.publish(draft(&large(n))).unwrap();
        }
        bus.compact().unwrap();
        assert!(bus.events().first() > Seq::new(1));
        assert!(
            super::after_power_loss(&disk).acknowledged >= Seq::new(7),
            "events were dropped before the acknowledgement was durable"
        );
        bus.close().unwrap();
    });
}

/// An idle retention thread sleeps. A new event wakes it at once, because the age of an event counts from
/// when the bus first sees it.
#[test]
fn an_idle_retention_thread_sleeps_until_an_event_is_published() {
    explore("idle retention", 400, || {
        let disk = MemoryDisk::default();
        let hours = Retention { age_ms_max: Some(7_200_000), ..KEEPS_ALL };
        let bus = open_with(&disk, settings(hours));
        for n in 0..2 {
            // The retention thread lists the files of both journals each time that it applies the policy.
            let before = disk.lists();
            for _ in 0..100 {
                shuttle::thread::yield_now();
            }
            let listed = disk.lists() - before;
            assert!(listed <= 12, "the directory was listed {listed} times without a reason");
            let before = disk.lists();
            bus.publish(draft(&payload(1, n))).unwrap();
            while n == 0 && disk.lists() == before {
                shuttle::thread::yield_now();
            }
        }
        bus.close().unwrap();
    });
}
