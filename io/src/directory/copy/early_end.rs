//! Reports where a restore ends if the backup does not reach the requested event or time.

use strandline_core::directory::Survey;
use strandline_core::directory::copy::end_of;
use strandline_core::{EventFraming, ReadUpTo, Timestamp};

use crate::directory::copy::backup::{CopyKind, CopyRequest};
use crate::directory::copy::moment::Ends;
use crate::directory::inspect::Inspection;
use crate::directory::inspect::step::ReadStep;
use crate::directory::inspect::survey::Scanned;

/// Returns a warning for each journal of events that may lack requested events.
pub(super) fn notes(
    request: &CopyRequest,
    surveys: &[&Survey],
    scans: &[Option<Scanned>],
    cuts: &Ends,
) -> Vec<String> {
    let journals = Vec::from_iter(surveys.iter().zip(scans).filter_map(|(survey, scan)| match scan {
        Some(Scanned::Events(scan)) => Some((*survey, scan)),
        _ => None,
    }));

    // A backup does not store its own time, so only a later event proves that it reaches a time.
    let has_later = |survey: &Survey, scan: &Inspection<EventFraming>| {
        cuts.get(&survey.name).is_some_and(|cut| *cut < scan.view.written_end())
    };
    let all_reach_time =
        is_one_moment(surveys) && journals.iter().any(|(survey, scan)| has_later(survey, scan));

    let mut notes = Vec::new();
    for (survey, scan) in journals {
        let requested = match request.kind {
            CopyKind::Restore(until) => match end_of(&survey.name, surveys, until) {
                Some(end) if end > scan.view.written_end() => format!("event {}", end.previous()),
                _ => continue,
            },
            CopyKind::RestoreBefore(time) if !all_reach_time && !has_later(survey, scan) => {
                format!("time {}", (request.format_time)(time))
            }
            _ => continue,
        };

        let last = scan.view.written_end().get().saturating_sub(1);
        let end = match last_time(scan) {
            Some(time) => format!("ends with event {last} at {},", (request.format_time)(time)),
            None if last == 0 => "has no event".into(),
            None => format!("ends with event {last},"),
        };
        notes.push(format!(
            "the backup of the journal {} {end} before the requested {requested}; if the original had later events, restore a newer backup",
            survey.name
        ));
    }
    notes
}

/// Whether the journals are originals, or were all copied by the same update.
fn is_one_moment(surveys: &[&Survey]) -> bool {
    let mut manifests = surveys.iter().filter_map(|survey| survey.manifest());
    manifests.all(|manifest| manifest.copied_from.is_none() || manifest.part.is_some())
}

/// Returns the time of the last event, unless that is trimmed or unreadable.
fn last_time(scan: &Inspection<EventFraming>) -> Option<Timestamp> {
    let end = scan.view.written_end();
    if end <= scan.view.first() {
        return None;
    }
    let mut reader = scan.reader(end.previous(), ReadUpTo::Written);
    let ReadStep::Records(batch) = reader.next_batch().ok()? else { return None };
    batch.records().last().map(|event| event.timestamp)
}
