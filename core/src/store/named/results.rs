//! The successful calls of the handler that no stored checkpoint passes yet. A holder repeats none of them.
//!
//! They count only while the instance holds the name, and the store has the same events. After a move or a restore, the
//! handler must get all events again, in their order.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::look::last_of;
use super::store::{Search, Store};
use crate::Seq;
use crate::storage::{OwnedDraft, Position};
use crate::store::erase::{notices, numbers_in_notice};
use crate::store::{Cause, Failure};

#[derive(Default)]
pub(super) struct Results {
    /// The runs, by their last numbers. They do not overlap.
    runs: BTreeMap<Seq, Run>,
    /// The place of the newest checkpoint.
    through: Seq,
    /// The end of the store when that checkpoint was read.
    end: Option<Position>,
    /// The results reflect all notices of erasures up to this number.
    erasures_known: Seq,
}

/// A range of numbers in which the handler has succeeded for all matches.
pub(super) struct Run {
    pub(super) first: Seq,
    /// The events that it has returned for the last number. It has returned none for the others.
    pub(super) returned: Arc<[OwnedDraft]>,
}

impl Results {
    pub(super) fn add(&mut self, first: Seq, last: Seq, returned: Arc<[OwnedDraft]>) {
        self.runs.insert(last, Run { first, returned });
    }

    /// Removes the result of an event that has a run of its own, and returns its events.
    pub(super) fn take(&mut self, seq: Seq) -> Option<Vec<OwnedDraft>> {
        self.runs.remove(&seq).map(|run| run.returned.to_vec())
    }

    /// Takes back the result of an event, so that the handler gets it again.
    pub(super) fn reject(&mut self, cause: Seq) {
        if let Some(Run { first, .. }) = self.runs.remove(&cause)
            && first < cause
        {
            self.add(first, cause.previous(), Arc::default());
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

    /// Takes back the returned events whose cause was erased since, because they may have a copy of its payload.
    pub(super) async fn drop_erased(&mut self, store: &mut impl Store, end: Position) -> Result<(), Failure> {
        let causes = self.runs.iter().filter(|(_, run)| !run.returned.is_empty());
        let causes = Vec::from_iter(causes.map(|(cause, _)| *cause));
        if !causes.is_empty() {
            let erased = match erased_between(store, self.erasures_known, end).await {
                Err(Failure { cause: Cause::MissingEvents, .. }) => BTreeSet::from_iter(causes.clone()),
                erased => erased?,
            };
            for cause in causes.into_iter().filter(|cause| erased.contains(cause)) {
                self.reject(cause);
            }
        }
        self.erasures_known = end.seq();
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

/// Returns the events that the notices after a number name.
pub(super) async fn erased_between(
    store: &mut impl Store,
    after: Seq,
    end: Position,
) -> Result<BTreeSet<Seq>, Failure> {
    // A search that goes forwards would replace the page that Python keeps for its handler.
    let mut search = Search { is_backwards: true, ..Search::between(notices(), after, end) };
    let mut erased = BTreeSet::new();
    loop {
        let page = store.search(&search).await?;
        erased.extend(page.events().filter_map(|notice| numbers_in_notice(&notice)).flatten());
        if !page.has_more {
            return Ok(erased);
        }
        search.before = Some(last_of(&page)?);
    }
}
