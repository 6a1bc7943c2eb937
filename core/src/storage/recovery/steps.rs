//! The steps of a recovery. `mod.rs` lists them and explains their order.

use alloc::boxed::Box;

use bytes::{Bytes, BytesMut};

use super::{Marking, Plan, Recovery, RecoveryError, RecoveryStep, RepairStep};
use crate::storage::framing::{Frame, Front, front};
use crate::storage::index::SegmentView;
use crate::storage::journal::{Active, NewSegment, in_proportion, push_mark};
use crate::storage::{Layout, Mark, ScanOptions, ScanStep, Verdict};
use crate::{Answer, Effect, Framing, Journal, Listing, ReadRequest, Scan, SegmentId, Seq, Timestamp};

type StepResult<F> = Result<RecoveryStep<F>, RecoveryError>;

/// The step that a recovery waits for.
#[derive(Debug)]
pub(super) enum RecoveryStage<F: Framing> {
    /// The sync of the directory.
    Directory(Listing),
    Scanning(Box<Scan<F>>),
    Repairing(RepairStep),
    Rewriting(Rewrite),
    Marking(Marking),
    Creating(NewSegment),
}

impl<F: Framing> Plan<F> {
    /// Requests an effect, whose result the stage handles.
    pub(super) fn perform(self, effect: Effect, stage: RecoveryStage<F>) -> RecoveryStep<F> {
        RecoveryStep::Perform(effect, Box::new(Recovery { plan: self, stage }))
    }

    pub(super) fn directory_synced(self, listing: Listing, answer: Answer<'_>) -> StepResult<F> {
        let oldest = listing.files().first().map(|file| file.id);
        check_done(answer, "sync the directory of", oldest.unwrap_or(SegmentId(self.report.first)))?;
        if oldest.is_none() {
            return Ok(self.begin_repair());
        }
        let options = ScanOptions::for_recovery(&self.config);
        self.scan_step(Scan::start(listing, options))
    }

    pub(super) fn scanned(self, scan: Box<Scan<F>>, answer: Answer<'_>) -> StepResult<F> {
        let read = match answer {
            Answer::Bytes(bytes) => Ok(bytes),
            Answer::Done => Ok(&[][..]),
            Answer::Failed(failure) => Err(failure),
        };
        self.scan_step(scan.resume(read))
    }

    fn scan_step(self, step: ScanStep<F>) -> StepResult<F> {
        match step {
            ScanStep::Read(request, scan) => {
                Ok(self.perform(Effect::Read(request), RecoveryStage::Scanning(scan)))
            }
            ScanStep::Done(view, report) => match report.verdict {
                Verdict::Refused(refusal) => Err(RecoveryError::Refused { refusal, report }),
                Verdict::Sound | Verdict::TornTail(_) => {
                    Ok(Self { view: *view, report: *report, ..self }.begin_repair())
                }
            },
        }
    }

    /// Opens the last segment first, so that a write-protected segment is noticed before any file changes.
    pub(super) fn begin_repair(self) -> RecoveryStep<F> {
        let (step, effect) = match self.view.last() {
            Some(last) => (RepairStep::Open, Effect::Open { segment: last.id() }),
            None => (RepairStep::RemoveTemporaries, Effect::RemoveTemporaries),
        };
        self.perform(effect, RecoveryStage::Repairing(step))
    }

    pub(super) fn repaired(mut self, step: RepairStep, answer: Answer<'_>) -> StepResult<F> {
        let segment = self.torn_tail().map_or_else(|| self.report.last_id(), |tail| tail.segment);
        match (step, answer) {
            (RepairStep::Open, answer) => {
                let written = self.view.last().map_or(segment, SegmentView::id);
                check_done(answer, "open", written)?;
            }
            // A failure is ignored, because remaining temporary files are harmless.
            (RepairStep::RemoveTemporaries, _) => {}
            // The copy is optional. A full disk must not prevent the journal from opening.
            (RepairStep::SetAside, Answer::Failed(failure)) if failure.is_no_space() => {}
            (RepairStep::SetAside, answer) => {
                check_done(answer, "keep a copy of the torn tail of", segment)?;
                self.report.repair.set_aside = true;
            }
            (RepairStep::RemoveTorn, answer) => check_done(answer, "remove the unfinished", segment)?,
            (RepairStep::Truncate, answer) => check_done(answer, "truncate", segment)?,
            (RepairStep::Sync, answer) => check_done(answer, "sync", segment)?,
        }

        let Some((next, effect)) = self.repair_after(step) else {
            self.report.repair.truncated = self.torn_tail().is_some();
            return Ok(self.begin_rewrite());
        };
        assert!(step < next, "the steps of a repair keep their order");
        self.assert_harmless(&effect);
        Ok(self.perform(effect, RecoveryStage::Repairing(next)))
    }

    fn begin_rewrite(mut self) -> RecoveryStep<F> {
        let Some((view, last)) = self.last() else { return self.create() };
        let has_other_version = !view.layout().serves(self.config.version);
        if view.is_empty() && has_other_version && !self.marks_would_be_missed() {
            // The segment has no records, so a segment of the configured version replaces it.
            return self.create();
        }

        let from = last.proven_bytes;
        let end = view.bytes();
        let mut rewrite = Rewrite::new(view.id(), view.layout(), from, end);
        self.report.repair.rewritten = end.saturating_sub(from);
        self.perform(rewrite.next(), RecoveryStage::Rewriting(rewrite))
    }

    pub(super) fn rewritten(self, mut rewrite: Rewrite, answer: Answer<'_>) -> StepResult<F> {
        let segment = rewrite.segment;
        let effect = match (rewrite.step, answer) {
            (RewriteStep::Reading, Answer::Bytes(bytes)) => {
                let put_back = rewrite.rewrite_frames::<F>(bytes);
                put_back.map_err(|Changed { offset }| RecoveryError::Unstable { segment, offset })?
            }
            (RewriteStep::Reading, answer) => {
                check_done(answer, "reread the unproven end of", segment)?;
                rewrite.next()
            }
            (RewriteStep::Writing(len), answer) => {
                check_done(answer, "rewrite the unproven end of", segment)?;
                rewrite.position += len as u64;
                rewrite.next()
            }
            (RewriteStep::Syncing, answer) => {
                check_done(answer, "sync the unproven end of", segment)?;
                assert_eq!(rewrite.position, rewrite.end, "all unproven bytes are rewritten before the mark");
                return Ok(self.begin_mark());
            }
        };
        Ok(self.perform(effect, RecoveryStage::Rewriting(rewrite)))
    }

    /// Whether an empty last segment must stay because of its marks, although the configured version has
    /// none. Its marks may state that older records were trimmed. Also, a new event file of version 1 would
    /// be empty. After a segment with marks, an empty file counts as an unfinished creation.
    fn marks_would_be_missed(&self) -> bool {
        let has_marks = self.view.last().is_some_and(|last| last.layout().has_marks());
        has_marks && !F::layout(self.config.version).has_marks() && self.view.segments().len() > 1
    }

    fn begin_mark(self) -> RecoveryStep<F> {
        let Some((view, last)) = self.last() else { return self.create() };
        let Some(salt) = view.salt else { return self.finish(None) };

        let segment = view.id();
        let offset = view.bytes();
        let mark = Mark { durable_end: self.report.end, salt, offset, first: self.view.trimmed() };
        let has_room = self.view.bytes().saturating_add(F::MARK_LEN as u64) <= self.config.segments_bytes_max;
        if last.last_mark.is_some_and(|last| last.states_same(&mark)) || !has_room {
            return self.finish(None);
        }

        let mut data = BytesMut::with_capacity(F::MARK_LEN);
        push_mark::<F>(view.layout(), &mark, self.latest(), &mut data);
        let write = Effect::Write { segment, offset, data: data.freeze() };
        self.perform(write, RecoveryStage::Marking(Marking::Write(mark)))
    }

    pub(super) fn marked(mut self, step: Marking, answer: Answer<'_>) -> StepResult<F> {
        let Some(last) = self.view.last_mut() else { return Ok(self.create()) };
        let segment = last.id();
        let len = last.bytes();

        let (step, effect) = match (step, answer) {
            (Marking::Write(_), Answer::Failed(failure)) if failure.is_no_space() => {
                (Marking::Truncate, Effect::Truncate { segment, len })
            }
            (Marking::Write(mark), answer) => {
                check_done(answer, "write the mark of", segment)?;
                (Marking::Sync(mark), Effect::Sync { segment })
            }
            (Marking::Sync(mark), answer) => {
                check_done(answer, "sync the mark of", segment)?;
                last.extend(last.end(), len + F::MARK_LEN as u64);
                return Ok(self.finish(Some(mark)));
            }
            (Marking::Truncate, answer) => {
                check_done(answer, "remove the incomplete mark of", segment)?;
                (Marking::SyncTruncate, Effect::Sync { segment })
            }
            (Marking::SyncTruncate, answer) => {
                check_done(answer, "sync", segment)?;
                return Ok(self.finish(None));
            }
        };
        Ok(self.perform(effect, RecoveryStage::Marking(step)))
    }

    /// Returns the time to store in new marks, which no event so far exceeds.
    fn latest(&self) -> Timestamp {
        self.report.latest.unwrap_or(self.config.opened_at)
    }

    /// Creates the first segment, or replaces an empty segment of the same name.
    fn create(mut self) -> RecoveryStep<F> {
        assert!(self.view.last().is_none_or(SegmentView::is_empty), "only an empty segment is replaced");
        let first = self.report.end;
        let logical_first = self.view.trimmed();
        let layout = F::layout(self.config.version);
        let room = self.config.segments_bytes_max.saturating_sub(self.view.bytes());
        let room = in_proportion(room, self.view.bytes());
        let salt = self.salts.next();
        let latest = self.latest();
        let segment = NewSegment::new::<F>(&self.config, layout, salt, first, logical_first, latest, room);

        self.perform(segment.create(), RecoveryStage::Creating(segment))
    }

    pub(super) fn created(mut self, segment: NewSegment, answer: Answer<'_>) -> StepResult<F> {
        check_done(answer, "create", segment.id)?;
        let active = segment.activate(&self.config, &mut self.view);
        Ok(self.open(active))
    }

    /// Continues the last segment. `new_mark` is the mark that the recovery has added to it.
    fn finish(self, new_mark: Option<Mark>) -> RecoveryStep<F> {
        let Some((view, last)) = self.last() else { return self.create() };
        let active = Active::new(&self.config, view, view.bytes(), new_mark.or(last.last_mark));
        self.open(active)
    }

    fn open(self, active: Active) -> RecoveryStep<F> {
        let Self { config, salts, mut view, report } = self;
        assert_eq!(view.written_end(), report.end, "a recovery keeps the numbers");
        if let Some(last) = view.last_mut() {
            last.mark_durable();
        }
        let journal = Journal::new(config, view, active, salts, report.latest);
        RecoveryStep::Done(Box::new(journal), Box::new(report))
    }
}

fn check_done(answer: Answer<'_>, step: &'static str, segment: SegmentId) -> Result<(), RecoveryError> {
    match answer {
        Answer::Done | Answer::Bytes(_) => Ok(()),
        Answer::Failed(failure) => Err(RecoveryError::Failed { step, segment, failure }),
    }
}

/// The progress of the rewrite, which verifies the records that no mark proves and writes them again in
/// place.
#[derive(Debug)]
pub(super) struct Rewrite {
    segment: SegmentId,
    layout: Layout,
    /// The end of the bytes that were already rewritten.
    position: u64,
    end: u64,
    /// The sequence number of the next record. `None` before the first record.
    expected: Option<Seq>,
    /// Minimum length of the next read, because the frame at `position` has this many bytes.
    need: usize,
    pub(super) step: RewriteStep,
}

/// The effect that the rewrite waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RewriteStep {
    Reading,
    /// A write of this many bytes.
    Writing(usize),
    Syncing,
}

/// The bytes differ from those that the scan read.
pub(super) struct Changed {
    pub(super) offset: u64,
}

impl Rewrite {
    pub(super) const fn new(segment: SegmentId, layout: Layout, from: u64, end: u64) -> Self {
        Self { segment, layout, position: from, end, expected: None, need: 0, step: RewriteStep::Reading }
    }

    /// Returns the next effect: a read, or the sync after all bytes are written.
    pub(super) fn next(&mut self) -> Effect {
        let len = self.read_len();
        if len == 0 {
            self.step = RewriteStep::Syncing;
            return Effect::Sync { segment: self.segment };
        }
        self.step = RewriteStep::Reading;
        Effect::Read(ReadRequest { segment: self.segment, offset: self.position, len })
    }

    fn read_len(&self) -> usize {
        let left = usize::try_from(self.end.saturating_sub(self.position)).unwrap_or(usize::MAX);
        self.need.max(ReadRequest::LEN_MAX).min(left)
    }

    /// Verifies the whole frames in `bytes` and returns the effect that writes them again.
    pub(super) fn rewrite_frames<F: Framing>(&mut self, bytes: &[u8]) -> Result<Effect, Changed> {
        let bytes =
            bytes.get(..self.read_len()).ok_or(Changed { offset: self.position + bytes.len() as u64 })?;
        let mut at = if self.position == 0 { F::HEADER_LEN } else { 0 };
        let left = self.end - self.position;
        loop {
            let changed = Changed { offset: self.position + at as u64 };
            if at as u64 == left {
                break;
            }
            match front::<F>(self.layout, bytes.get(at..).unwrap_or_default()) {
                Front::Whole { len, frame: Frame::Record(record, _) } => {
                    let seq = F::seq(record);
                    if self.expected.is_some_and(|expected| expected != seq) {
                        return Err(changed);
                    }
                    self.expected = Some(seq.next());
                    at += len;
                }
                Front::Whole { len, frame: Frame::Mark(_) } => at += len,
                Front::Whole { .. } | Front::Unreadable => return Err(changed),
                Front::Incomplete { need } => {
                    self.need = at + need;
                    if self.need as u64 > left {
                        return Err(changed);
                    }
                    break;
                }
            }
        }

        let whole = bytes.get(..at).unwrap_or_default();
        if whole.is_empty() {
            return Ok(self.next());
        }
        self.need = 0;
        self.step = RewriteStep::Writing(at);
        let data = Bytes::copy_from_slice(whole);
        Ok(Effect::Write { segment: self.segment, offset: self.position, data })
    }
}
