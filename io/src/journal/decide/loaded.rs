//! Loads events, lets a rule decide, and appends its events unless the loaded ones have changed.

use std::ops::{Deref, Range};

use strandline_core::decide::Caller;
use strandline_core::{
    Condition, ConditionError, OwnedDraft, Position, Query, ReadError, Scope, SelectionCursor, Seq, Timestamp,
};

use super::host::{CallerTurn, LoadingHost, Locked, Performed, Wait, perform};
use crate::journal::append::batch_range;
use crate::journal::error::AppendError;
use crate::journal::read::record_iter::OwnedEvent;
use crate::journal::read::selection::start_after;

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

/// Runs [`EventJournal::decide`](crate::EventJournal::decide) on any host.
///
/// The rule sees only durable events, so a turn that covers the load can last for a whole sync. Therefore the first
/// attempt takes turns only for its append. After a conflict, the next attempt takes them before it loads, but only for
/// the entities that this caller or another writer changes.
///
/// # Errors
/// Returns the errors of that call.
pub async fn decide<E: From<AppendError>>(
    host: &impl LoadingHost,
    scope: Scope,
    mut rule: impl FnMut(&Loaded) -> Result<Vec<OwnedDraft>, E>,
) -> Result<Range<Seq>, E> {
    let (query, after) = scope.into_parts();
    let position = match after {
        Some(saved) => host.own_position(saved).await.map_err(AppendError::from)?,
        None => Position::START,
    };
    let mut loaded = Loaded { events: Vec::new(), position };
    let mut turn = CallerTurn::new(host);

    loop {
        sync_matches(&mut turn, &query).await?;
        load(host, query.clone(), &mut loaded).await?;
        loaded.position = host.saved_position(loaded.position).await;
        let new = rule(&loaded)?;
        let last_seen = loaded.position.seq();
        if new.is_empty() {
            return Ok(batch_range(last_seen, 0));
        }

        match append(&mut turn, Condition::unmatched(query.clone(), last_seen), &new).await {
            // Try again after a conflict with a new event. A conflict with the event 0 is returned instead. It would
            // repeat forever, because no condition can state that this event was read.
            Err(AppendError::Conflict { seq }) if seq > last_seen => {}
            appended => return Ok(batch_range(appended?, new.len())),
        }
    }
}

/// Waits until the matching events that the rule must see are durable.
async fn sync_matches(turn: &mut CallerTurn<'_, impl LoadingHost>, query: &Query) -> Result<(), AppendError> {
    loop {
        let sync = turn.perform(|journal, caller| {
            journal.core.check_decision()?;
            // A caller with a turn also waits for unwritten events, because the previous caller has ended its turn as
            // soon as its events were accepted.
            let unwritten =
                if caller.has_asked() { journal.core.sync_unwritten_matches(query) } else { None };
            let commit = unwritten.or_else(|| journal.core.sync_matches(query));
            journal.wait = commit.map(Wait::Durable);
            Ok::<_, AppendError>(())
        });

        let Performed { result, waited } = sync.await?;
        result?;
        // If the events of other writers were rolled back, this caller has not failed, and looks again.
        if waited.is_ok() {
            return Ok(());
        }
    }
}

/// Adds the durable events that are not loaded yet.
async fn load(host: &impl LoadingHost, query: Query, loaded: &mut Loaded) -> Result<(), AppendError> {
    let (selected, _) = host.lock(|journal| {
        let view = journal.core.view();
        let mut cursor = SelectionCursor::new(query, view);
        // This call has already checked the digest, or has added it.
        start_after(&mut cursor, loaded.position.with_digest(None), journal.history)?;
        loaded.position = cursor.position(journal.history);
        Ok::<_, ReadError>((cursor, view.is_indexed()))
    })?;

    let (cursor, is_indexed) = selected?;
    // The condition needs the index too, even if there is nothing to read.
    if !is_indexed {
        host.ensure_index().await?;
    }
    Ok(host.read_all(cursor, &mut loaded.events).await?)
}

/// Offers the events, ends the turn, and waits for the outcome. Returns the last number.
async fn append(
    turn: &mut CallerTurn<'_, impl LoadingHost>,
    condition: Condition,
    drafts: &[OwnedDraft],
) -> Result<Seq, AppendError> {
    let host = turn.host;
    // The condition searches only the events since the load, so it holds the lock briefly. But while the rule ran, the
    // index of these events may have moved into a file.
    let searched = host.search_files(&condition).await?;
    let condition = searched.condition.as_ref().unwrap_or(&condition);
    let step = |journal: &mut Locked<'_>, caller: &mut Caller| {
        offer(journal, caller, host.timestamp(), condition, drafts)
    };

    // If no other caller has a turn, offer the events at once, without finding out which entities they change.
    let caller = &mut turn.caller;
    let alone = perform(host, |journal| {
        // `take` also records how long the load and the rule took, so that a slow caller gets a longer turn.
        let is_alone = journal.turns.is_idle() && journal.turns.take(caller, journal.now).is_ok();
        is_alone.then(|| journal.offer(caller, step))
    });
    let Performed { result, waited } = alone.await?;
    if !matches!(result, Some(Ok(_))) {
        // From now on, take the turns of the queried entities that these events change, also for the next load.
        caller.add_changed(condition.query(), drafts);
    }

    match result {
        None | Some(Err(AppendError::Full { .. })) => {
            let Performed { result, waited } = turn.offer(drafts, step).await?;
            waited.and(result)
        }
        Some(result) => waited.and(result),
    }
}

/// Appends the events if the condition holds, and requests the wait after which the caller may act on the result.
fn offer(
    journal: &mut Locked<'_>,
    caller: &mut Caller,
    time: Timestamp,
    condition: &Condition,
    drafts: &[OwnedDraft],
) -> Result<Seq, AppendError> {
    let appended = journal.core.append_tagged_if(time, condition, drafts.iter().map(OwnedDraft::parts));
    journal.wait = match &appended {
        Ok(accepted) => Some(Wait::Acknowledged(accepted.commit)),
        // The next load finds the conflicting event only if it is durable.
        Err(ConditionError::Pending { commit, .. }) => Some(Wait::Durable(*commit)),
        Err(_) => None,
    };

    let result = appended.map(|accepted| accepted.seq).map_err(AppendError::of_condition);
    if let Err(AppendError::Conflict { .. }) = result {
        journal.core.add_contested(caller, condition.query(), condition.after());
    }
    result
}
