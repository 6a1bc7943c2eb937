//! Lets a task sleep without a runtime. The housekeeping thread or the commit leader wakes it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::mem::DropGuard;
use std::task::{Poll, Waker};

use strandline_core::Framing;
use strandline_core::base::Monotonic;

use crate::journal::shared::Shared;

/// The sleeping tasks of a journal.
#[derive(Default)]
pub(crate) struct Alarms {
    wakers: BTreeMap<AlarmId, Waker>,
    last_number: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct AlarmId {
    deadline: Monotonic,
    number: u64,
}

impl Alarms {
    pub(crate) fn next_deadline(&self) -> Option<Monotonic> {
        self.wakers.first_key_value().map(|(id, _)| id.deadline)
    }

    /// Collects the wakers that are due.
    pub(crate) fn tick(&mut self, now: Monotonic, woken: &mut Vec<Waker>) {
        while let Some(due) = self.wakers.first_entry().filter(|entry| entry.key().deadline <= now) {
            woken.push(due.remove());
        }
    }

    /// Collects all wakers, because a journal that is over has no thread to wake them later.
    pub(crate) fn close(&mut self, woken: &mut Vec<Waker>) {
        woken.extend(std::mem::take(&mut self.wakers).into_values());
    }
}

impl<F: Framing> Shared<F> {
    /// Waits for some milliseconds, or until the journal is closed or poisoned.
    pub(crate) async fn sleep(&self, ms: u64) {
        let Some(id) = self.new_alarm(ms) else { return };
        // Removes the alarm of a cancelled sleep.
        let _alarm = DropGuard::new(id, |id| {
            // Dropping a waker runs foreign code, so the lock is released first.
            let _waker = self.try_lock().map(|mut state| state.alarms.wakers.remove(&id));
        });
        let rung = poll_fn(|context| {
            // Declared before the lock, so that the old waker is dropped without it.
            let _replaced;
            let mut state = self.lock();
            if state.is_over() || self.clock.monotonic() >= id.deadline {
                return Poll::Ready(());
            }
            _replaced = state.alarms.wakers.insert(id, context.waker().clone());
            self.watch_deadline(&mut state);
            Poll::Pending
        });
        rung.await;
    }

    /// Returns `None` in a forked process.
    fn new_alarm(&self, ms: u64) -> Option<AlarmId> {
        let mut state = self.try_lock().ok()?;
        state.alarms.last_number += 1;
        Some(AlarmId { deadline: self.clock.monotonic().after(ms), number: state.alarms.last_number })
    }
}
