//! The steps of a decision on the states of a journal. [`strandline_core::decide`] has the rules that make them safe.

use std::ops::Range;

use strandline_core::decide::{Caller, Defeats, Retry, Seen};
use strandline_core::{EventFraming, Framing as _, OwnedDraft, Position, Seq};

use super::host::{Host, Turn, Wait, perform};
use super::member::{Member, Needs};
use super::sets::StateSet;
use super::states::State;
use super::steps::{Offer, Steps, run};
use crate::journal::append::batch_range;
use crate::journal::error::{AppendError, DecideError};

/// Runs [`EventJournal::decide_on`](crate::EventJournal::decide_on) on any host.
///
/// # Errors
/// Returns the errors of that call.
pub async fn decide_on<T: StateSet, E: From<DecideError>>(
    host: &impl Host,
    states: T,
    rule: impl FnMut(T::Values<'_>) -> Result<Vec<OwnedDraft>, E>,
) -> Result<Range<Seq>, E> {
    let (decision, shape) = Decision::new(host, states);
    run::<T, _, E>(decision, shape, rule).await
}

/// Runs [`EventJournal::read_state`](crate::EventJournal::read_state) on any host.
///
/// # Errors
/// Returns the errors of that call.
pub async fn read_state<S: Clone + Send + Sync + 'static>(
    host: &impl Host,
    state: State<S>,
) -> Result<(S, Position), DecideError> {
    let (mut decision, ()) = Decision::new(host, state);
    // A read covers all events that were accepted before it. It folds only written ones, which no full disk discards.
    let query = decision.members[0].state.query();
    let wait = perform(host, |journal| {
        journal.wait = journal.core.last_unwritten_commit(query).map(Wait::Acknowledged);
    });
    _ = wait.await?;
    loop {
        let value = decision.update(Purpose::Read).await.map(|()| decision.members[0].value::<S>().clone());
        decision.release();
        // A decision may have folded unwritten events into the cached value.
        // A request to sync an unwritten event would postpone the syncs that other callers wait for.
        if decision.confirm(Until::Acknowledged).await?.is_some()
            && let Some(position) = decision.confirm(Until::Durable).await?
        {
            return Ok((value?, position));
        }
    }
}

/// Why a caller needs its states.
#[derive(Clone, Copy)]
enum Purpose {
    Decide,
    Read,
}

/// How long an answer waits for the events in its states.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Until {
    Acknowledged,
    Durable,
}

struct Decision<'a, H: Host> {
    members: Vec<Member>,
    turn: Turn<'a, H>,
    /// The state with the newest event on which the answer of this attempt depends.
    basis: Seen,
    defeats: Defeats,
}

impl<H: Host> Steps for Decision<'_, H> {
    type Error = DecideError;

    fn members(&self) -> &[Member] {
        &self.members
    }

    async fn prepare(&mut self) -> Result<(), DecideError> {
        self.update(Purpose::Decide).await
    }

    fn end_rule(&mut self) {
        self.release();
    }

    async fn offer(&mut self, drafts: Vec<OwnedDraft>) -> Result<Offer<DecideError>, DecideError> {
        self.append(&drafts).await
    }

    async fn settle(&mut self) -> Result<Option<Position>, DecideError> {
        self.confirm(Until::Acknowledged).await
    }

    async fn note_defeat(&mut self) -> Result<(), DecideError> {
        let note = perform(self.turn.host, |journal| {
            match self.defeats.note(journal.core.last_commit()) {
                Retry::Now => {}
                Retry::AfterCommit => journal.wait_for_next_commit(),
                Retry::Never => return Err(DecideError::Contended),
            }
            Ok(())
        });
        note.await?.0
    }
}

impl<'a, H: Host> Decision<'a, H> {
    fn new<T: StateSet>(host: &'a H, states: T) -> (Self, T::Shape) {
        let (mut members, mut turn) = (Vec::new(), Turn::new(host));
        let shape = states.flatten(host.id(), &mut members);
        members.iter().for_each(|member| turn.caller.add(member.state.query()));
        (Self { members, turn, basis: Seen::after(Position::START), defeats: Defeats::default() }, shape)
    }

    /// Takes the turns, and brings all states to the same moment.
    async fn update(&mut self, purpose: Purpose) -> Result<(), DecideError> {
        self.basis = Seen::after(Position::START);
        let written_end = self.preload().await?;
        let needs = match purpose {
            Purpose::Decide => Needs::Accepted,
            Purpose::Read => Needs::WrittenBefore(written_end),
        };
        loop {
            let look = self.turn.perform(|journal, caller| {
                if needs == Needs::Accepted && journal.core.is_closing() {
                    return Err(DecideError::Append(AppendError::Closed));
                }
                if needs == Needs::Accepted {
                    journal.core.check_local_write().map_err(AppendError::from)?;
                }
                self.members.iter_mut().try_for_each(|it| it.look(journal, needs))?;
                if self.members.iter().any(Member::has_long_fold) {
                    journal.turns.prolong(caller, journal.now);
                }
                Ok(())
            });
            look.await?.0?;
            if !self.members.iter().any(|member| member.is_behind) {
                self.basis = self.members.iter().map(|member| member.seen).fold(self.basis, Seen::newest);
                return self.fold().await;
            }
            // New events have already left the memory. The caller keeps its turn, or that would happen again.
            self.release();
            if needs == Needs::Accepted {
                self.note_defeat().await?;
            }
            for member in &mut self.members {
                load(&mut self.turn, member, &mut self.basis).await?;
            }
        }
    }

    async fn fold(&mut self) -> Result<(), DecideError> {
        let is_prolonged = self.members.iter().any(Member::has_long_fold);
        for member in &mut self.members {
            member.fold(|| self.turn.prolong())?;
        }
        if is_prolonged {
            // A rule can block, so it gets a turn of the usual length.
            _ = self.turn.perform(|_, _| ()).await?;
        }
        Ok(())
    }

    /// Loads states before the turn, so that no other decision waits for these reads. Returns the written end.
    async fn preload(&mut self) -> Result<Seq, DecideError> {
        let host = self.turn.host;
        let (written_end, _) = host.lock(|journal| {
            self.members.iter_mut().for_each(|member| member.check_cache(journal));
            journal.core.view().written_end()
        })?;
        for member in &mut self.members {
            let mut turn = Turn::new(host);
            if !member.shares_load() {
                load(&mut turn, member, &mut self.basis).await?;
                continue;
            }
            turn.caller = Caller::loading(member.state.query());
            _ = turn.perform(|journal, _| member.check_cache(journal)).await?;
            member.set_loading(member.is_behind);
            load(&mut turn, member, &mut self.basis).await?;
            member.set_loading(false);
        }
        Ok(written_end)
    }

    fn release(&mut self) {
        self.members.iter_mut().for_each(|member| member.state.release());
    }

    /// Offers the events, ends the turn, and waits for their acknowledgement.
    async fn append(&mut self, drafts: &[OwnedDraft]) -> Result<Offer<DecideError>, DecideError> {
        let host = self.turn.host;
        self.turn.caller.will_append(drafts);
        loop {
            let offer = self.turn.perform(|journal, caller| {
                let states = self.members.iter().map(|member| (member.state.query(), member.seen));
                let parts = drafts.iter().map(OwnedDraft::parts);
                let result =
                    journal.core.append_decided(host.timestamp(), states, parts).map_err(AppendError::from);
                journal.wait = result.ok().flatten().map(|accepted| Wait::Acknowledged(accepted.commit));
                match result {
                    Err(AppendError::Full { .. }) => journal.wait_for_next_commit(),
                    // The states lack the unwritten events, and the new events would share their fate.
                    Ok(None) if journal.core.expects_rollback() => {
                        journal.turns.leave(caller, journal.now);
                        journal.wait_for_next_commit();
                    }
                    _ => journal.turns.leave(caller, journal.now),
                }
                result
            });
            return Ok(match offer.await? {
                (Err(AppendError::Full { .. }), _) => continue,
                (Err(error), _) => Offer::Refused(error.into()),
                (Ok(None), waited) => waited.map(|()| Offer::Outdated)?,
                (Ok(Some(accepted)), waited) => {
                    waited?;
                    Offer::Stored(batch_range(accepted.seq, drafts.len()))
                }
            });
        }
    }

    /// Ends the turn, and waits until an answer without new events may be given. Returns `None` after a rollback.
    async fn confirm(&mut self, until: Until) -> Result<Option<Position>, DecideError> {
        let is_saved = until == Until::Durable;
        let confirm = perform(self.turn.host, |journal| {
            journal.turns.leave(&mut self.turn.caller, journal.now);
            let confirmation = journal.core.confirm(self.basis, journal.history, is_saved)?;
            journal.wait = confirmation.commit.map(if is_saved { Wait::Durable } else { Wait::Acknowledged });
            Some(confirmation.position)
        });
        let (position, waited) = confirm.await?;
        Ok(position.filter(|_| waited.is_ok()))
    }
}

/// If a state is behind, folds the events that are written now. Each part is cached at once, and renews the turn. So
/// other callers do not repeat the work, even if this one is cancelled.
async fn load(
    turn: &mut Turn<'_, impl Host>,
    member: &mut Member,
    basis: &mut Seen,
) -> Result<(), DecideError> {
    let mut goal = None;
    while member.is_behind {
        let select = turn.perform(|journal, _| {
            let end = *goal.get_or_insert(journal.core.view().written_end());
            member.seen = member.state.fetch(journal)?;
            Ok::<_, DecideError>((journal.core.select_unseen(member.state.query(), member.seen, end), end))
        });
        let (cursor, end) = select.await?.0?;
        let (frames, is_complete) = turn.host.read(cursor).await?;
        if member.is_shared && !frames.is_empty() && !resume_load(turn, member).await? {
            member.is_behind = !member.seen.reaches(end);
            member.state.release();
            continue;
        }
        let last = frames.last().and_then(|frame| EventFraming::stated_seq(frame));
        member.seen.note_read(last, if is_complete { end } else { last.map_or(Seq::ZERO, Seq::next) });
        member.unseen = frames;
        member.is_behind = !is_complete;
        member.fold(|| turn.prolong()).inspect_err(|_| *basis = member.seen)?;
        member.state.release();
    }
    Ok(())
}

/// Takes the turn for a fold, and fetches the value again, because the turn may have expired during the read. Returns
/// whether the events that were read still continue the value.
async fn resume_load(turn: &mut Turn<'_, impl Host>, member: &mut Member) -> Result<bool, DecideError> {
    let selected = member.seen;
    member.state.release();
    let fetch = turn.perform(|journal, caller| {
        journal.turns.prolong(caller, journal.now);
        member.state.fetch(journal)
    });
    let (fetched, _) = fetch.await?;
    member.seen = fetched?;
    Ok(member.seen.ends_like(&selected))
}
