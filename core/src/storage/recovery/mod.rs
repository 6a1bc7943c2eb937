//! Opens a journal for writing. The order of the steps prevents data loss:
//!
//! 1. Sync the directory. A power loss then cannot change the list of files.
//! 2. Scan the files and judge the first invalid byte. A refusal ends the recovery before it changes any
//!    file.
//! 3. Open the last valid segment for writing. If this fails, no file has changed yet. The performer also writes
//!    the [unproven bytes](Recovery::unproven_bytes) past the page cache, which could otherwise ignore step 6.
//! 4. Remove the temporary files of interrupted creations.
//! 5. Copy a torn tail (invalid bytes that a crash probably left) to a separate file. Truncate the segment
//!    after its last valid frame, which also removes preallocated zeros. Sync the segment.
//! 6. Read and verify the records that no mark proves to be durable. Write them again in place, and sync.
//!    After a process kill or a failed sync, these records may be only in the page cache and not on disk.
//! 7. Write and sync a mark that states the end. If the last frame is already this mark, skip the step, so
//!    that repeated crashes do not make the file larger.
//!
//! A mark is a frame that states which records were durable when it was written.

mod salvage;
mod scan;
mod steps;

use alloc::boxed::Box;
use core::ops::Range;

use scan::LastSegment;
pub(crate) use scan::ValidHead;
use steps::RecoveryStage;

use crate::base::config::Salts;
use crate::base::{IoCause, IoFailure};
use crate::storage::Mark;
use crate::storage::index::SegmentView;
use crate::verdict::Diagnosis;
use crate::{Answer, Config, Effect, Framing, Journal, Listing, SegmentId, Seq, View};

pub use salvage::{
    Cause, CorrectedBit, InvalidBytes, InvalidRange, SalvageStep, SalvagedSegment, SegmentSalvage,
    cause_of_missing, first_despite_name, first_of_version_1, newer_version, proven_first, wrong_header,
};
pub use scan::{
    Ahead, Proof, Refusal, Repair, Report, Scan, ScanOptions, ScanStep, SegmentReport, StartPoint, TornTail,
    Verdict, verdict,
};

/// The next step of a recovery.
#[derive(Debug)]
pub enum RecoveryStep<F: Framing> {
    /// The caller must perform this effect and pass its result to [`Recovery::resume`].
    Perform(Effect, Box<Recovery<F>>),
    /// The journal is open.
    Done(Box<Journal<F>>, Box<Report>),
}

/// Why a journal cannot be opened for writing.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecoveryError {
    /// The scan refused the journal. No file was changed.
    #[error("{refusal}")]
    Refused {
        /// The reason for the refusal.
        refusal: Refusal,
        /// The complete result of the scan.
        report: Box<Report>,
    },
    /// A step failed. Acknowledged records are safe, and the next attempt continues the recovery.
    #[error(
        "recovery could not {step} segment {segment}: {failure}. Acknowledged records are safe; {} and open the journal again",
        remedy_of(failure)
    )]
    Failed {
        /// The failed step.
        step: &'static str,
        /// The segment of the failed step.
        segment: SegmentId,
        /// The cause of the failure.
        failure: IoFailure,
    },
    /// Two reads of the same bytes returned different data. So recovery wrote no mark, which would have
    /// declared these bytes durable.
    #[error(
        "segment {segment}: the bytes at offset {offset} changed between two reads; check the disk, and open the journal again"
    )]
    Unstable {
        /// The segment that was read.
        segment: SegmentId,
        /// The offset of the difference.
        offset: u64,
    },
}

/// A journal that does not open cannot trim itself. On btrfs, even overwriting its own bytes needs space.
const fn remedy_of(failure: &IoFailure) -> &'static str {
    match failure.cause {
        IoCause::NoSpace => {
            "free some space elsewhere on this file system (a few kilobytes are usually enough)"
        }
        _ => "fix the cause",
    }
}

/// A recovery in progress. Each step consumes it and returns it with the next effect.
///
/// ```
/// use strandline_core::{Answer, Completion, Config, Effect, Listing, Output, RecordFraming, Recovery, RecoveryStep, Timestamp};
///
/// // There are no files to read, and every effect succeeds.
/// let config = Config::new(42, Timestamp::from_millis(0));
/// let mut step = Recovery::<RecordFraming>::start(config, Listing::Segments(vec![]));
/// let mut journal = loop {
///     match step {
///         RecoveryStep::Perform(_, recovery) => step = recovery.resume(Answer::Done).unwrap(),
///         RecoveryStep::Done(journal, _) => break journal,
///     }
/// };
/// let accepted = journal.append(Timestamp::from_millis(1), b"hello").unwrap();
/// let mut durable = None;
/// while let Some(output) = journal.poll_output() {
///     match output {
///         Output::Effect { id, .. } => journal.handle_completion(Completion { id, result: Ok(()) }),
///         Output::Durable { end, commit } if commit == accepted.commit => durable = Some(end),
///         _ => {}
///     }
/// }
/// assert_eq!(durable, Some(accepted.seq.next()));
/// ```
#[derive(Debug)]
pub struct Recovery<F: Framing> {
    plan: Plan<F>,
    stage: RecoveryStage<F>,
}

impl<F: Framing> Recovery<F> {
    /// Starts to open the journal that has the listed files. An empty list creates a new journal.
    ///
    /// # Panics
    /// Panics if the configured version is not 1 or 2, or if no record can have the configured first number.
    #[must_use]
    pub fn start(config: Config, listing: Listing) -> RecoveryStep<F> {
        config.assert_valid();
        let salts = Salts::new(config.salt_seed);
        // A new journal starts with the configured sequence number. Otherwise, the scan replaces this.
        let first = config.first_seq.unwrap_or(F::FIRST_SEQ);
        let plan = Plan { config, salts, view: View::empty(first), report: Report::empty(first) };
        plan.perform(Effect::SyncDirectory, RecoveryStage::Directory(listing))
    }

    /// Continues after the caller has synced the directory and scanned the files. New salts get this tag.
    pub(crate) fn after_scan(config: Config, tag: u32, view: View<F>, report: Report) -> RecoveryStep<F> {
        assert!(!matches!(report.verdict, Verdict::Refused(_)), "a refused journal is not repaired");
        let salts = Salts::new(config.salt_seed).with_tag(tag);
        Plan { config, salts, view, report }.begin_repair()
    }

    /// For the segment of an outstanding [`Effect::Open`], returns the valid bytes that may be only in the page
    /// cache. For other effects, the range is empty.
    #[must_use]
    pub fn unproven_bytes(&self) -> Range<u64> {
        let RecoveryStage::Repairing(RepairStep::Open) = self.stage else { return 0..0 };
        let Some((view, last)) = self.plan.last() else { return 0..0 };
        // A segment with marks gets its name only after its header and first mark are durable.
        let created = if view.layout().has_marks() { F::HEADER_LEN + F::MARK_LEN } else { 0 };
        last.proven_bytes.max(created as u64)..view.bytes()
    }

    /// Continues with the result of the last effect.
    ///
    /// # Errors
    /// Returns a [`RecoveryError`] if the scan refuses the journal or a step fails. A refusal has changed no
    /// file.
    pub fn resume(self: Box<Self>, answer: Answer<'_>) -> Result<RecoveryStep<F>, RecoveryError> {
        let Self { plan, stage } = *self;
        match stage {
            RecoveryStage::Directory(listing) => plan.directory_synced(listing, answer),
            RecoveryStage::Scanning(scan) => plan.scanned(scan, answer),
            RecoveryStage::Repairing(step) => plan.repaired(step, answer),
            RecoveryStage::Rewriting(rewrite) => plan.rewritten(rewrite, answer),
            RecoveryStage::Marking(step) => plan.marked(step, answer),
            RecoveryStage::Creating(segment) => plan.created(segment, answer),
        }
    }
}

/// The settings, and the result of the scan, updated with each repair.
#[derive(Debug)]
pub(super) struct Plan<F: Framing> {
    config: Config,
    salts: Salts,
    view: View<F>,
    report: Report,
}

/// The steps that remove everything after the last valid frame, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(super) enum RepairStep {
    Open,
    RemoveTemporaries,
    /// Copy the torn tail to a separate file.
    SetAside,
    /// Remove the last segment, because it was never completely created.
    RemoveTorn,
    Truncate,
    Sync,
}

/// The steps that write a mark at the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Marking {
    Write(Mark),
    Sync(Mark),
    /// There was no space for the mark, so the incomplete mark is truncated.
    Truncate,
    SyncTruncate,
}

impl<F: Framing> Plan<F> {
    pub(super) fn torn_tail(&self) -> Option<TornTail> {
        match self.report.verdict {
            Verdict::TornTail(tail) => Some(tail),
            Verdict::Sound | Verdict::Refused(_) => None,
        }
    }

    pub(super) fn last(&self) -> Option<(&SegmentView, &LastSegment)> {
        self.view.last().zip(self.report.last.as_ref())
    }

    /// Checks that a repair destroys no valid record.
    pub(super) fn assert_harmless(&self, effect: &Effect) {
        match *effect {
            Effect::Remove { segment, .. } => {
                assert_eq!(segment.0, self.view.written_end(), "an unfinished segment has no records");
                assert!(
                    self.view.last().is_some(),
                    "the only segment stays, because its name has the next number"
                );
            }
            Effect::Truncate { segment, len } => {
                let mut scanned = self.report.segments.iter();
                let last_valid =
                    scanned.rfind(|report| report.diagnosis != Some(Diagnosis::UnfinishedCreate));
                let valid_end = last_valid.map(|report| (report.id, report.bytes));
                assert_eq!(valid_end, Some((segment, len)), "all valid frames stay");
                assert!(
                    self.report.last.is_some_and(|last| last.proven_bytes <= len),
                    "all proven bytes stay"
                );
            }
            _ => {}
        }
    }

    /// Returns the step after `done` and its effect.
    pub(super) fn repair_after(&self, done: RepairStep) -> Option<(RepairStep, Effect)> {
        let tail = self.torn_tail();
        match done {
            RepairStep::Open => Some((RepairStep::RemoveTemporaries, Effect::RemoveTemporaries)),
            RepairStep::RemoveTemporaries => match tail.filter(|tail| tail.bytes > 0) {
                Some(TornTail { segment, offset, bytes, .. }) => {
                    Some((RepairStep::SetAside, Effect::SetAside { segment, offset, len: bytes }))
                }
                None => self.repair_after(RepairStep::SetAside),
            },
            // A segment that was never completely created is removed if there is another segment to continue
            // with.
            RepairStep::SetAside => match tail {
                Some(TornTail { segment, diagnosis: Diagnosis::UnfinishedCreate, .. })
                    if self.view.last().is_some() =>
                {
                    Some((RepairStep::RemoveTorn, Effect::Remove { segment, keep: false }))
                }
                _ => self.repair_after(RepairStep::RemoveTorn),
            },
            RepairStep::RemoveTorn => {
                let (view, last) = self.last()?;
                if last.file_bytes <= view.bytes() {
                    return None;
                }
                Some((RepairStep::Truncate, Effect::Truncate { segment: view.id(), len: view.bytes() }))
            }
            RepairStep::Truncate => {
                let segment = self.view.last()?.id();
                Some((RepairStep::Sync, Effect::Sync { segment }))
            }
            RepairStep::Sync => None,
        }
    }
}

impl Report {
    /// Creates the report for a journal without segments.
    pub(crate) fn empty(first: Seq) -> Self {
        Self {
            segments: alloc::vec::Vec::new(),
            first,
            end: first,
            proven_end: first,
            latest: None,
            verdict: Verdict::Sound,
            repair: Repair::default(),
            last: None,
            stated_first: None,
            understated: None,
            has_long_tail: false,
        }
    }

    /// The last segment that was scanned.
    pub(super) fn last_id(&self) -> SegmentId {
        self.segments.last().map_or(SegmentId(self.first), |segment| segment.id)
    }
}
