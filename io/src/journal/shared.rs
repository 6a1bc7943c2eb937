//! The state that the handles, waiters, readers and housekeeping thread of one journal share.

use std::any::Any;
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::task::Waker;
use std::time::Duration;

use strandline_core::base::{CommitId, EffectId, Monotonic};
use strandline_core::storage::History;
use strandline_core::storage::decide::Turns;
use strandline_core::storage::scrub::Scrubber;
use strandline_core::store::KnownCursors;
use strandline_core::store::feed::Feeds;
use strandline_core::{Config, Effect, Framing, Journal as Core, Output, Seq, View};

use crate::clock::Clock;
use crate::directory::files::directory::Lease;
use crate::directory::files::perform::Performer;
use crate::directory::open::scan_files::IndexPolicy;
use crate::journal::alarms::Alarms;
use crate::journal::cache::IndexMemory;
use crate::journal::changes::RetentionWork;
use crate::journal::commit::{CommitCounter, Commits, Outcome, SharedOutcome};
use crate::journal::decide::running::Deciders;
use crate::journal::error::AppendError;
use crate::journal::gather::Gathering;
use crate::journal::housekeeping::{Housekeeping, SparePlan};
use crate::journal::reader_wakers::ReaderWakers;
use crate::poisoned::Poisoned;
use crate::sync::atomic::{AtomicBool, Ordering};
use crate::sync::thread::{self, ThreadId};
use crate::sync::{Condvar, Locked, Mutex, MutexGuard};
use crate::threads::fork::{LastEnds, Process};
use crate::threads::workers::Workers;

/// The shared state of an open journal.
pub(crate) struct Shared<F: Framing> {
    pub(crate) performer: Performer,
    /// The right to write the journal. `None` once the journal is closed.
    lease: Mutex<Option<Lease>>,
    pub(crate) clock: Clock,
    state: Mutex<JournalState<F>>,
    /// Whether the leader, which writes and syncs for all waiting threads, waits for the lock.
    lock_wanted: AtomicBool,
    /// Wakes the housekeeping thread.
    pub(crate) work: Condvar,
    /// Wakes readers that have read all records.
    pub(crate) progress: Condvar,
    /// Wakes the retention thread of a bus.
    pub(crate) retention_wakeup: Condvar,
    /// Called once if the journal stops after a failure.
    pub(crate) on_stop: Mutex<Option<OnStop>>,
    /// Called before a program trims the events of a bus. It returns how far the trim may go.
    pub(crate) before_trim: OnceLock<Box<dyn Fn(Seq) -> Seq + Send + Sync>>,
    /// The threads that wait for the disk on behalf of tasks.
    pub(crate) workers: Arc<Workers>,
    pub(crate) process: Process,
    pub(crate) last_ends: LastEnds,
    /// It changes only when a journal opens.
    pub(crate) history: History,
    pub(crate) index_files: IndexPolicy,
    /// `None` if the whole index stays in memory.
    pub(crate) index_memory: Option<IndexMemory>,
    /// Held by the thread that packs, rebuilds or stores indexes.
    pub(crate) tending: Mutex<()>,
    /// Held by the thread that writes summaries.
    pub(crate) summarising: Mutex<()>,
    /// Held by the thread that performs its steps. `None` before the first one.
    pub(crate) scrubber: Mutex<Option<Scrubber<F>>>,
    pub(crate) cursors: Mutex<KnownCursors>,
    /// Distinguishes this journal from all others that the process has opened.
    pub(crate) id: u64,
    /// Why the journal accepts only the records of its cluster, although no node has attached to it.
    pub(crate) node_refusal: Mutex<Option<String>>,
    /// Whether the journal belongs to a bus with a size limit, and no warning has reported that yet.
    pub(crate) has_unreported_limit: AtomicBool,
    /// The newest record that a read has found corrupt, or 0.
    pub(crate) newest_corrupt: AtomicU64,
}

/// Returns a number that no other journal or store of the process has.
pub(crate) fn next_journal_id() -> u64 {
    static OPENED: AtomicU64 = AtomicU64::new(0);
    OPENED.fetch_add(1, Ordering::Relaxed)
}

/// A function to call if a journal stops after a failure.
pub(crate) type OnStop = Box<dyn FnOnce(Poisoned) + Send>;

/// The state that the lock protects.
pub(crate) struct JournalState<F: Framing> {
    core: Core<F>,
    pub(crate) commits: Commits,
    pub(crate) gathering: Gathering,
    /// The threads that wait for a flush, a close, or a conflicting event. Those that wait only for the acknowledgement of a commit
    /// are in `commits`.
    pub(crate) watches: Vec<(Watch, Arc<SharedOutcome>)>,
    /// Whether a thread is the leader, or is about to take the lead. The leader performs the effects of the
    /// commit path, which are all effects except those in `background`.
    pub(crate) leading: bool,
    /// The thread that leads now. It also calls the wakers of tasks, and a waker may close the journal. The
    /// close compares this id with its own thread, so that it does not wait for itself.
    pub(crate) leader: Option<ThreadId>,
    /// Whether the core may have new output.
    pub(crate) dirty: bool,
    /// An effect of the commit path that the core has returned and no thread has performed yet.
    pub(crate) in_hand: Option<(EffectId, Effect)>,
    /// Effects that the housekeeping thread will perform.
    pub(crate) background: VecDeque<(EffectId, Effect)>,
    pub(crate) parked: Parked,
    pub(crate) housekeeping: Housekeeping<F>,
    /// The newest written commit.
    pub(crate) written: CommitId,
    /// The newest durable commit.
    pub(crate) durable: CommitId,
    /// The records before this number are durably trimmed.
    pub(crate) stored_trim: Seq,
    pub(crate) counted: CommitCounter,
    /// Why the core must not be used any longer, for example because a panic may have left it in an
    /// inconsistent state.
    abandoned: Option<Poisoned>,
    pub(crate) closing: bool,
    pub(crate) closed: bool,
    pub(crate) waiting_readers: usize,
    pub(crate) reader_wakers: ReaderWakers,
    pub(crate) spare: SparePlan,
    /// Counts how often readers were woken for a change that is not in this journal, such as an
    /// acknowledgement in its bus.
    pub(crate) notifications: u64,
    /// The number of rollbacks. The engine thread of a session compares this number to notice a rollback.
    pub(crate) rollbacks: u64,
    pub(crate) retention: RetentionWork,
    pub(crate) deciders: Deciders,
    feeds: Feeds<Waker>,
    pub(crate) alarms: Alarms,
}

/// A condition for which a thread waits, other than the acknowledgement of a commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Watch {
    /// This commit is durable.
    Durable(CommitId),
    /// The journal is closed.
    Closed,
}

/// The state of the housekeeping thread. Other threads wake it only if it would sleep too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parked {
    /// It is running, and will check the shared state before it sleeps.
    No,
    /// It waits briefly, so that more records join the pending commit.
    Linger,
    /// It waits this long for the writers of the last commit.
    Gather(Duration),
    /// It sleeps until the core's next deadline.
    Until(Monotonic),
    /// It sleeps until another thread wakes it, or it has retired.
    Forever,
}

/// The waiters to wake after the lock is released.
#[derive(Default)]
pub(crate) struct Wakes {
    commits: Vec<Arc<SharedOutcome>>,
    readers: bool,
    retention: bool,
    wakers: Vec<Waker>,
}

impl Wakes {
    pub(crate) fn settle(&mut self, waiters: Arc<SharedOutcome>, outcome: Outcome) {
        waiters.settle(outcome);
        self.commits.push(waiters);
    }
}

impl<F: Framing> Shared<F> {
    pub(crate) fn new(
        core: Core<F>,
        performer: Performer,
        history: History,
        lease: Lease,
        config: &Config,
        index_files: IndexPolicy,
        housekeeping: Housekeeping<F>,
    ) -> Self {
        let counted = CommitCounter::from(core.view().written_end());
        let last_ends = LastEnds::default();
        last_ends.note(core.view());
        let state = JournalState {
            stored_trim: core.view().trimmed(),
            core,
            counted,
            commits: Commits::default(),
            gathering: Gathering::default(),
            watches: Vec::new(),
            leading: false,
            leader: None,
            // The core may already have output after its recovery.
            dirty: true,
            in_hand: None,
            background: VecDeque::new(),
            parked: Parked::Forever,
            housekeeping,
            written: CommitId::default(),
            durable: CommitId::default(),
            abandoned: None,
            closing: false,
            closed: false,
            waiting_readers: 0,
            reader_wakers: ReaderWakers::default(),
            spare: SparePlan::new(config),
            notifications: 0,
            rollbacks: 0,
            retention: RetentionWork::default(),
            deciders: Deciders::default(),
            feeds: Feeds::default(),
            alarms: Alarms::default(),
        };
        Self {
            performer,
            lease: Mutex::new(Some(lease)),
            clock: Clock::new(),
            state: Mutex::new(state),
            lock_wanted: AtomicBool::new(false),
            work: Condvar::new(),
            progress: Condvar::new(),
            retention_wakeup: Condvar::new(),
            on_stop: Mutex::new(None),
            before_trim: OnceLock::new(),
            workers: Arc::default(),
            process: Process::current(),
            last_ends,
            history,
            index_files,
            index_memory: IndexMemory::of(index_files.home),
            tending: Mutex::new(()),
            summarising: Mutex::new(()),
            scrubber: Mutex::new(None),
            cursors: Mutex::default(),
            id: next_journal_id(),
            node_refusal: Mutex::new(None),
            has_unreported_limit: AtomicBool::new(false),
            newest_corrupt: AtomicU64::new(0),
        }
    }

    /// Whether this process is a fork of the one that opened the journal. It has none of the journal's
    /// threads, and the other process still writes the files.
    pub(crate) fn is_forked(&self) -> bool {
        self.process.check().is_err()
    }

    /// Replaces the error of an append in a forked process, where trying again cannot help.
    pub(crate) fn unless_forked(&self, error: AppendError) -> AppendError {
        self.process.check().err().map_or(error, AppendError::from)
    }

    /// Takes the lock, even if a thread has panicked while it held the lock. A thread that panics while it
    /// performs an effect [poisons](JournalState::poison) the journal, so later callers get an error.
    pub(crate) fn lock(&self) -> MutexGuard<'_, JournalState<F>> {
        self.process.lock(&self.state)
    }

    /// Takes the lock at an entry point. A forked process gets an error instead of waiting for it.
    pub(crate) fn try_lock(&self) -> Result<MutexGuard<'_, JournalState<F>>, Poisoned> {
        self.process.try_lock(&self.state)
    }

    /// Takes the lock for the leader. Meanwhile, threads that append many records let the leader go first;
    /// see [`let_leader_pass`](Self::let_leader_pass).
    pub(crate) fn lock_as_leader(&self) -> MutexGuard<'_, JournalState<F>> {
        self.lock_wanted.store(true, Ordering::Relaxed);
        let state = self.state.locked();
        self.lock_wanted.store(false, Ordering::Relaxed);
        state
    }

    /// Releases the lock, and returns when the leader does not wait for it. A thread that releases a mutex and locks
    /// it again at once usually gets it before a waiting thread. So a thread that appends many records could keep
    /// the leader waiting and the disk idle, until too many bytes wait for a commit.
    pub(crate) fn let_leader_pass(&self, state: MutexGuard<'_, JournalState<F>>) {
        drop(state);
        while self.leader_waits() {
            thread::yield_now();
        }
    }

    /// Whether the leader waits for the lock.
    pub(crate) fn leader_waits(&self) -> bool {
        self.lock_wanted.load(Ordering::Relaxed)
    }

    /// Releases the right to write the journal, so that it can be opened again. No thread may write its files
    /// after this.
    pub(crate) fn end_lease(&self) {
        self.lease.locked().take();
    }

    /// Wakes the housekeeping thread if it sleeps, or starts one if it has retired.
    pub(crate) fn wake_housekeeping(&self, state: &mut JournalState<F>) {
        if state.parked != Parked::No {
            state.parked = Parked::No;
            match state.housekeeping.is_retired {
                true => self.start_housekeeping(state),
                false => self.work.notify_one(),
            }
        }
    }

    /// Wakes the collected waiters. Call this without the lock, because they need it next.
    ///
    /// A waker is foreign code and may panic. The panic hook reports the panic. It is caught here, because it
    /// must not affect the other waiters or the leader's thread.
    pub(crate) fn wake(&self, wakes: &mut Wakes) {
        let mut wakers = std::mem::take(&mut wakes.wakers);
        for commit in wakes.commits.drain(..) {
            wakers.append(&mut commit.announce());
        }
        if std::mem::take(&mut wakes.readers) {
            self.progress.notify_all();
        }
        if std::mem::take(&mut wakes.retention) {
            self.retention_wakeup.notify_all();
        }
        for waker in wakers {
            let _ = catch_unwind(AssertUnwindSafe(|| waker.wake()));
        }
    }
}

impl<F: Framing> JournalState<F> {
    /// Returns the core, unless a panic may have left it in an inconsistent state.
    pub(crate) fn core(&mut self) -> Result<&mut Core<F>, Poisoned> {
        match self.abandoned {
            Some(poisoned) => Err(poisoned),
            None => Ok(&mut self.core),
        }
    }

    /// Returns the state machines that a decision needs, unless the journal is poisoned.
    pub(crate) fn core_and_turns(&mut self) -> Result<(&mut Core<F>, &mut Turns), Poisoned> {
        self.check_poison()?;
        Ok((&mut self.core, &mut self.deciders.turns))
    }

    /// Returns the outcome of a commit that has accepted a record, and has not ended.
    pub(crate) fn note_accepted(&mut self, commit: CommitId) -> &Arc<SharedOutcome> {
        self.dirty = true;
        self.commits.get_or_insert(commit)
    }

    /// Adds a waiter for a condition. Pass the result to [`Shared::wait`]. It makes this thread the leader if
    /// there is none; without a leader, the condition is never met.
    pub(crate) fn watch(&mut self, watch: Watch) -> Arc<SharedOutcome> {
        let outcome = SharedOutcome::new();
        self.watches.push((watch, Arc::clone(&outcome)));
        self.dirty = true;
        outcome
    }

    /// Returns the sequence number of the next record.
    pub(crate) fn next_seq(&self) -> Seq {
        self.core.next_seq()
    }

    /// Returns the view for readers. It is usable even after a panic: its durable end then still covers only
    /// durable records.
    pub(crate) fn view(&self) -> &View<F> {
        self.core.view()
    }

    /// Returns the failure that stopped the journal, if any.
    pub(crate) fn poisoned(&self) -> Option<Poisoned> {
        self.abandoned.or_else(|| self.core.poison().map(|poison| Poisoned::Disk(*poison)))
    }

    /// Fails if the journal is poisoned.
    pub(crate) fn check_poison(&self) -> Result<(), Poisoned> {
        self.poisoned().map_or(Ok(()), Err)
    }

    /// Whether there may be work on the commit path.
    pub(crate) fn has_work(&self) -> bool {
        self.abandoned.is_none() && (self.dirty || self.in_hand.is_some())
    }

    /// Returns the time at which the core needs its next tick.
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        let core = if self.abandoned.is_some() { None } else { self.core.next_deadline() };
        core.into_iter().chain(self.callers_deadline()).min()
    }

    /// Returns the time at which the turns, the feeds or the sleeping tasks need a tick.
    pub(crate) fn callers_deadline(&self) -> Option<Monotonic> {
        let deadlines =
            [self.deciders.turns.next_deadline(), self.feeds.next_deadline(), self.alarms.next_deadline()];
        deadlines.into_iter().flatten().min()
    }

    pub(crate) fn tick_callers(&mut self, now: Monotonic, wakes: &mut Wakes) {
        self.deciders.tick(now, wakes);
        self.feeds.tick(now, &mut wakes.wakers);
        self.alarms.tick(now, &mut wakes.wakers);
    }

    pub(crate) const fn feeds(&mut self) -> (&mut Feeds<Waker>, &View<F>) {
        (&mut self.feeds, self.core.view())
    }

    /// Whether a task waits for a commit. Unlike a thread, a task cannot lead.
    pub(crate) fn is_polled(&self) -> bool {
        let watched = self.watches.iter().map(|(_, state)| state);
        self.commits.iter().chain(watched).any(|state| state.is_polled())
    }

    /// Whether a commit is pending that more records can join.
    pub(crate) fn can_gather(&self) -> bool {
        let has_room = !self.commits.is_empty() && !self.commits.has_full_one();
        has_room && !self.closing && self.poisoned().is_none()
    }

    /// Whether it is better to wait for more records before the pending commit starts.
    pub(crate) fn may_linger(&self) -> bool {
        self.can_gather() && !self.is_polled()
    }

    /// Returns the oldest commit or watch for which a thread waits. That thread can lead.
    pub(crate) fn next_leader(&self) -> Option<Arc<SharedOutcome>> {
        let watched = self.watches.iter().map(|(_, state)| state);
        self.commits.iter().chain(watched).find(|state| state.has_waiters()).cloned()
    }

    /// Whether the journal is closed or poisoned, so that it gets no new records.
    pub(crate) fn is_over(&self) -> bool {
        self.closed || self.poisoned().is_some()
    }

    /// Applies an output of the core. Returns an effect only if the leader must perform it.
    pub(crate) fn apply_output(&mut self, output: Output, wakes: &mut Wakes) -> Option<(EffectId, Effect)> {
        match output {
            Output::Effect { id, effect } if effect.is_background() => {
                self.background.push_back((id, effect));
            }
            Output::Effect { id, effect } => {
                if let Effect::Create { file_len, head, .. } = &effect {
                    // A spare file is prepared with zeros for the next segment. If segments have no zeros
                    // after their head, they need no spare.
                    self.spare.is_useful = *file_len > head.len() as u64;
                    self.retention.segment_created = true;
                }
                return Some((id, effect));
            }
            Output::Written { end, commit } => {
                self.written = commit;
                self.counted.note(end);
                self.settle_up_to(commit, &Outcome::Acknowledged, wakes);
                self.note_progress(wakes);
            }
            Output::Durable { end, commit } => {
                if commit > self.written {
                    self.written = commit;
                    self.counted.note(end);
                }
                self.durable = commit;
                self.settle_up_to(commit, &Outcome::Acknowledged, wakes);
                let is_durable = |watch: &Watch| matches!(watch, Watch::Durable(of) if *of <= commit);
                self.settle_watches(is_durable, &Outcome::Acknowledged, wakes);
                self.note_progress(wakes);
            }
            Output::RolledBack { commit, shortage, .. } => {
                self.settle_up_to(commit, &Outcome::RolledBack(shortage), wakes);
                let written = self.written;
                let is_lost =
                    |watch: &Watch| matches!(watch, Watch::Durable(of) if written < *of && *of <= commit);
                self.settle_watches(is_lost, &Outcome::RolledBack(shortage), wakes);
                // A rollback has no new records for readers. But the engine thread of a session waits like a
                // reader. It must wake the producers that wait for room, because the rollback has made room.
                self.rollbacks += 1;
                self.wake_readers(wakes);
            }
            Output::Trimmed { .. } => self.note_progress(wakes),
            Output::Poisoned(poison) => self.fail_all_waiters(Poisoned::Disk(poison), wakes),
            Output::Closed => {
                self.closed = true;
                self.settle_watches(|_| true, &Outcome::Acknowledged, wakes);
                self.note_progress(wakes);
            }
        }
        None
    }

    /// Stops the journal for a reason outside of the core. The core is not used after this.
    pub(crate) fn poison(&mut self, reason: Poisoned, wakes: &mut Wakes) {
        self.abandoned = Some(reason);
        self.in_hand = None;
        self.background.clear();
        self.fail_all_waiters(reason, wakes);
    }

    fn settle_up_to(&mut self, commit: CommitId, outcome: &Outcome, wakes: &mut Wakes) {
        while let Some(state) = self.commits.pop_up_to(commit) {
            wakes.settle(state, outcome.clone());
        }
    }

    fn settle_watches(&mut self, is_reached: impl Fn(&Watch) -> bool, outcome: &Outcome, wakes: &mut Wakes) {
        for (_, state) in self.watches.extract_if(.., |(watch, _)| is_reached(watch)) {
            wakes.settle(state, outcome.clone());
        }
    }

    fn fail_all_waiters(&mut self, poisoned: Poisoned, wakes: &mut Wakes) {
        let watching = self.watches.drain(..).map(|(_, state)| state);
        let committing = std::iter::from_fn(|| self.commits.pop());
        for state in watching.chain(committing) {
            wakes.settle(state, Outcome::Poisoned(poisoned));
        }
        self.note_progress(wakes);
    }

    /// Wakes the retention thread.
    pub(crate) fn request_retention(&mut self, wakes: &mut Wakes) {
        self.retention.request();
        wakes.retention = true;
    }

    /// Wakes readers, and the retention thread if it has work.
    pub(crate) fn note_progress(&mut self, wakes: &mut Wakes) {
        let end = self.view().durable_end();
        if self.retention.take_due(end) || self.is_over() {
            self.request_retention(wakes);
        }
        if self.is_over() {
            self.deciders.close(wakes);
            self.alarms.close(&mut wakes.wakers);
        }
        // Only a journal of events has feeds.
        if let Some(events) = (self.core.view() as &dyn Any).downcast_ref() {
            let is_over = self.is_over();
            self.feeds.advance(events, is_over, &mut wakes.wakers);
        }
        self.wake_readers(wakes);
    }

    pub(crate) fn wake_readers(&mut self, wakes: &mut Wakes) {
        wakes.readers |= self.waiting_readers > 0;
        self.reader_wakers.move_to(&mut wakes.wakers);
    }
}
