//! Decides which events the holder of a name handles, and when it stores a checkpoint.
//!
//! A checkpoint follows the last pending event, each tenth of a second of work, a failure and a close. Returned events
//! share its atomic batch, so they are stored exactly once.
//!
//! | | by default | with `checkpoint_every` |
//! |---|---|---|
//! | a checkpoint passes | only whole atomic batches | all handled events |
//! | it also follows | each batch for which the handler has returned events | that many matches, or 64 KiB of returned events |

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::cmp::max_by_key;
use core::ops::Range;
use core::slice;

use super::checkpoint::{Checkpoint, Landmark, Place, is_work, may_match_own_events};
use super::deadline::Deadline;
use super::look::{
    LatestCheckpoint, PATIENCE_FACTOR, Stored, event_at, last_of, pending, read_work, stranded,
};
use super::progress::{Outcome, Progress, Reaction};
use super::results::Results;
use super::retry::{Skip, is_refusal_of_events, pause_ms, unstorable};
use super::retrying_host::RetryingHost;
use super::store::{Handled, Handler, HandlerError, Last, Matches, Search, Store as _};
use crate::base::Monotonic;
use crate::store::erase::notices;
use crate::store::{Cause, Failure};
use crate::{EventFraming, Framing as _, Seq};

/// The work that one checkpoint covers, and that a crash can repeat.
const WORK_MS: u64 = 100;
/// The search for the start of an atomic batch reads this many events at once.
const EVENTS_AT_ONCE: usize = 64;
/// With `checkpoint_every`, a page has this limit, because only then does it state the ends of all atomic batches.
pub(super) const PAGE_EVENTS: usize = 1_000;
/// With a delay, most of a long page would not be due, and would be read again for each event.
const DELAYED_PAGE_EVENTS_MIN: usize = 16;
/// With `checkpoint_every`, returned events of this size are stored at once. That is far below the limit of any store.
pub(super) const RETURNED_BYTES: usize = 64 * 1024;

/// Handles the events between the holder's checkpoint and the end that `latest` has seen. Returns earlier if the name is lost, the
/// handler fails, or the follower is closed. Returns whether there was anything to do.
pub(super) async fn work(
    store: &mut RetryingHost<'_, impl Handler>,
    latest: &mut LatestCheckpoint,
    stored: &Stored,
    results: &mut Results,
) -> Result<bool, Failure> {
    results.drop_erased(store, latest.end).await?;
    let through = stored.checkpoint.through;
    let limit = match store.settings.delay_ms {
        Some(_) => Some(store.settings.matches_max().clamp(DELAYED_PAGE_EVENTS_MIN, PAGE_EVENTS)),
        None => store.settings.splits_batches().then_some(PAGE_EVENTS),
    };
    let search = Search { limit, ..Search::between(store.settings.query.clone(), through, latest.end) };
    let page = Matches { frames: Vec::new(), batch_ends: Vec::new(), has_more: true, end: latest.end };
    let since = store.host.now();
    let progress = Progress::new(through);
    let end = latest.end.seq();
    let stored = stored.clone();
    let mut work = Work {
        store,
        latest,
        results,
        stored,
        search,
        page,
        index: 0,
        first_waiting: None,
        erasures_known: end,
        since,
        progress,
    };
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
    store: &'a mut RetryingHost<'host, H>,
    latest: &'a mut LatestCheckpoint,
    results: &'a mut Results,
    /// The newest checkpoint, which names this instance.
    stored: Stored,
    /// The search for the next page.
    search: Search,
    page: Matches,
    /// The next event of the page.
    index: usize,
    /// The match after the page, if it is not due.
    first_waiting: Option<Seq>,
    /// No notice of an erasure up to this number is newer than the page.
    erasures_known: Seq,
    /// The time of the last checkpoint.
    since: Monotonic,
    progress: Progress,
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
            let place = self.first_waiting.map_or(Place::after_batch(end), |next| self.place_before(next));
            return self.stop_at(place).await;
        };

        let now = self.store.host.now();
        let splits_batches = self.store.settings.splits_batches();
        if !splits_batches && next <= self.progress.open {
            // Without a sign of progress, the other instances would take over during each attempt at a long batch.
            let until = self.since.after(self.store.settings.patience_ms / PATIENCE_FACTOR);
            if now >= until {
                return self.show_progress().await;
            }
            return self.handle(self.run_up_to(self.progress.open), until).await;
        }

        let room = self.store.settings.matches_max() - self.progress.count;
        let bytes_max = if splits_batches { RETURNED_BYTES } else { 1 };
        let until = self.since.after(WORK_MS);
        let is_closing = self.store.host.is_closing();
        let is_due = now >= until || is_closing || room == 0 || self.progress.bytes >= bytes_max;
        if is_due && self.progress.first.is_some() {
            return self.complete(self.place_before(next)).await;
        }
        if is_closing {
            return Ok(Flow::Stop);
        }
        let Range { start, end } = self.run_up_to(Seq::LAST);
        self.handle(start..end.min(start.saturating_add(room)), until).await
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
        let (page, waiting) = read_work(self.store, &self.search, &self.stored.checkpoint).await?;
        self.page = page;
        self.index = 0;
        self.first_waiting = waiting.map(|waiting| waiting.seq);
        if self.page.has_more {
            self.search.after = last_of(&self.page)?;
        }
        Ok(())
    }

    /// Returns the next events of the page that are all work, up to the number `last`.
    fn run_up_to(&self, last: Seq) -> Range<usize> {
        let end = self.index_after(last);
        if !may_match_own_events(&self.store.settings.query) {
            return self.index..end;
        }
        let is_own = |index: &usize| self.page.get(*index).is_some_and(|event| !is_work(&event));
        // The handler may stop after one event, so a long search would often be wasted.
        let end = end.min(self.index + 64);
        self.index..(self.index..end).find(is_own).unwrap_or(end)
    }

    async fn handle(&mut self, indexes: Range<usize>, until: Monotonic) -> Result<Flow, Failure> {
        let first = self.seq_at(indexes.start);
        let kept = self.kept_result(indexes.clone());
        let is_new = kept.is_none();
        let Handled { count, last } = match kept {
            Some(handled) => handled,
            None => self.call_handler(indexes.clone(), until).await,
        };
        let seq = self.seq_at(indexes.start + count - 1);
        let frame = self.page.frames.get(indexes.start + count - 1).cloned().expect("the page has the event");
        let mut outcome = Outcome::of(last, &self.store.settings.query);
        if let Outcome::Failed(error) = outcome {
            outcome = self.store.after_failure(&frame, self.attempts_at(seq), error).await;
        }
        match &outcome {
            Outcome::Succeeded { events, .. } if is_new => self.results.add(first, seq, Arc::clone(events)),
            _ if is_new && first < seq => {
                self.results.add(first, self.seq_at(indexes.start + count - 2), Arc::default());
            }
            _ => {}
        }

        let splits_batches = self.store.settings.splits_batches();
        // A last event that has failed becomes part of the progress only if the checkpoint will leave out its batch.
        self.pass(if splits_batches { count - 1 } else { count }).await?;
        let before = self.place_before(seq);

        match outcome {
            Outcome::Succeeded { events, bytes } => {
                self.pass(usize::from(splits_batches)).await?;
                self.progress.add_reaction(Reaction { cause: seq, frame, before, events, bytes });
                Ok(Flow::Continue)
            }
            Outcome::Failed(error) => self.fail(seq, &error).await,
            Outcome::FeedsItself(event_type) => self.end_run(seq, &event_type).await,
            Outcome::Interrupted if splits_batches => self.stop_at(before).await,
            Outcome::Interrupted => {
                self.show_progress().await?;
                Ok(Flow::Stop)
            }
        }
    }

    /// Returns the result of an earlier attempt, if the handler has already succeeded for the first of these events.
    fn kept_result(&self, indexes: Range<usize>) -> Option<Handled> {
        let first = self.seq_at(indexes.start);
        let (last, run) = self.results.run_from(first).filter(|(_, run)| run.first <= first)?;
        let end = indexes.end.min(self.index_after(last));
        let returned = if self.seq_at(end - 1) == last { run.returned.to_vec() } else { Vec::new() };
        Some(Handled { count: end - indexes.start, last: Last::Returned(returned) })
    }

    /// Calls the handler with some events, but with none that has a kept result.
    async fn call_handler(&mut self, mut indexes: Range<usize>, until: Monotonic) -> Handled {
        if let Some((_, run)) = self.results.run_from(self.seq_at(indexes.start)) {
            indexes.end = indexes.end.min(self.index_after(run.first.previous()));
        }
        let count_max = indexes.len();
        let handled = self.store.host.handle(&self.page, indexes, until).await;
        assert!(
            (1..=count_max).contains(&handled.count),
            "the handler gets at least one event, and no other"
        );
        // The time of the handler does not count against the store.
        self.store.host.set_deadline(Deadline::OF_HOLDER);
        handled
    }

    fn seq_at(&self, index: usize) -> Seq {
        let frame = self.page.frames.get(index).expect("the page has the handled events");
        EventFraming::stated_seq(frame).expect("a store returns only valid frames")
    }

    fn index_after(&self, last: Seq) -> usize {
        self.page.frames.partition_point(|frame| EventFraming::stated_seq(frame) <= Some(last))
    }

    /// Adds the next events of the page to the progress.
    async fn pass(&mut self, count: usize) -> Result<(), Failure> {
        if count == 0 {
            return Ok(());
        }
        let first = self.seq_at(self.index);
        self.index += count;
        let last = self.page.get(self.index - 1).expect("the page has the handled events");
        self.progress.count += count;
        self.progress.first.get_or_insert(first);
        self.progress.last = Some(Landmark::of(&last));
        self.enter_batch(last.seq).await
    }

    fn place_before(&self, next: Seq) -> Place {
        self.progress.before(next).unwrap_or_else(|| self.stored.place())
    }

    /// Notes the atomic batch of the last handled event. Only here does its end matter, so a page need not state any.
    async fn enter_batch(&mut self, seq: Seq) -> Result<(), Failure> {
        if seq <= self.progress.open {
            return Ok(());
        }
        let may_share = self.store.settings.splits_batches() || self.progress.reactions.is_empty();
        assert!(may_share, "returned events are stored before the next batch begins");
        let mut batch_end = self.page.batch_end(self.index - 1);
        if batch_end.is_none() {
            let found = event_at(self.store, seq, self.latest.end).await?;
            batch_end = found.map(|(_, batch_end)| batch_end);
        }
        let trimmed = || self.stranded(Failure::new(Cause::MissingEvents, "a handled event is gone"));
        self.progress.open = batch_end.filter(|end| *end <= self.latest.end.seq()).ok_or_else(trimmed)?;
        Ok(())
    }

    /// Returns the end of the last handled batch before the open one, or else the stored place.
    async fn before_open_batch(&mut self) -> Result<Place, Failure> {
        let through = self.stored.checkpoint.through;
        let mut search = Search {
            before: self.progress.last.map(|last| last.seq),
            limit: Some(EVENTS_AT_ONCE),
            is_backwards: true,
            ..Search::between(self.search.query.clone(), through, self.latest.end)
        };
        loop {
            let found = self.store.search(&search).await;
            let page = found.map_err(|failure| self.stranded(failure))?;
            if let Some(closed) = page.batch_ends.iter().find(|batch_end| **batch_end < self.progress.open) {
                return Ok(Place::after_batch(*closed));
            }
            if !search.continues_after(&page) {
                return Ok(self.stored.place());
            }
            search.before = Some(last_of(&page)?);
        }
    }

    fn stranded(&self, failure: Failure) -> Failure {
        stranded(&self.store.settings.name, self.stored.checkpoint.through, failure)
    }

    async fn stop_at(&mut self, place: Place) -> Result<Flow, Failure> {
        if self.progress.first.is_some() {
            self.complete(place).await?;
        }
        Ok(Flow::Stop)
    }

    /// Stores that all matches up to a place are handled.
    async fn complete(&mut self, place: Place) -> Result<Flow, Failure> {
        let mut checkpoint = self.checkpoint_at(place);
        checkpoint.failed = None;
        let flow = self.commit_reactions(&checkpoint).await;
        self.progress = Progress::new(self.progress.open.max(place.through));
        flow
    }

    /// Stores the work before some missing events, because an operator who skips those would skip its returned events too.
    async fn keep_progress(&mut self) -> Result<(), Failure> {
        let Some(after_last) = self.progress.after_last() else { return Ok(()) };
        let open = self.progress.open;
        let unread = Search::between(self.search.query.clone(), after_last.through, self.latest.end);
        let rest_of_batch =
            pending(self.store, Search { before: Some(open.next()), ..unread }, 1, None).await;
        match rest_of_batch {
            Ok(None) => self.complete(Place::after_batch(open)).await.map(drop),
            _ if self.store.settings.splits_batches() => self.complete(after_last).await.map(drop),
            _ => self.show_progress().await.map(drop),
        }
    }

    /// Stores a checkpoint in the middle of an atomic batch. It passes only the earlier batches.
    async fn show_progress(&mut self) -> Result<Flow, Failure> {
        let closed = self.before_open_batch().await?;
        let checkpoint = self.checkpoint_at(closed);
        self.commit(&[], &checkpoint).await
    }

    /// Stores the progress before a failed event or its batch, and lets the instance pause.
    async fn fail(&mut self, seq: Seq, error: &HandlerError) -> Result<Flow, Failure> {
        let place = self.retreat_before(seq).await?;
        self.log_failure(seq, error);
        let checkpoint = self.failure_at(seq, place);
        self.commit_reactions(&checkpoint).await?;
        Ok(Flow::Stop)
    }

    /// Works like [`fail`](Self::fail) for a handler that would feed itself endlessly, but lets the run end.
    async fn end_run(&mut self, seq: Seq, event_type: &str) -> Result<Flow, Failure> {
        self.store.end_for_own_match(seq, event_type);
        let place = self.retreat_before(seq).await?;
        let checkpoint = self.failure_at(seq, place);
        self.commit_reactions(&checkpoint).await?;
        Ok(Flow::Stop)
    }

    /// Returns the place at which work continues after a failure, and drops the reactions that it does not pass.
    async fn retreat_before(&mut self, seq: Seq) -> Result<Place, Failure> {
        if self.store.settings.splits_batches() {
            return Ok(self.place_before(seq));
        }
        self.progress.reactions.clear();
        self.before_open_batch().await
    }

    /// Returns the number of the failures of an event that has just failed.
    fn attempts_at(&self, seq: Seq) -> u32 {
        self.stored.checkpoint.attempts_at(seq).saturating_add(1)
    }

    fn failure_at(&self, seq: Seq, place: Place) -> Checkpoint {
        let mut checkpoint = self.checkpoint_at(place);
        checkpoint.note_failure(seq, self.attempts_at(seq));
        if place.through == self.stored.checkpoint.through {
            checkpoint.patience_ms = self.store.settings.patience_near(self.stored.checkpoint.patience_ms);
        }
        if self.results.has_any_after(place.through) {
            // The other instances lack these results, so the holder must come first.
            checkpoint.patience_ms = checkpoint.patience_ms.max(2 * pause_ms(checkpoint.attempts));
        }
        checkpoint
    }

    fn log_failure(&mut self, seq: Seq, error: &HandlerError) {
        let skip = if self.store.settings.splits_batches() {
            Skip::Alone
        } else {
            Skip::WithBatch(self.progress.open)
        };
        self.store.log_failure(seq, self.attempts_at(seq), &**error, skip);
    }

    fn checkpoint_at(&self, place: Place) -> Checkpoint {
        let spent_ms = self.store.host.now().since(self.since);
        let mut checkpoint = self.stored.successor_at(place, self.store.settings, spent_ms);
        checkpoint.landmarks.extend(self.progress.last);
        checkpoint
    }

    /// Stores the returned events with a checkpoint that passes their causes.
    async fn commit_reactions(&mut self, checkpoint: &Checkpoint) -> Result<Flow, Failure> {
        let reactions = core::mem::take(&mut self.progress.reactions);
        let refusal = match self.commit(&reactions, checkpoint).await {
            Err(failure) if is_refusal_of_events(&failure) && !reactions.is_empty() => failure,
            result => return result,
        };
        if self.store.settings.splits_batches() {
            return self.commit_one_by_one(reactions, checkpoint).await;
        }
        // Only another result can make the batch fit, and the largest one is the most likely cause.
        let largest = reactions.iter().max_by_key(|reaction| reaction.bytes);
        let largest = largest.expect("the store has refused some reactions");
        let closed = self.before_open_batch().await?;
        self.fail_to_store(largest, closed, &refusal).await
    }

    /// Gives each reaction its own checkpoint. Only one that the store refuses alone is a failure of the handler.
    async fn commit_one_by_one(
        &mut self,
        reactions: Vec<Reaction>,
        last: &Checkpoint,
    ) -> Result<Flow, Failure> {
        let mut rest = reactions.into_iter().peekable();
        while let Some(reaction) = rest.next() {
            let Reaction { cause, before, .. } = reaction;
            let mut checkpoint = match rest.peek() {
                Some(next) => self.checkpoint_at(next.before),
                None => last.clone(),
            };
            checkpoint.failed.take_if(|failed| *failed <= cause);
            checkpoint.landmarks = self.checkpoint_at(before).landmarks;
            match self.commit(slice::from_ref(&reaction), &checkpoint).await {
                Ok(Flow::Continue) => {}
                Err(failure) if is_refusal_of_events(&failure) => {
                    // A renewal can have passed that place in the meantime.
                    let place = max_by_key(before, self.stored.place(), |place| place.through);
                    return self.fail_to_store(&reaction, place, &failure).await;
                }
                result => return result,
            }
        }
        Ok(Flow::Continue)
    }

    /// Even the events that set the cause aside wait for the next attempt, because the store could refuse them too.
    async fn fail_to_store(
        &mut self,
        reaction: &Reaction,
        place: Place,
        refusal: &Failure,
    ) -> Result<Flow, Failure> {
        let seq = reaction.cause;
        self.results.reject(seq);
        match self.store.after_failure(&reaction.frame, self.attempts_at(seq), unstorable(refusal)).await {
            Outcome::Succeeded { events, .. } => self.results.add(seq, seq, events),
            Outcome::Failed(error) => self.log_failure(seq, &error),
            Outcome::FeedsItself(event_type) => self.store.end_for_own_match(seq, &event_type),
            Outcome::Interrupted => {}
        }
        self.commit(&[], &self.failure_at(seq, place)).await?;
        Ok(Flow::Stop)
    }

    /// Appends a checkpoint, and finds out whether this instance still holds the name at its place.
    async fn commit(&mut self, reactions: &[Reaction], checkpoint: &Checkpoint) -> Result<Flow, Failure> {
        let name = &self.store.settings.name;
        assert!(checkpoint.through >= self.stored.checkpoint.through, "a holder never moves back");
        loop {
            let returned = Vec::from_iter(reactions.iter().flat_map(|reaction| &*reaction.events).cloned());
            let returned_count = returned.len() as u64;
            let is_stored = self.latest.append(self.store, name, returned, checkpoint).await?;
            self.latest.renew(self.store, name).await?;
            self.since = self.store.host.now();
            let is_own = |newest: &Stored| newest.checkpoint.holder == checkpoint.holder;
            let Some(newest) = self.latest.newest.clone().filter(is_own) else { return Ok(Flow::Stop) };

            let Checkpoint { through, state, .. } = newest.checkpoint;
            self.stored = newest;
            self.results.note_checkpoint(through, self.latest.end);
            if (through, state) == (checkpoint.through, checkpoint.state) {
                let own_events = if is_stored { returned_count + 1 } else { 0 };
                let known = core::mem::replace(&mut self.erasures_known, self.latest.end.seq());
                if known.until(self.latest.end.seq()) > own_events {
                    self.drop_page_after_erasure(known).await?;
                    self.since = self.store.host.now();
                }
                return Ok(Flow::Continue);
            }
            // Before a trim, `compact` renews the checkpoint of a holder. That passes no match, so the work still counts.
            let is_renewal = self.progress.first.is_some_and(|first| through < first);
            if is_stored || !is_renewal || through > checkpoint.through {
                return Ok(Flow::Stop);
            }
        }
    }

    /// If the notice of an erasure has come after the event `known`, the rest of the page is read again.
    async fn drop_page_after_erasure(&mut self, known: Seq) -> Result<(), Failure> {
        let Some(next) = self.page.get(self.index).map(|event| event.seq) else { return Ok(()) };
        let all_notices = Search::between(notices(), known, self.latest.end);
        let search = Search { limit: Some(1), is_backwards: true, ..all_notices };
        match self.store.search(&search).await {
            Ok(found) if found.frames.is_empty() && !found.has_more => return Ok(()),
            Ok(_) | Err(Failure { cause: Cause::MissingEvents, .. }) => {}
            Err(failure) => return Err(failure),
        }
        self.search.after = next.previous();
        self.page.frames.clear();
        self.page.has_more = true;
        Ok(())
    }
}
