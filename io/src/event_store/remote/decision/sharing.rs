//! The steps by which a decision shares its request with the other calls on its entity.
//!
//! 1. In its turn, a caller turns its states into the guesses of the group that is open. If that fails, it sends the
//!    group and waits for its end, because its own append would defeat it. It then continues on stored states.
//! 2. It runs its rule, joins that group or begins one, and passes the turn on.
//! 3. When no further member can be expected, a member takes the turn again, and sends the group.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use strandline_core::remote::{Group, MemberOutcome, Proposal};
use strandline_core::storage::OwnedDraft;

use super::RemoteDecision;
use crate::event_store::error::StoreError;
use crate::event_store::remote::gathering::{Ended, Gathering, Joining};
use crate::event_store::remote::lines::{Arrival, News, Place};

/// A group, and how many of its events a rule sees.
pub(super) struct Basis {
    gathering: Arc<Gathering>,
    events: usize,
}

impl<'a> RemoteDecision<'a> {
    pub(super) fn sharing_place(&self) -> Option<&Place<'a>> {
        self.place.as_ref().filter(|_| !self.is_alone && self.progress.may_share())
    }

    /// Takes the turn if it was passed on. Returns the group whose guesses the states now are, unless they are stored ones.
    pub(super) async fn find_group(&mut self) -> Option<Basis> {
        loop {
            if self.has_passed {
                self.take_turn().await;
            }
            let place = self.place.as_ref()?;
            let caller = place.number;
            let Arrival { mut groups, kept_turn } = place.arrive();
            let news = place.news();
            if kept_turn.is_some() {
                self.turn_id = kept_turn;
                self.progress.keep_turn();
            }
            // A group that has just ended can have changed the cache, also during this turn.
            self.fetch(|_| true);
            // The request of a group folds its states without their turns.
            if let Some(news) = news.filter(|_| groups.iter().all(|group| !group.is_sent())) {
                self.fold_news(&news);
            }

            let gathering = groups.pop()?;
            let may_join = groups.is_empty() && self.sharing_place().is_some();
            if may_join && let Some(events) = gathering.guess(&mut self.members, &*self.remote.link) {
                return Some(Basis { gathering, events });
            }
            self.members.iter_mut().for_each(|member| member.state.release());
            self.send_group(&gathering, caller).await;
            self.check_lost_time();
            self.has_passed |= self.place.is_none();
        }
    }

    /// Begins a group after a rule has run on stored states, if other calls may join it.
    pub(super) fn begin_group(&self) -> Option<Basis> {
        let entity = self.sharing_place()?.busy_entity()?;
        let gathering = Gathering::new(entity, self.states().next()?, self.remote.link.now());
        Some(Basis { gathering, events: 0 })
    }

    /// Adds the answer of the rule to a group, and returns its outcome.
    pub(super) async fn share(
        &mut self,
        basis: Basis,
        drafts: Vec<OwnedDraft>,
    ) -> Result<MemberOutcome, StoreError> {
        let place = self.place.as_ref().expect("only a call in a line finds a group");
        let caller = place.number;
        let proposal = Proposal {
            basis: basis.events,
            events: drafts.len(),
            bytes: Group::bytes_of(&drafts),
            is_fresh: self.progress.are_fresh(self.states()),
        };
        let kept_turn = self.turn_id.filter(|_| self.progress.end_turn());
        let joining = Joining { proposal, drafts, members: &mut self.members, kept_turn, waits: self.waits };
        self.has_passed = true;
        let seat = match basis.gathering.join(caller, joining, self.remote.link.now()) {
            Ok(seat) => seat,
            Err(outcome) => {
                if kept_turn.is_some() {
                    self.progress.keep_turn();
                }
                if outcome == MemberOutcome::Again {
                    self.progress.note_conflict(true);
                }
                self.is_alone |= outcome == MemberOutcome::Alone;
                return Ok(outcome);
            }
        };
        place.announce(&seat.gathering);

        let ended = self.await_end(&seat.gathering, caller).await;
        let outcome = seat.outcome(ended.end);
        match &ended.answer {
            Ok(is_fresh) if outcome == MemberOutcome::Again => self.progress.note_conflict(*is_fresh),
            Err(unanswered) if outcome == MemberOutcome::Failed => return Err(unanswered.clone().into()),
            _ => {}
        }
        self.is_behind = ended.has_more;
        self.is_alone |= outcome == MemberOutcome::Alone;
        Ok(outcome)
    }

    /// Waits as a member, and sends the group if that is due.
    async fn await_end<'g>(&mut self, gathering: &'g Arc<Gathering>, caller: u64) -> &'g Ended {
        let remote = self.remote;
        if gathering.is_open() && !remote.lines.is_complete(gathering) {
            self.turn.pass();
            // The turn keeps this caller from sending the group while another one runs its rule.
            let due = async {
                gathering.due(remote).await;
                let waited_ms = || remote.link.now().since(self.arrived_at);
                self.turn.take(|| remote.is_waiting_in_vain(waited_ms())).await;
            };
            let ended = gathering.end_or(caller, self.waits, &*remote.link, pin!(due)).await;
            if let Some(ended) = ended {
                return ended;
            }
        }
        self.send_group(gathering, caller).await
    }

    /// Sends a group, unless another caller has done that, and waits for its end.
    async fn send_group<'g>(&mut self, gathering: &'g Arc<Gathering>, caller: u64) -> &'g Ended {
        gathering.start(self.remote, self.turn_id, self.waits);
        self.turn.prolong();
        let ended = gathering.end_or(caller, self.waits, &*self.remote.link, pin!(pending())).await;
        ended.expect("only the request ends this wait")
    }

    fn fold_news(&mut self, news: &News) {
        for member in &mut self.members {
            match news.fold_into(member, || self.turn.prolong()) {
                Ok(has_more) => self.is_behind |= has_more,
                // The state starts again, and its load gets the error.
                Err(_) => return self.fetch(|_| true),
            }
        }
    }
}
