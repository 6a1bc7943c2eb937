//! Compares the snapshot that a handover would adopt with the state that the new engine computes from the setup.
//! After the handover, the commands can no longer correct the snapshot.

use core::ops::Range;

use super::SETUP;
use super::audit::Audit;
use super::handover::Recomputation;
use super::opening::Opening;
use super::restore::Origin;
use crate::{Engine, Seq};

/// A run of the new engine from the setup, alongside one from the snapshot. The caller reads the commands.
#[derive(Debug)]
pub struct SnapshotComparison<E> {
    run: Recomputation<E>,
    audit: Audit<E>,
    /// The last command before the boundary.
    last: Seq,
}

impl<E: Engine> SnapshotComparison<E> {
    /// Prepares the comparison up to the command `last`. `restored` has the snapshot that `opening` has chosen.
    /// Returns `None` if commands before that snapshot are trimmed or lost.
    pub fn new(opening: &Opening, restored: E, last: Seq) -> Option<Self> {
        if !opening.has_commands_of_snapshot() {
            return None;
        }
        let snapshot = opening.snapshot()?;
        let origin = Origin { restored: None, skipped: opening.skipped().to_vec() };
        let run = Recomputation::new(origin, None).ok()?;
        Some(Self { run, audit: Audit::new(snapshot.clone(), Some(restored)), last })
    }

    /// Returns the records of the journal `input` that have to be passed to [`agrees`](Self::agrees), in order.
    #[must_use]
    pub const fn commands(&self) -> Range<Seq> {
        SETUP..self.last.next()
    }

    /// Applies the next record, and returns whether both engines still agree. Their later events are compared
    /// too, because those can show a part of the state that `save` omits.
    pub fn agrees(&mut self, seq: Seq, record: &[u8]) -> bool {
        if self.run.add(seq, record).is_err() {
            return false;
        }
        let snapshot = self.audit.snapshot().position.command;
        let is_followed = seq > snapshot && !self.run.is_skipped(seq);
        if is_followed && self.audit.follow(seq, record, self.run.emitted()).is_err() {
            return false;
        }
        let compares_states = seq == snapshot || seq == self.last;
        !compares_states || self.run.engine().is_some_and(|engine| self.audit.check_state(engine).is_ok())
    }
}
