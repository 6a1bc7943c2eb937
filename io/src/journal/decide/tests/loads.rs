//! Tests of callers that need the same uncached state.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, OnceLock, mpsc};
use std::thread;
use std::time::Duration;

use strandline_core::base::Monotonic;
use strandline_core::storage::decide::Caller;

use super::{complete, complete_after, config, event, open, poll};
use crate::disk::test_disk::TestDisk;
use crate::{Config, EventJournal, OwnedDraft, Position, Query, State, States};

/// A load reads this many events in three parts.
const EVENTS: u64 = 601;
/// Longer than a usual turn.
const SLOW_STEP: Duration = Duration::from_millis(100);

fn open_long_entity(tail_bytes_max: usize) -> (TestDisk, EventJournal) {
    let (disk, journal) = open(Config { tail_bytes_max, ..config() });
    let drafts = vec![OwnedDraft::new("t", "/s", vec![0; 1_000]).tag("a"); 60];
    for _ in 0..10 {
        journal.append_tagged(None, &drafts).unwrap();
    }
    (disk, journal)
}

/// Returns a state that counts its events, and the number of calls of its fold. The fold passes its count to `step`.
fn counting(step: impl Fn(u64) + Send + Sync + 'static) -> (State<u64>, Arc<AtomicU64>) {
    let folds = Arc::new(AtomicU64::new(0));
    let counted = Arc::clone(&folds);
    let states = States::new(9, 0, move |count, _| {
        counted.fetch_add(1, SeqCst);
        *count += 1;
        step(*count);
        Ok(())
    });
    (states.of(Query::tagged("a")), folds)
}

/// Whether another caller would get the turn of the entity at this time.
fn is_turn_free(journal: &EventJournal, time: Monotonic) -> bool {
    let mut other = Caller::default();
    other.add(&Query::tagged("a"));
    let turns = &mut journal.shared().lock().deciders.turns;
    let is_free = turns.take(&mut other, time).is_ok();
    turns.leave(&mut other, time);
    is_free
}

#[test]
fn cold_readers_share_one_slow_fold() {
    for tail_bytes_max in [0, 1 << 20] {
        let (_disk, journal) = open_long_entity(tail_bytes_max);
        for is_saved in [false, true] {
            let (mut state, folds) = counting(|count| {
                if count == 10 {
                    thread::sleep(SLOW_STEP);
                }
            });
            if is_saved {
                state = state.start_from(0, Position::START);
            }
            let as_thread = || journal.read_state(state.clone());
            let as_task = || complete(pin!(journal.read_state_async(state.clone())));
            thread::scope(|scope| {
                for _ in 0..8 {
                    scope.spawn(|| assert_eq!(as_thread().unwrap().0, EVENTS));
                    scope.spawn(|| assert_eq!(as_task().unwrap().0, EVENTS));
                }
            });
            assert_eq!(folds.load(SeqCst), EVENTS, "{tail_bytes_max} {is_saved}");
        }
    }
}

#[test]
fn a_reader_waits_for_a_load_that_has_reached_the_events_in_memory() {
    let (_disk, journal) = open_long_entity(450_000);
    let (enter, entered) = mpsc::channel();
    let (state, folds) = counting(move |count| {
        if count == EVENTS {
            enter.send(()).unwrap();
            thread::sleep(SLOW_STEP);
        }
    });
    thread::scope(|scope| {
        scope.spawn(|| journal.read_state(state.clone()).unwrap());
        entered.recv().unwrap();
        assert_eq!(journal.read_state(state.clone()).unwrap().0, EVENTS);
    });
    assert_eq!(folds.load(SeqCst), EVENTS);
}

#[test]
fn a_load_that_was_overtaken_during_its_read_folds_nothing_twice() {
    let (_disk, journal) = open_long_entity(0);
    let (state, folds) = counting(|_| ());
    let mut overtaken = pin!(journal.read_state_async(state.clone()));
    let early = poll(overtaken.as_mut());
    assert_eq!(journal.read_state(state).unwrap().0, EVENTS);
    assert_eq!(complete_after(early, overtaken).unwrap().0, EVENTS);
    assert_eq!(folds.load(SeqCst), EVENTS);
}

#[test]
fn a_long_fold_keeps_prolonging_its_turn_but_the_rule_gets_a_usual_one() {
    let (_disk, journal) = open_long_entity(1 << 20);
    let folding = journal.clone();
    let began = OnceLock::new();
    let (state, _) = counting(move |count| {
        let began = began.get_or_init(|| folding.shared().clock.monotonic());
        match count {
            1 => thread::sleep(SLOW_STEP),
            EVENTS => assert!(!is_turn_free(&folding, began.after(5_050))),
            _ => {}
        }
    });
    let decided = journal.decide_on(state, |_| {
        assert!(is_turn_free(&journal, journal.shared().clock.monotonic().after(4_000)));
        event("a")
    });
    decided.unwrap();
}
