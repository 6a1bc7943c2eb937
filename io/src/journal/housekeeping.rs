//! The housekeeping thread does the work for which no caller waits:
//!
//! - It commits records that were appended without waiting.
//! - It syncs at intervals, if the sync policy says so.
//! - When the journal is idle, it writes a mark, which proves that the last records are durable.
//! - It preallocates space, and prepares a spare: a file of zeros that becomes the next segment.
//! - It removes trimmed segments.
//! - It lets a worker pack and store the index of a sealed segment, and write summaries. In a bus, the retention
//!   thread sees to that.
//! - After a close, it stores the index of the last segment, and the summaries that are still due.
//!
//! The thread sleeps until another thread wakes it or the core's next deadline is reached. Without work and
//! without a deadline it retires, and the next wake-up starts a new one. So an idle journal has no thread. If
//! the system refuses a thread, the [`Standby`] thread does the work.

use std::mem::DropGuard;
use std::sync::{Arc, Weak};
use std::time::Duration;

use strandline_core::base::{CommitId, Monotonic};
use strandline_core::storage::SegmentView;
use strandline_core::storage::side::{IndexHome, SummaryBuilder};
use strandline_core::{Config, Framing, SegmentId};

use crate::journal::commit::LeadUntil;
use crate::journal::shared::{JournalState, Parked, Shared};
use crate::journal::side_files::{ask, store_last_index, tend_index};
use crate::journal::summaries::store_summaries;
use crate::sync::thread::{self, ThreadId};
use crate::sync::{Locked, MutexGuard, wait_while};
use crate::threads::shifts::{Duty, IDLE, Shifts};
use crate::threads::standby::{Standby, TaskStep};

/// How long the thread lingers before it starts a commit for which no other thread waits. More records can
/// join the commit during this time.
const LINGER: Duration = Duration::from_millis(1);
/// How long the thread sleeps while other threads commit. It is less than the default of `idle_mark_ms`.
const BUSY_MS: u64 = 20;

/// The threads that do the housekeeping of a journal.
pub(crate) struct Housekeeping<F: Framing> {
    shared: Weak<Shared<F>>,
    /// Whether no thread does it. [`JournalState::parked`] is then [`Parked::Forever`].
    pub(crate) is_retired: bool,
    /// The journal's own thread, once it runs.
    thread: Option<ThreadId>,
    pub(super) shifts: Shifts,
    /// The segment that was active when the thread last looked for indexes to pack.
    packed_before: Option<SegmentId>,
    /// Whether it has ever found one.
    has_packed: bool,
}

impl<F: Framing> Housekeeping<F> {
    pub(crate) fn new(shared: Weak<Shared<F>>, standby: Arc<Standby>) -> Self {
        Self {
            shared,
            is_retired: true,
            thread: None,
            shifts: Shifts::new(standby),
            packed_before: None,
            has_packed: false,
        }
    }

    /// Whether the housekeeping may need the calling thread.
    pub(crate) fn needs_this_thread(&self) -> bool {
        self.thread == Some(thread::current().id()) || self.shifts.is_on_standby_thread()
    }
}

/// The state that a shift keeps between its steps.
#[derive(Default)]
pub(crate) struct Progress {
    lingered_for: Option<CommitId>,
    led_at: Option<Monotonic>,
    /// The number of commits when another thread was last seen to lead.
    commits: u64,
}

impl<F: Framing> Duty for Shared<F> {
    type Progress = Progress;

    fn thread_name(&self) -> String {
        format!("strandline-{}", self.performer.journal())
    }

    /// Runs until the journal is idle, closed or poisoned.
    fn run(self: &Arc<Self>) {
        let mut state = self.lock();
        let mut progress = Progress::default();
        state.housekeeping.thread = Some(thread::current().id());
        while let Some((next, parked)) = self.step(state, &mut progress) {
            state = self.park(next, parked);
            if state.parked == Parked::Forever {
                return state.retire();
            }
        }
    }

    fn take_turn(self: &Arc<Self>, progress: &mut Progress) -> TaskStep {
        match self.step(self.lock(), progress) {
            None => TaskStep::Done,
            Some((_, Parked::No)) => TaskStep::Worked,
            Some((mut state, Parked::Forever)) if state.may_retire() => {
                state.retire();
                TaskStep::Done
            }
            Some(_) => TaskStep::Waits,
        }
    }
}

impl<F: Framing> Shared<F> {
    /// Starts the housekeeping of a journal that has no thread.
    #[cold]
    pub(crate) fn start_housekeeping(&self, state: &mut JournalState<F>) {
        // A thread of a forked process would write the files of the original process.
        if let Some(shared) = state.housekeeping.shared.upgrade()
            && !self.is_forked()
        {
            state.housekeeping.is_retired = false;
            state.housekeeping.shifts.start(shared);
        }
    }

    /// Wakes the housekeeping thread if it would miss a deadline that a caller has just set. A leader does that itself
    /// when it stops.
    pub(crate) fn watch_deadline(&self, state: &mut JournalState<F>) {
        let sleeps_too_long = state.callers_deadline().is_some_and(|deadline| match state.parked {
            Parked::Until(at) => deadline < at,
            parked => parked == Parked::Forever,
        });
        if sleeps_too_long && !state.leading {
            self.wake_housekeeping(state);
        }
    }

    /// Waits until the housekeeping of a closed or poisoned journal has ended, and no longer refers to it.
    pub(crate) fn await_housekeeping(&self) {
        let mut state = self.lock();
        self.wake_housekeeping(&mut state);
        let running = state.housekeeping.shifts.running();
        drop(state);
        running.await_none();
    }

    /// Does the next piece of work, and returns how long to sleep. `None` if the housekeeping has ended.
    fn step<'a>(
        &'a self,
        state: MutexGuard<'a, JournalState<F>>,
        progress: &mut Progress,
    ) -> Option<(MutexGuard<'a, JournalState<F>>, Parked)> {
        // When the housekeeping ends, this reports a failure that stopped the journal, even after a panic.
        let report = DropGuard::new(self, Self::report_stop);
        // Declared after the guard. So if this thread panics, it releases the lock before the guard takes it.
        let mut state = state;
        let mut parked = Parked::No;
        state.parked = Parked::No;

        if let Some((id, effect)) = state.background.pop_front() {
            state = self.perform_in_background(state, id, effect);
            // A thread may wait for this effect, for example to close the journal. So do not linger before
            // the next commit.
            progress.lingered_for = state.commits.newest_id();
        } else if (state.leading || !state.has_work())
            && let Some(len) = state.wanted_spare()
        {
            drop(state);
            // A failure is harmless, because the next segment then gets a new file.
            let _ = self.performer.prepare_spare(len);
            state = self.lock();
        } else if self.index_files.home != IndexHome::TagsInFiles && state.has_unpacked_index() {
            // A worker packs the index, because this thread must stay free to write the commits of tasks.
            let shared = state.housekeeping.shared.clone();
            state.housekeeping.has_packed = true;
            drop(state);
            let job = self.workers.run(move || {
                if let Some(shared) = shared.upgrade() {
                    shared.tend_indexes();
                    shared.summarise_later();
                }
            });
            drop(job);
            state = self.lock();
        } else if state.leading {
            // The leader wakes this thread if it leaves any work behind, or if this thread would miss a
            // deadline. Each commit sets a deadline, so an endless sleep would cost each commit a wake-up.
            let commits = state.counted.counts.commits;
            let is_busy = progress.commits != commits;
            progress.commits = commits;
            parked =
                if is_busy { Parked::Until(self.clock.monotonic().after(BUSY_MS)) } else { Parked::Forever };
        } else if state.has_work()
            && let Some(time) = state.time_to_gather()
        {
            parked = Parked::Gather(time);
        } else if state.has_work() {
            // Linger once for each pending commit, and then lead. If another thread has led meanwhile, a
            // newer commit is pending now, so linger again.
            if progress.lingered_for == state.commits.newest_id() || !state.may_linger() {
                progress.lingered_for = None;
                state.leading = true;
                self.lead(state, LeadUntil::OneCommit);
                state = self.lock();
            } else {
                progress.lingered_for = state.commits.newest_id();
                parked = Parked::Linger;
            }
        } else if state.is_over() {
            // Check this only when no work is left. A failed background effect poisons the journal, and the
            // branch above then wakes the threads that wait for the journal.
            self.end_housekeeping(state);
            return None;
        } else {
            parked = self.until_deadline(&mut state, &mut progress.led_at);
        }

        DropGuard::dismiss(report);
        Some((state, parked))
    }

    /// Returns when the indexes of all sealed segments are packed and stored, also by another thread.
    pub(super) fn tend_indexes(&self) {
        while self.tend_next_index() {}
    }

    /// Packs and stores one index. Returns whether there was one.
    pub(crate) fn tend_next_index(&self) -> bool {
        let _turn = self.tending.locked();
        tend_index(self, self.index_files.above)
    }

    /// Lets a worker write the summaries that are due. The caller must hold no lock.
    pub(crate) fn summarise_later(&self) {
        if !self.index_files.writes_files()
            || ask(self, |core| core.summary_builder(SummaryBuilder::PARTS)).is_none()
        {
            return;
        }
        let shared = self.lock().housekeeping.shared.clone();
        let job = self.workers.run_in_turn(move || {
            if let Some(shared) = shared.upgrade() {
                let _turn = shared.summarising.locked();
                store_summaries(&*shared);
            }
        });
        drop(job);
    }

    fn end_housekeeping(&self, state: MutexGuard<'_, JournalState<F>>) {
        let closed = state.closed.then(|| state.view().clone());
        let closing = state.closing;
        let has_packed = state.housekeeping.has_packed;
        drop(state);

        // Another writer may open the journal next, so a running step of the scrubber has to end.
        drop(self.scrubber.locked());
        if closed.is_some() && has_packed {
            self.tend_indexes();
        }
        self.performer.discard_spare();
        let is_closed = closed.is_some();
        if let Some(view) = closed
            && let Err(failure) = self.performer.note_closed(&view)
        {
            // The closing mark states the same, so nothing is lost.
            tracing::warn!("{}: the manifest was not updated: {failure}", self.performer.journal());
        }

        if self.index_files.writes_files() {
            let _turn = self.tending.locked();
            store_last_index(self, self.index_files.above);
        }

        // No summary may be in progress when the side files close.
        let summarising = self.summarising.locked();
        if is_closed && self.index_files.writes_files() {
            store_summaries(self);
        }
        self.performer.release_manifest();
        drop(summarising);

        self.performer.close_files();
        if closing {
            // If this thread or the leader dropped the last handle, `close` could not wait. So this thread
            // releases the journal's name.
            self.end_lease();
        }
        self.lock().housekeeping.shifts.end();
    }

    /// Returns the sleep until the core's next deadline. If the deadline has passed, marks the core as dirty,
    /// so that this thread leads and the core gets the new time.
    fn until_deadline(&self, state: &mut JournalState<F>, led_at: &mut Option<Monotonic>) -> Parked {
        let now = self.clock.monotonic();
        match state.next_deadline() {
            None => Parked::Forever,
            Some(deadline) if deadline > now => Parked::Until(deadline),
            // The core has already got this time, but cannot start the due work yet. Sleep for a moment
            // instead of spinning.
            Some(_) if *led_at == Some(now) => Parked::Until(now.after(1)),
            Some(_) => {
                *led_at = Some(now);
                state.dirty = true;
                Parked::No
            }
        }
    }

    /// Sleeps until the thread is woken, or until the timeout of `parked`. If the state is still
    /// [`Parked::Forever`] afterwards, the thread must retire.
    fn park<'a>(
        &'a self,
        mut state: MutexGuard<'a, JournalState<F>>,
        parked: Parked,
    ) -> MutexGuard<'a, JournalState<F>> {
        state.parked = parked;
        let timeout = match parked {
            Parked::No => return state,
            Parked::Linger => LINGER,
            Parked::Gather(time) => time,
            Parked::Until(deadline) => self.clock.until(deadline),
            // A journal that was only opened expects no more work.
            Parked::Forever if state.counted.counts.commits == 0 && !state.leading => Duration::ZERO,
            Parked::Forever => IDLE,
        };
        let state = wait_while(&self.work, state, Some(timeout), |state| state.parked != Parked::No);
        wait_while(&self.work, state, None, |state| state.parked == Parked::Forever && !state.may_retire())
    }
}

/// Decides when to prepare a spare file, which becomes the next segment.
pub(crate) struct SparePlan {
    /// Whether the journal preallocates any space in new segments. The amount does not matter, because it can grow.
    pub(crate) is_useful: bool,
    /// The length of a spare in bytes.
    len: u64,
    /// The thread prepares a spare when the active segment is longer than this, in bytes.
    from_bytes: u64,
    /// The segment that was active when the thread last tried to prepare a spare. There is one attempt for
    /// each segment.
    done_for: Option<SegmentId>,
}

impl SparePlan {
    /// A spare is prepared when the active segment is half full, which leaves enough time. Segments without
    /// preallocated space need no spare.
    pub(crate) fn new(config: &Config) -> Self {
        let len = config.preallocate_bytes.min(config.segment_bytes);
        Self { is_useful: len > 0, len, from_bytes: config.segment_bytes / 2, done_for: None }
    }
}

impl<F: Framing> JournalState<F> {
    /// A journal can be over while a leader still performs an effect. A close then waits for the shift, so
    /// the shift must last until the files are released.
    fn may_retire(&self) -> bool {
        !self.is_over()
    }

    fn retire(&mut self) {
        self.parked = Parked::Forever;
        self.housekeeping.is_retired = true;
        self.housekeeping.thread = None;
    }

    /// Whether a segment was sealed whose index is not packed yet. Returns `true` only once for each segment.
    fn has_unpacked_index(&mut self) -> bool {
        let active = self.view().segments().next_back().map(SegmentView::id);
        let has_rotated = self.housekeeping.packed_before != active;
        self.housekeeping.packed_before = active;
        has_rotated && self.poisoned().is_none() && self.core().is_ok_and(|core| core.has_index_to_tend())
    }

    /// Returns the length of the spare file to prepare now, if any. Returns it only once for each active
    /// segment.
    fn wanted_spare(&mut self) -> Option<u64> {
        let active = self.view().segments().next_back()?;
        let id = active.id();
        let is_large = active.bytes() > self.spare.from_bytes;
        let wanted = is_large && self.spare.is_useful && self.spare.done_for != Some(id);
        if !wanted || self.closing || self.poisoned().is_some() || !self.core().ok()?.profits_from_zeros() {
            return None;
        }
        self.spare.done_for = Some(id);
        Some(self.spare.len)
    }
}
