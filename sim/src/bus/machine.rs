//! An event bus on the simulated disk. One thread drives the bus and its two journals. They and the callers
//! that wait for records take turns, as if each had its own thread. In each turn, a journal performs one disk
//! operation. A seed decides the order.

use std::cell::Cell;
use std::sync::Arc;

use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline::bus::EventBusError;
use strandline::tools::{Identities, LimitsFrom, OpenedBus, Recorder, Records, open_bus, other_bytes};
use strandline::{AppendError, Disk};
use strandline_core::base::{CommitId, Monotonic};
use strandline_core::bus::{
    AckRequest, BusConfig, ConnectionId, Delivery, EventBus, RecordId, RetentionPlan, SubscribeRequest,
    SubscriptionGap, SubscriptionStatus, TrimLimits, TrimReason, Urgency,
};
use strandline_core::directory::Budget;
use strandline_core::storage::OwnedDraft;
use strandline_core::{EventFraming, Output, RecordFraming, Seq, Timestamp, View};

use super::scenario::Limits;
use crate::disk::SimDisk;
use crate::journal::driven::{Driven, Stopped, stopped};

/// The process that runs the bus, and its clocks.
pub(crate) struct Machine {
    disk: SimDisk,
    /// The version of the disk's listing, and the result of [`other_bytes`] for it.
    other_bytes: Cell<Option<(u64, u64)>>,
    pub(super) budget: Budget,
    /// The identities that a server would know. `None` until they are first used.
    pub(super) identities: Option<Identities>,
    pub(crate) events: Driven<EventFraming>,
    records: Driven<RecordFraming>,
    pub(crate) bus: EventBus,
    progress: Records,
    /// The callers that wait for a commit of subscription records.
    waiting: Vec<(CommitId, Caller)>,
    /// The callers whose commit has ended, and whether it is durable. They report that in any order.
    woken: Vec<(Caller, bool)>,
    /// Whether the bus has requested a trim in its current turn.
    has_trimmed: bool,
    turns: ChaCha8Rng,
    /// The number of times that subscription records were rolled back for lack of space.
    pub(crate) refusals: u64,
    /// The participants that may have work.
    awake: Vec<BusParticipant>,
    pub(crate) now: u64,
    /// The difference between the wall clock and the monotonic clock, in milliseconds.
    pub(super) wall_offset: i64,
    /// Whether new subscription records are held back.
    pub(super) holds_records: bool,
}

/// A thread that waits for subscription records.
#[derive(Clone, Copy)]
enum Caller {
    /// It has appended this record.
    Appended(RecordId),
    /// It flushes the records of other threads.
    Flushes(Records),
}

/// A participant that takes turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BusParticipant {
    Bus,
    Events,
    Records,
    Caller,
}

impl BusParticipant {
    const ALL: [Self; 4] = [Self::Bus, Self::Events, Self::Records, Self::Caller];
}

/// The result of a turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TurnResult {
    /// The participant had no work.
    Idle,
    /// The participant did a part of its work.
    Did,
    /// The journal of events produced this output.
    Output(Output),
}

/// The result of polling a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Given {
    Event(u64, Vec<u8>),
    Gap(SubscriptionGap),
    /// The bus sends no more events until this one is acknowledged.
    Awaiting(u64),
    Nothing,
}

impl Machine {
    /// Opens the bus on the disk, or creates it.
    pub(crate) fn open(disk: SimDisk, limits: Limits, now: u64, wall_offset: i64) -> Result<Self, Stopped> {
        Self::open_with(disk, (limits, LimitsFrom::Settings), now, wall_offset)
    }

    pub(crate) fn open_with(
        disk: SimDisk,
        (limits, from): (Limits, LimitsFrom),
        now: u64,
        wall_offset: i64,
    ) -> Result<Self, Stopped> {
        let OpenedBus { events, records, restore, budget, .. } =
            open_bus(&(Arc::new(disk.clone()) as _), &limits.settings(), from, limits.rules())
                .map_err(stopped)?;
        let (events, records) = (Driven::new(events), Driven::new(records));
        let wall = wall(now, wall_offset);
        let bus = restore.start(budget.config, Monotonic::from_millis(now), wall, events.journal.view());
        let turns = ChaCha8Rng::seed_from_u64(limits.turns);
        let mut machine = Self {
            disk,
            other_bytes: Cell::new(None),
            budget,
            identities: None,
            events,
            records,
            bus,
            progress: Records::default(),
            waiting: Vec::new(),
            woken: Vec::new(),
            has_trimmed: false,
            turns,
            refusals: 0,
            awake: Vec::new(),
            now,
            wall_offset,
            holds_records: false,
        };
        machine.run()?;
        if machine.refusals == 0 {
            machine.events.performer.note_gaps_recorded().map_err(stopped)?;
        }
        Ok(machine)
    }

    pub(crate) fn wall(&self) -> Timestamp {
        wall(self.now, self.wall_offset)
    }

    pub(crate) fn monotonic(&self) -> Monotonic {
        Monotonic::from_millis(self.now)
    }

    /// Publishes one event. Returns whether it is durable.
    pub(crate) fn publish(&mut self, draft: impl Into<OwnedDraft>) -> Result<bool, Stopped> {
        let before = self.end();
        self.events.journal.append(self.wall(), draft.into().as_draft()).map_err(stopped)?;
        self.run()?;
        if self.events.journal.needs_trim() {
            self.events.journal.refuse_waiting();
            self.run()?;
        }
        Ok(self.end() > before)
    }

    /// Takes turns until no participant can continue. Each of them then has no work or waits for disk space.
    pub(crate) fn run(&mut self) -> Result<(), Stopped> {
        self.wake();
        while self.turn()?.is_some() {}
        Ok(())
    }

    /// Wakes all participants, because each of them may have work now.
    pub(crate) fn wake(&mut self) {
        self.awake.clear();
        self.awake.extend(BusParticipant::ALL);
    }

    /// Returns whether no participant has work.
    #[cfg(feature = "network")]
    pub(crate) fn is_quiet(&self) -> bool {
        self.awake.is_empty()
    }

    /// Returns the time until the next deadline, in milliseconds, or `None` if there is none.
    #[cfg(feature = "network")]
    pub(crate) fn sleeps_ms(&self) -> Option<u64> {
        let (now, events) = (self.monotonic(), &self.events.journal);
        let journals = [events.next_deadline(), self.records.journal.next_deadline()];
        let bus = self.bus.next_deadline(now, events.view());
        let next = journals.into_iter().chain([bus]).flatten().min()?;
        Some(next.as_millis().saturating_sub(self.now))
    }

    /// Lets a random participant take a turn. Returns `None` if none has work.
    pub(crate) fn turn(&mut self) -> Result<Option<TurnResult>, Stopped> {
        let Some(turn) = self.awake.choose(&mut self.turns).copied() else { return Ok(None) };
        let did = |did: bool| if did { TurnResult::Did } else { TurnResult::Idle };
        let turned = match turn {
            BusParticipant::Bus => did(self.decide()?),
            BusParticipant::Records => did(self.step_records()?),
            BusParticipant::Caller => did(self.report()),
            BusParticipant::Events => match self.events.step()? {
                Some(Some(output)) => TurnResult::Output(output),
                step => did(step.is_some()),
            },
        };
        match turned {
            TurnResult::Idle => self.awake.retain(|other| *other != turn),
            TurnResult::Did | TurnResult::Output(_) => self.wake(),
        }
        Ok(Some(turned))
    }

    /// Returns which events must be trimmed to meet `limits`.
    pub(crate) fn plan_trim(&self, limits: TrimLimits) -> RetentionPlan {
        let occupied = self.budget.occupied(self.other_bytes(), self.events.journal.bytes_needed());
        self.bus.plan_trim(limits, self.wall(), self.events.journal.view(), occupied)
    }

    /// Lets the bus process the current state, and carries out its requests.
    fn decide(&mut self) -> Result<bool, Stopped> {
        let occupied = self.budget.occupied(self.other_bytes(), self.events.journal.bytes_needed());
        let (now, wall) = (self.monotonic(), self.wall());
        self.events.journal.tick(now);
        self.records.journal.tick(now);
        self.bus.tick(now, wall, self.events.journal.view(), occupied);
        if self.holds_records {
            return Ok(false);
        }
        let appended = self.perform().map_err(stopped)?;
        if let Some((id, commit)) = appended {
            self.waiting.push((commit, Caller::Appended(id)));
            if self.turns.random_ratio(1, 4) {
                self.waiting.push((commit, Caller::Flushes(self.progress)));
            }
        }
        Ok(std::mem::take(&mut self.has_trimmed) || appended.is_some())
    }

    /// Performs one step of the journal of subscriptions, and wakes the callers whose commit has ended.
    fn step_records(&mut self) -> Result<bool, Stopped> {
        let (ended, is_durable) = match self.records.step()? {
            Some(Some(Output::Durable { commit, .. })) => (commit, true),
            Some(Some(Output::RolledBack { commit, .. })) => (commit, false),
            step => return Ok(step.is_some()),
        };
        let woken = self.waiting.extract_if(.., |(commit, _)| *commit <= ended);
        self.woken.extend(woken.map(|(_, caller)| (caller, is_durable)));
        Ok(true)
    }

    /// Lets one of the woken callers continue. Returns false if there is none.
    fn report(&mut self) -> bool {
        if self.woken.is_empty() {
            return false;
        }
        match self.woken.swap_remove(self.turns.random_range(0..self.woken.len())) {
            (Caller::Appended(id), is_durable) => self.handle_outcome(id, is_durable),
            // A flush succeeds if it begins only after the rollback.
            (Caller::Flushes(before), _) => _ = self.handle_flushed(before),
        }
        true
    }

    pub(super) fn subscribe(&mut self, request: SubscribeRequest) -> Result<ConnectionId, Stopped> {
        let wall = self.wall();
        let connection = self.bus.subscribe(wall, request, self.events.journal.view()).map_err(stopped)?;
        self.run()?;
        Ok(connection)
    }

    /// Returns the next events for a connection, or the next other message, such as a gap.
    pub(crate) fn next(&mut self, connection: ConnectionId) -> Result<Vec<Given>, Stopped> {
        loop {
            match self.bus.poll_delivery(connection, self.events.journal.view()) {
                Delivery::Events(batch) => {
                    let given = |event: strandline_core::storage::Event<'_>| {
                        Given::Event(event.seq.get(), event.payload.to_vec())
                    };
                    return Ok(batch.events().map(given).collect());
                }
                Delivery::Read(request) => {
                    let bytes = self.events.read(request)?;
                    let view = self.events.journal.view();
                    self.bus.handle_read(connection, Ok(bytes), view).map_err(stopped)?;
                }
                Delivery::Gap(gap) => return Ok(vec![Given::Gap(gap)]),
                Delivery::AwaitingAck { sequence } => return Ok(vec![Given::Awaiting(sequence.get())]),
                Delivery::CaughtUp | Delivery::Ended => return Ok(vec![Given::Nothing]),
            }
        }
    }

    /// Acknowledges an event. Returns whether the acknowledgement was accepted and is durable.
    pub(crate) fn acknowledge(&mut self, connection: ConnectionId, sequence: u64) -> Result<bool, Stopped> {
        let ack = AckRequest { connection, sequence: Seq::new(sequence) };
        let taken = self.bus.acknowledge(self.monotonic(), self.wall(), ack, Urgency::Now).is_ok();
        self.run()?;
        Ok(taken && self.bus.is_recorded(connection.subscription))
    }

    pub(super) fn disconnect(&mut self, connection: ConnectionId) -> Result<(), Stopped> {
        self.bus.disconnect(self.monotonic(), self.wall(), connection);
        self.run()
    }

    /// Returns whether the whole state of the subscription is durable.
    pub(crate) fn is_recorded(&self, connection: ConnectionId) -> bool {
        self.bus.is_recorded(connection.subscription)
    }

    pub(super) fn status(&self, name: &str) -> Option<SubscriptionStatus> {
        self.bus.status(self.bus.find(name)?, self.events.journal.view())
    }

    /// Returns the acknowledged position of a durable subscription, and whether it has a gap.
    pub(super) fn acknowledged(&self, name: &str) -> Option<(u64, bool)> {
        self.status(name).map(|status| (status.acknowledged.get(), status.gap.is_some()))
    }

    /// Returns the size of the segments of events and the room of their side files, in bytes.
    pub(super) fn event_bytes(&self) -> u64 {
        self.events.journal.view().bytes() + self.events.journal.view().side_bytes()
    }

    /// Returns the number and payload of every retained event.
    pub(super) fn events(&self) -> Result<Vec<(u64, Vec<u8>)>, Stopped> {
        let mut events = Vec::new();
        self.events.each(self.events.journal.view().first(), |event| {
            events.push((event.seq.get(), event.payload.to_vec()));
            Ok(())
        })?;
        Ok(events)
    }

    pub(crate) fn first(&self) -> u64 {
        self.events.journal.view().first().get()
    }

    /// Returns the end of the durable events.
    pub(crate) fn end(&self) -> u64 {
        self.events.journal.view().durable_end().get()
    }

    /// Closes both journals.
    pub(crate) fn close(&mut self) -> Result<(), Stopped> {
        self.bus.record_events_end(self.events.journal.view());
        self.bus.record_now();
        self.run()?;
        self.records.close()?;
        self.events.close()
    }

    fn other_bytes(&self) -> u64 {
        let version = self.disk.listing_version();
        let known = self.other_bytes.get().filter(|(listed, _)| *listed == version);
        self.other_bytes.set(known.or_else(|| Some((version, other_bytes(&self.disk)?))));
        self.other_bytes.get().map_or(0, |(_, bytes)| bytes)
    }
}

impl Recorder for Machine {
    type Ticket = CommitId;

    fn parts(&mut self) -> (&mut EventBus, &mut Records) {
        (&mut self.bus, &mut self.progress)
    }

    fn with_records<R>(&mut self, work: impl FnOnce(&mut EventBus, &View<RecordFraming>) -> R) -> R {
        work(&mut self.bus, self.records.journal.view())
    }

    fn now(&self) -> Monotonic {
        self.monotonic()
    }

    fn append(&mut self, expected: Option<Seq>, payload: &[u8]) -> Result<(Seq, CommitId), AppendError> {
        let next = self.records.journal.next_seq();
        if let Some(expected) = expected.filter(|expected| *expected != next) {
            return Err(AppendError::NotNext { expected, next });
        }
        Ok((next, self.records.journal.append(self.wall(), payload)?.commit))
    }

    fn trim_events(&mut self, to: Seq, _: TrimReason) -> Result<(), EventBusError> {
        self.events.journal.trim_to(to);
        self.has_trimmed = true;
        Ok(())
    }

    fn trim_records(&mut self, to: Seq) -> Result<(), EventBusError> {
        self.records.journal.trim_to(to);
        self.has_trimmed = true;
        Ok(())
    }

    fn announce_loss(&mut self) {
        self.refusals += 1;
    }
}

fn wall(now: u64, offset: i64) -> Timestamp {
    Timestamp::from_millis(1_000_000 + i64::try_from(now).unwrap_or(i64::MAX).saturating_add(offset))
}

/// Returns the size of all files, in bytes.
pub(crate) fn bytes(disk: &SimDisk) -> u64 {
    disk.list().map_or(0, |entries| entries.iter().map(|entry| entry.len).sum())
}

/// Returns the size of the segments of events, including preallocated zeros and side files, in bytes.
pub(super) fn segment_bytes(disk: &SimDisk) -> u64 {
    let events = |name: &str| {
        name.starts_with("event-journal-")
            && [".seg", ".index", ".ids", ".summary-1"].iter().any(|it| name.ends_with(it))
    };
    let entries = disk.list().unwrap_or_default();
    entries.iter().filter(|entry| events(&entry.name)).map(|entry| entry.len).sum()
}

/// Returns the configuration of the bus, with a small limit for subscriptions.
pub(super) fn small_bus(bus: BusConfig) -> BusConfig {
    BusConfig { subscriptions_bytes_max: 600, ..bus }
}
