//! Decides what a reader without a lock may select, and what its next scan need not read again.

use alloc::vec::Vec;

use super::{Fault, FaultKind, Survey};
use crate::storage::SegmentView;
use crate::storage::index::{IndexedPrefix, Summaries};
use crate::storage::manifest::Manifest;
use crate::{EventFraming, JournalName, Report, SegmentFile, Seq, View};

/// The results of a scan that a later one takes over. That scan begins in the segment where this one has ended.
#[derive(Debug)]
pub struct EarlierScan {
    sealed: Vec<SegmentView>,
    summaries: Summaries,
    last_salt: Option<u64>,
    has_prefix: bool,
    durable_end: Seq,
    stated_first: Option<Seq>,
    /// The files that the later scan reads.
    pub files: Vec<SegmentFile>,
    /// The length of the valid frames in the first of them.
    pub known_bytes: u64,
    /// The index of those frames, for [`Scan::add_stored`](crate::Scan::add_stored).
    pub prefix: Option<IndexedPrefix>,
}

impl EarlierScan {
    /// Returns `None` unless appends and trims explain the difference between the surveys.
    #[must_use]
    pub fn of(view: &View<EventFraming>, report: &Report, then: &Survey, now: &Survey) -> Option<Self> {
        let has_same_events = match (then.manifest(), now.manifest()) {
            (Some(then), Some(now)) => {
                then.history == now.history && then.accepted == now.accepted && then.erasure == now.erasure
            }
            (then, now) => then == now,
        };
        let last = view.last()?;
        let count = now.files.iter().position(|file| file.id == last.id())?;
        let (sealed_files, files) = now.files.split_at_checked(count)?;
        let earlier_count = view.segments().len() - 1;
        if !has_same_events || !then.files.get(..earlier_count)?.ends_with(sealed_files) {
            return None;
        }

        let prefix = IndexedPrefix::of_scanned(last);
        Some(Self {
            sealed: view.segments().skip(earlier_count - count).take(count).cloned().collect(),
            summaries: view.summaries.clone(),
            last_salt: last.salt,
            has_prefix: prefix.is_some(),
            durable_end: view.durable_end(),
            stated_first: report.stated_first,
            files: files.to_vec(),
            known_bytes: last.bytes(),
            prefix,
        })
    }

    /// Returns the view of both scans. `None` if the later scan has found other events than this one, as after a
    /// rollback or a restore.
    #[must_use]
    pub fn join(self, later: &View<EventFraming>, report: &mut Report) -> Option<View<EventFraming>> {
        let continued = later.segments().next()?;
        let is_same = continued.salt == self.last_salt && continued.has_stored_index() == self.has_prefix;
        let is_adjacent = self.sealed.last().is_none_or(|sealed| sealed.end() == continued.first());
        if !is_same || !is_adjacent || later.written_end() < self.durable_end {
            return None;
        }

        let mut view = View::empty(self.sealed.first().unwrap_or(continued).first());
        for segment in self.sealed.into_iter().chain(later.segments().cloned()) {
            view.push(segment);
        }
        view.summaries = self.summaries;
        view.summaries.forget_before(view.first());
        view.set_written_end(later.written_end());
        // The later scan has skipped the marks inside the prefix.
        view.set_durable_end(later.durable_end().max(self.durable_end));
        report.stated_first = report.stated_first.max(self.stated_first);
        Some(view)
    }
}

impl View<EventFraming> {
    /// Takes the losses and the durable end of a manifest that was read before the scan.
    pub fn add_manifest(&mut self, manifest: &Manifest) {
        self.unaccepted = manifest.reused().collect();
        self.accepted = manifest.accepted.as_slice().into();
        self.erasure = manifest.erasure_id();
        if (self.durable_end()..=self.written_end()).contains(&manifest.end) {
            self.set_durable_end(manifest.end);
        }
    }

    /// The id of the newest erasure. A cached state is valid only under the id with which it was folded.
    #[must_use]
    pub const fn erasure_id(&self) -> Option<u64> {
        self.erasure
    }

    /// Returns the view, prepared for the plan of a selection.
    pub fn for_search(&mut self) -> &Self {
        self.share_sealed();
        self
    }
}

impl Fault {
    /// Whether a selection in a journal could be incomplete without noticing it.
    #[must_use]
    pub fn stops_reader_of(&self, journal: &JournalName) -> bool {
        match self.kind {
            FaultKind::OldestMissing(_) | FaultKind::Unaccepted(_) | FaultKind::SessionNeeds(_) => false,
            FaultKind::PartOfBackup(_) => true,
            _ => self.journal == *journal,
        }
    }
}
