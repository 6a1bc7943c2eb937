//! Runs several calls of a follower's handler at once, in threads or in the task of the run.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Mutex;
use std::task::{Poll, Waker};
use std::thread;

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::store::named::{self, HandlerError, Last, ParallelHandler};

use super::closing::unless;
use super::host::{FollowerHost, last_of};
use super::{NamedFollower, Reaction, new_holder};
use crate::event_store::error::StoreError;
use crate::event_store::remote::block_on;
use crate::journal::decide::running::Waits;
use crate::journal::read::record_iter::OwnedEvent;
use crate::sync::Locked as _;

impl NamedFollower {
    /// Works like [`run`](Self::run), but handles up to `limit` events at once, each in a thread of its own.
    ///
    /// `key` returns what an event concerns, such as the id of its order. An event starts only when the returned events
    /// of all earlier ones with its key are stored. If `key` fails, that is logged, and the event is handled alone.
    ///
    /// Returned events are stored exactly once, in the order of their causes. So a slow or failing event holds up the
    /// *storing* of later results. Later calls continue until a window of ten times the limit is full, or of
    /// [`checkpoint_every`](Self::checkpoint_every) events. A crash repeats at most that window, and so can a close while
    /// an event fails.
    ///
    /// # Errors
    /// Returns the errors of `run`, and [`StoreError::Invalid`] unless the limit is from 1 to 1,000, and at most
    /// `checkpoint_every`.
    pub fn run_parallel<K: Hash>(
        &self,
        limit: usize,
        key: impl FnMut(&OwnedEvent) -> Result<K, HandlerError>,
        handler: impl Fn(&OwnedEvent) -> Reaction + Sync,
    ) -> Result<(), StoreError> {
        let finished = &Finished::default();
        let handler = &handler;
        thread::scope(|scope| {
            let start = |event: OwnedEvent| {
                let seq = event.seq();
                let call =
                    move || finished.add(seq, catch_unwind(AssertUnwindSafe(|| last_of(handler(&event)))));
                let thread = thread::Builder::new().name("strandline-handler".into());
                if let Err(error) = thread.spawn_scoped(scope, call) {
                    let message = format!("its thread cannot start: {error}");
                    finished.add(seq, Ok(Last::Failed(message.into())));
                }
            };
            block_on(self.run_calls(limit, Calls { key: hashed(key), start, finished }, Waits::AsThread))
        })
    }

    /// Works like [`run_parallel`](Self::run_parallel) without threads. All calls run in the task that awaits this.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn run_parallel_async<K: Hash, F: Future<Output = Reaction>>(
        &self,
        limit: usize,
        key: impl FnMut(&OwnedEvent) -> Result<K, HandlerError>,
        mut handler: impl FnMut(OwnedEvent) -> F,
    ) -> Result<(), StoreError> {
        let finished = &Finished::default();
        let running = &Mutex::new(Vec::new());
        let start = move |event: OwnedEvent| {
            let seq = event.seq();
            let call = Box::pin(handler(event));
            running.locked().push((seq, call));
        };
        // The calls also continue while the run waits for its store, which may in turn wait for one of them.
        let calls = poll_fn(|context| {
            running.locked().retain_mut(|(seq, call)| {
                let Poll::Ready(result) = call.as_mut().poll(context) else { return true };
                finished.add(*seq, Ok(last_of(result)));
                false
            });
            Poll::Pending
        });
        let run = self.run_calls(limit, Calls { key: hashed(key), start, finished }, Waits::AsTask);
        unless(calls, run).await.expect("only the run can end")
    }

    async fn run_calls<K: FnMut(&OwnedEvent) -> Key, S: FnMut(OwnedEvent)>(
        &self,
        limit: usize,
        calls: Calls<'_, K, S>,
        waits: Waits,
    ) -> Result<(), StoreError> {
        let mut host = self.host(calls, waits);
        let run = async {
            let result = named::run_parallel(&mut host, &self.settings()?, new_holder(), limit).await;
            result.map_err(|failure| host.error_of(failure))
        };
        self.logging_end(run).await
    }
}

/// The hash of a key. If two keys have the same one, their events only wait for each other.
struct Key(Result<u64, HandlerError>);

fn hashed<K: Hash>(
    mut key: impl FnMut(&OwnedEvent) -> Result<K, HandlerError>,
) -> impl FnMut(&OwnedEvent) -> Key {
    move |event| Key(key(event).map(|key| BuildHasherDefault::<DefaultHasher>::new().hash_one(key)))
}

struct Calls<'a, K, S> {
    key: K,
    start: S,
    finished: &'a Finished,
}

/// The results that the run has not taken yet.
#[derive(Default)]
struct Finished(Mutex<Queue>);

#[derive(Default)]
struct Queue {
    /// An error is the panic of a thread.
    results: VecDeque<(Seq, thread::Result<Last>)>,
    waker: Option<Waker>,
}

impl Finished {
    fn add(&self, seq: Seq, result: thread::Result<Last>) {
        let mut queue = self.0.locked();
        queue.results.push_back((seq, result));
        let waker = queue.waker.take();
        drop(queue);
        waker.into_iter().for_each(Waker::wake);
    }

    async fn next(&self) -> (Seq, Last) {
        let added = poll_fn(|context| {
            let mut queue = self.0.locked();
            queue.waker = Some(context.waker().clone());
            queue.results.pop_front().map_or(Poll::Pending, Poll::Ready)
        });
        let (seq, result) = added.await;
        (seq, result.unwrap_or_else(|panic| resume_unwind(panic)))
    }
}

impl<K: FnMut(&OwnedEvent) -> Key, S: FnMut(OwnedEvent)> ParallelHandler
    for FollowerHost<'_, Calls<'_, K, S>>
{
    async fn key(&mut self, frame: &Bytes) -> Result<u64, HandlerError> {
        (self.handler.key)(&OwnedEvent::new(frame.clone())).0
    }

    async fn start(&mut self, frame: &Bytes) {
        (self.handler.start)(OwnedEvent::new(frame.clone()));
    }

    async fn next_finished(&mut self, timeout_ms: u64) -> Option<(Seq, Last)> {
        let store = self.store();
        let timeout = async {
            if timeout_ms > 0 {
                store.sleep(timeout_ms).await;
            }
        };
        unless(timeout, self.handler.finished.next()).await
    }
}
