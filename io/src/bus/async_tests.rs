//! Tests of the async calls of buses and journals. Most of them hold the disk, so a call that blocks its
//! thread never returns.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::future::Future;
use std::pin::{Pin, pin};
use std::sync::mpsc::{Sender, channel};
use std::task::{Context, Poll, Wake, Waker};
use std::thread::{self, Thread};

use strandline_core::base::IoCause;
use strandline_core::storage::{Condition, OwnedDraft};
use strandline_core::{Config, EventFraming, ReadError, ReadUpTo};

use super::lifecycle::SubscriptionState;
use super::tests::{draft, open, open_with};
use super::*;
use crate::disk::test_disk::{EMFILE, ENOSPC, Fault, TestDisk};
use crate::{AppendError, Directory, Journal, ReadStep};

struct Unpark(Thread);

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

/// Runs a future, which must be `Send` like those of a runtime with several threads.
fn block_on<T>(future: impl Future<Output = T> + Send) -> T {
    let (mut future, waker) = (pin!(future), Waker::from(Arc::new(Unpark(thread::current()))));
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(result) => return result,
            Poll::Pending => thread::park(),
        }
    }
}

fn is_pending(future: Pin<&mut impl Future>) -> bool {
    future.poll(&mut Context::from_waker(Waker::noop())).is_pending()
}

/// Returns a bus whose three events are only in files.
fn with_old_events(disk: &TestDisk) -> EventBus {
    open(disk).publish_all([draft(b"old"); 3]).unwrap();
    open(disk)
}

/// Blocks the next read of events until the result is dropped.
fn hold_read(disk: &TestDisk) -> Sender<()> {
    let (release, released) = channel();
    disk.before_next("open event-journal-0", move || released.recv().unwrap_or(()));
    release
}

fn numbers(received: Result<Received, ReadError>) -> Vec<u64> {
    let Ok(Received::Events(batch)) = received else { panic!("expected events, not {received:?}") };
    batch.events().map(|event| event.seq.get()).collect()
}

#[test]
fn a_receive_that_is_cancelled_during_a_read_loses_nothing() {
    for continues_as_task in [true, false] {
        let disk = TestDisk::new();
        let bus = with_old_events(&disk);
        let mut subscriber = bus.subscribe(SubscribeRequest::default().after(0)).unwrap();
        let held = hold_read(&disk);
        assert!(is_pending(pin!(subscriber.recv_async())) && is_pending(pin!(subscriber.recv_async())));
        assert_eq!(bus.subscription(subscriber.id()).unwrap().delivered, Seq::ZERO);
        drop(held);
        let received =
            if continues_as_task { block_on(subscriber.recv_async()) } else { subscriber.recv(None) };
        assert_eq!(numbers(received), [1, 2, 3]);
        bus.publish(draft(b"new")).unwrap();
        assert_eq!(numbers(block_on(subscriber.recv_async())), [4]);
    }
}

#[test]
fn a_reader_that_is_cancelled_during_a_read_loses_nothing() {
    let disk = TestDisk::new();
    let bus = with_old_events(&disk);
    for continues_as_task in [true, false] {
        let mut reader = bus.events().reader(Seq::new(1), ReadUpTo::Durable);
        let held = hold_read(&disk);
        assert!(is_pending(pin!(reader.next_batch_async())) && is_pending(pin!(reader.next_batch_async())));
        assert_eq!(reader.next_seq(), Seq::new(1));
        drop(held);
        let step =
            if continues_as_task { block_on(reader.next_batch_async()) } else { reader.next_batch(None) };
        let Ok(ReadStep::Records(batch)) = step else { panic!("expected records, not {step:?}") };
        assert_eq!((batch.first(), batch.end()), (Seq::new(1), Seq::new(4)));
        bus.close().unwrap();
        assert!(matches!(block_on(reader.next_batch_async()), Ok(ReadStep::Closed)));
    }
}

#[test]
fn a_stuck_read_delays_neither_a_drop_nor_other_subscribers() {
    let disk = TestDisk::new();
    let bus = with_old_events(&disk);
    let [mut stuck, mut other] =
        [(); 2].map(|()| bus.subscribe(SubscribeRequest::default().after(0)).unwrap());
    let ((release, released), (enter, entered)) = (channel::<()>(), channel());
    disk.before_next("open event-journal-0", move || {
        enter.send(()).unwrap();
        released.recv().unwrap_or(());
    });
    assert!(is_pending(pin!(stuck.recv_async())));
    entered.recv().unwrap();
    drop(stuck);
    assert_eq!(numbers(block_on(other.recv_async())), [1, 2, 3]);
    drop(release);
}

#[test]
fn a_failed_or_panicked_read_reaches_the_task_and_is_repeated() {
    let disk = TestDisk::new();
    let bus = with_old_events(&disk);
    let mut subscriber = bus.subscribe(SubscribeRequest::default().after(0)).unwrap();
    disk.inject("open event-journal-0", Fault::Error(EMFILE), 1);
    let error = block_on(subscriber.recv_async()).unwrap_err();
    assert!(matches!(error, ReadError::Failed { failure, .. } if failure.cause == IoCause::TooManyFiles));
    disk.before_next("open event-journal-0", || panic!("injected"));
    assert!(thread::scope(|scope| scope.spawn(|| block_on(subscriber.recv_async())).join().is_err()));
    assert_eq!(numbers(block_on(subscriber.recv_async())), [1, 2, 3]);
}

#[test]
fn stuck_syncs_delay_neither_reads_nor_other_buses_and_waiting_tasks_share_syncs() {
    let (disk, other_disk) = (TestDisk::new(), TestDisk::new());
    let (bus, other) = (with_old_events(&disk), open(&other_disk));
    let mut reading = bus.subscribe(SubscribeRequest::default().after(0)).unwrap();
    disk.hold_syncs();
    let syncs = disk.syncs();
    let subscribe = |n: u32| Box::pin(bus.subscribe_async(SubscribeRequest::durable(&n.to_string())));
    let mut waiting: Vec<_> = (0..100).map(subscribe).collect();
    assert!(waiting.iter_mut().all(|future| is_pending(future.as_mut())));
    assert_eq!(numbers(block_on(reading.recv_async())), [1, 2, 3]);
    block_on(other.subscribe_async(SubscribeRequest::durable("a"))).unwrap();
    block_on(other.close_async()).unwrap();
    disk.release_syncs();
    let _subscribers: Vec<_> = waiting.into_iter().map(|future| block_on(future).unwrap()).collect();
    assert!(disk.syncs() - syncs < 20, "{} syncs", disk.syncs() - syncs);
}

#[test]
fn a_cancelled_subscribe_leaves_no_connection() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    disk.hold_syncs();
    assert!(is_pending(pin!(bus.subscribe_async(SubscribeRequest::durable("a")))));
    assert_eq!(bus.subscriptions()[0].state, SubscriptionState::Suspended);
    disk.release_syncs();
}

#[test]
fn an_acknowledgement_waits_for_its_sync_and_reports_a_full_disk() {
    let disk = TestDisk::new();
    let bus = with_old_events(&disk);
    let mut subscriber = block_on(bus.subscribe_async(SubscribeRequest::durable("a").after(0))).unwrap();
    assert_eq!(numbers(block_on(subscriber.recv_async())), [1, 2, 3]);
    disk.hold_syncs();
    let mut acknowledged = pin!(subscriber.acknowledge_async(Seq::new(1)));
    assert!(is_pending(acknowledged.as_mut()));
    disk.wait_for_held_sync();
    assert!(is_pending(acknowledged.as_mut()));
    disk.release_syncs();
    block_on(acknowledged).unwrap();
    let refused = block_on(subscriber.acknowledge_async(Seq::new(4)));
    assert!(matches!(refused, Err(EventBusError::Acknowledge(_))), "{refused:?}");
    disk.inject("write subscriptions", Fault::Error(ENOSPC), usize::MAX);
    let refused = block_on(subscriber.acknowledge_async(Seq::new(2)));
    assert!(matches!(refused, Err(EventBusError::NoSpace)), "{refused:?}");
}

#[test]
fn a_cancelled_close_continues() {
    let disk = TestDisk::new();
    let bus = open(&disk);
    let mut subscriber = bus.subscribe(SubscribeRequest::durable("a")).unwrap();
    disk.hold_syncs();
    assert!(is_pending(pin!(bus.publish_async(draft(b"cancelled")))));
    assert!(is_pending(pin!(bus.close_async())));
    while matches!(block_on(subscriber.recv_async()), Ok(Received::Events(_))) {}
    assert!(matches!(block_on(subscriber.acknowledge_async(Seq::ZERO)), Err(EventBusError::Closed)));
    disk.release_syncs();
    block_on(bus.close_async()).unwrap();
    assert_eq!(open(&disk).events().events(..).count(), 1);
}

#[test]
fn appends_wait_for_room() {
    let disk = TestDisk::new();
    let config = Config { pending_bytes_max: 100, index_events: true, ..Config::default() };
    let (journal, _) = Journal::<EventFraming>::open_with(&Directory::on(disk.clone()), "a", config).unwrap();
    let (large, other) = (draft(&[0; 100]), Filter::all().source("other"));
    let (batch, unchanged) = ([large; 2], Condition::unchanged(other, Seq::ZERO));
    disk.hold_syncs();
    // A record frees its room when it is written, so the room is filled only after that.
    drop(journal.append_nowait(large).unwrap());
    disk.wait_for_held_sync();
    let mut accepted = 1u64;
    while journal.append_nowait(large).is_ok() {
        accepted += 1;
    }
    let mut one = pin!(journal.append_async(large));
    let mut atomic = pin!(journal.append_atomic_async(&batch));
    let owned = batch.map(OwnedDraft::from);
    let mut conditional = pin!(journal.append_tagged_async(Some(&unchanged), &owned));
    assert!(is_pending(one.as_mut()) && is_pending(atomic.as_mut()) && is_pending(conditional.as_mut()));
    disk.release_syncs();
    let seq = |n| Seq::new(accepted + n);
    assert_eq!(block_on(one), Ok(seq(1)));
    assert_eq!(block_on(atomic), Ok(seq(2)..seq(4)));
    assert_eq!(block_on(conditional), Ok(seq(4)..seq(6)));
    disk.hold_syncs();
    let mut closed = pin!(journal.close_async());
    assert!(is_pending(closed.as_mut()));
    disk.release_syncs();
    block_on(closed).unwrap();
    assert_eq!(block_on(journal.append_async(large)), Err(AppendError::Closed));
}

#[test]
fn a_worker_builds_a_missing_index_and_collects_a_selection() {
    let disk = TestDisk::new();
    let open =
        || Journal::open_with(&Directory::on(disk.clone()), EVENT_JOURNAL, Config::default()).unwrap().0;
    let journal: Journal<EventFraming> = open();
    journal.append_all(vec![draft(b"old"); 2_048]).unwrap();
    drop(journal);
    let journal = open();
    let (events, unchanged) =
        ([OwnedDraft::from(draft(b"new"))], Condition::unchanged(Filter::all(), Seq::new(2_048)));
    let held = hold_read(&disk);
    let mut appended = pin!(journal.append_tagged_async(Some(&unchanged), &events));
    assert!(is_pending(appended.as_mut()));
    drop(held);
    assert_eq!(block_on(appended), Ok(Seq::new(2_049)..Seq::new(2_050)));
    for len in [1, 1_024, 2_049] {
        // A file that an earlier selection has left open would not be opened again.
        journal.shared().performer.close_read_files();
        let held = hold_read(&disk);
        let mut collected = pin!(journal.collect_async(journal.select(Filter::all()).take(len)));
        assert!(is_pending(collected.as_mut()));
        drop(held);
        assert!(block_on(collected).unwrap().iter().map(|event| event.seq().get()).eq(1..=len as u64));
    }
    journal.trim_to(Seq::new(2)).unwrap();
    let trimmed = block_on(journal.collect_async(journal.select(Filter::all())));
    assert_eq!(trimmed, Err(ReadError::Trimmed { first: Seq::new(2) }));
}

#[test]
fn appends_that_wait_for_the_index_leave_workers_for_other_calls() {
    let disk = TestDisk::new();
    open_with(&disk, BusSettings::keep_all()).publish_all([draft(b"old"); 3]).unwrap();
    let directory = Directory::on(disk.clone());
    let unindexed = Config { verify: crate::Verify::All, ..Config::default() };
    let (journal, _) = Journal::<EventFraming>::open_with(&directory, EVENT_JOURNAL, unindexed).unwrap();
    let (events, unchanged) =
        ([OwnedDraft::from(draft(b"new"))], Condition::unchanged(Filter::all().source("other"), Seq::ZERO));
    let held = hold_read(&disk);
    let mut waiting: Vec<_> =
        (0..8).map(|_| Box::pin(journal.append_tagged_async(Some(&unchanged), &events))).collect();
    assert!(waiting.iter_mut().all(|future| is_pending(future.as_mut())));
    assert_eq!(block_on(journal.collect_async(std::iter::once(Ok(7)))), Ok(vec![7]));
    // The others do not depend on the task that started the build.
    drop((waiting.remove(0), held));
    assert!(waiting.into_iter().map(|future| block_on(future).unwrap().start.get()).eq(4..11));
}

#[test]
fn a_task_with_borrowed_events_can_move_between_threads() {
    let disk = TestDisk::new();
    let bus = open_with(&disk, BusSettings::keep_all());
    let task = async move {
        let payload = vec![1];
        let (events, unchanged) = ([draft(&payload); 2], Condition::unchanged(Filter::all(), Seq::new(3)));
        assert_eq!(bus.publish_async(events[0]).await, Ok(Seq::new(1)));
        let journal = bus.events();
        let owned = events.map(OwnedDraft::from);
        assert_eq!(journal.append_atomic_async(&events).await, Ok(Seq::new(2)..Seq::new(4)));
        assert_eq!(journal.append_tagged_async(Some(&unchanged), &owned).await, Ok(Seq::new(4)..Seq::new(6)));
        let conflict = journal.append_tagged_async(Some(&unchanged), &owned).await;
        assert!(matches!(conflict, Err(AppendError::Conflict { .. })), "{conflict:?}");
        let newest = bus.events().select(Filter::all()).rev().take(2);
        assert_eq!(bus.events().collect_async(newest).await.unwrap()[1].seq(), Seq::new(4));
        bus.close_async().await.unwrap();
    };
    thread::spawn(move || block_on(task)).join().unwrap();
}

#[cfg(feature = "stream")]
#[test]
fn streams_end_after_the_last_event_of_a_closed_bus() {
    fn next<S: futures_core::Stream + Unpin + Send>(stream: &mut S) -> Option<S::Item> {
        block_on(std::future::poll_fn(|context| Pin::new(&mut *stream).poll_next(context)))
    }
    let disk = TestDisk::new();
    let bus = with_old_events(&disk);
    let mut subscriber = bus.subscribe(SubscribeRequest::default().after(0)).unwrap();
    let mut reader = bus.events().reader(Seq::new(1), ReadUpTo::Durable);
    bus.close().unwrap();
    assert_eq!(numbers(next(&mut subscriber).unwrap()), [1, 2, 3]);
    assert!(matches!(next(&mut reader), Some(Ok(ReadStep::Records(batch))) if batch.end() == Seq::new(4)));
    assert!(next(&mut subscriber).is_none() && next(&mut reader).is_none());
}
