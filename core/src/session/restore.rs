//! Where the execution of a session starts: with the setup, or with an engine that is restored from a
//! snapshot.

use alloc::vec::Vec;
use core::ops::Range;

use siphasher::sip::SipHasher13;

use super::error::ExecutionError;
use super::setup::Setup;
use super::state::{Position, Snapshot, StateRecord};
use crate::base::sbe::SbeError;
use crate::{Engine, Seq};

/// The start of an execution.
#[derive(Clone, Debug)]
pub struct Origin<E> {
    /// The engine of a snapshot with its position. `None` to start a new engine with the setup.
    pub restored: Option<(E, Position)>,
    /// The skipped commands, in ascending order. The engine does not get them, for example because it
    /// panicked at them.
    pub skipped: Vec<Seq>,
}

/// The newest snapshot of a session, and its skipped commands. Both come from the journal `state`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedState {
    /// The newest snapshot. `None` if there is none, or if it was withdrawn.
    pub snapshot: Option<Snapshot>,
    /// The skipped commands, in ascending order.
    pub skipped: Vec<Seq>,
}

/// Restores an engine from a snapshot. The caller reads the records that contain the pieces of the saved
/// state.
#[derive(Debug)]
pub struct Restorer<E> {
    engine: E,
    snapshot: Snapshot,
    /// The hash of each restored piece.
    pieces: Vec<u64>,
    tolerated: Resaved,
}

/// The pieces that a restored engine saves, compared with those of its snapshot. Later variants are worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Resaved {
    /// The same pieces.
    Same,
    /// Other pieces, and the engine names the format of the snapshot as an older one that it accepts.
    Converted,
    /// Other pieces for no stated reason. The engine may have dropped a part of its state, like an older version.
    Other,
}

fn hash(piece: &[u8]) -> u64 {
    SipHasher13::new().hash(piece)
}

impl<E> Default for Origin<E> {
    fn default() -> Self {
        Self { restored: None, skipped: Vec::new() }
    }
}

impl SavedState {
    /// Adds a command that no engine gets.
    pub fn skip(&mut self, command: Seq) {
        if let Err(at) = self.skipped.binary_search(&command) {
            self.skipped.insert(at, command);
        }
    }
}

impl<E: Engine> Restorer<E> {
    /// Starts an engine with the setup of the snapshot.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if the snapshot belongs to another engine, or if the engine rejects the
    /// setup.
    pub fn new(snapshot: Snapshot) -> Result<Self, ExecutionError<E::Error>> {
        Ok(Self {
            engine: start_engine(&snapshot.setup)?,
            snapshot,
            pieces: Vec::new(),
            tolerated: Resaved::Other,
        })
    }

    /// Sets the worst pieces that [`finish`](Self::finish) accepts from the restored engine. Default any.
    #[must_use]
    pub fn tolerating(self, tolerated: Resaved) -> Self {
        Self { tolerated, ..self }
    }

    /// Returns the records of the journal `state` that have to be passed to [`add`](Self::add), in order.
    #[must_use]
    pub fn missing(&self) -> Range<Seq> {
        self.snapshot.pieces.clone()
    }

    /// Passes the pieces in the next record to the engine.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if the record contains no pieces, or if the engine rejects one.
    pub fn add(&mut self, payload: &[u8]) -> Result<(), ExecutionError<E::Error>> {
        let record = self.snapshot.pieces.start;
        let invalid = |error| ExecutionError::State { record, error };
        if let StateRecord::Pieces(pieces) = StateRecord::decode(payload).map_err(invalid)? {
            for piece in pieces {
                let piece = piece.map_err(invalid)?;
                self.pieces.push(hash(piece));
                if let Err(error) = self.engine.restore(piece) {
                    return Err(ExecutionError::Restore { command: self.snapshot.position.command, error });
                }
            }
        }
        self.snapshot.pieces.start = record.next();
        Ok(())
    }

    /// Saves the engine, and compares its pieces with the restored ones.
    pub fn resave(&self) -> Resaved {
        let mut saved = Vec::new();
        self.engine.save(&mut |piece| saved.push(hash(piece)));
        if saved == self.pieces {
            return Resaved::Same;
        }
        let format = self.snapshot.format;
        let is_named = format < E::STATE_FORMAT && E::OLDER_STATE_FORMATS.contains(&format);
        if is_named { Resaved::Converted } else { Resaved::Other }
    }

    /// Returns the engine and its position.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if records with pieces are missing.
    pub fn finish(self) -> Result<(E, Position), ExecutionError<E::Error>> {
        let record = self.snapshot.pieces.start;
        if record < self.snapshot.pieces.end {
            return Err(ExecutionError::State { record, error: SbeError::Short("pieces of the snapshot") });
        }
        if self.tolerated < Resaved::Other && self.resave() > self.tolerated {
            return Err(ExecutionError::WrongSnapshot {
                command: self.snapshot.position.command,
                why: "an engine that is restored from it saves other pieces than the snapshot contains; correct `save` or `restore`. If you have only changed the format of the pieces, name the old one in `Engine::OLDER_STATE_FORMATS`, and check with --archive or --new-state-format",
            });
        }
        Ok((self.engine, self.snapshot.position))
    }
}

/// Starts an engine with the first record of the journal `input`.
///
/// # Errors
/// Returns an [`ExecutionError`] if the record is not a [`Setup`], belongs to another engine, or is rejected
/// by the engine.
pub fn start_engine<E: Engine>(setup: &[u8]) -> Result<E, ExecutionError<E::Error>> {
    let Setup { engine, setup } = Setup::decode(setup).map_err(ExecutionError::Setup)?;
    if engine != E::ID {
        return Err(ExecutionError::ForeignEngine { found: engine.into(), expected: E::ID });
    }
    E::start(setup).map_err(ExecutionError::Start)
}
