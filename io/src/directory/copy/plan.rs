//! Refuses a corrupt original, and lets the core plan which bytes of each journal are copied.

use strandline_core::directory::copy::{CopyPlan, NotRetained, end_of};
use strandline_core::directory::{SUBSCRIPTIONS, Survey};
use strandline_core::storage::{Refusal, Verdict, newer_version};
use strandline_core::store::erase::notices;
use strandline_core::{EventFraming, Framing, JournalName, Seq, View};

use crate::directory::copy::backup::{CopyKind, CopyRequest};
use crate::directory::copy::error::BackupError;
use crate::directory::copy::scan::Original;
use crate::directory::inspect::survey::Scanned;
use crate::directory::inspect::{InspectError, Inspection};
use crate::disk::whole_file::read_whole;

/// The exclusive end of one journal's copy. Without either limit, the journal is copied whole.
#[derive(Clone, Copy, Default)]
struct CopyEnd {
    /// The event that a restore has requested, if the request applies to this journal.
    requested: Option<Seq>,
    /// The end at the common moment of a backup, or at the time that a restore has requested.
    by_time: Option<Seq>,
}

/// Returns a plan for each survey of the original, or `None` for a journal without segments.
pub(super) fn plan_journals(
    request: &CopyRequest,
    original: &Original,
    notes: &mut Vec<String>,
) -> Result<Vec<Option<CopyPlan>>, BackupError> {
    let mut planner = CopyPlanner { request, surveys: Vec::from_iter(&original.surveys), notes };
    let mut plans = Vec::new();
    for (survey, scan) in original.surveys.iter().zip(&original.scans) {
        let end = CopyEnd {
            requested: end_of(&survey.name, &planner.surveys, request.until()),
            by_time: original.ends.as_ref().and_then(|ends| ends.get(&survey.name).copied()),
        };
        plans.push(scan.as_ref().map(|scan| planner.plan_with_notes(survey, scan, end)).transpose()?);
    }
    Ok(plans)
}

struct CopyPlanner<'a> {
    request: &'a CopyRequest,
    /// All journals of the original.
    surveys: Vec<&'a Survey>,
    notes: &'a mut Vec<String>,
}

impl CopyPlanner<'_> {
    /// Plans one journal, and adds a note if a restore does not end it at the requested place.
    fn plan_with_notes(
        &mut self,
        survey: &Survey,
        scan: &Scanned,
        end: CopyEnd,
    ) -> Result<CopyPlan, BackupError> {
        let name = &survey.name;
        let ignores_request = match self.request.kind {
            CopyKind::Backup => false,
            CopyKind::Restore(until) => end.requested != until,
            CopyKind::RestoreBefore(_) => end.by_time.is_none(),
        };
        if ignores_request && name.as_str() != SUBSCRIPTIONS {
            self.notes.push(format!(
                "the journal {name} is restored whole; if it has snapshots or positions of later events, build it again, but keep those that cover trimmed events"
            ));
        }

        let source = match scan {
            Scanned::Records(source) => return self.plan(survey, source, CopyEnd::default()),
            Scanned::Events(source) => source,
        };
        let plan = self.plan(survey, source, end)?;

        if let Some(requested) = end.requested
            && source.view.batch_start(requested) < requested
        {
            let last = requested.previous();
            let first = plan.parts.end;
            self.notes.push(format!(
                "event {last} is inside an atomic batch, so the copy ends before event {first}"
            ));
        }

        if !self.request.is_backup() {
            self.note_erasures(name, &source.view, &plan);
        }
        Ok(plan)
    }

    /// Adds a note if a restored journal needs its erasure again.
    fn note_erasures(&mut self, name: &JournalName, view: &View<EventFraming>, plan: &CopyPlan) {
        if plan.manifest.erasure.is_some_and(|erasure| erasure.unreached_end > Seq::ZERO) {
            self.notes.push(format!(
                "an erasure has not reached all files of the backup, so repeat `strandline erase` in the restored journal {name}"
            ));
        }

        let left_out = plan.parts.end..view.written_end();
        if !left_out.is_empty()
            && let Some(notice) = view.matching(&notices(), left_out.start, left_out.end).next()
        {
            self.notes.push(format!(
                "the journal {name} ends before event {notice}, which is the notice of an erasure; the payloads stay erased, but read models do not learn that until you repeat `strandline erase`"
            ));
        }
    }

    fn plan<F: Framing>(
        &self,
        survey: &Survey,
        source: &Inspection<F>,
        end: CopyEnd,
    ) -> Result<CopyPlan, BackupError> {
        self.check_copyable(survey, source)?;

        let journal = (survey, &source.view, &source.report);
        let until = end.requested.or(end.by_time);
        let planned = if end.by_time.is_some() {
            // The journal may still have been empty at that time, which is not an error.
            CopyPlan::of_part(journal, &self.surveys, until)
        } else {
            CopyPlan::new(journal, &self.surveys, until)
        };
        planned.map_err(|NotRetained { end, first }| BackupError::NotRetained { end, first })
    }

    /// Fails if the journal is unreadable, corrupt or of a newer format. The most precise error comes first.
    fn check_copyable<F: Framing>(&self, survey: &Survey, source: &Inspection<F>) -> Result<(), BackupError> {
        let report = &source.report;
        match report.verdict {
            Verdict::Refused(Refusal::Unreadable { segment, failure, .. }) => {
                return Err(BackupError::Copy { segment, failure });
            }
            Verdict::Refused(Refusal::Corrupt { segment, offset, .. }) => {
                return Err(BackupError::Corrupt { segment, offset });
            }
            Verdict::Refused(Refusal::UnsupportedVersion { segment, version }) => {
                let file = survey.name.segment_file(segment);
                let head = read_whole(&*source.disk, &file, F::MARK_LEN as u64);
                let is_newer = head.is_ok_and(|head| newer_version::<F>(&head.unwrap_or_default()).is_some());
                if is_newer {
                    return Err(InspectError::UnknownVersion { file, version }.into());
                }
            }
            _ => {}
        }

        // A journal of this process lists only durable bytes, so invalid ones cannot be an unfinished commit.
        if self.request.open_journals.is_some()
            && let Some(segment) = report.segments.iter().find(|segment| segment.bytes < segment.file_bytes)
        {
            return Err(BackupError::Corrupt { segment: segment.id, offset: segment.bytes });
        }
        if let Verdict::Refused(refusal) = &report.verdict {
            return Err(BackupError::Corrupt { segment: refusal.segment(), offset: 0 });
        }
        Ok(())
    }
}
