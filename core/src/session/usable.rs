//! Decides which snapshot of a session is usable, and which records it allows a trim to drop.

use alloc::string::String;
use alloc::vec::Vec;

use bytes::Bytes;

use super::FIRST_EVENT;
use super::error::ExecutionError;
use super::handover::{Handover, setup_for};
use super::restore::SavedState;
use super::setup::Setup;
use super::state::{Snapshot, StateRecord, Withdrawal};
use crate::Seq;

/// The contents of the journal `state`, without the snapshots that have lost a piece.
#[derive(Clone, Debug, Default)]
pub struct StoredState {
    /// The newest usable snapshot, and the skipped commands.
    pub saved: SavedState,
    /// The newest complete snapshot, if it was withdrawn.
    pub withdrawn: Option<Snapshot>,
    /// All changes of the engine, oldest first.
    pub handovers: Vec<Handover>,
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
        let invalid = |error| ExecutionError::State { record, error };
        if payload.is_empty() {
            self.lost.push(record);
        } else if let Some(withdrawal) = Withdrawal::decode(payload) {
            self.withdraw(withdrawal);
        } else if Handover::is_record(payload) {
            self.add_handovers(Handover::decode(payload).map_err(invalid)?);
        } else {
            match StateRecord::decode(payload).map_err(invalid)? {
                StateRecord::Pieces(_) => {}
                StateRecord::Snapshot(snapshot) => self.add_snapshot(snapshot, first),
                StateRecord::Skipped(command) => self.saved.skip(command),
            }
        }
        Ok(())
    }

    /// The older snapshot stays, unless this one has all its pieces. `first` is the oldest retained record.
    fn add_snapshot(&mut self, snapshot: Snapshot, first: Seq) {
        for command in &snapshot.skipped {
            self.saved.skip(*command);
        }
        if snapshot.pieces.start >= first && !self.lost.iter().any(|lost| snapshot.pieces.contains(lost)) {
            self.saved.snapshot = Some(snapshot);
            self.withdrawn = None;
            self.withdrawal = None;
        }
    }

    /// Returns the newest complete snapshot, even if it was withdrawn. A trimmed session has no other start.
    #[must_use]
    pub fn newest(&self) -> Option<&Snapshot> {
        self.saved.snapshot.as_ref().or(self.withdrawn.as_ref())
    }

    /// Takes a list of all handovers. Of the snapshots of earlier engines, the owner keeps only the one from
    /// which it has computed its state.
    fn add_handovers(&mut self, handovers: Vec<Handover>) {
        let Some(newest) = handovers.last() else { return };
        let is_kept = |snapshot: &Snapshot| {
            let is_own = engine_of(&snapshot.setup).is_some_and(|engine| engine == newest.engine);
            is_own || snapshot.position.command == newest.from
        };
        self.saved.snapshot = self.saved.snapshot.take().filter(is_kept);
        self.withdrawn = self.withdrawn.take().filter(is_kept);
        self.lend_snapshot(&newest.engine);
        self.handovers = handovers;
    }

    /// Lets `engine` restore the newest snapshot, whichever engine has made it.
    pub fn lend_snapshot(&mut self, engine: &str) {
        for snapshot in [&mut self.saved.snapshot, &mut self.withdrawn].into_iter().flatten() {
            snapshot.setup = setup_for(engine, &snapshot.setup);
        }
    }

    /// Returns the ID of the engine that owns the session. `setup` is record 0 of the journal `input`, if it
    /// is retained.
    #[must_use]
    pub fn owner(&self, setup: Option<&[u8]>) -> Option<String> {
        let recorded = setup.and_then(engine_of).or_else(|| engine_of(&self.newest()?.setup));
        let handed_over = self.handovers.last().map(|newest| &*newest.engine);
        handed_over.or(recorded).map(String::from)
    }

    /// Checks that a session that was handed over belongs to `engine`. Other sessions name their owner in the
    /// setup.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if another engine has got the session.
    pub fn check_owner<X>(&self, engine: &'static str) -> Result<(), ExecutionError<X>> {
        let Some(newest) = self.handovers.last().filter(|newest| newest.engine != engine) else {
            return Ok(());
        };
        let owner = newest.engine.as_str().into();
        if self.handovers.iter().any(|handover| handover.previous == engine) {
            return Err(ExecutionError::HandedOver { from: engine, owner });
        }
        Err(ExecutionError::ForeignEngine { found: owner, expected: engine })
    }

    /// Returns the first event after the newest handover, or the first event of all. No engine can emit the
    /// earlier ones again.
    #[must_use]
    pub fn first_own_event(&self) -> Seq {
        self.handovers.last().map_or(FIRST_EVENT, |newest| newest.position.next_event.max(FIRST_EVENT))
    }

    /// Returns whether the state stems from a snapshot of an earlier engine. The commands before that snapshot
    /// cannot replace it, because the owner may no longer have their rules.
    #[must_use]
    pub fn is_inherited(&self) -> bool {
        self.newest().is_some() && self.handovers.last().is_some_and(|newest| newest.from > Seq::ZERO)
    }

    /// Returns whether an earlier engine has made the newest snapshot, so that the owner may save other pieces.
    #[must_use]
    pub fn has_foreign_snapshot(&self) -> bool {
        let from = self.handovers.last().map(|newest| newest.from);
        self.newest().is_some_and(|snapshot| Some(snapshot.position.command) == from)
    }

    pub(super) fn withdraw(&mut self, withdrawal: Withdrawal) {
        if let Some(snapshot) = self.saved.snapshot.take() {
            self.withdrawn = Some(snapshot);
        }
        self.withdrawal = Some(withdrawal);
    }
}

fn engine_of(setup: &[u8]) -> Option<&str> {
    Setup::decode(setup).ok().map(|setup| setup.engine)
}

/// The records that a running session may trim: those that a trusted snapshot contains.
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
