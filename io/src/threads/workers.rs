//! Threads that wait for the disk on behalf of async tasks, or of the housekeeping.
//!
//! Each journal has its own workers, which all its readers and subscribers share. So a slow disk delays no
//! other journal, and a forked process that opens a journal depends on no thread of its parent. A worker
//! starts when there is work, and ends when it is idle.

use std::collections::VecDeque;
use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use crate::sync::{Condvar, Locked, Mutex, thread, wait_while};

/// The most workers of one journal. This also limits the reads in progress, each of which can need 16 MiB.
const THREADS_MAX: usize = 4;
/// The most workers that do long work. The others stay free for short work.
const LONG_MAX: usize = 2;
/// How long a worker waits for more work before it ends.
const IDLE: Duration = Duration::from_millis(100);

type Work = Box<dyn FnOnce() + Send>;

/// The workers of one journal. They start work in the order in which it arrives.
#[derive(Default)]
pub(crate) struct Workers {
    queue: Mutex<WorkQueue>,
    has_work: Condvar,
}

#[derive(Default)]
struct WorkQueue {
    waiting: VecDeque<Work>,
    threads: usize,
    /// The number of threads that wait for work.
    idle: usize,
    /// The work that waits for its turn. `None` if no worker is assigned to such work.
    in_turn: Option<VecDeque<Work>>,
    /// The number of [`LongTurn`]s, including those that are promised to waiting work.
    long_turns: usize,
    /// The long work that has no turn yet.
    long: VecDeque<Work>,
}

/// The right of a worker to do long work.
pub(crate) struct LongTurn(Arc<Workers>);

impl Drop for LongTurn {
    fn drop(&mut self) {
        let mut queue = self.0.queue.locked();
        let Some(next) = queue.long.pop_front() else { return queue.long_turns -= 1 };
        drop(queue);
        self.0.push(next);
    }
}

/// The future result of work that a worker does. The work is done even if this is dropped.
pub(crate) struct Job<T> {
    progress: Arc<Mutex<JobProgress<T>>>,
}

struct JobProgress<T> {
    result: Option<std::thread::Result<T>>,
    waker: Option<Waker>,
}

/// Returns work for a worker, and the job that gets its result.
fn with_job<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> (Work, Job<T>) {
    let progress = Arc::new(Mutex::new(JobProgress { result: None, waker: None }));
    let job = Job { progress: Arc::clone(&progress) };
    let work = Box::new(move || {
        let result = catch_unwind(AssertUnwindSafe(work));
        let mut progress = progress.locked();
        progress.result = Some(result);
        let waker = progress.waker.take();
        drop(progress);
        if let Some(waker) = waker {
            waker.wake();
        }
    });
    (work, job)
}

impl Workers {
    /// Passes `work` to a worker. If it panics, so does the task that polls the job. The caller must hold no
    /// lock: if there is no worker and the system cannot start one, the calling thread does the work.
    pub(crate) fn run<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Job<T> {
        let (work, job) = with_job(work);
        self.push(work);
        job
    }

    /// Works like [`run`](Self::run), but all such work shares one worker. This is for work that would only wait
    /// for its predecessor.
    pub(crate) fn run_in_turn<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Job<T> {
        let (work, job) = with_job(work);
        let mut queue = self.queue.locked();
        let needs_worker = queue.in_turn.is_none();
        queue.in_turn.get_or_insert_default().push_back(work);
        drop(queue);

        if needs_worker {
            let workers = Arc::clone(self);
            self.push(Box::new(move || {
                while let Some(work) = workers.next_in_turn() {
                    let _ = catch_unwind(AssertUnwindSafe(work));
                }
            }));
        }
        job
    }

    /// Returns a turn for running work that turns out to be long, if one is free.
    pub(crate) fn try_long_turn(self: &Arc<Self>) -> Option<LongTurn> {
        let mut queue = self.queue.locked();
        (queue.long_turns < LONG_MAX).then(|| {
            queue.long_turns += 1;
            LongTurn(Arc::clone(self))
        })
    }

    /// Works like [`run`](Self::run), but the work first waits for a [`LongTurn`], without a worker.
    pub(crate) fn run_long<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(LongTurn) -> T + Send + 'static,
    ) -> Job<T> {
        let workers = Arc::clone(self);
        let (work, job) = with_job(move || work(LongTurn(workers)));
        self.queue.locked().long.push_back(work);
        // A turn that ends passes to the oldest such work.
        drop(self.try_long_turn());
        job
    }

    fn next_in_turn(&self) -> Option<Work> {
        let mut queue = self.queue.locked();
        let work = queue.in_turn.as_mut()?.pop_front();
        if work.is_none() {
            // This worker stops taking turns, so the next such work needs a new one.
            queue.in_turn = None;
        }
        work
    }

    fn push(self: &Arc<Self>, work: Work) {
        let mut queue = self.queue.locked();
        queue.waiting.push_back(work);
        if queue.waiting.len() <= queue.idle {
            self.has_work.notify_one();
        } else if queue.threads < THREADS_MAX {
            let workers = Arc::clone(self);
            match thread::spawn("strandline-worker".into(), move || workers.work()) {
                Ok(_) => queue.threads += 1,
                Err(_) if queue.threads > 0 => {}
                Err(_) => {
                    let work = queue.waiting.pop_back();
                    drop(queue);
                    if let Some(work) = work {
                        work();
                    }
                }
            }
        }
    }

    fn work(&self) {
        let mut queue = self.queue.locked();
        loop {
            queue.idle += 1;
            queue = wait_while(&self.has_work, queue, Some(IDLE), |queue| queue.waiting.is_empty());
            queue.idle -= 1;

            let Some(work) = queue.waiting.pop_front() else { break };
            drop(queue);
            // A waker is foreign code and may panic. The panic hook reports that.
            let _ = catch_unwind(AssertUnwindSafe(work));
            queue = self.queue.locked();
        }
        queue.threads -= 1;
    }
}

impl<T> Job<T> {
    /// Polls the job in `slot`, if there is one. The job stays there only while it is pending. So if its work has
    /// panicked, the next call does not wait for it again.
    pub(crate) fn poll_in(slot: &mut Option<Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        let Some(mut job) = slot.take() else { return Poll::Ready(None) };
        let polled = Pin::new(&mut job).poll(context);
        if polled.is_pending() {
            *slot = Some(job);
        }
        polled.map(Some)
    }
}

impl<T> Future for Job<T> {
    type Output = T;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<T> {
        // Declared before the lock, so that the old waker is dropped without it.
        let _replaced;
        let mut progress = self.progress.locked();
        let Some(result) = progress.result.take() else {
            _replaced = progress.waker.replace(context.waker().clone());
            return Poll::Pending;
        };
        drop(progress);
        Poll::Ready(result.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}
