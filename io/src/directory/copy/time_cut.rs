//! Finds where each journal of events ends in a restore up to a time.

use strandline_core::directory::Survey;
use strandline_core::directory::copy::Cut;
use strandline_core::{EventFraming, Framing, JournalName, ReadUpTo, Seq, Timestamp};

use crate::directory::copy::error::BackupError;
use crate::directory::copy::moment::Ends;
use crate::directory::inspect::Inspection;
use crate::directory::inspect::step::ReadStep;
use crate::directory::inspect::survey::Scanned;

/// Returns the ends at `time`. The scans must have indexed the events.
pub(super) fn ends_at(
    surveys: &[Survey],
    scans: &[Option<Scanned>],
    time: Timestamp,
) -> Result<Ends, BackupError> {
    let mut ends = Ends::new();
    for (survey, scan) in surveys.iter().zip(scans) {
        if let Some(Scanned::Events(scan)) = scan {
            ends.insert(survey.name.clone(), end_at(&survey.name, scan, time)?);
        }
    }

    let has_no_event = ends.values().all(|end| *end <= EventFraming::FIRST_SEQ);
    // A corrupt journal can seem to be empty. The later steps report that with a better error.
    let are_all_readable = surveys.iter().all(|survey| survey.extent.is_some());
    if has_no_event && are_all_readable {
        return Err(BackupError::NoCut {
            why: "no event is older than this time; choose a later one".into(),
        });
    }
    Ok(ends)
}

/// Returns the first event of this time or later, or the end of the journal if there is none. Fails if an older
/// event follows it.
fn end_at(
    name: &JournalName,
    source: &Inspection<EventFraming>,
    time: Timestamp,
) -> Result<Seq, BackupError> {
    let refusal = |why| BackupError::NoCut { why: format!("the journal {name} {why}") };
    let first = source.view.first();
    let end = source.view.written_end();

    // The index narrows the search to a range of events.
    let later_times = time..Timestamp::from_millis(i64::MAX);
    let from = source.view.first_between(first, end, &later_times).map_or(end, |range| range.start);

    let mut reader = source.reader(from, ReadUpTo::Written);
    let mut cut = Cut::new(time, from);
    let mut is_open = true;
    loop {
        let batch = match reader.next_batch() {
            Ok(ReadStep::Records(batch)) => batch,
            Err(error) if is_open => return Err(refusal(format!("cannot be read: {error}"))),
            // The copy does not need the events after its end.
            _ => break,
        };
        for event in batch.records() {
            is_open = cut.add(event.seq, event.timestamp);
        }
    }
    cut.check_exact().map_err(refusal)?;

    // If no retained event is older, the real end may be among the trimmed events.
    let is_trimmed = first > EventFraming::FIRST_SEQ;
    let may_have_later_event = source.report.latest.is_none_or(|latest| latest >= time);
    if cut.end() == first && is_trimmed && may_have_later_event {
        return Err(refusal("has trimmed events, and none that is older; choose a later time".into()));
    }
    Ok(cut.end())
}
