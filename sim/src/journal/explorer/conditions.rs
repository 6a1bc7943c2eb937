//! Appends events with conditions, and compares each decision of the journal with the oracle's.

use strandline_core::{
    Accepted, AppendError, Condition, ConditionError, EventFraming, Filter, Journal, Seq, Unmet,
};

use crate::journal::oracle::Oracle;
use crate::journal::workload::{SimFraming as _, Submitted};
use crate::violation::{Broken, Check};

/// Appends a batch if the source of its first event is unchanged. Tries each number from the oldest on, until
/// the condition holds. If unwritten events contradict all of them, appends without a condition.
pub(super) fn append(
    journal: &mut Journal<EventFraming>,
    oracle: &Oracle,
    records: &[Submitted],
) -> Result<Result<Accepted, AppendError>, Broken> {
    let drafts: Vec<_> = records.iter().map(EventFraming::draft).collect();
    let (Submitted { source, at, .. }, view) = (&records[0], journal.view());
    let (first, durable_end, end) = (view.first(), view.durable_end(), view.written_end());
    for after in (first.get().saturating_sub(2)..end.get()).map(Seq::new) {
        let changes = oracle.events_after(source, after);
        let decided =
            journal.append_if(*at, &Condition::unchanged(Filter::all().source(source), after), &drafts);
        let is_right = match decided {
            Ok(_) => changes.is_empty() && after.next() >= first,
            Err(ConditionError::Append(error)) => return Ok(Err(error)),
            Err(ConditionError::Pending { seq, .. }) => changes.contains(&seq) && seq >= durable_end,
            Err(ConditionError::Unmet(Unmet::Conflict { seq })) => {
                changes.contains(&seq) && seq < durable_end
            }
            Err(ConditionError::Unmet(Unmet::Unknown { through })) => {
                after < through && through.next() == first
            }
            Err(_) => false,
        };
        if !is_right {
            return Err(Check::WorkCompletes.broken(format!(
                "the condition for {source:?} after {after} gave {decided:?}, but its later events are {changes:?}"
            )));
        }
        if let Ok(accepted) = decided {
            return Ok(Ok(accepted));
        }
    }
    Ok(journal.append_atomic(*at, &drafts))
}
