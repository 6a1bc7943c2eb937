//! The retention thread of a bus, and closing the bus. The thread applies the retention policy, records
//! changes that no caller waits for, and makes room for new events. Without work and without a deadline it
//! retires, and the next work starts a new one.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use strandline_core::bus::DiskUsage;
use strandline_core::{JournalName, Seq};

use super::open::SUBSCRIPTIONS;
use super::{EventBusError, SharedBus};
use crate::clock::timestamp;
use crate::directory::files::listing::{entries, files_in};
use crate::disk::Disk;
use crate::journal::EVENT_JOURNAL;
use crate::journal::changes::{RetentionAlarm, RetentionThread};
#[cfg(test)]
use crate::sync::THREADLESS;
use crate::sync::{Locked, thread};
use crate::threads::shifts::{Duty, Shifts};
use crate::threads::standby::TaskStep;

impl Duty for SharedBus {
    type Progress = ();

    fn thread_name(&self) -> String {
        #[cfg(test)]
        if self.events.shared().performer.disk().location().is_some_and(|path| path.ends_with(THREADLESS)) {
            return THREADLESS.into();
        }
        "strandline-bus".into()
    }

    /// Runs the retention thread until the bus is idle or closed. It outlives the journal of events, because
    /// accepted events may wait for room until that journal is closed. If that journal stops after a failure,
    /// the thread still records acknowledgements.
    fn run(self: &Arc<Self>) {
        self.lock().retention_thread = Some(thread::current().id());
        while self.step(RetentionThread::Own) != TaskStep::Done {}
    }

    fn take_turn(self: &Arc<Self>, (): &mut ()) -> TaskStep {
        self.step(RetentionThread::Standby)
    }
}

impl SharedBus {
    /// Waits for the next work of the retention thread, and does it.
    fn step(self: &Arc<Self>, thread: RetentionThread) -> TaskStep {
        let Some(alarm) = self.next_alarm() else {
            let _ = self.end();
            self.with_shifts(Shifts::end);
            return TaskStep::Done;
        };
        let inner = Arc::clone(self);
        let resume = Box::new(|shifts: &Shifts| {
            if inner.check_process().is_ok() {
                shifts.start(inner);
            }
        });
        let turn = self.events.wait_for_retention_work(alarm, thread, resume);
        if turn == TaskStep::Worked {
            self.make_room();
            while self.events.shared().tend_next_index() {
                self.events.shared().summarise_later();
                self.make_room();
            }
        }
        turn
    }

    fn with_shifts<R>(&self, call: impl FnOnce(&mut Shifts) -> R) -> Option<R> {
        self.events.shared().lock().retention.shifts.as_mut().map(call)
    }

    /// Returns when to apply the retention policy next. If a new durable event can change that time, it also
    /// returns the current end of the events, so that the caller notices the event. Returns `None` once the
    /// bus is closed.
    fn next_alarm(&self) -> Option<RetentionAlarm> {
        let state = self.lock();
        match (state.closing, self.events.is_over()) {
            (false, false) => {}
            (false, true) => {
                return Some(RetentionAlarm { deadline: state.core.record_deadline(), saw: None });
            }
            // During a close, the thread only makes room for events that were accepted before.
            (true, false) => return Some(RetentionAlarm::default()),
            (true, true) => return None,
        }
        let now = self.events.monotonic();
        Some(self.events.with_view(|events| {
            let saw = state.core.awaits_events(events).then(|| events.durable_end());
            RetentionAlarm { deadline: state.core.next_deadline(now, events), saw }
        }))
    }

    /// Applies the retention policy, and refuses events that wait for room if no trim can make room. Errors
    /// are ignored here: failed records are retried, and the users of a stopped journal get its error.
    fn make_room(&self) {
        let waiting = self.events.needs_trim();
        if waiting.is_some() {
            let mut state = self.lock();
            // An event waits for room. If a trim is pending because its losses could not be recorded, try
            // again at once.
            if state.core.is_trimming() {
                state.core.record_now();
            }
        }
        // If the disk panics, the journal is already poisoned. Catch the panic, because events that wait for
        // room must still be refused.
        let applied = catch_unwind(AssertUnwindSafe(|| self.apply_retention()));

        let Some(first) = waiting else { return };
        let may_get_room = matches!(applied, Ok(Ok(()))) && self.lock().core.is_trimming();
        if !may_get_room {
            self.events.refuse_waiting(first);
        }
    }

    /// Applies the retention policy. It records the losses of subscribers and trims events until nothing is
    /// left to trim.
    pub(super) fn apply_retention(&self) -> Result<(), EventBusError> {
        let retention = self.budget.config.retention;
        let has_limit = retention.compact_above.min(retention.bytes_max) < u64::MAX;
        loop {
            // The listing of the directory takes longer with each segment.
            let occupied = if has_limit { self.occupied() } else { self.budget.occupied(0, 0) };
            let first = self.events.first();
            let mut state = self.lock();
            if !self.events.is_ending() {
                let now = self.events.monotonic();
                self.events.with_view(|events| state.core.tick(now, timestamp(), events, occupied));
                // This runs at the opening, after the rotation for the first tag, and before each trim.
                self.events.warn_of_size_limit_if_tagged();
            }
            let was_trimming = state.core.is_trimming();
            self.record(state, None)?;
            if !was_trimming {
                return Ok(());
            }

            let is_unfinished = self.lock().core.is_trimming();
            let can_continue = match is_unfinished {
                // Another thread is recording the losses of this trim, or the bus will try again to record
                // them.
                true => self.await_records()?,
                // If nothing was trimmed, the journal is being closed.
                false => self.events.first() > first,
            };
            if !can_continue {
                return Ok(());
            }
        }
    }

    /// Counts what each subscription loses by a trim of the journal itself, while the events still exist. Returns
    /// the end of the counted events.
    pub(super) fn prepare_trim(&self, to: Seq) -> Seq {
        let Ok(mut state) = self.lock_open() else { return Seq::ZERO };
        let to = self.events.with_view(|events| {
            state.core.trim_to(to, timestamp(), events);
            to.min(events.durable_end())
        });
        self.events.wake_retention();
        to
    }

    pub(super) fn close(self: &Arc<Self>) -> Result<(), EventBusError> {
        self.check_process()?;
        let is_retention_thread = {
            let mut state = self.lock();
            state.closing = true;
            state.retention_thread == Some(thread::current().id())
        };
        self.events.notify_readers();
        if is_retention_thread || self.with_shifts(|shifts| shifts.is_on_standby_thread()) == Some(true) {
            // This thread woke a task whose waker closes the bus. The thread cannot wait for itself.
            let inner = Arc::clone(self);
            let closer = thread::spawn("strandline-close".into(), move || drop(inner.close()));
            if closer.is_err() {
                // The retention completes the close, and refuses the events that wait for room.
                self.events.shared().close_later();
                self.events.wake_retention();
            }
            return Ok(());
        }
        if !self.events.shared().can_be_waited_for() || !self.records.shared().can_be_waited_for() {
            // This thread leads a commit or does the housekeeping of a journal, so it cannot wait for that
            // journal. The journal closes after this work, and the retention thread completes the close of
            // the bus.
            self.events.wake_retention();
            return Ok(self.events.close()?);
        }

        // Flush first, because a closing journal makes no room for waiting events. Ignore the result, because
        // the publishers of these events receive the errors.
        let _ = self.events.flush();
        let events = self.events.close();
        self.events.wake_retention();

        // A second caller of `close` also waits here for the end.
        let mut thread = self.retention_thread.locked();
        if let Some(thread) = thread.take() {
            // If the thread panicked, the call of `end` below does its work.
            let _ = thread.join();
        }
        drop(thread);
        if let Some(running) = self.with_shifts(|shifts| shifts.running()) {
            running.await_none();
        }

        let ended = self.end();
        events?;
        ended
    }

    /// Records all positions and closes the journal `subscriptions`. Later calls return the result of the
    /// first call.
    fn end(&self) -> Result<(), EventBusError> {
        let mut state = self.lock();
        if let Some(ended) = &state.ended {
            return ended.clone();
        }
        self.events.with_view(|events| state.core.record_events_end(events));
        state.core.record_now();
        let recorded = self.record(state, None);
        let recorded = recorded.and_then(|()| match self.await_records()? {
            true => Ok(()),
            false => Err(EventBusError::NoSpace),
        });
        let ended = self.records.close().map_err(EventBusError::from).and(recorded);
        self.lock().ended = Some(ended.clone());
        ended
    }

    /// Returns the disk usage from which retention decides what to drop. Copies that recovery made of
    /// truncated bytes do not count, so that they take no space from events.
    pub(super) fn occupied(&self) -> DiskUsage {
        let others = other_bytes(&**self.events.shared().performer.disk()).unwrap_or(0);
        self.budget.occupied(others, self.events.bytes_needed())
    }
}

/// Returns the size of all files except event segments. Returns `None` if the directory cannot be listed.
/// The caller can then use 0, because the limit of the event segments leaves room for the other files.
pub fn other_bytes(disk: &dyn Disk) -> Option<u64> {
    let entries = entries(disk).ok()?;
    let files = |name| files_in(&entries, &JournalName::own(name)).ok();
    let events = files(EVENT_JOURNAL)?;
    let records = files(SUBSCRIPTIONS)?;
    Some(events.other_bytes + records.other_bytes + records.listing.bytes())
}
