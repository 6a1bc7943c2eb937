//! Decisions on a state that contains the events of the source `a`, even those that are not written yet.

use std::time::Duration;

use strandline_core::base::{Monotonic, SyncPolicy};
use strandline_core::storage::decide::{Caller, Confirmation, Seen, Turns};
use strandline_core::storage::{DraftError, EventDraft, OwnedDraft, Position, SelectionEnd};
use strandline_core::store::named::CHECKPOINT_TYPE;
use strandline_core::{Config, EventFraming, Framing as _, ReadError, Seq};

use crate::disk::{answer, at, small, take_one};
use crate::store::{Store, indexed, lost, numbers, open_after_loss, source, uncached};

fn check(store: &Store, seen: Seen) -> Result<Option<Seen>, ReadError> {
    store.journal.check_state(seen, &store.history)
}

/// Returns the events that a state lacks, and the state after them.
fn extend(store: &Store, seen: Seen) -> (Vec<u64>, Seen) {
    let checked = check(store, seen).unwrap().unwrap();
    let (frames, seen) = store.journal.unseen(&source("a"), checked).unwrap().unwrap();
    (numbers(&frames), seen)
}

fn current(store: &Store) -> Seen {
    extend(store, Seen::after(Position::START)).1
}

/// Returns whether the journal accepts an event that depends on this state.
fn decide(store: &mut Store, seen: Seen) -> bool {
    let (query, drafts) = (source("a"), [EventDraft::new("t", "a", b"")]);
    let states = [(&query, seen)].into_iter();
    store.journal.append_decided(at(1), states, drafts.into_iter()).unwrap().is_some()
}

/// Whether the second caller must wait when the first one has had its turn for this long.
fn waits(mut first: Caller, mut second: Caller, ms: u64) -> bool {
    let mut turns = Turns::default();
    turns.take(&mut first, Monotonic::default()).unwrap();
    turns.take(&mut second, Monotonic::from_millis(ms)).is_err()
}

fn caller(name: &str) -> Caller {
    let mut caller = Caller::default();
    caller.add(&source(name));
    caller
}

#[test]
fn a_state_gets_each_written_outstanding_and_queued_match_once() {
    let mut store = Store::new("ab");
    let (written, outstanding) = (store.journal.last_commit(), store.accept("ba"));
    let write = take_one(&mut store.journal);
    let queued = store.accept("ab");
    assert_eq!([2, 4, 5].map(|seq| store.journal.commit_of(Seq::new(seq))), [written, outstanding, queued]);
    let (events, seen) = extend(&store, Seen::after(Position::START));
    assert_eq!(events, [1, 4, 5]);
    store.accept("a");
    assert_eq!(extend(&store, seen).0, [7]);
    answer(&mut store.journal, &mut store.disk, write);
    store.run();
    assert_eq!(extend(&store, seen).0, [7]);
}

#[test]
fn a_match_ends_its_batch_if_only_a_hidden_checkpoint_follows() {
    let [own, other] = ["a", "b"].map(|source| EventDraft::new("t", source, b""));
    let checkpoint = EventDraft::new(CHECKPOINT_TYPE, "/strandline/follower/f", b"{}");
    let (showing, hiding) = (source("a"), source("a").hiding_bookkeeping());
    for (batch, query, continues) in [
        (&[own, checkpoint][..], &hiding, false),
        (&[own, checkpoint], &showing, true),
        (&[own, checkpoint, other], &hiding, true),
        (&[own, other], &hiding, true),
    ] {
        for is_written in [false, true] {
            let mut store = Store::new("");
            store.journal.append_atomic(at(1), batch.iter().copied()).unwrap();
            if is_written {
                store.run();
            }
            let start = check(&store, Seen::after(Position::START)).unwrap().unwrap();
            let (frames, _) = store.journal.unseen(query, start).unwrap().unwrap();
            assert_eq!(numbers(&frames), [1]);
            assert_eq!(EventFraming::continues(&frames[0]), continues, "{batch:?} {is_written}");
        }
    }
}

#[test]
fn matches_that_are_not_in_memory_are_read_from_the_files_first() {
    let store = Store::with(uncached(), "a a b a b");
    let (query, mut seen, end) = (source("a"), Seen::after(store.position(1)), Seq::new(5));
    assert_eq!(store.journal.unseen(&query, seen), Ok(None));
    let cursor = store.journal.select_unseen(&query, seen, end);
    assert_eq!(store.select(cursor, SelectionEnd::Oldest), Ok(vec![2, 4]));
    seen.note_read(Some(Seq::new(4)), end);
    assert_eq!([4, 5, 6].map(|end| seen.reaches(Seq::new(end))), [true, true, false]);
    assert_eq!(extend(&store, seen).0, [0_u64; 0]);
}

#[test]
fn a_state_is_recent_if_all_later_events_are_indexed_and_in_memory() {
    for (config, after, is_recent) in
        [(indexed(), 0, true), (uncached(), 1, false), (uncached(), 2, true), (small(2), 2, false)]
    {
        let store = Store::with(config, "a b");
        assert_eq!(store.journal.is_recent(Seen::after(store.position(after))), is_recent, "{after}");
    }
}

#[test]
fn a_state_never_passes_a_lost_event() {
    let mut store = Store::new("a");
    let seen = current(&store);
    store.accept("?");
    assert_eq!(store.journal.unseen(&source("a"), seen), Err(lost(2, 2)));
    store.run();
    assert_eq!(store.journal.unseen(&source("a"), seen), Ok(None));
}

#[test]
fn a_cached_state_fails_if_it_could_not_be_computed_again() {
    let (mut store, second) = (Store::new("a a a"), Seq::new(2));
    let (whole, later) = (current(&store), Seen::after(store.position(2)));
    store.journal.trim_to(second);
    assert_eq!(check(&store, whole), Err(ReadError::Trimmed { first: second }));
    assert_eq!(check(&store, later), Ok(Some(later)));
    store.journal = open_after_loss(&mut store.disk, 2);
    assert_eq!(check(&store, later), Err(ReadError::Unaccepted { from: second }));
}

#[test]
fn a_decision_is_accepted_only_if_no_later_event_may_match() {
    for (later, is_accepted) in [("b", true), ("a", false), ("?", false)] {
        for is_written in [false, true] {
            let mut store = Store::new("a");
            let seen = current(&store);
            store.accept(later);
            if is_written {
                store.run();
            }
            assert_eq!(decide(&mut store, seen), is_accepted, "{later} {is_written}");
        }
    }
}

#[test]
fn a_rollback_invalidates_only_a_state_with_a_discarded_event() {
    for (discarded, is_valid) in [("a", false), ("b", true)] {
        let mut store = Store::new("a");
        store.accept(discarded);
        let seen = current(&store);
        store.roll_back();
        assert!(current(&store).is_ahead_of(&seen));
        assert_eq!(check(&store, seen), Ok(is_valid.then(|| current(&store))));
        assert_eq!(store.journal.confirm(seen, &store.history, false).is_some(), is_valid);
        assert_eq!(decide(&mut store, seen), is_valid);
        assert!(!decide(&mut store, seen), "a match with a reused number is new too");
    }
}

#[test]
fn a_read_gets_only_written_events_and_survives_a_rollback() {
    let mut store = Store::new("ab");
    store.accept("a");
    let start = check(&store, Seen::after(Position::START)).unwrap().unwrap();
    let (frames, seen) = store.journal.unseen_written(&source("a"), start).unwrap();
    assert_eq!(numbers(&frames), [1]);
    assert_eq!(extend(&store, seen).0, [3]);
    let ahead = current(&store);
    assert_eq!(store.journal.unseen_written(&source("a"), ahead), Some((vec![], ahead)));
    store.roll_back();
    assert!(check(&store, seen).unwrap().is_some());
}

#[test]
fn after_a_rollback_a_state_gets_no_unwritten_event_until_one_is_written() {
    let mut store = Store::new("a");
    store.accept("a");
    store.roll_back();
    store.accept("a");
    let (events, seen) = extend(&store, Seen::after(Position::START));
    assert_eq!(events, [1]);
    assert!(!decide(&mut store, seen), "the unwritten event may still be stored");
    store.run();
    store.accept("a");
    assert_eq!(extend(&store, seen).0, [2, 3]);
}

#[test]
fn an_answer_waits_until_the_events_of_its_state_are_acknowledged_or_saved() {
    use SyncPolicy::{Always, Never};
    for (sync, written, queued, is_saved, (awaited, last, durable)) in [
        (Always, "a", "b", false, (None, 1, 2)),
        (Always, "a b", "b", false, (None, 2, 3)),
        (Always, "b", "a", false, (Some(2), 2, 2)),
        (Never, "a", "b", false, (None, 1, 0)),
        (Never, "a", "b", true, (Some(1), 1, 1)),
        (Never, "b", "a", false, (Some(2), 2, 0)),
    ] {
        let mut store = Store::with(Config { sync, ..indexed() }, written);
        store.accept(queued);
        let commit = awaited.map(|seq| store.journal.commit_of(Seq::new(seq)));
        let (seen, expected) = (current(&store), Confirmation { commit, position: store.position(last) });
        assert_eq!(
            store.journal.confirm(seen, &store.history, is_saved),
            Some(expected),
            "{sync:?} {written}"
        );
        store.run();
        assert_eq!(store.view().durable_end().previous().get(), durable, "{sync:?} {written}");
    }
}

#[test]
fn only_an_unwritten_match_has_a_commit_to_wait_for() {
    for (name, is_match) in [("a", true), ("b", false)] {
        let mut store = Store::with(indexed(), "b");
        let commit = store.accept("a");
        assert_eq!(store.journal.last_unwritten_commit(&source(name)), is_match.then_some(commit));
    }
}

#[test]
fn of_two_states_the_later_one_is_preferred() {
    let [old, searched, new] = ["a", "a b", "a a"].map(|events| current(&Store::new(events)));
    assert_eq!([old, searched, new].map(|it| it.is_ahead_of(&searched)), [false, true, true]);
    assert_eq!([old, searched, new].map(|it| it.ends_like(&searched)), [false, true, true]);
    assert_eq!([searched.newest(new), new.newest(searched), old.newest(searched)], [new, new, searched]);
}

#[test]
fn a_journal_is_closing_from_the_request_on() {
    let mut journal = Store::new("").journal;
    assert!(!journal.is_closing());
    journal.close();
    assert!(journal.is_closing());
}

#[test]
fn a_writer_of_receipts_pauses_once_after_opening_and_after_each_rollback() {
    let mut store = Store::new("a");
    for _ in 0..3 {
        assert_eq!(
            [(); 2].map(|()| store.journal.take_reuse_pause()),
            [Some(Duration::from_millis(2)), None]
        );
        store.accept("a");
        store.roll_back();
    }
}

#[test]
fn a_load_waits_only_for_a_load_of_the_same_query() {
    let load = |name| Caller::loading(&source(name));
    assert_eq!([load("a"), load("b"), caller("a")].map(|it| waits(it, load("a"), 0)), [true, false, false]);
}

#[test]
fn a_turn_lasts_four_times_as_long_as_an_expected_step() {
    for (ms, expected) in [(399, true), (400, false)] {
        let mut slow = caller("a");
        slow.expect_step(100);
        assert_eq!(waits(slow, caller("a"), ms), expected);
    }
}

#[test]
fn only_callers_of_the_same_entity_have_the_same_hash() {
    assert_eq!(caller("a").entities().len(), 1);
    assert_eq!(caller("a").entities(), caller("a").entities());
    assert_ne!(caller("a").entities(), caller("b").entities());
}

#[test]
fn a_caller_has_asked_until_it_leaves() {
    let (mut turns, mut caller, now) = (Turns::default(), caller("a"), Monotonic::default());
    turns.take(&mut caller, now).unwrap();
    assert!(caller.has_asked());
    turns.leave(&mut caller, now);
    assert!(!caller.has_asked());
}

#[test]
fn a_writer_holds_only_the_entities_of_its_query_that_its_events_change() {
    let change = [OwnedDraft::new("t", "a", "")];
    for (drafts, wanted, expected) in [(&change[..], "a", true), (&change, "b", false), (&[], "a", false)] {
        for query in [source("a").or(source("b")), source("b").or(source("a"))] {
            let mut writer = Caller::default();
            writer.add_changed(&query, drafts);
            writer.will_append(drafts);
            assert_eq!(waits(writer, caller(wanted), 0), expected, "{query:?}");
        }
    }
}

#[test]
fn an_initial_value_lacks_nothing_in_an_empty_journal() {
    let (store, seen) = (Store::new(""), Seen::after(Position::START));
    assert!(check(&store, seen).unwrap().unwrap().reaches(store.view().written_end()));
}

#[test]
fn a_journal_refuses_local_writes_until_its_last_node_is_detached() {
    let mut journal = Store::new("").journal;
    let drafts = [EventDraft::new("t", "a", b"")];
    journal.attach_node();
    journal.attach_node();
    for _ in 0..2 {
        assert_eq!(
            journal.append_atomic(at(1), drafts.iter().copied()).err(),
            Some(DraftError::LocalWrite.into())
        );
        journal.append_replicated(at(1), drafts.into_iter()).unwrap();
        journal.detach_node();
    }
    assert_eq!(journal.append_atomic(at(1), drafts.iter().copied()).unwrap().seq, Seq::new(3));
}

#[test]
fn only_a_weak_policy_has_acknowledged_events_between_their_write_and_their_sync() {
    for (sync, expected) in [(SyncPolicy::Always, false), (SyncPolicy::Never, true)] {
        let mut store = Store::with(Config { sync, ..indexed() }, "a");
        store.accept("a");
        let write = take_one(&mut store.journal);
        answer(&mut store.journal, &mut store.disk, write);
        assert_eq!(store.journal.has_unsynced_acknowledgements(), expected);
        store.journal.request_sync();
        store.run();
        assert!(!store.journal.has_unsynced_acknowledgements());
    }
}
