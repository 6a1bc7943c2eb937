//! A bus whose disk fails or is full.

use shuttle::rand::{Rng, thread_rng};
use strandline_core::Seq;
use strandline_core::bus::Retention;

use super::{
    Follower, KEEPS_ALL, MemoryDisk, TestBus, draft, explore, open, open_with, payload, settings, spawn,
};
use crate::AppendError;
use crate::bus::{EVENT_JOURNAL, EventBusError, Received, SUBSCRIPTIONS, SubscribeRequest};
use crate::disk::test_disk::{EIO, ENOSPC};
use crate::thread_tests::memory_disk::Fault;

/// If the journal `subscriptions` fails, the whole bus stops. Every waiting thread gets an error, and
/// everything that was reported as durable is durable.
#[test]
fn a_failed_journal_of_subscriptions_stops_the_bus_and_loses_nothing() {
    explore("a failing journal of subscriptions", 1_500, || {
        let disk = MemoryDisk::default();
        let bus = open(&disk);
        let subscription = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        let call = if super::either() { "sync" } else { "write" };
        disk.inject_in(SUBSCRIPTIONS, call, thread_rng().gen_range(0..3), Fault::Error(EIO));
        let mut follower = Follower::new(subscription, 1, Some(&disk));
        let reader_thread = spawn(move || {
            let mut acknowledged = 0;
            for end in 2..=5 {
                if let Some(received) = follower.follow(end) {
                    assert!(matches!(received, Received::Closed), "{received:?}");
                    return (acknowledged, true);
                }
                let sequence = follower.next - 1;
                match follower.subscription.acknowledge(Seq::new(sequence)) {
                    Ok(()) => acknowledged = sequence,
                    Err(EventBusError::Poisoned(_)) => return (acknowledged, true),
                    Err(other) => panic!("{other}"),
                }
            }
            (acknowledged, false)
        });
        let publishers = [1, 2].map(|source| {
            let handle = bus.clone();
            spawn(move || (0..2).filter(|&n| try_publish(&handle, &payload(source, n))).count() as u64)
        });
        let published: u64 = publishers.into_iter().map(|one| one.join().unwrap().unwrap()).sum();
        let (acknowledged, stopped) = reader_thread.join().unwrap().unwrap();
        let closed = bus.close();
        assert!(!stopped || matches!(closed, Err(EventBusError::Poisoned(_))), "{closed:?}");
        assert!(stopped || published == 4, "{published} of 4 were published on a sound bus");
        let recorded = super::after_power_loss(&disk).acknowledged;
        assert!(
            recorded >= Seq::new(acknowledged),
            "acknowledgement {acknowledged} was reported as durable, but only {recorded} is"
        );
        let again = open(&disk.after_power_loss());
        assert!(
            again.events().next_seq().get() > published,
            "{published} events were reported as durable, but not all of them are"
        );
        again.close().unwrap();
    });
}

/// Publishes an event. Returns `false` if the bus has stopped.
fn try_publish(bus: &TestBus, payload: &[u8]) -> bool {
    match bus.publish(draft(payload)) {
        Ok(_) => true,
        Err(AppendError::Poisoned(_)) => false,
        Err(other) => panic!("{other}"),
    }
}

/// If losses cannot be recorded, no event is dropped. A publisher that waits for room gets an error.
#[test]
fn no_event_is_dropped_if_losses_cannot_be_recorded() {
    explore("losses that cannot be recorded", 300, || {
        let disk = MemoryDisk::default();
        let bus = open_with(&disk, settings(Retention { compact_above: 600 << 10, ..KEEPS_ALL }));
        let subscription = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        let fault = if super::either() { Fault::Panic } else { Fault::Error(EIO) };
        disk.inject_in(SUBSCRIPTIONS, "sync", 0, fault);
        let publishers = [1, 2].map(|_| {
            let handle = bus.clone();
            spawn(move || (0..9).filter(|_| handle.publish(draft(&[b'x'; 60_000])).is_err()).count())
        });
        let refused: usize = publishers.into_iter().map(|one| one.join().unwrap().unwrap()).sum();
        assert!(refused > 0, "no publisher got an error");
        assert_eq!(bus.events().first(), Seq::new(1));
        let mut follower = Follower::new(subscription, 1, None);
        let end = bus.events().durable_end().get();
        // The bus decided on a gap, but can neither record nor deliver it.
        let received = follower.follow(end);
        assert!(matches!(received, None | Some(Received::Closed)), "{received:?}");
        assert!(matches!(bus.close(), Err(EventBusError::Poisoned(_))));
    });
}

#[test]
fn a_requested_trim_is_done_whichever_thread_finds_no_space_for_its_gaps() {
    explore("trims without space", 1_000, || {
        let disk = MemoryDisk::default();
        let bus = open(&disk);
        drop(bus.subscribe(SubscribeRequest::durable("a")).unwrap());
        bus.publish_all([draft(b"x"); 4]).unwrap();
        disk.inject_in(SUBSCRIPTIONS, "write", 0, Fault::Error(ENOSPC));
        let operators = [2, 3].map(Seq::new).map(|first| {
            let bus = bus.clone();
            spawn(move || {
                bus.trim_to(first).unwrap();
                assert!(bus.events().first() >= first, "the trim to {first} has returned too early");
            })
        });
        for operator in operators {
            operator.join().unwrap().unwrap();
        }
        bus.close().unwrap();
    });
}

/// Subscribers receive the durable events before they learn that the journal has stopped. The retention
/// thread still records their acknowledgements.
#[test]
fn acknowledgements_are_recorded_after_the_journal_of_events_stopped() {
    explore("a failing journal of events", 1_000, || {
        let disk = MemoryDisk::default();
        let bus = open(&disk);
        for n in 0..2 {
            bus.publish(draft(&payload(1, n))).unwrap();
        }
        let subscription = bus.subscribe(SubscribeRequest::durable("a").after(0)).unwrap();
        disk.inject_in(EVENT_JOURNAL, "sync", thread_rng().gen_range(0..2), Fault::Error(EIO));
        let mut follower = Follower::new(subscription, 1, Some(&disk));
        let reader_thread = spawn(move || {
            assert!(matches!(follower.follow(u64::MAX), Some(Received::Closed)));
            follower
        });
        while bus.publish(draft(&payload(1, 9))).is_ok() {}
        let follower = reader_thread.join().unwrap().unwrap();
        let last = Seq::new(follower.next - 1);
        follower.subscription.acknowledge_nowait(last).unwrap();
        while super::after_power_loss(&disk).acknowledged < last {
            shuttle::thread::yield_now();
        }
        assert!(matches!(bus.close(), Err(EventBusError::Poisoned(_))));
    });
}

/// Acknowledgements that are reported as durable are durable. The others are in effect too, and are recorded
/// once there is space.
#[test]
fn an_acknowledgement_without_space_is_not_reported_as_durable() {
    explore("acknowledgements without space", 800, || {
        let disk = MemoryDisk::default();
        let bus = open(&disk);
        for n in 0..4 {
            bus.publish(draft(&payload(1, n))).unwrap();
        }
        let subscription = bus.subscribe(SubscribeRequest::durable("a").after(0)).unwrap();
        let connection = subscription.connection();
        let mut follower = Follower::new(subscription, 1, Some(&disk));
        assert!(follower.follow(5).is_none());
        for passing in [0, thread_rng().gen_range(0..3)] {
            disk.inject_in(SUBSCRIPTIONS, "write", passing, Fault::Error(ENOSPC));
        }
        let acknowledge = |sequences: [u64; 2]| {
            let (handle, disk) = (bus.clone(), disk.clone());
            spawn(move || {
                for sequence in sequences {
                    let ack = crate::bus::AckRequest { connection, sequence: Seq::new(sequence) };
                    match handle.acknowledge(ack) {
                        // A later acknowledgement would hide a lost one, so each is checked at once.
                        Ok(()) => {
                            let recorded = super::after_power_loss(&disk).acknowledged;
                            assert!(
                                recorded >= Seq::new(sequence),
                                "acknowledgement {sequence} was reported as durable, but only {recorded} is"
                            );
                        }
                        Err(EventBusError::NoSpace) => {}
                        Err(other) => panic!("{other}"),
                    }
                }
            })
        };
        // A thread that repeats an acknowledgement appends nothing, and relies on the record of another.
        let threads = [[2, 3], [2, 3], [2, 4], [1, 3]].map(acknowledge);
        for thread in threads {
            thread.join().unwrap();
        }
        disk.clear_faults();
        bus.close().unwrap();
        assert_eq!(
            super::after_power_loss(&disk).acknowledged,
            Seq::new(4),
            "the acknowledgement is recorded later"
        );
        assert!(matches!(super::receive(&mut follower.subscription, false), Received::Closed));
    });
}

/// Losses cannot be recorded for a while. The retention thread sleeps until the next retry.
#[test]
fn the_retention_thread_sleeps_while_the_disk_is_full() {
    explore("retention without space", 300, || {
        let disk = MemoryDisk::default();
        let bus = open_with(&disk, settings(Retention { age_ms_max: Some(1), ..KEEPS_ALL }));
        let subscription = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
        for _ in 0..2 {
            disk.inject_in(SUBSCRIPTIONS, "write", 0, Fault::Error(ENOSPC));
        }
        bus.publish(draft(&payload(1, 0))).unwrap();
        let before = disk.lists();
        for _ in 0..200 {
            shuttle::thread::yield_now();
        }
        assert!(disk.lists() - before < 40, "the directory was listed {} times", disk.lists() - before);
        drop(subscription);
        disk.clear_faults();
        bus.close().unwrap();
    });
}
