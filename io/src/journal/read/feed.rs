//! Follows a query in an open journal.

use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use strandline_core::storage::{Position, Query, Scope};
use strandline_core::store::feed::{FeedId, FeedStep, Part};
use strandline_core::store::{Source as _, Stop};
use strandline_core::{EventFraming, ReadError, Seq};

use crate::directory::files::read_files::refusal;
use crate::journal::EventJournal;
use crate::journal::read::loaded::Loaded;
use crate::journal::read::reader::forked;
use crate::journal::read::record_iter::OwnedEvent;
use crate::journal::read::selection::PART_BYTES;
use crate::journal::read::source::OpenJournal;
use crate::journal::shared::{JournalState, Shared};
use crate::poisoned::Poisoned;
use crate::sync::{Condvar, Instant, Locked as _, Mutex, wait_while};
use crate::threads::effort::Effort;
use crate::threads::workers::Job;

/// Returns the durable events that match a query, in order, and then waits for new ones.
/// [`EventJournal::follow`] creates it.
///
/// Each batch has a [position](Loaded::position). Store it together with the effects of the events, and pass it to
/// [`Query::after`](crate::Query::after) to continue. A batch never ends inside an atomic batch.
///
/// Every feed gets every match. So if instances share a database, check in the same transaction that the stored
/// position is still the one before the batch. If it is not, drop the batch, and follow from the stored position.
///
/// The position also advances over events that do not match. To report that, a feed returns an empty batch, at most
/// five times a second. Store its position too, or a trim of those events will keep you from continuing.
///
/// A commit wakes only the feeds that it matches, so idle feeds cost a writer little. A journal wakes at most 500
/// feeds a second for an empty batch, beginning with those that have waited longest.
#[must_use = "a feed returns nothing until you ask for a batch"]
pub struct Feed {
    shared: Arc<Shared<EventFraming>>,
    /// The error of a feed that could not start.
    id: Result<FeedId, ReadError>,
    /// The start of a feed whose position has a digest, until a call that may read has checked it.
    unchecked: Option<(Query, Position)>,
    /// The check of that digest on a worker. Like `job`, it outlasts a cancelled task.
    check: Option<Job<Result<Position, ReadError>>>,
    /// The part that a worker reads. It waits here, so that a cancelled task loses no work.
    job: Option<Job<Result<Part, ReadError>>>,
    /// The next batch, while a worker reads the digest for its position. It also outlasts a cancelled task.
    ready: Option<(Loaded, Job<Position>)>,
}

#[allow(clippy::large_enum_variant, reason = "the value is not stored")]
enum BatchStep {
    Read(Part),
    Return(Result<Option<Loaded>, ReadError>),
    Wait,
}

impl EventJournal {
    /// Follows the events that match a query, from the start or [after a position](crate::Query::after). The feed
    /// finds earlier events with the index, and has no thread of its own.
    ///
    /// ```
    /// use strandline::{EventJournal, Position, Query, ReadError};
    ///
    /// fn print_orders(journal: &EventJournal, saved: Position) -> Result<(), ReadError> {
    ///     let mut orders = journal.follow(Query::tagged("shop:7").after(saved));
    ///     while let Some(batch) = orders.next_batch(None)? {
    ///         batch.iter().for_each(|event| println!("{}", event.event_type()));
    ///         println!("now at {}", batch.position());
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn follow(&self, query: impl Into<Scope>) -> Feed {
        let shared = Arc::clone(self.shared());
        let (query, after) = query.into().into_parts();
        let after = after.unwrap_or(Position::START);
        let (id, unchecked) = match shared.try_own_position(after) {
            Some(Ok(checked)) => (add(&shared, query, checked), None),
            _ => (Err(ReadError::OtherHistory { position: after }), Some((query, after))),
        };
        Feed { shared, id, unchecked, check: None, job: None, ready: None }
    }
}

fn add(shared: &Shared<EventFraming>, query: Query, after: Position) -> Result<FeedId, ReadError> {
    let mut state = shared.try_lock().map_err(|_| forked(Seq::ZERO))?;
    let (feeds, view) = state.feeds();
    feeds.add((query, after), view, &shared.history)
}

impl Feed {
    /// Returns the next batch. If there is none, blocks until there is one, or returns an empty batch after `timeout`.
    /// Returns `None` when the journal is closed, and all its matches were returned.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the position does not fit the journal, or if the next events are trimmed, lost or
    /// unreadable. The feed keeps its position, so it never skips them.
    ///
    /// Returns [`ReadError::Poisoned`] after the last durable match of a [poisoned](crate::Journal::poisoned) journal.
    pub fn next_batch(&mut self, timeout: Option<Duration>) -> Result<Option<Loaded>, ReadError> {
        if let Some((_, position)) = self.unchecked {
            self.start_after(self.shared.own_position(position)?);
        }
        let id = self.id()?;
        let batch = match self.ready.take() {
            Some((batch, _)) => Some(batch),
            None => self.wait_for_batch(id, timeout)?,
        };
        Ok(batch.map(|batch| Loaded { position: self.shared.saved_position(batch.position), ..batch }))
    }

    fn wait_for_batch(&mut self, id: FeedId, timeout: Option<Duration>) -> Result<Option<Loaded>, ReadError> {
        let signal = Arc::new(Signal::default());
        let deadline = timeout.and_then(|timeout| Instant::now().checked_add(timeout));
        self.job = None;
        loop {
            match self.step(id, &Waker::from(Arc::clone(&signal))) {
                BatchStep::Read(part) => {
                    let part = read(&self.shared, part)?;
                    return Ok(Some(self.finish(id, part)));
                }
                BatchStep::Return(result) => return result,
                BatchStep::Wait => {
                    if !signal.wait(deadline) {
                        let empty = self.batch(id, &mut self.shared.lock(), Vec::new());
                        return Ok(Some(empty));
                    }
                }
            }
        }
    }

    /// Works like [`next_batch`](Self::next_batch) without blocking the thread, and without a timeout. Dropping the
    /// future loses nothing, so you can use it in `select!`.
    ///
    /// # Errors
    /// Returns the errors of [`next_batch`](Self::next_batch).
    pub async fn next_batch_async(&mut self) -> Result<Option<Loaded>, ReadError> {
        poll_fn(|context| self.poll_start(context)).await?;
        if self.ready.is_some() {
            self.id()?;
        } else {
            let Some(batch) = poll_fn(|context| self.poll_batch(context)).await? else { return Ok(None) };
            let Loaded { position, .. } = batch;
            if let Some(position) = self.shared.try_saved_position(position) {
                return Ok(Some(Loaded { position, ..batch }));
            }
            let shared = Arc::clone(&self.shared);
            self.ready = Some((batch, self.shared.workers.run(move || shared.saved_position(position))));
        }
        Ok(poll_fn(|context| self.poll_ready(context)).await)
    }

    /// Returns the batch that waits for its digest.
    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Option<Loaded>> {
        let Some((_, job)) = &mut self.ready else { return Poll::Ready(None) };
        let position = ready!(Pin::new(job).poll(context));
        Poll::Ready(self.ready.take().map(|(batch, _)| Loaded { position, ..batch }))
    }

    /// Checks the digest in the position of a new feed.
    fn poll_start(&mut self, context: &mut Context<'_>) -> Poll<Result<(), ReadError>> {
        let Some((_, position)) = self.unchecked else { return Poll::Ready(Ok(())) };
        self.shared.process.check().map_err(|_| forked(Seq::ZERO))?;
        if self.check.is_none() {
            let shared = Arc::clone(&self.shared);
            // The check may have to build the index.
            self.check = Some(self.shared.workers.run_in_turn(move || shared.own_position(position)));
        }
        if let Some(checked) = ready!(Job::poll_in(&mut self.check, context)) {
            self.start_after(checked?);
        }
        Poll::Ready(Ok(()))
    }

    fn start_after(&mut self, checked: Position) {
        self.check = None;
        if let Some((query, _)) = self.unchecked.take() {
            self.id = add(&self.shared, query, checked);
        }
    }

    fn poll_batch(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Loaded>, ReadError>> {
        let id = self.id()?;
        loop {
            if let Some(part) = ready!(Job::poll_in(&mut self.job, context)) {
                return Poll::Ready(Ok(Some(self.finish(id, part?))));
            }
            let mut part = match self.step(id, context.waker()) {
                BatchStep::Return(result) => return Poll::Ready(result),
                BatchStep::Wait => return Poll::Pending,
                BatchStep::Read(part) => part,
            };
            let is_indexed = self.shared.lock().view().is_indexed();
            if is_indexed {
                match fill(&self.shared, Effort::OF_TASK, &mut part) {
                    Ok(()) => return Poll::Ready(Ok(Some(self.finish(id, part)))),
                    Err(Stop::Refused(error)) => return Poll::Ready(Err(error)),
                    Err(Stop::NeedsDisk) => {}
                }
            }
            let shared = Arc::clone(&self.shared);
            let work = move || read(&shared, part);
            let workers = &self.shared.workers;
            // While the index is built, all feeds together occupy only one worker.
            self.job = Some(if is_indexed { workers.run(work) } else { workers.run_in_turn(work) });
        }
    }

    fn id(&self) -> Result<FeedId, ReadError> {
        self.shared.process.check().map_err(|_| forked(Seq::ZERO))?;
        self.id
    }

    fn step(&self, id: FeedId, waker: &Waker) -> BatchStep {
        // Declared before the lock, so that the old waker is dropped without it.
        let _replaced;
        let mut state = self.shared.lock();
        let now = (!state.is_over()).then(|| self.shared.clock.monotonic());
        let (feeds, view) = state.feeds();
        match feeds.poll(id, view, now) {
            FeedStep::Read(part) => BatchStep::Read(part),
            FeedStep::Progress => BatchStep::Return(Ok(Some(self.batch(id, &mut state, Vec::new())))),
            FeedStep::CaughtUp if now.is_none() => BatchStep::Return(check_closed(&state).map(|()| None)),
            FeedStep::CaughtUp => {
                _replaced = feeds.wait(id, waker.clone());
                self.shared.watch_deadline(&mut state);
                BatchStep::Wait
            }
        }
    }

    fn finish(&self, id: FeedId, part: Part) -> Loaded {
        let mut state = self.shared.lock();
        let (feeds, view) = state.feeds();
        let frames = feeds.finish(id, part, view);
        self.batch(id, &mut state, frames)
    }

    fn batch(&self, id: FeedId, state: &mut JournalState<EventFraming>, frames: Vec<Bytes>) -> Loaded {
        let (feeds, view) = state.feeds();
        let position = feeds.report(id, (view, &self.shared.history), self.shared.clock.monotonic());
        Loaded { events: frames.into_iter().map(OwnedEvent::new).collect(), position }
    }
}

/// Fails if a journal that is over was not closed, but has stopped after a failure.
fn check_closed(state: &JournalState<EventFraming>) -> Result<(), ReadError> {
    match state.poisoned() {
        None | Some(Poisoned::Backup) => Ok(()),
        Some(Poisoned::Disk(poison) | Poisoned::Subscriptions(poison)) => {
            Err(ReadError::Poisoned { failure: Some(poison.failure) })
        }
        Some(Poisoned::Panicked) => Err(ReadError::Poisoned { failure: None }),
        Some(Poisoned::Forked) => Err(forked(Seq::ZERO)),
    }
}

fn fill(shared: &Shared<EventFraming>, effort: Effort, part: &mut Part) -> Result<(), Stop> {
    OpenJournal::new(shared, effort, &mut None).fill(part, PART_BYTES)
}

fn read(shared: &Arc<Shared<EventFraming>>, mut part: Part) -> Result<Part, ReadError> {
    shared.ensure_index()?;
    fill(shared, Effort::OF_CALLER, &mut part).map_err(refusal)?;
    Ok(part)
}

impl Drop for Feed {
    fn drop(&mut self) {
        let Ok(id) = self.id else { return };
        let Ok(mut state) = self.shared.try_lock() else { return };
        let (feeds, _) = state.feeds();
        // Dropping a waker runs foreign code, so the lock is released first.
        let _waker = feeds.remove(id);
        drop(state);
    }
}

impl fmt::Debug for Feed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Feed").field("journal", self.shared.performer.journal()).finish_non_exhaustive()
    }
}

/// Wakes the thread that waits in [`Feed::next_batch`].
#[derive(Default)]
struct Signal {
    is_set: Mutex<bool>,
    changed: Condvar,
}

impl Signal {
    /// Returns whether the signal came before the deadline.
    fn wait(&self, deadline: Option<Instant>) -> bool {
        let is_set = self.is_set.locked();
        let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        std::mem::take(&mut wait_while(&self.changed, is_set, left, |is_set| !*is_set))
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        *self.is_set.locked() = true;
        self.changed.notify_one();
    }
}
