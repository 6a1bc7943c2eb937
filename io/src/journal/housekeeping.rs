//! The housekeeping thread does the work for which no caller waits:
//!
//! - It commits records that were appended without waiting.
//! - It syncs at intervals, if the sync policy says so.
//! - When the journal is idle, it writes a mark, which proves that the last records are durable.
//! - It preallocates space, and prepares a spare: a file of zeros that becomes the next segment.
//! - It removes trimmed segments.
//!
//! The thread sleeps until another thread wakes it or the core's next deadline is reached.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use strandline_core::{Config, Framing, Monotonic, SegmentId};

use crate::journal::commit::LeadUntil;
use crate::journal::shared::{Parked, Shared, State};
use crate::sync::MutexGuard;

/// How long the thread lingers before it starts a commit for which no other thread waits. More records can
/// join the commit during this time.
const LINGER: Duration = Duration::from_millis(1);

/// Runs until the journal is closed or poisoned.
pub(crate) fn run<F: Framing>(shared: &Arc<Shared<F>>) {
    let _report = ReportStopOnDrop(shared);
    let mut state = shared.lock();
    let mut lingered_for = None;
    let mut led_at = None;
    loop {
        state.parked = Parked::No;
        if let Some(effect) = state.background.pop_front() {
            state = shared.perform_in_background(state, effect);
            // A thread may wait for this effect, for example to close the journal. So do not linger before
            // the next commit.
            lingered_for = state.commits.newest_id();
        } else if state.leading {
            // The leader wakes this thread if it leaves any work behind.
            state = shared.park(state, Parked::Forever);
        } else if state.has_work() {
            // Linger once for each pending commit, and then lead. If another thread has led meanwhile, a
            // newer commit is pending now, so linger again.
            if lingered_for == state.commits.newest_id() || !state.may_linger() {
                lingered_for = None;
                state.leading = true;
                shared.lead(state, LeadUntil::OneCommit);
                state = shared.lock();
            } else {
                lingered_for = state.commits.newest_id();
                state = shared.park(state, Parked::Linger);
            }
        } else if state.closed || state.poisoned().is_some() {
            // Check this only when no work is left. A failed background effect poisons the journal, and the
            // branch above then wakes the threads that wait for the journal.
            break;
        } else if let Some(len) = state.wanted_spare() {
            drop(state);
            // A failure is harmless, because the next segment then gets a new file.
            let _ = shared.performer.prepare_spare(len);
            state = shared.lock();
        } else {
            state = shared.wait_for_deadline(state, &mut led_at);
        }
    }
    let closed = state.closed.then(|| state.view().clone());
    let closing = state.closing;
    drop(state);
    shared.performer.discard_spare();
    if let Some(Err(failure)) = closed.map(|view| shared.performer.note_closed(&view)) {
        // The closing mark states the same, so nothing is lost.
        tracing::warn!("{}: the manifest was not updated: {failure}", shared.performer.journal());
    }
    shared.performer.release_manifest();
    shared.performer.close_files();
    if closing {
        // If this thread or the leader dropped the last handle, `close` could not wait. So this thread
        // releases the journal's name.
        shared.end_lease();
    }
}

/// When the thread ends, reports a failure that stopped the journal, even if the thread panicked.
struct ReportStopOnDrop<'a, F: Framing>(&'a Shared<F>);

impl<F: Framing> Drop for ReportStopOnDrop<'_, F> {
    fn drop(&mut self) {
        self.0.report_stop();
    }
}

impl<F: Framing> Shared<F> {
    /// Sleeps until the core's next deadline. If the deadline has passed, marks the core as dirty, so that
    /// this thread leads and the core gets the new time.
    fn wait_for_deadline<'a>(
        &'a self,
        mut state: MutexGuard<'a, State<F>>,
        led_at: &mut Option<Monotonic>,
    ) -> MutexGuard<'a, State<F>> {
        let now = self.clock.monotonic();
        match state.next_deadline() {
            None => self.park(state, Parked::Forever),
            Some(deadline) if deadline > now => self.park(state, Parked::Until(deadline)),
            // The core has already got this time, but cannot start the due work yet. Sleep for a moment
            // instead of spinning.
            Some(_) if *led_at == Some(now) => self.park(state, Parked::Until(now.after(1))),
            Some(_) => {
                *led_at = Some(now);
                state.dirty = true;
                state
            }
        }
    }

    /// Sleeps until the thread is woken, or until the timeout of `parked`.
    fn park<'a>(&'a self, mut state: MutexGuard<'a, State<F>>, parked: Parked) -> MutexGuard<'a, State<F>> {
        state.parked = parked;
        let timeout = match parked {
            Parked::No => return state,
            Parked::Linger => LINGER,
            Parked::Until(deadline) => self.clock.until(deadline),
            Parked::Forever => {
                return self
                    .work
                    .wait_while(state, |state| state.parked != Parked::No)
                    .unwrap_or_else(PoisonError::into_inner);
            }
        };
        let waited = self.work.wait_timeout_while(state, timeout, |state| state.parked != Parked::No);
        waited.unwrap_or_else(PoisonError::into_inner).0
    }
}

/// Decides when to prepare a spare file, which becomes the next segment.
pub(crate) struct SparePlan {
    /// The length in bytes of the spare for the next segment, or 0 if the segment needs none.
    pub(crate) len: u64,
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
        Self { len, from_bytes: config.segment_bytes / 2, done_for: None }
    }
}

impl<F: Framing> State<F> {
    /// Returns the length of the spare file to prepare now, if any. Returns it only once for each active
    /// segment.
    fn wanted_spare(&mut self) -> Option<u64> {
        let active = self.view().segments().next_back()?;
        let (id, is_large) = (active.id(), active.bytes() > self.spare.from_bytes);
        let wanted = is_large && self.spare.len > 0 && self.spare.done_for != Some(id);
        if !wanted || self.closing || self.poisoned().is_some() {
            return None;
        }
        self.spare.done_for = Some(id);
        Some(self.spare.len)
    }
}
