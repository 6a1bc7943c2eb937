//! Decides which snapshot of a session is usable, and which records it allows a trim to drop.

use alloc::vec::Vec;

use bytes::Bytes;

use super::error::ExecutionError;
use super::restore::SavedState;
use super::state::{Snapshot, Withdrawal};
use crate::Seq;

/// The contents of the journal `state`. Unlike a [`SavedState`] alone, it knows the numbers of the records,
/// so it also rejects a snapshot that has lost a piece.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct StoredState {
    /// The newest usable snapshot, and the skipped commands.
    pub saved: SavedState,
    /// The newest complete snapshot, if it was withdrawn.
    pub withdrawn: Option<Snapshot>,
    /// The newest withdrawal, unless a usable snapshot follows it.
    pub(super) withdrawal: Option<Withdrawal>,
    /// The empty records, which a salvage has put in place of lost ones.
    pub(super) lost: Vec<Seq>,
    /// The oldest retained record.
    first: Option<Seq>,
}

impl StoredState {
    /// Adds the next record of the journal `state`.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if the record does not belong to this journal.
    pub fn add<X>(&mut self, record: Seq, payload: &[u8]) -> Result<(), ExecutionError<X>> {
        let first = *self.first.get_or_insert(record);
        if payload.is_empty() {
            self.lost.push(record);
        }
        if let Some(withdrawal) = Withdrawal::decode(payload) {
            self.withdraw(withdrawal);
            return Ok(());
        }

        // The older snapshot stays, unless this record is a snapshot that has all its pieces.
        let older = self.saved.snapshot.take();
        let added = self.saved.add(payload);
        let is_complete = self.saved.snapshot.as_ref().is_some_and(|Snapshot { pieces, .. }| {
            pieces.start >= first && !self.lost.iter().any(|lost| pieces.contains(lost))
        });
        if is_complete {
            self.withdrawn = None;
            self.withdrawal = None;
        } else {
            self.saved.snapshot = older;
        }
        added.map_err(|error| ExecutionError::State { record, error })
    }

    /// Returns the newest complete snapshot, even if it was withdrawn. A trimmed session has no other start.
    #[must_use]
    pub fn newest(&self) -> Option<&Snapshot> {
        self.saved.snapshot.as_ref().or(self.withdrawn.as_ref())
    }

    pub(super) fn withdraw(&mut self, withdrawal: Withdrawal) {
        if let Some(snapshot) = self.saved.snapshot.take() {
            self.withdrawn = Some(snapshot);
        }
        self.withdrawal = Some(withdrawal);
    }
}

/// The records that a running session may trim: those that a trusted snapshot contains.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrimLimit {
    newest: Option<(Seq, Seq)>,
}

impl TrimLimit {
    /// Returns the limit for a snapshot that is durable and trusted.
    #[must_use]
    pub fn of(snapshot: Option<&Snapshot>) -> Self {
        Self { newest: snapshot.map(|snapshot| (snapshot.position.command, snapshot.position.next_event)) }
    }

    /// The last command that the snapshot contains, and the first event after it.
    #[must_use]
    pub const fn newest(self) -> Option<(Seq, Seq)> {
        self.newest
    }

    /// Returns the first command and the first event that a trim must keep, if the caller needs no event
    /// before `events_before`. Returns `None` if a trim must keep everything.
    #[must_use]
    pub fn first_kept(self, events_before: Seq) -> Option<(Seq, Seq)> {
        self.newest.map(|(command, next_event)| (command.next(), events_before.min(next_event)))
    }

    /// Forbids all trims, because the commands up to `answered` have shown that a restored engine differs.
    /// If there is a snapshot, returns the record for the journal `state` that withdraws it.
    pub fn withdraw(&mut self, answered: Seq) -> Option<Bytes> {
        self.newest.take()?;
        Some(Withdrawal { command: answered }.encode())
    }
}
