//! Reads as the handle of a program does, and compares the result with the plain list of events.

use strandline_core::storage::{Condition, Filter, Query, Unmet};
use strandline_core::store::named::{CHECKPOINT_TYPE, NAMES_TYPE};
use strandline_core::store::{After, Read, Request};
use strandline_core::{EventFraming, Framing as _};

use super::log::{Log, count_of, is_own_type, seq_of};
use super::world::World;

/// A match, and whether its atomic batch continues.
type Seen = (usize, bool);

pub(super) fn check_invisibility(world: &World) {
    let log = &mut *world.log.borrow_mut();
    let source = world.pick(&[None, None, Some("/strandline/follower/f0")]);
    let named = world.pick(&[None, None, Some("out"), Some(CHECKPOINT_TYPE), Some(NAMES_TYPE)]);
    let mut query = Query::of(source.into_iter().fold(Filter::all(), Filter::source));
    if let Some(event_type) = named {
        query = query.or(Filter::all().event_type(event_type));
    }
    let after = log.trimmed + world.index_below(log.entries.len() - log.trimmed + 1);
    let mut expected = visible(log, &query, named, after);
    let query = query.hiding_bookkeeping();

    let conflict = expected.last().map(|(count, _)| Unmet::Conflict { seq: seq_of(*count) });
    let unmet = log.check(&Condition::unmatched(query.clone(), seq_of(after))).err();
    assert!(
        unmet == conflict,
        "W22: a condition on {query:?} after {after} has {unmet:?} instead of {conflict:?}"
    );

    let limit = world.pick(&[None, Some(1), Some(3)]);
    let is_backwards = world.below(2) == 0;
    let read = Read { limit, is_backwards, ..Read::new(query, After::Number(seq_of(after))) };
    let answer = log.read(&Request::reading(vec![read.clone()])).expect("the events are retained");
    let found = Vec::from_iter(answer.pages[0].frames.iter().map(|frame| {
        let event = EventFraming::decode(frame).expect("a page has valid frames");
        (count_of(event.seq), EventFraming::continues(frame))
    }));
    if is_backwards {
        expected.reverse();
    }
    expected.truncate(limit.unwrap_or(usize::MAX));
    assert!(found == expected, "W22: {read:?} returns {found:?} instead of {expected:?}");
    world.count("readers");
}

fn visible(log: &Log, query: &Query, named: Option<&str>, after: usize) -> Vec<Seen> {
    let is_visible = |index: &usize| {
        let entry = &log.entries[*index];
        let event_type = entry.draft.as_draft().event_type;
        entry.matches(query) && (!is_own_type(event_type) || named == Some(event_type))
    };
    let seen = |index: usize| {
        let ends_visibly = named != Some(CHECKPOINT_TYPE) && log.precedes_checkpoint(index + 1);
        (index + 1, !log.entries[index].ends_batch && !ends_visibly)
    };
    (after..log.entries.len()).filter(is_visible).map(seen).collect()
}
