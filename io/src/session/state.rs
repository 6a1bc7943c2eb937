//! The journal `state` of a session: snapshots of the engine, and skipped commands.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::session::{
    ExecutionError, Opening, Origin, Resaved, Restorer, Snapshot, StateRecord, StoredState, TrimLimit,
};
use strandline_core::{Config, Engine, ReadError, RecordFraming, Seq};

use super::error::guard;
use super::settings::{SessionSettings, session_config};
use super::{STATE, SessionOpenError, SessionStopped};
use crate::journal::Journal;
use crate::journal::error::AppendError;
use crate::store::files::directory::Directory;
use crate::sync::{Locked, Mutex, MutexGuard};

/// The journal `state`, and the position of the newest snapshot in it.
#[derive(Default)]
pub(super) struct State {
    /// `None` if the session has neither snapshots nor skipped commands, and makes none.
    journal: Option<Journal<RecordFraming>>,
    status: Mutex<Status>,
    /// Whether the last append found no space. Each append holds the lock.
    is_full: Mutex<bool>,
}

#[derive(Default)]
struct Status {
    limit: TrimLimit,
    failed: Option<Arc<str>>,
}

/// The snapshots of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Snapshots {
    /// The last command that the newest snapshot contains. `None` if there is no snapshot, or if it was
    /// withdrawn because it proved wrong.
    pub newest: Option<Seq>,
    /// The number of the first event after the newest snapshot. 0 if there is no snapshot.
    pub next_event: Seq,
    /// The reason why no snapshots are made. After a full disk or a failed read, the session tries again, and
    /// clears this when it succeeds. Other reasons last until the session is opened again.
    pub failed: Option<Arc<str>>,
}

impl State {
    /// Opens the journal if it `exists`, or if the settings need it.
    pub(super) fn open<X>(
        directory: &Directory,
        settings: &SessionSettings,
        exists: bool,
    ) -> Result<(Self, StoredState), SessionOpenError<X>> {
        let mut stored = StoredState::default();
        if !exists && settings.skip.is_none() && settings.snapshot_every.is_none() {
            return Ok((Self::default(), stored));
        }
        // Preallocating would write the space twice, because a snapshot fills it at once. The journal `state`
        // shares only `segment_bytes` with the journal `input`, not its limits.
        let segment_bytes = settings.input.segment_bytes;
        let config = Config { preallocate_bytes: 0, segment_bytes, ..Config::default() };
        let config = session_config(&config, Seq::ZERO);
        let (journal, _) = Journal::open_in_session(directory, STATE, config)?;
        for record in journal.records(..) {
            let (record, payload) = record?;
            stored.add(record, &payload).map_err(SessionOpenError::Execution)?;
        }
        Ok((Self { journal: Some(journal), ..Self::default() }, stored))
    }

    pub(super) fn snapshots(&self) -> Snapshots {
        let status = self.status.locked();
        let (newest, next_event) = status.limit.newest().unzip();
        Snapshots { newest, next_event: next_event.unwrap_or_default(), failed: status.failed.clone() }
    }

    /// The retained records.
    pub(super) fn retained(&self) -> Range<Seq> {
        self.journal.as_ref().map(|journal| journal.first()..journal.durable_end()).unwrap_or_default()
    }

    pub(super) fn limit(&self) -> TrimLimit {
        self.status.locked().limit
    }

    pub(super) fn set_limit(&self, limit: TrimLimit) {
        self.status.locked().limit = limit;
    }

    /// Forbids all trims. Returns the record that withdraws the snapshot, if there is one.
    pub(super) fn withdraw(&self, answered: Seq) -> Option<Bytes> {
        self.status.locked().limit.withdraw(answered)
    }

    pub(super) fn set_failed(&self, why: Option<&str>) {
        self.status.locked().failed = why.map(Arc::from);
    }

    /// Appends a record and waits until it is durable.
    pub(super) fn append(&self, record: &[u8]) -> Result<Seq, AppendError> {
        let mut is_full = self.is_full.locked();
        let appended =
            self.journal.as_ref().map_or(Err(AppendError::Closed), |journal| journal.append(record));
        *is_full = matches!(appended, Err(AppendError::NoSpace));
        appended
    }

    /// Appends the records that opening requests.
    pub(super) fn append_all<X>(&self, records: &[Bytes]) -> Result<(), SessionOpenError<X>> {
        records.iter().try_for_each(|record| self.append(record).map(drop)).map_err(SessionOpenError::State)
    }

    /// Waits for a running append. If the last one found no space, returns a guard that delays the next one.
    pub(super) fn pause_if_full(&self) -> Option<MutexGuard<'_, bool>> {
        Some(self.is_full.locked()).filter(|is_full| **is_full)
    }

    /// Records that no engine gets this command.
    pub(super) fn skip(&self, command: Seq) -> Result<(), AppendError> {
        self.append(&StateRecord::encode_skipped(command)).map(drop)
    }

    /// Removes all records before `record`, which contain the pieces of older snapshots.
    pub(super) fn trim_to(&self, record: Seq) {
        // Ignore a failure, because the next trim removes the same records.
        let _ = self.journal.as_ref().map(|journal| journal.trim_to(record));
    }

    pub(super) fn close(&self) {
        // Ignore a failure, because all appended records are already durable.
        let _ = self.journal.as_ref().map(Journal::close);
    }

    /// Reads the payloads of these records.
    pub(super) fn records(&self, records: Range<Seq>) -> impl Iterator<Item = Result<Bytes, ReadError>> {
        let found = self.journal.iter().flat_map(move |journal| journal.records(records.clone()));
        found.map(|record| record.map(|(_, payload)| payload))
    }

    /// Restores the engine of a snapshot. Without one, the execution starts with the setup. `opening` judges the
    /// pieces that the engine then saves.
    pub(super) fn restore<E: Engine>(
        &self,
        snapshot: Option<&Snapshot>,
        skipped: &[Seq],
        opening: Option<&Opening>,
    ) -> Result<Origin<E>, SessionOpenError<E::Error>> {
        let skipped = skipped.to_vec();
        let Some(snapshot) = snapshot else { return Ok(Origin { restored: None, skipped }) };
        let command = snapshot.position.command;
        let restored = guard(command, || -> Result<_, SessionOpenError<E::Error>> {
            let pieces = snapshot.pieces.clone();
            let mut restorer = Restorer::new(snapshot.clone()).map_err(SessionOpenError::Execution)?;
            for record in self.records(pieces) {
                restorer.add(&record?).map_err(SessionOpenError::Execution)?;
            }
            let saved = opening.map_or(Resaved::Same, |_| restorer.resave());
            let restored = restorer.finish().map_err(SessionOpenError::Execution)?;
            if opening.is_some_and(|opening| !opening.accepts(saved)) {
                let message = match saved {
                    Resaved::Fewer => {
                        "it drops some pieces, like an older version; to drop them on purpose, let it save a new piece too"
                    }
                    _ => "it then saves other pieces",
                };
                return Err(SessionOpenError::NotRestored { command, message: message.into() });
            }
            if saved != Resaved::Same {
                tracing::warn!(
                    "the engine saves other pieces than its snapshot of command {command} has; unless their format is new, correct `save` or `restore`"
                );
            }
            Ok(restored)
        });
        match restored {
            Ok(Err(SessionOpenError::Execution(ExecutionError::Restore { command, error }))) => {
                Err(SessionOpenError::NotRestored { command, message: error.to_string().into() })
            }
            Err(SessionStopped::Panicked { command, message }) => {
                Err(SessionOpenError::NotRestored { command, message })
            }
            restored => Ok(Origin { restored: Some(restored??), skipped }),
        }
    }
}
