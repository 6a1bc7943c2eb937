//! Opens a journal for writing.

use std::path::Path;
use std::sync::Arc;

use strandline_core::directory::{Accepts, Fault, Intent};
use strandline_core::{
    Answer, Config, Effect, Framing, InvalidName, Journal as Core, JournalName, Listing, Recovery,
    RecoveryError, RecoveryStep, Report,
};

use crate::clock::seeded;
use crate::disk::directory::{AlreadyOpen, Directory, DirectoryError, Lease};
use crate::disk::listing::ListingError;
use crate::disk::perform::Performer;
use crate::journal::housekeeping::Housekeeping;
use crate::journal::opening::{Opened, open_journal, read};
use crate::journal::shared::Shared;
use crate::journal::standby::{FOR_JOURNALS, Standby};
use crate::journal::{EVENT_JOURNAL, EventJournal, Handle, Journal, RecordJournal};
use crate::read::inspect::InspectError;

/// The error of opening a journal. The journal's records are unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The directory cannot be opened.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// The name is not valid for a journal.
    #[error(transparent)]
    Name(#[from] InvalidName),
    /// The journal is already open.
    #[error(transparent)]
    AlreadyOpen(#[from] AlreadyOpen),
    /// It is unclear which files of the directory belong to the journal.
    #[error(transparent)]
    Listing(#[from] ListingError),
    /// The journal is corrupt, or a disk operation failed.
    #[error("the journal {journal} cannot be opened: {source}")]
    Recovery {
        /// The name of the journal.
        journal: JournalName,
        /// The cause.
        source: RecoveryError,
    },
    /// The system could not start a thread.
    #[error("the thread of the journal could not be started: {0}")]
    Thread(std::io::Error),
    /// The directory has lost files, or has files of another one.
    #[error(transparent)]
    Incomplete(#[from] Fault),
    /// Another journal of the same bus or session cannot be read.
    #[error(transparent)]
    Unreadable(#[from] InspectError),
}

impl EventJournal {
    /// Opens the journal `event-journal` in the directory `path` with the default settings, or creates it.
    /// The directory stays locked while the journal is open. Use [`open_with`](Self::open_with) to choose
    /// another name or other settings, or to get the recovery report.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if the directory or the journal cannot be opened. A corrupt journal is not
    /// changed.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, OpenError> {
        Ok(Self::open_as_stored(&Directory::open(path)?, EVENT_JOURNAL, Config::default())?.0)
    }
}

impl RecordJournal {
    /// Opens the journal `records` in the directory `path` with the default settings, or creates it.
    /// Otherwise, it works like [`EventJournal::open`].
    ///
    /// # Errors
    /// Returns an [`OpenError`] if the directory or the journal cannot be opened. A corrupt journal is not
    /// changed.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, OpenError> {
        Ok(Self::open_as_stored(&Directory::open(path)?, "records", Config::default())?.0)
    }
}

impl<F: Framing> Journal<F> {
    /// Opens the journal `name` for writing, or creates it. A directory can hold several journals. The call
    /// verifies the records that [`Config::verify`] selects, by default all of them, and truncates an
    /// incomplete record that a crash left at the end. The [`Report`] contains the verdict and the repairs.
    ///
    /// If [`Config::salt_seed`] is 0, the call chooses a random seed and sets [`Config::opened_at`] to the
    /// current time.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if the journal cannot be opened. A corrupt journal is not changed.
    ///
    /// # Panics
    /// Panics if `config` asks for a format version other than 1 or 2, or for a first sequence number that no
    /// record can have.
    pub fn open_with(directory: &Directory, name: &str, config: Config) -> Result<(Self, Report), OpenError> {
        Self::open_for(directory, name, config, Intent::default())
            .map(|(journal, report, _)| (journal, report))
    }

    /// Works like [`open_with`](Self::open_with), but keeps trimmed segments if the journal did so before.
    /// Also returns the faults with which the journal was opened.
    #[doc(hidden)]
    pub fn open_as_stored(
        directory: &Directory,
        name: &str,
        config: Config,
    ) -> Result<(Self, Report, Vec<Fault>), OpenError> {
        Self::open_for(directory, name, config, Intent::new(Accepts::Nothing, true))
    }

    /// Opens a journal of a session.
    pub(crate) fn open_in_session(
        directory: &Directory,
        name: &str,
        config: Config,
    ) -> Result<(Self, Report), OpenError> {
        Self::open_for(directory, name, config, Intent::of_session())
            .map(|(journal, report, _)| (journal, report))
    }

    fn open_for(
        directory: &Directory,
        name: &str,
        config: Config,
        intent: Intent,
    ) -> Result<(Self, Report, Vec<Fault>), OpenError> {
        let (name, config) = (JournalName::parse(name)?, seeded(config));
        let lease = directory.lease(&name)?;
        let opened = open_journal(directory.disk(), &name, config.clone(), intent)?;
        let faults = opened.faults.clone();
        Self::start(opened, lease, &config).map(|(journal, report)| (journal, report, faults))
    }

    /// Starts the housekeeping of an open journal.
    pub(crate) fn start(
        opened: Opened<F>,
        lease: Lease,
        config: &Config,
    ) -> Result<(Self, Report), OpenError> {
        let Opened { core, performer, report, .. } = opened;
        let name = performer.journal().clone();
        if report.repair.copies_removed > 0 {
            tracing::info!("{name}: removed {} old copies of torn tails", report.repair.copies_removed);
        }
        let standby = Standby::get(&FOR_JOURNALS).map_err(OpenError::Thread)?;
        let shared = Arc::new_cyclic(|shared| {
            Shared::new(core, performer, lease, config, Housekeeping::new(shared.clone(), standby))
        });
        shared.wake_housekeeping(&mut shared.lock());
        Ok((Self { handle: Arc::new(Handle { shared, name }) }, report))
    }
}

/// Recovers a journal from its files, or creates it if there are none. Use the same performer for the effects
/// of the returned journal, because it remembers the files that recovery has opened. Unlike
/// [`Journal::open_with`], this uses the seed and the time in `config` unchanged, even a seed of 0. It
/// neither reads nor writes the manifest, so it does not notice missing files.
///
/// # Errors
/// Returns a [`RecoveryError`] if the journal is corrupt or the disk failed. A corrupt journal is not
/// changed.
pub fn recover<F: Framing>(
    performer: &Performer,
    config: Config,
    listing: Listing,
) -> Result<(Core<F>, Report), RecoveryError> {
    run_recovery(performer, Recovery::start(config, listing))
}

pub(super) fn run_recovery<F: Framing>(
    performer: &Performer,
    mut step: RecoveryStep<F>,
) -> Result<(Core<F>, Report), RecoveryError> {
    let mut buffer = Vec::new();
    loop {
        step = match step {
            RecoveryStep::Perform(Effect::Read(request), recovery) => recovery
                .resume(read(performer, request, &mut buffer).map_or_else(Answer::Failed, Answer::Bytes))?,
            RecoveryStep::Perform(effect, recovery) => match performer.perform(&effect) {
                Ok(()) => recovery.resume(Answer::Done)?,
                Err(failure) => recovery.resume(Answer::Failed(failure))?,
            },
            RecoveryStep::Done(journal, mut report) => {
                report.repair.copies_removed = performer.copies_removed();
                return Ok((*journal, *report));
            }
        };
    }
}
