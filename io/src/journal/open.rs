//! Opens a journal for writing.

use std::path::Path;
use std::sync::Arc;

use strandline_core::base::Verify;
use strandline_core::directory::Intent;
use strandline_core::storage::scrub::Scrubber;
use strandline_core::{Config, Framing, JournalName, Report};

use crate::clock::seeded;
use crate::directory::files::directory::{Directory, Lease};
use crate::directory::open::error::OpenError;
use crate::directory::open::scan_files::IndexPolicy;
use crate::directory::open::{Examined, Opened};
use crate::journal::housekeeping::Housekeeping;
use crate::journal::shared::Shared;
use crate::journal::side_files::{STORED_ABOVE, adopt_side_files};
use crate::journal::{EVENT_JOURNAL, EventJournal, Handle, Journal, RecordJournal};
use crate::threads::standby::{FOR_JOURNALS, Standby};

/// Returns what a journal without index files verifies.
fn without_index(verify: Verify) -> Verify {
    if verify == Verify::Quick { Verify::Tail } else { verify }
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
        let (journal, _report) = Self::open_with(&Directory::open(path)?, EVENT_JOURNAL, Config::default())?;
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
    /// verifies the records that [`Config::verify`] selects, and truncates an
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
        Self::open_for(directory, name, config, Intent::default())
    }

    /// Opens a journal of a session, which cannot leave its index in files.
    pub(crate) fn open_in_session(
        directory: &Directory,
        name: &str,
        config: Config,
    ) -> Result<(Self, Report), OpenError> {
        let config = Config { verify: without_index(config.verify), ..config };
        Self::open_for(directory, name, config, Intent::of_session())
    }

    pub(super) fn open_for(
        directory: &Directory,
        name: &str,
        config: Config,
        intent: Intent,
    ) -> Result<(Self, Report), OpenError> {
        let name = JournalName::parse(name)?;
        let mut config = seeded(config);
        if config.segments_bytes_max / 2 < config.segment_bytes {
            // A trim frees only whole segments, so with fewer than two it would have to remove most records.
            config.segment_bytes = config.segments_bytes_max / 4;
        }

        let lease = directory.lease(&name)?;
        if !F::layout(F::VERSION_MAX).has_tags() {
            config.verify = without_index(config.verify);
        }
        // Otherwise, the first query builds the index in memory.
        let stores_index = config.index_events || config.verify == Verify::Quick;
        config.index_events = stores_index;
        let above = if stores_index { STORED_ABOVE } else { u64::MAX };
        let mut policy = IndexPolicy { above, ..IndexPolicy::without_writes(&config) };

        let mut opened =
            Examined::with_policy(directory.disk(), &name, config.clone(), policy)?.open(intent)?;
        if opened.core.is_backup() {
            policy.above = u64::MAX;
        }
        if stores_index {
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
        let name = performer.journal();
        if report.repair.copies_removed > 0 {
            tracing::info!("{name}: removed {} old copies of torn tails", report.repair.copies_removed);
        }

        let standby = Standby::get(&FOR_JOURNALS).map_err(OpenError::Thread)?;
        let shared = Arc::new_cyclic(|shared| {
            let housekeeping = Housekeeping::new(shared.clone(), standby);
            Shared::new(core, performer, history, lease, config, index_files, housekeeping)
        });
        shared.scrub_after(Scrubber::<F>::START_MS);
        shared.wake_housekeeping(&mut shared.lock());
        let journal = Self { handle: Arc::new(Handle { shared }) };
        // Each node writes the setup of its session itself, as record 0.
        if journal.durable_end().get() > 0 {
            journal.shared().check_membership();
        }
        Ok((journal, report))
    }
}
