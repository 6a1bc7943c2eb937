//! Tests of decisions on folded states, on real files.

mod both_calls;
mod full_disk;
mod loads;
mod starts;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};
use std::sync::{Arc, mpsc};
use std::task::{Context, Poll, Waker};
use std::thread;
use std::time::Duration;

use strandline_core::base::Monotonic;
use strandline_core::storage::decide::Caller;
use strandline_testkit::wait_until;

use crate::bus::{BusSettings, EventBus};
use crate::disk::test_disk::{EIO, ENOSPC, Fault, TestDisk};
use crate::raw::DecideError;
use crate::{
    AppendError, Config, Directory, EventDraft, EventJournal, OwnedDraft, Position, Query, ReadError, Seq,
    State, States, SyncPolicy,
};

type Ruling = Result<Vec<OwnedDraft>, DecideError>;

fn config() -> Config {
    Config { preallocate_bytes: 0, idle_mark_ms: u64::MAX, index_events: true, ..Config::default() }
}

/// Returns a journal with one event that has the tag `a`.
fn open(config: Config) -> (TestDisk, EventJournal) {
    let disk = TestDisk::new();
    let (journal, _) = EventJournal::open_with(&Directory::on(disk.clone()), "j", config).unwrap();
    add(&journal, "a");
    (disk, journal)
}

fn event(tag: &str) -> Ruling {
    Ok(vec![OwnedDraft::new("t", "/s", "").tag(tag)])
}

fn add(journal: &EventJournal, tag: &str) {
    journal.append_tagged(None, &event(tag).unwrap()).unwrap();
}

/// States that count their events, and the number of calls of their fold.
struct Counts(States<u32>, Arc<AtomicUsize>);

impl Counts {
    fn new(capacity: usize) -> Self {
        let folds = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&folds);
        let states = States::new(capacity, 0, move |count, event| {
            counted.fetch_add(1, SeqCst);
            *count += 1;
            if event.payload().is_empty() { Ok(()) } else { Err("not empty".into()) }
        });
        Self(states, folds)
    }

    fn of(&self, tag: &str) -> State<u32> {
        self.0.of(Query::tagged(tag))
    }

    fn take_folds(&self) -> usize {
        self.1.swap(0, SeqCst)
    }
}

fn poll<T>(future: Pin<&mut impl Future<Output = T>>) -> Poll<T> {
    future.poll(&mut Context::from_waker(Waker::noop()))
}

fn complete<T>(mut future: Pin<&mut impl Future<Output = T>>) -> T {
    let mut result = Poll::Pending;
    wait_until("the call ends", || {
        result = poll(future.as_mut());
        result.is_ready()
    });
    let Poll::Ready(result) = result else { unreachable!() };
    result
}

/// Completes a call, unless an earlier poll has already returned its result.
fn complete_after<T>(early: Poll<T>, future: Pin<&mut impl Future<Output = T>>) -> T {
    match early {
        Poll::Ready(result) => result,
        Poll::Pending => complete(future),
    }
}

/// Keeps later events unwritten until the syncs are released.
fn stall(disk: &TestDisk, journal: &EventJournal) {
    disk.hold_syncs();
    drop(journal.append_nowait(EventDraft::new("t", "/s", b"")).unwrap());
    disk.wait_for_held_sync();
}

#[test]
fn decisions_share_a_sync_and_no_answer_or_reader_comes_before_it() {
    let ((disk, journal), counts) = (open(config()), Counts::new(9));
    stall(&disk, &journal);
    let rule = |count: &u32| if *count < 6 { event("a") } else { Ok(vec![]) };
    let mut calls = [(); 8].map(|()| Box::pin(journal.decide_on_async(counts.of("a"), rule)));
    let mut read = pin!(journal.read_state_async(counts.of("a")));
    let are_pending =
        calls.iter_mut().all(|it| poll(it.as_mut()).is_pending()) && poll(read.as_mut()).is_pending();
    let visible = journal.matching(Query::tagged("a")).count();
    disk.release_syncs();
    assert_eq!((are_pending, visible), (true, 1));
    assert_eq!(
        calls.iter_mut().map(|it| complete(it.as_mut()).unwrap()).filter(|it| !it.is_empty()).count(),
        5
    );
    assert_eq!(complete(read).unwrap(), (6, journal.position(Seq::new(7))));
    assert_eq!((journal.commit_counts().commits, counts.take_folds()), (3, 6));
}

#[test]
fn a_refusal_is_repeated_after_a_rollback_and_fails_with_a_failed_write() {
    for code in [ENOSPC, EIO] {
        let ((disk, journal), counts) = (open(config()), Counts::new(9));
        stall(&disk, &journal);
        let rule = |(_, claims): (&u32, &u32)| if *claims == 0 { event("name") } else { Ok(vec![]) };
        let mut calls =
            [(); 2].map(|()| Box::pin(journal.decide_on_async((counts.of("a"), counts.of("name")), rule)));
        calls.iter_mut().for_each(|call| _ = poll(call.as_mut()));
        disk.inject("write j-0", Fault::Error(code), 1);
        disk.release_syncs();
        match calls.map(|mut call| complete(call.as_mut())) {
            [Err(DecideError::Append(AppendError::NoSpace)), Ok(stored)] => {
                assert!(code == ENOSPC && !stored.is_empty());
            }
            [Err(_), Err(DecideError::Append(AppendError::Poisoned(_)))] => assert_eq!(code, EIO),
            other => panic!("{other:?}"),
        }
        assert_eq!(counts.take_folds(), 2, "the state without discarded events stays cached");
    }
}

#[test]
fn only_a_read_syncs_under_a_weak_policy() {
    let ((_disk, journal), counts) =
        (open(Config { sync: SyncPolicy::Never, tail_bytes_max: 0, ..config() }), Counts::new(0));
    for _ in 0..5 {
        journal.decide_on(counts.of("a"), |count| if *count < 3 { event("a") } else { Ok(vec![]) }).unwrap();
    }
    assert_eq!(journal.durable_end(), Seq::new(1));
    let (count, position) = journal.read_state(counts.of("a")).unwrap();
    assert_eq!((count, journal.resume(position)), (3, Ok(Seq::new(3))));
}

#[test]
fn the_cache_changes_no_result() {
    for counts in [0, 1, 9].map(Counts::new) {
        let ((_disk, journal), (_other_disk, other)) = (open(config()), open(config()));
        let read =
            |state| journal.read_state(state).map(|(count, _)| count).map_err(|error| error.to_string());
        let (_, position) = journal.read_state(counts.of("a")).unwrap();
        let saved = |count| counts.of("a").start_from(count, position);
        add(&journal, "a");
        assert_eq!([saved(1), saved(50), counts.of("a")].map(read), [Ok(2), Ok(51), Ok(2)]);
        assert_eq!(other.read_state(counts.of("a")).unwrap().0, 1);
        assert!(matches!(other.read_state(saved(1)), Err(DecideError::Read(ReadError::OtherHistory { .. }))));

        journal.trim_to(Seq::new(2)).unwrap();
        let trimmed = ReadError::Trimmed { first: Seq::new(2) }.to_string();
        assert_eq!([counts.of("a"), saved(1)].map(read), [Err(trimmed), Ok(2)]);

        journal.append_tagged(None, &[OwnedDraft::new("t", "/s", "x").tag("a")]).unwrap();
        for failed in [saved(1), saved(1)].map(read) {
            assert!(failed.unwrap_err().starts_with("the fold failed on event 3: not empty;"));
        }
        let quiet = || counts.of("b").start_from(0, position);
        assert_eq!(read(quiet()), Ok(0));
        let lost = journal.append(EventDraft::lost()).unwrap();
        assert_eq!(read(quiet()), Err(ReadError::Lost { from: lost, to: lost }.to_string()));
    }
}

#[test]
fn a_saved_state_does_not_hide_an_earlier_request() {
    let ((_disk, journal), counts) = (open(config()), Counts::new(9));
    let mut saved = (0, Position::START);
    for request in ["r1", "r2", "r1"] {
        let states = (counts.of("a").start_from(saved.0, saved.1), counts.of(request));
        let charge = || vec![OwnedDraft::new("t", "/s", "").tag("a").tag(request)];
        journal.decide_on(states, |(_, done)| Ruling::Ok(if *done > 0 { vec![] } else { charge() })).unwrap();
        saved = journal.read_state(counts.of("a")).unwrap();
    }
    assert_eq!(saved.0, 3);
}

#[test]
fn the_event_0_is_never_folded_twice() {
    let ((_disk, journal), counts) =
        (open(Config { first_seq: Some(Seq::ZERO), ..config() }), Counts::new(0));
    let (count, position) = journal.read_state(counts.of("a")).unwrap();
    assert!(journal.read_state(counts.of("a").start_from(count, position)).is_err());
    journal.decide_on(counts.of("a"), |_| event("a")).unwrap();
    assert_eq!((count, journal.read_state(counts.of("a")).unwrap().0), (1, 2));
}

#[test]
fn a_busy_state_is_neither_cloned_nor_evicted_and_the_cache_is_bounded() {
    struct Tracked(Arc<AtomicUsize>);
    impl Clone for Tracked {
        fn clone(&self) -> Self {
            self.0.fetch_add(1, SeqCst);
            Self(Arc::clone(&self.0))
        }
    }
    let ((_disk, journal), clones) = (open(Config { sync: SyncPolicy::Never, ..config() }), Arc::default());
    let states = States::new(4, Tracked(Arc::clone(&clones)), |_, _| Ok(()));
    for quiet in (0..100).map(|n| n.to_string()) {
        add(&journal, &quiet);
        journal.decide_on(["a", &quiet].map(|tag| states.of(Query::tagged(tag))), |_| event("a")).unwrap();
    }
    assert_eq!(clones.load(SeqCst), 101, "each entity clones the initial value once");
    assert_eq!(Arc::strong_count(&clones), 2 + 4);
}

#[test]
fn a_long_entity_is_loaded_in_parts_from_a_journal_without_an_index() {
    let (_disk, journal) =
        open(Config { index_events: false, tail_bytes_max: 0, segment_bytes: 100_000, ..config() });
    for _ in 0..20 {
        journal.append_tagged(None, &vec![OwnedDraft::new("t", "/s", "").tag("a"); 1_000]).unwrap();
    }
    let counts = Counts::new(1);
    assert_eq!(complete(pin!(journal.read_state_async(counts.of("a")))).unwrap().0, 20_001);
    assert_eq!((journal.read_state(counts.of("a")).unwrap().0, counts.take_folds()), (20_001, 20_001));
}

#[test]
fn a_rule_that_is_always_defeated_ends_with_an_error() {
    let ((_disk, journal), counts) = (open(Config { sync: SyncPolicy::Never, ..config() }), Counts::new(9));
    let plain = || add(&journal, "a");
    let nested = || _ = journal.decide_on(counts.of("a"), |_| event("a")).unwrap();
    for defeat in [&plain as &dyn Fn(), &nested] {
        let result = journal.decide_on(counts.of("a"), |_| {
            defeat();
            event("b")
        });
        assert!(matches!(result, Err(DecideError::Contended)), "{result:?}");
    }
    assert_eq!(["a", "b"].map(|tag| journal.read_state(counts.of(tag)).unwrap().0), [65, 0]);
}

#[test]
fn a_panic_leaves_no_turn_and_no_half_folded_state() {
    let ((_disk, journal), calls) = (open(config()), AtomicUsize::new(0));
    let states = States::new(9, 0, move |count, _| {
        *count += 1;
        assert_ne!(calls.fetch_add(1, SeqCst), 1, "a planned panic in a fold");
        Ok(())
    });
    let state = || states.of(Query::tagged("a"));
    for _ in 0..2 {
        let decide = || journal.decide_on(state(), |_| -> Ruling { panic!("a planned panic in a rule") });
        assert!(catch_unwind(AssertUnwindSafe(decide)).is_err());
        assert!(journal.shared().lock().deciders.turns.is_idle());
        add(&journal, "a");
    }
    assert_eq!(journal.read_state(state()).unwrap().0, 3);
}

#[test]
fn a_blocked_rule_and_a_forgotten_task_only_delay_other_callers() {
    let ((_disk, journal), counts) = (&open(config()), &Counts::new(9));
    let ((enter, entered), (release, released)) = (mpsc::channel(), mpsc::channel::<()>());
    thread::scope(|scope| {
        let rule = move |count: &u32| {
            enter.send(*count).unwrap();
            _ = released.recv();
            event("a")
        };
        scope.spawn(move || journal.decide_on(counts.of("a"), rule).unwrap());
        assert_eq!(entered.recv(), Ok(1));
        let mut forgotten = pin!(journal.read_state_async(counts.of("a")));
        _ = poll(forgotten.as_mut());
        add(journal, "a");
        journal.decide_on(counts.of("a"), |_| event("a")).unwrap();
        journal.decide(Query::tagged("a"), |_| event("a")).unwrap();
        drop(release);
        assert_eq!(entered.recv(), Ok(4));
    });
    assert!(journal.shared().lock().deciders.turns.is_idle());
}

#[test]
fn a_load_holds_no_turn_of_its_entity_and_no_writer_defeats_a_read() {
    let (_disk, journal) = open(Config { tail_bytes_max: 0, ..config() });
    let writer = journal.clone();
    let states = States::new(0, 0, move |count, _| {
        assert!(writer.shared().lock().deciders.turns.is_idle());
        add(&writer, "a");
        *count += 1;
        Ok(())
    });
    assert_eq!(journal.read_state(states.of(Query::tagged("a"))).unwrap().0, 1);
}

#[test]
fn a_closed_journal_reads_states_but_runs_no_rule() {
    let ((_disk, journal), counts) = (open(config()), Counts::new(9));
    journal.close().unwrap();
    assert_eq!(journal.read_state(counts.of("a")).unwrap().0, 1);
    let decided = journal.decide_on(counts.of("a"), |_| Ok(vec![]));
    assert!(matches!(decided, Err(DecideError::Append(AppendError::Closed))), "{decided:?}");
}

#[test]
fn the_turn_after_a_conflict_is_long_enough_for_a_slow_rule() {
    let ((_disk, journal), mut first_end) = (open(config()), None::<Monotonic>);
    let stored = journal.decide(Query::tagged("a"), |_| {
        if let Some(end) = first_end {
            let mut other = Caller::default();
            other.add(&Query::tagged("a"));
            let turns = &mut journal.shared().lock().deciders.turns;
            assert!(turns.take(&mut other, end.after(390)).is_err(), "the turn has expired");
            turns.leave(&mut other, end);
        } else {
            // A slower machine only makes the turn longer.
            thread::sleep(Duration::from_millis(100));
            add(&journal, "a");
            first_end = Some(journal.shared().clock.monotonic());
        }
        event("a")
    });
    assert_eq!(stored.unwrap().start, Seq::new(3));
}

#[test]
fn only_the_first_decision_on_a_bus_with_a_size_limit_warns() {
    let retention = crate::bus::Retention { age_ms_max: None, compact_above: 8 << 20, bytes_max: 10 << 20 };
    for (settings, warns) in
        [(BusSettings::with_retention(retention), true), (BusSettings::keep_all(), false)]
    {
        let (bus, _) = EventBus::open_with(&Directory::in_memory(), settings).unwrap();
        let will_warn = || bus.events().shared().has_unreported_limit.load(SeqCst);
        assert_eq!(will_warn(), warns);
        bus.events().decide_on(Counts::new(0).of("a"), |_| event("a")).unwrap();
        assert!(!will_warn());
    }
}
