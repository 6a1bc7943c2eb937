//! Loads events, lets a rule decide, and appends its events unless the loaded ones have changed.

use std::ops::{Deref, Range};

use strandline_core::decide::Caller;
use strandline_core::{Condition, ConditionError, OwnedDraft, Position, Query, Scope, Seq};

use super::host::{CallerTurn, Host as _, Locked, Performed, Wait, perform};
use super::running::{Running, Waits, as_rule};
use crate::journal::EventJournal;
use crate::journal::append::batch_range;
use crate::journal::error::AppendError;
use crate::journal::read::record_iter::OwnedEvent;

/// The events of a [selection](crate::StoreSelection::load), or a batch of a [feed](crate::StoreFeed). It dereferences to
/// a slice.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub(crate) events: Vec<OwnedEvent>,
    pub(crate) position: Position,
}

impl Loaded {
    /// Returns the position up to which no matching event is missing. Save it with a state that you compute from
    /// these events, and pass it to [`Query::after`]. It does not cover the events that you append later.
    #[must_use]
    pub const fn position(&self) -> Position {
        self.position
    }
}

impl Deref for Loaded {
    type Target = [OwnedEvent];

    fn deref(&self) -> &[OwnedEvent] {
        &self.events
    }
}

impl<'a> IntoIterator for &'a Loaded {
    type Item = &'a OwnedEvent;
    type IntoIter = std::slice::Iter<'a, OwnedEvent>;

    fn into_iter(self) -> Self::IntoIter {
        self.events.iter()
    }
}

/// Runs [`EventJournal::decide`].
///
/// The rule sees only durable events, so a turn that covers the load can last for a whole sync. Therefore the first
/// attempt takes turns only for its append. After a conflict, the next attempt takes them before it loads, but only for
/// the entities that this caller or another writer changes.
pub(super) async fn decide<E: From<AppendError>>(
    journal: &EventJournal,
    waits: Waits,
    scope: Scope,
    mut rule: impl FnMut(&Loaded) -> Result<Vec<OwnedDraft>, E>,
) -> Result<Range<Seq>, E> {
    let host = Running::unchecked(journal, waits);
    let (query, after) = scope.into_parts();
    let loaded = Loaded { events: Vec::new(), position: after.unwrap_or(Position::START) };
    let mut decision = LoadedDecision { turn: CallerTurn::new(&host), query, loaded, is_indexed: false };

    loop {
        decision.load().await.map_err(|error| journal.shared().unless_forked(error))?;
        let new = as_rule(|| rule(&decision.loaded))?;
        let last_seen = decision.loaded.position.seq();
        if new.is_empty() {
            return Ok(batch_range(last_seen, 0));
        }

        match decision.append(&new).await {
            // Try again after a conflict with a new event. A conflict with the event 0 is returned instead. It would
            // repeat forever, because no condition can state that this event was read.
            Err(AppendError::Conflict { seq }) if seq > last_seen => {}
            appended => return Ok(batch_range(appended?, new.len())),
        }
    }
}

/// The state of a decision between its attempts.
struct LoadedDecision<'a> {
    turn: CallerTurn<'a, Running<'a>>,
    query: Query,
    loaded: Loaded,
    /// Whether the journal had an index before the last load.
    is_indexed: bool,
}

impl LoadedDecision<'_> {
    /// Waits until the matching events that the rule must see are durable.
    async fn sync_matches(&mut self) -> Result<(), AppendError> {
        let mut sync = |journal: &mut Locked<'_>, caller: &mut Caller| {
            journal.core.check_local_write()?;
            // A caller with a turn also waits for unwritten events, because the previous caller has ended its turn as
            // soon as its events were accepted.
            let unwritten =
                if caller.has_asked() { journal.core.sync_unwritten_matches(&self.query) } else { None };
            let commit = unwritten.or_else(|| journal.core.sync_matches(&self.query));
            journal.wait = commit.map(Wait::Durable);
            self.is_indexed = journal.core.view().is_indexed();
            Ok::<_, AppendError>(())
        };

        loop {
            let Performed { result, waited } = self.turn.perform(&mut sync).await?;
            result?;
            // If the events of other writers were rolled back, this caller has not failed, and looks again.
            if waited.is_ok() {
                return Ok(());
            }
        }
    }

    /// Adds the events that are not loaded yet.
    async fn load(&mut self) -> Result<(), AppendError> {
        self.sync_matches().await?;
        let Running { journal, waits } = *self.turn.host;
        if waits == Waits::AsTask && !self.is_indexed {
            journal.ensure_index_async().await?;
        }

        let selection = journal.matching(self.query.clone().after(self.loaded.position));
        self.loaded.position = selection.position();
        let events = &mut self.loaded.events;
        match waits {
            Waits::AsThread => {
                for event in selection {
                    events.push(event?);
                }
            }
            Waits::AsTask => events.extend(journal.collect_async(selection).await?),
        }
        Ok(())
    }

    /// Offers the events, ends the turn, and waits for the outcome. Returns the last number.
    async fn append(&mut self, drafts: &[OwnedDraft]) -> Result<Seq, AppendError> {
        let host = self.turn.host;
        let query = &self.query;
        let last_seen = self.loaded.position.seq();
        if !self.is_indexed {
            host.ensure_index().await?;
        }

        // The condition searches only the events since the load, so it holds the lock briefly.
        let condition = Condition::unmatched(query.clone(), last_seen);
        // While the rule ran, the index of these events may have moved into a file. Search that without the lock.
        let has_index_in_files = host.journal.shared().index_memory.is_some();
        let to_search = has_index_in_files.then_some(&condition);
        let searched = match host.waits {
            Waits::AsThread => host.journal.search_sealed(to_search)?,
            Waits::AsTask => host.journal.search_sealed_async(to_search).await?,
        };
        let condition = searched.condition.as_ref().unwrap_or(&condition);

        let offer = |journal: &mut Locked<'_>, caller: &mut Caller| {
            let parts = drafts.iter().map(OwnedDraft::parts);
            let appended = journal.core.append_tagged_if(host.timestamp(), condition, parts);
            journal.wait = match &appended {
                Ok(accepted) => Some(Wait::Acknowledged(accepted.commit)),
                // The next load finds the conflicting event only if it is durable.
                Err(ConditionError::Pending { commit, .. }) => Some(Wait::Durable(*commit)),
                Err(_) => None,
            };

            let result = appended.map(|accepted| accepted.seq).map_err(AppendError::of_condition);
            match result {
                Err(AppendError::Full { .. }) => journal.wait_for_next_commit(),
                _ => journal.turns.leave(caller, journal.now),
            }
            if let Err(AppendError::Conflict { .. }) = result {
                journal.core.add_contested(caller, query, last_seen);
            }
            result
        };

        // If no other caller has a turn, offer the events at once, without finding out which entities they change.
        let caller = &mut self.turn.caller;
        let alone = perform(host, |journal| {
            // `take` also records how long the load and the rule took, so that a slow caller gets a longer turn.
            let is_alone = journal.turns.is_idle() && journal.turns.take(caller, journal.now).is_ok();
            if is_alone { Some(offer(journal, caller)) } else { None }
        });
        let Performed { result, waited } = alone.await?;
        let is_accepted = matches!(result, Some(Ok(_)));
        if !is_accepted {
            // From now on, take the turns of the queried entities that these events change, also for the next load.
            caller.add_changed(query, drafts);
        }
        match result {
            None | Some(Err(AppendError::Full { .. })) => caller.will_append(drafts),
            Some(result) => return waited.and(result),
        }

        // Wait for the turns of these entities, and repeat the offer until the journal has room.
        loop {
            let Performed { result, waited } = self.turn.perform(offer).await?;
            if !matches!(result, Err(AppendError::Full { .. })) {
                return waited.and(result);
            }
        }
    }
}
