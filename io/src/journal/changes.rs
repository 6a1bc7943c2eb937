//! Waiting for changes of a journal, such as new durable records or notifications by other threads.

use strandline_core::base::Monotonic;
use strandline_core::{Framing, Seq, View};

use crate::journal::Journal;
use crate::journal::shared::{JournalState, Shared, Wakes};
use crate::poisoned::Poisoned;
use crate::sync::{Instant, Locked, wait_while};
use crate::threads::shifts::{IDLE, Shifts};
use crate::threads::standby::TaskStep;

/// The state of a journal that a thread has seen. The thread passes it to [`Journal::wait_for_change`], which
/// returns at once if the journal has changed since then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Observed {
    pub(crate) durable_end: Seq,
    notifications: u64,
}

/// The reasons to wake the retention thread of a bus, which drops old events. Journals outside of a bus have
/// no such thread.
#[derive(Default)]
pub(crate) struct RetentionWork {
    /// Whether a segment was created since the thread was last woken.
    pub(crate) segment_created: bool,
    /// Whether the thread has work, for example because a segment was created, or because an append waits
    /// until old events are dropped to make room.
    pub(crate) requested: bool,
    /// The end of the durable records that the thread has seen. `None` if the thread does not wait for more.
    pub(crate) saw: Option<Seq>,
    /// Starts the thread again. `None` unless it has retired.
    pub(crate) resume: Option<Resume>,
    /// `None` until the bus is open.
    pub(crate) shifts: Option<Shifts>,
}

/// Starts a shift of the retention thread.
pub(crate) type Resume = Box<dyn FnOnce(&Shifts) + Send>;

impl RetentionWork {
    /// Notes that the thread has work, and starts it if it has retired.
    pub(crate) fn request(&mut self) {
        self.requested = true;
        if let (Some(resume), Some(shifts)) = (self.resume.take(), &self.shifts) {
            resume(shifts);
        }
    }

    /// Returns whether to wake the thread because of a new segment or new records before `end`. Each of them
    /// wakes it only once.
    pub(crate) fn take_due(&mut self, end: Seq) -> bool {
        let has_new_records = self.saw.take_if(|saw| *saw < end).is_some();
        std::mem::take(&mut self.segment_created) || has_new_records
    }
}

/// The reasons for which the retention thread wants to wake up, besides a request.
#[derive(Clone, Copy, Default)]
pub(crate) struct RetentionAlarm {
    pub(crate) deadline: Option<Monotonic>,
    /// The durable end that the thread has seen, if it waits for the next durable record.
    pub(crate) saw: Option<Seq>,
}

/// The thread that does the retention work.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetentionThread {
    /// The bus has its own thread, which may block.
    Own,
    /// The standby thread serves other buses too, so it waits for nothing.
    Standby,
}

impl<F: Framing> JournalState<F> {
    pub(crate) fn observed(&self) -> Observed {
        Observed { durable_end: self.view().durable_end(), notifications: self.notifications }
    }
}

impl<F: Framing> Journal<F> {
    /// Calls `look` with the view, under the journal's lock.
    pub(crate) fn with_view<R>(&self, look: impl FnOnce(&View<F>) -> R) -> R {
        look(self.shared().lock().view())
    }

    /// Waits until the journal differs from `seen`, or is closed or poisoned. Returns false if the deadline
    /// passes first.
    pub(crate) fn wait_for_change(&self, seen: Observed, deadline: Option<Instant>) -> bool {
        let shared = self.shared();
        let mut state = shared.lock();
        while state.observed() == seen && !state.is_over() {
            match shared.wait_for_progress(state, deadline) {
                Some(again) => state = again,
                None => return false,
            }
        }
        true
    }

    /// Registers `waker` to be woken at the next change. Returns whether there is a change already.
    pub(crate) fn register_for_change(&self, seen: Observed, waker: &std::task::Waker) -> bool {
        let mut state = self.shared().lock();
        let has_changed = state.observed() != seen || state.is_over();
        if !has_changed {
            state.reader_wakers.register(waker);
        }
        has_changed
    }

    /// Wakes the journal's readers after a change outside of the journal, such as an acknowledgement in its
    /// bus.
    pub(crate) fn notify_readers(&self) {
        let mut wakes = Wakes::default();
        let mut state = self.shared().lock();
        state.notifications += 1;
        state.wake_readers(&mut wakes);
        drop(state);
        self.shared().wake(&mut wakes);
    }

    /// Blocks the retention thread, which drops old events, until it has work or `alarm` is due.
    ///
    /// The thread has work when a segment was created, an append needs a trim, or the journal was closed or
    /// poisoned. It also has work after a call of [`wake_retention`](Self::wake_retention).
    ///
    /// Without a deadline, the thread retires after [`IDLE`], and the next work calls `resume`.
    pub(crate) fn wait_for_retention_work(
        &self,
        alarm: RetentionAlarm,
        thread: RetentionThread,
        resume: Resume,
    ) -> TaskStep {
        let RetentionAlarm { deadline, saw } = alarm;
        let may_block = thread == RetentionThread::Own;

        let shared = self.shared();
        let mut state = shared.lock();
        state.retention.saw = saw;
        let has_news = saw.is_some_and(|saw| saw != state.view().durable_end());
        let left = deadline.map(|deadline| shared.clock.until(deadline));
        if may_block && !has_news {
            let has_no_work = |state: &mut JournalState<F>| !state.retention.requested;
            state = wait_while(&shared.retention_wakeup, state, left.or(Some(IDLE)), has_no_work);
        }

        // A thread that may block has slept until its deadline, unless it has other work.
        let is_due = left.is_some_and(|left| may_block || left.is_zero());
        if state.retention.requested || has_news || is_due {
            state.retention.requested = false;
            state.retention.saw = None;
            TaskStep::Worked
        } else if deadline.is_some() {
            TaskStep::Waits
        } else {
            state.retention.resume = Some(resume);
            TaskStep::Done
        }
    }

    /// Wakes the thread that sleeps in [`wait_for_retention_work`](Self::wait_for_retention_work).
    pub(crate) fn wake_retention(&self) {
        let shared = self.shared();
        shared.lock().retention.request();
        shared.retention_wakeup.notify_all();
    }

    /// Returns the sequence number of the oldest record if new records wait for space that only a trim can
    /// free.
    pub(crate) fn needs_trim(&self) -> Option<Seq> {
        let mut state = self.shared().lock();
        let first = state.view().first();
        state.core().is_ok_and(|core| core.needs_trim()).then_some(first)
    }

    /// Returns the size in bytes of a new segment for the records that [need a trim](Self::needs_trim), or 0
    /// if there are none.
    pub(crate) fn bytes_needed(&self) -> u64 {
        self.shared().lock().core().map_or(0, |core| core.bytes_needed())
    }

    /// Refuses the records that wait for a trim, but only if the journal still starts at `first`. If it was
    /// trimmed since then, other records may wait now. The retention thread must first try to make room for
    /// them.
    pub(crate) fn refuse_waiting(&self, first: Seq) {
        let shared = self.shared();
        let mut state = shared.lock();
        if state.view().first() != first {
            return;
        }
        if let Ok(core) = state.core() {
            core.refuse_waiting();
            state.dirty = true;
            if !state.leading {
                shared.wake_housekeeping(&mut state);
            }
        }
    }

    /// Sets a function to call once if the journal stops after a failure.
    pub(crate) fn on_stop(&self, on_stop: impl FnOnce(Poisoned) + Send + 'static) {
        let shared = self.shared();
        *shared.on_stop.locked() = Some(Box::new(on_stop));
        // The journal may have stopped already.
        shared.report_stop();
    }

    /// Whether the journal is closed or poisoned, so that it gets no new records.
    pub(crate) fn is_over(&self) -> bool {
        self.shared().lock().is_over()
    }

    /// Whether the journal is closed, closing or poisoned. Such a journal is not trimmed any longer.
    pub(crate) fn is_ending(&self) -> bool {
        let state = self.shared().lock();
        state.closing || state.is_over()
    }

    /// Returns the time on the journal's monotonic clock.
    pub(crate) fn monotonic(&self) -> Monotonic {
        self.shared().clock.monotonic()
    }
}

impl<F: Framing> Shared<F> {
    /// Calls the function that was set with [`Journal::on_stop`] if the journal stopped after a failure.
    pub(crate) fn report_stop(&self) {
        let Some(poisoned) = self.lock().poisoned() else { return };
        let on_stop = self.on_stop.locked().take();
        if let Some(on_stop) = on_stop {
            on_stop(poisoned);
        }
    }

    /// Stops the journal because another journal that it depends on has stopped.
    pub(crate) fn stop(&self, reason: Poisoned) {
        let mut wakes = Wakes::default();
        let mut state = self.lock();
        if state.poisoned().is_none() && !state.closed {
            state.poison(reason, &mut wakes);
            self.wake_housekeeping(&mut state);
        }
        drop(state);
        self.wake(&mut wakes);
    }
}
