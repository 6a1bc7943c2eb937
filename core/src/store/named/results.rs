//! The successful calls of the handler that no stored checkpoint passes yet. A holder repeats none of them.
//!
//! They count only while the instance holds the name, and the store has the same events. After a move or a restore, the
//! handler must get all events again, in their order.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::store::{Search, Store};
use crate::store::{Cause, Failure};
use crate::{OwnedDraft, Position, Seq};

#[derive(Default)]
pub(super) struct Results {
    /// The runs, by their last numbers. They do not overlap.
    runs: BTreeMap<Seq, Run>,
    /// The place of the newest checkpoint.
    through: Seq,
    /// The end of the store when that checkpoint was read.
    end: Option<Position>,
}

/// A range of numbers in which the handler has succeeded for all matches.
pub(super) struct Run {
    pub(super) first: Seq,
    /// The events that it has returned for the last number. It has returned none for the others.
    pub(super) returned: Vec<OwnedDraft>,
}

impl Results {
    pub(super) fn add(&mut self, first: Seq, last: Seq, returned: Vec<OwnedDraft>) {
        self.runs.insert(last, Run { first, returned });
    }

    /// Takes back the result of an event, because the store has refused the returned events.
    pub(super) fn reject(&mut self, cause: Seq) {
        if let Some(Run { first, .. }) = self.runs.remove(&cause)
            && first < cause
        {
            self.add(first, cause.previous(), Vec::new());
        }
    }

    /// Drops the results that the newest checkpoint has passed, or all if the name has moved back.
    pub(super) fn note_checkpoint(&mut self, through: Seq, end: Position) {
        if through < self.through {
            self.runs.clear();
        }
        self.runs = self.runs.split_off(&through.next());
        self.through = through;
        self.end = Some(end);
    }

    /// Drops all results if a restore has replaced an event.
    pub(super) async fn check_store(&mut self, store: &mut impl Store) -> Result<(), Failure> {
        if self.runs.is_empty() {
            return Ok(());
        }
        match store.search(&Search { anchor: self.end, ..Search::end() }).await {
            Ok(_) => {}
            Err(Failure { cause: Cause::StalePosition | Cause::MissingEvents, .. }) => self.runs.clear(),
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Returns the first run that reaches a number or comes after it, and the last number of that run.
    pub(super) fn run_from(&self, seq: Seq) -> Option<(Seq, &Run)> {
        self.runs.range(seq..).next().map(|(last, run)| (*last, run))
    }

    pub(super) fn has_any_after(&self, through: Seq) -> bool {
        self.run_from(through.next()).is_some()
    }
}
