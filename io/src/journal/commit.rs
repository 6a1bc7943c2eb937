//! Group commit: the records of many threads share one write and one sync. One of the waiting threads
//! performs them.
//!
//! A thread that waits for a commit becomes the leader if there is none. The leader takes effects, such as
//! writes and syncs, out of the core under the lock. It performs them without the lock. Records that other
//! threads append meanwhile join the next commit. The effects that the leader performs are called the commit
//! path. The housekeeping thread performs the others, for which most commits do not wait.
//!
//! The leader stops when its own commit has ended, and hands the lead to a thread that waits for the next
//! commit. So if only one thread appends, it writes and syncs all its commits itself. No thread works for
//! others longer than one commit. Before a commit starts, it may [wait briefly](super::gather) for the writers of the last one.
//!
//! Waiters refer to a commit and not to a sequence number. After a rollback, which discards a commit that ran
//! out of space, other records get its numbers.

use std::collections::VecDeque;
use std::mem::DropGuard;
use std::sync::{Arc, PoisonError};
use std::task::Waker;
use std::time::Duration;

use strandline_core::base::{CommitId, EffectId, Shortage};
use strandline_core::{Completion, Effect, Framing, Seq};

use crate::journal::error::AppendError;
use crate::journal::gather::Writer;
use crate::journal::shared::{JournalState, Parked, Shared, Wakes};
use crate::poisoned::Poisoned;
use crate::sync::atomic::{AtomicUsize, Ordering};
use crate::sync::{Condvar, Instant, Locked, Mutex, MutexGuard, thread, wait_while};
use crate::threads::fork::Process;

/// The outcome of a commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// The commit is written or durable, as the sync policy requires.
    Acknowledged,
    /// The journal ran out of space or open files, and rolled the commit back.
    RolledBack(Shortage),
    /// The journal stopped, and it is unknown which records of the commit are on disk.
    Poisoned(Poisoned),
}

impl Outcome {
    /// Converts the outcome of a commit into the result of one of its records.
    pub(crate) fn into_result(self, seq: Seq) -> Result<Seq, AppendError> {
        match self {
            Self::Acknowledged => Ok(seq),
            Self::RolledBack(Shortage::Space) => Err(AppendError::NoSpace),
            Self::RolledBack(Shortage::Files) => Err(AppendError::TooManyFiles),
            Self::Poisoned(poisoned) => Err(AppendError::Poisoned(poisoned)),
        }
    }
}

/// Why a waiting thread was woken.
pub(crate) enum Woken {
    /// The commit has ended.
    Settled(Outcome),
    /// The previous leader has offered the lead to this thread, which must take it.
    Lead,
}

/// The state that all waiters of one commit share: its outcome, and whether one of them should lead. Threads
/// that wait for a flush or a close share such a state too.
pub(crate) struct SharedOutcome {
    /// The number of threads that wait in [`park`](Self::park). It changes only under the journal's lock, so
    /// that the leader knows whether a thread can take over.
    waiters: AtomicUsize,
    /// The number of [eager](super::gather) writers. It changes only under the journal's lock too.
    eager: AtomicUsize,
    inner: Mutex<OutcomeState>,
    changed: Condvar,
}

#[derive(Default)]
struct OutcomeState {
    outcome: Option<Outcome>,
    lead_offered: bool,
    /// Whether a thread has ever slept. Waking none would still cost a system call.
    has_sleepers: bool,
    wakers: Vec<Waker>,
}

impl OutcomeState {
    /// Whether the waiters have no reason to wake up.
    const fn is_pending(&self) -> bool {
        !self.lead_offered && self.outcome.is_none()
    }
}

impl SharedOutcome {
    pub(crate) fn new() -> Arc<Self> {
        Arc::new(Self {
            waiters: AtomicUsize::new(0),
            eager: AtomicUsize::new(0),
            inner: Mutex::default(),
            changed: Condvar::new(),
        })
    }

    pub(crate) fn outcome(&self) -> Option<Outcome> {
        self.inner().outcome.clone()
    }

    /// Works like [`outcome`](Self::outcome), but a forked process does not wait for the lock.
    pub(crate) fn outcome_in(&self, process: &Process) -> Option<Outcome> {
        match process.try_lock(&self.inner) {
            Ok(inner) => inner.outcome.clone(),
            Err(forked) => Some(Outcome::Poisoned(forked)),
        }
    }

    /// Counts the caller as a waiter. Call this under the journal's lock, then release the lock and call
    /// [`park`](Self::park).
    pub(crate) fn add_waiter(&self) {
        self.waiters.fetch_add(1, Ordering::Relaxed);
    }

    /// Removes a waiter that took the lead. Call this under the journal's lock.
    pub(crate) fn remove_waiter(&self) {
        self.waiters.fetch_sub(1, Ordering::Relaxed);
    }

    pub(crate) fn has_waiters(&self) -> bool {
        self.waiters.load(Ordering::Relaxed) > 0
    }

    pub(crate) fn add_eager(&self) {
        self.eager.fetch_add(1, Ordering::Relaxed);
    }

    /// Sleeps until [`park`](Self::park) would return at once. Returns `true` if the time is over before that.
    fn times_out(&self, time: Duration) -> bool {
        let mut inner = self.inner();
        inner.has_sleepers = true;
        wait_while(&self.changed, inner, Some(time), |inner| inner.is_pending()).is_pending()
    }

    /// Blocks until the commit has ended or this thread receives the lead.
    pub(crate) fn park(&self) -> Woken {
        let mut inner = self.inner();
        loop {
            // Check the offer first. The thread must take the lead even if its commit has ended, because no
            // other thread can lead until then.
            if std::mem::take(&mut inner.lead_offered) {
                return Woken::Lead;
            }
            if let Some(outcome) = &inner.outcome {
                return Woken::Settled(outcome.clone());
            }
            inner.has_sleepers = true;
            inner = self.changed.wait(inner).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// Wakes exactly one waiter, which becomes the leader. There must be a waiter.
    pub(crate) fn offer_lead(&self) {
        self.inner().lead_offered = true;
        self.changed.notify_one();
    }

    /// Registers `waker` to be woken when the commit ends. Returns the outcome if it has ended already.
    pub(crate) fn register(&self, process: &Process, waker: &Waker) -> Option<Outcome> {
        let mut inner = match process.try_lock(&self.inner) {
            Ok(inner) => inner,
            Err(forked) => return Some(Outcome::Poisoned(forked)),
        };
        if inner.outcome.is_none() && !inner.wakers.iter().any(|known| known.will_wake(waker)) {
            inner.wakers.push(waker.clone());
        }
        inner.outcome.clone()
    }

    /// Whether a task waits for the commit.
    pub(crate) fn is_polled(&self) -> bool {
        !self.inner().wakers.is_empty()
    }

    /// Sets the outcome, but does not wake the waiters. Call [`announce`](Self::announce) for that.
    pub(crate) fn settle(&self, outcome: Outcome) {
        self.inner().outcome.get_or_insert(outcome);
    }

    /// Wakes all waiting threads, and returns the wakers of the tasks. Call this without the journal's lock,
    /// because the waiters need it next.
    pub(crate) fn announce(&self) -> Vec<Waker> {
        let mut inner = self.inner();
        let wakers = std::mem::take(&mut inner.wakers);
        let has_sleepers = inner.has_sleepers;
        drop(inner);
        if has_sleepers {
            self.changed.notify_all();
        }
        wakers
    }

    fn inner(&self) -> MutexGuard<'_, OutcomeState> {
        self.inner.locked()
    }
}

/// The commits that have not ended, oldest first. At most one is being written. New records join the newest
/// commit until it is full or being written.
#[derive(Default)]
pub(crate) struct Commits {
    open: VecDeque<(CommitId, Arc<SharedOutcome>)>,
}

impl Commits {
    /// Returns the state of a commit that has accepted a record, and has not ended.
    pub(crate) fn get_or_insert(&mut self, id: CommitId) -> &Arc<SharedOutcome> {
        let at = self.open.iter().rposition(|(known, _)| *known == id).unwrap_or(self.open.len());
        if at == self.open.len() {
            debug_assert!(self.newest_id() < Some(id), "only the newest commit can be unknown");
            self.open.push_back((id, SharedOutcome::new()));
        }
        let (_, state) = &self.open[at];
        state
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Whether a commit is full, so that no more records can join it. While there is no leader, a second
    /// commit exists only if the first one is full.
    pub(crate) fn has_full_one(&self) -> bool {
        self.open.len() > 1
    }

    pub(crate) fn oldest(&self) -> Option<&Arc<SharedOutcome>> {
        self.open.front().map(|(_, state)| state)
    }

    pub(crate) fn newest_id(&self) -> Option<CommitId> {
        self.open.back().map(|(id, _)| *id)
    }

    pub(crate) fn newest(&self) -> Option<&Arc<SharedOutcome>> {
        self.open.back().map(|(_, state)| state)
    }

    /// Removes and returns the oldest commit if it is `id` or older.
    pub(crate) fn pop_up_to(&mut self, id: CommitId) -> Option<Arc<SharedOutcome>> {
        self.open.pop_front_if(|(oldest, _)| *oldest <= id).map(|(_, state)| state)
    }

    pub(crate) fn pop(&mut self) -> Option<Arc<SharedOutcome>> {
        self.open.pop_front().map(|(_, state)| state)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<SharedOutcome>> {
        self.open.iter().map(|(_, state)| state)
    }
}

/// The condition at which the leader stops.
#[derive(Clone, Copy)]
pub(crate) enum LeadUntil<'a> {
    /// This commit has ended.
    Settled(&'a SharedOutcome),
    /// Any commit has ended, or no work is left.
    OneCommit,
}

impl<F: Framing> Shared<F> {
    /// Waits until `commit` has ended, and leads if no other thread does. The caller passes its lock, so that
    /// an append and its wait are one critical section.
    pub(crate) fn wait<'a>(
        &'a self,
        state: MutexGuard<'a, JournalState<F>>,
        commit: &SharedOutcome,
    ) -> Outcome {
        let mut state = state;
        // A forked process has no housekeeping thread, and the original process still writes the files.
        if self.is_forked() {
            return Outcome::Poisoned(Poisoned::Forked);
        }
        if let Some(outcome) = commit.outcome() {
            return outcome;
        }

        let writer = Writer::thread(self.id);
        let is_gathered = state.gathering.is_active();
        state.gathering.arrive(writer, commit);
        let outcome = self.wait_or_lead(state, commit);
        if is_gathered {
            writer.note_return();
        }
        outcome
    }

    fn wait_or_lead<'a>(
        &'a self,
        mut state: MutexGuard<'a, JournalState<F>>,
        commit: &SharedOutcome,
    ) -> Outcome {
        loop {
            if let Some(outcome) = commit.outcome() {
                return outcome;
            }
            let mut timer = None;
            if !state.leading && state.has_work() {
                let Some(time) = state.time_to_gather() else {
                    state.leading = true;
                    self.lead(state, LeadUntil::Settled(commit));
                    state = self.lock();
                    continue;
                };
                if !state.gathering.has_timer {
                    state.gathering.has_timer = true;
                    timer = Some(time);
                }
            }

            commit.add_waiter();
            drop(state);
            if timer.is_some_and(|time| commit.times_out(time)) {
                state = self.lock();
                // While another thread leads, it relies on this one to take an offer.
                if !state.leading {
                    state.gathering.has_timer = false;
                    commit.remove_waiter();
                    continue;
                }
                drop(state);
            }
            if let Woken::Settled(outcome) = commit.park() {
                return outcome;
            }

            state = self.lock();
            commit.remove_waiter();
            if commit.outcome().is_none() && state.has_work() {
                // The next round leads, or keeps the timer.
                state.leading = false;
            } else {
                self.lead(state, LeadUntil::Settled(commit));
                state = self.lock();
            }
        }
    }

    /// Waits until the `oldest` commit has ended. Its outcome does not matter: if the journal has stopped, the
    /// next append reports that. Only a forked process gets an error, because it would never get room.
    pub(crate) fn wait_for_room<'a>(
        &'a self,
        state: MutexGuard<'a, JournalState<F>>,
        oldest: &SharedOutcome,
    ) -> Result<(), Poisoned> {
        match self.wait(state, oldest) {
            Outcome::Poisoned(Poisoned::Forked) => Err(Poisoned::Forked),
            _ => Ok(()),
        }
    }

    /// Performs the effects of the commit path. The caller has set [`JournalState::leading`] or received the lead.
    pub(crate) fn lead(&self, state: MutexGuard<'_, JournalState<F>>, until: LeadUntil<'_>) {
        let mut wakes = DropGuard::new(Wakes::default(), |wakes| self.poison_after_panic(wakes, true));
        // Declared after the guard. So if this thread panics, it releases the lock before the guard takes it.
        let mut state = state;
        state.leader = Some(thread::current().id());
        state.gathering.commit_begins();
        let oldest = state.commits.oldest().cloned();
        let began = Instant::now();

        while let Some((id, effect)) = self.next(&mut state, until, &mut wakes) {
            if !state.background.is_empty() {
                self.wake_housekeeping(&mut state);
            }
            self.last_ends.note(state.view());
            drop(state);
            self.wake(&mut wakes);
            let result = self.performer.perform(&effect);
            drop(effect);
            state = self.lock_as_leader();
            complete(&mut state, Completion { id, result });
        }
        self.last_ends.note(state.view());
        state.leader = None;
        if let Some(commit) = oldest.filter(|commit| commit.outcome().is_some()) {
            state.gathering.commit_ended(began, Instant::now(), commit.eager.load(Ordering::Relaxed));
        }
        self.hand_over_lead(&mut state);
        drop(state);
        self.wake(&mut DropGuard::dismiss(wakes));
    }

    /// Performs a background effect. The caller does not lead.
    pub(crate) fn perform_in_background<'a>(
        &'a self,
        state: MutexGuard<'a, JournalState<F>>,
        id: EffectId,
        effect: Effect,
    ) -> MutexGuard<'a, JournalState<F>> {
        drop(state);
        let guard = DropGuard::new(Wakes::default(), |wakes| self.poison_after_panic(wakes, false));
        let result = self.performer.perform(&effect);
        let mut state = self.lock();
        complete(&mut state, Completion { id, result });
        DropGuard::dismiss(guard);
        state
    }

    /// Poisons the journal after a thread has panicked while it performed an effect, because the state of the disk is
    /// then unknown. `wakes` has the waiters of finished commits that have not been woken yet.
    fn poison_after_panic(&self, mut wakes: Wakes, leads: bool) {
        let mut state = self.lock();
        state.poison(Poisoned::Panicked, &mut wakes);
        if leads {
            state.leading = false;
            state.leader = None;
        }
        self.wake_housekeeping(&mut state);
        drop(state);
        self.wake(&mut wakes);
    }

    /// Returns the next effect of the commit path, or `None` if the leader stops.
    fn next(
        &self,
        state: &mut JournalState<F>,
        until: LeadUntil<'_>,
        wakes: &mut Wakes,
    ) -> Option<(EffectId, Effect)> {
        if state.in_hand.is_some() {
            return state.in_hand.take();
        }
        let now = self.clock.monotonic();
        state.core().ok()?.tick(now);
        state.tick_callers(now, wakes);

        let oldest = state.commits.oldest().map(Arc::as_ptr);
        loop {
            let done = match until {
                LeadUntil::Settled(commit) => commit.outcome().is_some(),
                LeadUntil::OneCommit => state.commits.oldest().map(Arc::as_ptr) != oldest,
            };
            // Polling the core for more output starts the next commit. Leave that to the thread that will
            // perform it, so that more records can join the commit until then.
            if done && !state.commits.is_empty() {
                return None;
            }
            let Some(output) = state.core().ok()?.poll_output() else { break };
            if let Some((id, effect)) = state.apply_output(output, wakes) {
                if !done {
                    return Some((id, effect));
                }
                state.in_hand = Some((id, effect));
                return None;
            }
        }

        state.dirty = false;
        if state.core().is_ok_and(|core| core.needs_trim()) {
            state.request_retention(wakes);
        }
        None
    }

    /// Hands the lead to a thread that waits for the remaining work, or else to the housekeeping thread.
    fn hand_over_lead(&self, state: &mut JournalState<F>) {
        let has_work = state.has_work();
        if has_work && let Some(next) = state.next_leader() {
            next.offer_lead();
            if !state.background.is_empty() {
                self.wake_housekeeping(state);
            }
            return;
        }

        state.leading = false;
        let too_late = match (state.parked, state.next_deadline()) {
            (Parked::Forever, deadline) => has_work || deadline.is_some(),
            (Parked::Until(at), deadline) => has_work || deadline.is_some_and(|deadline| deadline < at),
            (Parked::Linger, _) => has_work && !state.may_linger(),
            (Parked::Gather(_), _) => has_work,
            (Parked::No, _) => false,
        };
        // The housekeeping thread must also wake up after the journal is closed or poisoned, because `close`
        // waits for the thread to end.
        if too_late || state.is_over() || !state.background.is_empty() {
            self.wake_housekeeping(state);
        }
    }
}

fn complete<F: Framing>(state: &mut JournalState<F>, completion: Completion) {
    state.dirty = true;
    if let Ok(core) = state.core() {
        core.handle_completion(completion);
    }
}

/// Statistics of the acknowledged commits of an open journal. Each commit is one write, and under
/// [`SyncPolicy::Always`](strandline_core::base::SyncPolicy::Always) also one sync.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CommitCounts {
    /// The number of commits.
    pub commits: u64,
    /// The number of records in all commits.
    pub records: u64,
    /// The number of commits by size. Index 0 counts commits of 1 record, index 1 of 2, index 2 of 3 or 4,
    /// index 3 of 5 to 8, and so on. The last index also counts all larger commits.
    pub by_records: [u64; CommitCounts::PLACES],
}

impl CommitCounts {
    /// The length of [`by_records`](Self::by_records).
    pub const PLACES: usize = 17;
}

/// Counts commits as they are acknowledged.
#[derive(Debug)]
pub(crate) struct CommitCounter {
    pub(crate) counts: CommitCounts,
    /// The end of the counted records (exclusive).
    end: Seq,
}

impl CommitCounter {
    /// Starts counting with record `end`.
    pub(crate) fn from(end: Seq) -> Self {
        Self { counts: CommitCounts::default(), end }
    }

    /// Counts a commit. `end` is the exclusive end of its records.
    pub(crate) fn note(&mut self, end: Seq) {
        let records = end.get().saturating_sub(self.end.get());
        self.end = end;
        self.counts.commits += 1;
        self.counts.records += records;
        let place = records.max(1).next_power_of_two().trailing_zeros() as usize;
        self.counts.by_records[place.min(CommitCounts::PLACES - 1)] += 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commits_are_counted_by_size() {
        let mut counted = CommitCounter::from(Seq::new(7));
        let mut end = 7;
        for records in [1, 1, 2, 3, 4, 5, 1 << 15, 1 << 16, 1 << 20] {
            end += records;
            counted.note(Seq::new(end));
        }
        let counts = counted.counts;
        assert_eq!((counts.commits, counts.records), (9, end - 7));
        let mut expected = [0; CommitCounts::PLACES];
        for (place, count) in [(0, 2), (1, 1), (2, 2), (3, 1), (15, 1), (16, 2)] {
            expected[place] = count;
        }
        assert_eq!(counts.by_records, expected);
    }
}
