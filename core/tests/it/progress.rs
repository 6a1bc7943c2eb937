//! When a client may use the states that it has cached.

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::remote::{DecisionProgress, GroupEnd};
use strandline_core::storage::Position;
use strandline_core::storage::decide::{ConflictCount, Seen};
use strandline_core::store::{After, Cause, Page, Read, StoreAnswer};

use crate::messages::{answer, empty_page};
use crate::store::source;

fn page(last: u64) -> Page {
    let position = format!("{last}@0000000000000001").parse().unwrap();
    let cursor = format!("{last}@c0de000000000001").parse().unwrap();
    Page { position, cursor, ..empty_page() }
}

fn cold() -> Seen {
    Seen::after(Position::START)
}

#[test]
fn a_state_continues_after_its_last_page_and_remembers_its_start() {
    let saved = page(2).position;
    let read = |after| Read { start: Some(saved.seq()), ..Read::new(source("a"), After::Position(after)) };
    let initial = Seen::after(saved);
    assert!(initial.is_cold());
    assert_eq!(initial.next_read(source("a")), read(saved));
    assert_eq!(initial.served_position(), saved);

    let loaded = initial.with_page(&page(5), true, 0);
    assert!(!loaded.is_cold());
    assert_eq!(loaded.next_read(source("a")), read(page(5).cursor));
    assert_eq!(loaded.served_position(), page(5).position);
    assert_eq!([6, 7].map(|end| loaded.reaches(Seq::new(end))), [true, false]);
}

#[test]
fn a_rule_sees_only_served_states_with_the_same_cursor() {
    let served = |last, request| cold().with_page(&page(last), false, request);
    let are_aligned = |states: &[Seen]| DecisionProgress::are_aligned(states.iter().copied());
    assert!(are_aligned(&[]));
    assert!(are_aligned(&[served(5, 1), served(5, 2)]));
    assert!(!are_aligned(&[served(5, 1), served(5, 1), served(6, 1)]));
    assert!(!are_aligned(&[served(5, 1), cold()]));
    assert!(!are_aligned(&[cold(), cold()]));
}

#[test]
fn a_fresh_state_has_a_complete_and_fresh_answer_to_a_request_since_the_call_began() {
    let progress = DecisionProgress::new(7);
    let fresh = [7, 8].map(|request| cold().with_page(&page(5), true, request));
    assert!(progress.are_fresh(fresh.into_iter()));

    let early = cold().with_page(&page(5), true, 6);
    let unconfirmed = cold().with_page(&page(5), false, 7);
    let partial = cold().with_page(&Page { has_more: true, ..page(5) }, true, 7);
    for other in [cold(), early, unconfirmed, partial] {
        assert!(!progress.are_fresh([fresh[0], other].into_iter()), "{other:?}");
    }
}

#[test]
fn a_turn_that_the_server_keeps_outlasts_a_read_and_ends_once() {
    for has_turn in [false, true] {
        let mut progress = DecisionProgress::new(0);
        progress.note(&StoreAnswer { conflict: Some(Seq::new(1)), has_turn, ..answer(Vec::new()) });
        progress.note(&answer(Vec::new()));
        assert_eq!(progress.end_turn(), has_turn);
        assert!(!progress.end_turn());
    }
}

#[test]
fn a_decision_ends_the_turn_that_it_has_taken_over_from_its_group() {
    let mut progress = DecisionProgress::new(0);
    progress.keep_turn();
    assert!(progress.end_turn());
}

#[test]
fn a_refusal_discards_the_states_if_they_may_have_caused_it() {
    for (cause, first_time, second_time) in [
        (Cause::StalePosition, true, true),
        (Cause::MissingEvents, true, false),
        (Cause::Corrupt, true, false),
        (Cause::Storage, false, false),
    ] {
        let mut progress = DecisionProgress::new(0);
        assert!(!progress.discards_states(cause, true), "initial values are not cached");
        assert_eq!(progress.discards_states(cause, false), first_time, "{cause:?}");
        assert_eq!(progress.discards_states(cause, false), second_time, "{cause:?}");
    }
}

#[test]
fn each_new_start_counts_as_a_defeat() {
    let mut progress = DecisionProgress::new(0);
    for _ in 0..ConflictCount::MAX {
        assert!(!progress.is_defeated());
        progress.discards_states(Cause::StalePosition, false);
    }
    assert!(progress.is_defeated());
}

#[test]
fn a_decision_joins_no_group_after_eight_defeats() {
    let mut progress = DecisionProgress::new(0);
    for _ in 0..8 {
        assert!(progress.may_share());
        progress.note_conflict(true);
    }
    assert!(!progress.may_share());
}

#[test]
fn a_group_is_outdated_by_a_conflict_or_by_any_page_that_has_or_announces_events() {
    let with = |page| answer(vec![empty_page(), page]);
    let with_event = with(Page { frames: vec![Bytes::from_static(b"event")], ..empty_page() });
    for (answer, end) in [
        (with(empty_page()), GroupEnd::Current),
        (with(Page { has_more: true, ..empty_page() }), GroupEnd::Outdated),
        (with_event.clone(), GroupEnd::Outdated),
        (StoreAnswer { conflict: Some(Seq::new(1)), ..with(empty_page()) }, GroupEnd::Outdated),
        (StoreAnswer { stored: Some(Seq::new(2)), ..with_event }, GroupEnd::Stored(Seq::new(2))),
    ] {
        assert_eq!(GroupEnd::of_answer(&answer), end, "{answer:?}");
    }
}
