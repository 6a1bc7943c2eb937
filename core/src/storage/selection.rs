//! Reads the events that match a query, from either end, and fails where some of them may be missing.
//!
//! A plan takes the places of the next matches from the index. Only planning needs the [`View`], so a reader
//! takes the journal's lock once for many events. Under that lock, it searches only a part of the last segment.
//! The next poll searches the sealed segments, in a copy of their indexes. It asks for the blocks of those indexes
//! that are in files.

mod planned;

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::ops::{ControlFlow, Range};

use bytes::Bytes;

use self::planned::Planned;
use crate::base::IoFailure;
use crate::storage::index::missing::Absence;
use crate::storage::index::{EventCache, IndexNeed, ReadSpan, Search};
use crate::storage::{History, OPEN_END, Position, Query, Trims};
use crate::{EventFraming, ReadError, ReadRequest, Seq, View};

/// The number of events in the first plan. Each later plan has four times as many, up to the maximum. The first
/// plan of the newest events has only one, because most callers need no more.
const PLAN_EVENTS: Range<usize> = 16..2_048;
/// The number of events that are looked up in the cache at once. A read of more events is cheap for each of them, so
/// it bypasses the cache.
const CACHED_EVENTS: usize = 16;

/// The end from which a selection takes its next event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SelectionEnd {
    /// The oldest event.
    Oldest,
    /// The newest event.
    Newest,
}

impl SelectionEnd {
    /// Takes the item at this end.
    pub(crate) fn next_of<T>(self, items: &mut impl DoubleEndedIterator<Item = T>) -> Option<T> {
        match self {
            Self::Oldest => items.next(),
            Self::Newest => items.next_back(),
        }
    }

    /// Moves this end of `left` past some searched numbers.
    pub(crate) fn pass(self, left: &mut Range<Seq>, searched: Range<Seq>) {
        match self {
            Self::Oldest => left.start = searched.end.min(left.end),
            Self::Newest => left.end = searched.start.max(left.start),
        }
    }
}

/// The result of [`SelectionCursor::poll`].
#[derive(Debug)]
pub enum SelectionStep {
    /// The verified frame of the next event.
    Event(Bytes),
    /// The caller must call [`SelectionCursor::plan`].
    Plan,
    /// The caller must read these bytes and pass them to [`SelectionCursor::handle_read`].
    Read(ReadRequest),
    /// The caller must do this work and call [`SelectionCursor::handle_index`].
    Index(IndexNeed),
    /// All events were returned, or there was an error.
    End,
}

/// The events of a selection that were not returned yet. It ends after its first error.
#[derive(Debug)]
pub struct SelectionCursor {
    query: Query,
    last_seen: Seq,
    /// The last number that the selection covers.
    last: Seq,
    /// The last number that the caller has left out at the oldest end, or has taken there.
    passed: Seq,
    progress: Progress,
    /// The caller's start, until it is compared with the end of the journal.
    unchecked: Option<Seq>,
    /// The numbers that the selection covers, until they are checked for lost files.
    covered: Option<Range<Seq>>,
    /// The numbers between the two plans.
    unplanned: Range<Seq>,
    trims: Trims,
    has_failed: bool,
    /// The planned events at the oldest end, ascending.
    oldest: VecDeque<Planned>,
    /// The planned events at the newest end, descending.
    newest: VecDeque<Planned>,
    /// The limit of the next plan. `None` before the first one.
    plan_events: Option<usize>,
    /// The number of events that the caller will still take at most. No plan has more.
    wanted: usize,
    /// The numbers that the next poll searches at one end, and the sealed segments that have them.
    deferred: Option<(SelectionEnd, Range<Seq>, Arc<View<EventFraming>>)>,
    search: Search,
    span: ReadSpan,
    /// The number of events that the next read may cover besides the first.
    ahead: usize,
    uses_cache: bool,
    /// The error of a read. A trim may explain it.
    failed: Option<(Seq, ReadError)>,
}

/// The events that the caller has taken from a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    Nothing,
    OnlyNewest,
    SomeOldest,
    All,
}

impl SelectionCursor {
    /// Selects among the events that are durable now. The view needs no index yet.
    #[must_use]
    pub fn new(query: impl Into<Query>, view: &View<EventFraming>) -> Self {
        let has_lost_files = !view.unaccepted.is_empty() || view.trimmed() < view.first();
        Self {
            query: query.into(),
            last_seen: view.durable_end().previous(),
            last: view.durable_end().previous(),
            passed: view.origin().previous(),
            progress: Progress::Nothing,
            unchecked: None,
            covered: has_lost_files.then_some(Seq::ZERO..OPEN_END),
            unplanned: view.origin()..view.durable_end(),
            trims: Trims::Reported,
            has_failed: false,
            oldest: VecDeque::new(),
            newest: VecDeque::new(),
            plan_events: None,
            wanted: usize::MAX,
            deferred: None,
            search: Search::new(true),
            span: ReadSpan::QUERY,
            ahead: 0,
            uses_cache: true,
            failed: None,
        }
    }

    /// Selects in a range of written events, which need not be durable. The caller has checked it for lost files.
    pub(crate) fn written(query: Query, range: Range<Seq>, view: &View<EventFraming>) -> Self {
        assert!(range.end <= view.written_end(), "only written events are in the files");
        Self { unplanned: range, covered: None, ..Self::new(query, view) }
    }

    /// The number before the journal's durable end when the selection was made.
    #[must_use]
    pub const fn last_seen(&self) -> Seq {
        self.last_seen
    }

    /// Returns the position up to which the caller has taken all matches. If it has only read backwards, that is the
    /// end of the selection, which a condition needs. After an error, no journal accepts the position.
    #[must_use]
    pub fn taken_position(&self, history: &History) -> Position {
        let last = match self.progress {
            Progress::Nothing | Progress::SomeOldest => self.passed,
            Progress::OnlyNewest | Progress::All => self.last.max(self.passed),
        };
        let current = if self.has_failed { None } else { history.current() };
        Position::new(last.min(self.last_seen), current)
    }

    /// Leaves out the event `seq` and all earlier ones.
    pub fn after(&mut self, seq: Seq) {
        self.passed = self.passed.max(seq);
        self.unplanned.start = self.unplanned.start.max(seq.next());
        if seq > self.last_seen {
            self.unchecked = self.unchecked.max(Some(seq));
        }
        if let Some(covered) = &mut self.covered {
            covered.start = covered.start.max(seq.next());
        }
        self.retain(|planned| planned > seq);
    }

    /// Leaves out the event `seq` and all later ones.
    pub fn before(&mut self, seq: Seq) {
        self.unplanned.end = self.unplanned.end.min(seq);
        self.last = self.last.min(seq.previous());
        if let Some(covered) = &mut self.covered {
            covered.end = covered.end.min(seq);
        }
        self.retain(|planned| planned < seq);
    }

    /// Leaves out trimmed events, instead of failing.
    pub const fn skip_trimmed(&mut self) {
        self.trims = Trims::Skipped;
    }

    /// Notes that nobody is likely to read these events again, so that an [`EventCache`] would only cost time.
    pub const fn bypass_cache(&mut self) {
        self.uses_cache = false;
    }

    /// Whether the caller should [ask a cache](Self::take_cached) for the events.
    #[must_use]
    pub const fn uses_cache(&self) -> bool {
        self.uses_cache
    }

    /// Notes that the caller will take at most this many further events, so that no later ones are planned or read.
    pub(crate) const fn note_wanted(&mut self, count: usize) {
        self.wanted = count;
    }

    /// Ends the selection after an error.
    pub fn abandon(&mut self) {
        self.unplanned = Seq::ZERO..Seq::ZERO;
        self.unchecked = None;
        self.failed = None;
        self.has_failed = true;
        self.covered = None;
        self.retain(|_| false);
    }

    /// Returns a rough measure of the time that its searches have taken since the last call.
    pub(crate) fn take_steps(&mut self) -> usize {
        core::mem::take(&mut self.search.steps)
    }

    pub(crate) const fn has_failed(&self) -> bool {
        self.has_failed
    }

    fn retain(&mut self, keeps: impl Fn(Seq) -> bool) {
        self.deferred = None;
        self.search = Search::new(self.search.uses_places());
        self.oldest.retain(|planned| keeps(planned.seq));
        self.newest.retain(|planned| keeps(planned.seq));
    }

    /// Discards both plans, and lets the indexes find the rest. They know whether an unreadable event matters.
    fn plan_without_places(&mut self) {
        for Planned { seq, .. } in self.oldest.drain(..).chain(self.newest.drain(..)) {
            let Range { start, end } =
                if self.unplanned.is_empty() { seq..seq } else { self.unplanned.clone() };
            self.unplanned = start.min(seq)..end.max(seq.next());
        }
        self.deferred = None;
        self.search = Search::new(false);
    }

    /// Returns the plan of this end, and that of the other one.
    const fn plans(&mut self, end: SelectionEnd) -> (&mut VecDeque<Planned>, &mut VecDeque<Planned>) {
        match end {
            SelectionEnd::Oldest => (&mut self.oldest, &mut self.newest),
            SelectionEnd::Newest => (&mut self.newest, &mut self.oldest),
        }
    }

    fn has_planned_at(&self, end: SelectionEnd) -> bool {
        match end {
            SelectionEnd::Oldest => !self.oldest.is_empty(),
            SelectionEnd::Newest => !self.newest.is_empty(),
        }
    }

    /// Completes the last plan, and returns whether the next event at this end needs another one.
    pub fn needs_plan(&mut self, end: SelectionEnd) -> bool {
        if self.failed.is_some() || self.unchecked.is_some() || self.covered.is_some() {
            return true;
        }
        if self.search.need().is_none()
            && let Some((end, mut range, sealed)) = self.deferred.take()
        {
            self.search.sifts = end == SelectionEnd::Oldest && self.plan_events.is_none();
            self.search(end, &mut range, &sealed);
            if self.search.need().is_some() {
                self.deferred = Some((end, range, sealed));
            }
        }
        self.search.need().is_none() && !self.unplanned.is_empty() && !self.has_planned_at(end)
    }

    /// Whether an event was found and not returned yet, or an index file may have one.
    #[must_use]
    pub fn has_planned(&self) -> bool {
        !self.oldest.is_empty() || !self.newest.is_empty() || self.search.need().is_some()
    }

    /// Takes the answer to a [`SelectionStep::Index`].
    pub fn handle_index(&mut self, answer: &[u8]) {
        if let Some(IndexNeed::Rebuild(_)) = self.search.need() {
            // This copy of the view still has the bad file.
            self.deferred = None;
        }
        self.search.handle(answer);
    }

    /// Returns the next event at one end, or what is needed to get it.
    pub fn poll(&mut self, end: SelectionEnd) -> SelectionStep {
        loop {
            if self.needs_plan(end) {
                return SelectionStep::Plan;
            }
            if let Some(need) = self.search.need() {
                return SelectionStep::Index(need);
            }

            let (own, other) = match end {
                SelectionEnd::Oldest => (&mut self.oldest, &mut self.newest),
                SelectionEnd::Newest => (&mut self.newest, &mut self.oldest),
            };
            if own.is_empty() {
                own.extend(other.drain(..).rev());
            }
            if own.pop_front_if(|next| next.is_mistaken(&self.query)).is_none() {
                break;
            }
        }

        let (own, _) = self.plans(end);
        if let Some(frame) = own.front_mut().and_then(Planned::hand_out)
            && let Some(Planned { seq, .. }) = own.pop_front()
        {
            self.note_taken(end, seq);
            return SelectionStep::Event(frame);
        }
        let Some((request, _)) = self.next_read(end) else {
            self.progress = Progress::All;
            return SelectionStep::End;
        };
        SelectionStep::Read(request)
    }

    fn note_taken(&mut self, end: SelectionEnd, seq: Seq) {
        self.ahead = self.ahead.saturating_add(1);
        if end == SelectionEnd::Oldest {
            self.passed = seq;
            self.progress = Progress::SomeOldest;
        } else if self.progress == Progress::Nothing {
            self.progress = Progress::OnlyNewest;
        }
    }

    /// Returns the read of the next planned events, and their number. It covers at most one event more than
    /// the caller has taken, because the caller may stop at any time.
    fn next_read(&mut self, end: SelectionEnd) -> Option<(ReadRequest, usize)> {
        let span = self.span;
        let ahead = self.ahead;
        let (own, _) = self.plans(end);
        let first = own.front()?;
        let unread = own.iter().take_while(|next| next.segment == first.segment && next.frame.is_none());
        let extents = (1..=ahead.saturating_add(1)).zip(unread);
        let (count, last) =
            span.last_of(extents.map(|(count, next)| ((count, next), next.bytes.start, next.bytes.end)))?;

        let offset = first.bytes.start.min(last.bytes.start);
        let len = usize::try_from(first.bytes.end.max(last.bytes.end) - offset).unwrap_or(usize::MAX);
        Some((ReadRequest { segment: first.segment, offset, len }, count))
    }

    /// Takes the next events from a cache, after a [`SelectionStep::Read`]. Returns whether the cache had any. The caller
    /// must then poll again instead of reading.
    pub fn take_cached(&mut self, end: SelectionEnd, cache: &EventCache) -> bool {
        if self.has_missed(end) {
            return false;
        }
        if self.next_read(end).is_some_and(|(_, count)| count > CACHED_EVENTS) {
            return false;
        }

        // All lookups come before the copies, so that the processor waits for their memory only once.
        let (own, _) = self.plans(end);
        let mut found = [None; CACHED_EVENTS];
        for (event, frame) in own.iter_mut().zip(&mut found) {
            if event.frame.is_none() {
                *frame = cache.get(event.seq);
                event.is_missed = frame.is_none();
            }
        }
        for (event, frame) in own.iter_mut().zip(found) {
            if let Some(frame) = frame {
                event.frame = Some(Bytes::copy_from_slice(frame));
                event.is_sparse = false;
            }
        }
        found.iter().any(Option::is_some)
    }

    /// Whether the cache did not have the next event.
    pub fn has_missed(&mut self, end: SelectionEnd) -> bool {
        let (own, _) = self.plans(end);
        own.front().is_some_and(|next| next.is_missed)
    }

    /// Offers a cache the events that it has missed. Call this after [`handle_read`](Self::handle_read).
    pub fn offer_read(&mut self, end: SelectionEnd, cache: &mut EventCache) {
        let (own, _) = self.plans(end);
        for event in own.iter().take_while(|event| event.is_missed) {
            let Some(frame) = &event.frame else { return };
            cache.offer(event.seq, frame);
        }
    }

    /// Takes the result of a [`SelectionStep::Read`] at this end. If it failed, the next plan returns the error.
    pub fn handle_read(&mut self, end: SelectionEnd, answer: Result<Bytes, IoFailure>) {
        let Some((ReadRequest { segment, offset, len }, count)) = self.next_read(end) else { return };
        let (own, _) = self.plans(end);
        let wanted: u64 = own.iter().take(count).map(|event| event.bytes.end - event.bytes.start).sum();
        for event in own.iter_mut().take(count) {
            event.is_sparse = wanted < len as u64;
        }

        let mut events = own.iter_mut().take(count);
        let Some(first) = events.next() else { return };
        let Planned { seq: expected, is_listed, .. } = *first;
        let result = match answer {
            Ok(bytes) => {
                for later in events {
                    // A later event that is invalid fails when its turn comes.
                    _ = later.take(bytes.clone(), offset);
                }
                first.take(bytes, offset)
            }
            Err(failure) => Err(ReadError::Failed { segment, offset, expected, failure }),
        };

        match result {
            Ok(()) => self.span.grow(),
            // The unreadable bytes may belong to another event.
            Err(_) if count > 1 => self.ahead = 0,
            Err(_) if is_listed => self.plan_without_places(),
            Err(error) => self.failed = Some((expected, error)),
        }
    }

    /// Finds the next events at one end. Call this after [`SelectionStep::Plan`].
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the next event at this end cannot be read, or may be among trimmed or lost
    /// events. Also fails if the view has no index.
    pub fn plan(&mut self, end: SelectionEnd, view: &View<EventFraming>) -> Result<(), ReadError> {
        self.deferred = None;
        let result = self.try_plan(end, view);
        if result.is_err() {
            self.abandon();
        }
        result
    }

    fn try_plan(&mut self, end: SelectionEnd, view: &View<EventFraming>) -> Result<(), ReadError> {
        let first = view.first();
        let last = view.durable_end().previous();
        if let Some(covered) = self.covered.take() {
            view.check_files(covered, self.trims)?;
        }
        // A start after `last_seen` is valid if another thread has seen that event since.
        if let Some(after) = self.unchecked.take() {
            return if after > last { Err(ReadError::PastEnd { after, last }) } else { Ok(()) };
        }
        match self.failed.take() {
            Some((seq, error)) if seq >= first => return Err(error),
            Some(_) if self.trims == Trims::Reported => return Err(ReadError::Trimmed { first }),
            Some(_) => {
                self.retain(|planned| planned >= first);
                return Ok(());
            }
            None if !view.is_indexed() => return Err(ReadError::NotIndexed),
            None => {}
        }
        self.plan_next(end, view)
    }

    /// Searches the unplanned numbers at one end, up to the nearest absent events. Leaves a search of sealed segments
    /// to the next poll.
    fn plan_next(&mut self, end: SelectionEnd, view: &View<EventFraming>) -> Result<(), ReadError> {
        let Range { start: from, end: to } = self.unplanned;
        if from >= to || self.has_planned_at(end) || self.search.need().is_some() {
            return Ok(());
        }

        let mut start = from;
        let mut stop = to;
        let is_back = end == SelectionEnd::Newest;
        if let Some(Absence { events, error }) = view.absence(from..to, end, self.trims) {
            if is_back {
                start = events.end;
            } else {
                stop = events.start;
            }
            if start >= stop {
                self.unplanned = if is_back { from..events.start } else { events.end..to };
                return match error {
                    Some(error) => Err(error),
                    None => Ok(()),
                };
            }
        }

        let sealed = view.shared_sealed();
        let border = sealed.map_or(start, |sealed| sealed.written_end().clamp(start, stop));
        let begins_in_sealed = if is_back { border == stop } else { border > start };
        if begins_in_sealed && let Some(sealed) = sealed {
            self.deferred = Some((end, start..border, Arc::clone(sealed)));
        } else {
            let mut range = view.short_search((&self.query).into(), border..stop, is_back);
            self.search(end, &mut range, view);
        }
        Ok(())
    }

    /// Plans the matches that are nearest to one end of the unplanned numbers. `sound` has no trimmed or lost
    /// events, and keeps the numbers that are not searched yet.
    fn search(&mut self, end: SelectionEnd, sound: &mut Range<Seq>, view: &View<EventFraming>) {
        let first_count = if end == SelectionEnd::Oldest { PLAN_EVENTS.start } else { 1 };
        let count = self.plan_events.unwrap_or(first_count).min(self.wanted);
        let plan = match end {
            SelectionEnd::Oldest => {
                assert_eq!(sound.start, self.unplanned.start, "a search skips no older event");
                &mut self.oldest
            }
            SelectionEnd::Newest => {
                assert_eq!(sound.end, self.unplanned.end, "a search skips no newer event");
                &mut self.newest
            }
        };
        self.search.run(view, (&self.query).into(), sound, end, |hit| {
            if plan.capacity() == 0 {
                plan.reserve(first_count.min(count));
            }
            plan.push_back(Planned::new(hit, view));
            if plan.len() < count { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });

        match end {
            SelectionEnd::Oldest => self.unplanned.start = sound.start,
            SelectionEnd::Newest => self.unplanned.end = sound.end,
        }
        debug_assert!(
            self.oldest.iter().chain(self.newest.iter().rev()).is_sorted_by(|a, b| a.seq < b.seq),
            "the plans have each event once, in order"
        );
        let is_complete = self.search.need().is_none();
        self.plan_events = Some(if is_complete { (4 * count).min(PLAN_EVENTS.end) } else { count });
    }
}
