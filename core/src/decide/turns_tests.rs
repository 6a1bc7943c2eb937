//! Tests of the order and the expiry of turns.

use alloc::vec::Vec;

use super::{Caller, CallerId, Defeats, Retry, Turns};
use crate::{CommitId, Filter, Monotonic, OwnedDraft, Query};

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
    let mut defeats = Defeats::default();
    let commits = core::iter::successors(Some(CommitId::default().next()), |commit| Some(commit.next()));
    let retries: Vec<_> = commits.take(32).map(|commit| [(); 17].map(|()| defeats.note(commit))).collect();
    let expected = core::array::from_fn(|n| if n < 16 { Retry::Now } else { Retry::AfterCommit });
    assert_eq!(retries.split_last(), Some((&[Retry::Never; 17], &[expected; 31][..])));
}
