//! Compares a snapshot with the history that it replaces.

use sha2::{Digest as _, Sha256};

use super::error::ExecutionError;
use super::state::Snapshot;
use crate::{Engine, Events, Seq};

/// The digest of the pieces of a saved state.
#[derive(Clone, Debug, Default)]
pub struct StateDigest(Sha256);

impl StateDigest {
    /// Saves an engine, and returns the digest of its pieces.
    pub fn of<E: Engine>(engine: &E) -> [u8; 32] {
        let mut digest = Self::default();
        engine.save(&mut |piece| digest.add(piece));
        digest.finish()
    }

    /// Adds the next piece.
    pub fn add(&mut self, piece: &[u8]) {
        self.0.update((piece.len() as u64).to_le_bytes());
        self.0.update(piece);
    }

    /// Returns the digest of all pieces.
    #[must_use]
    pub fn finish(self) -> [u8; 32] {
        self.0.finalize().into()
    }
}

/// A snapshot to compare with an engine that started with the setup.
#[derive(Debug)]
pub struct Audit<E> {
    snapshot: Snapshot,
    restored: Option<E>,
    emitted: Events,
}

impl<E: Engine> Audit<E> {
    /// Prepares the comparison. Without a `restored` engine, it covers only the setup and the events.
    #[must_use]
    pub fn new(snapshot: Snapshot, restored: Option<E>) -> Self {
        Self { snapshot, restored, emitted: Events::default() }
    }

    /// The snapshot.
    #[must_use]
    pub const fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    pub(super) const fn is_restored(&self) -> bool {
        self.restored.is_some()
    }

    const fn require(&self, is_same: bool, why: &'static str) -> Result<(), ExecutionError<E::Error>> {
        if is_same {
            Ok(())
        } else {
            Err(ExecutionError::WrongSnapshot { command: self.snapshot.position.command, why })
        }
    }

    /// Compares the first record of the journal `input`.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if the snapshot has another setup.
    pub fn check_setup(&self, setup: &[u8]) -> Result<(), ExecutionError<E::Error>> {
        self.require(
            self.snapshot.setup == setup,
            "it has another setup; check that all files, including the archive, belong to this session",
        )
    }

    /// Compares the digest of the events up to the snapshot.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if the snapshot follows other events.
    pub fn check_events(&self, next_event: Seq, digest: [u8; 32]) -> Result<(), ExecutionError<E::Error>> {
        let position = &self.snapshot.position;
        self.require(
            position.next_event == next_event && position.digest.clone().finish() == digest,
            "it has the digest of other events; check that all files, including the archive, belong to this session",
        )
    }

    /// Compares the restored engine with one that has applied the same commands. This build saves both, so
    /// the stored pieces may have an older format.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if the engines save different states.
    pub fn check_state(&self, engine: &E) -> Result<(), ExecutionError<E::Error>> {
        self.require(
            self.restored.as_ref().is_none_or(|restored| StateDigest::of(restored) == StateDigest::of(engine)),
            "an engine that is restored from it has another state than one that applied all commands; check that all files belong to this session, then correct the engine or withdraw the snapshot",
        )
    }

    /// Applies a later command to the restored engine. Its events can show a part of the state that is never
    /// saved.
    pub(super) fn follow(
        &mut self,
        seq: Seq,
        command: &[u8],
        events: &Events,
    ) -> Result<(), ExecutionError<E::Error>> {
        let Some(restored) = &mut self.restored else { return Ok(()) };
        self.emitted.clear();
        restored.apply(seq, command, &mut self.emitted);
        self.require(
            self.emitted.iter().eq(events.iter()),
            "an engine that is restored from it emits other events than one that applied all commands; correct `save` and `restore`, and withdraw the snapshot",
        )
    }
}
