//! Decides which events the holder of a name handles, and when it stores a checkpoint.
//!
//! A checkpoint follows the last pending event, each atomic batch for which the handler has returned events, and each
//! tenth of a second of work. Returned events share its atomic batch, so they are stored exactly once.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use super::checkpoint::{Checkpoint, Landmark, State, is_work, may_match_own_events};
use super::look::{Sight, Stored, event_at, last_of, pending, stranded};
use super::patient::Patient;
use super::store::{Handled, Handler, Last, Matches, Notice, Search, Store as _};
use crate::store::{Cause, Failure, InvalidRequest, check_own_tags};
use crate::{EventFraming, Framing as _, Monotonic, OwnedDraft, Seq};

/// The work that one checkpoint covers, and that a crash can repeat.
const WORK_MS: u64 = 100;
/// The patience of a checkpoint is this multiple of the work that it covers.
const PATIENCE_FACTOR: u64 = 4;
/// The search for the start of an atomic batch reads this many events at once.
const EVENTS_AT_ONCE: usize = 64;

/// Handles the events between the holder's checkpoint and the end of a sight. Returns earlier if the name is lost, the
/// handler fails, or the follower is closed. Returns whether there was an event for the handler.
pub(super) async fn work(
    store: &mut Patient<'_, impl Handler>,
    sight: &mut Sight,
    stored: &Stored,
) -> Result<bool, Failure> {
    let through = stored.checkpoint.through;
    let search = Search::between(store.settings.query.clone(), through, sight.end);
    let page = Matches { frames: Vec::new(), batch_ends: Vec::new(), has_more: true, end: sight.end };
    let since = store.host.now();
    let progress = Progress::after(through);
    let mut work = Work { store, sight, stored: stored.clone(), search, page, index: 0, since, progress };
    if work.next_event().await?.is_none() {
        return Ok(false);
    }
    while work.step().await? == Flow::Continue {}
    Ok(true)
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Continue,
    Stop,
}

struct Work<'a, 'host, H> {
    store: &'a mut Patient<'host, H>,
    sight: &'a mut Sight,
    /// The newest checkpoint, which names this instance.
    stored: Stored,
    /// The search for the next page.
    search: Search,
    page: Matches,
    /// The next event of the page.
    index: usize,
    /// The time of the last checkpoint.
    since: Monotonic,
    progress: Progress,
}

/// The work that no checkpoint covers yet.
struct Progress {
    /// The end of the atomic batch of the last handled event. More of its events may match.
    open: Seq,
    /// The first handled event.
    first: Option<Seq>,
    /// The last handled event.
    last: Option<Landmark>,
    /// The events that the handler has returned for the open batch.
    returned: Vec<OwnedDraft>,
}

impl Progress {
    const fn after(through: Seq) -> Self {
        Self { open: through, first: None, last: None, returned: Vec::new() }
    }
}

impl<H: Handler> Work<'_, '_, H> {
    async fn step(&mut self) -> Result<Flow, Failure> {
        let next = match self.next_event().await {
            Ok(next) => next,
            Err(failure) if failure.cause == Cause::MissingEvents => {
                self.keep_progress().await?;
                return Err(failure);
            }
            Err(failure) => return Err(failure),
        };
        let Some(next) = next else {
            let end = self.search.before.map_or(self.progress.open, Seq::previous);
            if self.progress.first.is_some() {
                self.complete(end).await?;
            }
            return Ok(Flow::Stop);
        };

        let now = self.store.host.now();
        if next <= self.progress.open {
            // Without a sign of progress, the other instances would take over during each attempt at a long batch.
            let until = self.since.after(self.store.settings.patience_ms / PATIENCE_FACTOR);
            if now >= until {
                return self.show_progress().await;
            }
            return self.handle(self.progress.open, until).await;
        }

        let until = self.since.after(WORK_MS);
        let is_closing = self.store.host.is_closing();
        let is_due = now >= until || is_closing || !self.progress.returned.is_empty();
        if is_due && self.progress.first.is_some() {
            return self.complete(self.progress.open).await;
        }
        if is_closing { Ok(Flow::Stop) } else { self.handle(Seq::LAST, until).await }
    }

    /// Moves to the next event for the handler, and returns its number.
    async fn next_event(&mut self) -> Result<Option<Seq>, Failure> {
        loop {
            match self.page.get(self.index) {
                Some(event) if is_work(&event) => return Ok(Some(event.seq)),
                Some(_) => self.index += 1,
                None if self.page.has_more => self.read_page().await?,
                None => return Ok(None),
            }
        }
    }

    async fn read_page(&mut self) -> Result<(), Failure> {
        let name = &self.store.settings.name;
        let found = self.store.search(&self.search).await;
        self.page = found.map_err(|failure| self.stranded(failure))?;
        self.index = 0;
        if self.page.events().next().is_some_and(|event| event.seq == Seq::ZERO) {
            let message = format!(
                "the journal begins with event 0, which no checkpoint can name; start after a later event with `{} --through NUMBER`",
                name.move_command()
            );
            return Err(Failure::new(Cause::Refused, message));
        }
        if self.page.has_more {
            self.search.after = last_of(&self.page).map_err(|failure| self.stranded(failure))?;
        }
        Ok(())
    }

    /// Returns the next events of the page that are all work, up to the number `last`.
    fn run_up_to(&self, last: Seq) -> Range<usize> {
        let end = self.page.frames.partition_point(|frame| EventFraming::stated_seq(frame) <= Some(last));
        if !may_match_own_events(&self.store.settings.query) {
            return self.index..end;
        }
        let is_own = |index: &usize| self.page.get(*index).is_some_and(|event| !is_work(&event));
        // The handler may stop after one event, so a long search would often be wasted.
        let end = end.min(self.index + 64);
        self.index..(self.index..end).find(is_own).unwrap_or(end)
    }

    async fn handle(&mut self, last: Seq, until: Monotonic) -> Result<Flow, Failure> {
        let indexes = self.run_up_to(last);
        let Handled { count, last } = self.store.host.handle(&self.page, indexes.clone(), until).await;
        assert!((1..=indexes.len()).contains(&count), "the handler gets at least one event, and no other");
        self.index += count;

        let first = self.page.get(indexes.start).expect("the page has the handled events");
        let event = self.page.get(self.index - 1).expect("the page has the handled events");
        let seq = event.seq;
        self.progress.first.get_or_insert(first.seq);
        self.progress.last = Some(Landmark::of(&event));
        self.enter_batch(seq).await?;

        match last {
            Last::Returned(events) => match check_returned(&events) {
                Ok(()) => {
                    self.progress.returned.extend(events);
                    Ok(Flow::Continue)
                }
                Err(error) => self.fail(seq, &format!("it has returned an invalid event: {error}")).await,
            },
            Last::Failed(message) => self.fail(seq, &message).await,
            Last::Interrupted => {
                self.show_progress().await?;
                Ok(Flow::Stop)
            }
        }
    }

    /// Notes the atomic batch of the last handled event. Only here does its end matter, so a page need not state any.
    async fn enter_batch(&mut self, seq: Seq) -> Result<(), Failure> {
        if seq <= self.progress.open {
            return Ok(());
        }
        assert!(self.progress.returned.is_empty(), "returned events are stored before the next batch begins");
        let mut batch_end = self.page.batch_end(self.index - 1);
        if batch_end.is_none() {
            let found = event_at(self.store, seq, self.sight.end).await?;
            batch_end = found.map(|(_, batch_end)| batch_end);
        }
        let trimmed = || self.stranded(Failure::new(Cause::MissingEvents, "a handled event is gone"));
        self.progress.open = batch_end.filter(|end| *end <= self.sight.end.seq()).ok_or_else(trimmed)?;
        Ok(())
    }

    /// Returns the end of the last handled batch before the open one.
    async fn before_open_batch(&mut self) -> Result<Seq, Failure> {
        let through = self.stored.checkpoint.through;
        let mut search = Search {
            before: self.progress.last.map(|last| last.seq),
            limit: Some(EVENTS_AT_ONCE),
            is_backwards: true,
            ..Search::between(self.search.query.clone(), through, self.sight.end)
        };
        loop {
            let found = self.store.search(&search).await;
            let page = found.map_err(|failure| self.stranded(failure))?;
            if let Some(closed) = page.batch_ends.iter().find(|batch_end| **batch_end < self.progress.open) {
                return Ok(*closed);
            }
            if !search.continues_after(&page) {
                return Ok(through);
            }
            search.before = Some(last_of(&page)?);
        }
    }

    fn stranded(&self, failure: Failure) -> Failure {
        stranded(&self.store.settings.name, self.stored.checkpoint.through, failure)
    }

    /// Stores that all matches up to the end of an atomic batch are handled.
    async fn complete(&mut self, through: Seq) -> Result<Flow, Failure> {
        let returned = core::mem::take(&mut self.progress.returned);
        let has_returned = !returned.is_empty();
        let checkpoint = Checkpoint { failed: None, ..self.checkpoint(through) };
        match self.commit(returned, &checkpoint).await {
            Err(Failure { cause: Cause::Invalid | Cause::TooLong, message, .. }) if has_returned => {
                let seq = self.progress.last.map_or(through, |landmark| landmark.seq);
                self.fail(seq, &format!("the store has refused the events that it has returned: {message}"))
                    .await
            }
            flow => {
                self.progress = Progress::after(through);
                flow
            }
        }
    }

    /// Stores the work before some missing events, because an operator who skips those would skip its returned events too.
    async fn keep_progress(&mut self) -> Result<(), Failure> {
        let Some(last) = self.progress.last else { return Ok(()) };
        let open = self.progress.open;
        let unread = Search::between(self.search.query.clone(), last.seq, self.sight.end);
        let rest_of_batch = pending(self.store, Search { before: Some(open.next()), ..unread }, 1).await;
        match rest_of_batch {
            Ok(None) => self.complete(open).await.map(drop),
            _ => self.show_progress().await.map(drop),
        }
    }

    /// Stores a checkpoint in the middle of an atomic batch. It passes only the earlier batches.
    async fn show_progress(&mut self) -> Result<Flow, Failure> {
        let closed = self.before_open_batch().await?;
        let checkpoint = self.checkpoint(closed);
        self.commit(Vec::new(), &checkpoint).await
    }

    /// Stores the progress before the open batch, and lets all instances wait for the patience.
    async fn fail(&mut self, seq: Seq, error: &str) -> Result<Flow, Failure> {
        let settings = self.store.settings;
        let open = self.progress.open;
        let closed = self.before_open_batch().await?;
        let mut checkpoint =
            Checkpoint { state: State::Failed, failed: Some(seq), ..self.checkpoint(closed) };
        if closed == self.stored.checkpoint.through {
            checkpoint.patience_ms = settings.patience_near(self.stored.checkpoint.patience_ms);
        }
        let message = format!(
            "the handler has failed on event {seq}: {error}; nothing is skipped, and an instance tries again in {} ms. If the event cannot be handled, let the handler ignore it. `{} --through {open}` would skip it too, but with every other match of its atomic batch",
            checkpoint.patience_ms,
            settings.name.move_command()
        );
        self.store.log(Notice::Error, &message);
        self.commit(Vec::new(), &checkpoint).await?;
        Ok(Flow::Stop)
    }

    fn checkpoint(&self, through: Seq) -> Checkpoint {
        let spent_ms = self.store.host.now().since(self.since);
        let mut wanted_ms = spent_ms.saturating_mul(PATIENCE_FACTOR);
        let mut checkpoint = self.stored.successor();
        if through == checkpoint.through {
            // Otherwise, the quick events of a batch would undo each doubling before its slow event is reached.
            wanted_ms = wanted_ms.max(checkpoint.patience_ms);
        }
        checkpoint.through = through;
        checkpoint.patience_ms = self.store.settings.patience_near(wanted_ms);
        checkpoint.landmarks.extend(self.progress.last);
        checkpoint
    }

    /// Appends a checkpoint, and finds out whether this instance still holds the name at its place.
    async fn commit(&mut self, returned: Vec<OwnedDraft>, checkpoint: &Checkpoint) -> Result<Flow, Failure> {
        let name = &self.store.settings.name;
        assert!(checkpoint.through >= self.stored.checkpoint.through, "a holder never moves back");
        loop {
            let is_stored = self.sight.append(self.store, name, returned.clone(), checkpoint).await?;
            self.sight.renew(self.store, name).await?;
            self.since = self.store.host.now();
            let is_own = |newest: &Stored| newest.checkpoint.holder == checkpoint.holder;
            let Some(newest) = self.sight.newest.clone().filter(is_own) else { return Ok(Flow::Stop) };

            let Checkpoint { through, state, .. } = newest.checkpoint;
            self.stored = newest;
            if (through, state) == (checkpoint.through, checkpoint.state) {
                return Ok(Flow::Continue);
            }
            // Before a trim, `compact` renews the checkpoint of a holder. That passes no match, so the work still counts.
            let is_renewal = self.progress.first.is_some_and(|first| through < first);
            if is_stored || !is_renewal || through > checkpoint.through {
                return Ok(Flow::Stop);
            }
        }
    }
}

fn check_returned(events: &[OwnedDraft]) -> Result<(), InvalidRequest> {
    for event in events {
        event.check()?;
    }
    check_own_tags(events)
}
