//! Runs searches whose cost is not known in advance, so that a long one delays no short one.
//!
//! A search counts its steps. It begins on its task, moves to a worker if it needs the disk, and needs one of two turns
//! once it is long.

use std::sync::{Arc, Weak};

use super::workers::{LongTurn, Workers};

/// The most steps on an async task. A step takes some tens of nanoseconds.
const TASK_STEPS_MAX: usize = 1 << 15;
/// A search of more steps is long. A full page of a simple query takes fewer.
const SHORT_STEPS_MAX: usize = 1 << 17;
/// Reading and verifying this many bytes counts as a step.
const STEP_BYTES: usize = 128;

/// The work that one attempt of a search has done.
pub(crate) struct Effort {
    runner: Runner,
    steps: usize,
}

enum Runner {
    Caller,
    Task,
    Worker {
        workers: Arc<Workers>,
        turn: Option<LongTurn>,
        /// Alive while a task waits for the result.
        waiter: Weak<()>,
    },
}

impl Effort {
    /// The effort of a blocking call, which may take any time.
    pub(crate) const OF_CALLER: Self = Self { runner: Runner::Caller, steps: 0 };
    /// The effort of an async task, which must not wait for the disk.
    pub(crate) const OF_TASK: Self = Self { runner: Runner::Task, steps: 0 };

    pub(crate) const fn may_block(&self) -> bool {
        !matches!(self.runner, Runner::Task)
    }

    pub(crate) const fn count_read(&mut self, bytes: usize) {
        self.steps = self.steps.saturating_add(bytes / STEP_BYTES);
    }

    /// Counts steps, and returns whether the attempt may continue.
    pub(crate) fn continues_after(&mut self, steps: usize) -> bool {
        self.steps = self.steps.saturating_add(steps);
        match &mut self.runner {
            Runner::Caller => true,
            Runner::Task => self.steps <= TASK_STEPS_MAX,
            Runner::Worker { workers, turn, waiter } => {
                let is_long = self.steps > SHORT_STEPS_MAX;
                if is_long && turn.is_none() {
                    *turn = workers.try_long_turn();
                }
                waiter.strong_count() > 0 && (!is_long || turn.is_some())
            }
        }
    }
}

impl Workers {
    /// Runs a search on a worker. It must return `None` if, and only if, its effort tells it to stop. If it is long and
    /// no turn is free, it starts again when it has one. Dropping the future stops it.
    pub(crate) async fn search<T: Send + 'static>(
        self: &Arc<Self>,
        search: impl FnOnce(Effort) -> Option<T> + Clone + Send + 'static,
    ) -> T {
        let waiting = Arc::new(());
        let waiter = Arc::downgrade(&waiting);
        let workers = Arc::clone(self);
        let attempt =
            move |turn| search(Effort { runner: Runner::Worker { workers, turn, waiter }, steps: 0 });

        let first_attempt = attempt.clone();
        if let Some(result) = self.run(move || first_attempt(None)).await {
            return result;
        }
        let result = self.run_long(move |turn| attempt(Some(turn))).await;
        result.expect("nothing stops a search that has a turn and a waiter")
    }
}
