//! A standby thread starts the threads of journals, and does their work if the system refuses one. All open
//! journals of a process share it, and it ends with the last of them. Normally it only sleeps. The buses share
//! a second, because their work waits for that of journals.
//!
//! It also keeps the timers of the scrubbers, so that an idle journal needs no thread.

use std::collections::BTreeMap;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex as StdMutex, Weak};
use std::time::Duration;

use crate::sync::thread::{self, ThreadId};
use crate::sync::{Condvar, Instant, Locked, Mutex, MutexGuard, wait_while};

/// How long the thread sleeps when all its tasks wait.
const PAUSE: Duration = Duration::from_millis(1);
/// How often an opener tries to lock [`Current`] before it starts another standby thread.
const LOCK_TRIES: usize = 100;

/// The shared standby thread. No thread waits for this lock, because it stays locked forever in a process that
/// was forked while it was held.
type Current = StdMutex<StartedStandby>;

pub(crate) static FOR_JOURNALS: Current = StdMutex::new(StartedStandby::NONE);
pub(crate) static FOR_BUSES: Current = StdMutex::new(StartedStandby::NONE);

/// A standby thread, and the id of the process in which it runs.
pub(crate) struct StartedStandby {
    process: u32,
    standby: Weak<Standby>,
}

impl StartedStandby {
    const NONE: Self = Self { process: 0, standby: Weak::new() };
}

/// The result of one step of a task.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TaskStep {
    Worked,
    Waits,
    /// The task needs no more turns.
    Done,
}

type Task = Box<dyn FnMut() -> TaskStep + Send>;

/// The time of a timer, and its owner.
pub(crate) type TimerId = (Instant, u64);

/// Keeps the standby thread running.
pub(crate) struct Standby {
    inbox: Arc<Inbox>,
    pub(crate) thread: ThreadId,
}

#[derive(Default)]
struct Inbox {
    mail: Mutex<Mail>,
    changed: Condvar,
}

#[derive(Default)]
struct Mail {
    tasks: Vec<Task>,
    timers: BTreeMap<TimerId, Box<dyn FnOnce() + Send>>,
    is_last: bool,
}

impl Mail {
    fn next_timer(&self) -> Option<Instant> {
        self.timers.keys().next().map(|(due, _)| *due)
    }
}

impl Standby {
    /// Returns the standby thread of this process, and starts it if there is none.
    pub(crate) fn get(current: &Current) -> io::Result<Arc<Self>> {
        // The runs of the model checker must not share a thread.
        let tries = if cfg!(strandline_shuttle) { 0 } else { LOCK_TRIES };
        for _ in 0..tries {
            match current.try_lock() {
                Ok(mut started) => return Self::reuse_or_start(&mut started),
                Err(_) => std::thread::sleep(PAUSE / 10),
            }
        }
        Self::start()
    }

    fn reuse_or_start(started: &mut StartedStandby) -> io::Result<Arc<Self>> {
        let process = std::process::id();
        if started.process == process
            && let Some(standby) = started.standby.upgrade()
        {
            return Ok(standby);
        }

        let standby = Self::start()?;
        *started = StartedStandby { process, standby: Arc::downgrade(&standby) };
        Ok(standby)
    }

    fn start() -> io::Result<Arc<Self>> {
        let inbox = Arc::<Inbox>::default();
        let for_thread = Arc::clone(&inbox);
        let thread = thread::spawn("strandline-standby".into(), move || for_thread.run())?;
        Ok(Arc::new(Self { inbox, thread: thread.thread().id() }))
    }

    /// Calls `task` in turn with the other tasks, until it is done or panics.
    pub(crate) fn take_over(&self, task: impl FnMut() -> TaskStep + Send + 'static) {
        self.inbox.mail.locked().tasks.push(Box::new(task));
        self.inbox.changed.notify_one();
    }

    /// Calls `ring` after a time. It must not block.
    pub(crate) fn set_timer(
        &self,
        owner: u64,
        after: Duration,
        ring: impl FnOnce() + Send + 'static,
    ) -> Option<TimerId> {
        let timer = (Instant::now().checked_add(after)?, owner);
        self.inbox.mail.locked().timers.insert(timer, Box::new(ring));
        self.inbox.changed.notify_one();
        Some(timer)
    }

    pub(crate) fn cancel_timer(&self, timer: TimerId) -> bool {
        self.inbox.mail.locked().timers.remove(&timer).is_some()
    }
}

impl Drop for Standby {
    fn drop(&mut self) {
        self.inbox.mail.locked().is_last = true;
        self.inbox.changed.notify_one();
    }
}

impl Inbox {
    fn run(&self) {
        let mut tasks: Vec<Task> = Vec::new();
        loop {
            let mut has_worked = false;
            tasks.retain_mut(|task| {
                // The panic hook reports a panic, which must not affect the other tasks.
                let turn = catch_unwind(AssertUnwindSafe(task)).unwrap_or(TaskStep::Done);
                has_worked |= turn == TaskStep::Worked;
                turn != TaskStep::Done
            });

            let mut mail = self.mail.locked();
            if tasks.is_empty() {
                mail = self.sleep(mail);
            } else if !has_worked {
                mail = wait_while(&self.changed, mail, Some(PAUSE), |mail| mail.tasks.is_empty());
            }
            tasks.append(&mut mail.tasks);
            // A wait on a poisoned lock returns at any wake-up, so it does not prove the end.
            if tasks.is_empty() && mail.is_last {
                return;
            }

            let due = mail.timers.first_entry().filter(|timer| timer.key().0 <= Instant::now());
            let ring = due.map(|timer| timer.remove());
            drop(mail);
            if let Some(ring) = ring {
                _ = catch_unwind(AssertUnwindSafe(ring));
            }
        }
    }

    /// Sleeps until there is new mail, or until the next timer is due.
    fn sleep<'a>(&self, mail: MutexGuard<'a, Mail>) -> MutexGuard<'a, Mail> {
        let next = mail.next_timer();
        let is_unchanged =
            |mail: &mut Mail| mail.tasks.is_empty() && !mail.is_last && mail.next_timer() == next;
        let left = next.map(|due| due.saturating_duration_since(Instant::now()));
        wait_while(&self.changed, mail, left, is_unchanged)
    }
}
