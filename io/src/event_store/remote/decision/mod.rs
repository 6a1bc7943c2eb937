//! The steps of a decision on a server.
//!
//! A caller keeps the turns of this process during its requests. The next caller then finds its events in the cache,
//! and can often use its fresh answer instead of sending a request. If other calls are waiting, the caller
//! [shares](sharing) its request with them.

mod sharing;

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::remote::{DecisionProgress, GroupEnd, MemberOutcome};
use strandline_core::storage::decide::{Caller, Seen};
use strandline_core::storage::{CallId, OwnedDraft, Position};
use strandline_core::store::{Append, Request, StoreAnswer};

use super::lines::{News, Place};
use super::turns::SharedTurn;
use super::{Remote, numbers};
use crate::event_store::error::StoreError;
use crate::journal::decide::member::Member;
use crate::journal::decide::running::{Waits, is_in_rule};
use crate::journal::decide::sets::StateSet;
use crate::journal::decide::states::State;
use crate::journal::decide::steps::{Offer, Steps, run};
use crate::journal::error::DecideError;
use sharing::Basis;

impl Remote {
    pub(in crate::event_store) async fn decide_on<T: StateSet, E: From<StoreError>>(
        self: &Arc<Self>,
        states: T,
        rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
        waits: Waits,
    ) -> Result<Range<Seq>, E> {
        self.check_open()?;
        let mut members = Vec::new();
        let shape = states.flatten(self.id, &mut members);
        let role = if is_in_rule() { Role::Unordered } else { Role::Decider };
        let mut decision = RemoteDecision::begin(self, members, role, waits).await;
        run::<T, _, E>(&mut decision, shape, rule).await
    }

    pub(in crate::event_store) async fn read_state<S: Clone + Send + Sync + 'static>(
        self: &Arc<Self>,
        state: State<S>,
        waits: Waits,
    ) -> Result<(S, Position), StoreError> {
        self.check_open()?;
        let member = Member::new(state, self.id);
        let role = if member.is_shared && !is_in_rule() { Role::Reader } else { Role::Unordered };
        let mut decision = RemoteDecision::begin(self, vec![member], role, waits).await;
        if !decision.progress.are_fresh(decision.states()) {
            decision.catch_up(Freshness::Needed).await?;
        }
        Ok((decision.members[0].value::<S>().clone(), decision.position()))
    }
}

/// Whether a read must reflect the events of all nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Freshness {
    Needed,
    /// An append will check the states.
    Optional,
}

/// How a call gets along with the others of its handle.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    /// It takes turns, and can join a group.
    Decider,
    /// It only takes turns.
    Reader,
    Unordered,
}

struct RemoteDecision<'a> {
    remote: &'a Arc<Remote>,
    /// Declared before the turn, so that the next caller can fold without a clone.
    members: Vec<Member>,
    /// The group on whose guesses the rule runs.
    basis: Option<Basis>,
    turn: SharedTurn<'a>,
    /// `None` if the call neither joins a group, nor waits for one.
    place: Option<Place<'a>>,
    /// The name of the turn on the server. `None` if the caller takes no turns.
    turn_id: Option<CallId>,
    progress: DecisionProgress,
    waits: Waits,
    arrived_at: Monotonic,
    /// Whether the call joins no group, and reads for no other call.
    is_alone: bool,
    /// Whether the call has left its turn and its values to a group.
    has_passed: bool,
    /// Whether the last answer has ended early, or was a refusal.
    is_behind: bool,
    /// Whether the states could not be loaded. That error needs no confirmation.
    has_failed: bool,
}

impl<'a> RemoteDecision<'a> {
    /// Waits for the turns of this process, and fetches the cached states.
    async fn begin(remote: &'a Arc<Remote>, members: Vec<Member>, role: Role, waits: Waits) -> Self {
        let progress = DecisionProgress::new(remote.next_number.load(Ordering::SeqCst));
        let takes_turns = role != Role::Unordered;
        let mut caller = Caller::default();
        if takes_turns {
            for member in &members {
                caller.add(member.state.query());
            }
        }
        let enter = || remote.lines.enter(remote.new_number(), caller.entities(), &members);
        let place = (role == Role::Decider).then(enter);

        let mut decision = Self {
            remote,
            members,
            basis: None,
            turn: remote.turns.of_caller(&*remote.link, caller),
            place,
            turn_id: takes_turns.then(|| remote.new_id()),
            progress,
            waits,
            arrived_at: remote.link.now(),
            is_alone: false,
            has_passed: false,
            is_behind: false,
            has_failed: false,
        };
        decision.take_turn().await;
        decision
    }

    /// Waits for the turns of this process, and fetches the cached states.
    async fn take_turn(&mut self) {
        let remote = self.remote;
        let waited_ms = || remote.link.now().since(self.arrived_at);
        self.turn.take(|| remote.is_waiting_in_vain(waited_ms())).await;
        self.check_lost_time();
        self.has_passed = false;
        self.fetch(|_| true);
    }

    /// Leaves the lines during an outage, because the request of a group would outlast the rest of this call's timeout.
    fn check_lost_time(&mut self) {
        let waited_ms = self.remote.link.now().since(self.arrived_at);
        self.place.take_if(|_| self.remote.has_lost_time(waited_ms));
    }

    /// Takes each cached value that is acceptable, and otherwise the initial one.
    fn fetch(&mut self, is_acceptable: fn(&Seen) -> bool) {
        for member in &mut self.members {
            member.fetch_served(is_acceptable);
        }
    }

    fn states(&self) -> impl Iterator<Item = Seen> {
        self.members.iter().map(|member| member.seen)
    }

    fn position(&self) -> Position {
        self.members.first().map_or(Position::START, |member| member.seen.served_position())
    }

    /// Reads until all states have all events. Returns whether a value has changed.
    async fn catch_up(&mut self, freshness: Freshness) -> Result<bool, StoreError> {
        let mut has_changed = false;
        loop {
            match self.ask(None, freshness).await? {
                Some(asked) => has_changed |= asked.has_changed,
                None => has_changed = true,
            }
            if !self.is_behind {
                return Ok(has_changed);
            }
            self.check_defeats()?;
        }
    }

    /// Sends one request for all states, and folds its answer. Returns `None` after a refusal that another request
    /// can avoid: with the initial values in the place of the cached states, or without the reads of other calls.
    async fn ask(
        &mut self,
        append: Option<Append>,
        freshness: Freshness,
    ) -> Result<Option<Asked>, StoreError> {
        let own = self.members.iter().map(|member| member.seen.next_read(member.state.query().clone()));
        let mut reads: Vec<_> = own.collect();
        let is_fresh = freshness == Freshness::Needed;
        let is_load = append.is_none() && !is_fresh;
        let is_shared =
            is_load && self.sharing_place().is_some_and(|place| place.add_reads_of_others(&mut reads));
        let shared_reads = is_shared.then(|| reads.clone());

        // A fresh read means that the rule has nothing to append, so it ends the turn. Other reads leave it alone.
        let ends_turn = is_fresh && self.progress.end_turn();
        let turn = if append.is_some() || ends_turn { self.turn_id } else { None };
        let request = Request { append, turn, is_fresh, ..Request::reading(reads) };

        self.turn.prolong();
        let number = self.remote.new_number();
        let waited_ms = self.remote.link.now().since(self.arrived_at);
        let unanswered = match self.remote.send_after(waited_ms, request, self.waits).await {
            Ok(mut answer) => {
                if let Some((place, reads)) = self.place.as_ref().zip(shared_reads) {
                    let pages = reads.into_iter().zip(answer.pages.clone()).collect();
                    place.share(&Arc::new(News { pages, is_fresh: answer.is_fresh, number }));
                }
                answer.pages.truncate(self.members.len());
                return self.fold(answer, number).map(Some);
            }
            Err(unanswered) => unanswered,
        };
        let is_refused = GroupEnd::of_failure(unanswered.certain_cause()) == GroupEnd::Refused;
        if is_refused && is_shared {
            self.is_alone = true;
            self.is_behind = true;
            return Ok(None);
        }

        let are_cold = self.states().all(|seen| seen.is_cold());
        let cause = unanswered.certain_cause();
        let starts_again = cause.is_some_and(|cause| self.progress.discards_states(cause, are_cold));
        if !starts_again {
            return Err(unanswered.into());
        }
        self.fetch(Seen::is_cold);
        self.is_behind = true;
        Ok(None)
    }

    fn fold(&mut self, mut answer: StoreAnswer, number: u64) -> Result<Asked, StoreError> {
        self.progress.note(&answer);
        self.is_behind = answer.pages.iter().any(|page| page.has_more);
        let has_changed = answer.pages.iter().any(|page| !page.frames.is_empty());
        for (member, page) in self.members.iter_mut().zip(std::mem::take(&mut answer.pages)) {
            member.seen = member.seen.with_page(&page, answer.is_fresh, number);
            member.unseen = page.frames;
            match member.fold(|| self.turn.prolong()) {
                Err(error) if answer.stored.is_none() => return Err(StoreError::of_decision(error)),
                // The error must not hide that the events are stored. The next call on this state gets it.
                _ => {}
            }
        }
        Ok(Asked { answer, has_changed })
    }

    /// Lets the next caller of another process in. If this fails, the turn expires.
    async fn end_turn(&self) {
        let request = Request { turn: self.turn_id, is_fresh: false, ..Request::reading(Vec::new()) };
        _ = self.remote.send(request, self.waits).await;
    }

    fn check_defeats(&self) -> Result<(), StoreError> {
        if self.progress.is_defeated() {
            return Err(StoreError::of_decision(DecideError::Contended));
        }
        Ok(())
    }
}

/// An answer whose pages are folded.
struct Asked {
    answer: StoreAnswer,
    has_changed: bool,
}

impl Steps for RemoteDecision<'_> {
    type Error = StoreError;

    fn members(&self) -> &[Member] {
        &self.members
    }

    async fn prepare(&mut self) -> Result<(), StoreError> {
        self.basis = self.find_group().await;
        let needs_read = self.is_behind || !DecisionProgress::are_aligned(self.states());
        if self.basis.is_none()
            && needs_read
            && let Err(error) = self.catch_up(Freshness::Optional).await
        {
            self.has_failed = true;
            return Err(error);
        }
        // A rule can block, so it gets a turn of the usual length.
        self.turn.renew();
        Ok(())
    }

    /// The values stay, because the answer to the append continues them.
    fn end_rule(&mut self) {}

    async fn offer(&mut self, drafts: Vec<OwnedDraft>) -> Result<Offer<StoreError>, StoreError> {
        if self.members.is_empty() {
            return self.remote.append_unchecked(&drafts, self.waits).await.map(Offer::Stored);
        }
        if let Some(basis) = self.basis.take().or_else(|| self.begin_group()) {
            if let Err(error) = Append::check(&drafts) {
                self.basis = Some(basis);
                return Ok(Offer::Refused(StoreError::invalid(error)));
            }
            return match self.share(basis, drafts).await? {
                MemberOutcome::Stored(numbers) => Ok(Offer::Stored(numbers)),
                _ => Ok(Offer::Outdated),
            };
        }

        let count = drafts.len();
        let append = match Append::new(self.remote.new_id(), drafts) {
            Ok(append) => append,
            Err(error) => return Ok(Offer::Refused(StoreError::invalid(error))),
        };
        match self.ask(Some(append), Freshness::Optional).await? {
            Some(Asked { answer, .. }) if answer.stored.is_some() => {
                numbers(&answer, count).map(Offer::Stored)
            }
            Some(_) => Ok(Offer::Outdated),
            None => {
                // The states were discarded. Until a load replaces them, the cache would bring them back.
                self.catch_up(Freshness::Optional).await?;
                Ok(Offer::Outdated)
            }
        }
    }

    async fn settle(&mut self) -> Result<Option<Position>, StoreError> {
        if self.has_failed {
            return Ok(Some(self.position()));
        }
        let is_fresh = self.progress.are_fresh(self.states());
        let basis = self.basis.take().or_else(|| if is_fresh { None } else { self.begin_group() });
        let is_confirmed = match basis {
            Some(basis) => self.share(basis, Vec::new()).await? == MemberOutcome::Confirmed,
            None => is_fresh || !self.catch_up(Freshness::Needed).await?,
        };
        if !is_confirmed {
            return Ok(None);
        }

        if self.progress.end_turn() {
            self.end_turn().await;
        }
        Ok(Some(self.position()))
    }

    async fn note_defeat(&mut self) -> Result<(), StoreError> {
        self.check_defeats()
    }
}
