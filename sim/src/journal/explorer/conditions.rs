//! Appends events with conditions, and compares each decision of the journal with the oracle's.

use strandline_core::storage::{
    Accepted, AppendError, Condition, ConditionError, Filter, OwnedDraft, Query, Unmet,
};
use strandline_core::{EventFraming, Journal, Seq};

use crate::journal::oracle::Oracle;
use crate::journal::workload::{SimFraming as _, Submitted, Tagged};
use crate::violation::{Broken, Check};

pub(super) fn drafts(records: &[Tagged]) -> Vec<OwnedDraft> {
    records.iter().map(|(record, tags)| OwnedDraft::from(EventFraming::draft(record)).tagged(tags)).collect()
}

/// An item of a query: perhaps a source, and tags.
type Item<'a> = (Option<&'a str>, &'a [&'static str]);

/// Returns the items of the condition for a batch: the tags of its first event, or else its source. If the last
/// event of the batch has tags, its source with one of them is an alternative.
fn items(records: &[Tagged]) -> Vec<Item<'_>> {
    let (first, tags) = &records[0];
    let last = records[1..].last().and_then(|(last, tags)| Some((Some(&*last.source), tags.get(..1)?)));
    [(tags.is_empty().then_some(&*first.source), &tags[..])].into_iter().chain(last).collect()
}

fn query((source, tags): &Item<'_>) -> Query {
    let filter = source.iter().fold(Filter::all(), |filter, source| filter.source(source));
    tags.iter().fold(Query::of(filter), |query, tag| query.tag(tag))
}

/// Appends a batch if no later event matches its [`items`]. Tries each number from the oldest on, until the
/// condition holds. If unwritten events contradict all of them, appends without a condition.
pub(super) fn append(
    journal: &mut Journal<EventFraming>,
    oracle: &Oracle,
    records: &[Tagged],
) -> Result<Result<Accepted, AppendError>, Broken> {
    let (drafts, items, at, view) = (drafts(records), items(records), records[0].0.at, journal.view());
    let drafts = drafts.iter().map(OwnedDraft::as_draft);
    let any = items[1..].iter().fold(query(&items[0]), |any, item| any.or(query(item)));
    let is_match = |event: &Submitted, has: &[&str]| {
        items.iter().any(|(source, tags)| {
            source.is_none_or(|it| it == event.source) && tags.iter().all(|tag| has.contains(tag))
        })
    };
    let (first, durable_end, end) = (view.first(), view.durable_end(), view.written_end());
    for after in (first.get().saturating_sub(2)..end.get()).map(Seq::new) {
        let changes = oracle.events_after(after, is_match);
        let decided = journal.append_if(at, &Condition::unmatched(any.clone(), after), drafts.clone());
        let is_right = match decided {
            Ok(_) => changes.is_empty() && !oracle.has_trimmed_after(after, first),
            Err(ConditionError::Append(error)) => return Ok(Err(error)),
            Err(ConditionError::Pending { seq, .. }) => changes.contains(&seq) && seq >= durable_end,
            Err(ConditionError::Unmet(Unmet::Conflict { seq })) => {
                changes.contains(&seq) && seq < durable_end
            }
            Err(ConditionError::Unmet(Unmet::Unknown { through })) => {
                oracle.has_trimmed_after(after, first) && through.next() == first
            }
            Err(_) => false,
        };
        if !is_right {
            return Err(Check::WorkCompletes.broken(format!(
                "the condition for {items:?} after {after} gave {decided:?}, but its later events are {changes:?}"
            )));
        }
        if let Ok(accepted) = decided {
            return Ok(Ok(accepted));
        }
    }
    Ok(journal.append_atomic(at, drafts))
}
