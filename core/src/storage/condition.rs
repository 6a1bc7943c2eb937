//! The condition of an append: optimistic concurrency for the events that match a query.

use bytes::Bytes;

use crate::base::CommitId;
use crate::storage::index::{IndexNeed, Search};
use crate::storage::{AppendError, Filter, OPEN_END, Query, SelectionEnd, Trims};
use crate::{EventFraming, ReadError, Seq, View};

/// The condition that no event which matches a filter or a query came after a number.
///
/// Read the events of an entity, decide, and append with the number up to which you have read. The append
/// fails if another writer has changed the entity meanwhile. Events that do not match cause no conflict.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    query: Query,
    after: Seq,
    /// The end of the events that were searched in advance, and the last match among them.
    searched: (Seq, Option<Seq>),
}

/// Why a [`Condition`] does not hold, or cannot be checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Unmet {
    /// A matching event came after the number.
    #[error("event {seq} has changed what the condition covers; read the events again, and decide again")]
    Conflict {
        /// A matching event.
        seq: Seq,
    },
    /// Some events after the number were trimmed or lost, and one of them may have matched.
    #[error(
        "the condition cannot be checked, because events up to {through} were trimmed or lost; rebuild your state from another source, and pass {through} or a later number"
    )]
    Unknown {
        /// The last of these events.
        through: Seq,
    },
    /// No event has the number.
    #[error(
        "the condition starts after the last event, which is {last}; its number comes from another journal or from before a restore, so read the events again"
    )]
    PastEnd {
        /// The number of the last written event.
        last: Seq,
    },
    /// The journal has lost its newest events, and no operator has accepted that. No reader can have seen them.
    #[error("the condition cannot be checked: {}", ReadError::Unaccepted { from: *from })]
    Unaccepted {
        /// The first lost number, which a new event may have by now.
        from: Seq,
    },
}

/// Why [`Journal::append_if`](crate::Journal::append_if) has accepted nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConditionError {
    /// The journal would also refuse the events without a condition.
    #[error(transparent)]
    Append(#[from] AppendError),
    /// The condition does not hold, or cannot be checked. The event of a conflict is durable.
    #[error(transparent)]
    Unmet(#[from] Unmet),
    /// An event that is not durable yet contradicts the condition. Report the conflict when its commit is
    /// durable, which the journal has requested. If the commit is rolled back, report that.
    #[error(
        "event {seq} will change what the condition covers; wait for its commit, and read the events again"
    )]
    Pending {
        /// The matching event.
        seq: Seq,
        /// The commit after which the event is durable.
        commit: CommitId,
    },
}

impl Condition {
    /// Requires that no event after the number `after` matches `filter`. With 0, no event may match at all.
    #[must_use]
    pub const fn unchanged(filter: Filter, after: Seq) -> Self {
        Self::unmatched(Query::of(filter), after)
    }

    /// Requires that no event after the number `after` matches `query`. With 0, no event may match at all.
    #[must_use]
    pub const fn unmatched(query: Query, after: Seq) -> Self {
        Self { query, after, searched: (Seq::ZERO, None) }
    }

    /// The events that the condition covers.
    #[must_use]
    pub const fn query(&self) -> &Query {
        &self.query
    }

    /// The last number that the writer has seen.
    #[must_use]
    pub const fn after(&self) -> Seq {
        self.after
    }

    /// The first number that the condition covers. A journal can begin with event 0.
    fn first(&self) -> Seq {
        if self.after == Seq::ZERO { Seq::ZERO } else { self.after.next() }
    }

    /// Searches the sealed segments of a journal, which no longer change. The result is a condition for that journal
    /// whose [`check`](Self::check) searches only the later events. `None` if that would save nothing.
    /// Keep `sealed` until that check, so that the journal keeps the index of the later events in memory.
    ///
    /// `serve` does what the search needs, or returns `None` if this thread must not wait for that.
    ///
    /// # Errors
    /// Returns a need that was declined, or an index to rebuild. The caller must then start again.
    pub fn searched_in(
        &self,
        sealed: &View<EventFraming>,
        serve: impl FnMut(IndexNeed) -> Option<Bytes>,
    ) -> Result<Option<Self>, IndexNeed> {
        let end = sealed.written_end();
        let (searched_end, earlier) = self.searched;
        let mut left = self.first().max(sealed.first()).max(searched_end)..end;
        if left.is_empty() || !sealed.is_indexed() {
            return Ok(None);
        }

        let found = Search::collect(sealed, (&self.query).into(), &mut left, SelectionEnd::Newest, 1, serve)?;
        Ok(Some(Self { searched: (end, found.first().copied().or(earlier)), ..self.clone() }))
    }

    /// Checks the condition against the written events of a journal. Events without an index count as unknown.
    ///
    /// # Errors
    /// Returns the reason if the condition does not hold, or cannot be checked.
    pub fn check(&self, events: &View<EventFraming>) -> Result<(), Unmet> {
        let from = self.first().max(events.origin());
        let end = events.written_end();
        if let Err(ReadError::Unaccepted { from }) = events.check_files(Seq::ZERO..OPEN_END, Trims::Reported)
        {
            return Err(Unmet::Unaccepted { from });
        }
        if self.after > end.previous() {
            return Err(Unmet::PastEnd { last: end.previous() });
        }

        let mut checked = events.segments().rev().take_while(|segment| segment.end() > from);
        if !events.is_indexed()
            && let Some(segment) = checked.find(|segment| !segment.is_empty() && !segment.is_indexed())
        {
            return Err(Unmet::Unknown { through: segment.end().previous() });
        }
        let (searched_end, found) = self.searched;
        if events.needs_index_file(from.max(searched_end)) {
            return Err(Unmet::Unknown { through: end.previous() });
        }

        let later = events.matching(&self.query, from.max(searched_end), end).next_back();
        if let Some(seq) = later.or(found.filter(|seq| *seq >= events.first())) {
            debug_assert!(seq >= self.first(), "an event that the writer has seen is no conflict");
            return Err(Unmet::Conflict { seq });
        }
        if let Some(gone) = events.unknown(from..end).last() {
            return Err(Unmet::Unknown { through: gone.end.previous() });
        }
        Ok(())
    }
}
