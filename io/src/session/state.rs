//! The journal `state` of a session: snapshots of the engine, and skipped commands.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::session::{StateRecord, TrimLimit};
use strandline_core::{ReadError, RecordFraming, Seq};

use crate::journal::Journal;
use crate::journal::error::AppendError;
use crate::sync::{Locked, Mutex, MutexGuard};

/// The journal `state`, and the position of the newest snapshot in it.
#[derive(Default)]
pub(super) struct StateJournal {
    /// `None` if the session has neither snapshots nor skipped commands, and makes none.
    pub(super) journal: Option<Journal<RecordFraming>>,
    status: Mutex<SnapshotStatus>,
    /// Whether the last append found no space. Each append holds the lock.
    is_full: Mutex<bool>,
}

#[derive(Default)]
struct SnapshotStatus {
    limit: TrimLimit,
    failed: Option<Arc<str>>,
    /// Whether `failed` is a difference between two engines, which the close has not logged yet.
    has_difference: bool,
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
    /// The reason why no snapshots are made. After a full disk, a failed read or while the engine has never
    /// saved anything, the session tries again, and clears this when it succeeds. Other reasons last until the
    /// session is opened again. One of them is a difference between two runs of the engine, so watch this field.
    pub failed: Option<Arc<str>>,
}

impl StateJournal {
    pub(super) fn new(journal: Option<Journal<RecordFraming>>) -> Self {
        Self { journal, ..Self::default() }
    }

    pub(super) fn snapshots(&self) -> Snapshots {
        let status = self.status.locked();
        let (newest, next_event) = status.limit.newest().unzip();
        Snapshots { newest, next_event: next_event.unwrap_or_default(), failed: status.failed.clone() }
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

    /// Ends the snapshots, because the second engine differs from the first one.
    pub(super) fn set_difference(&self, why: &str) {
        let mut status = self.status.locked();
        status.failed = Some(why.into());
        status.has_difference = true;
    }

    /// Returns the difference between the engines once, if there is one.
    pub(super) fn take_difference(&self) -> Option<Arc<str>> {
        let mut status = self.status.locked();
        let has_difference = std::mem::take(&mut status.has_difference);
        if has_difference { status.failed.clone() } else { None }
    }

    /// Appends a record and waits until it is durable.
    pub(super) fn append(&self, record: &[u8]) -> Result<Seq, AppendError> {
        let mut is_full = self.is_full.locked();
        let appended = match &self.journal {
            Some(journal) => journal.append(record),
            None => Err(AppendError::Closed),
        };
        *is_full = matches!(appended, Err(AppendError::NoSpace));
        appended
    }

    /// Waits for a running append. If the last one found no space, returns a guard that delays the next one.
    pub(super) fn pause_if_full(&self) -> Option<MutexGuard<'_, bool>> {
        let is_full = self.is_full.locked();
        if *is_full { Some(is_full) } else { None }
    }

    /// Records that no engine gets this command.
    pub(super) fn skip(&self, command: Seq) -> Result<(), AppendError> {
        self.append(&StateRecord::encode_skipped(command)).map(drop)
    }

    /// Removes all records before `record`, which contain the pieces of older snapshots.
    pub(super) fn trim_to(&self, record: Seq) {
        // Ignore a failure, because the next trim removes the same records.
        if let Some(journal) = &self.journal {
            let _ = journal.trim_to(record);
        }
    }

    pub(super) fn close(&self) {
        // Ignore a failure, because all appended records are already durable.
        if let Some(journal) = &self.journal {
            let _ = journal.close();
        }
    }

    /// Reads the payloads of these records.
    pub(super) fn records(&self, records: Range<Seq>) -> impl Iterator<Item = Result<Bytes, ReadError>> {
        let found = self.journal.iter().flat_map(move |journal| journal.records(records.clone()));
        found.map(|record| record.map(|(_, payload)| payload))
    }
}
