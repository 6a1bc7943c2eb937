//! How a subscriber connects. The events that it missed decide how delivery starts.

use alloc::boxed::Box;
use alloc::sync::Arc;

use super::event_cursor::EventCursor;
use super::gap::{GapReason, MissedEvents, RecordedGap, ReplayWindow, add_counts};
use super::lifecycle::{SubscriptionState, Trigger, next_state};
use super::position::Passed;
use super::record::Record;
use super::subscription::{Connection, DeliveryPhase, Undelivered, Unrecorded};
use super::{ConnectionId, EventBus, SubscribeError, Subscription, SubscriptionId};
use crate::storage::{Filter, HistoryId};
use crate::{EventFraming, Framing as _, Seq, Timestamp, View};

/// The longest name of a subscription, in bytes.
const NAME_BYTES_MAX: usize = 128;
/// The maximum total length of the texts of a filter, in bytes.
const FILTER_BYTES_MAX: usize = 8 * 1024;
/// A subscription's record has at most this many bytes if all its texts are empty.
const RECORD_BYTES: usize = 96;

/// A request to subscribe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubscribeRequest {
    /// The name of a durable subscription. `None` for a subscription that ends with its connection.
    pub name: Option<Box<str>>,
    /// The events to deliver. This filter replaces the one of an existing durable subscription, but the bus refuses
    /// it if that would give up waiting events.
    pub filter: Filter,
    /// The last event that the subscriber has processed. After 0, it gets a gap for the dropped events, and then the
    /// retained ones. If `None`, an existing durable subscription continues after its last acknowledgement. Any other
    /// subscription starts with the next published event.
    pub last_sequence: Option<Seq>,
    /// The last event that a durable subscriber has received, but perhaps not processed. Events up to this
    /// one are not delivered again, but still need an acknowledgement. Has no effect together with
    /// `last_sequence`, unless both are 0 and the subscriber sends no acknowledgements. It then continues where it
    /// was before the first event, and gets a gap if events were dropped since.
    pub received: Option<Seq>,
    /// How a durable subscriber acknowledges.
    pub ack_mode: AckMode,
}

/// How a durable subscriber acknowledges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum AckMode {
    /// The subscriber calls [`acknowledge`](EventBus::acknowledge). After a gap or a replay, delivery waits
    /// until the subscriber has acknowledged its end.
    #[default]
    Explicit,
    /// The subscriber sends [`last_sequence`](SubscribeRequest::last_sequence) when it subscribes again.
    /// Delivery never waits for an acknowledgement. Events that the subscriber received but did not report as
    /// processed are delivered again.
    OnReconnect,
}

impl SubscribeRequest {
    /// Creates a request for a durable subscription, which keeps its position while the subscriber is
    /// disconnected.
    #[must_use]
    pub fn durable(name: &str) -> Self {
        Self { name: Some(name.into()), ..Self::default() }
    }

    /// Starts delivery with the event after `last_sequence`.
    #[must_use]
    pub fn after(self, last_sequence: u64) -> Self {
        Self { last_sequence: Some(Seq::new(last_sequence)), ..self }
    }

    /// Delivers only the events that match `filter`.
    #[must_use]
    pub fn filter(self, filter: Filter) -> Self {
        Self { filter, ..self }
    }

    /// Returns whether the subscriber asks for all retained events.
    pub(crate) fn starts_over(&self) -> bool {
        let sends_no_acks = self.name.is_none() || self.ack_mode == AckMode::OnReconnect;
        let continues = sends_no_acks && self.received == Some(Seq::ZERO);
        self.last_sequence == Some(Seq::ZERO) && !continues
    }
}

impl EventBus {
    /// Connects a subscriber. The new connection takes over from an older one of the same subscription.
    ///
    /// The subscription is durable once [`is_recorded`](Self::is_recorded) returns true.
    ///
    /// # Errors
    /// Returns a [`SubscribeError`] and changes nothing if the name or filter is invalid, if a new filter would give
    /// up waiting events, or if the durable subscriptions would exceed their limit.
    pub fn subscribe(
        &mut self,
        wall: Timestamp,
        request: SubscribeRequest,
        events: &View<EventFraming>,
    ) -> Result<ConnectionId, SubscribeError> {
        self.subscribe_in(wall, request, None, events)
    }

    /// Works like [`subscribe`](Self::subscribe) for a subscriber whose position belongs to the history
    /// `followed`. If the current history does not share the position, the subscriber gets a gap.
    pub fn subscribe_in(
        &mut self,
        wall: Timestamp,
        mut request: SubscribeRequest,
        followed: Option<HistoryId>,
        events: &View<EventFraming>,
    ) -> Result<ConnectionId, SubscribeError> {
        let known = self.check(&request)?;
        let is_foreign = self.is_foreign(&request, known, followed, events);
        let processed = if is_foreign { None } else { request.last_sequence };
        self.check_filter(&request, processed, events)?;
        self.note_connection(&request, events.durable_end());

        let end = events.durable_end();
        let first = events.first().max(self.trim.as_ref().map_or(Seq::ZERO, |trim| trim.to));
        let window = ReplayWindow { first, end, events_max: self.config.replay_events_max };
        let starts_over = request.starts_over();
        let start = if is_foreign {
            self.start_of_foreign(&request, followed, first)
        } else {
            self.start_of_new(&request, window)
        };
        if is_foreign {
            // The position names an event of another history, so it must not acknowledge events of this one.
            request.last_sequence = Some(Seq::ZERO);
        }

        let id = match known {
            Some(id) => id,
            None => self.create(wall, &request, start.min(end)),
        };
        self.newest_connection += 1;
        let number = self.newest_connection;
        let awaits_acks = request.name.is_some() && request.ack_mode == AckMode::Explicit;
        let Some(subscription) = self.subscriptions.get_mut(&id) else {
            return Ok(ConnectionId { subscription: id, number });
        };
        subscription.replace_filter(request.filter.clone(), events, &mut self.recorded_bytes);
        subscription.enter_history(self.history.current().or_else(|| self.shared.history.current()));
        if is_foreign {
            // The report of an earlier gap must not settle the new one.
            subscription.reported_gap = None;
        }

        let before = subscription.resume_from.get();
        let from = match request.last_sequence {
            _ if is_foreign => None,
            _ if starts_over => Some(subscription.start_over(wall, first)),
            Some(last) => subscription.start_position(wall, last, window),
            None => Some(subscription.continues_from(request.received)),
        };
        if request.ack_mode == AckMode::OnReconnect
            && let Some(reported) = request.last_sequence
        {
            subscription.acknowledge_reported(reported, end);
        }
        let after = subscription.resume_from.get();

        let DeliveryStart { from, missed } =
            subscription.plan_delivery(from, request.last_sequence, window, events);
        assert!(from >= Some(first) || matches!(missed, MissedEvents::Gap(_)), "dropped events are a gap");
        subscription.connect(number, awaits_acks, missed, end, from.unwrap_or(end));
        subscription.plan_dropped(&request, first, events);

        let is_live = subscription.phase() == Some(DeliveryPhase::Live);
        let trigger = if is_live { Trigger::Subscribe } else { Trigger::SubscribeBehind };
        if known.is_some() {
            subscription.change(trigger, wall);
        } else if let Some(state) = next_state(None, trigger) {
            subscription.state = state;
        }
        self.urgent = true;
        self.note_resume_position(before, after);
        Ok(ConnectionId { subscription: id, number })
    }

    /// Returns the resume position for a new subscription.
    fn start_of_new(&self, request: &SubscribeRequest, window: ReplayWindow) -> Seq {
        if request.starts_over() {
            return window.first;
        }
        match request.last_sequence {
            Some(last) => last.next(),
            // The subscription may have existed before its records were lost, so it skips no event.
            None if self.has_lost_names && request.name.is_some() => EventFraming::FIRST_SEQ,
            None => window.end,
        }
    }

    /// Returns the resume position for a new subscription whose request has a position from another history.
    /// `first` is the oldest retained event.
    fn start_of_foreign(&self, request: &SubscribeRequest, followed: Option<HistoryId>, first: Seq) -> Seq {
        if request.name.is_some() {
            return first;
        }
        let shared_end = followed.and_then(|id| self.history.shared_end(id));
        shared_end.map_or(first, |shared_end| shared_end.max(first))
    }

    pub(super) fn create_suspended(
        &mut self,
        wall: Timestamp,
        request: &SubscribeRequest,
        after: Seq,
        events: &View<EventFraming>,
    ) {
        if let Some(name) = &request.name {
            self.note_outside(name);
        }
        let id = self.create(wall, request, after.next());
        if let Some(subscription) = self.subscriptions.get_mut(&id) {
            subscription.state = SubscriptionState::Suspended;
            subscription.fit_to_journal(wall, events);
        }
        self.urgent = true;
    }

    /// Validates a request. Returns its subscription if that exists already.
    pub(crate) fn check(&self, request: &SubscribeRequest) -> Result<Option<SubscriptionId>, SubscribeError> {
        let Some(name) = &request.name else { return Ok(None) };
        check_request(request)?;
        let known = self.find(name);
        let before = known.and_then(|id| self.subscriptions.get(&id)).map_or(0, Subscription::record_bytes);
        let after = record_bytes(name, &request.filter);
        let taken = self.recorded_bytes;
        let max = self.config.subscriptions_bytes_max;
        // An existing subscription can connect even if the limit was lowered, unless its record grows.
        if after > before && taken - before + after > max {
            return Err(SubscribeError::Full { count: self.names.len(), bytes: taken, max });
        }
        Ok(known)
    }

    /// Refuses a new filter that does not match all waiting events of its subscription. `processed` is the last event
    /// that the subscriber states to have processed.
    pub(crate) fn check_filter(
        &self,
        request: &SubscribeRequest,
        processed: Option<Seq>,
        events: &View<EventFraming>,
    ) -> Result<(), SubscribeError> {
        let Some(name) = &request.name else { return Ok(()) };
        let stored = self.find(name).and_then(|id| self.subscriptions.get(&id));
        let Some(stored) = stored.filter(|stored| *stored.filter != request.filter) else { return Ok(()) };

        let end = events.durable_end();
        let stated = processed.filter(|last| *last < end).map_or(Seq::ZERO, Seq::next);
        let from = stated.max(stored.resume_from.get());
        let count = |filter: &Filter| events.count_matches(filter, from, end);
        let by_both = stored.filter.and(&request.filter).as_ref().map_or(0, count);
        match count(&stored.filter).saturating_sub(by_both) {
            0 => Ok(()),
            waiting => {
                Err(SubscribeError::OtherFilter { name: name.clone(), waiting, after: from.previous() })
            }
        }
    }

    fn create(&mut self, wall: Timestamp, request: &SubscribeRequest, first: Seq) -> SubscriptionId {
        let id = SubscriptionId::new(self.next_id);
        self.next_id += 1;
        if let Some(name) = &request.name {
            self.names.insert(name.clone(), id);
            self.records.push_back(Record::NextId(self.next_id));
        }

        let mut subscription =
            Subscription::new(id, request.name.clone(), request.filter.clone(), first, wall);
        self.recorded_bytes += subscription.record_bytes();
        subscription.touch(Unrecorded::Everything);
        self.subscriptions.insert(id, subscription);
        id
    }
}

/// How delivery starts on a new connection.
struct DeliveryStart {
    /// The first event to deliver. `None` if the subscriber's position is not in this journal.
    from: Option<Seq>,
    missed: MissedEvents,
}

impl Subscription {
    /// Treats the position that a subscriber reports when it connects as an acknowledgement.
    fn acknowledge_reported(&mut self, reported: Seq, end: Seq) {
        // After the journal was emptied or replaced, the reported number belongs to an old event. It must not
        // acknowledge a new one.
        if reported < end && !self.has_past_end_gap() {
            self.advance(reported);
        }
    }

    /// Decides how delivery starts for a subscriber that lacks the events starting at `from`.
    fn plan_delivery(
        &self,
        from: Option<Seq>,
        last_sequence: Option<Seq>,
        window: ReplayWindow,
        events: &View<EventFraming>,
    ) -> DeliveryStart {
        let Some(from) = from else {
            return DeliveryStart { from: None, missed: MissedEvents::Gap(self.past_end_gap(window)) };
        };
        let unacknowledged = if last_sequence.is_some() { from } else { self.resume_from.get() };

        // A replay in place of the gap ignores `received`, which can be the number of the gap's report.
        if let Some(missed) = self.instead_of_gap(unacknowledged, window, events) {
            return DeliveryStart { from: Some(unacknowledged), missed };
        }

        // Received events are not delivered again, but delivery still waits for their acknowledgement.
        let missed = self.missed_events(from, unacknowledged, window, events);
        DeliveryStart { from: Some(from), missed }
    }

    /// Returns the first event that the subscriber has neither processed nor received. Limits `received`
    /// to the delivered events, because a larger number comes from another journal.
    fn continues_from(&self, received: Option<Seq>) -> Seq {
        let received = received.map_or(Seq::ZERO, |received| received.min(self.delivered));
        self.resume_from.get().max(received.next())
    }

    /// Returns the first event to deliver to a subscriber that has processed all events up to `last`. Returns
    /// `None` if `last` is past the end of the journal.
    fn start_position(&mut self, wall: Timestamp, last: Seq, window: ReplayWindow) -> Option<Seq> {
        let next = window.start_after(last)?;
        // A subscriber that has processed an event after the gap no longer needs the report of the gap. But
        // after the journal was emptied, `last` can be the number of an old event. So a `PastEnd` gap ends
        // only if it was reported.
        let was_reported = self.reported_gap.is_some_and(|end| last >= end);
        let covers_gap = |gap: &RecordedGap| {
            was_reported || gap.reason != GapReason::PastEnd && self.has_passed(*gap, last)
        };
        if let Some(gap) = self.gap.filter(covers_gap) {
            self.settle_gap(wall, last);
            if !self.has_passed(gap, last) {
                // The gap has grown since its report, so the subscriber needs another one for the rest.
                self.resume_from.rewind(self.acknowledged.next());
            }
        }
        if !self.has_past_end_gap() {
            self.delivered = self.delivered.max(last);
        }

        // A number before the acknowledged position requests older events again. Otherwise, delivery skips
        // the events before the resume position, which do not match the filter.
        Some(if last < self.acknowledged { next } else { self.resume_from.get().max(next) })
    }

    /// Starts with the oldest retained event, which it returns. An earlier gap no longer matters.
    fn start_over(&mut self, wall: Timestamp, first: Seq) -> Seq {
        if let Some(gap) = self.gap {
            if gap.reason == GapReason::PastEnd {
                // The old position belongs to a journal that was emptied or replaced.
                self.acknowledged = first.previous();
                self.resume_from.rewind(first);
            }
            self.settle_gap(wall, first.previous());
        }
        first
    }

    /// Sets the filter. The events of a recorded gap are counted again with the new filter.
    pub(super) fn replace_filter(
        &mut self,
        filter: Filter,
        events: &View<EventFraming>,
        all_bytes: &mut usize,
    ) {
        if *self.filter == filter {
            return;
        }
        *all_bytes -= self.record_bytes();
        self.filter = Arc::new(filter);
        self.unmatched = Seq::ZERO..Seq::ZERO;
        *all_bytes += self.record_bytes();

        let resume_from = self.resume_from.get();
        if let Some(gap) = &mut self.gap
            && gap.count.is_some()
        {
            // Only the old filter was known not to match the events between the gap and the position.
            let count = events.possible_matches(&self.filter, gap.from, gap.end).exact();
            gap.count = if resume_from <= gap.end { count } else { None };
        }
        self.deliveries.note_new_filter();
        self.touch(Unrecorded::Everything);
    }

    /// Ends the gap of a subscriber that continues after `last`.
    fn settle_gap(&mut self, wall: Timestamp, last: Seq) {
        if self.state == SubscriptionState::Expired {
            self.change(Trigger::AcknowledgeEnd, wall);
        }
        self.reported_gap = None;
        let settled = self.gap.take();
        if settled.is_some_and(|gap| gap.end == self.unmatched.end && self.has_passed(gap, last)) {
            self.move_to(self.unmatched.end, Passed::Received);
        }
        self.advance(last);
        self.touch(Unrecorded::Everything);
    }

    /// Advances the acknowledged position, which never moves back. Returns whether it moved.
    pub(super) fn advance(&mut self, last: Seq) -> bool {
        let moves = last > self.acknowledged;
        if moves {
            self.acknowledged = last;
            self.touch(Unrecorded::Position);
        }
        self.settle_dropped(last);
        self.move_to(last.next(), Passed::Received);
        moves
    }

    /// Returns the size of one full record of the subscription in bytes, or 0 if it is not durable.
    pub(super) fn record_bytes(&self) -> usize {
        self.name.as_ref().map_or(0, |name| record_bytes(name, &self.filter))
    }

    /// Returns the gap of a subscriber whose position is past the end of the journal.
    fn past_end_gap(&self, window: ReplayWindow) -> RecordedGap {
        let gap = window.past_end_gap();
        RecordedGap { from: self.gap.map_or(gap.from, |known| known.from.min(gap.from)), ..gap }
    }

    /// Returns whether the recorded gap has the reason `TooMany`, and the events from `first` on are retained.
    fn can_replay_gap(&self, first: Seq, window: ReplayWindow) -> bool {
        let is_retained = |gap: RecordedGap| (window.first..gap.end).contains(&first);
        self.state != SubscriptionState::Expired
            && self.gap.is_some_and(|gap| gap.reason == GapReason::TooMany && is_retained(gap))
    }

    /// Returns how the subscriber gets the events starting at `from`, if they are no longer too many. The
    /// limit, the filter or the position can have changed since the gap was recorded.
    fn instead_of_gap(
        &self,
        from: Seq,
        window: ReplayWindow,
        events: &View<EventFraming>,
    ) -> Option<MissedEvents> {
        if !self.can_replay_gap(from.min(self.resume_from.get()), window) {
            return None;
        }
        match window.decide(events, &self.filter, from, from) {
            MissedEvents::Gap(_) => None,
            missed => Some(missed),
        }
    }

    /// Returns how the subscriber gets the events starting at `from`. `unacknowledged` is the first event
    /// that still needs an acknowledgement.
    fn missed_events(
        &self,
        from: Seq,
        unacknowledged: Seq,
        window: ReplayWindow,
        events: &View<EventFraming>,
    ) -> MissedEvents {
        if let Some(gap) = self.gap {
            // An earlier connection may have received and acknowledged some events of the gap.
            let first = from.min(self.resume_from.get());
            if first > gap.from && self.can_replay_gap(first, window) {
                return window.decide(events, &self.filter, first, unacknowledged);
            }
            // If the subscriber also requests events that are older than its gap, they become part of the
            // gap.
            let older = events.possible_matches(&self.filter, from, gap.from);
            let more = if from >= window.first { older.exact() } else { None };
            let wider = RecordedGap { from, count: add_counts(gap.count, more), ..gap };
            return MissedEvents::Gap(if from < gap.from { wider } else { gap });
        }
        window.decide(events, &self.filter, from, unacknowledged)
    }

    fn connect(&mut self, number: u64, awaits_acks: bool, missed: MissedEvents, end: Seq, from: Seq) {
        let (phase, undelivered) = match missed {
            MissedEvents::None => (DeliveryPhase::Live, None),
            MissedEvents::Replay { last } => (DeliveryPhase::Replaying { end, last }, None),
            MissedEvents::Gap(gap) => {
                if self.gap != Some(gap) {
                    self.gap = Some(gap);
                    self.touch(Unrecorded::Everything);
                }
                (DeliveryPhase::GapDue, Some(Undelivered { from: gap.from, lost: gap.count, reported: None }))
            }
        };
        if undelivered.is_none() && self.gap.is_some() {
            // The rest of the gap fits into a replay.
            self.gap = None;
            self.reported_gap = None;
            self.touch(Unrecorded::Everything);
        }
        if self.gap.is_none() && self.state == SubscriptionState::Expired {
            // A cluster has withdrawn the gap, or the record had none.
            self.state = SubscriptionState::Suspended;
        }

        let cursor = EventCursor::new(from);
        self.latest_connection = number;
        let was_open = self.connection.is_some();
        let last = if undelivered.is_none() { Some(from.previous()) } else { None };
        self.deliveries.note_connection(was_open, last);
        self.connection =
            Some(Connection { number, cursor, phase, awaits_acks, undelivered, dropped_end: None });
    }
}

fn filter_bytes(filter: &Filter) -> usize {
    let texts = filter.sources().chain(filter.event_types());
    texts.map(|text| text.len() + 2).sum::<usize>() + filter.domains().len()
}

pub(super) fn record_bytes(name: &str, filter: &Filter) -> usize {
    RECORD_BYTES + name.len() + filter_bytes(filter)
}

/// Validates the name and the filter of a request.
pub(super) fn check_request(request: &SubscribeRequest) -> Result<(), SubscribeError> {
    let Some(name) = &request.name else { return Ok(()) };
    // The name is a part of URLs, and HTTP clients resolve "." and ".." before they send a request. They
    // could neither acknowledge events of such a subscription nor remove it.
    let is_path = matches!(&**name, "." | "..");
    if name.is_empty() || is_path || name.len() > NAME_BYTES_MAX || name.chars().any(char::is_control) {
        return Err(SubscribeError::Name { name: name.clone(), max: NAME_BYTES_MAX });
    }
    let len = filter_bytes(&request.filter);
    if len > FILTER_BYTES_MAX {
        return Err(SubscribeError::Filter { name: name.clone(), len, max: FILTER_BYTES_MAX });
    }
    Ok(())
}
