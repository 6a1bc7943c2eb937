//! The steps of a decision on a server. A fold sees only stored events, because a client cannot know their numbers.
//!
//! A caller keeps the turns of this process until its call ends. The next caller then finds its events in the cache,
//! and can often use its fresh answer instead of sending a request.

use std::ops::Range;
use std::sync::atomic::Ordering;

use strandline_core::Seq;
use strandline_core::remote::DecisionProgress;
use strandline_core::storage::decide::{Caller, Seen};
use strandline_core::storage::{CallId, OwnedDraft, Position};
use strandline_core::store::{Append, Request, StoreAnswer};

use super::turns::SharedTurn;
use super::{Remote, numbers};
use crate::event_store::error::StoreError;
use crate::journal::decide::member::Member;
use crate::journal::decide::running::{Waits, is_in_rule};
use crate::journal::decide::sets::StateSet;
use crate::journal::decide::states::State;
use crate::journal::decide::steps::{Offer, Steps, run};
use crate::journal::error::DecideError;

impl Remote {
    pub(in crate::event_store) async fn decide_on<T: StateSet, E: From<StoreError>>(
        &self,
        states: T,
        rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
        waits: Waits,
    ) -> Result<Range<Seq>, E> {
        self.check_open()?;
        let mut members = Vec::new();
        let shape = states.flatten(self.id, &mut members);
        let takes_turns = !is_in_rule();
        let mut decision = RemoteDecision::begin(self, members, takes_turns, waits).await;
        run::<T, _, E>(&mut decision, shape, rule).await
    }

    pub(in crate::event_store) async fn read_state<S: Clone + Send + Sync + 'static>(
        &self,
        state: State<S>,
        waits: Waits,
    ) -> Result<(S, Position), StoreError> {
        self.check_open()?;
        let member = Member::new(state, self.id);
        let takes_turns = member.is_shared && !is_in_rule();
        let mut decision = RemoteDecision::begin(self, vec![member], takes_turns, waits).await;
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

struct RemoteDecision<'a> {
    remote: &'a Remote,
    /// Declared before the turn, so that the next caller can fold without a clone.
    members: Vec<Member>,
    turn: SharedTurn<'a>,
    /// The name of the turn on the server. `None` if the caller takes no turns.
    turn_id: Option<CallId>,
    progress: DecisionProgress,
    waits: Waits,
    /// How long the caller has waited for its turn, until its first request.
    waited_ms: u64,
    /// Whether the last answer has ended early, or was a refusal.
    is_behind: bool,
    /// Whether the states could not be loaded. That error needs no confirmation.
    has_failed: bool,
}

impl<'a> RemoteDecision<'a> {
    /// Waits for the turns of this process, and fetches the cached states.
    async fn begin(remote: &'a Remote, members: Vec<Member>, takes_turns: bool, waits: Waits) -> Self {
        let progress = DecisionProgress::new(remote.next_number.load(Ordering::SeqCst));
        let mut caller = Caller::default();
        if takes_turns {
            for member in &members {
                caller.add(member.state.query());
            }
        }
        let mut turn = remote.turns.of_caller(&*remote.link, caller);
        let arrived_ms = remote.link.now().as_millis();
        let waited_ms = || remote.link.now().as_millis().saturating_sub(arrived_ms);
        turn.take(|| remote.is_waiting_in_vain(waited_ms())).await;

        let turn_id = takes_turns.then(|| remote.new_id());
        let mut decision = Self {
            remote,
            members,
            turn,
            turn_id,
            progress,
            waits,
            waited_ms: waited_ms(),
            is_behind: false,
            has_failed: false,
        };
        decision.fetch(|_| true);
        decision
    }

    /// Takes each cached value that is acceptable, and otherwise the initial one.
    fn fetch(&mut self, is_acceptable: fn(&Seen) -> bool) {
        for member in &mut self.members {
            member.state.release();
            let fetched = member.state.fetch_if(&|seen| Ok(Some(seen).filter(is_acceptable)));
            member.seen = fetched.expect("the check returns no error");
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

    /// Sends one request for all states, and folds its answer. Returns `None` if the server has refused the cached
    /// states, so that they start again from their initial values.
    async fn ask(
        &mut self,
        append: Option<Append>,
        freshness: Freshness,
    ) -> Result<Option<Asked>, StoreError> {
        let reads = self.members.iter().map(|member| member.seen.next_read(member.state.query().clone()));
        let is_fresh = freshness == Freshness::Needed;
        // A fresh read means that the rule has nothing to append, so it ends the turn. Other reads leave it alone.
        let ends_turn = is_fresh && self.progress.end_turn();
        let turn = if append.is_some() || ends_turn { self.turn_id } else { None };
        let request = Request { append, turn, is_fresh, ..Request::reading(reads.collect()) };

        self.turn.prolong();
        let number = self.remote.new_number();
        let waited_ms = std::mem::take(&mut self.waited_ms);
        let unanswered = match self.remote.send_after(waited_ms, request, self.waits).await {
            Ok(answer) => return self.fold(answer, number).map(Some),
            Err(unanswered) => unanswered,
        };

        let are_cold = self.states().all(|seen| seen.is_cold());
        let starts_again = match unanswered.certain_cause() {
            Some(cause) => self.progress.discards_states(cause, are_cold),
            None => false,
        };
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
            Err(StoreError::of_decision(DecideError::Contended))
        } else {
            Ok(())
        }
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
        let needs_read = self.is_behind || !DecisionProgress::are_aligned(self.states());
        if needs_read && let Err(error) = self.catch_up(Freshness::Optional).await {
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
        let count = drafts.len();
        let append = match Append::new(self.remote.new_id(), drafts) {
            Ok(append) => append,
            Err(error) => return Ok(Offer::Refused(StoreError::invalid(error))),
        };
        match self.ask(Some(append), Freshness::Optional).await? {
            Some(Asked { answer, .. }) if answer.stored.is_some() => {
                numbers(&answer, count).map(Offer::Stored)
            }
            _ => Ok(Offer::Outdated),
        }
    }

    async fn settle(&mut self) -> Result<Option<Position>, StoreError> {
        if self.has_failed {
            return Ok(Some(self.position()));
        }
        if self.progress.are_fresh(self.states()) {
            if self.progress.end_turn() {
                self.end_turn().await;
            }
            return Ok(Some(self.position()));
        }
        let has_changed = self.catch_up(Freshness::Needed).await?;
        Ok(if has_changed { None } else { Some(self.position()) })
    }

    async fn note_defeat(&mut self) -> Result<(), StoreError> {
        self.check_defeats()
    }
}
