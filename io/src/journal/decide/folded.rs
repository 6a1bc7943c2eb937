//! The steps of a decision on the states of a journal. [`strandline_core::storage::decide`] has the rules that make them safe.

use std::ops::Range;

use strandline_core::storage::decide::{Caller, ConflictCount, Retry, Seen};
use strandline_core::storage::{OwnedDraft, Position};
use strandline_core::{EventFraming, Framing as _, Seq};

use super::host::{CallerTurn, Host, Performed, Wait, perform};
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
    let (mut decision, shape) = FoldedDecision::new(host, states);
    run::<T, _, E>(&mut decision, shape, rule).await
}

/// Runs [`EventJournal::read_state`](crate::EventJournal::read_state) on any host.
///
/// # Errors
/// Returns the errors of that call.
pub async fn read_state<S: Clone + Send + Sync + 'static>(
    host: &impl Host,
    state: State<S>,
) -> Result<(S, Position), DecideError> {
    let (mut decision, ()) = FoldedDecision::new(host, state);

    // A read covers all events that were accepted before it. It folds only written ones, which no full disk discards.
    let query = decision.members[0].state.query();
    let wait = perform(host, |journal| {
        journal.wait = journal.core.last_unwritten_commit(query).map(Wait::Acknowledged);
    });
    wait.await?;

    loop {
        // Even an error is returned only after the confirmation, because a discarded event may have caused it.
        let value = match decision.update(FoldPurpose::Read).await {
            Ok(()) => Ok(decision.members[0].value::<S>().clone()),
            Err(error) => Err(error),
        };
        decision.release();

        // A decision may have folded unwritten events into the cached value. Wait until they are acknowledged before
        // requesting a sync, because an earlier request would postpone the syncs that other callers wait for.
        if decision.confirm(Until::Acknowledged).await?.is_some()
            && let Some(position) = decision.confirm(Until::Durable).await?
        {
            let value = value?;
            return Ok((value, host.saved_position(position).await));
        }
    }
}

/// Why a caller needs its states.
#[derive(Clone, Copy)]
enum FoldPurpose {
    Decide,
    Read,
}

/// How long an answer waits for the events in its states.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Until {
    Acknowledged,
    Durable,
}

/// One call of `decide_on` or `read_state`, through all its attempts.
struct FoldedDecision<'a, H: Host> {
    members: Vec<Member>,
    turn: CallerTurn<'a, H>,
    /// The `Seen` of the state with the newest event. An answer that appends nothing waits only for that event, because
    /// events are acknowledged in order.
    basis: Seen,
    conflicts: ConflictCount,
}

impl<H: Host> Steps for FoldedDecision<'_, H> {
    type Error = DecideError;

    fn members(&self) -> &[Member] {
        &self.members
    }

    async fn prepare(&mut self) -> Result<(), DecideError> {
        self.update(FoldPurpose::Decide).await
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
            match self.conflicts.note(journal.core.last_commit()) {
                Retry::Now => {}
                Retry::AfterCommit => journal.wait_for_next_commit(),
                Retry::Never => return Err(DecideError::Contended),
            }
            Ok(())
        });
        note.await?.result
    }
}

impl<'a, H: Host> FoldedDecision<'a, H> {
    fn new<T: StateSet>(host: &'a H, states: T) -> (Self, T::Shape) {
        let mut members = Vec::new();
        let mut turn = CallerTurn::new(host);
        let shape = states.flatten(host.id(), &mut members);
        for member in &members {
            turn.caller.add(member.state.query());
        }

        let decision =
            Self { members, turn, basis: Seen::after(Position::START), conflicts: ConflictCount::default() };
        (decision, shape)
    }

    /// Takes the turns, and brings all states to the same moment.
    async fn update(&mut self, purpose: FoldPurpose) -> Result<(), DecideError> {
        self.basis = Seen::after(Position::START);
        let written_end = self.preload().await?;
        let needs = match purpose {
            FoldPurpose::Decide => Needs::Accepted,
            FoldPurpose::Read => Needs::WrittenBefore(written_end),
        };

        loop {
            self.collect_unseen(needs).await?;
            if !self.members.iter().any(|member| member.is_behind) {
                self.basis = self.members.iter().map(|member| member.seen).fold(self.basis, Seen::newest);
                return self.fold().await;
            }

            // Other writers have appended so much since the load that some of their events have left the memory. Load
            // these without ending the turn, or other decisions could outrun this caller again.
            self.release();
            if needs == Needs::Accepted {
                self.note_defeat().await?;
            }
            for member in &mut self.members {
                Box::pin(load(&mut self.turn, member, &mut self.basis)).await?;
            }
        }
    }

    /// Takes the turns. Then fetches all values, and the events that they lack, under one lock.
    async fn collect_unseen(&mut self, needs: Needs) -> Result<(), DecideError> {
        let collect = self.turn.perform(|journal, caller| {
            if needs == Needs::Accepted {
                if journal.core.is_closing() {
                    return Err(DecideError::Append(AppendError::Closed));
                }
                journal.core.check_decision().map_err(AppendError::from)?;
            }

            for member in &mut self.members {
                member.collect_unseen(journal, needs)?;
            }
            if self.members.iter().any(Member::has_long_fold) {
                journal.turns.prolong(caller, journal.now);
            }
            Ok(())
        });
        collect.await?.result
    }

    /// Folds the collected events into the values, without the lock.
    async fn fold(&mut self) -> Result<(), DecideError> {
        let is_prolonged = self.members.iter().any(Member::has_long_fold);
        for member in &mut self.members {
            member.fold(|| self.turn.prolong())?;
        }
        if is_prolonged {
            // A rule can block, so it must not keep a prolonged turn. An empty step restores the usual length.
            self.turn.perform(|_, _| ()).await?;
        }
        Ok(())
    }

    /// Loads states before the turn, so that no other decision waits for these reads. Returns the written end.
    async fn preload(&mut self) -> Result<Seq, DecideError> {
        let host = self.turn.host;
        for member in &self.members {
            if let Some(saved) = member.state.unchecked_start() {
                member.state.set_start(Box::pin(host.own_position(saved)).await?);
            }
        }

        let (written_end, _) = host.lock(|journal| {
            for member in &mut self.members {
                member.check_cache(journal);
            }
            journal.core.view().written_end()
        })?;

        for member in &mut self.members {
            if member.is_behind || member.shares_load() {
                // The box keeps the future of a decision small. Most decisions load nothing.
                Box::pin(load_before_turn(host, member, &mut self.basis)).await?;
            }
        }
        Ok(written_end)
    }

    /// Drops the references to the values, so that the next caller can fold them without a clone.
    fn release(&mut self) {
        for member in &mut self.members {
            member.state.release();
        }
    }

    /// Offers the events, ends the turn, and waits for their acknowledgement.
    async fn append(&mut self, drafts: &[OwnedDraft]) -> Result<Offer<DecideError>, DecideError> {
        let host = self.turn.host;
        let offer = self.turn.offer(drafts, |journal, _| {
            let states = self.members.iter().map(|member| (member.state.query(), member.seen));
            let events = drafts.iter().map(OwnedDraft::as_draft);
            let accepted = journal.core.append_decided(host.timestamp(), states, events)?;
            match accepted {
                Some(accepted) => journal.wait = Some(Wait::Acknowledged(accepted.commit)),
                // After a rollback, states leave out unwritten events, so another attempt would be outdated too.
                // Wait for the commit of those events. If it is rolled back, this decision gets its error.
                None if journal.core.expects_rollback() => journal.wait_for_next_commit(),
                None => {}
            }
            Ok(accepted)
        });

        let Performed { result, waited } = offer.await?;
        waited?;
        Ok(match result {
            Ok(Some(accepted)) => Offer::Stored(batch_range(accepted.seq, drafts.len())),
            Ok(None) => Offer::Outdated,
            Err(error) => Offer::Refused(error.into()),
        })
    }

    /// Ends the turn, and waits until an answer without new events may be given. Returns `None` after a rollback.
    async fn confirm(&mut self, until: Until) -> Result<Option<Position>, DecideError> {
        // The caller of `read_state` may save the position, so its events must survive a power loss.
        let is_saved = until == Until::Durable;
        let confirm = perform(self.turn.host, |journal| {
            journal.turns.leave(&mut self.turn.caller, journal.now);
            let confirmation = journal.core.confirm(self.basis, journal.history, is_saved)?;
            journal.wait = match until {
                Until::Acknowledged => confirmation.commit.map(Wait::Acknowledged),
                Until::Durable => confirmation.commit.map(Wait::Durable),
            };
            Some(confirmation.position)
        });

        let Performed { result: position, waited } = confirm.await?;
        if waited.is_err() {
            return Ok(None);
        }
        Ok(position)
    }
}

/// Loads a state without the turn of its entity.
async fn load_before_turn(
    host: &impl Host,
    member: &mut Member,
    basis: &mut Seen,
) -> Result<(), DecideError> {
    let mut turn = CallerTurn::new(host);
    if !member.shares_load() {
        return load(&mut turn, member, basis).await;
    }

    // Loads have turns of their own, so that only one caller reads the files. After the wait for that turn, the
    // cache may already have the state.
    turn.caller = Caller::loading(member.state.query());
    turn.perform(|journal, _| member.check_cache(journal)).await?;
    member.set_loading(member.is_behind);
    load(&mut turn, member, basis).await?;
    member.set_loading(false);
    Ok(())
}

/// If a state is behind, folds the events that are written now. Each part is cached at once, and renews the turn. So
/// other callers do not repeat the work, even if this one is cancelled.
///
/// If the fold fails, its error is the answer of the attempt. `basis` then gets the events on which it depends.
async fn load(
    turn: &mut CallerTurn<'_, impl Host>,
    member: &mut Member,
    basis: &mut Seen,
) -> Result<(), DecideError> {
    // The first round fixes the end, so that the load finishes even while other writers append.
    let mut goal = None;
    while member.is_behind {
        let select = turn.perform(|journal, _| {
            let end = *goal.get_or_insert(journal.core.view().written_end());
            member.seen = member.state.fetch(journal)?;
            let cursor = journal.core.select_unseen(member.state.query(), member.seen, end);
            Ok::<_, DecideError>((cursor, end))
        });
        let (mut cursor, end) = select.await?.result?;
        if member.state.stays_cached() {
            cursor.bypass_cache();
        }
        let (frames, is_complete) = turn.host.read(cursor).await?;

        let changes_cache = member.is_shared && !frames.is_empty();
        if changes_cache && !resume_load(turn, member).await? {
            // Discard the frames, and continue from the value that is cached now.
            member.is_behind = !member.seen.reaches(end);
            member.state.release();
            continue;
        }

        let last = frames.last().and_then(|frame| EventFraming::stated_seq(frame));
        let read_end = if is_complete { end } else { last.map_or(Seq::ZERO, Seq::next) };
        member.seen.note_read(last, read_end);
        member.unseen = frames;
        member.is_behind = !is_complete;
        if let Err(error) = member.fold(|| turn.prolong()) {
            *basis = member.seen;
            return Err(error);
        }
        member.state.release();
    }
    Ok(())
}

/// Takes the turn for a fold, and fetches the value again. Returns whether the events that were read still continue
/// the value. They do not after this race:
///
/// 1. This caller reads slowly, and its turn expires.
/// 2. Another caller takes the turn, folds the same events, and caches the result.
/// 3. This caller fetches that newer value, which already contains the events.
async fn resume_load(turn: &mut CallerTurn<'_, impl Host>, member: &mut Member) -> Result<bool, DecideError> {
    let selected = member.seen;
    member.state.release();
    let fetch = turn.perform(|journal, caller| {
        journal.turns.prolong(caller, journal.now);
        member.state.fetch(journal)
    });
    member.seen = fetch.await?.result?;
    Ok(member.seen.ends_like(&selected))
}
