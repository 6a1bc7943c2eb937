//! Tests of the bus with real files and threads.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::thread;

use strandline_testkit::{directory_bytes, wait_until};

use super::lifecycle::SubscriptionState;
use super::*;
use crate::directory::files::directory::Directory;
use crate::disk::test_disk::TestDisk;
use crate::{AppendError, EventDraft};

pub(super) fn open(disk: &TestDisk) -> EventBus {
    open_with(disk, BusSettings::default())
}

pub(super) fn open_with(disk: &TestDisk, settings: BusSettings) -> EventBus {
    EventBus::open_with(&Directory::on(disk.clone()), settings).unwrap().0
}

pub(super) fn draft(payload: &[u8]) -> EventDraft<'_> {
    EventDraft::new("type", "source", payload)
}

#[track_caller]
fn assert_within_a_mebibyte(disk: &TestDisk) {
    let bytes = directory_bytes(disk.path());
    assert!(bytes <= 1 << 20, "{bytes} bytes");
}

/// Returns a disk with the same files.
fn copy(disk: &TestDisk) -> TestDisk {
    let copy = TestDisk::new();
    for name in disk.names() {
        copy.put(&name, disk.read(&name));
    }
    copy
}

/// Receives events until another result arrives. Returns the numbers of the events, and that result.
pub(super) fn receive(subscription: &mut Subscriber) -> (Vec<u64>, Received) {
    let mut seen = Vec::new();
    loop {
        match subscription.recv(Some(std::time::Duration::ZERO)).unwrap() {
            Received::Events(batch) => seen.extend(batch.events().map(|event| event.seq.get())),
            other => return (seen, other),
        }
    }
}

#[test]
fn a_durable_subscriber_continues_after_its_acknowledgement() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    let mut context = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
    for n in 1..=5u64 {
        assert_eq!(bus.publish(draft(b"x")).unwrap(), Seq::new(n));
    }
    let (seen, last) = receive(&mut context);
    assert_eq!(seen, [1, 2, 3, 4, 5]);
    assert!(matches!(last, Received::TimedOut));
    context.acknowledge(Seq::new(3)).unwrap();
    drop(context);
    bus.close().unwrap();

    let bus = open(&disk);
    let status = &bus.subscriptions()[0];
    assert_eq!(
        (status.state, status.acknowledged, status.lag_events),
        (SubscriptionState::Suspended, Seq::new(3), 2)
    );
    let mut context = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
    let (seen, last) = receive(&mut context);
    assert_eq!(seen, [4, 5]);
    assert!(matches!(last, Received::AwaitingAck { sequence } if sequence == Seq::new(5)));
    assert!(
        matches!(receive(&mut context), (seen, Received::TimedOut) if seen.is_empty()),
        "`AwaitingAck` is returned once"
    );
    context.acknowledge(Seq::new(5)).unwrap();
    bus.publish(draft(b"y")).unwrap();
    assert_eq!(receive(&mut context).0, [6]);
}

#[test]
fn every_change_wakes_a_waiting_subscriber() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    let mut context = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
    let waiter = thread::spawn(move || {
        let Received::Events(batch) = context.recv(None).unwrap() else { panic!("expected an event") };
        assert_eq!(batch.events().count(), 1);
        assert!(matches!(context.recv(None).unwrap(), Received::Ended));
    });
    bus.publish(draft(b"x")).unwrap();
    wait_until("the event is delivered", || bus.subscriptions()[0].delivered == Seq::new(1));
    let mut again = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
    waiter.join().unwrap();
    assert_eq!(receive(&mut again).0, [1]);
    bus.publish(draft(b"y")).unwrap();
    let connection = again.connection();
    let waiter = thread::spawn(move || {
        let Received::Events(batch) = again.recv(None).unwrap() else {
            panic!("expected an event after the acknowledgement")
        };
        assert_eq!(batch.events().map(|event| event.seq).collect::<Vec<_>>(), [Seq::new(2)]);
        assert!(matches!(again.recv(None).unwrap(), Received::Closed));
    });
    bus.acknowledge(AckRequest { connection, sequence: Seq::new(1) }).unwrap();
    wait_until("the event is delivered", || bus.subscriptions()[0].delivered == Seq::new(2));
    bus.close().unwrap();
    waiter.join().unwrap();
    assert!(matches!(bus.publish(draft(b"z")), Err(AppendError::Closed)));
    assert!(matches!(bus.subscribe(SubscribeRequest::default()), Err(EventBusError::Closed)));
}

#[test]
fn a_new_event_wakes_a_task() {
    struct Woken(AtomicBool);
    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }
    let disk = TestDisk::new();
    let bus = open(&disk);
    let mut live = bus.subscribe(SubscribeRequest::default()).unwrap();
    let woken = Arc::new(Woken(AtomicBool::new(false)));
    let waker = Waker::from(Arc::clone(&woken));
    let mut context = Context::from_waker(&waker);
    assert!(live.poll_recv(&mut context).is_pending());
    bus.publish(draft(b"x")).unwrap();
    // Another thread may have led the commit.
    wait_until("the task is woken", || woken.0.load(Ordering::SeqCst));
    assert!(matches!(live.poll_recv(&mut context), Poll::Ready(Ok(Received::Events(_)))));
}

#[test]
fn a_fast_publisher_stays_within_the_limit_and_a_slow_subscriber_gets_a_gap() {
    let disk = TestDisk::new();
    let retention = Retention { age_ms_max: None, compact_above: 600 << 10, bytes_max: 1 << 20 };
    let bus = open_with(&disk, BusSettings::with_retention(retention));
    let mut slow = bus.subscribe(SubscribeRequest::durable("slow")).unwrap();
    let payload = [b'x'; 1_000];
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                for _ in 0..250 {
                    (0..4).for_each(|_| _ = bus.publish(draft(&payload)).unwrap());
                    assert_within_a_mebibyte(&disk);
                }
            });
        }
    });
    assert!(bus.events().first() > Seq::new(3_000), "old events were dropped");
    let Received::Gap(gap) = slow.recv(None).unwrap() else { panic!("expected a gap") };
    assert_eq!((gap.from, gap.to, gap.count), (Seq::new(1), Seq::new(4_000), Some(4_000)));
    slow.acknowledge(gap.resume_after).unwrap();
    bus.publish(draft(b"next")).unwrap();
    assert!(matches!(receive(&mut slow), (seen, _) if seen == [4_001]));
}

#[test]
fn acknowledgements_of_many_threads_survive_a_crash() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    bus.publish_all(std::iter::repeat_n(draft(b"x"), 500)).unwrap();
    let names: Vec<String> = (0..8).map(|n| format!("subscriber {n}")).collect();
    thread::scope(|scope| {
        for name in &names {
            scope.spawn(|| {
                let mut subscription = bus.subscribe(SubscribeRequest::durable(name).after(0)).unwrap();
                let (seen, _) = receive(&mut subscription);
                assert_eq!(seen, (1..=500).collect::<Vec<_>>());
                for sequence in 1..=250 {
                    subscription.acknowledge_nowait(Seq::new(sequence)).unwrap();
                }
                subscription.acknowledge(Seq::new(251)).unwrap();
            });
        }
    });
    // Copy the files as a killed process would leave them.
    let copy = copy(&disk);
    let bus_after = open(&copy);
    let acknowledged: Vec<u64> =
        bus_after.subscriptions().iter().map(|status| status.acknowledged.get()).collect();
    assert_eq!(acknowledged, [251; 8]);
    drop(bus);
}

#[test]
fn a_bus_above_its_size_limit_opens_only_if_events_may_be_dropped() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    for _ in 0..30 {
        bus.publish(draft(&[b'x'; 100_000])).unwrap();
    }
    bus.close().unwrap();
    drop(bus);
    let retention = Retention { bytes_max: 1 << 20, compact_above: 1 << 20, age_ms_max: None };
    let settings = BusSettings::with_retention(retention);
    let refused = EventBus::open_with(&Directory::on(disk.clone()), settings.clone()).unwrap_err();
    assert!(matches!(refused, BusOpenError::WouldDrop { .. }), "{refused}");
    let bus = open_with(&disk, BusSettings { may_drop_at_open: true, ..settings });
    assert!(bus.events().first() > Seq::new(1));
    assert_eq!(bus.publish(draft(b"x")).unwrap(), Seq::new(31), "the numbers continue");
    assert_within_a_mebibyte(&disk);
}

#[test]
fn a_closed_bus_refuses_to_change_subscriptions() {
    let disk = TestDisk::new();
    let directory = Directory::on(disk);
    let (bus, _) = EventBus::open_with(&directory, BusSettings::default()).unwrap();
    drop(bus.subscribe(SubscribeRequest::durable("context")).unwrap());
    bus.close().unwrap();
    assert!(matches!(bus.remove("context"), Err(EventBusError::Closed)));
    assert!(matches!(bus.force_acknowledge("context", Seq::ZERO), Err(EventBusError::Closed)));
    assert_eq!(bus.subscriptions().len(), 1);
}

#[test]
fn a_trim_of_the_journal_itself_gives_a_gap_to_exactly_those_who_miss_events() {
    let bus = open(&TestDisk::new());
    let other = Filter::all().source("other");
    let requests = [
        SubscribeRequest::durable("all"),
        SubscribeRequest::default(),
        SubscribeRequest::durable("other").filter(other),
    ];
    let [mut durable, mut unnamed, mut other] = requests.map(|request| bus.subscribe(request).unwrap());
    bus.publish_all([draft(b"1"); 10]).unwrap();
    bus.events().trim_to(Seq::new(6)).unwrap();
    for subscriber in [&mut durable, &mut unnamed] {
        let Received::Gap(gap) = subscriber.recv(None).unwrap() else { panic!("no gap") };
        assert_eq!((gap.from.get(), gap.to.get(), gap.count), (1, 10, Some(10)));
    }
    bus.publish(EventDraft::new("type", "other", b"")).unwrap();
    assert!(matches!(other.recv(None).unwrap(), Received::Events(_)));
}
