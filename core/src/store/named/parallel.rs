//! The work of a holder that handles several events at once.
//!
//! The holder reads matches into a [window](super::window). The checkpoint stays one position, which passes the completed
//! events at the start of the window, with their returned events. A slot leaves the window only when a checkpoint that
//! was read back has passed it, so an append that has lost a race, or its answer, needs no other care.

use alloc::format;
use alloc::vec::Vec;

use bytes::Bytes;

use super::checkpoint::{Checkpoint, Landmark, State, is_work};
use super::deadline::Deadline;
use super::delay::WAIT_MS_MAX;
use super::look::{LatestCheckpoint, Stored, last_of, read_work};
use super::progress::Outcome;
use super::results::{Results, erased_between};
use super::retry::{Skip, describe, is_refusal_of_events, pause_ms, unstorable};
use super::retrying_host::RetryingHost;
use super::store::{Last, Notice, ParallelHandler, Search, Store as _, decoded};
use super::window::{Slot, Stage, Window};
use super::work::PAGE_EVENTS;
use crate::Seq;
use crate::base::Monotonic;
use crate::store::erase::notices;
use crate::store::{Cause, Failure};

/// While calls run, the holder looks this often for new matches that it could start. A host then waits either for its
/// calls or for its store, and never for both.
const LOOK_MS: u64 = 20;

/// Handles events until the window is empty, the name is lost, or the run ends. No call is running afterwards. Returns
/// whether there was anything to do.
pub(super) async fn work(
    store: &mut RetryingHost<'_, impl ParallelHandler>,
    latest: &mut LatestCheckpoint,
    stored: &Stored,
    results: &mut Results,
    limit: usize,
) -> Result<bool, Failure> {
    results.drop_erased(store, latest.end).await?;
    let mut work = Work {
        window: Window::after(stored.checkpoint.through),
        stored: stored.clone(),
        limit,
        erasures_known: latest.end.seq(),
        since: store.host.now(),
        reads_at: None,
        alone_through: Seq::ZERO,
        store,
        latest,
        results,
    };
    let result = work.run().await;
    work.keep_results().await;
    result
}

struct Work<'a, 'host, H> {
    store: &'a mut RetryingHost<'host, H>,
    latest: &'a mut LatestCheckpoint,
    /// The results of an earlier window that an error has ended.
    results: &'a mut Results,
    /// The newest checkpoint, which names this instance.
    stored: Stored,
    window: Window,
    limit: usize,
    /// The window reflects all notices of erasures up to this number.
    erasures_known: Seq,
    /// The time of the last checkpoint.
    since: Monotonic,
    /// The time before which the next match cannot be added to the window.
    reads_at: Option<Monotonic>,
    /// The store has refused the returned events up to this number together, so each cause gets its own checkpoint.
    alone_through: Seq,
}

impl<H: ParallelHandler> Work<'_, '_, H> {
    async fn run(&mut self) -> Result<bool, Failure> {
        self.fill().await?;
        let has_work = !self.window.slots.is_empty();
        while !self.window.slots.is_empty() {
            // The checkpoint comes first, so that the oldest event gets the free place if it has waited for its key.
            if !self.commit().await? {
                self.start_calls().await;
                if self.store.is_ending() && self.window.running() == 0 {
                    break;
                }
                self.wait().await?;
            }
            if !self.still_holds().await? {
                break;
            }
            self.apply_erasures().await?;
            self.fill().await?;
        }
        Ok(has_work)
    }

    /// Waits for all calls, and keeps their results in case this instance still holds the name.
    async fn keep_results(&mut self) {
        while self.window.running() > 0 {
            self.collect(self.store.settings.tick_ms()).await;
        }
        for slot in self.window.slots.drain(..) {
            if let Stage::Done { events, .. } = slot.stage {
                self.results.add(slot.seq, slot.seq, events);
            }
        }
        self.results.note_checkpoint(self.stored.checkpoint.through, self.latest.end);
    }

    /// Returns the number of further matches that the window takes.
    fn room(&self) -> usize {
        if self.store.is_ending() {
            return 0;
        }
        self.store.settings.matches_max().saturating_sub(self.window.slots.len())
    }

    async fn fill(&mut self) -> Result<(), Failure> {
        let now = self.store.host.now();
        if self.reads_at.is_some_and(|reads_at| reads_at <= now) {
            self.reads_at = None;
        }
        while self.room() > 0 && self.reads_at.is_none() && self.window.read_through < self.latest.end.seq() {
            match self.read_page().await {
                // The work before some missing events is stored first, because an operator would skip it with them.
                Err(failure) if failure.cause == Cause::MissingEvents && !self.window.slots.is_empty() => {
                    self.reads_at = Some(now.after(WAIT_MS_MAX));
                }
                result => result?,
            }
        }
        Ok(())
    }

    async fn read_page(&mut self) -> Result<(), Failure> {
        let end = self.latest.end;
        let unread = Search::between(self.store.settings.query.clone(), self.window.read_through, end);
        let search = Search { limit: Some(PAGE_EVENTS.min(self.room())), ..unread };
        let (page, waiting) = read_work(self.store, &search, &self.stored.checkpoint).await?;
        let read_through = match waiting {
            Some(waiting) => waiting.seq.previous(),
            None if page.has_more => last_of(&page)?,
            None => end.seq(),
        };
        self.reads_at = waiting.map(|waiting| self.store.host.now().after(waiting.ms));

        for (index, frame) in page.frames.iter().enumerate() {
            if is_work(&decoded(frame)) {
                let batch_end = page.batch_end(index).expect("a page with a limit states its batches");
                self.add(frame, batch_end).await;
            }
        }
        self.window.read_through = read_through;
        Ok(())
    }

    async fn add(&mut self, frame: &Bytes, batch_end: Seq) {
        let seq = decoded(frame).seq;
        let key = self.store.host.key(frame).await;
        if let Err(error) = &key {
            let error = describe(&**error);
            self.store.log(
                Notice::Warning,
                &format!("event {seq} is handled alone, because it has no key: {error}"),
            );
        }
        let kept = self.results.take(seq).map(Last::Returned);
        let stage = match kept.map(|last| Outcome::of(last, &self.store.settings.query)) {
            Some(Outcome::Succeeded { events, bytes }) => Stage::Done { events, bytes },
            _ => Stage::Waiting,
        };
        let attempts = self.stored.checkpoint.attempts_at(seq);
        let slot = Slot {
            seq,
            frame: frame.clone(),
            batch_end,
            key: key.ok(),
            attempts,
            is_set_aside: false,
            stage,
        };
        self.window.slots.push_back(slot);
    }

    async fn start_calls(&mut self) {
        if self.store.fatal.is_some() {
            return;
        }
        let is_closing = self.store.host.is_closing();
        let len = if is_closing { self.window.len_at_close() } else { self.window.slots.len() };
        let free = self.limit - self.window.running();
        for index in self.window.startable(len, free, self.store.host.now()) {
            let slot = self.window.slot_mut(index);
            slot.stage = Stage::Running { is_outdated: false };
            self.store.host.start(&slot.frame).await;
        }
    }

    /// Waits until a call has finished, or until another call may be able to start.
    async fn wait(&mut self) -> Result<(), Failure> {
        let settings = self.store.settings;
        let running = self.window.running();
        let can_start = running < self.limit && !self.store.is_ending();
        let can_read = can_start && self.room() > 0;
        let wants_news = can_read && self.reads_at.is_none();

        let now = self.store.host.now();
        let retry = if can_start { self.window.next_retry() } else { None };
        let read = if can_read { self.reads_at } else { None };
        let timeout_ms =
            retry.into_iter().chain(read).map(|time| time.since(now)).fold(WAIT_MS_MAX, u64::min);
        if running > 0 {
            let look_ms = if wants_news { LOOK_MS } else { settings.tick_ms() };
            self.collect(timeout_ms.min(look_ms)).await;
            return Ok(());
        }

        let mut news = settings.name.checkpoints().or(notices());
        if wants_news {
            news = news.or(&settings.query);
        }
        self.store.wait(&news.hiding_bookkeeping(), self.latest.end, Some(timeout_ms)).await
    }

    /// Waits for one call, and takes the results of all that have finished.
    async fn collect(&mut self, mut timeout_ms: u64) {
        while let Some((seq, last)) = self.store.host.next_finished(timeout_ms).await {
            timeout_ms = 0;
            let Some(index) = self.window.index_of(seq) else { continue };
            let Stage::Running { is_outdated } = self.window.slot_mut(index).stage else { continue };
            let has_no_result = matches!(&last, Last::Returned(events) if events.is_empty());
            if is_outdated && !has_no_result {
                // Returned events, and errors too, may have a copy of the erased payload.
                self.window.slot_mut(index).stage = Stage::Waiting;
                continue;
            }
            self.note(index, Outcome::of(last, &self.store.settings.query)).await;
        }
        // The time of the handler does not count against the store.
        self.store.host.set_deadline(Deadline::OF_HOLDER);
    }

    async fn note(&mut self, index: usize, mut outcome: Outcome) {
        let slot = self.window.slot_mut(index);
        // If the store has refused the events that set it aside, asking for them again at once could go on for ever.
        let may_set_aside = !(slot.is_set_aside && matches!(slot.stage, Stage::Done { .. }));
        slot.is_set_aside = false;
        if matches!(outcome, Outcome::Failed(_) | Outcome::FeedsItself(_)) {
            slot.attempts = slot.attempts.saturating_add(1);
        }
        if may_set_aside && let Outcome::Failed(error) = outcome {
            outcome = self.store.after_failure(&slot.frame, slot.attempts, error).await;
            slot.is_set_aside = matches!(outcome, Outcome::Succeeded { .. });
        }
        slot.stage = match outcome {
            Outcome::Succeeded { events, bytes } => Stage::Done { events, bytes },
            Outcome::Failed(error) => {
                let skip = if index == 0 { Skip::Alone } else { Skip::NotYet };
                self.store.log_failure(slot.seq, slot.attempts, &*error, skip);
                Stage::Pausing(self.store.host.now().after(pause_ms(slot.attempts)))
            }
            Outcome::FeedsItself(event_type) => {
                self.store.end_for_own_match(slot.seq, &event_type);
                Stage::Abandoned
            }
            Outcome::Interrupted => Stage::Abandoned,
        };
    }

    /// Tries to store the completed events at the start of the window, and the failure after them. Returns false if the
    /// newest checkpoint already states all that.
    async fn commit(&mut self) -> Result<bool, Failure> {
        let is_alone = self.window.slots.front().is_some_and(|slot| slot.seq <= self.alone_through);
        let (count, returned) = self.window.completed(if is_alone { 1 } else { usize::MAX });
        let Some(checkpoint) = self.checkpoint_after(count) else { return Ok(false) };
        assert!(checkpoint.through >= self.stored.checkpoint.through, "a holder never moves back");

        let has_returned = !returned.is_empty();
        let appended = self.latest.append(self.store, &self.store.settings.name, returned, &checkpoint).await;
        self.since = self.store.host.now();
        match appended {
            Err(refusal) if has_returned && is_refusal_of_events(&refusal) => {
                self.note_refusal(count, &refusal).await;
            }
            result => _ = result?,
        }
        Ok(true)
    }

    fn checkpoint_after(&self, count: usize) -> Option<Checkpoint> {
        let has_failed = |slot: &&Slot| slot.attempts > 0 && !matches!(slot.stage, Stage::Done { .. });
        let failed = self.window.slots.get(count).filter(has_failed);
        let is_news =
            failed.is_some_and(|slot| slot.attempts != self.stored.checkpoint.attempts_at(slot.seq));
        if count == 0 && !is_news {
            return None;
        }

        let settings = self.store.settings;
        let place =
            self.window.place_after(count, self.latest.end.seq()).unwrap_or_else(|| self.stored.place());
        let spent_ms = self.store.host.now().since(self.since);
        let mut checkpoint = self.stored.successor_at(place, settings, spent_ms);
        let last = self.window.slots.range(..count).next_back();
        checkpoint.landmarks.extend(last.map(|slot| Landmark::of(&decoded(&slot.frame))));
        checkpoint.state = State::Held;
        checkpoint.failed = None;
        if let Some(slot) = failed {
            checkpoint.note_failure(slot.seq, slot.attempts);
            // Any other instance would repeat the window. After its pause, the event may wait for a call, and needs one.
            let attempt_ms = pause_ms(slot.attempts) + 2 * settings.patience_ms;
            checkpoint.patience_ms = checkpoint.patience_ms.max(attempt_ms);
        }
        Some(checkpoint)
    }

    /// Only events that the store refuses alone are a failure of the handler.
    async fn note_refusal(&mut self, count: usize, refusal: &Failure) {
        if count > 1 {
            self.alone_through = self.window.slot_mut(count - 1).seq;
        } else {
            self.note(0, Outcome::Failed(unstorable(refusal))).await;
        }
    }

    /// Reads the newest checkpoint, and returns whether it names this instance.
    async fn still_holds(&mut self) -> Result<bool, Failure> {
        self.latest.renew(self.store, &self.store.settings.name).await?;
        let is_own = |newest: &&Stored| newest.checkpoint.holder == self.stored.checkpoint.holder;
        let Some(newest) = self.latest.newest.as_ref().filter(is_own) else { return Ok(false) };
        self.stored = newest.clone();
        self.window.pass(newest.checkpoint.through);
        Ok(true)
    }

    async fn apply_erasures(&mut self) -> Result<(), Failure> {
        let end = self.latest.end;
        if self.erasures_known < end.seq() && !self.window.slots.is_empty() {
            let erased = erased_between(self.store, self.erasures_known, end).await?;
            let indexes: Vec<_> = erased.into_iter().filter_map(|seq| self.window.index_of(seq)).collect();
            for index in indexes {
                let slot = self.window.slot_mut(index);
                let page = self.store.search(&Search::event(slot.seq, end)).await?;
                let trimmed = || Failure::new(Cause::MissingEvents, "an erased event is gone");
                slot.erase(page.frames.first().ok_or_else(trimmed)?.clone());
            }
        }
        self.erasures_known = end.seq();
        Ok(())
    }
}
