//! A test bus with two journals in memory: one for events, and `subscriptions` for the state of the
//! subscribers.

use bytes::Bytes;
use strandline_core::base::{IoCause, IoFailure, IoOperation, Monotonic};
use strandline_core::bus::{
    AckRequest, AcknowledgeError, BusConfig, BusRequest, ConnectionId, Delivery, DiskUsage, EventBus,
    GapReason, Restore, SubscribeRequest, SubscriptionGap, SubscriptionId, SubscriptionStatus, Urgency,
};
use strandline_core::storage::EventDraft;
use strandline_core::{
    Config, EventFraming, Journal, Output, ReadRequest, ReadUpTo, RecordFraming, SegmentId, Seq, Timestamp,
};

use crate::disk::{Disk, close, drain, open, read_from, small};

/// Settings for a bus with segments of 2 KiB.
pub(crate) fn settings() -> (Config, BusConfig) {
    let config = Config { segment_bytes: 2_048, index_events: true, tail_bytes_max: 512, ..small(2) };
    (config, BusConfig::default())
}

pub(crate) struct Harness {
    pub(crate) events_disk: Disk,
    pub(crate) records_disk: Disk,
    pub(crate) events: Box<Journal<EventFraming>>,
    pub(crate) records: Box<Journal<RecordFraming>>,
    pub(crate) bus: EventBus,
    pub(crate) now: u64,
    pub(crate) config: (Config, BusConfig),
    /// Whether the journal `subscriptions` accepts records.
    pub(crate) records_flow: bool,
    /// A byte that cannot be read, given by its segment and offset in the journal of events.
    pub(crate) unreadable_byte: Option<(SegmentId, u64)>,
}

/// A delivery to a subscriber, in a form that is easy to compare.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    Event(u64),
    Gap(SubscriptionGap),
    /// Delivery waits until the subscriber acknowledges this event.
    Awaiting(u64),
    CaughtUp,
    Ended,
}

impl Harness {
    pub(crate) fn new(config: (Config, BusConfig)) -> Self {
        Self::over(Disk::default(), Disk::default(), config, 0)
    }

    /// Opens the bus on these disks. `now` is the time in milliseconds.
    pub(crate) fn over(events_disk: Disk, records_disk: Disk, config: (Config, BusConfig), now: u64) -> Self {
        Self::prepared(events_disk, records_disk, config, now, |_| ())
    }

    /// Like [`over`](Self::over), but calls `prepare` after the last record.
    pub(crate) fn prepared(
        mut events_disk: Disk,
        mut records_disk: Disk,
        config: (Config, BusConfig),
        now: u64,
        prepare: impl FnOnce(&mut Restore),
    ) -> Self {
        let (events, _) = open::<EventFraming>(&mut events_disk, config.0.clone()).unwrap();
        let record_settings = Config { segment_bytes: 1_024, index_events: false, ..config.0.clone() };
        let (records, _) = open::<RecordFraming>(&mut records_disk, record_settings).unwrap();
        let mut restore = Restore::new();
        let payloads =
            read_from(&records_disk, records.view(), records.view().first(), ReadUpTo::Durable, |record| {
                (record.seq, record.payload.to_vec())
            });
        for (seq, payload) in payloads {
            restore.add_record(seq, &payload).unwrap();
        }
        prepare(&mut restore);
        let bus = restore.start(config.1, Monotonic::from_millis(now), wall(now), events.view());
        let mut harness = Self {
            events_disk,
            records_disk,
            events,
            records,
            bus,
            now,
            config,
            records_flow: true,
            unreadable_byte: None,
        };
        harness.run();
        harness
    }

    /// Kills the process and starts it again.
    pub(crate) fn restart(self) -> Self {
        Self::over(self.events_disk, self.records_disk, self.config, self.now)
    }

    /// Closes the bus and starts it again.
    pub(crate) fn close_and_restart(mut self) -> Self {
        close(self.events, &mut self.events_disk);
        close(self.records, &mut self.records_disk);
        Self::over(self.events_disk, self.records_disk, self.config, self.now)
    }

    pub(crate) fn publish(&mut self, events: u64) {
        self.publish_as("source", "type", events);
    }

    pub(crate) fn publish_as(&mut self, source: &str, event_type: &str, events: u64) {
        self.append(EventDraft::new(event_type, source, &[b'x'; 100]), events);
    }

    /// Appends the same event several times.
    pub(crate) fn append(&mut self, draft: EventDraft<'_>, events: u64) {
        for _ in 0..events {
            self.events.append(wall(self.now), draft).unwrap();
            drain(&mut self.events, &mut self.events_disk);
            if self.events.needs_trim() {
                self.run();
            }
        }
        self.run();
    }

    /// Drops the events before `to`, as an operator does.
    pub(crate) fn trim(&mut self, to: u64) {
        self.bus.trim_to(Seq::new(to), wall(self.now), self.events.view());
        self.run();
    }

    pub(crate) fn wait(&mut self, ms: u64) {
        self.now += ms;
        self.run();
    }

    pub(crate) fn bytes(&self) -> u64 {
        let files = self.events_disk.files.values().chain(self.records_disk.files.values());
        files.map(|file| file.len() as u64).sum()
    }

    /// Runs the bus and both journals until no work is left.
    pub(crate) fn run(&mut self) {
        let now = Monotonic::from_millis(self.now);
        for _ in 0..100 {
            self.tick(now);
            if !self.requests(now) {
                return;
            }
            drain(&mut self.events, &mut self.events_disk);
        }
        panic!("the bus has work after 100 rounds");
    }

    /// Runs the bus, but leaves the effects of the events' journal to the caller.
    pub(crate) fn decide(&mut self) {
        let now = Monotonic::from_millis(self.now);
        self.tick(now);
        while self.requests(now) {}
    }

    fn tick(&mut self, now: Monotonic) {
        let others = self.records_disk.files.values().map(|file| file.len() as u64).sum();
        let occupied = DiskUsage {
            others,
            segment: self.config.0.segment_bytes,
            segments_max: self.config.0.segments_bytes_max,
            wanted: self.events.bytes_needed(),
        };
        self.bus.tick(now, wall(self.now), self.events.view(), occupied);
    }

    fn requests(&mut self, now: Monotonic) -> bool {
        let mut any = false;
        let mut newest = None;
        while self.records_flow
            && let Some(request) = self.bus.poll_request(now)
        {
            any = true;
            match request {
                BusRequest::Record { id, payload } => {
                    let accepted = self.records.append(wall(self.now), &payload).unwrap();
                    self.bus.handle_accepted(id, accepted.seq);
                    newest = Some(id);
                }
                BusRequest::TrimEvents { to, .. } => self.events.trim_to(to),
                BusRequest::TrimRecords { to } => self.records.trim_to(to),
            }
        }
        let outputs = drain(&mut self.records, &mut self.records_disk);
        if outputs.iter().any(|output| matches!(output, Output::RolledBack { .. })) {
            self.bus.handle_refused(now);
            return false;
        }
        if let Some(id) = newest {
            self.bus.handle_recorded(id);
            self.bus.snapshot_if_outdated(self.records.view());
        }
        any
    }

    pub(crate) fn subscribe(&mut self, request: SubscribeRequest) -> ConnectionId {
        let connection = self.bus.subscribe(wall(self.now), request, self.events.view()).unwrap();
        self.run();
        connection
    }

    /// Subscribes, and returns the first delivery.
    pub(crate) fn first_seen(&mut self, request: SubscribeRequest) -> Seen {
        let connection = self.subscribe(request);
        self.receive(connection).remove(0)
    }

    /// Returns all deliveries until the connection has to wait. The last one is the reason for the wait.
    pub(crate) fn receive(&mut self, connection: ConnectionId) -> Vec<Seen> {
        let mut seen = Vec::new();
        loop {
            match self.bus.poll_delivery(connection, self.events.view()) {
                Delivery::Events(batch) => {
                    seen.extend(batch.events().map(|event| Seen::Event(event.seq.get())));
                }
                Delivery::Read(read) => {
                    self.bus.handle_read(connection, self.read(read), self.events.view()).unwrap();
                }
                Delivery::Gap(gap) => seen.push(Seen::Gap(gap)),
                Delivery::AwaitingAck { sequence } => {
                    seen.push(Seen::Awaiting(sequence.get()));
                    return seen;
                }
                Delivery::CaughtUp => {
                    seen.push(Seen::CaughtUp);
                    return seen;
                }
                Delivery::Ended => {
                    seen.push(Seen::Ended);
                    return seen;
                }
            }
        }
    }

    /// Reads from a segment of events. Returns fewer bytes than requested if the file ends before.
    pub(crate) fn read(&self, read: ReadRequest) -> Result<Bytes, IoFailure> {
        let covers = |offset: u64| (read.offset..read.offset + read.len as u64).contains(&offset);
        if self.unreadable_byte.is_some_and(|(segment, offset)| segment == read.segment && covers(offset)) {
            return Err(IoFailure::new(IoOperation::Read, IoCause::Other));
        }
        let file = self.events_disk.files.get(&read.segment);
        let file = file.ok_or(IoFailure::new(IoOperation::Open, IoCause::NotFound))?;
        let from = usize::try_from(read.offset).unwrap().min(file.len());
        Ok(Bytes::copy_from_slice(&file[from..file.len().min(from + read.len)]))
    }

    pub(crate) fn acknowledge(
        &mut self,
        connection: ConnectionId,
        sequence: u64,
    ) -> Result<(), AcknowledgeError> {
        let ack = AckRequest { connection, sequence: Seq::new(sequence) };
        let now = Monotonic::from_millis(self.now);
        let acknowledged = self.bus.acknowledge(now, wall(self.now), ack, Urgency::Now);
        self.run();
        acknowledged.map(drop)
    }

    pub(crate) fn disconnect(&mut self, connection: ConnectionId) {
        self.bus.disconnect(Monotonic::from_millis(self.now), wall(self.now), connection);
        self.run();
    }

    pub(crate) fn status(&self, id: SubscriptionId) -> SubscriptionStatus {
        self.bus.status(id, self.events.view()).unwrap()
    }

    /// Returns the status of the durable subscription of this name.
    pub(crate) fn named(&self, name: &str) -> SubscriptionStatus {
        self.status(self.bus.find(name).unwrap())
    }
}

pub(crate) fn wall(ms: u64) -> Timestamp {
    Timestamp::from_millis(1_700_000_000_000 + i64::try_from(ms).unwrap())
}

pub(crate) fn gap(from: u64, to: u64, count: Option<u64>, reason: GapReason) -> Seen {
    let (from, to) = (Seq::new(from), Seq::new(to));
    Seen::Gap(SubscriptionGap { from, to, count, reason, resume_after: to })
}

/// Returns the deliveries of these events.
pub(crate) fn events(range: std::ops::RangeInclusive<u64>) -> Vec<Seen> {
    range.map(Seen::Event).collect()
}

/// Returns the deliveries of these events, followed by `last`.
pub(crate) fn events_then(range: std::ops::RangeInclusive<u64>, last: Seen) -> Vec<Seen> {
    let mut seen = events(range);
    seen.push(last);
    seen
}
