//! Decides which bytes of a journal a backup or a restore copies, and what the copy states about itself.

use alloc::vec::Vec;
use core::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use crate::directory::{EVENT_JOURNAL, Fault, FaultKind, SUBSCRIPTIONS, Survey, judge};
use crate::storage::journal::closing_mark;
use crate::storage::manifest::Manifest;
use crate::storage::{BackupPlan, SegmentView};
use crate::{Framing, JournalName, Report, Seq, Timestamp, View};

/// The copy of one journal.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct CopyPlan {
    /// The bytes to copy, and the closing mark.
    pub parts: BackupPlan,
    /// The manifest of the copy.
    pub manifest: Manifest,
}

/// A restore would end before the oldest retained record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotRetained {
    /// The requested end (exclusive).
    pub end: Seq,
    /// The oldest retained record.
    pub first: Seq,
}

impl CopyPlan {
    /// Plans a copy of the scanned records before `until`, for which the view needs an index. `earlier` are
    /// the journals of the directory that were read before this one. An atomic batch that does not end before
    /// `until` is left out.
    ///
    /// # Errors
    /// Returns [`NotRetained`] if no record before `until` is retained.
    pub fn new<F: Framing>(
        (survey, view, report): (&Survey, &View<F>, &Report),
        earlier: &[&Survey],
        until: Option<Seq>,
    ) -> Result<Self, NotRetained> {
        match until.map(|end| view.batch_start(end)) {
            Some(end) if end <= view.first() => Err(NotRetained { end, first: view.first() }),
            _ => Self::of_part((survey, view, report), earlier, until),
        }
    }

    /// Works like [`new`](Self::new) for one of several journals, which may have been empty at their common end.
    ///
    /// # Errors
    /// Returns [`NotRetained`] if the journal is trimmed beyond `until`.
    pub fn of_part<F: Framing>(
        (survey, view, report): (&Survey, &View<F>, &Report),
        earlier: &[&Survey],
        until: Option<Seq>,
    ) -> Result<Self, NotRetained> {
        let until = until.map(|end| view.batch_start(end));
        if let Some(end) = until.filter(|end| *end < view.first()) {
            return Err(NotRetained { end, first: view.first() });
        }

        let until = until.filter(|end| *end < view.written_end());
        let end = until.unwrap_or(view.written_end());
        let kept: Vec<_> = view
            .segments()
            .filter(|segment| until.is_none_or(|end| segment.first() < end.max(view.first().next())))
            .collect();
        assert!(
            kept.last().is_none_or(|last| (last.first()..=last.end()).contains(&end)),
            "a copy ends in its last segment"
        );
        let len =
            |segment: &SegmentView| until.and_then(|end| segment.event_at(end)).unwrap_or(segment.bytes());
        let oldest = kept.first().map_or(end, |segment| segment.first());

        let mut manifest = survey.current_manifest();
        // A session may have trimmed since its snapshot was read. The copy keeps what that snapshot needs.
        if let Some(needed) = Survey::needed_from(earlier, survey.name.as_str())
            && needed.max(oldest) < manifest.trimmed
        {
            manifest.undone = manifest.undone.max(manifest.trimmed);
            manifest.trimmed = needed.max(oldest);
        }
        manifest.newest = kept.last().map(|segment| segment.id());
        manifest.end = end;
        // A copy of the events alone is a plain journal.
        manifest.has_subscriptions &=
            Survey::find(earlier, SUBSCRIPTIONS).is_some_and(|found| found.extent.is_some());
        manifest.copied_from = Some(oldest);
        manifest.has_events = F::MAGIC == crate::EventFraming::MAGIC;

        let latest = report.latest.unwrap_or(Timestamp::from_millis(0));
        let mark =
            kept.last().and_then(|last| closing_mark::<F>(last, len(last), manifest.trimmed..end, latest));
        let segments = kept.iter().map(|segment| (segment.id(), len(segment))).collect();
        Ok(Self { parts: BackupPlan { segments, mark, end }, manifest })
    }

    /// Starts a new history if this restore leaves out records of `source`. Its backups would otherwise pass for
    /// outdated ones until a writer has opened it.
    pub fn branch_if_cut(&mut self, source: &Survey) {
        if self.is_fulfilled_by(source) || self.manifest.history.current().is_none() {
            return;
        }
        // Equal restores may share a history, because the first writer of each starts its own.
        let mut hasher = SipHasher13::new();
        hasher.write(&self.manifest.encode_file());
        self.manifest.history.branch(hasher.finish().max(1), self.manifest.end);
    }

    /// Whether the survey of the written copy shows all planned records.
    #[must_use]
    pub fn is_fulfilled_by(&self, copy: &Survey) -> bool {
        self.parts.segments.is_empty() || copy.range().is_some_and(|(_, end)| end == self.parts.end)
    }
}

/// Returns the faults of a directory that concern a copy of its events before `until`.
#[must_use]
pub fn source_faults(surveys: &[&Survey], until: Option<Seq>) -> Vec<Fault> {
    let mut faults = judge(surveys);
    faults.retain(|fault| match &fault.kind {
        // A running session may have trimmed since its snapshot was read. The check of the copy decides.
        FaultKind::SessionNeeds(_) => false,
        FaultKind::NewestMissing(lost) | FaultKind::Shortened(lost) => {
            let has_files =
                Survey::find(surveys, fault.journal.as_str()).is_some_and(|survey| !survey.is_empty());
            !has_files || end_of(&fault.journal, surveys, until).is_none_or(|end| end > lost.start)
        }
        _ => true,
    });
    faults
}

/// Returns where the copy of a journal ends if `until` was requested. That applies only to the events of a
/// bus, or to a single journal of events.
#[must_use]
pub fn end_of(journal: &JournalName, surveys: &[&Survey], until: Option<Seq>) -> Option<Seq> {
    let is_single = matches!(surveys, [only] if only.manifest().is_none_or(|manifest| manifest.has_events));
    if is_single || journal.as_str() == EVENT_JOURNAL { until } else { None }
}

/// Returns the first fault with which a copy of the directory would not open, or would hide a loss.
#[must_use]
pub fn blocking_fault<'a>(faults: &'a [Fault], surveys: &[&Survey]) -> Option<&'a Fault> {
    faults.iter().find(|fault| match &fault.kind {
        // The copy states this loss too. But a backup that has lost its own files is damaged.
        FaultKind::OldestMissing(missing) => {
            let manifest = Survey::find(surveys, fault.journal.as_str()).and_then(Survey::manifest);
            manifest.and_then(|manifest| manifest.copied_from).is_some_and(|oldest| oldest < missing.end)
        }
        FaultKind::SubscribersAhead(_) | FaultKind::Unaccepted(_) => false,
        _ => true,
    })
}
