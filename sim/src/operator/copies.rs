//! Backups, restores and salvages.

use std::io;
use std::sync::{Arc, Mutex};

use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use strandline::disk::{DiskFile, DiskLayer};
use strandline::maintenance::JournalSalvage;
use strandline::tools::{
    CopyKind, CopyOutcome, CopyRequest, Destination, SalvageNote, SalvageSource, accept_faults,
    known_journals, lost_start,
};
use strandline::{Access, Disk};
use strandline_core::Seq;
use strandline_core::base::Verify;
use strandline_core::directory::{EVENT_JOURNAL, INPUT};
use strandline_core::storage::names;

use super::files::{self, Records, shared, text};
use super::work::{Run, SEGMENT_BYTES};
use super::{Checked, SECTOR_BYTES, World, first_lost};
use crate::disk::{DiskState, SimDisk};
use strandline_core::directory::{Fault, FaultKind};

pub(crate) fn copy(kind: CopyKind, from: &Arc<dyn Disk>, to: Arc<dyn Disk>) -> Checked<CopyOutcome> {
    let mut request = CopyRequest::new(kind);
    request.waits_for_writer = false;
    request.run(from, &Destination::on(to, "live")).map_err(text)
}

/// Compares what `doctor` predicts about the start of a salvaged session with the error of opening it.
fn check_prediction(lost_start: Option<&str>, error: Option<&String>) -> Checked {
    // Such a session has a start, and opens once the operator skips commands or rebuilds events.
    let has_remedy =
        |error: &String| error.contains("SessionSettings::skip") || error.contains("rebuild_events");
    if lost_start.is_none() == error.is_none_or(has_remedy) {
        return Ok(());
    }
    Err(format!("D6: `doctor` predicts the error {lost_start:?}, but opening gives {error:?}"))
}

/// A backup whose disk cannot read some files for a while.
struct Unreliable {
    disk: SimDisk,
    bad_files: Vec<String>,
    /// Whether the file that was opened last is one of them, and how many more reads fail.
    failing: Mutex<(bool, u32)>,
}

impl DiskLayer for Unreliable {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        self.failing.lock().expect("a panic ends the run").0 = self.bad_files.iter().any(|bad| bad == name);
        self.disk.open(name, access)
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        if let (true, left @ 1..) = &mut *self.failing.lock().expect("a panic ends the run") {
            *left -= 1;
            return Err(io::Error::other("a sector cannot be read"));
        }
        self.disk.read_at(file, offset, buffer)
    }
}

/// The live directory, whose program writes and trims after a number of files were opened.
struct DiskWithProgram {
    disk: SimDisk,
    program: Mutex<(Option<u32>, Run)>,
}

impl DiskLayer for DiskWithProgram {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        let (left, run) = &mut *self.program.lock().expect("a panic ends the run");
        if *left == Some(0) {
            run.write(6, false, true).expect("the program runs on a directory that opened");
        }
        *left = left.and_then(|left| left.checked_sub(1));
        self.disk.open(name, access)
    }
}

impl World<'_> {
    /// Restores a backup, starts the program on the result, and returns its records.
    fn try_backup(&self, backup: &DiskState) -> Checked<Records> {
        let to = SimDisk::from_state(self.empty());
        copy(CopyKind::Restore(None), &shared(&SimDisk::from_state(backup.clone())), shared(&to))?;
        self.start(&self.accepted(&to.state())?)
    }

    /// Accepts the losses that a copy has taken over from its original.
    fn accepted(&self, state: &DiskState) -> Checked<DiskState> {
        let (disk, faults) = (SimDisk::from_state(state.clone()), files::faults(state)?);
        let is_stated =
            |fault: &Fault| matches!(fault.kind, FaultKind::OldestMissing(_) | FaultKind::Unaccepted(_));
        if self.scenario.session.is_none() && !faults.is_empty() && faults.iter().all(is_stated) {
            let config = strandline::Config::new(1, strandline::Timestamp::from_millis(self.clock));
            accept_faults(&shared(&disk), &config).map_err(text)?;
        }
        Ok(disk.state())
    }

    /// Runs a quick update on clones of both directories. It makes no random choice.
    fn check_quick_update(&self, records: &Records) -> Checked {
        let mut request = CopyRequest::new(CopyKind::Backup);
        request.waits_for_writer = false;
        request.verify = Verify::Quick;
        let from = SimDisk::from_state(self.live.clone());
        let to = SimDisk::from_state(self.backup.clone());
        match request.run(&shared(&from), &Destination::on(shared(&to), "live")) {
            Ok(_) => self.check_backup(&to.state(), Some(records)),
            Err(why) if self.backup_fits && !records.is_empty() => {
                Err(format!("D2: a quick backup is refused: {why}"))
            }
            Err(_) => self.check_backup(&to.state(), None),
        }
    }

    pub(super) fn back_up(&mut self, during: Option<u32>) -> Checked {
        let (before, live) =
            (self.records(&self.live).unwrap_or_default(), SimDisk::from_state(self.live.clone()));
        self.check_quick_update(&before)?;
        let busy = Arc::new(DiskWithProgram {
            program: Mutex::new((during, self.new_run(&live))),
            disk: live.clone(),
        });
        let (disk, is_full) = self.recording(self.backup.clone());
        let to = Arc::new(self.unreliable(&disk));
        let may_fail = is_full || !to.bad_files.is_empty();
        let copied = copy(CopyKind::Backup, &(Arc::clone(&busy) as _), to);
        self.allow_drops(&before, &busy.program.lock().map_err(text)?.1);
        self.live = live.state();
        if let Err(why) = &copied
            && self.backup_fits
            && !may_fail
            && !before.is_empty()
        {
            return Err(format!("D2: an ordinary backup is refused: {why}"));
        }
        let (backup, is_done) = self.crash(&disk, |world, state, step| {
            world.check_backup(state, (copied.is_ok() && step == u64::MAX).then_some(&before))
        })?;
        if copied.is_err() && !may_fail && self.choice.random_bool(0.3) {
            // The operator keeps this backup elsewhere, and begins a new one.
            (self.backup, self.saved, self.is_backup_sound) = (self.empty(), None, true);
            return Ok(());
        }
        // After a process kill, a power loss can still undo a switch.
        self.backup = backup;
        if let Ok(saved) = self.try_backup(&self.backup.power_loss(crate::disk::Survivors::None)) {
            self.is_same_history |= copied.is_ok() && (is_done || Some(&saved) != self.saved.as_ref());
            (self.saved, self.is_backup_sound) = (Some(saved), true);
        }
        // A power loss can take records from the original that the backup has already.
        self.backup_fits |= is_done && copied.is_ok_and(|copied| copied.faults.is_empty());
        self.backup_fits &=
            self.live.is_durable() && self.live.files().any(|(name, _)| name.ends_with(".manifest"));
        Ok(())
    }

    /// Sometimes makes the oldest segment of the backup unreadable, or all segments, or any file.
    fn unreliable(&mut self, disk: &SimDisk) -> Unreliable {
        let files = self.backup.files().map(|(name, _)| name.to_string());
        let is_segment = |name: &String| name.ends_with(".seg");
        let bad_files = match self.choice.random_range(0..12) {
            0 | 1 => files.filter(is_segment).min().into_iter().collect(),
            2 | 3 => files.filter(is_segment).collect(),
            4 => files.choose(&mut self.choice).into_iter().collect(),
            _ => Vec::new(),
        };
        let reads = if self.choice.random() { self.choice.random_range(1..5) } else { u32::MAX };
        Unreliable { disk: disk.clone(), bad_files, failing: Mutex::new((false, reads)) }
    }

    /// Checks a state of the backup. If its success was reported, it must have the records `copied`.
    fn check_backup(&self, state: &DiskState, copied: Option<&Records>) -> Checked {
        let saved = self.saved.as_ref().filter(|_| self.is_backup_sound);
        let found = match self.try_backup(state) {
            Err(_) if saved.or(copied).is_none() => return Ok(()),
            found => found.map_err(|why| format!("D2: the backup cannot be restored: {why}"))?,
        };
        let is_trimmed = |seq, payload: &[u8]| self.trimmed.contains(&(seq, payload.to_vec()));
        let keeps_old = |journal| {
            strandline::tools::manifest_of(&SimDisk::from_state(self.live.clone()), &files::name(journal))
        };
        let keeps_old =
            keeps_old(EVENT_JOURNAL).or(keeps_old(INPUT)).is_some_and(|manifest| manifest.keeps_old);
        let may_leave = |seq, payload: &[u8]| {
            let is_set_aside = files::is_in_file(state, ".unproven", payload)
                || files::is_in_file(state, names::SWITCH, b".unproven");
            is_set_aside
                || is_trimmed(seq, payload) && (!keeps_old || files::is_in_file(state, ".seg", payload))
        };
        if let Some(seq) = saved.and_then(|saved| first_lost(saved, &found, may_leave)) {
            return Err(format!("D2: the backup has lost record {seq}"));
        }
        let missing = copied.and_then(|copied| first_lost(copied, &found, is_trimmed));
        missing.map_or(Ok(()), |seq| Err(format!("D3: the backup has succeeded without record {seq}")))
    }

    /// Replaces the live directory with a restored one. Returns whether there was a backup for that.
    pub(super) fn restore(&mut self, is_partial: bool) -> Checked<bool> {
        let Some(saved) = self.saved.clone() else { return Ok(false) };
        let mut expected = if self.is_backup_sound { self.try_backup(&self.backup)? } else { saved };
        let until = expected.keys().choose(&mut self.choice).filter(|_| is_partial).map(|last| last + 1);
        let divides = |end: &u64| expected.get(end).is_some_and(|next| next.starts_with(files::PAIR[1]));
        let end = until.map(|end| end - u64::from(divides(&end)));
        // Nothing can be restored before the oldest batch.
        let (until, end) = if end.as_ref() == expected.keys().next() { (None, None) } else { (until, end) };
        expected.retain(|seq, _| end.is_none_or(|end| *seq < end));
        let from = shared(&SimDisk::from_state(self.backup.clone()));
        let restored = match self
            .fill(|to| copy(CopyKind::Restore(until.map(Seq::new)), &from, shared(to)).map(drop))?
        {
            Err(_) if !self.is_backup_sound => return Ok(false),
            restored => restored.map_err(|why| format!("D2: the backup cannot be restored: {why}"))?,
        };
        let restored = self.accepted(&restored)?;
        let found = self
            .start(&restored)
            .map_err(|why| format!("D3: the restored directory does not open: {why}"))?;
        if found != expected {
            return Err(format!("D3: the restore has {} records instead of {}", found.len(), expected.len()));
        }
        self.replace_live(restored);
        self.is_same_history = true;
        Ok(true)
    }

    /// Replaces the live directory, which had the records `before`, with a salvaged one. Returns whether it
    /// opens.
    pub(super) fn salvage(&mut self, before: &Records) -> Checked<bool> {
        let from = files::to_read(&self.live)?;
        let source =
            SalvageSource::new(Arc::clone(&from), known_journals(&*from).map_err(text)?).map_err(text)?;
        let config = self.new_run(&SimDisk::new(SECTOR_BYTES)).config(SEGMENT_BYTES);
        let (config, mut own, mut faults) =
            (strandline::Config { keeps_old: false, ..config }, None, Vec::new());
        let salvaged = self.fill(|to| {
            let copied =
                source.copy(&Destination::on(shared(to), "live"), &config, &mut |journal, note| match note {
                    SalvageNote::Done(summary) if [EVENT_JOURNAL, INPUT].contains(&journal.as_str()) => {
                        own = Some(summary.clone());
                    }
                    _ => {}
                });
            copied.map(|found| faults = found).map_err(text)
        })?;
        let (salvaged, own) =
            (salvaged.map_err(|why| format!("D6: the salvage fails: {why}"))?, own.unwrap_or_default());
        let is_stated = |seq, _: &[u8]| {
            own.lost.iter().any(|lost| lost.contains(&Seq::new(seq)))
                || own.has_unknown_loss && Seq::new(seq) >= own.range.end
        };
        if let Some(seq) = first_lost(before, &self.records(&salvaged)?, is_stated) {
            return Err(format!("D6: the salvage does not state that record {seq} is lost: {own:?}"));
        }
        let has_said_so = self.scenario.session.is_some() && !(faults.is_empty() && own.is_complete());
        let started = self.start(&salvaged);
        // `doctor` predicts nothing if all files of the commands are gone.
        if JournalSalvage::new(Arc::clone(&from), &files::name(INPUT)).is_ok() {
            check_prediction(lost_start(&from, &files::faults(&self.live)?), started.as_ref().err())?;
        }
        if let Err(why) = started {
            return if has_said_so {
                Ok(false)
            } else {
                Err(format!("D6: the salvaged directory does not open: {why}"))
            };
        }
        // The script does not skip lost commands, so it gives up a session that has some.
        self.replace_live(salvaged);
        Ok(!has_said_so)
    }

    pub(super) fn replace_live(&mut self, state: DiskState) {
        (self.live, self.limit, self.backup_fits) = (state, None, false);
    }

    /// Lets `copy` fill an empty directory, and repeats it after a crash or a full disk.
    fn fill(&mut self, mut copy: impl FnMut(&SimDisk) -> Checked) -> Checked<Checked<DiskState>> {
        let reference = SimDisk::new(SECTOR_BYTES);
        if let Err(why) = copy(&reference) {
            return Ok(Err(why));
        }
        let whole = self.records(&reference.state())?;
        let (disk, _) = self.recording(self.empty());
        let has_succeeded = copy(&disk).is_ok();
        let (state, _) = self.crash(&disk, |world, state, step| {
            let is_untouched = state.files().next().is_none();
            let is_refused = || world.records(state).is_err() && world.start(state).is_err();
            match world.records(state).is_ok_and(|found| found == whole) {
                false if has_succeeded && step == u64::MAX => {
                    Err("D3: a copy that has succeeded is not durable".into())
                }
                false if !is_untouched && !is_refused() => {
                    Err("D3: an interrupted copy opens without all records".into())
                }
                _ => Ok(()),
            }
        })?;
        let disk = SimDisk::from_state(state);
        match copy(&disk) {
            Err(why) if !why.contains("already contains") => {
                Err(format!("D3: the copy cannot be repeated: {why}"))
            }
            _ => Ok(Ok(disk.state())),
        }
    }
}
