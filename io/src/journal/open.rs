//! Opens a journal for writing.

use std::path::Path;
use std::sync::Arc;

use strandline_core::base::Verify;
use strandline_core::directory::Intent;
use strandline_core::storage::Layout;
use strandline_core::{Config, Framing, JournalName, Report};

use crate::clock::seeded;
use crate::directory::files::directory::{Directory, Lease};
use crate::directory::files::listing::files_of;
use crate::directory::open::error::OpenError;
use crate::directory::open::scan_files::IndexPolicy;
use crate::directory::open::{Examined, Opened};
use crate::disk::whole_file::read_whole;
use crate::journal::housekeeping::Housekeeping;
use crate::journal::shared::Shared;
use crate::journal::side_files::{STORED_ABOVE, adopt_side_files};
use crate::journal::{EVENT_JOURNAL, EventJournal, Handle, Journal, RecordJournal};
use crate::threads::standby::{FOR_JOURNALS, Standby};

/// Whether the opener is likely to query a journal that has tags.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum TagQueries {
    Expected,
    /// The opener is a session, or a tool that only appends or trims.
    Unlikely,
}

/// When a journal gets its index of events, and whether it stores that.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Indexing {
    /// The first query builds the index, in memory.
    OnFirstUse,
    /// The opening builds the index in memory, because the first query would have to read all events again.
    WhileOpening,
    /// The opening builds the index or finds it in side files, and the journal writes such files. With
    /// [`Verify::Quick`], it searches them without loading them.
    Stored,
}

impl Indexing {
    fn of<F: Framing>(
        directory: &Directory,
        name: &JournalName,
        config: &Config,
        queries: TagQueries,
    ) -> Self {
        let has_events = F::layout(F::VERSION_MAX).has_tags();
        match config.verify {
            _ if config.index_events => Self::Stored,
            Verify::Quick if has_events => Self::Stored,
            // With `Verify::Tail`, the index would make the opening read segments that it otherwise skips.
            Verify::All
                if has_events && queries == TagQueries::Expected && has_tags::<F>(directory, name) =>
            {
                Self::WhileOpening
            }
            _ => Self::OnFirstUse,
        }
    }
}

/// Whether the newest segment has the format for tags. Errors are left to the opening.
fn has_tags<F: Framing>(directory: &Directory, name: &JournalName) -> bool {
    let newest_layout = || {
        let newest = *files_of(&**directory.disk(), name).ok()?.listing.files().last()?;
        let file = name.segment_file(newest.id);
        let head = read_whole(&**directory.disk(), &file, F::MARK_LEN as u64).ok()??;
        let version = u8::try_from(F::stated_version(&head)?).ok()?;
        Some(F::layout(version))
    };
    newest_layout().is_some_and(Layout::has_tags)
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
        Self::open_in(&Directory::open(path)?, Verify::All)
    }

    pub(crate) fn open_in(directory: &Directory, verify: Verify) -> Result<Self, OpenError> {
        let config = Config { verify, ..Config::default() };
        let (journal, _report) = Self::open_with(directory, EVENT_JOURNAL, config)?;
        Ok(journal)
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
        let directory = Directory::open(path)?;
        let (journal, _report) = Self::open_with(&directory, "records", Config::default())?;
        Ok(journal)
    }
}

impl<F: Framing> Journal<F> {
    /// Opens the journal `name` for writing, or creates it. A directory can hold several journals. The call
    /// verifies the records that [`Config::verify`] selects, by default all of them, and truncates an
    /// incomplete record that a crash left at the end. The [`Report`] contains the verdict and the repairs.
    ///
    /// A journal in a backup opens only for reading, and refuses appends with
    /// [`DraftError::Backup`](crate::DraftError::Backup).
    ///
    /// If [`Config::salt_seed`] is 0, the call chooses a random seed and sets [`Config::opened_at`] to the
    /// current time.
    ///
    /// # Errors
    /// Returns an [`OpenError`] if the journal cannot be opened. A corrupt journal is not changed. Neither is one
    /// that has lost durable records, until `strandline accept-loss` lets it continue without them.
    ///
    /// # Panics
    /// Panics if `config` asks for a format version other than 1 to 3, or for a first sequence number that no
    /// record can have.
    pub fn open_with(directory: &Directory, name: &str, config: Config) -> Result<(Self, Report), OpenError> {
        Self::open_for(directory, name, config, Intent::default(), TagQueries::Expected)
    }

    /// Opens a journal of a session. It cannot leave its index in files, so at least its tail is verified.
    pub(crate) fn open_in_session(
        directory: &Directory,
        name: &str,
        config: Config,
    ) -> Result<(Self, Report), OpenError> {
        let verify = if config.verify == Verify::Quick { Verify::Tail } else { config.verify };
        let config = Config { verify, ..config };
        Self::open_for(directory, name, config, Intent::of_session(), TagQueries::Unlikely)
    }

    pub(super) fn open_for(
        directory: &Directory,
        name: &str,
        config: Config,
        intent: Intent,
        queries: TagQueries,
    ) -> Result<(Self, Report), OpenError> {
        let name = JournalName::parse(name)?;
        let mut config = seeded(config);
        if config.segments_bytes_max / 2 < config.segment_bytes {
            // A trim frees only whole segments, so with fewer than two it would have to remove most records.
            config.segment_bytes = config.segments_bytes_max / 4;
        }

        let lease = directory.lease(&name)?;
        let indexing = Indexing::of::<F>(directory, &name, &config, queries);
        config.index_events = indexing != Indexing::OnFirstUse;
        let above = if indexing == Indexing::Stored { STORED_ABOVE } else { u64::MAX };
        let mut policy = IndexPolicy { above, ..IndexPolicy::without_writes(&config) };

        let mut opened =
            Examined::with_policy(directory.disk(), &name, config.clone(), policy)?.open(intent)?;
        if opened.core.is_backup() {
            policy.above = u64::MAX;
        }
        if indexing == Indexing::Stored {
            adopt_side_files(&mut opened, policy.above);
        }
        Self::start(opened, lease, &config, policy)
    }

    /// Starts the housekeeping of an open journal.
    pub(crate) fn start(
        opened: Opened<F>,
        lease: Lease,
        config: &Config,
        index_files: IndexPolicy,
    ) -> Result<(Self, Report), OpenError> {
        let Opened { core, performer, report, history, .. } = opened;
        let name = performer.journal().clone();
        if report.repair.copies_removed > 0 {
            tracing::info!("{name}: removed {} old copies of torn tails", report.repair.copies_removed);
        }

        let standby = Standby::get(&FOR_JOURNALS).map_err(OpenError::Thread)?;
        let shared = Arc::new_cyclic(|shared| {
            let housekeeping = Housekeeping::new(shared.clone(), standby);
            Shared::new(core, performer, history, lease, config, index_files, housekeeping)
        });
        shared.wake_housekeeping(&mut shared.lock());
        let journal = Self { handle: Arc::new(Handle { shared, name }) };
        // Each node writes the setup of its session itself, as record 0.
        if journal.durable_end().get() > 0 {
            journal.shared().check_membership();
        }
        Ok((journal, report))
    }
}
