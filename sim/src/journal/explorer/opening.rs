//! Opens a journal after a crash, with the code that programs use. Compares the scan of an independent reader
//! with the recovery.

use strandline::tools::{Opened, files_of, open_journal};
use strandline::{OpenError, Performer};
use strandline_core::base::RecoveryPolicy;
use strandline_core::directory::{Intent, Survey};
use strandline_core::storage::manifest::{Manifest, ManifestFile};
use strandline_core::storage::{RecoveryError, Refusal, ScanOptions, ScanStep, Verdict};
use strandline_core::verdict::Diagnosis;
use strandline_core::{Config, Journal, Listing, Report, Scan, View};

use super::machine::{Machine, journal_name, read_into};
use super::reading::{check_starts, read_all};
use super::running::Running;
use crate::disk::{DiskState, Survivors};
use crate::journal::oracle::Recovered;
use crate::journal::workload::SimFraming;
use crate::violation::{Broken, Check, Loss, Stop};

/// The maximum number of attempts to open a journal while the disk has faults.
const TRIES: usize = 6;

/// The view and the report of a scan.
pub(super) type Scanned<F> = (View<F>, Report);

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
        let (Opened { core: journal, performer, report, .. }, scanned) = loop {
            let scanned = self.scan(policy)?;
            let before = self.disk.state();
            let error = match self.recover(policy) {
                Ok(opened) => break (opened, scanned),
                Err(error) => error,
            };
            self.log(|| format!("not opened: {error}"));
            tries += 1;
            policy = self.after_error(&error, policy, &before, tries)?;
        };
        self.log(|| {
            format!("opened {}..{}: {:?}, {:?}", report.first, report.end, report.verdict, report.repair)
        });
        self.check(loss, lies > 0, &journal, &report, scanned.as_ref())?;
        self.disk.forget_lies(lies);
        check_starts(&self, &performer, &listing(&performer)?)?;
        let mut running = Running::new(self, performer, Box::new(journal));
        running.read_everything()?;
        Ok((running, report))
    }

    /// Opens the journal at the end of a script. A clean close leaves everything durable. So even a power loss that
    /// keeps no unsynced change must lose nothing.
    pub(super) fn open_after_close(self, is_clean: bool) -> Result<Running<'a, F>, Stop> {
        let loss = if is_clean { Loss::Power(Survivors::None) } else { Loss::Kill };
        Ok(self.recording(None).lose(loss).open(loss)?.0)
    }

    /// Decides what follows a failed opening. Returns the policy for another attempt if a fault of the disk
    /// explains the failure.
    fn after_error(
        &self,
        error: &OpenError,
        policy: RecoveryPolicy,
        before: &DiskState,
        tries: usize,
    ) -> Result<RecoveryPolicy, Stop> {
        if tries + 1 == TRIES {
            self.disk.clear_faults();
        }
        let is_refused = refusal(error).is_some() || matches!(error, OpenError::Incomplete(_));
        let is_failure = matches!(error, OpenError::Recovery { source: RecoveryError::Failed { .. }, .. })
            || matches!(refusal(error), Some(Refusal::Unreadable { .. }));
        match refusal(error) {
            _ if is_refused && !before.files().eq(self.disk.state().files()) => {
                let detail = format!("a refusal changed files: {error}");
                Err(Check::RefusalChangesNothing.broken(detail).into())
            }
            // If the disk accepts only a part of a write, the journal writes the rest with a second call.
            // Both calls can change the same sector. If a power loss undoes only the second change, a frame
            // lacks bytes in its middle. Nothing proves that this is a torn write, so the strict policy
            // refuses the journal. An operator would then choose the standard policy.
            Some(refusal)
                if policy == RecoveryPolicy::Strict
                    && refusal.diagnosis() == Some(Diagnosis::Unproven)
                    && before.has_torn() =>
            {
                Ok(RecoveryPolicy::Standard)
            }
            _ if is_failure
                && tries < TRIES
                && (self.disk.has_failed() || self.disk.state().is_limited()) =>
            {
                // A fault of the disk explains this failure. The same fault must not excuse the next failure,
                // so forget the fault and remove the limit on the space.
                self.disk.take_failure();
                self.disk.set_capacity(None);
                Ok(policy)
            }
            _ if is_refused && before.exposed_lies() > 0 => Err(Stop::Refused),
            _ if is_refused => Err(Check::NeverRefusedAfterPlainCrash.broken(error.to_string()).into()),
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

    /// Opens the journal. It accepts no fault of the directory, so every loss that the manifest shows is an error.
    pub(super) fn recover(&mut self, policy: RecoveryPolicy) -> Result<Opened<F>, OpenError> {
        let config =
            Config { recovery: policy, ..self.settings.config(self.world.openings, self.world.clock) };
        let opened = open_journal(&self.process_disk(), &journal_name(), config, Intent::default());
        self.record_moment();
        opened
    }

    /// Scans the journal as an independent reader does. Returns `None` if there is no segment, because a scan
    /// cannot know the first number of a new journal. Also returns `None` if a planned fault prevented the
    /// scan.
    pub(super) fn scan(&self, policy: RecoveryPolicy) -> Result<Option<Scanned<F>>, Broken> {
        let state = self.disk.state();
        if !state.files().any(|(name, _)| name.ends_with(".seg")) {
            return Ok(None);
        }
        let performer = self.performer();
        let options =
            ScanOptions { policy, block_bytes: self.settings.sector_bytes as u64, ..ScanOptions::default() };
        let buffer = &mut *self.buffer.borrow_mut();
        let listing = listing(&performer)?;
        let mut survey = Survey::new(journal_name(), listing.clone(), manifest(&state).map(Ok));
        let mut step = Scan::<F>::start(listing, options);
        loop {
            match step {
                ScanStep::Read(request, scan) => step = scan.resume(read_into(&performer, request, buffer)),
                ScanStep::Done(_, report)
                    if matches!(report.verdict, Verdict::Refused(Refusal::Unreadable { .. }))
                        && self.disk.has_failed() =>
                {
                    return Ok(None);
                }
                ScanStep::Done(mut view, mut report) => {
                    // The marks must prove the records without the manifest.
                    let proven_end = report.proven_end;
                    survey.add_scan(&mut view, &mut report, options.verify);
                    report.proven_end = proven_end;
                    return Ok(Some((*view, *report)));
                }
            }
        }
    }
}

/// Returns the reason if the scan of an opening has refused the segments.
pub(super) const fn refusal(error: &OpenError) -> Option<&Refusal> {
    match error {
        OpenError::Recovery { source: RecoveryError::Refused { refusal, .. }, .. } => Some(refusal),
        _ => None,
    }
}

/// Returns the manifest if the disk has a valid one.
pub(super) fn manifest(state: &DiskState) -> Option<Manifest> {
    Some(ManifestFile::decode(state.file(&Manifest::file_name(&journal_name()))?).ok()?.manifest)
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

#[cfg(test)]
mod tests {
    use strandline::Disk as _;
    use strandline_core::RecordFraming;

    use super::super::machine::shared_buffer;
    use super::*;
    use crate::journal::workload::{Operation, Settings};

    #[test]
    fn an_opening_without_the_newest_segment_is_refused_by_the_manifest() {
        let settings = Settings { segment_bytes: 256, version: 2, ..Settings::from_seed(7, true) };
        let (running, _) =
            Machine::<RecordFraming>::new(&settings, shared_buffer()).open(Loss::Kill).unwrap();
        let running = running.execute(&Operation::Append(vec![200, 200])).unwrap();
        let machine = running.execute(&Operation::Drain).unwrap().into_machine();
        let newest = manifest(&machine.disk.state()).unwrap().newest.unwrap();
        assert!(newest.0 > settings.first_seq);
        machine.disk.remove(&journal_name().segment_file(newest)).unwrap();
        let stop = machine.open(Loss::Kill).err().unwrap().to_string();
        assert!(stop.contains("the newest files are missing"), "{stop}");
    }
}
