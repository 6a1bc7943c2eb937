//! Tests of the order and the expiry of turns.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{Caller, CallerId, ConflictCount, Retry, Turns};
use crate::base::{CommitId, Monotonic};
use crate::storage::{Filter, OwnedDraft, Query};

const fn at(ms: u64) -> Monotonic {
    Monotonic::from_millis(ms)
}

/// Returns a caller with one entity for each word.
fn caller(tags: &str) -> Caller {
    let mut caller = Caller::default();
    tags.split(' ').for_each(|tag| caller.add(&Query::tagged(tag)));
    caller
}

fn woken(turns: &mut Turns) -> Vec<CallerId> {
    core::iter::from_fn(|| turns.poll_woken()).collect()
}

fn woken_at(turns: &mut Turns, ms: u64) -> Vec<CallerId> {
    turns.tick(at(ms));
    woken(turns)
}

#[test]
fn a_waiting_caller_is_overtaken_only_briefly() {
    let (mut turns, [mut first, mut second]) = (Turns::default(), ["a"; 2].map(caller));
    turns.take(&mut first, at(0)).unwrap();
    let waiting = turns.take(&mut second, at(0)).unwrap_err();
    turns.leave(&mut first, at(9));
    assert_eq!((woken(&mut turns), turns.take(&mut first, at(9))), ([waiting].into(), Ok(())));
    turns.leave(&mut first, at(10));
    assert!(turns.take(&mut first, at(10)).is_err() && turns.take(&mut second, at(10)).is_ok());
    turns.leave(&mut first, at(10));
    assert!(!turns.is_idle() && turns.next_deadline().is_none());
    turns.leave(&mut second, at(10));
    assert!(turns.is_idle());
}

#[test]
fn a_caller_is_woken_when_all_its_entities_are_free() {
    let (mut turns, [mut a, mut b, mut both]) = (Turns::default(), ["a", "b", "b a a"].map(caller));
    assert_eq!([turns.take(&mut a, at(0)), turns.take(&mut b, at(0))], [Ok(()); 2]);
    let waiting = turns.take(&mut both, at(0)).unwrap_err();
    turns.leave(&mut a, at(15));
    assert!(turns.take(&mut a, at(15)).is_err() && woken(&mut turns).is_empty());
    turns.leave(&mut b, at(15));
    assert_eq!((woken(&mut turns), turns.take(&mut both, at(15))), ([waiting].into(), Ok(())));
}

#[test]
fn a_turn_lasts_longer_after_a_slow_step() {
    for (step, lasts) in [(0, 50), (100, 400), (9_000, 5_000)] {
        let (mut turns, [mut slow, mut next]) = (Turns::default(), ["a"; 2].map(caller));
        assert_eq!([0, step, step].map(|ms| turns.take(&mut slow, at(ms))), [Ok(()); 3]);
        let waiting = turns.take(&mut next, at(step)).unwrap_err();
        assert_eq!(turns.next_deadline(), Some(at(step + 10)));
        assert_eq!(woken_at(&mut turns, step + lasts - 10), []);
        assert_eq!(woken_at(&mut turns, step + lasts), [waiting]);
        assert!(
            turns.take(&mut next, at(step + lasts)).is_ok()
                && turns.take(&mut slow, at(step + lasts)).is_err()
        );
    }
}

#[test]
fn a_prolonged_turn_lasts_for_five_seconds_or_until_it_is_taken_again() {
    let mut turns = Turns::default();
    let [mut folding, mut next] = ["a"; 2].map(caller);
    turns.take(&mut folding, at(0)).unwrap();
    let waiting = turns.take(&mut next, at(0)).unwrap_err();
    turns.prolong(&mut folding, at(0));
    assert_eq!(woken_at(&mut turns, 4_990), []);
    turns.prolong(&mut folding, at(5_000));
    turns.take(&mut folding, at(5_000)).unwrap();
    assert_eq!(woken_at(&mut turns, 5_050), [waiting]);
    turns.take(&mut next, at(5_050)).unwrap();
    turns.prolong(&mut folding, at(5_050));
    assert!(turns.take(&mut folding, at(5_100)).is_ok(), "only the holder can prolong a turn");
}

#[test]
fn an_absent_caller_is_passed_over_but_keeps_its_place() {
    let (mut turns, [mut first, mut absent, mut third, mut last]) = (Turns::default(), ["a"; 4].map(caller));
    turns.take(&mut first, at(0)).unwrap();
    let [absent_id, third_id, _] =
        [&mut absent, &mut third, &mut last].map(|it| turns.take(it, at(0)).unwrap_err());
    turns.leave(&mut first, at(5));
    assert_eq!([10, 20].map(|ms| woken_at(&mut turns, ms)), [[absent_id], [third_id]]);
    assert!(turns.take(&mut third, at(20)).is_ok() && turns.take(&mut absent, at(21)).is_err());
    turns.leave(&mut third, at(22));
    assert_eq!(woken(&mut turns), [absent_id]);
    assert_eq!([32, 42].map(|ms| woken_at(&mut turns, ms).len()), [0, 1], "it gets twice the time now");
}

#[test]
fn no_caller_waits_after_a_close() {
    let (mut turns, [mut first, mut second]) = (Turns::default(), ["a"; 2].map(caller));
    turns.take(&mut first, at(0)).unwrap();
    let waiting = turns.take(&mut second, at(0)).unwrap_err();
    turns.close();
    assert_eq!(woken(&mut turns), [waiting]);
    assert_eq!([turns.take(&mut first, at(0)), turns.take(&mut second, at(0))], [Ok(()); 2]);
}

#[test]
fn queries_compete_if_they_name_the_same_entity() {
    let (tagged, typed) = (Query::tagged, || Filter::all().event_type("t"));
    let change = [OwnedDraft::new("t", "x", "").tag("a").tag("b")];
    for (held, query, competes) in [
        (tagged("a").or(tagged("r1")), tagged("r2").or(tagged("a")), true),
        (tagged("a"), Query::of(typed()).tag("a"), true),
        (tagged("a").tag("b"), tagged("b").tag("a"), true),
        (tagged("a").tag("c"), tagged("a").tag("b"), false),
        (Filter::all().source("x").source("y").into(), typed().source("x").into(), true),
        (typed().into(), tagged("other"), true),
        (Filter::all().into(), tagged("other"), true),
        (Filter::all().event_type("u").into(), typed().into(), false),
        (tagged("a").tag("b"), tagged("other"), true),
        (tagged("b"), tagged("a"), true),
        (Filter::all().source("x").into(), tagged("other"), true),
        (tagged("unchanged"), tagged("a").or(tagged("unchanged")), false),
    ] {
        let (mut turns, mut holder, mut writer) = (Turns::default(), Caller::default(), Caller::default());
        holder.add(&held);
        writer.add_changed(&query, &change);
        writer.will_append(&change);
        turns.take(&mut holder, at(0)).unwrap();
        assert_eq!(turns.take(&mut writer, at(0)).is_err(), competes, "{held:?} and {query:?}");
    }
}

/// Returns a caller with one entity that has all these tags.
fn deciding_on(tags: &str) -> Caller {
    let mut caller = Caller::default();
    caller.add(&tags.split(' ').fold(Query::of(Filter::all()), Query::tag));
    caller
}

/// Returns a caller without an entity. Commas separate the tags of its events.
fn appending(events: &str) -> Caller {
    let event = |tags: &str| tags.split(' ').fold(OwnedDraft::new("t", "s", ""), |event, tag| event.tag(tag));
    let mut caller = Caller::default();
    caller.will_append(&events.split(',').map(event).collect::<Vec<_>>());
    caller
}

fn competes(mut holder: Caller, mut other: Caller) -> bool {
    let mut turns = Turns::default();
    turns.take(&mut holder, at(0)).unwrap();
    let waits = turns.take(&mut other, at(0)).is_err();
    turns.leave(&mut holder, at(0));
    turns.leave(&mut other, at(0));
    assert!(turns.is_idle());
    waits
}

#[test]
fn an_append_waits_exactly_for_the_entities_with_a_subset_of_its_tags() {
    let tags = |set: u32| (0..5).filter(move |bit| set >> bit & 1 == 1).map(|bit| format!("tag{bit}"));
    for entity in 1..32 {
        for event in 1..32 {
            let held = tags(entity).collect::<Vec<_>>().join(" ");
            let changed = tags(event).rev().collect::<Vec<_>>().join(" ");
            let is_subset = entity & event == entity;
            assert_eq!(competes(deciding_on(&held), appending(&changed)), is_subset, "{held}, {changed}");
        }
    }
}

#[test]
fn repeated_tags_count_once_and_the_tags_of_two_events_do_not_combine() {
    assert!(competes(deciding_on("a b a"), deciding_on("b a")));
    assert!(competes(deciding_on("a a"), appending("a")));
    assert!(competes(deciding_on("a b b"), appending("c d,b a c a b")));
    assert!(!competes(deciding_on("a b"), appending("a c,b c")));
    assert!(!competes(deciding_on("a b"), deciding_on("a c")));
}

#[test]
fn the_search_among_many_tags_does_not_try_all_subsets() {
    let tags: Vec<String> = (0..64).map(|n| format!("tag{n}")).collect();
    let held = tags.join(" ");
    assert!(competes(deciding_on(&held), appending(&format!("{held} {held}"))));
    assert!(!competes(deciding_on(&format!("{held} other")), appending(&format!("{held} {held}"))));
}

#[test]
fn an_entity_is_found_after_callers_with_some_of_its_tags_have_left() {
    let mut turns = Turns::default();
    let mut holder = deciding_on("a b c");
    turns.take(&mut holder, at(0)).unwrap();
    for mut other in ["a b", "a c", "b c", "a b c", "a b c d"].map(deciding_on) {
        for _ in 0..2 {
            _ = turns.take(&mut other, at(0));
            turns.leave(&mut other, at(0));
        }
    }
    assert!(turns.take(&mut appending("a b c e"), at(0)).is_err());
}

#[test]
fn a_caller_that_has_only_appended_to_an_entity_can_decide_on_it_later() {
    let mut turns = Turns::default();
    let mut first = deciding_on("a b");
    let mut second = appending("a b c");
    turns.take(&mut first, at(0)).unwrap();
    turns.take(&mut second, at(0)).unwrap_err();
    turns.leave(&mut first, at(0));
    second.add(&Query::tagged("a").tag("b"));
    turns.take(&mut second, at(0)).unwrap();
    assert!(turns.take(&mut appending("a b d"), at(0)).is_err());
}

#[test]
fn a_tick_does_not_visit_each_waiting_caller() {
    let mut turns = Turns::default();
    turns.take(&mut caller("a"), at(0)).unwrap();
    let waiting: Vec<_> =
        (0..100).map(|n| turns.take(&mut caller(&format!("a request{n}")), at(0)).unwrap_err()).collect();
    assert_eq!(woken_at(&mut turns, 10), []);
    assert_eq!(turns.tick_work(), 1);
    assert_eq!(woken_at(&mut turns, 50), waiting[..1]);
    assert_eq!(woken_at(&mut turns, 60), waiting[1..2]);
    assert_eq!(turns.tick_work(), 2);
}

#[test]
fn a_turn_that_was_taken_before_earlier_waiters_expires_too() {
    let mut turns = Turns::default();
    let [mut first, mut second, mut third] = ["a"; 3].map(caller);
    turns.take(&mut first, at(0)).unwrap();
    turns.take(&mut second, at(0)).unwrap_err();
    let waiting = turns.take(&mut third, at(0)).unwrap_err();
    turns.leave(&mut first, at(5));
    assert_eq!(woken_at(&mut turns, 10).len(), 1);
    turns.take(&mut second, at(10)).unwrap();
    assert_eq!(woken_at(&mut turns, 60), [waiting]);
}

#[test]
fn callers_that_only_append_to_an_entity_do_not_wait_for_each_other() {
    let (mut turns, [mut reader, mut first, mut second]) = (Turns::default(), ["all", "a", "b"].map(caller));
    [&mut first, &mut second]
        .into_iter()
        .for_each(|it| it.will_append(&[OwnedDraft::new("t", "s", "").tag("all")]));
    turns.take(&mut reader, at(0)).unwrap();
    turns.take(&mut first, at(0)).unwrap_err();
    turns.leave(&mut reader, at(0));
    assert_eq!([turns.take(&mut first, at(0)), turns.take(&mut second, at(0))], [Ok(()); 2]);
}

#[test]
fn the_defeats_during_one_commit_count_once() {
    let mut conflicts = ConflictCount::default();
    let commits = core::iter::successors(Some(CommitId::default().next()), |commit| Some(commit.next()));
    let retries: Vec<_> = commits.take(32).map(|commit| [(); 17].map(|()| conflicts.note(commit))).collect();
    let expected = core::array::from_fn(|n| if n < 16 { Retry::Now } else { Retry::AfterCommit });
    assert_eq!(retries.split_last(), Some((&[Retry::Never; 17], &[expected; 31][..])));
}
