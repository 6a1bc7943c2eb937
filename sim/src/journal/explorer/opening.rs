//! Opens a journal after a crash. Compares the scan of an independent reader with the recovery.

use std::rc::Rc;

use strandline::{Performer, files_of};
use strandline_core::verdict::Diagnosis;
use strandline_core::{
    Answer, Config, Effect, Journal, Listing, Recovery, RecoveryError, RecoveryPolicy, RecoveryStep, Refusal,
    Report, Scan, ScanOptions, ScanStep, Verdict, View,
};

use super::machine::{Machine, describe, outcome, read_into};
use super::reading::{check_starts, read_all};
use super::running::Running;
use crate::disk::DiskState;
use crate::journal::oracle::Recovered;
use crate::journal::workload::SimFraming;
use crate::violation::{Broken, Check, Loss, Stop};

/// The maximum number of attempts to open a journal while the disk has faults.
const TRIES: usize = 6;

/// The view and the report of a scan.
pub(super) type Scanned<F> = (View<F>, Report);

/// A recovered journal, or the error of the recovery.
pub(super) type Outcome<F> = Result<(Box<Journal<F>>, Report), RecoveryError>;

impl<'a, F: SimFraming> Machine<'a, F> {
    /// Opens the journal after a crash, and runs all checks on it.
    ///
    /// # Errors
    /// Returns the first check that failed, or [`Stop::Refused`] if the journal correctly refused its files.
    pub(crate) fn open(mut self, loss: Loss) -> Result<(Running<'a, F>, Report), Stop> {
        self.world.openings += 1;
        let lies = self.disk.state().exposed_lies();
        let mut policy = self.settings.recovery;
        let mut tries = 0;
        let (journal, report, scanned) = loop {
            let scanned = self.scan(policy)?;
            let before = self.disk.state();
            let error = match self.recover(policy)? {
                Ok((journal, report)) => break (journal, report, scanned),
                Err(error) => error,
            };
            self.log(|| format!("not opened: {error}"));
            tries += 1;
            policy = self.after_error(&error, policy, &before, tries)?;
        };
        self.check(loss, lies > 0, &journal, &report, scanned.as_ref())?;
        self.disk.forget_lies(lies);
        let performer = self.performer();
        check_starts(&self, &performer, &listing(&performer)?)?;
        let mut running = Running::new(self, performer, journal);
        running.read_everything()?;
        Ok((running, report))
    }

    /// Decides what follows a failed opening. Returns the policy for another attempt if a fault of the disk
    /// explains the failure.
    fn after_error(
        &self,
        error: &RecoveryError,
        policy: RecoveryPolicy,
        before: &DiskState,
        tries: usize,
    ) -> Result<RecoveryPolicy, Stop> {
        if tries + 1 == TRIES {
            self.disk.clear_faults();
        }
        match error {
            RecoveryError::Refused { .. } if !before.files().eq(self.disk.state().files()) => {
                let detail = format!("a refusal changed files: {error}");
                Err(Check::RefusalChangesNothing.broken(detail).into())
            }
            // If the disk accepts only a part of a write, the journal writes the rest with a second call.
            // Both calls can change the same sector. If a power loss undoes only the second change, a frame
            // lacks bytes in its middle. Nothing proves that this is a torn write, so the strict policy
            // refuses the journal. An operator would then choose the standard policy.
            RecoveryError::Refused { refusal, .. }
                if policy == RecoveryPolicy::Strict
                    && refusal.diagnosis() == Some(Diagnosis::Unproven)
                    && before.has_torn() =>
            {
                Ok(RecoveryPolicy::Standard)
            }
            RecoveryError::Failed { .. }
            | RecoveryError::Refused { refusal: Refusal::Unreadable { .. }, .. }
                if tries < TRIES && (self.disk.has_failed() || self.disk.state().is_limited()) =>
            {
                // A fault of the disk explains this failure. The same fault must not excuse the next failure,
                // so forget the fault and remove the limit on the space.
                self.disk.take_failure();
                self.disk.set_capacity(None);
                Ok(policy)
            }
            RecoveryError::Refused { .. } if before.exposed_lies() > 0 => Err(Stop::Refused),
            RecoveryError::Refused { .. } => {
                Err(Check::NeverRefusedAfterPlainCrash.broken(error.to_string()).into())
            }
            _ => Err(Check::WorkCompletes.broken(error.to_string()).into()),
        }
    }

    /// Compares the recovered records with those that must exist. The oracle then continues with the
    /// recovered ones.
    fn check(
        &mut self,
        loss: Loss,
        lied: bool,
        journal: &Journal<F>,
        report: &Report,
        scanned: Option<&Scanned<F>>,
    ) -> Result<(), Broken> {
        let found = Recovered { first: journal.view().first(), end: journal.view().written_end() };
        check_agreement(journal, report, scanned.map(|(_, report)| report))?;
        self.world.oracle.check_boundary("the recovered records begin", found.first)?;
        self.world.oracle.check_boundary("the recovered records end", found.end)?;
        match lied {
            true => self.world.oracle.check_remains(found)?,
            false => {
                self.world.oracle.check_recovered(loss, found)?;
                scanned.map_or(Ok(()), |(_, scan)| self.world.oracle.check_proven(scan.proven_end))?;
            }
        }
        if let Some((view, _)) = scanned {
            read_all(self, &self.performer(), view, found)?;
        }
        let was_space = !self.disk.state().is_limited();
        self.world.oracle.settle(found, was_space);
        Ok(())
    }

    pub(super) fn recover(&mut self, policy: RecoveryPolicy) -> Result<Outcome<F>, Broken> {
        let performer = self.performer();
        let listing = listing(&performer)?;
        let config =
            Config { recovery: policy, ..self.settings.config(self.world.openings, self.world.clock) };
        let mut step = Recovery::<F>::start(config, listing);
        loop {
            let (effect, recovery) = match step {
                RecoveryStep::Perform(effect, recovery) => (effect, recovery),
                RecoveryStep::Done(journal, report) => return Ok(Ok((journal, *report))),
            };
            let resumed = match &effect {
                Effect::Read(request) => {
                    let buffer = Rc::clone(&self.buffer);
                    let buffer = &mut *buffer.borrow_mut();
                    let answer = read_into(&performer, *request, buffer);
                    self.record_moment();
                    recovery.resume(answer.map_or_else(Answer::Failed, Answer::Bytes))
                }
                effect => {
                    let result = performer.perform(effect);
                    self.record_moment();
                    self.log(|| format!("recovery: {} {}", describe(effect), outcome(result)));
                    recovery.resume(result.map_or_else(Answer::Failed, |()| Answer::Done))
                }
            };
            match resumed {
                Ok(next) => step = next,
                Err(error) => return Ok(Err(error)),
            }
        }
    }

    /// Scans the journal as an independent reader does. Returns `None` if there is no segment, because a scan
    /// cannot know the first number of a new journal. Also returns `None` if a planned fault prevented the
    /// scan.
    pub(super) fn scan(&self, policy: RecoveryPolicy) -> Result<Option<Scanned<F>>, Broken> {
        if !self.disk.state().files().any(|(name, _)| name.ends_with(".seg")) {
            return Ok(None);
        }
        let performer = self.performer();
        let options =
            ScanOptions { policy, block_bytes: self.settings.sector_bytes as u64, ..ScanOptions::default() };
        let buffer = &mut *self.buffer.borrow_mut();
        let mut step = Scan::<F>::start(listing(&performer)?, options);
        loop {
            match step {
                ScanStep::Read(request, scan) => step = scan.resume(read_into(&performer, request, buffer)),
                ScanStep::Done(_, report)
                    if matches!(report.verdict, Verdict::Refused(Refusal::Unreadable { .. }))
                        && self.disk.has_failed() =>
                {
                    return Ok(None);
                }
                ScanStep::Done(view, report) => return Ok(Some((*view, *report))),
            }
        }
    }
}

fn listing(performer: &Performer) -> Result<Listing, Broken> {
    let files = files_of(&**performer.disk(), performer.journal());
    files.map(|files| files.listing).map_err(|error| Check::WorkCompletes.broken(error.to_string()))
}

/// Checks that the scan, the recovery and the open journal agree.
pub(super) fn check_agreement<F: SimFraming>(
    journal: &Journal<F>,
    report: &Report,
    scan: Option<&Report>,
) -> Result<(), Broken> {
    let disagree = |detail: String| Err(Check::EveryReaderAgrees.broken(detail));
    let view = journal.view();
    if view.durable_end() != view.written_end() || journal.next_seq() != view.written_end() {
        let (durable, written) = (view.durable_end(), view.written_end());
        let next = journal.next_seq();
        return disagree(format!("the ends differ: durable {durable}, written {written}, next {next}"));
    }
    if report.end != view.written_end() || report.first != view.first() {
        let (first, end) = (view.first(), view.written_end());
        return disagree(format!(
            "recovery reported {}..{}, the journal shows {first}..{end}",
            report.first, report.end
        ));
    }
    let Some(scan) = scan else { return Ok(()) };
    if (scan.first, scan.end, &scan.verdict) != (report.first, report.end, &report.verdict) {
        return disagree(format!(
            "the scan reports {:?} {}..{}, recovery reports {:?} {}..{}",
            scan.verdict, scan.first, scan.end, report.verdict, report.first, report.end
        ));
    }
    Ok(())
}

/// Returns whether the opening found no invalid bytes and truncated nothing.
pub(crate) fn is_clean(report: &Report) -> bool {
    report.verdict == Verdict::Sound && !report.repair.truncated && !report.repair.set_aside
}
