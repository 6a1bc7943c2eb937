//! Reports that a filter may show only a part of an entity, because the oldest events are gone.

use strandline::ReadStep;
use strandline_core::storage::Query;
use strandline_core::{EventFraming, Framing as _, Seq, Timestamp};

use crate::input::filter_flags::selects_all;
use crate::input::source::Source;
use crate::outcome::{Failure, Outcome, warn};

/// Reports the dropped events for a command that searches all events, or all from a time on.
///
/// Only a tag certainly names an entity. Other filters are also usual on a bus that trims all the time, so they get
/// the warning without the exit code.
pub(crate) fn report_trimmed(
    source: &Source,
    query: &Query,
    since: Option<Timestamp>,
) -> Result<Outcome, Failure> {
    if selects_all(query) {
        return Ok(Outcome::Sound);
    }
    let first = source.read::<EventFraming>(None, None)?.next_seq();
    report_trimmed_before(source, query, since, first)
}

/// Works like [`report_trimmed`], for a filter whose caller knows the first retained event. Searching for that event
/// can read the newest commit several times.
pub(crate) fn report_trimmed_before(
    source: &Source,
    query: &Query,
    since: Option<Timestamp>,
    first: Seq,
) -> Result<Outcome, Failure> {
    if first <= EventFraming::FIRST_SEQ {
        return Ok(Outcome::Sound);
    }
    if let Some(since) = since
        && let ReadStep::Records(batch) = source.read::<EventFraming>(None, None)?.next_batch()
        && batch.records().next().is_some_and(|oldest| oldest.timestamp < since)
    {
        return Ok(Outcome::Sound);
    }

    warn(format_args!(
        "{}: the events before {first} are not retained, and any of them may have matched, so the output may be incomplete; look for the dropped events in an archive or an older backup",
        source.name()
    ));
    let has_tags = query.as_filter().is_none();
    // Otherwise, the journal may have been created with this first number.
    let is_trimmed = source.manifest().is_some_and(|manifest| manifest.origin < first);
    Ok(if has_tags && is_trimmed { Outcome::Problem } else { Outcome::Sound })
}
