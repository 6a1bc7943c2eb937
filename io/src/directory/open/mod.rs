//! The steps that open a journal for writing. The simulator runs them too. They leave no thread running.

pub(crate) mod accept;
mod adopt;
pub(crate) mod error;
pub(crate) mod parallel;
pub(crate) mod recovery;
pub(crate) mod scan_files;
mod verify_ahead;

use std::sync::Arc;

use strandline_core::base::{IoFailure, IoOperation, Verify};
use strandline_core::directory::{DirectoryUse, Fault, Intent, ManifestState, Opening, Survey, partners};
use strandline_core::storage::manifest::ManifestFile;
use strandline_core::storage::{History, Poison, RecoveryError, ScanOptions, ScanStep, SegmentView};
use strandline_core::{
    Completion, Config, Framing, Journal as Core, JournalName, Output, ReadError, ReadRequest, Report, Scan,
    SegmentId, View,
};

use self::scan_files::{IndexPolicy, ScanFiles};
use self::verify_ahead::{checks_for, verify_ahead};
use crate::directory::copy::stage::kept_files;
use crate::directory::files::listing::ListingError;
use crate::directory::files::manifest::{read_manifest_file, unless_short};
use crate::directory::files::perform::Performer;
use crate::directory::files::switch::finish_switch;
use crate::directory::inspect::InspectError;
use crate::directory::inspect::survey::{directory_use, fault_of_parts, glance, is_backup, survey};
use crate::directory::open::adopt::files_to_open;
use crate::directory::open::error::{OpenError, unless_refused};
use crate::directory::open::recovery::run_recovery;
use crate::disk::Disk;
use crate::disk::failure::failed;

/// A journal that was scanned, and not changed yet.
pub(crate) struct Examined<F: Framing> {
    performer: Performer,
    config: Config,
    file: Option<ManifestFile>,
    pub(crate) survey: Survey,
    pub(crate) view: View<F>,
    report: Report,
    policy: IndexPolicy,
    indexes: ScanFiles,
}

/// An open journal without threads. The caller performs its effects.
#[non_exhaustive]
pub struct Opened<F: Framing> {
    /// The state machine.
    pub core: Core<F>,
    /// The performer of its effects.
    pub performer: Performer,
    /// The verdict and the repairs.
    pub report: Report,
    /// The faults with which the journal was opened.
    pub faults: Vec<Fault>,
    /// The history of its numbers.
    pub history: History,
}

/// Opens or creates a journal. It uses the seed and the time in `config` unchanged.
///
/// # Errors
/// Returns an [`OpenError`] if the journal is refused or the disk fails.
pub fn open_journal<F: Framing>(
    disk: &Arc<dyn Disk>,
    name: &JournalName,
    config: Config,
    intent: Intent,
) -> Result<Opened<F>, OpenError> {
    Examined::new(disk, name, config)?.open(intent)
}

impl<F: Framing> Examined<F> {
    pub(crate) fn new(disk: &Arc<dyn Disk>, name: &JournalName, config: Config) -> Result<Self, OpenError> {
        let policy = IndexPolicy::without_writes(&config);
        Self::with_policy(disk, name, config, policy)
    }

    pub(crate) fn with_policy(
        disk: &Arc<dyn Disk>,
        name: &JournalName,
        mut config: Config,
        mut policy: IndexPolicy,
    ) -> Result<Self, OpenError> {
        finish_switch(&**disk)?;
        let directory_use = directory_use(&**disk)?;
        if directory_use == DirectoryUse::Backup {
            // An update of the backup would neither renew nor remove side files.
            policy.above = u64::MAX;
            config.preallocate_bytes = 0;
        }

        let performer = Performer::new(Arc::clone(disk), name.clone());
        let listing = files_to_open::<F>(disk, name)?.listing;
        let mut survey = Survey::new(name.clone(), listing.clone(), None);
        let first =
            survey.files.first().map_or(SegmentId(config.first_seq.unwrap_or(F::FIRST_SEQ)), |file| file.id);
        performer.sync_directory().map_err(step_failed(name, "sync the directory of", first))?;

        let options = ScanOptions::for_recovery(&config);
        let mut buffer = Vec::new();
        let mut step = Scan::<F>::start(listing, options);
        let indexes = ScanFiles::new(&performer, policy);
        if let ScanStep::Read(_, scan) = &mut step {
            performer.offer_indexes(scan, &survey.files, options, policy.home);
            indexes.offer(scan, &survey.files, &config);
            if let Some(checks) = checks_for(scan) {
                indexes.allow_writes(&survey.files, &config);
                verify_ahead(&performer, scan, checks, &indexes);
            }
        }
        let (mut view, report) = loop {
            step = match step {
                ScanStep::Read(request, scan) => scan.resume(read(&performer, request, &mut buffer)),
                ScanStep::Done(view, report) => break (*view, *report),
            }
        };
        let mut report = unless_refused(name, report)?;
        match indexes.complete(&mut view, config.salt_seed) {
            Err(ReadError::Failed { segment, failure, .. }) => {
                return Err(step_failed(name, "index", segment)(failure));
            }
            completed => completed.expect("only a failed read ends a build"),
        }

        let file =
            read_manifest_file(&**disk, name).map_err(step_failed(name, "read the manifest for", first))?;
        survey.manifest = file.clone().map(|file| file.map(|file| file.manifest));
        survey.is_backup = file.is_none() && is_backup(&**disk);
        survey.directory_use = directory_use;
        survey.has_kept = survey.manifest().is_none() && !kept_files(&**disk, name)?.is_empty();
        let has_read_all =
            options.index_events.is_some() && !view.segments().any(SegmentView::has_stored_index);
        let verified = if has_read_all { Verify::All } else { options.verify };
        survey.add_scan(&mut view, &mut report, verified);
        let file = file.and_then(Result::ok);
        Ok(Self { performer, config, file, survey, view, report, policy, indexes })
    }

    pub(crate) fn open(self, intent: Intent) -> Result<Opened<F>, OpenError> {
        let opening = self.decide(intent)?;
        self.recover(opening)
    }

    /// Lets the core decide whether the journal may open, and stores its new manifest.
    pub(crate) fn decide(&self, intent: Intent) -> Result<Opening, OpenError> {
        self.store(self.plan(intent)?)
    }

    fn plan(&self, intent: Intent) -> Result<Opening, OpenError> {
        let disk = self.performer.disk();
        let name = &self.survey.name;
        let options = ScanOptions { block_bytes: self.config.block_bytes, ..ScanOptions::default() };
        let mut others = Vec::new();
        for other in partners(name) {
            let found = if Opening::reads(&self.survey, &other, intent) {
                survey(disk, &other, options, 1).map(|(survey, _)| survey)
            } else {
                glance(&**disk, &other)
            };
            // A doubtful file name of the other journal does not prevent this one from opening.
            if !matches!(found, Err(InspectError::Listing(ListingError::Doubtful { .. }))) {
                others.push(found?);
            }
        }

        let opening =
            Opening::plan::<F>(&self.survey, &others.iter().collect::<Vec<_>>(), &self.config, intent)?;
        if Opening::checks_parts(&self.survey, intent)
            && let Some(fault) = fault_of_parts(disk, name, intent.accepts)?
        {
            return Err(fault.into());
        }
        self.survey.check_backup(intent)?;
        for fault in &opening.faults {
            tracing::error!("{fault}");
        }
        Ok(opening)
    }

    fn store(&self, opening: Opening) -> Result<Opening, OpenError> {
        let disk = self.performer.disk();
        let name = &self.survey.name;
        let newest = opening.manifest.newest.unwrap_or(SegmentId(opening.manifest.end));
        let segments =
            self.survey.files.iter().map(|file| file.id).filter(|id| !opening.emptied.contains(id));
        let state = ManifestState::new(opening.manifest.clone(), self.file.clone(), segments);
        let stored = self.performer.keep_manifest(state);
        let stored = if opening.needs_manifest { stored } else { unless_short(stored) };
        stored.map_err(step_failed(name, "write the manifest for", newest))?;

        for segment in &opening.emptied {
            let removed = disk.remove(&name.segment_file(*segment)).map_err(failed(IoOperation::Remove));
            let removed = removed.and_then(|()| self.performer.sync_directory());
            removed.map_err(step_failed(name, "remove the empty", *segment))?;
        }
        Ok(opening)
    }

    pub(crate) fn recover(self, opening: Opening) -> Result<Opened<F>, OpenError> {
        let Self { performer, config, survey, view, report, policy, indexes, .. } = self;
        let seed = config.salt_seed;
        let (mut core, report) = run_recovery(&performer, opening.recover(config, view, report))
            .map_err(|source| OpenError::Recovery { journal: survey.name.clone(), source })?;
        let noted = unless_short(performer.note(|state| state.note_end(report.end)));
        noted.map_err(step_failed(&survey.name, "write the manifest for", SegmentId(report.end)))?;
        indexes.keep();
        core.set_index_home(policy.home);
        core.restrict(opening.admits);
        performer.remove_wrong_indexes(core.view(), seed);
        Ok(Opened { core, performer, report, faults: opening.faults, history: opening.manifest.history })
    }
}

impl<F: Framing> Opened<F> {
    /// Performs all effects that are due.
    ///
    /// # Errors
    /// Returns the failure that stopped the journal, or for which it rolled records back.
    pub fn drain(&mut self) -> Result<(), Poison> {
        let mut last = None;
        while let Some(output) = self.core.poll_output() {
            match (output, last) {
                (Output::Effect { id, effect }, _) => {
                    let result = self.performer.perform(&effect);
                    last = result.err().or(last);
                    self.core.handle_completion(Completion { id, result });
                }
                (Output::RolledBack { from, .. }, Some(failure)) => {
                    return Err(Poison { segment: SegmentId(from), failure });
                }
                (Output::Poisoned(poison), _) => return Err(poison),
                _ => {}
            }
        }
        Ok(())
    }

    /// Closes the journal.
    ///
    /// # Errors
    /// Returns a failure like [`drain`](Self::drain).
    pub fn close(&mut self) -> Result<(), Poison> {
        self.core.close();
        self.drain()?;
        let segment = SegmentId(self.core.next_seq());
        self.performer.note_closed(self.core.view()).map_err(|failure| Poison { segment, failure })
    }
}

/// Reads the requested bytes into a buffer that grows as needed.
fn read<'a>(
    performer: &Performer,
    request: ReadRequest,
    buffer: &'a mut Vec<u8>,
) -> Result<&'a [u8], IoFailure> {
    // The limit for payloads also limits the length of a request.
    if buffer.len() < request.len {
        *buffer = vec![0; request.len];
    }
    let len = performer.read(request, buffer)?;
    Ok(buffer.get(..len).unwrap_or_default())
}

pub(crate) fn step_failed(
    journal: &JournalName,
    step: &'static str,
    segment: SegmentId,
) -> impl Fn(IoFailure) -> OpenError {
    move |failure| OpenError::Recovery {
        journal: journal.clone(),
        source: RecoveryError::Failed { step, segment, failure },
    }
}
