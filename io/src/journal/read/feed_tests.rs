//! Tests of following a query.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use strandline_testkit::wait_until;

use super::selection_tests::counting;
use crate::disk::test_disk::{Fault, TestDisk};
use crate::raw::Feed;
use crate::{
    Config, Directory, EventDraft, EventJournal, Loaded, OwnedDraft, Poisoned, Query, ReadError, Seq,
    SyncPolicy,
};

/// A waker that counts its calls.
#[derive(Default)]
struct Count(AtomicUsize);

impl Wake for Count {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, SeqCst);
    }
}

fn open(config: Config) -> EventJournal {
    EventJournal::open_with(&Directory::in_memory(), "a", Config { index_events: true, ..config }).unwrap().0
}

/// Appends an atomic batch with one event for each letter, which is its tag.
fn add(journal: &EventJournal, tags: &str, len: usize) {
    let draft = |tag: char| OwnedDraft::new("t", "/s", vec![7; len]).tag(&tag.to_string());
    journal.append_tagged(None, &tags.chars().map(draft).collect::<Vec<_>>()).unwrap();
}

/// The numbers of the events, and that of the position.
fn numbers(batch: Option<Loaded>) -> (Vec<u64>, u64) {
    batch.map(|it| (it.iter().map(|event| event.seq().get()).collect(), it.position().seq().get())).unwrap()
}

fn now(feed: &mut Feed) -> Result<(Vec<u64>, u64), ReadError> {
    feed.next_batch(Some(Duration::ZERO)).map(numbers)
}

#[test]
fn a_feed_returns_durable_matches_and_ends_with_the_journal() {
    let journal = open(Config { sync: SyncPolicy::Never, ..Config::default() });
    let mut feed = journal.follow(Query::tagged("a"));
    add(&journal, "abab", 1);
    assert_eq!(now(&mut feed), Ok((vec![], 0)));
    journal.flush().unwrap();
    let saved = feed.next_batch(None).unwrap().unwrap().position();
    add(&journal, "bab", 1);
    journal.close().unwrap();
    for mut feed in [feed, journal.follow(Query::tagged("a").after(saved))] {
        assert_eq!(now(&mut feed), Ok((vec![6], 7)));
        assert!(feed.next_batch(None).unwrap().is_none());
    }
}

#[test]
fn a_feed_of_a_poisoned_journal_returns_its_durable_matches_and_then_the_cause() {
    for (fault, cause) in [(Fault::Error(5), "sync failed"), (Fault::Panic, "a thread panicked")] {
        let disk = TestDisk::new();
        let config = Config { index_events: true, idle_mark_ms: u64::MAX, ..Config::default() };
        let (journal, _) = EventJournal::open_with(&Directory::on(disk.clone()), "a", config).unwrap();
        add(&journal, "ab", 1);
        let mut feed = journal.follow(Query::tagged("a"));
        disk.inject("sync", fault, 1);
        drop(journal.append_nowait(EventDraft::new("t", "/s", b"")).unwrap());
        wait_until("the journal stops", || journal.poisoned().is_some());
        assert_eq!(now(&mut feed), Ok((vec![1], 2)));
        let error = now(&mut feed).unwrap_err();
        assert!(matches!(error, ReadError::Poisoned { .. }), "{error}");
        assert!(error.to_string().contains(cause) && error.to_string().contains("reopen"), "{error}");
        journal.close().unwrap_err();
        let polled = pin!(feed.next_batch_async()).poll(&mut Context::from_waker(Waker::noop()));
        assert_eq!(polled.map(Result::err), Poll::Ready(Some(error)));
    }
}

#[test]
fn a_waiting_feed_is_woken_by_the_failure_of_its_journal() {
    let journal = open(Config::default());
    let mut feed = journal.follow(Query::tagged("a"));
    let wakes = Arc::new(Count::default());
    let waker = Waker::from(Arc::clone(&wakes));
    assert!(pin!(feed.next_batch_async()).poll(&mut Context::from_waker(&waker)).is_pending());
    journal.shared().stop(Poisoned::Panicked);
    assert_eq!(wakes.0.load(SeqCst), 1);
    assert_eq!(now(&mut feed), Err(ReadError::Poisoned { failure: None }));
}

#[test]
fn long_results_are_divided_only_between_atomic_batches_and_a_cancellation_loses_none() {
    let config = Config { tail_bytes_max: 0, ..Config::default() };
    let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "a", config).unwrap();
    (0..4).for_each(|_| add(&journal, "abab", 100_000));
    let (mut feed, mut batches) = (journal.follow(Query::tagged("a")), Vec::new());
    wait_until("the feed has caught up", || {
        if let Poll::Ready(batch) =
            pin!(feed.next_batch_async()).poll(&mut Context::from_waker(Waker::noop()))
        {
            batches.push(numbers(batch.unwrap()));
        }
        batches.last().is_some_and(|(_, last)| *last == 16)
    });
    assert_eq!(batches, [(vec![1, 3, 5, 7], 8), (vec![9, 11, 13, 15], 16)]);
}

#[test]
fn a_waiting_feed_learns_of_progress_without_a_match() {
    let (journal, wakes) =
        (open(Config { idle_mark_ms: u64::MAX, ..Config::default() }), Arc::new(Count::default()));
    let (mut feed, waker) = (journal.follow(Query::tagged("a")), Waker::from(Arc::clone(&wakes)));
    assert!(pin!(feed.next_batch_async()).poll(&mut Context::from_waker(&waker)).is_pending());
    for last in 1..=2 {
        add(&journal, "b", 1);
        wait_until("the task is woken", || wakes.0.load(SeqCst) == 1);
        assert_eq!(feed.next_batch(None).map(numbers), Ok((vec![], last)));
    }
}

#[test]
fn only_a_trim_of_unread_matches_fails_a_feed_that_has_caught_up() {
    let journal = open(Config::default());
    let mut feeds = ["a", "b"].map(|tag| journal.follow(Query::tagged(tag)));
    ["b", "b", "a"].iter().for_each(|tag| add(&journal, tag, 1));
    journal.trim_to(Seq::new(3)).unwrap();
    assert_eq!(feeds.each_mut().map(now), [Ok((vec![3], 3)), Err(ReadError::Trimmed { first: Seq::new(3) })]);
}

#[test]
fn a_feed_returns_the_events_before_a_loss_and_never_passes_it() {
    let journal = open(Config::default());
    add(&journal, "ab", 1);
    let lost = journal.append(EventDraft::lost()).unwrap();
    add(&journal, "a", 1);
    let (mut feed, error) =
        (journal.follow(Query::tagged("a")), || Err(ReadError::Lost { from: lost, to: lost }));
    assert_eq!([(); 3].map(|()| now(&mut feed)), [Ok((vec![1], 2)), error(), error()]);
}

#[test]
fn a_feed_reads_little_more_than_its_events() {
    let (directory, take_reads) = counting(&TestDisk::new());
    let config = Config {
        index_events: true,
        verify: crate::Verify::Tail,
        tail_bytes_max: 0,
        segment_bytes: 1 << 20,
        ..Config::default()
    };
    let (journal, _) = EventJournal::open_with(&directory, "a", config).unwrap();
    (0..20).for_each(|_| add(&journal, &format!("a{}", "b".repeat(999)), 256));
    take_reads();
    let (found, last) = now(&mut journal.follow(Query::tagged("a"))).unwrap();
    assert_eq!((found.len(), last), (20, 20_000));
    assert!(take_reads().1 < 20 * 400);
}
