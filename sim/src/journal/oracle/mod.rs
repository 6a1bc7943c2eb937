//! The oracle tracks the records of a journal independently of its code. It knows which records were
//! submitted, acknowledged and rolled back. It therefore knows which records must exist after a crash, and
//! which may exist.

#[cfg(test)]
mod tests;

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use strandline_core::Seq;
use strandline_core::base::CommitId;
use strandline_core::storage::Tags;

use crate::journal::workload::{SimFraming, Submitted, Tagged};
use crate::violation::{Broken, Check, Loss};

/// The oracle of one journal, across all its openings.
///
/// Invariant: `first_min <= first_max <= next` and `durable_end <= written_end <= next`.
#[derive(Clone, Debug)]
pub struct Oracle {
    /// The number of the first record ever submitted.
    base: u64,
    /// All submitted records, starting at `base`, except those that were rolled back or lost in a crash.
    /// Trimmed records stay for comparison.
    line: Vec<Accepted>,
    /// The records that were rolled back or lost in a crash, with their former numbers. They must never
    /// reappear.
    dead: Vec<(u64, Rc<Submitted>)>,
    durable_end: u64,
    written_end: u64,
    /// The end of the records that readers of durable records have received.
    shown_end: u64,
    /// The end of the records that the files must prove durable. The proof is a mark, which is a frame that
    /// states the durable end, or a later segment.
    proven_min: u64,
    /// The lowest logical start that an opening may find. The logical start is the number of the oldest
    /// record that was not trimmed.
    first_min: u64,
    /// The highest logical start that a trim has requested.
    first_max: u64,
    /// Whether the format has marks. Without them, it cannot record a logical start inside a segment.
    has_marks: bool,
}

#[derive(Clone, Debug)]
struct Accepted {
    record: Rc<Submitted>,
    tags: Vec<&'static str>,
    commit: CommitId,
    /// Whether the record belongs to the same atomic batch as the one before it.
    is_linked: bool,
}

/// The range of records that an opening found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The logical start, which is the number of the oldest record that was not trimmed.
    pub first: Seq,
    /// The end of the records.
    pub end: Seq,
}

impl Oracle {
    /// Creates the oracle of a new journal that will begin at `first`. `has_marks` is false for version 1 of
    /// the format.
    #[must_use]
    pub fn new(first: Seq, has_marks: bool) -> Self {
        let base = first.get();
        Self {
            base,
            line: Vec::new(),
            dead: Vec::new(),
            durable_end: base,
            written_end: base,
            shown_end: base,
            proven_min: base,
            first_min: base,
            first_max: base,
            has_marks,
        }
    }

    /// Notes that the journal accepted an append.
    ///
    /// # Errors
    /// Returns [`Check::NumbersNeverRestart`] if the record did not get the next number.
    pub fn accepted(&mut self, seq: Seq, commit: CommitId, record: Rc<Submitted>) -> Result<(), Broken> {
        if seq.get() != self.next() {
            let next = self.next();
            return Err(Check::NumbersNeverRestart.broken(format!("an append got {seq} instead of {next}")));
        }
        self.line.push(Accepted { record, tags: Vec::new(), commit, is_linked: false });
        Ok(())
    }

    /// Notes that the journal accepted an atomic batch whose last record has the number `last`.
    pub(crate) fn accepted_batch(
        &mut self,
        last: Seq,
        commit: CommitId,
        records: Vec<Tagged>,
    ) -> Result<(), Broken> {
        let (first, at) = (last.next().get().saturating_sub(records.len() as u64), self.line.len());
        for (seq, (record, tags)) in (first..).zip(records) {
            self.accepted(Seq::new(seq), commit, Rc::new(record))?;
            self.line.last_mut().into_iter().for_each(|accepted| accepted.tags.clone_from(&tags));
        }
        self.line.iter_mut().skip(at + 1).for_each(|accepted| accepted.is_linked = true);
        Ok(())
    }

    /// Checks that the journal does not begin or end at `seq` inside an atomic batch.
    pub(crate) fn check_boundary(&self, what: &str, seq: Seq) -> Result<(), Broken> {
        match seq.get().checked_sub(self.base).and_then(|at| self.line.get(index(at))) {
            Some(Accepted { is_linked: true, .. }) => {
                Err(Check::RecoveredIsSubmittedPrefix
                    .broken(format!("{what} at {seq}, inside an atomic batch")))
            }
            _ => Ok(()),
        }
    }

    /// Returns the numbers of the accepted events after the number `after` that match. 0 stands for all.
    pub(crate) fn events_after(
        &self,
        after: Seq,
        is_match: impl Fn(&Submitted, &[&str]) -> bool,
    ) -> Vec<Seq> {
        let numbered = (self.base..).map(Seq::new).zip(&self.line);
        numbered
            .filter(|(seq, it)| (*seq > after || after == Seq::ZERO) && is_match(&it.record, &it.tags))
            .map(|(seq, _)| seq)
            .collect()
    }

    /// Returns whether a journal that begins at `first` has trimmed a record after the number `after`. 0 stands for any.
    pub(crate) fn has_trimmed_after(&self, after: Seq, first: Seq) -> bool {
        let from = if after == Seq::ZERO { after } else { after.next() };
        from.get().max(self.base) < first.get()
    }

    /// Notes that the journal announced everything before `end` as durable, and with it every commit up to
    /// `commit`.
    ///
    /// # Errors
    /// Returns [`Check::WatermarkCoversCommit`] if `end` moves back or does not cover these commits.
    pub fn durable(&mut self, end: Seq, commit: CommitId) -> Result<(), Broken> {
        self.check_watermark("durable", end, commit, self.durable_end)?;
        if self.has_marks && end.get() > self.durable_end {
            // The write of the synced commit began with a mark that states the previous durable end. So the
            // files now prove this end.
            self.proven_min = self.durable_end;
        }
        self.durable_end = end.get();
        self.written_end = self.written_end.max(end.get());
        Ok(())
    }

    /// Notes that the journal has closed. If `was_space` is true, the close wrote a mark with the durable end
    /// and the logical start.
    ///
    /// # Errors
    /// Returns [`Check::CloseCompletes`] if a record is not durable.
    pub fn closed(&mut self, was_space: bool) -> Result<(), Broken> {
        let (durable, next) = (self.durable_end, self.next());
        if durable == next {
            self.apply_mark(was_space);
            return Ok(());
        }
        Err(Check::CloseCompletes.broken(format!("records {durable}..{next} are not durable after a close")))
    }

    /// Notes that the journal announced everything before `end` as written, and with it every commit up to
    /// `commit`.
    ///
    /// # Errors
    /// Returns [`Check::WatermarkCoversCommit`] if `end` moves back or does not cover these commits.
    pub fn written(&mut self, end: Seq, commit: CommitId) -> Result<(), Broken> {
        self.check_watermark("written", end, commit, self.written_end)?;
        self.written_end = end.get();
        Ok(())
    }

    /// Notes that a reader of durable records received everything before `end`. These records must survive,
    /// as if they had been announced.
    pub fn shown(&mut self, end: Seq) {
        self.shown_end = self.shown_end.max(end.get());
    }

    /// Notes that the journal rolled back the records starting at `from`, and with them all unannounced
    /// commits up to `commit`.
    ///
    /// # Errors
    /// Returns [`Check::WatermarkCoversCommit`] if the rollback discards acknowledged records, or records of
    /// a later commit.
    pub fn rolled_back(&mut self, from: Seq, commit: CommitId) -> Result<(), Broken> {
        let covered = Check::WatermarkCoversCommit;
        if from.get() < self.written_end || from.get() > self.next() {
            let (written, next) = (self.written_end, self.next());
            return Err(covered.broken(format!(
                "rolled back from {from}, but acknowledged up to {written}, and the next number is {next}"
            )));
        }
        let kept = index(from.get() - self.base);
        if let Some(left) = self.line.iter().skip(kept).find(|accepted| accepted.commit > commit) {
            let (later, commit) = (left.commit.get(), commit.get());
            return Err(covered
                .broken(format!("the rollback up to commit {commit} discards records of commit {later}")));
        }
        self.check_boundary("a rollback begins", from)?;
        self.discard(from.get());
        Ok(())
    }

    /// Notes that a trim was requested and moved the logical start to `first`.
    ///
    /// # Errors
    /// Returns [`Check::NumbersNeverRestart`] if the logical start moved back.
    pub fn trimmed(&mut self, first: Seq) -> Result<(), Broken> {
        if first.get() < self.first_max || first.get() > self.next() {
            let (was, next) = (self.first_max, self.next());
            let detail = format!("the logical start moved from {was} to {first}; the next record is {next}");
            return Err(Check::NumbersNeverRestart.broken(detail));
        }
        self.first_max = first.get();
        self.check_boundary("a trim ends", first)
    }

    /// Notes that the trim of the records before `first` is durable: their files are removed, or the manifest
    /// states it.
    pub fn removed_before(&mut self, first: Seq) {
        self.first_min = self.first_min.max(first.get());
    }

    /// Checks that an opening after a crash found every record that must exist, and only records that may
    /// exist.
    ///
    /// # Errors
    /// Returns the check that failed.
    pub fn check_recovered(&self, loss: Loss, found: Recovered) -> Result<(), Broken> {
        let (first, end, next) = (found.first.get(), found.end.get(), self.next());
        let acknowledged = match loss {
            Loss::Kill => self.written_end,
            Loss::Power(_) => self.durable_end,
        };
        if end < acknowledged {
            let detail =
                format!("acknowledged up to {acknowledged}, recovered only up to {end} after a {loss}");
            return Err(Check::AcknowledgedIsRecovered.broken(detail));
        }
        if end < self.shown_end {
            let shown = self.shown_end;
            let detail = format!("readers received records up to {shown}, recovered only up to {end}");
            return Err(Check::ReadersSeeOnlyDurable.broken(detail));
        }
        if end > next {
            let undead = self.dead.iter().any(|(seq, _)| *seq == next);
            let check = if undead { Check::NothingUndead } else { Check::RecoveredIsSubmittedPrefix };
            return Err(check.broken(format!("recovered up to {end}, submitted only up to {next}")));
        }
        if first < self.first_min || first > self.first_max {
            let (min, max) = (self.first_min, self.first_max);
            let detail = format!("the logical start is {first}, but it must lie in {min}..={max}");
            return Err(Check::NumbersNeverRestart.broken(detail));
        }
        Ok(())
    }

    /// Checks an opening after the disk has lost writes that it reported as successful. Acknowledged records
    /// and their proofs may be missing, but every recovered record must have been submitted.
    ///
    /// # Errors
    /// Returns [`Check::RecoveredIsSubmittedPrefix`] if there are records that were not submitted.
    pub fn check_remains(&mut self, found: Recovered) -> Result<(), Broken> {
        let (end, next) = (found.end.get(), self.next());
        if end > next {
            let detail = format!("recovered up to {end}, submitted only up to {next}");
            return Err(Check::RecoveredIsSubmittedPrefix.broken(detail));
        }
        // The marks that proved the records durable may be lost, and there may be no space for a new mark.
        self.proven_min = self.base;
        self.first_min = self.first_min.min(found.first.get());
        Ok(())
    }

    /// Notes a crash. After a power loss, written records that were not durable may be missing.
    pub fn lost(&mut self, loss: Loss) {
        if matches!(loss, Loss::Power(_)) {
            self.written_end = self.durable_end;
        }
    }

    /// Checks that the scan before a repair found proof for all records that must be proven durable.
    /// `proven_end` is the end of the proven ones.
    ///
    /// # Errors
    /// Returns [`Check::DurableIsProven`] if the proof is missing for a record.
    pub fn check_proven(&self, proven_end: Seq) -> Result<(), Broken> {
        if proven_end.get() >= self.proven_min {
            return Ok(());
        }
        let min = self.proven_min;
        Err(Check::DurableIsProven
            .broken(format!("records up to {min} must be proven durable, but proof ends at {proven_end}")))
    }

    /// Notes that an opening has completed. The recovered records are now durable, and all others are lost
    /// for good. If `was_space` is true, the opening wrote a mark with the durable end and the logical start.
    pub fn settle(&mut self, found: Recovered, was_space: bool) {
        self.discard(found.end.get());
        self.durable_end = found.end.get();
        self.written_end = found.end.get();
        self.shown_end = found.end.get();
        self.first_max = found.first.get();
        if self.has_marks {
            self.first_min = found.first.get();
        }
        self.proven_min = self.proven_min.min(found.end.get());
        self.apply_mark(was_space);
        for accepted in &mut self.line {
            accepted.commit = CommitId::default();
        }
    }

    /// Compares a record that a reader returned with the submitted record of its number.
    ///
    /// # Errors
    /// Returns [`Check::NothingUndead`] if the record is a discarded one, or
    /// [`Check::RecoveredIsSubmittedPrefix`] if it differs in another way.
    pub fn check_record<F: SimFraming>(&self, record: F::Record<'_>) -> Result<(), Broken> {
        let seq = F::seq(record).get();
        let submitted = seq.checked_sub(self.base).and_then(|at| self.line.get(index(at)));
        if submitted.is_some_and(|submitted| F::matches(record, &submitted.record)) {
            return Ok(());
        }
        let mut dead = self.dead.iter().filter(|(_, dead)| dead.is_unique() && F::matches(record, dead));
        match (dead.next(), submitted) {
            (Some((was, dead)), _) => Err(Check::NothingUndead.broken(format!(
                "record {seq} is submission {}, which had number {was} and was rolled back or truncated",
                dead.id
            ))),
            (None, Some(submitted)) => Err(Check::RecoveredIsSubmittedPrefix.broken(format!(
                "record {seq} is {:?}, but {:?} was submitted",
                F::payload(record),
                submitted.record
            ))),
            (None, None) => {
                Err(Check::RecoveredIsSubmittedPrefix.broken(format!("record {seq} was never submitted")))
            }
        }
    }

    /// Checks that a record from a reader has the submitted tags, in their order.
    pub(crate) fn check_tags(&self, seq: Seq, tags: Tags<'_>) -> Result<(), Broken> {
        let submitted = seq.get().checked_sub(self.base).and_then(|at| self.line.get(index(at)));
        let (wanted, found) = (submitted.map(|it| &it.tags), Vec::from_iter(tags));
        if wanted == Some(&found) {
            return Ok(());
        }
        Err(Check::RecoveredIsSubmittedPrefix
            .broken(format!("record {seq} has the tags {found:?}, but {wanted:?} were submitted")))
    }

    /// Returns the number that the next append must get.
    #[must_use]
    pub fn next(&self) -> u64 {
        self.base + self.line.len() as u64
    }

    /// Returns the end of the records that were acknowledged as durable.
    #[must_use]
    pub const fn durable_end(&self) -> u64 {
        self.durable_end
    }

    /// Returns a hash of everything that affects the checks after this kind of crash.
    #[must_use]
    pub fn digest(&self, loss: Loss) -> u64 {
        let mut hasher = DefaultHasher::new();
        let acknowledged = match loss {
            Loss::Kill => self.written_end,
            Loss::Power(_) => self.durable_end,
        };
        (loss == Loss::Kill, acknowledged.max(self.shown_end), self.proven_min).hash(&mut hasher);
        (self.first_min, self.first_max).hash(&mut hasher);
        // Submission ids are unique, so their hash can replace the hash of the records.
        self.line.iter().for_each(|accepted| accepted.record.id.hash(&mut hasher));
        self.dead.iter().for_each(|(_, dead)| dead.id.hash(&mut hasher));
        hasher.finish()
    }

    /// Notes that a mark states the durable end and the logical start, if there was space for it.
    fn apply_mark(&mut self, was_space: bool) {
        if self.has_marks && was_space {
            self.proven_min = self.durable_end;
            self.first_min = self.first_max;
        }
    }

    fn check_watermark(&self, what: &str, end: Seq, commit: CommitId, before: u64) -> Result<(), Broken> {
        self.check_boundary("a commit ends", end)?;
        let end = end.get();
        let covered = self.line.iter().filter(|accepted| accepted.commit <= commit).count();
        let needed = self.base + covered as u64;
        if end < before || end > self.next() || end < needed {
            let next = self.next();
            return Err(Check::WatermarkCoversCommit.broken(format!(
                "the {what} end moved from {before} to {end}; commit {} ends at {needed}, next is {next}",
                commit.get()
            )));
        }
        Ok(())
    }

    /// Moves the record `from` and all later ones to `dead`, because they must never reappear.
    fn discard(&mut self, from: u64) {
        let kept = index(from.saturating_sub(self.base)).min(self.line.len());
        let lost = self.line.drain(kept..).zip(from..).map(|(accepted, seq)| (seq, accepted.record));
        self.dead.extend(lost);
    }
}

/// Converts a distance between sequence numbers to an index.
fn index(distance: u64) -> usize {
    usize::try_from(distance).unwrap_or(usize::MAX)
}
