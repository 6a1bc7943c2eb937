//! Makes snapshots of a session. A second engine executes the recorded commands for this, so that the engine
//! that answers commands never stops.
//!
//! A snapshot is recorded only after it has passed a test. The second engine saves its state at regular
//! intervals. After each save except the first, a new engine replaces it. The new engine is restored from the
//! previous saved state, and executes the commands up to the newest one. It must then save the same state
//! again. This test finds an engine whose [`save`](Engine::save) or [`restore`](Engine::restore) forgets
//! something.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::num::NonZeroU64;
use core::ops::Range;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use super::digest::EventDigest;
use super::error::{ExecutionError, SessionJournal};
use super::execution::{Execution, ExecutionStep};
use super::handover::Handover;
use super::restore::{Origin, Restorer};
use super::state::{Packer, Position, Snapshot};
use crate::base::IoFailure;
use crate::{Engine, ReadError, ReadRequest, RecordFraming, Seq, View};

/// Makes the snapshots of a session. Its caller reads and writes the journals.
#[derive(Debug)]
pub struct SnapshotMaker<E> {
    /// The number of commands between two snapshots.
    every: NonZeroU64,
    /// The first record of the journal `input`.
    setup: Bytes,
    skipped: Vec<Seq>,
    execution: Execution<E>,
    digest: EventDigest,
    /// The command after which the engine is saved.
    target: Seq,
    /// The last answered command that the caller has reported.
    answered: Seq,
    /// The state that the next snapshot will contain, once it has passed the test.
    candidate: Option<SavedEngine>,
    stage: MakerStage<E>,
    /// The command that the test of each snapshot must reach.
    test_until: Seq,
    /// The record that lists the handovers of the session, if it has any.
    handovers: Option<Bytes>,
}

/// A saved state.
#[derive(Debug)]
struct SavedEngine {
    /// The records of the journal `state` that contain the pieces of the saved state.
    records: Range<Seq>,
    /// The hash of each of these records.
    hashes: Vec<[u8; 32]>,
    position: Position,
}

#[derive(Debug)]
enum MakerStage<E> {
    /// The next `target` is not chosen yet.
    Starting,
    /// The engine executes the commands up to `target`, then it is saved.
    Executing,
    /// The engine was saved for the second time, and was dropped.
    Saved(SavedEngine),
    /// An engine is restored from the candidate, to reach this newer state again.
    Restoring(Box<Restorer<E>>, SavedEngine),
    /// The restored engine executes the commands up to `target`, and must then be saved as this state.
    Testing(SavedEngine),
    /// The candidate has passed the test.
    Passed(SavedEngine),
    /// The engine has saved nothing.
    Unsupported,
}

/// The next step of a [`SnapshotMaker`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotStep {
    /// Nothing to do until this command is answered.
    Wait(Seq),
    /// A read of this journal. Pass its result to [`SnapshotMaker::handle_read`].
    Read(SessionJournal, ReadRequest),
    /// Call [`SnapshotMaker::save`].
    Save,
    /// Read these records of the journal `state`, and pass them to [`SnapshotMaker::restore`] in order.
    Restore(Range<Seq>),
    /// Append [`SnapshotMaker::snapshot`] to the journal `state`. Once it is durable, call
    /// [`SnapshotMaker::handle_recorded`].
    Record,
    /// The engine has emitted no state, so there is no snapshot of this command. Poll again to try after the
    /// next interval.
    Unsupported,
}

/// The reason why no more snapshots can be made.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError<E> {
    /// The session cannot be executed, or the engine emits other events than the recorded ones.
    #[error(transparent)]
    Execution(#[from] ExecutionError<E>),
    /// The restored engine did not reach the same state.
    #[error(
        "an engine that was restored after command {restored} differs after command {command}, in record {record} of its saved state; `save` or `restore` forgets a part of the state, or the engine is not deterministic"
    )]
    Differs {
        /// The last command that the restored state contains.
        restored: Seq,
        /// The last command before both engines were compared.
        command: Seq,
        /// The position of the first record that differs, starting with 0. A record has up to 1 MiB.
        record: usize,
    },
}

impl<E> SnapshotError<E> {
    /// Returns whether the error shows that saving and restoring changes the engine. The recorded snapshot
    /// then cannot be trusted either.
    #[must_use]
    pub const fn withdraws_snapshot(&self) -> bool {
        matches!(
            self,
            Self::Differs { .. }
                | Self::Execution(ExecutionError::Differs(_) | ExecutionError::Restore { .. })
        )
    }
}

impl<E: Engine> SnapshotMaker<E> {
    /// Prepares to make a snapshot after every `every` commands, starting at `origin`. `setup` is the first
    /// record of the journal `input`.
    #[must_use]
    pub fn new(every: NonZeroU64, setup: Bytes, origin: Origin<E>) -> Self {
        let (after, digest) = match &origin.restored {
            Some((_, position)) => (position.command, position.digest.clone()),
            None => (Seq::ZERO, EventDigest::default()),
        };
        Self {
            every,
            setup,
            skipped: origin.skipped.clone(),
            execution: Execution::start_from(origin),
            digest,
            target: after,
            answered: after,
            candidate: None,
            stage: MakerStage::Starting,
            test_until: Seq::ZERO,
            handovers: None,
        }
    }

    /// Extends the first test up to this command. A shorter test could pass a withdrawn snapshot again.
    #[must_use]
    pub fn with_test_until(self, test_until: Seq) -> Self {
        Self { test_until, ..self }
    }

    /// Repeats these handovers before each snapshot, so that they survive the trim of the older records.
    #[must_use]
    pub fn with_handovers(self, handovers: &[Handover]) -> Self {
        Self { handovers: Handover::encode(handovers), ..self }
    }

    /// Returns the next step. `answered` is the last answered command. Later commands may still be skipped,
    /// so they are not executed.
    ///
    /// # Errors
    /// Returns a [`SnapshotError`] if the engine emits other events than the recorded ones, or if a restored
    /// engine reaches another state. Do not poll again after an error.
    pub fn poll(
        &mut self,
        input: &View<RecordFraming>,
        log: &View<RecordFraming>,
        answered: Seq,
    ) -> Result<SnapshotStep, SnapshotError<E::Error>> {
        self.answered = answered;
        match &self.stage {
            MakerStage::Starting => {
                self.target = self.target_after(self.target);
                self.stage = MakerStage::Executing;
            }
            MakerStage::Saved(_) => self.begin_restore()?,
            _ => {}
        }
        match &self.stage {
            MakerStage::Unsupported => {
                self.stage = MakerStage::Starting;
                return Ok(SnapshotStep::Unsupported);
            }
            MakerStage::Passed(_) => return Ok(SnapshotStep::Record),
            MakerStage::Restoring(restorer, _) => {
                let missing = restorer.missing();
                if !missing.is_empty() {
                    return Ok(SnapshotStep::Restore(missing));
                }
                self.begin_test()?;
            }
            MakerStage::Starting | MakerStage::Executing | MakerStage::Saved(_) | MakerStage::Testing(_) => {}
        }

        if answered < self.target {
            return Ok(SnapshotStep::Wait(self.target));
        }
        if let Some((side, request)) = self.execute(input, log)? {
            return Ok(SnapshotStep::Read(side, request));
        }
        if matches!(self.stage, MakerStage::Executing) {
            return Ok(SnapshotStep::Save);
        }
        self.compare()?;
        Ok(SnapshotStep::Record)
    }

    /// Executes the commands up to `target`. Returns a read that is needed first.
    fn execute(
        &mut self,
        input: &View<RecordFraming>,
        log: &View<RecordFraming>,
    ) -> Result<Option<(SessionJournal, ReadRequest)>, SnapshotError<E::Error>> {
        while self.execution.command() != Some(self.target) || !self.execution.is_complete() {
            match self.execution.poll(input, log)? {
                ExecutionStep::Read(side, request) => return Ok(Some((side, request))),
                ExecutionStep::Started => {}
                ExecutionStep::Command => _ = self.execution.apply(),
                ExecutionStep::Event { is_recorded: true } => {
                    if let Some((seq, event)) = self.execution.event() {
                        self.digest.update(seq, event);
                    }
                    self.execution.take_event();
                }
                // The journals contain all answered commands and their events, so a missing one is an error.
                ExecutionStep::Event { is_recorded: false } | ExecutionStep::CaughtUp => {
                    return Err(self.execution.difference(None).into());
                }
            }
        }
        Ok(None)
    }

    /// Saves the engine. `append` appends one record to the journal `state` and returns its number. The
    /// records must be durable before the next step.
    ///
    /// # Errors
    /// Returns the first error of `append`.
    pub fn save<X>(&mut self, mut append: impl FnMut(&[u8]) -> Result<Seq, X>) -> Result<(), X> {
        let mut records: Option<Range<Seq>> = None;
        let hashes = hash_records(self.execution.engine(), |record| {
            let seq = append(record)?;
            let first = records.as_ref().map_or(seq, |records| records.start);
            records = Some(first..seq.next());
            Ok(())
        })?;
        let Some(records) = records else {
            self.stage = MakerStage::Unsupported;
            return Ok(());
        };

        let position = Position {
            command: self.target,
            next_event: self.execution.next_event(),
            digest: self.digest.clone(),
        };
        let saved = SavedEngine { records, hashes, position };
        if self.candidate.is_none() {
            self.candidate = Some(saved);
            self.target = self.target_after(self.target);
        } else {
            // Drop this engine before another one is restored, to have only two of them in memory: one makes
            // snapshots, and one answers commands.
            self.execution = Execution::start_from(Origin::default());
            self.stage = MakerStage::Saved(saved);
        }
        Ok(())
    }

    /// Returns the command after which the engine is saved next. If more commands were answered meanwhile
    /// than one interval has, the next interval is longer, so that the snapshots do not fall behind. The
    /// engine is never saved after a skipped command, because the execution does not stop there.
    fn target_after(&self, command: Seq) -> Seq {
        let every = self.every.get();
        let regular = command.get().saturating_add(every);
        let catching_up = self.answered.get().saturating_sub(every);
        let mut target = Seq::new(regular.max(catching_up));
        if self.candidate.is_some() {
            target = target.max(self.test_until);
        }
        while self.skipped.binary_search(&target).is_ok() {
            target = target.next();
        }
        target
    }

    fn begin_restore(&mut self) -> Result<(), SnapshotError<E::Error>> {
        let stage = core::mem::replace(&mut self.stage, MakerStage::Unsupported);
        if let MakerStage::Saved(saved) = stage
            && let Some(snapshot) = self.snapshot()
        {
            let restorer = Restorer::new(snapshot)?;
            self.stage = MakerStage::Restoring(Box::new(restorer), saved);
        }
        Ok(())
    }

    /// Passes a record of the journal `state` to the engine that is being restored.
    ///
    /// # Errors
    /// Returns a [`SnapshotError`] if the engine rejects a piece.
    pub fn restore(&mut self, payload: &[u8]) -> Result<(), SnapshotError<E::Error>> {
        match &mut self.stage {
            MakerStage::Restoring(restorer, _) => Ok(restorer.add(payload)?),
            _ => Ok(()),
        }
    }

    /// Lets the restored engine execute the commands between the two states.
    fn begin_test(&mut self) -> Result<(), SnapshotError<E::Error>> {
        let stage = core::mem::replace(&mut self.stage, MakerStage::Unsupported);
        if let MakerStage::Restoring(restorer, newer) = stage {
            let (engine, position) = restorer.finish()?;
            self.digest = position.digest.clone();
            let origin = Origin { restored: Some((engine, position)), skipped: self.skipped.clone() };
            self.execution = Execution::start_from(origin);
            self.stage = MakerStage::Testing(newer);
        }
        Ok(())
    }

    /// Compares the state of the restored engine with the one that was saved before.
    fn compare(&mut self) -> Result<(), SnapshotError<E::Error>> {
        let stage = core::mem::replace(&mut self.stage, MakerStage::Unsupported);
        let MakerStage::Testing(saved) = stage else { return Ok(()) };
        let Ok(hashes) = hash_records(self.execution.engine(), |_| Ok::<_, core::convert::Infallible>(()));
        if hashes != saved.hashes {
            let same = hashes.iter().zip(&saved.hashes).take_while(|(a, b)| a == b).count();
            let restored = self.candidate.as_ref().map_or(Seq::ZERO, |candidate| candidate.position.command);
            return Err(SnapshotError::Differs { restored, command: self.target, record: same });
        }
        self.stage = MakerStage::Passed(saved);
        Ok(())
    }

    /// Returns the snapshot to record.
    #[must_use]
    pub fn snapshot(&self) -> Option<Snapshot> {
        self.candidate.as_ref().map(|saved| Snapshot {
            pieces: saved.records.clone(),
            position: saved.position.clone(),
            skipped: self.skipped.clone(),
            setup: self.setup.clone(),
            format: E::STATE_FORMAT,
        })
    }

    /// Returns the records that [`SnapshotStep::Record`] appends, in order. The last one is the snapshot.
    #[must_use]
    pub fn records(&self) -> Vec<Bytes> {
        let snapshot = self.snapshot().map(|snapshot| snapshot.encode());
        self.handovers.clone().into_iter().chain(snapshot).collect()
    }

    /// Continues after the [`snapshot`](Self::snapshot) became durable. Returns the first record of the
    /// journal `state` that is still needed. All earlier ones can be trimmed.
    pub fn handle_recorded(&mut self) -> Option<Seq> {
        let stage = core::mem::replace(&mut self.stage, MakerStage::Executing);
        let MakerStage::Passed(newer) = stage else { return None };
        self.target = self.target_after(self.target);
        let recorded = self.candidate.replace(newer)?;
        Some(recorded.records.start)
    }

    /// Takes the result of a read.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read failed, or if the next record is corrupt or missing.
    ///
    /// # Panics
    /// Panics if no read of this journal was requested.
    pub fn handle_read(
        &mut self,
        side: SessionJournal,
        answer: Result<Bytes, IoFailure>,
    ) -> Result<(), ReadError> {
        self.execution.handle_read(side, answer)
    }
}

/// Saves an engine. Passes each record with pieces to `take`, and returns the hashes of all records.
fn hash_records<E: Engine, X>(
    engine: Option<&E>,
    mut take: impl FnMut(&[u8]) -> Result<(), X>,
) -> Result<Vec<[u8; 32]>, X> {
    let mut packer = Packer::new();
    let mut hashes = Vec::new();
    // `Engine::save` cannot be stopped, so the records after an error are ignored.
    let mut result = Ok(());
    let mut add = |record: Option<Bytes>| {
        if let Some(record) = record
            && result.is_ok()
        {
            hashes.push(Sha256::digest(&record).into());
            result = take(&record);
        }
    };

    if let Some(engine) = engine {
        engine.save(&mut |piece| add(packer.add(piece)));
    }
    add(packer.finish());
    result?;
    Ok(hashes)
}
