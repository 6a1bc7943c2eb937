//! Lets decisions on one entity share an append. Rust uses this on a server, and Python on a directory too.
//!
//! Each rule runs on a *guess*: the stored states, plus the events of the earlier members. The events of all members
//! become one atomic batch, under the condition that none of their stored states has changed. So either each rule has
//! seen exactly the events before its own, or nothing is stored.
//!
//! For example, two calls want the last seat. The first rule returns an event. The second rule sees it, and refuses. If
//! the append then fails, the seat may still be free. So even a refusal waits for the end of its group.

use core::ops::Range;

use crate::Seq;
use crate::storage::OwnedDraft;
use crate::store::{Cause, StoreAnswer};

/// The limit for the events of a group. Only a first member can exceed it, so a large batch fails no other call. It
/// fits the batch of a cluster, and even in Base64 the body that nginx accepts by default.
const BYTES_MAX: usize = 640 << 10;

/// One attempt for several decisions.
#[derive(Debug)]
pub struct Group {
    /// Whether the request concerns more than one call.
    is_shared: bool,
    is_closed: bool,
    members: usize,
    events: usize,
    bytes: usize,
}

/// The answer of a rule. A refusal has no events.
#[derive(Clone, Copy, Debug)]
pub struct Proposal {
    /// How many of the group's events were in the guess on which the rule has run.
    pub basis: usize,
    /// The number of its own events.
    pub events: usize,
    /// Their size, from [`Group::bytes_of`].
    pub bytes: usize,
    /// Whether its stored states have all events that were acknowledged before the call began.
    pub is_fresh: bool,
}

/// The place of a member's events among those of its group.
#[derive(Clone, Copy, Debug)]
pub struct Share {
    first: usize,
    events: usize,
}

/// The result of a group's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupEnd {
    /// The batch is stored, and begins with this number.
    Stored(Seq),
    /// The group has no events, and a fresh read has found its states current.
    Current,
    /// A state has changed, so nothing is stored.
    Outdated,
    /// Nothing is stored, for a reason that may concern only the events or the states of one call.
    Refused,
    /// The store has failed. The batch may be stored.
    Failed,
}

/// What becomes of a call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberOutcome {
    /// Its events have these numbers.
    Stored(Range<Seq>),
    /// It has no events, and its answer counts.
    Confirmed,
    /// Its answer is void, and its rule runs again.
    Again,
    /// The same, but it joins no further group.
    Alone,
    /// It fails with the error of the request.
    Failed,
}

impl GroupEnd {
    /// Returns the end of a group whose request has this answer.
    #[must_use]
    pub fn of_answer(answer: &StoreAnswer) -> Self {
        let has_news = answer.pages.iter().any(|page| page.has_more || !page.frames.is_empty());
        match answer.stored {
            Some(first) => Self::Stored(first),
            None if has_news || answer.conflict.is_some() => Self::Outdated,
            None => Self::Current,
        }
    }

    /// Returns the end of a group whose request has failed. The cause is `None` if its events may be stored.
    #[must_use]
    pub const fn of_failure(certain_cause: Option<Cause>) -> Self {
        match certain_cause {
            None | Some(Cause::Temporary | Cause::Storage | Cause::Foreign | Cause::Untrusted) => {
                Self::Failed
            }
            Some(_) => Self::Refused,
        }
    }
}

impl Group {
    /// The most members.
    pub const MEMBERS_MAX: usize = 256;

    /// Begins a group. Unless it is shared, it has one call, which gets every error of its request.
    #[must_use]
    pub const fn new(is_shared: bool) -> Self {
        Self { is_shared, is_closed: false, members: 0, events: 0, bytes: 0 }
    }

    /// Returns an upper limit for the stored size of some events.
    #[must_use]
    pub fn bytes_of(events: &[OwnedDraft]) -> usize {
        let bytes_of = |event: &OwnedDraft| {
            let event = event.as_draft();
            let tags = event.tags.iter().count();
            64 + event.event_type.len() + event.source.len() + event.payload.len() + 256 * tags
        };
        events.iter().map(bytes_of).sum()
    }

    /// Whether a further rule should run on the guess.
    #[must_use]
    pub const fn is_open(&self) -> bool {
        !self.is_closed && self.members < Self::MEMBERS_MAX && self.bytes <= BYTES_MAX
    }

    /// Whether events of this size fit.
    #[must_use]
    pub const fn has_room(&self, bytes: usize) -> bool {
        self.events == 0 || self.bytes.saturating_add(bytes) <= BYTES_MAX
    }

    /// Whether an answer without events would count at once, because it depends on no guess.
    #[must_use]
    pub const fn is_final(&self, is_fresh: bool) -> bool {
        self.events == 0 && is_fresh
    }

    /// Adds the answer of a rule. The caller then adds its events and the conditions of its states to the request.
    ///
    /// # Errors
    /// Returns the outcome of a call that does not become a member.
    pub const fn join(&mut self, proposal: Proposal) -> Result<Share, MemberOutcome> {
        // A slow rule can lose its turn to another member, or to the request.
        if self.is_closed || proposal.basis != self.events {
            return Err(MemberOutcome::Again);
        }
        if proposal.events == 0 && self.is_final(proposal.is_fresh) {
            return Err(MemberOutcome::Confirmed);
        }
        if !self.has_room(proposal.bytes) {
            return Err(MemberOutcome::Alone);
        }

        let share = Share { first: self.events, events: proposal.events };
        self.members += 1;
        self.events = self.events.saturating_add(proposal.events);
        self.bytes = self.bytes.saturating_add(proposal.bytes);
        Ok(share)
    }

    /// Accepts no further member, because the request is sent, or because the guess may be wrong.
    pub const fn close(&mut self) {
        self.is_closed = true;
    }

    /// Returns what the end of the group means for one member.
    #[must_use]
    pub fn outcome(&self, share: Share, end: GroupEnd) -> MemberOutcome {
        let has_events = share.events > 0;
        match end {
            GroupEnd::Stored(first) if has_events => {
                let start = first.get().saturating_add(share.first as u64);
                let end = start.saturating_add(share.events as u64);
                MemberOutcome::Stored(Seq::new(start)..Seq::new(end))
            }
            GroupEnd::Stored(_) => MemberOutcome::Confirmed,
            GroupEnd::Current => {
                assert!(self.events == 0, "a read confirms no guess");
                MemberOutcome::Confirmed
            }
            GroupEnd::Outdated => MemberOutcome::Again,
            // Running the rule again could store its events twice.
            GroupEnd::Failed if has_events => MemberOutcome::Failed,
            GroupEnd::Failed | GroupEnd::Refused if self.is_shared => MemberOutcome::Alone,
            GroupEnd::Failed | GroupEnd::Refused => MemberOutcome::Failed,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn proposal(basis: usize, events: usize) -> Proposal {
        Proposal { basis, events, bytes: 100 * events, is_fresh: true }
    }

    #[test]
    fn only_a_rule_that_has_seen_all_events_of_an_unsent_group_joins_it() {
        let mut group = Group::new(true);
        assert_eq!(group.join(proposal(0, 0)).unwrap_err(), MemberOutcome::Confirmed);
        group.join(Proposal { is_fresh: false, ..proposal(0, 0) }).unwrap();
        group.join(proposal(0, 2)).unwrap();
        for events in [0, 1] {
            assert_eq!(group.join(proposal(0, events)).unwrap_err(), MemberOutcome::Again);
        }
        group.join(proposal(2, 0)).unwrap();
        group.close();
        assert_eq!(group.join(proposal(2, 1)).unwrap_err(), MemberOutcome::Again);
    }

    #[test]
    fn only_the_first_events_may_exceed_the_limit() {
        let large = |basis| Proposal { bytes: BYTES_MAX + 1, ..proposal(basis, 1) };
        let mut group = Group::new(true);
        group.join(large(0)).unwrap();
        assert!(!group.is_open());

        let mut group = Group::new(true);
        group.join(proposal(0, 1)).unwrap();
        assert_eq!(group.join(large(1)).unwrap_err(), MemberOutcome::Alone);
        assert!(group.is_open());
    }

    #[test]
    fn events_may_fill_a_group_exactly_and_a_refusal_still_joins_it() {
        let mut group = Group::new(true);
        group.join(proposal(0, 1)).unwrap();
        group.join(Proposal { bytes: BYTES_MAX - 100, ..proposal(1, 1) }).unwrap();
        assert!(group.is_open() && !group.has_room(1));
        group.join(proposal(2, 0)).unwrap();
    }

    #[test]
    fn a_group_is_open_until_it_is_closed_or_has_the_most_members() {
        let mut closed = Group::new(true);
        closed.close();
        assert!(!closed.is_open());

        let mut full = Group::new(true);
        for basis in 0..Group::MEMBERS_MAX {
            assert!(full.is_open());
            full.join(proposal(basis, 1)).unwrap();
        }
        assert!(!full.is_open());
    }

    #[test]
    fn the_size_of_events_with_the_longest_tags_is_estimated_slightly_too_high() {
        let plain = OwnedDraft::new("t".repeat(100), "s".repeat(200), [0; 400]);
        let events = [plain.clone(), plain.tagged(["a", "b", "c"].map(|tag| tag.repeat(255)))];
        let stored: usize = events.iter().map(|event| event.check().unwrap()).sum();
        assert!((stored..stored + 100).contains(&Group::bytes_of(&events)));
    }

    #[test]
    fn each_end_has_one_outcome_for_a_member_with_events_and_one_for_a_refusal() {
        use MemberOutcome::{Again, Alone, Confirmed, Failed, Stored};
        let mut group = Group::new(true);
        let [_, refusal, second] =
            [proposal(0, 2), proposal(2, 0), proposal(2, 3)].map(|proposal| group.join(proposal).unwrap());
        for (end, expected) in [
            (GroupEnd::Stored(Seq::new(10)), [Stored(Seq::new(12)..Seq::new(15)), Confirmed]),
            (GroupEnd::Outdated, [Again, Again]),
            (GroupEnd::of_failure(Some(Cause::TooLong)), [Alone, Alone]),
            (GroupEnd::of_failure(Some(Cause::Temporary)), [Failed, Alone]),
            (GroupEnd::of_failure(None), [Failed, Alone]),
        ] {
            assert_eq!([second, refusal].map(|share| group.outcome(share, end)), expected, "{end:?}");
        }

        let mut single = Group::new(false);
        let share = single.join(proposal(0, 1)).unwrap();
        assert_eq!(single.outcome(share, GroupEnd::Refused), Failed);
    }
}
