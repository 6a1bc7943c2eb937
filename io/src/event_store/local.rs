//! A store in a directory that this process has open.

use std::fmt::Display;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};

use strandline_core::Seq;
use strandline_core::remote::check_store;
use strandline_core::storage::{Condition, HistoryId, OwnedDraft, Scope};
use strandline_core::store::named::LockId;
use strandline_core::store::{LookedUp, Place, Request, StoreAnswer, check_own_tags};

use super::error::StoreError;
use crate::bus::EventBus;
use crate::clock::random_seed;
use crate::directory::files::membership::{check_no_node, store_id_of};
use crate::journal::EventJournal;
use crate::journal::decide::running::Waits;
use crate::journal::decide::sets::StateSet;
use crate::journal::error::DecideError;

pub(super) struct Local {
    pub(super) journal: EventJournal,
    /// The bus to which the journal belongs.
    bus: Option<EventBus>,
    /// A closed journal can still be read, but its events may be outdated.
    is_closed: AtomicBool,
    /// The reason to refuse calls, if the directory is that of a node.
    node_refusal: Option<String>,
}

/// The error of a rule or of the store, while a decision passes through the journal.
struct DecisionError<E>(E);

impl<E: From<StoreError>> From<DecideError> for DecisionError<E> {
    fn from(error: DecideError) -> Self {
        Self(StoreError::of_decision(error).into())
    }
}

impl Local {
    pub(super) fn new(journal: EventJournal, bus: Option<EventBus>) -> Arc<Self> {
        // A node can have attached to the journal since it was opened.
        let node_refusal = check_no_node(&**journal.shared().performer.disk()).err();
        Arc::new(Self { journal, bus, is_closed: AtomicBool::new(false), node_refusal })
    }

    pub(super) fn expect(&self, store: HistoryId) -> Result<(), StoreError> {
        let performer = &self.journal.shared().performer;
        let found = store_id_of(&**performer.disk(), performer.journal());
        let path = performer.disk().location().unwrap_or_default();
        let Err(mut failure) = check_store(store, found) else { return Ok(()) };
        if self.journal.durable_end() == Seq::new(1) {
            let remedy = "This store is empty, so opening has probably created it; delete it before you restore a backup here";
            failure.message = format!("{}. {remedy}", failure.message);
        }
        Err(failure.at(&path.display()).into())
    }

    /// Returns a number that all stores on this opening of the journal share.
    pub(super) fn lock(&self) -> LockId {
        static OF_PROCESS: LazyLock<u64> = LazyLock::new(random_seed);
        // The children of one process share its seed.
        let process = *OF_PROCESS ^ u64::from(std::process::id()) << 32;
        LockId::exclusive(process.wrapping_add(self.journal.shared().id))
    }

    /// Returns the journal, unless a cluster decides on its events.
    fn own_journal(&self) -> Result<&EventJournal, StoreError> {
        match &self.node_refusal {
            Some(message) => Err(StoreError::Locked { message: message.clone() }),
            None => Ok(&self.journal),
        }
    }

    pub(super) fn open_journal(&self) -> Result<&EventJournal, StoreError> {
        if self.is_closed.load(Ordering::Relaxed) { Err(StoreError::Closed) } else { self.own_journal() }
    }

    pub(super) fn append(
        &self,
        unmatched: Option<Scope>,
        events: &[OwnedDraft],
    ) -> Result<Range<Seq>, StoreError> {
        self.admit(events)?;
        let condition = unmatched.map(|scope| self.condition(scope)).transpose()?;
        self.journal.append_tagged(condition.as_ref(), events).map_err(StoreError::of_append)
    }

    pub(super) async fn append_async(
        &self,
        unmatched: Option<Scope>,
        events: &[OwnedDraft],
    ) -> Result<Range<Seq>, StoreError> {
        self.admit(events)?;
        let condition = match unmatched.map(Scope::into_parts) {
            Some((query, Some(position))) => {
                // With the journal's own position, making the condition reads no event.
                let own = self.journal.shared().own_position_async(position).await;
                Some(self.condition(query.after(own.map_err(StoreError::of_read)?))?)
            }
            Some((query, None)) => Some(self.condition(query.into())?),
            None => None,
        };
        self.journal.append_tagged_async(condition.as_ref(), events).await.map_err(StoreError::of_append)
    }

    /// Checks what the journal does not check itself.
    fn admit(&self, events: &[OwnedDraft]) -> Result<(), StoreError> {
        self.open_journal()?;
        check_own_tags(events).map_err(StoreError::invalid)
    }

    fn condition(&self, unmatched: Scope) -> Result<Condition, StoreError> {
        let (query, position) = unmatched.into_parts();
        let after = match position {
            Some(position) => self.journal.resume(position).map_err(StoreError::of_read)?,
            None => Seq::ZERO,
        };
        Ok(Condition::unmatched(query, after))
    }

    pub(super) async fn read(&self, request: Request, waits: Waits) -> Result<StoreAnswer, StoreError> {
        let journal = self.open_journal()?;
        let found = match waits {
            Waits::AsThread => journal.look_up(Place::Directory, &request, None)?,
            Waits::AsTask => journal.look_up_async(Place::Directory, &Arc::new(request), None).await?,
        };
        match found {
            LookedUp::Answer(answer) => Ok(answer),
            LookedUp::Unmatched(_) => unreachable!("the request has no append"),
        }
    }

    pub(super) fn decide_on<T: StateSet, E: From<StoreError>>(
        &self,
        states: T,
        mut rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        let decided = self.own_journal()?.decide_on(states, |values| checked(rule(values)));
        decided.map_err(|DecisionError(error)| error)
    }

    pub(super) async fn decide_on_async<T: StateSet, E: From<StoreError>>(
        &self,
        states: T,
        mut rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
    ) -> Result<Range<Seq>, E> {
        let journal = self.own_journal()?;
        let decided = journal.decide_on_async(states, |values| checked(rule(values))).await;
        decided.map_err(|DecisionError(error)| error)
    }

    pub(super) fn close(&self) -> Result<(), StoreError> {
        self.is_closed.store(true, Ordering::Relaxed);
        match &self.bus {
            Some(bus) => bus.close().map_err(not_closed),
            None => self.journal.close().map_err(not_closed),
        }
    }

    pub(super) async fn close_async(&self) -> Result<(), StoreError> {
        self.is_closed.store(true, Ordering::Relaxed);
        match &self.bus {
            Some(bus) => bus.close_async().await.map_err(not_closed),
            None => self.journal.close_async().await.map_err(not_closed),
        }
    }
}

/// Refuses the events of a rule that a server would refuse too.
fn checked<E: From<StoreError>>(
    answer: Result<Vec<OwnedDraft>, E>,
) -> Result<Vec<OwnedDraft>, DecisionError<E>> {
    let events = answer.map_err(DecisionError)?;
    check_own_tags(&events).map_err(|error| DecisionError(StoreError::invalid(error).into()))?;
    Ok(events)
}

fn not_closed(error: impl Display) -> StoreError {
    StoreError::Storage { message: error.to_string() }
}
