//! The steps by which a decision shares its request with the other calls on its entity.
//!
//! 1. In its turn, a caller turns its states into the guesses of the group that is open. If that fails, it sends the
//!    group, because its own append would defeat it, and then continues on stored states.
//! 2. It runs its rule, joins that group or begins one, and passes the turn on.
//! 3. When no further member can be expected, a member takes the turns of all states, and sends the group.

use std::future::pending;
use std::pin::pin;
use std::sync::Arc;

use strandline_core::remote::{Group, MemberOutcome, Proposal};
use strandline_core::storage::OwnedDraft;

use super::RemoteDecision;
use crate::event_store::error::StoreError;
use crate::event_store::remote::gathering::{Ended, Gathering, Joining};
use crate::event_store::remote::lines::{News, Place};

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
            let mut groups = place.unsent_groups();
            if let Some(news) = place.news() {
                self.fold_news(&news);
            }

            let gathering = groups.pop()?;
            let may_join = groups.is_empty() && self.sharing_place().is_some();
            if may_join && let Some(events) = gathering.guess(&mut self.members, &*self.remote.link) {
                return Some(Basis { gathering, events });
            }
            self.fetch(|_| true);
            self.send_group(&gathering, caller).await;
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
        match &ended.news {
            Ok(news) if outcome == MemberOutcome::Again => self.progress.note_conflict(news.is_fresh),
            Err(unanswered) if outcome == MemberOutcome::Failed => return Err(unanswered.clone().into()),
            _ => {}
        }
        self.is_alone |= outcome == MemberOutcome::Alone;
        Ok(outcome)
    }

    /// Waits as a member, and sends the group if that is due.
    async fn await_end<'g>(&mut self, gathering: &'g Arc<Gathering>, caller: u64) -> &'g Ended {
        let remote = self.remote;
        if gathering.is_open() && !remote.lines.is_complete(gathering) {
            self.turn.pass();
            if let Some(ended) = gathering.end_or(caller, &*remote.link, pin!(gathering.due(remote))).await {
                return ended;
            }
        }
        self.send_group(gathering, caller).await
    }

    /// Sends a group in the turns of all its states, unless another caller is faster. Folds the answer in these turns too,
    /// so that the next rule starts from it.
    async fn send_group<'g>(&mut self, gathering: &'g Arc<Gathering>, caller: u64) -> &'g Ended {
        let remote = self.remote;
        gathering.for_each_query(|query| self.turn.add(query));
        let waited_ms = || remote.link.now().since(self.arrived_at);
        let turn = self.turn.take(|| remote.is_waiting_in_vain(waited_ms()));
        let ended = gathering.end_or(caller, &*remote.link, pin!(turn)).await;
        if let Some(ended) = ended {
            self.turn.pass();
            self.has_passed = true;
            return ended;
        }

        let is_sender = gathering.start(remote, self.turn_id, self.waits);
        self.turn.prolong();
        let ended = gathering.end_or(caller, &*remote.link, pin!(pending())).await;
        let ended = ended.expect("only the request ends this wait");

        if is_sender && ended.kept_turn.is_some() {
            self.turn_id = ended.kept_turn;
            self.progress.keep_turn();
        }
        if let Ok(news) = &ended.news {
            self.fetch(|_| true);
            self.fold_news(news);
            self.place.iter().for_each(|place| place.share(news));
        }
        self.check_lost_time();
        ended
    }

    /// Continues each fetched state for which an answer has the next page.
    fn fold_news(&mut self, news: &News) {
        for member in &mut self.members {
            let wanted = member.seen.next_read(member.state.query().clone());
            let Some((_, page)) = news.pages.iter().find(|(read, _)| *read == wanted) else { continue };
            let seen = member.seen.with_page(page, news.is_fresh, news.number);
            if !seen.is_ahead_of(&member.seen) {
                continue;
            }
            member.seen = seen;
            member.unseen.clone_from(&page.frames);
            self.is_behind |= page.has_more;
            if member.fold(|| self.turn.prolong()).is_err() {
                // The state starts again, and its load gets the error.
                return self.fetch(|_| true);
            }
        }
    }
}
