//! Tests of the memory and the work that saved states need.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

use super::{Counts, config, event, open};
use crate::{Position, Query, State, States};

/// A value that counts its clones and comparisons. The references to the counter show how many values exist.
struct Tracked {
    count: u32,
    touches: Arc<AtomicUsize>,
}

impl Clone for Tracked {
    fn clone(&self) -> Self {
        self.touches.fetch_add(1, SeqCst);
        Self { count: self.count, touches: Arc::clone(&self.touches) }
    }
}

impl PartialEq for Tracked {
    fn eq(&self, other: &Self) -> bool {
        self.touches.fetch_add(1, SeqCst);
        self.count == other.count
    }
}

fn tracked_states(touches: &Arc<AtomicUsize>) -> States<Tracked> {
    States::new(100, Tracked { count: 0, touches: Arc::clone(touches) }, |value, _| {
        value.count += 1;
        Ok(())
    })
}

#[test]
fn an_entity_that_is_saved_often_keeps_few_starts() {
    let (_disk, journal) = open(config());
    let touches = Arc::default();
    let states = tracked_states(&touches);
    let mut state = states.of(Query::tagged("a"));
    for round in 2..20 {
        journal.decide_on(state.clone(), |_| event("a")).unwrap();
        let (value, position) = journal.read_state(state).unwrap();
        assert_eq!(value.count, round);
        state = states.of(Query::tagged("a")).start_from(value, position);
    }
    drop(state);
    assert_eq!(Arc::strong_count(&touches), 2 + 1 + 3 * 2, "a saved start has a second value");
}

#[test]
fn the_least_recently_used_start_is_evicted_unless_the_program_holds_it() {
    let (_disk, journal) = open(config());
    let counts = Counts::new(1);
    let folds = |start: u32| {
        let state =
            if start == 0 { counts.of("a") } else { counts.of("a").start_from(start, Position::START) };
        assert_eq!(journal.read_state(state).unwrap().0, start + 1);
        counts.take_folds()
    };
    let kept = [11, 12, 13, 14].map(|start| counts.of("a").start_from(start, Position::START));
    let folds_of_kept = || {
        for state in &kept {
            journal.read_state(state.clone()).unwrap();
        }
        counts.take_folds()
    };
    assert_eq!(folds_of_kept(), 4);
    assert_eq!([0, 1, 2, 3, 1, 4].map(folds), [1, 1, 1, 1, 0, 1]);
    assert_eq!([0, 1, 3, 4, 2].map(folds), [0, 0, 0, 0, 1]);
    assert_eq!(folds_of_kept(), 0, "the capacity counts queries");
}

#[test]
fn kept_states_are_compared_once_and_then_neither_cloned_nor_compared() {
    let (_disk, journal) = open(config());
    let touches = Arc::default();
    let states = tracked_states(&touches);
    let saved = |count| {
        let value = Tracked { count, touches: Arc::clone(&touches) };
        states.of(Query::tagged("a")).start_from(value, Position::START)
    };
    let decide = |state: &State<Tracked>| {
        let mut count = 0;
        let decided = journal.decide_on(state.clone(), |value| {
            count = value.count;
            event("a")
        });
        let earlier_events = decided.unwrap().start.get() - 1;
        u64::from(count) - earlier_events
    };
    let kept = [10, 10, 50, 10].map(saved);
    for expected_touches in [2 + 4, 0, 0] {
        assert_eq!(kept.each_ref().map(decide), [10, 10, 50, 10]);
        assert_eq!(touches.swap(0, SeqCst), expected_touches, "only the first round clones and compares");
    }
}

#[test]
fn equal_states_are_not_compared_again_in_another_journal() {
    let journals = [open(config()), open(config())];
    let touches = Arc::default();
    let states = tracked_states(&touches);
    let mut kept = [(); 2].map(|()| {
        let value = Tracked { count: 0, touches: Arc::clone(&touches) };
        states.of(Query::tagged("b")).start_from(value, Position::START)
    });
    for (_disk, journal) in &journals {
        for state in &kept {
            journal.decide_on(state.clone(), |_| event("a")).unwrap();
        }
        kept.reverse();
    }
    assert_eq!(touches.load(SeqCst), 1);
}
