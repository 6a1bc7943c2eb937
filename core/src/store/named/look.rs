//! Reads the newest checkpoint of a name, and the matches that it has not passed.

use alloc::format;
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::checkpoint::{Checkpoint, Landmark, Malformed, Name, Place, REPEATS, is_work};
use super::delay::{Schedule, WAIT_MS_MAX};
use super::retrying_host::RetryingHost;
use super::settings::Settings;
use super::status::Pending;
use super::store::{Host, Matches, Search, Store};
use crate::Seq;
use crate::storage::{Event, Filter, OwnedDraft, Position, Query};
use crate::store::{After, Cause, Failure};

/// The events of followers can come before the first pending one, so a search for it reads this many at once.
const PROBE_EVENTS: usize = 8;
/// Counting the pending events reads them, so it ends with the page that reaches this size.
const COUNTED_BYTES: usize = 2 << 20;
/// The patience of a checkpoint is this multiple of the work that it covers.
pub(super) const PATIENCE_FACTOR: u64 = 4;

/// The newest checkpoint of a name at one moment, if it has one.
#[derive(Clone, Debug)]
pub(super) struct LatestCheckpoint {
    pub(super) newest: Option<Stored>,
    /// The end of the store at that moment. Only the events up to it may be handled, and it is the position in the
    /// condition of the next checkpoint. So that checkpoint fails if a restore has replaced any of those events.
    pub(super) end: Position,
}

/// A checkpoint in a store.
#[derive(Clone, Debug)]
pub(super) struct Stored {
    pub(super) landmark: Landmark,
    pub(super) checkpoint: Checkpoint,
}

/// The place at which a name starts.
pub(super) struct Start {
    pub(super) place: Place,
    /// The event at that place, if the store still has it.
    pub(super) landmark: Option<Landmark>,
}

/// The first match that is not due.
#[derive(Clone, Copy)]
pub(super) struct Waiting {
    pub(super) seq: Seq,
    /// The time until it deserves another look.
    pub(super) ms: u64,
}

impl Stored {
    fn of(name: &Name, event: &Event<'_>) -> Result<Self, Failure> {
        let parsed = Checkpoint::parse(event.payload);
        let checkpoint = parsed.map_err(|fault| malformed(name, event.seq, fault))?;
        let is_earlier = |seq: Seq| seq < event.seq;
        let mut landmarks = checkpoint.landmarks.iter();
        if !is_earlier(checkpoint.through) || !landmarks.all(|landmark| is_earlier(landmark.seq)) {
            return Err(renumbered(name, event.seq));
        }
        Ok(Self { landmark: Landmark::of(event), checkpoint })
    }

    pub(super) const fn place(&self) -> Place {
        Place { through: self.checkpoint.through, is_inside_batch: self.checkpoint.is_inside_batch }
    }

    /// Returns a checkpoint that follows this one, and changes nothing.
    pub(super) fn successor(&self) -> Checkpoint {
        Checkpoint { landmarks: vec![self.landmark], ..self.checkpoint.clone() }
    }

    /// Returns the checkpoint of a holder that has reached a place after so much time.
    pub(super) fn successor_at(&self, place: Place, settings: &Settings, spent_ms: u64) -> Checkpoint {
        let mut wanted_ms = spent_ms.saturating_mul(PATIENCE_FACTOR);
        let mut checkpoint = self.successor();
        if place.through == checkpoint.through {
            // Otherwise, the quick events of a batch would undo each doubling before its slow event is reached.
            wanted_ms = wanted_ms.max(checkpoint.patience_ms);
        }
        checkpoint.move_to(place);
        checkpoint.patience_ms = settings.patience_near(wanted_ms);
        checkpoint
    }

    async fn check_landmarks(
        &self,
        store: &mut impl Store,
        name: &Name,
        end: Position,
    ) -> Result<(), Failure> {
        for landmark in &self.checkpoint.landmarks {
            let found = event_at(store, landmark.seq, end).await?;
            if found.is_some_and(|(found, _)| found != *landmark) {
                return Err(renumbered(name, self.landmark.seq));
            }
        }
        Ok(())
    }
}

impl LatestCheckpoint {
    /// Reads a name without any knowledge of it.
    pub(super) async fn take(store: &mut impl Store, name: &Name) -> Result<Self, Failure> {
        let search = Search::newest(name.checkpoints(), Seq::ZERO);
        let page = store.search(&search).await.map_err(|failure| without_checkpoint(name, failure))?;
        let newest = newest_of(name, &page)?;
        if let Some(stored) = &newest {
            stored.check_landmarks(store, name, page.end).await?;
        }
        Ok(Self { newest, end: page.end })
    }

    /// Reads the newest checkpoint again. Fails if an event up to the old end was replaced, or if the newest
    /// checkpoint was trimmed.
    pub(super) async fn renew(&mut self, store: &mut impl Store, name: &Name) -> Result<(), Failure> {
        if self.end.seq() == Seq::ZERO {
            // The position of an empty store fits every store, so it proves nothing.
            *self = Self::take(store, name).await?;
            return Ok(());
        }
        let after = self.newest.as_ref().map_or(self.end.seq(), |stored| stored.landmark.seq.previous());
        let search = Search { anchor: Some(self.end), ..Search::newest(name.checkpoints(), after) };
        let page = store.search(&search).await?;
        if page.end.seq() < self.end.seq() {
            return Err(Failure::new(Cause::StalePosition, "the store has become shorter; check its server"));
        }
        if let Some(newer) = newest_of(name, &page)? {
            self.newest = Some(newer);
        }
        self.end = page.end;
        Ok(())
    }

    /// Appends some events and a checkpoint, unless the name has changed. Returns whether it has appended them.
    pub(super) async fn append(
        &self,
        store: &mut impl Store,
        name: &Name,
        mut events: Vec<OwnedDraft>,
        checkpoint: &Checkpoint,
    ) -> Result<bool, Failure> {
        let through = checkpoint.through;
        assert!(through <= self.end.seq(), "the condition covers all events that are passed");
        events.push(checkpoint.draft(name));
        let previous = self.newest.as_ref().map(|stored| stored.landmark.seq);
        store.append_if(&name.checkpoints(), self.end, previous, &events).await
    }

    /// Repeats a checkpoint that was just appended, unless one of its landmarks is a checkpoint after its place. Other
    /// landmarks can look like their neighbours, and so hide a renumbering.
    pub(super) async fn confirm(
        &self,
        store: &mut impl Store,
        name: &Name,
        appended: &Checkpoint,
    ) -> Result<(), Failure> {
        let previous = self.newest.as_ref().map_or(Seq::ZERO, |stored| stored.landmark.seq);
        if appended.through <= previous {
            return Ok(());
        }
        let mut later = self.clone();
        later.renew(store, name).await?;
        if let Some(stored) =
            later.newest.as_ref().filter(|stored| stored.checkpoint.encode() == appended.encode())
        {
            later.append(store, name, Vec::new(), &stored.successor()).await?;
        }
        Ok(())
    }
}

fn newest_of(name: &Name, page: &Matches) -> Result<Option<Stored>, Failure> {
    let newest = page.events().next();
    if newest.is_none() && page.has_more {
        return Err(Failure::new(Cause::Temporary, "the store has ended a search without a result"));
    }
    newest.map(|event| Stored::of(name, &event)).transpose()
}

/// Returns an event, and the last number of its atomic batch. `None` if the event is trimmed or lost.
pub(super) async fn event_at(
    store: &mut impl Store,
    seq: Seq,
    end: Position,
) -> Result<Option<(Landmark, Seq)>, Failure> {
    match store.search(&Search::event(seq, end)).await {
        Ok(page) => {
            let wanted = page.get(0).filter(|event| event.seq == seq);
            Ok(wanted.map(|event| Landmark::of(&event)).zip(page.batch_end(0)))
        }
        Err(Failure { cause: Cause::MissingEvents, .. }) => Ok(None),
        Err(failure) => Err(failure),
    }
}

/// Fails unless a name can start after a number.
pub(super) async fn check_start(
    store: &mut impl Store,
    through: Seq,
    end: Position,
    splits_batches: bool,
) -> Result<Start, Failure> {
    let last = end.seq();
    if through > last {
        let message = format_args!("there is no event {through}; the newest one is {last}");
        return Err(Failure::new(Cause::StalePosition, message));
    }
    let found = event_at(store, through, end).await?;
    let batch_end = found.map_or(through, |(_, batch_end)| batch_end);
    let mut place = Place { through, is_inside_batch: batch_end > through };
    if batch_end == through.next() && !is_visible(store, batch_end, end).await? {
        place = Place::after_batch(batch_end);
    }
    if place.is_inside_batch && !splits_batches {
        let message = format_args!(
            "event {through} is inside an atomic batch; start after its last event, which is {batch_end}, or before its first. Only a name that runs with `checkpoint_every` can start inside"
        );
        return Err(Failure::new(Cause::Invalid, message));
    }
    if through < last {
        let next = store.search(&Search::event(through.next(), end)).await;
        next.map_err(|failure| too_early(through, failure))?;
    }
    let landmark = found.map(|(landmark, _)| landmark);
    Ok(Start { place, landmark })
}

/// Whether the readers of all events get this one. For them, an atomic batch ends before its checkpoint.
async fn is_visible(store: &mut impl Store, seq: Seq, end: Position) -> Result<bool, Failure> {
    let search =
        Search { before: Some(seq.next()), ..Search::between(Filter::all().into(), seq.previous(), end) };
    Ok(pending(store, search, 1, None).await?.is_some())
}

/// Fails unless a new name can start where its program says.
pub(super) async fn check_after(
    store: &mut impl Store,
    settings: &Settings,
    end: Position,
) -> Result<Start, Failure> {
    if let After::Position(position) = settings.after {
        store.search(&Search { anchor: Some(position), ..Search::end() }).await?;
    }
    check_start(store, settings.after.seq(), end, settings.splits_batches()).await
}

/// Reads a page for the holder of a checkpoint. The page ends before the first event that is not due, so each event is
/// read after its delay.
pub(super) async fn read_work(
    store: &mut RetryingHost<'_, impl Host>,
    search: &Search,
    checkpoint: &Checkpoint,
) -> Result<(Matches, Option<Waiting>), Failure> {
    let name = &store.settings.name;
    let strand = |failure| stranded(name, checkpoint.through, failure);
    let schedule = checkpoint.delay.map(|delay| Schedule { delay, now: store.host.time() });
    let mut page = store.search(search).await.map_err(strand)?;
    if page.events().next().is_some_and(|event| event.seq == Seq::ZERO) {
        let message = format!(
            "the journal begins with event 0, which no checkpoint can name; start after a later event with `{} --through NUMBER`",
            name.move_command()
        );
        return Err(Failure::new(Cause::Refused, message));
    }
    page.has_more = search.continues_after(&page);
    if page.has_more {
        last_of(&page).map_err(strand)?;
    }

    let Some((index, waiting)) = schedule.and_then(|schedule| first_waiting(&page, schedule)) else {
        return Ok((page, None));
    };
    page.frames.truncate(index);
    page.has_more = false;
    Ok((page, Some(waiting)))
}

fn first_waiting(page: &Matches, schedule: Schedule) -> Option<(usize, Waiting)> {
    page.events().enumerate().find_map(|(index, event)| {
        let ms = schedule.wait_ms(event.seq, event.timestamp).unwrap_or(WAIT_MS_MAX);
        (ms > 0 && is_work(&event)).then_some((index, Waiting { seq: event.seq, ms }))
    })
}

/// Returns the work after a number, and counts up to `count_max` of its events. `None` if there is none. With a
/// schedule, the work ends before the first event that is not due.
pub(super) async fn pending(
    store: &mut impl Store,
    mut search: Search,
    count_max: usize,
    schedule: Option<Schedule>,
) -> Result<Option<Pending>, Failure> {
    let mut pending: Option<Pending> = None;
    let mut bytes = 0;
    search.limit = Some(count_max.max(PROBE_EVENTS));
    loop {
        let page = store.search(&search).await?;
        let mut has_more = search.continues_after(&page);
        for Event { seq, timestamp, .. } in page.events().filter(is_work) {
            // Without a sighting, no instance waits for that event, so it must not hide the lag of the later ones.
            let Some(since) = schedule.map_or(Some(timestamp), |it| it.due_at(seq, timestamp)) else {
                continue;
            };
            if schedule.is_some_and(|schedule| since > schedule.now) {
                has_more = false;
                break;
            }
            pending.get_or_insert(Pending { oldest: seq, since, count: 0, may_be_more: true }).count += 1;
        }
        bytes += page.frames.iter().map(Bytes::len).sum::<usize>();
        match pending {
            Some(pending) if pending.count >= count_max => {
                return Ok(Some(Pending { count: count_max, ..pending }));
            }
            Some(pending) if bytes >= COUNTED_BYTES || !has_more => {
                return Ok(Some(Pending { may_be_more: has_more, ..pending }));
            }
            None if !has_more => return Ok(None),
            // Only a count can end without a result. It assumes that the next event is pending.
            None if bytes >= COUNTED_BYTES && count_max > 1 => {
                if let Some(Event { seq, timestamp: since, .. }) = page.events().next_back() {
                    return Ok(Some(Pending { oldest: seq.next(), since, count: 0, may_be_more: true }));
                }
            }
            _ => {}
        }
        search.after = last_of(&page)?;
    }
}

/// Returns the oldest event of the work between a number and a position, whether or not it is due.
pub(super) async fn first_pending(
    store: &mut impl Store,
    query: &Query,
    through: Seq,
    end: Position,
) -> Result<Option<Pending>, Failure> {
    pending(store, Search::between(query.clone(), through, end), 1, None).await
}

/// Returns the number at which the search continues after a page that has more.
pub(super) fn last_of(page: &Matches) -> Result<Seq, Failure> {
    // A page ends early without an event if the next ones are missing.
    let missing = || Failure::new(Cause::MissingEvents, "some events are lost; run `strandline doctor`");
    page.events().next_back().map(|event| event.seq).ok_or_else(missing)
}

/// Whether a failure can have come from a restore or a trim between two steps. It is final only if it happens again
/// after a new [`LatestCheckpoint::take`].
pub(super) fn may_be_outdated(failure: &Failure) -> bool {
    matches!(failure.cause, Cause::StalePosition | Cause::MissingEvents)
}

fn malformed(name: &Name, seq: Seq, fault: Malformed) -> Failure {
    let repair = format!(
        "find the last valid checkpoint with `strandline cat` ({REPEATS}), and repair the name with `{} --through NUMBER`",
        name.move_command()
    );
    let next_step = if matches!(fault, Malformed::Version(_)) { "upgrade this program" } else { &repair };
    Failure::new(
        Cause::Refused,
        format_args!("its checkpoint, event {seq}, is unusable: {fault}; {next_step}"),
    )
}

fn renumbered(name: &Name, seq: Seq) -> Failure {
    let message = format!(
        "its checkpoint, event {seq}, names other events than the store has, so an import has renumbered them, or another program has written it; find the new number of the last handled event ({REPEATS}), and run `{} --through NUMBER`",
        name.move_command()
    );
    Failure::new(Cause::StalePosition, message)
}

fn too_early(through: Seq, failure: Failure) -> Failure {
    explain_missing(
        failure,
        &format!("the events after {through} were trimmed or lost; start after a later one"),
    )
}

fn without_checkpoint(name: &Name, failure: Failure) -> Failure {
    let advice = format!(
        "its newest checkpoint may be among the trimmed or lost events, so it does not start as a new name; choose the event after which it starts ({REPEATS}), and run `{} --through NUMBER`",
        name.move_command()
    );
    explain_missing(failure, &advice)
}

/// Adds the next step to a failure to read the work of a name.
pub(super) fn stranded(name: &Name, through: Seq, failure: Failure) -> Failure {
    let advice = format!(
        "some events after its checkpoint at {through} were trimmed or lost, and any of them may have matched; restore a backup, which repeats the handler's effects since then, or give them up with `{} --through NUMBER`",
        name.move_command()
    );
    explain_missing(failure, &advice)
}

/// If events are missing, replaces the store's advice for a selection. Returns any other failure unchanged.
fn explain_missing(failure: Failure, advice: &str) -> Failure {
    if failure.cause != Cause::MissingEvents {
        return failure;
    }
    let missing = match failure.message.split_once(" were trimmed, and") {
        Some((events, _)) => format!("The store lacks {}", events.rsplit(": ").next().unwrap_or(events)),
        None => format!("The store reports: {}", failure.message),
    };
    Failure::new(Cause::MissingEvents, format_args!("{advice}. {missing}"))
}
