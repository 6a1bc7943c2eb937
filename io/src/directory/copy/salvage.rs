//! Copies every valid record of a corrupt directory into a new one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use strandline_core::base::IoFailure;
use strandline_core::directory::copy::{
    Copied, Salvage, SalvageSummary, Switch, WholeBatches, salvage_order,
};
use strandline_core::directory::{EVENTS, Fault, INPUT, Intent, Missing, STATE, Survey};
use strandline_core::session::Setup;
use strandline_core::storage::manifest::{Manifest, ManifestError};
use strandline_core::storage::names::FileName;
use strandline_core::storage::{CorrectedBit, FramingKind, InvalidRange, ScanOptions};
use strandline_core::{
    Config, EventFraming, JournalName, ReadUpTo, RecordFraming, SegmentId, Seq, Timestamp,
};

use crate::directory::copy::compare::salt_of;
use crate::directory::copy::destination::{AfterFailure, Destination};
use crate::directory::copy::error::BackupError;
use crate::directory::copy::membership::{Wanted, stage_membership};
use crate::directory::copy::stage::{copy_file, kept_files};
use crate::directory::files::listing::entries;
use crate::directory::files::manifest::{manifest_of, read_manifest};
use crate::directory::inspect::as_opened::as_opened;
use crate::directory::inspect::salvage::{JournalSalvage, SalvageFile, Salvaged};
use crate::directory::inspect::segment_reader::Target;
use crate::directory::inspect::step::ReadStep;
use crate::directory::inspect::survey::{Scanned, faults_of, kind_of, known_journals, survey};
use crate::directory::inspect::{InspectError, inspect_at_rest};
use crate::directory::open::{Opened, open_journal};
use crate::disk::Disk;
use crate::disk::std_disk::StdDisk;
use crate::disk::whole_file::replace_whole;

/// A finding of a salvage in one journal.
#[derive(Debug)]
#[non_exhaustive]
pub enum SalvageNote<'a> {
    /// A flipped bit of this file was corrected.
    Corrected(&'a str, CorrectedBit),
    /// An event was changed, as described.
    Changed(&'a str),
    /// The disk cannot read bytes of this file: their offset, their number and the failure.
    Unreadable(&'a str, u64, u64, IoFailure),
    /// This file has no valid record.
    Invalid(&'a str),
    /// This file belongs to another journal.
    Foreign(&'a str),
    /// This number of bytes at the end of this file has no valid record, and may never have been durable.
    Tail(&'a str, u64),
    /// This trimmed segment was kept, and is corrupt. It was copied as it is.
    CorruptKept(&'a str),
    /// These valid records were not copied, because other records of their atomic batch are missing.
    Partial(Range<Seq>),
    /// All files were read.
    Done(&'a SalvageSummary),
}

/// Receives the findings of a salvage, each with its journal.
type Notes<'a> = &'a mut dyn FnMut(&JournalName, SalvageNote<'_>);

/// The journals to salvage.
pub struct SalvageSource {
    disk: Arc<dyn Disk>,
    journals: Vec<(JournalName, JournalSalvage)>,
    keeps_partial: bool,
    /// The [`ends`](Self::ends) of the journals when their files were identified.
    ends: Option<Vec<(String, Seq)>>,
}

impl SalvageSource {
    /// Identifies the files of these journals.
    ///
    /// # Errors
    /// Returns an [`InspectError`] if a journal does not exist, or a file cannot be opened or has a newer format.
    pub fn new(disk: Arc<dyn Disk>, mut names: Vec<JournalName>) -> Result<Self, InspectError> {
        names.sort();
        salvage_order(&mut names);
        let mut journals = Vec::new();
        for name in names {
            if let Ok(Some(Err(ManifestError::Version(version)))) = read_manifest(&*disk, &name) {
                return Err(InspectError::UnknownVersion { file: Manifest::file_name(&name), version });
            }
            let mut files = match JournalSalvage::new(Arc::clone(&disk), &name) {
                Err(InspectError::NoJournal(_)) if manifest_of(&*disk, &name).is_some() => {
                    JournalSalvage { disk: Arc::clone(&disk), kind: FramingKind::Event, files: Vec::new() }
                }
                files => files?,
            };
            let has_manifest = manifest_of(&*disk, &name).is_some();
            let hides_framing = |file: &SalvageFile| file.len == 0 || (has_manifest && !file.has_magic);
            if files.files.iter().all(hides_framing) {
                files.kind = kind_of(&disk, &name)?;
            }
            journals.push((name, files));
        }

        let mut source = Self { disk, journals, keeps_partial: false, ends: None };
        source.ends = source.ends(|_, journal| journal.files.last().cloned());
        Ok(source)
    }

    /// Returns the newest file of each journal, and the end of its records. `None` if a writer has the directory.
    fn ends(
        &self,
        newest: impl Fn(&JournalName, &JournalSalvage) -> Option<SalvageFile>,
    ) -> Option<Vec<(String, Seq)>> {
        let is_locked = |path| StdDisk::open(path).and_then(|disk| disk.is_locked()).unwrap_or(false);
        if self.disk.location().is_some_and(is_locked) {
            return None;
        }

        let end = |(name, files): &(JournalName, JournalSalvage)| {
            let file = newest(name, files)?;
            let found = match files.kind() {
                FramingKind::Record => files.read::<RecordFraming, InspectError>(&file, |_| Ok(())),
                FramingKind::Event => files.read::<EventFraming, InspectError>(&file, |_| Ok(())),
            };
            Some((file.name, found.ok()?.end))
        };
        Some(self.journals.iter().filter_map(end).collect())
    }

    /// Returns what a finished [`copy`](Self::copy) lacks although it has all valid records that it has found.
    #[must_use]
    pub fn missing(&self) -> Vec<Missing> {
        let is_copied = |fault: &Fault| self.journals.iter().any(|(name, _)| *name == fault.journal);
        let mut faults = faults_of(&self.disk).unwrap_or_default();
        faults.retain(|fault| fault.outlasts_salvage(is_copied(fault)));
        let mut missing: Vec<_> = faults.into_iter().map(Missing::Fault).collect();

        let ends_now = self.ends(|name, _| {
            let mut journal = JournalSalvage::new(Arc::clone(&self.disk), name).ok()?;
            journal.files.pop()
        });
        let has_writer = ends_now.is_none();
        if has_writer || ends_now != self.ends {
            missing.push(Missing::Later);
        }
        missing
    }

    /// Sets whether the valid records of an incomplete atomic batch are copied too. No record of the copy is
    /// then part of a batch.
    #[must_use]
    pub fn keep_partial_batches(self, keeps_partial: bool) -> Self {
        Self { keeps_partial, ..self }
    }

    /// Copies every valid record. It uses the seed and the time in `config` unchanged. Returns the faults of
    /// the new directory, with which a session may not start. It replaces a copy that was interrupted during
    /// its switch, unless a program has opened that.
    ///
    /// # Errors
    /// Returns a [`BackupError`] if the destination has a journal, or cannot be written. It is then refused.
    pub fn copy(
        &self,
        to: &Destination,
        config: &Config,
        notes: Notes<'_>,
    ) -> Result<Vec<Fault>, BackupError> {
        let found = to.begin_salvage()?;
        let earlier = as_opened(Arc::clone(&to.disk))?;
        let is_replaced = |journal| {
            found.is_replaceable
                && self.journals.iter().any(|(name, _)| name == journal)
                && survey(&earlier, journal, ScanOptions::default(), 1)
                    .is_ok_and(|(survey, _)| survey.ends_as_stated())
        };
        if let Some(journal) = found.journals.iter().find(|journal| !is_replaced(*journal)).cloned() {
            return Err(BackupError::Exists { path: to.path.clone(), journal });
        }

        self.fill(to, config, notes).inspect_err(|_| to.abandon(&found, AfterFailure::StayRefused))
    }

    fn fill(&self, to: &Destination, config: &Config, notes: Notes<'_>) -> Result<Vec<Fault>, BackupError> {
        to.staging().clear().map_err(to.failed())?;
        let staging: Arc<dyn Disk> = Arc::new(to.staging());
        for (name, files) in &self.journals {
            match files.kind() {
                FramingKind::Record => {
                    let writer = SalvageWriter::<RecordFraming>::new(name, files, to, config, notes)?;
                    writer.run(self.keeps_partial)?;
                }
                FramingKind::Event => {
                    let writer = SalvageWriter::<EventFraming>::new(name, files, to, config, notes)?;
                    writer.run(self.keeps_partial)?;
                }
            }
        }

        let mut faults = faults_of(&staging)?;
        // The caller may have left out a journal on purpose, unless the source has lost it too.
        let mut left_out = known_journals(&*self.disk)?;
        left_out.retain(|known| self.journals.iter().all(|(name, _)| name != known));
        faults.retain(|fault| !left_out.contains(&fault.journal));

        let mut switch = Switch::default();
        let names = Vec::from_iter(self.journals.iter().map(|(name, _)| name.clone()));
        stage_membership(&*self.disk, to, &names, Wanted::All, &mut switch).map_err(to.failed())?;
        to.complete(&mut switch, &[])?;
        let existing = entries(&*to.disk).map_err(to.failed())?;
        switch.replace_unused(existing.iter().map(|entry| &*entry.name));
        to.staging().commit(&switch).map_err(BackupError::Name)?;
        Ok(faults)
    }
}

/// Returns the surveys of the journals `input` and `state`, if they belong to a session.
fn session_in(disk: &Arc<dyn Disk>) -> Result<Vec<Survey>, InspectError> {
    let read = |name| survey(disk, &JournalName::own(name), ScanOptions::default(), 1);
    let (input, input_scan) = read(INPUT)?;
    let (state, _) = read(STATE)?;
    let Some(Scanned::Records(commands)) = input_scan else {
        return Ok(Vec::new());
    };
    if state.references.is_some() {
        return Ok(vec![input, state]);
    }

    let Ok(ReadStep::Records(batch)) = commands.reader(Seq::ZERO, ReadUpTo::Written).next_batch() else {
        return Ok(Vec::new());
    };
    let has_setup = batch.records().next().is_some_and(|record| Setup::decode(record.payload).is_ok());
    Ok(if has_setup { vec![input] } else { Vec::new() })
}

/// The salvage of one journal.
struct SalvageWriter<'a, F: Copied> {
    name: &'a JournalName,
    source: &'a JournalSalvage,
    to: &'a Destination,
    config: &'a Config,
    notes: Notes<'a>,
    accounts: Salvage,
    /// The lengths of the trimmed segments that were kept.
    kept: BTreeMap<SegmentId, u64>,
    /// The new journal. `None` until its first number is known.
    journal: Option<Opened<F>>,
    /// The time of the last copied event.
    time: Option<Timestamp>,
    /// The last invalid bytes and their file, if no record follows them.
    tail: Option<(&'a str, InvalidRange)>,
    corrected: u64,
    changed: u64,
}

impl<'a, F: Copied> SalvageWriter<'a, F> {
    fn new(
        name: &'a JournalName,
        source: &'a JournalSalvage,
        to: &'a Destination,
        config: &'a Config,
        notes: Notes<'a>,
    ) -> Result<Self, BackupError> {
        let salt =
            |file: &SalvageFile| Some((SegmentId(file.first()), salt_of::<F>(&*source.disk, &file.name)?));
        let salts: Vec<_> = source.files().iter().filter_map(salt).collect();
        let staging: Arc<dyn Disk> = Arc::new(to.staging());
        let session = if name.as_str() == EVENTS { session_in(&staging)? } else { Vec::new() };
        let named = |file: &SalvageFile| file.named_first.filter(|named| *named == file.first());
        let oldest = source.files().iter().find_map(named).map(|oldest| oldest.max(F::FIRST_SEQ));
        let kept = kept_files(&*source.disk, name)?;
        let manifest = manifest_of(&*source.disk, name);
        let accounts = Salvage::new(manifest, &salts, &Vec::from_iter(&session)).with_names(
            name,
            oldest,
            !kept.is_empty(),
        );
        Ok(Self {
            name,
            source,
            to,
            config,
            notes,
            accounts,
            kept,
            journal: None,
            time: None,
            tail: None,
            corrected: 0,
            changed: 0,
        })
    }

    fn run(mut self, keeps_partial: bool) -> Result<(), BackupError> {
        self.copy_records(keeps_partial)?;

        let mut summary = self.accounts.summary();
        summary.corrected = self.corrected;
        summary.changed = self.changed;
        self.close_journal(&summary)?;

        if let Some((file, range)) = self.tail
            && range.expected == summary.range.end
        {
            (self.notes)(self.name, SalvageNote::Tail(file, range.to - range.from));
        }
        self.copy_kept()?;
        (self.notes)(self.name, SalvageNote::Done(&summary));
        Ok(())
    }

    /// Appends the valid records of all files to the new journal, with placeholders for lost ones.
    fn copy_records(&mut self, keeps_partial: bool) -> Result<(), BackupError> {
        let source = self.source;
        for (index, file) in source.files().iter().enumerate() {
            let next = source.files().get(index + 1).map(SalvageFile::first);
            let salt = salt_of::<F>(&*source.disk, &file.name);
            let is_own = self.accounts.begin_file(file.first(), salt, next);
            if !is_own {
                (self.notes)(self.name, SalvageNote::Foreign(&file.name));
                continue;
            }

            let mut batches = WholeBatches::new(file.first());
            let (mut found, search) = source.read_frames::<F, _>(file, |found, frame| match found {
                Salvaged::Record(record) if keeps_partial => self.take(&[record]),
                Salvaged::Record(_) => self.take(&batches.push::<F>(frame)),
                other => {
                    self.note(&file.name, &other);
                    Ok(())
                }
            })?;

            for partial in batches.finish(&mut found, search.proven_end()) {
                (self.notes)(self.name, SalvageNote::Partial(partial));
            }
            self.accounts.end_file::<F>(file.len, found, search.left_out());
            if found.records + found.marks == 0 && file.len > 0 {
                (self.notes)(self.name, SalvageNote::Invalid(&file.name));
            }
        }

        let placeholders = self.accounts.end_files().map_err(|error| self.impossible(error))?;
        for _ in 0..placeholders {
            self.append(&[F::lost(self.time)])?;
        }
        Ok(())
    }

    /// Syncs, trims and closes the new journal, and writes its final manifest.
    fn close_journal(&mut self, summary: &SalvageSummary) -> Result<(), BackupError> {
        let to = self.to;
        let journal = self.journal()?;
        journal.core.request_sync();
        journal.drain().map_err(|poison| to.failed()(poison.failure))?;
        journal.core.trim_to(summary.range.start);
        journal.close().map_err(|poison| to.failed()(poison.failure))?;
        assert_eq!(journal.core.view().durable_end(), summary.range.end, "each record keeps its number");

        journal.performer.note(|_| {}).map_err(to.failed())?;
        let written = journal.performer.stored_manifest().unwrap_or_default();
        // Windows does not replace an open file.
        journal.performer.release_manifest();
        let manifest = self.accounts.manifest::<F>(&written).encode_file();
        replace_whole(&to.staging(), &Manifest::file_name(self.name), &manifest).map_err(to.failed())
    }

    fn copy_kept(&mut self) -> Result<(), BackupError> {
        let disk = &self.source.disk;
        for (&segment, &len) in &self.kept {
            let kept = FileName::Kept(self.name.clone(), segment).to_string();
            copy_file(&**disk, &kept, len, &[], &self.to.staging())
                .map_err(|failure| BackupError::Copy { segment, failure })?;
            let found =
                inspect_at_rest::<F>(Arc::clone(disk), Target::File(kept.clone()), ScanOptions::default());
            if len == 0 || !found.is_ok_and(|found| found.is_sound()) {
                (self.notes)(self.name, SalvageNote::CorruptKept(&kept));
            }
        }
        Ok(())
    }

    /// Copies the records of a whole batch.
    fn take(&mut self, records: &[F::Record<'_>]) -> Result<(), BackupError> {
        let mut copied = Vec::new();
        for record in records {
            self.tail = None;
            let take = self.accounts.take::<F>(*record).map_err(|error| self.impossible(error))?;
            let time = F::as_event(record).map(|event| event.timestamp);
            for _ in 0..take.placeholders {
                let placeholder = F::lost(self.time.or(time));
                self.append(&[placeholder])?;
            }
            if take.is_copied {
                self.time = time;
                copied.push(*record);
            }
        }

        if copied.len() > 1 {
            let drafts: Vec<_> = copied.iter().map(|record| F::draft(*record)).collect();
            if self.journal()?.core.check(drafts.iter().copied()).is_ok() {
                return self.append(&drafts);
            }
        }

        for record in copied {
            let (appended, change) = F::copy(record, |draft| self.append(&[draft]));
            if let Some(change) = &change {
                self.changed += 1;
                (self.notes)(self.name, SalvageNote::Changed(change));
            }
            appended?;
        }
        Ok(())
    }

    fn note(&mut self, file: &'a str, found: &Salvaged<'_, F>) {
        match *found {
            Salvaged::Record(_) => {}
            Salvaged::Corrected(bit) => {
                self.corrected += 1;
                (self.notes)(self.name, SalvageNote::Corrected(file, bit));
            }
            Salvaged::Invalid(range) => self.tail = (!range.is_zero).then_some((file, range)),
            Salvaged::Unreadable { offset, len, failure } => {
                (self.notes)(self.name, SalvageNote::Unreadable(file, offset, len, failure));
            }
        }
    }

    fn append(&mut self, drafts: &[F::Draft<'_>]) -> Result<(), BackupError> {
        let config = self.config;
        let to = self.to;
        let journal = self.journal()?;
        let appended = journal.core.append_atomic(config.opened_at, drafts.iter().copied());
        if journal.core.pending_bytes() >= config.commit_bytes_max {
            journal.drain().map_err(|poison| to.failed()(poison.failure))?;
        }
        appended.map(drop).map_err(|error| self.impossible(error))
    }

    /// Returns the new journal. The first call creates it.
    fn journal(&mut self) -> Result<&mut Opened<F>, BackupError> {
        if self.journal.is_none() {
            let largest = self.source.files().iter().map(|file| file.len).max().unwrap_or_default();
            let staging: Arc<dyn Disk> = Arc::new(self.to.staging());
            let config = self.accounts.config(self.config, largest);
            let opened = open_journal(&staging, self.name, config, Intent::default());
            self.journal = Some(opened.map_err(|error| self.impossible(error))?);
        }
        Ok(self.journal.as_mut().expect("the journal was just created"))
    }

    fn impossible(&self, why: impl ToString) -> BackupError {
        BackupError::Salvage { journal: self.name.clone(), why: why.to_string() }
    }
}
