//! The origin of a session's directory, and the commands that a salvage could not recover.

use alloc::vec::Vec;
use core::ops::Range;

use super::error::ExecutionError;
use crate::Seq;

/// The origin of a session's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Provenance {
    /// The records of the journal `input` that a salvage replaced by empty ones.
    pub lost_commands: Vec<Range<Seq>>,
    /// Whether the directory is a copy that no writer has opened yet.
    pub is_copy: bool,
    /// Whether a salvage made the directory.
    pub is_salvaged: bool,
}

impl Provenance {
    /// Returns whether a salvage replaced this command.
    #[must_use]
    pub fn is_lost(&self, command: Seq) -> bool {
        self.lost_commands.iter().any(|lost| lost.contains(&command))
    }

    /// Iterates over the ranges of lost commands within `commands`, each without the `skipped` ones.
    pub(super) fn unskipped(
        &self,
        commands: Range<Seq>,
        skipped: &[Seq],
    ) -> impl Iterator<Item = impl DoubleEndedIterator<Item = Seq>> {
        self.lost_commands.iter().map(move |lost| {
            let numbers = lost.start.max(commands.start).get()..lost.end.min(commands.end).get();
            numbers.map(Seq::new).filter(move |command| skipped.binary_search(command).is_err())
        })
    }

    /// Checks that an engine can get all of these `commands` except the `skipped` ones, which are sorted.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if one of them is lost.
    pub fn check_commands<X>(&self, commands: Range<Seq>, skipped: &[Seq]) -> Result<(), ExecutionError<X>> {
        let first = self.unskipped(commands.clone(), skipped).filter_map(|mut lost| lost.next()).min();
        let last = self.unskipped(commands, skipped).filter_map(|mut lost| lost.next_back()).max();
        match first.zip(last) {
            None => Ok(()),
            Some((Seq::ZERO, _)) => Err(ExecutionError::SetupLost),
            Some((first, last)) => Err(ExecutionError::CommandsLost { first, last }),
        }
    }

    /// Returns whether an engine can get the setup and all commands up to `last`, except the `skipped` ones.
    #[must_use]
    pub fn reaches(&self, last: Seq, skipped: &[Seq]) -> bool {
        self.check_commands::<()>(Seq::ZERO..last.next(), skipped).is_ok()
    }
}
