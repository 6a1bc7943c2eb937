//! The steps of a recovery. `mod.rs` lists them and explains their order.

use alloc::boxed::Box;

use bytes::{Bytes, BytesMut};

use super::scan::LastSegment;
use super::{Marking, Plan, Recovery, RecoveryError, RecoveryStep, RepairStep};
use crate::storage::framing::{Frame, Front, front};
use crate::storage::index::SegmentView;
use crate::storage::journal::{Active, NewSegment, Preallocation, in_proportion, push_mark};
use crate::storage::{Layout, Mark, ScanOptions, ScanStep, Verdict};
use crate::{
    Answer, Effect, Framing, Journal, Listing, ReadRequest, Report, Scan, SegmentId, Seq, Timestamp, View,
};

type StepResult<F> = Result<RecoveryStep<F>, RecoveryError>;

/// The step that a recovery waits for.
#[derive(Debug)]
pub(super) enum RecoveryStage<F: Framing> {
    /// A placeholder while a step is being handled.
    Taken,
    /// The sync of the directory.
    Directory(Listing),
    Scanning(Box<Scan<F>>),
    Repairing(Box<Plan<F>>, RepairStep),
    Rewriting(Box<Plan<F>>, Rewrite),
    Marking(Box<Plan<F>>, Marking),
    Creating(Box<Plan<F>>, NewSegment),
}

impl<F: Framing> Recovery<F> {
    pub(super) fn directory_synced(
        mut self: Box<Self>,
        listing: Listing,
        answer: Answer<'_>,
    ) -> StepResult<F> {
        let oldest = listing.files().first().copied();
        let first_seq = self.config.first_seq.unwrap_or(F::FIRST_SEQ);
        let first = oldest.map_or(SegmentId(first_seq), |file| file.id);
        check_done(answer, "sync the directory of", first)?;

        let options = ScanOptions::for_recovery(&self.config);
        if oldest.is_none() {
            // A new journal starts with the configured sequence number.
            let view = View::empty(first_seq);
            let report = Report::empty(first_seq);
            self.stage = RecoveryStage::Taken;
            return Ok(self.begin_repair(view, report));
        }
        self.scan_step(Scan::start(listing, options))
    }

    pub(super) fn scanned(self: Box<Self>, scan: Box<Scan<F>>, answer: Answer<'_>) -> StepResult<F> {
        let read = match answer {
            Answer::Bytes(bytes) => Ok(bytes),
            Answer::Done => Ok(&[][..]),
            Answer::Failed(failure) => Err(failure),
        };
        self.scan_step(scan.resume(read))
    }

    fn scan_step(mut self: Box<Self>, step: ScanStep<F>) -> StepResult<F> {
        match step {
            ScanStep::Read(request, scan) => {
                self.stage = RecoveryStage::Scanning(scan);
                Ok(RecoveryStep::Perform(Effect::Read(request), self))
            }
            ScanStep::Done(view, report) => match report.verdict {
                Verdict::Refused(refusal) => Err(RecoveryError::Refused { refusal, report }),
                Verdict::Sound | Verdict::TornTail(_) => Ok(self.begin_repair(*view, *report)),
            },
        }
    }

    pub(super) fn begin_repair(mut self: Box<Self>, view: View<F>, report: Report) -> RecoveryStep<F> {
        let plan = Box::new(Plan { view, report });
        let (step, effect) = plan.first_repair();
        self.stage = RecoveryStage::Repairing(plan, step);
        RecoveryStep::Perform(effect, self)
    }

    pub(super) fn repaired(
        mut self: Box<Self>,
        mut plan: Box<Plan<F>>,
        step: RepairStep,
        answer: Answer<'_>,
    ) -> StepResult<F> {
        let segment = plan.torn_tail().map_or_else(|| plan.report.last_id(), |tail| tail.segment);
        match (step, answer) {
            (RepairStep::Open, answer) => {
                let written = plan.view.last().map_or(segment, SegmentView::id);
                check_done(answer, "open", written)?;
            }
            // A failure is ignored, because remaining temporary files are harmless.
            (RepairStep::RemoveTemporaries, _) => {}
            // The copy is optional. A full disk must not prevent the journal from opening.
            (RepairStep::SetAside, Answer::Failed(failure)) if failure.is_no_space() => {}
            (RepairStep::SetAside, answer) => {
                check_done(answer, "keep a copy of the torn tail of", segment)?;
                plan.report.repair.set_aside = true;
            }
            (RepairStep::RemoveTorn, answer) => check_done(answer, "remove the unfinished", segment)?,
            (RepairStep::Truncate, answer) => check_done(answer, "truncate", segment)?,
            (RepairStep::Sync, answer) => check_done(answer, "sync", segment)?,
        }

        match plan.repair_after(step) {
            Some((next, effect)) => {
                assert!(step < next, "the steps of a repair keep their order");
                plan.assert_harmless(&effect);
                self.stage = RecoveryStage::Repairing(plan, next);
                Ok(RecoveryStep::Perform(effect, self))
            }
            None => {
                plan.report.repair.truncated = plan.torn_tail().is_some();
                self.begin_rewrite(plan)
            }
        }
    }

    fn begin_rewrite(mut self: Box<Self>, mut plan: Box<Plan<F>>) -> StepResult<F> {
        let Some((view, last)) = plan.last() else { return self.create(plan) };
        let has_other_version = !view.layout().serves(self.config.version);
        if view.is_empty() && has_other_version && !self.marks_would_be_missed(&plan.view) {
            // The segment has no records, so a segment of the configured version replaces it.
            return self.create(plan);
        }

        let from = last.proven_bytes;
        let end = view.bytes();
        let mut rewrite = Rewrite::new(view.id(), view.layout(), from, end);
        plan.report.repair.rewritten = end.saturating_sub(from);
        let effect = rewrite.next();
        self.stage = RecoveryStage::Rewriting(plan, rewrite);
        Ok(RecoveryStep::Perform(effect, self))
    }

    pub(super) fn rewritten(
        mut self: Box<Self>,
        plan: Box<Plan<F>>,
        mut rewrite: Rewrite,
        answer: Answer<'_>,
    ) -> StepResult<F> {
        let segment = plan.report.last_id();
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
                rewrite.handle_written(len);
                rewrite.next()
            }
            (RewriteStep::Syncing, answer) => {
                check_done(answer, "sync the unproven end of", segment)?;
                assert_eq!(rewrite.position, rewrite.end, "all unproven bytes are rewritten before the mark");
                return self.begin_mark(plan);
            }
        };
        self.stage = RecoveryStage::Rewriting(plan, rewrite);
        Ok(RecoveryStep::Perform(effect, self))
    }

    /// Whether an empty last segment must stay because of its marks, although the configured version has
    /// none. Its marks may state that older records were trimmed. Also, a new event file of version 1 would
    /// be empty. After a segment with marks, an empty file counts as an unfinished creation.
    fn marks_would_be_missed(&self, view: &View<F>) -> bool {
        let has_marks = view.last().is_some_and(|last| last.layout().has_marks());
        has_marks && !F::layout(self.config.version).has_marks() && view.segments().len() > 1
    }

    fn begin_mark(mut self: Box<Self>, plan: Box<Plan<F>>) -> StepResult<F> {
        let Some((view, last)) = plan.last() else { return self.create(plan) };
        let LastSegment { salt, last_mark, .. } = *last;
        let Some(salt) = salt else { return self.finish(plan, last_mark) };

        let segment = view.id();
        let offset = view.bytes();
        let mark = Mark { durable_end: plan.report.end, salt, offset, first: plan.view.trimmed() };
        let has_room = plan.view.bytes().saturating_add(F::MARK_LEN as u64) <= self.config.segments_bytes_max;
        if last_mark.is_some_and(|last| last.states_same(&mark)) || !has_room {
            return self.finish(plan, last_mark);
        }

        let mut data = BytesMut::with_capacity(F::MARK_LEN);
        push_mark::<F>(view.layout(), &mark, self.latest(&plan), &mut data);
        self.stage = RecoveryStage::Marking(plan, Marking::Write(mark));
        Ok(RecoveryStep::Perform(Effect::Write { segment, offset, data: data.freeze() }, self))
    }

    pub(super) fn marked(
        mut self: Box<Self>,
        mut plan: Box<Plan<F>>,
        step: Marking,
        answer: Answer<'_>,
    ) -> StepResult<F> {
        let Some(last) = plan.view.last() else { return self.create(plan) };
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
                if let Some(last) = plan.view.last_mut() {
                    last.extend(last.end(), len + F::MARK_LEN as u64);
                }
                return self.finish(plan, Some(mark));
            }
            (Marking::Truncate, answer) => {
                check_done(answer, "remove the incomplete mark of", segment)?;
                (Marking::SyncTruncate, Effect::Sync { segment })
            }
            (Marking::SyncTruncate, answer) => {
                check_done(answer, "sync", segment)?;
                let last_mark = plan.last().and_then(|(_, last)| last.last_mark);
                return self.finish(plan, last_mark);
            }
        };
        self.stage = RecoveryStage::Marking(plan, step);
        Ok(RecoveryStep::Perform(effect, self))
    }

    /// Returns the time to store in new marks, which no event so far exceeds.
    fn latest(&self, plan: &Plan<F>) -> Timestamp {
        plan.report.latest.unwrap_or(self.config.opened_at)
    }

    /// Creates the first segment, or replaces an empty segment of the same name.
    fn create(mut self: Box<Self>, plan: Box<Plan<F>>) -> StepResult<F> {
        assert!(plan.view.last().is_none_or(SegmentView::is_empty), "only an empty segment is replaced");
        let first = plan.report.end;
        let logical_first = plan.view.trimmed();
        let layout = F::layout(self.config.version);
        let room = self.config.segments_bytes_max.saturating_sub(plan.view.bytes());
        let room = in_proportion(room, plan.view.bytes());
        let salt = self.salts.next();
        let latest = self.latest(&plan);
        let segment = NewSegment::new::<F>(&self.config, layout, salt, first, logical_first, latest, room);

        let effect = segment.create();
        self.stage = RecoveryStage::Creating(plan, segment);
        Ok(RecoveryStep::Perform(effect, self))
    }

    pub(super) fn created(
        self: Box<Self>,
        mut plan: Box<Plan<F>>,
        segment: NewSegment,
        answer: Answer<'_>,
    ) -> StepResult<F> {
        check_done(answer, "create", segment.id)?;
        if plan.view.last().is_some_and(|last| last.id() == segment.id) {
            plan.view.pop_newest();
        }
        plan.view.push(segment.view(&self.config));
        let active = segment.into_active(&self.config);
        Ok(self.open(plan, active))
    }

    fn finish(self: Box<Self>, plan: Box<Plan<F>>, last_mark: Option<Mark>) -> StepResult<F> {
        let Some((view, last)) = plan.last() else { return self.create(plan) };
        let active = Active {
            id: view.id(),
            layout: view.layout(),
            salt: last.salt.unwrap_or_default(),
            end: view.bytes(),
            extent: view.bytes(),
            last_mark,
            unsynced: false,
            preallocation: Preallocation::new(&self.config),
        };
        Ok(self.open(plan, active))
    }

    fn open(self: Box<Self>, plan: Box<Plan<F>>, active: Active) -> RecoveryStep<F> {
        let Plan { mut view, report } = *plan;
        assert_eq!(view.written_end(), report.end, "a recovery keeps the numbers");
        let latest = report.latest;
        if let Some(last) = view.last_mut() {
            last.mark_durable();
        }
        let journal = Journal::new(self.config, view, active, self.salts, latest);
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

    /// Handles a successful write.
    pub(super) fn handle_written(&mut self, len: usize) {
        self.position += len as u64;
    }
}
