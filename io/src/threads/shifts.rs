//! Threads that run only while they have work. A shift lasts from a wake-up until the thread retires or ends.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use crate::sync::thread::{self, ThreadId};
use crate::sync::{Condvar, Locked, Mutex};
use crate::threads::standby::{Standby, TaskStep, TimerId};

/// How long a thread waits for more work before it retires.
pub(crate) const IDLE: Duration = Duration::from_millis(200);

/// Work that is done in shifts.
pub(crate) trait Duty: Send + Sync + 'static {
    /// The state that a shift keeps between its turns.
    type Progress: Default + Send;

    fn thread_name(&self) -> String;

    /// Does a whole shift on its own thread.
    fn run(self: &Arc<Self>);

    /// Does one step on the standby thread, and does not wait for work.
    fn take_turn(self: &Arc<Self>, progress: &mut Self::Progress) -> TaskStep;
}

/// Starts the shifts of one duty.
pub(crate) struct Shifts {
    /// `None` once the duty has ended for good.
    standby: Option<Arc<Standby>>,
    standby_thread: ThreadId,
    running: Arc<LiveShifts>,
    timer: Option<TimerId>,
}

/// Counts the shifts that are not dropped yet. A shift can start before the retired one is gone.
#[derive(Default)]
pub(crate) struct LiveShifts {
    count: Mutex<usize>,
    changed: Condvar,
}

struct Shift<D> {
    duty: Arc<D>,
    /// Dropped after `duty`, which keeps the directory locked.
    _counted: Counted,
}

struct Counted(Arc<LiveShifts>);

impl Shifts {
    pub(crate) fn new(standby: Arc<Standby>) -> Self {
        Self { standby_thread: standby.thread, standby: Some(standby), running: Arc::default(), timer: None }
    }

    /// Starts a shift. The standby thread starts its thread, which would otherwise inherit the priority and the
    /// processors of the caller. While the system refuses a thread, the standby thread does the work.
    pub(crate) fn start<D: Duty>(&self, duty: Arc<D>) {
        let Some(standby) = &self.standby else { return };
        *self.running.count.locked() += 1;
        let shift = Arc::new(Shift { duty, _counted: Counted(self.running()) });
        let mut progress = D::Progress::default();
        standby.take_over(move || match shift.start_thread() {
            Ok(()) => TaskStep::Done,
            Err(_) => shift.duty.take_turn(&mut progress),
        });
    }

    /// Lets the standby thread call `ring` after a time, unless the duty has ended. The last timer must have rung.
    pub(crate) fn set_timer(&mut self, owner: u64, after: Duration, ring: impl FnOnce() + Send + 'static) {
        self.timer = self.standby.as_ref().and_then(|standby| standby.set_timer(owner, after, ring));
    }

    /// Returns whether a timer was waiting.
    pub(crate) fn cancel_timer(&mut self) -> bool {
        self.standby
            .as_ref()
            .zip(self.timer.take())
            .is_some_and(|(standby, timer)| standby.cancel_timer(timer))
    }

    /// Releases the standby thread. No shift starts after this.
    pub(crate) fn end(&mut self) {
        self.cancel_timer();
        self.standby = None;
    }

    /// Whether the caller runs on the standby thread, and so must not wait for a shift.
    pub(crate) fn is_on_standby_thread(&self) -> bool {
        self.standby_thread == thread::current().id()
    }

    pub(crate) fn running(&self) -> Arc<LiveShifts> {
        Arc::clone(&self.running)
    }
}

impl<D: Duty> Shift<D> {
    fn start_thread(self: &Arc<Self>) -> io::Result<()> {
        let shift = Arc::clone(self);
        thread::spawn(self.duty.thread_name(), move || shift.duty.run()).map(drop)
    }
}

impl LiveShifts {
    /// Waits until no shift refers to the duty.
    pub(crate) fn await_none(&self) {
        drop(self.changed.wait_while(self.count.locked(), |count| *count > 0));
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        *self.0.count.locked() -= 1;
        self.0.changed.notify_all();
    }
}
