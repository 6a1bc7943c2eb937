//! Loads events, lets a rule decide, and appends its events unless the loaded ones have changed.

use std::ops::{Deref, Range};

use strandline_core::decide::Caller;
use strandline_core::{Condition, ConditionError, OwnedDraft, Position, Query, Scope, Seq};

use super::host::{Host as _, Locked, Turn, Wait, perform};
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
/// It sees only durable events, so its turn can last for a whole sync. Therefore its first attempt needs a turn only
/// for the moment of the append, and it never takes the turn of an entity that no writer changes.
pub(super) async fn decide<E: From<AppendError>>(
    (journal, waits): (&EventJournal, Waits),
    scope: Scope,
    mut rule: impl FnMut(&Loaded) -> Result<Vec<OwnedDraft>, E>,
) -> Result<Range<Seq>, E> {
    let (host, (query, after)) = (Running::unchecked(journal, waits), scope.into_parts());
    let loaded = Loaded { events: Vec::new(), position: after.unwrap_or(Position::START) };
    let mut decision = Decision { turn: Turn::new(&host), query, loaded, is_indexed: false };
    loop {
        decision.load().await.map_err(|error| journal.shared().unless_forked(error))?;
        let (new, last_seen) = (as_rule(|| rule(&decision.loaded))?, decision.loaded.position.seq());
        if new.is_empty() {
            return Ok(batch_range(last_seen, 0));
        }
        match decision.append(&new).await {
            // No condition can state that the event 0 was read, so a conflict with that event would repeat for ever.
            Err(AppendError::Conflict { seq }) if seq > last_seen => {}
            appended => return Ok(batch_range(appended?, new.len())),
        }
    }
}

/// The state of a decision between its attempts.
struct Decision<'a> {
    turn: Turn<'a, Running<'a>>,
    query: Query,
    loaded: Loaded,
    /// Whether the journal had an index before the last load.
    is_indexed: bool,
}

impl Decision<'_> {
    /// Adds the events that are not loaded yet.
    async fn load(&mut self) -> Result<(), AppendError> {
        let mut sync = |journal: &mut Locked<'_>, caller: &mut Caller| {
            journal.core.check_local_write()?;
            // The previous turn has ended before its events were written.
            let unwritten = caller.has_asked().then(|| journal.core.sync_unwritten_matches(&self.query));
            let commit = unwritten.flatten().or_else(|| journal.core.sync_matches(&self.query));
            journal.wait = commit.map(Wait::Durable);
            self.is_indexed = journal.core.view().is_indexed();
            Ok::<_, AppendError>(())
        };
        loop {
            let (allowed, synced) = self.turn.perform(&mut sync).await?;
            allowed?;
            // The rollback of other writers is not a failure of this one.
            if synced.is_ok() {
                break;
            }
        }
        let Running { journal, waits } = *self.turn.host;
        if waits == Waits::AsTask && !self.is_indexed {
            journal.ensure_index_async().await?;
        }
        let mut selection = journal.matching(self.query.clone().after(self.loaded.position));
        self.loaded.position = selection.position();
        let events = &mut self.loaded.events;
        match waits {
            Waits::AsThread => selection.try_for_each(|event| event.map(|event| events.push(event)))?,
            Waits::AsTask => events.extend(journal.collect_async(selection).await?),
        }
        Ok(())
    }

    /// Offers the events, ends the turn, and waits for the outcome. Returns the last number.
    async fn append(&mut self, drafts: &[OwnedDraft]) -> Result<Seq, AppendError> {
        let (host, query, last_seen) = (self.turn.host, &self.query, self.loaded.position.seq());
        if !self.is_indexed {
            host.ensure_index().await?;
        }
        // The condition searches only the events since the load, so it holds the lock briefly.
        let condition = Condition::unmatched(query.clone(), last_seen);
        // Their index may have moved into a file while the rule ran.
        let to_search = host.journal.shared().index_memory.is_some().then_some(&condition);
        let searched = match host.waits {
            Waits::AsThread => host.journal.search_sealed(to_search)?,
            Waits::AsTask => host.journal.search_sealed_async(to_search).await?,
        };
        let condition = searched.condition.as_ref().unwrap_or(&condition);
        let offer = |journal: &mut Locked<'_>, caller: &mut Caller| {
            let parts = drafts.iter().map(OwnedDraft::parts);
            let (result, wait) = match journal.core.append_tagged_if(host.timestamp(), condition, parts) {
                Ok(accepted) => (Ok(accepted.seq), Some(Wait::Acknowledged(accepted.commit))),
                Err(error @ ConditionError::Pending { commit, .. }) => {
                    (Err(AppendError::of_condition(error)), Some(Wait::Durable(commit)))
                }
                Err(error) => (Err(AppendError::of_condition(error)), None),
            };
            journal.wait = wait;
            match result {
                Err(AppendError::Full { .. }) => journal.wait_for_next_commit(),
                _ => journal.turns.leave(caller, journal.now),
            }
            if let Err(AppendError::Conflict { .. }) = result {
                journal.core.add_contested(caller, query, last_seen);
            }
            result
        };
        // While no other caller has a turn, the entities of the new events do not matter.
        let caller = &mut self.turn.caller;
        let alone = perform(host, |journal| {
            // Asking also measures the rule, so that the next turn of a slow one lasts long enough.
            let is_alone = journal.turns.is_idle() && journal.turns.take(caller, journal.now).is_ok();
            is_alone.then(|| offer(journal, caller))
        });
        let alone = alone.await?;
        if !matches!(alone, (Some(Ok(_)), _)) {
            caller.add_changed(query, drafts);
        }
        match alone {
            (None | Some(Err(AppendError::Full { .. })), _) => caller.will_append(drafts),
            (Some(result), waited) => return waited.and(result),
        }
        loop {
            match self.turn.perform(offer).await? {
                (Err(AppendError::Full { .. }), _) => {}
                (result, waited) => return waited.and(result),
            }
        }
    }
}
