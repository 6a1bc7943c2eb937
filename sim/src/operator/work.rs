//! The programs that run on the live directory: a plain writer, a bus with its subscriber, and a session.

use std::collections::BTreeSet;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline::session::SessionSettings;
use strandline::tools::{LimitsFrom, open_journal, split_at};
use strandline_core::base::Verify;
use strandline_core::bus::{BusConfig, Retention, SubscribeRequest, TrimLimits};
use strandline_core::directory::{Accepts, EVENT_JOURNAL, Intent, SUBSCRIPTIONS};
use strandline_core::storage::manifest::BusLimits;
use strandline_core::storage::{EventDraft, HistoryId, SegmentView};
use strandline_core::{Config, EventFraming, Seq, Timestamp, View};

use super::files::{self, PAIR, Records, name, shared, text};
use super::scenario::{OperatorScenario, Work};
use super::{Checked, SECTOR_BYTES, World, first_lost};
use crate::bus::machine::{Given, Machine as Bus};
use crate::bus::scenario::Limits as BusSizes;
use crate::disk::{DiskState, SimDisk, Survivors};
use crate::journal::driven::Stopped;
use crate::session::machine::{End, Machine as Session, all_records, last_command, open_journals};
use crate::session::scenario::{Limits, command, reference};

pub(super) const SEGMENT_BYTES: u64 = 400;
/// The size limit of a bus that was never given one, in bytes.
pub(super) const DEFAULT_LIMIT: u64 = 9_000;
/// The bytes of a size limit that may be unused, or used for other files than retained events.
const SLACK: u64 = 6_000;

/// The most that the side files of one segment take.
const SIDE_FILES_BYTES: u64 = 1_200;

/// The durable subscriber of the bus.
#[derive(Clone, Debug, Default)]
pub(super) struct Subscriber {
    /// The oldest event that it has asked for.
    start: u64,
    last: u64,
    history: Option<HistoryId>,
    /// The payloads that it has received, or that a gap has covered.
    known: BTreeSet<Vec<u8>>,
}

/// One run of a program, and its promises.
pub(super) struct Run {
    disk: SimDisk,
    scenario: OperatorScenario,
    choice: ChaCha8Rng,
    clock: i64,
    /// Each acknowledged record, after the step of the disk at which it was acknowledged.
    pub(super) acknowledged: Vec<(u64, u64, Vec<u8>)>,
    /// The records before this number may be dropped.
    pub(super) may_drop: u64,
    /// The step at which that drop was reported.
    dropped_at: Option<u64>,
}

fn why(Stopped(why): Stopped) -> String {
    why
}

/// Opens a directory as its program does after a restart. A session must come to the right events.
pub(super) fn start(disk: &SimDisk, scenario: &OperatorScenario) -> Checked {
    let Some(limits) = scenario.session else {
        let config = Config { preallocate_bytes: 0, ..Config::new(1, Timestamp::from_millis(0)) };
        let intent = Intent::new(Accepts::Nothing);
        return open_journal::<EventFraming>(&shared(disk), &name(EVENT_JOURNAL), config, intent)
            .map(drop)
            .map_err(text);
    };
    let session = settle(disk, limits, Session::open(disk, limits, None).map_err(text)?)?;
    let (first, events) = all_records(&session.journals.events).map_err(why)?;
    let (_, expected) = reference(limits.setup(), last_command(&session.journals));
    let expected = expected.get(usize::try_from(first - 1).map_err(text)?..).unwrap_or_default();
    let manifest =
        strandline::tools::manifest_of(disk, &name(strandline_core::directory::EVENTS)).unwrap_or_default();
    let is_lost = |seq| manifest.lost.iter().any(|lost| lost.contains(&Seq::new(seq)));
    let is_right = (first..)
        .zip(events.iter().zip(expected))
        .all(|(seq, (found, right))| found == right || is_lost(seq));
    assert!(
        is_right && events.len() == expected.len(),
        "D6: the session has started with other events than its commands give"
    );
    Ok(())
}

/// Moves the events of a session away, and lets it make them again.
pub(super) fn rebuild(state: &DiskState, limits: Limits) -> Checked<DiskState> {
    let disk = SimDisk::from_state(files::without(state, |file| file.starts_with("events-")));
    let settings = SessionSettings { rebuild_events: true, ..limits.settings() };
    let journals = open_journals(&disk, limits, &settings).map_err(text)?;
    settle(&disk, limits, Session::resume(&disk, limits, journals, None).map_err(text)?).map(|_| disk.state())
}

/// Runs a session until it is idle, and skips the commands at which its engine panics.
fn settle(disk: &SimDisk, limits: Limits, mut session: Session) -> Checked<Session> {
    loop {
        match session.run(u32::MAX, drop) {
            Ok(()) => return Ok(session),
            Err(End::Panicked { command, .. }) => {
                session = Session::open(disk, limits, Some(command)).map_err(text)?;
            }
            Err(end) => return Err(text(end)),
        }
    }
}

impl World<'_> {
    pub(super) fn new_run(&mut self, disk: &SimDisk) -> Run {
        self.clock += 100;
        let (disk, scenario, choice) =
            (disk.clone(), self.scenario.clone(), ChaCha8Rng::from_rng(&mut self.choice));
        Run {
            disk,
            scenario,
            choice,
            clock: self.clock,
            acknowledged: Vec::new(),
            may_drop: 0,
            dropped_at: None,
        }
    }

    /// Notes which records a run was allowed to drop.
    pub(super) fn allow_drops(&mut self, before: &Records, run: &Run) {
        let new = run.acknowledged.iter().map(|(_, seq, payload)| (*seq, payload.clone()));
        let saved = self.saved.clone().filter(|_| self.is_same_history).unwrap_or_default();
        self.trimmed.extend(
            before.clone().into_iter().chain(new).chain(saved).filter(|(seq, _)| *seq < run.may_drop),
        );
    }

    pub(super) fn work(&mut self, work: Work) -> Checked {
        let (mut before, was_sound) = (self.records(&self.live)?, files::faults(&self.live)?.is_empty());
        let (disk, is_full) = self.recording(self.live.clone());
        let (mut run, mut subscriber) = (self.new_run(&disk), self.subscriber.clone());
        let ran = match work {
            Work::Write { count, has_large_segments, trims } => run.write(count, has_large_segments, trims),
            Work::Serve { limit, count } => run.serve(limit, limit.or(self.limit), count),
            Work::Compact(bytes) => run.compact(bytes),
            Work::Subscribe => run.subscribe(&mut subscriber, &self.trimmed),
        };
        if let Err(why) = &ran
            && !is_full
            && !why.contains("would be dropped")
        {
            return Err(format!("D1: the program fails on a directory that opened: {why}"));
        }
        self.allow_drops(&before, &run);
        // A killed program leaves records that it has not acknowledged.
        let durable = self.records(&self.live.power_loss(Survivors::None))?;
        before.retain(|seq, _| durable.contains_key(seq));
        let (live, is_done) = self.crash(&disk, |world, state, step| {
            if let Some(fault) = files::faults(state)?.first().filter(|_| was_sound) {
                return Err(format!("D1: a crash alone looks like a loss: {fault}"));
            }
            let found =
                world.start(state).map_err(|why| format!("D1: the directory does not open: {why}"))?;
            let promised = run.acknowledged.iter().filter(|(at, ..)| *at <= step);
            let expected =
                before.clone().into_iter().chain(promised.map(|(_, seq, payload)| (*seq, payload.clone())));
            if let Some(seq) = first_lost(&expected.collect(), &found, |seq, _| seq < run.may_drop) {
                return Err(format!("D1: record {seq} is gone"));
            }
            let returned =
                found.keys().find(|seq| **seq < run.may_drop && run.dropped_at.is_some_and(|at| at <= step));
            returned
                .map_or(Ok(()), |seq| Err(format!("D1: record {seq} returns after its drop was reported")))
        })?;
        self.live = live;
        if let Work::Serve { limit: limit @ Some(_), .. } = work {
            self.limit = limit.filter(|_| is_done && ran.is_ok());
        }
        if is_done {
            self.subscriber = subscriber;
        }
        Ok(())
    }
}

impl Run {
    pub(super) fn config(&mut self, segment_bytes: u64) -> Config {
        Config {
            segment_bytes,
            preallocate_bytes: self.choice.random_range(0..2) * SEGMENT_BYTES,
            keeps_old: self.scenario.keeps_old,
            verify: if self.choice.random() { Verify::All } else { Verify::Tail },
            ..Config::new(self.choice.random(), Timestamp::from_millis(self.clock))
        }
    }

    /// Returns a payload that no other event has, and the time of the event.
    pub(super) fn next_event(&mut self) -> (Vec<u8>, Timestamp) {
        self.clock += 1;
        (self.choice.random::<[u8; 24]>().into(), Timestamp::from_millis(self.clock))
    }

    pub(super) fn write(&mut self, count: u64, has_large_segments: bool, trims: bool) -> Checked {
        if let Some(limits) = self.scenario.session {
            return self.submit(limits, count.min(12), trims);
        }
        let config = self.config(if has_large_segments { 1 << 20 } else { SEGMENT_BYTES });
        let opened = open_journal::<EventFraming>(
            &shared(&self.disk),
            &name(EVENT_JOURNAL),
            config,
            Intent::default(),
        );
        let (mut journal, mut waiting) = (opened.map_err(text)?, Vec::new());
        for left in (0..count).rev() {
            let (payload, time) = self.next_event();
            let is_pair = self.scenario.seed % 2 == 1 && left % 3 == 1;
            let pair = || PAIR.map(|part| [part, &payload].concat()).into();
            let payloads: Vec<_> = if is_pair { pair() } else { vec![payload] };
            let drafts: Vec<_> = payloads.iter().map(|payload| EventDraft::new("t", "s", payload)).collect();
            let first = journal.core.next_seq().get();
            journal.core.append_atomic(time, drafts.iter().copied()).map_err(text)?;
            waiting.extend((first..).zip(payloads));
            if left % 4 == 0 {
                journal.drain().map_err(text)?;
                self.acknowledged
                    .extend(waiting.drain(..).map(|(seq, payload)| (self.disk.steps(), seq, payload)));
            }
        }
        if trims {
            self.may_drop = journal.core.next_seq().get().saturating_sub(self.choice.random_range(0..8));
            journal.core.trim_to(Seq::new(self.may_drop));
            self.may_drop = journal.core.view().batch_start(Seq::new(self.may_drop)).get();
            if self.choice.random() {
                journal
                    .performer
                    .note(|state| state.note_trim(journal.core.view().trimmed()))
                    .map_err(text)?;
                self.dropped_at = Some(self.disk.steps());
            }
        }
        // Some programs are killed instead.
        if self.choice.random_bool(0.7) { journal.close() } else { journal.drain() }.map_err(text)
    }

    fn submit(&mut self, mut limits: Limits, count: u64, trims: bool) -> Checked {
        limits.salt = self.choice.random();
        let mut session = settle(&self.disk, limits, Session::open(&self.disk, limits, None).map_err(text)?)?;
        for left in (0..count).rev() {
            if trims && left == 0 {
                session.trim();
                self.may_drop = all_records(&session.journals.input).map_err(why)?.0;
            }
            session.submit().map_err(why)?;
            session = settle(&self.disk, limits, session)?;
            let seq = last_command(&session.journals);
            self.acknowledged.extend((seq > 0).then(|| (self.disk.steps(), seq, command(seq))));
        }
        Ok(())
    }

    fn open_bus(&mut self, from: LimitsFrom, has_limit: bool) -> Checked<Bus> {
        let bytes_max = if matches!(from, LimitsFrom::Maintenance) { u64::MAX } else { DEFAULT_LIMIT };
        let retention = Retention { age_ms_max: None, compact_above: bytes_max, bytes_max };
        let sizes = BusSizes {
            sector_bytes: SECTOR_BYTES as u64,
            event_segment: SEGMENT_BYTES,
            record_segment: 700,
            preallocates: self.choice.random(),
            // As in production, the default limit is too small for side files.
            has_side_files: has_limit && self.scenario.has_side_files(),
            commit_bytes: 400,
            turns: self.choice.random(),
            salt: self.choice.random(),
            bus: BusConfig { retention, subscriptions_bytes_max: 600, ..BusConfig::default() },
        };
        Bus::open_with(self.disk.clone(), (sizes, from), 0, 0).map_err(why)
    }

    /// Publishes on a bus that is `given` a size limit. `limit` is the one that must apply, if it is known.
    pub(super) fn serve(&mut self, given: Option<u64>, limit: Option<u64>, count: u64) -> Checked {
        let stored = strandline::tools::manifest_of(&self.disk, &name(EVENT_JOURNAL))
            .and_then(|found| found.limits.size);
        let limit = limit.or(stored.map(|(_, bytes_max)| bytes_max));
        let is_plain = !self.disk.state().files().any(|(name, _)| name.starts_with(SUBSCRIPTIONS));
        let mut limits = BusLimits::default();
        limits.size = given.map(|bytes| (bytes, bytes));
        let mut bus = self.open_bus(LimitsFrom::Given(limits), limit.is_some())?;
        if self.scenario.has_side_files() {
            bus.check_side_files().map_err(why)?;
        }
        let first = bus.first();
        for index in 0..count {
            let (payload, time) = self.next_event();
            if bus.publish(EventDraft::new("t", "s", &payload).at(time)).map_err(why)? {
                self.acknowledged.push((self.disk.steps(), bus.end() - 1, payload));
            }
            if bus.first() > first {
                assert!(
                    index > 0 || limit.is_some() || !is_plain,
                    "D1: a default limit drops from a plain journal at once"
                );
                self.allow_excess(&bus, limit.unwrap_or(DEFAULT_LIMIT) - SLACK);
            }
        }
        bus.close().map_err(why)
    }

    fn allow_excess(&mut self, bus: &Bus, least: u64) {
        let view = bus.events.journal.view();
        let bytes = view.bytes_since(Seq::new(bus.first())) + view.side_bytes();
        // The segment that was dropped last has also freed the room of its side files.
        let least = least.saturating_sub(if self.scenario.has_side_files() { SIDE_FILES_BYTES } else { 0 });
        assert!(
            bytes >= least,
            "D1: the bus has dropped all but {bytes} bytes, although its limit allows at least {least}"
        );
        self.may_drop = bus.first();
    }

    fn compact(&mut self, bytes: u64) -> Checked {
        let mut bus = self.open_bus(LimitsFrom::Maintenance, true)?;
        let limits = TrimLimits { bytes_max: Some(bytes), age_ms_max: None };
        let (plan, events) = (bus.plan_trim(limits), bus.events.journal.view().clone());
        bus.close().map_err(why)?;
        let (disk, config) = (shared(&self.disk), self.config(SEGMENT_BYTES));
        if let Err(error) = split_at(&disk, &config, plan.to, &events) {
            limits.check_frees_file(plan.to, config.opened_at, &events).map_err(|_| text(error))?;
        }
        let mut bus = self.open_bus(LimitsFrom::Maintenance, true)?;
        let wall = bus.wall();
        bus.bus.trim_to(plan.to, wall, bus.events.journal.view());
        bus.run().map_err(why)?;
        if plan.events > 0 {
            self.allow_excess(&bus, bytes - 4_000);
        }
        bus.close().map_err(why)?;
        let oldest = |view: &View<EventFraming>| view.segments().next().map(SegmentView::id);
        assert_eq!(bus.first(), plan.to.get(), "D7: a drop differs from its plan");
        // A journal that keeps its trimmed segments splits none, because its archive needs them whole.
        let stays_whole = events.segments().next().is_some_and(|oldest| plan.to < oldest.end())
            && strandline::tools::manifest_of(&self.disk, &name(EVENT_JOURNAL))
                .is_some_and(|it| it.keeps_old);
        assert!(
            plan.events == 0 || stays_whole || oldest(bus.events.journal.view()) > oldest(&events),
            "D7: a drop frees no file"
        );
        Ok(())
    }

    fn subscribe(&mut self, subscriber: &mut Subscriber, trimmed: &BTreeSet<(u64, Vec<u8>)>) -> Checked {
        let mut bus = self.open_bus(LimitsFrom::Maintenance, true)?;
        let (events, wall) = (files::records(&self.disk.state(), false)?, bus.wall());
        let request = SubscribeRequest::durable("a").after(subscriber.last);
        let connection = bus
            .bus
            .subscribe_in(wall, request, subscriber.history, bus.events.journal.view())
            .map_err(text)?;
        let mut caught_up = subscriber.clone();
        loop {
            bus.run().map_err(why)?;
            if !bus.is_recorded(connection) {
                return Err("the subscription is not recorded".into());
            }
            let given = bus.next(connection).map_err(why)?;
            if given == [Given::Nothing] {
                break;
            }
            for given in given {
                match given {
                    Given::Event(seq, payload) => {
                        (caught_up.last, _) = (seq, caught_up.known.insert(payload));
                    }
                    Given::Gap(gap) => {
                        let covered =
                            events.iter().filter(|(seq, _)| (gap.from..=gap.to).contains(&Seq::new(**seq)));
                        caught_up.known.extend(covered.map(|(_, payload)| payload.clone()));
                        caught_up.last = gap.resume_after.get();
                    }
                    Given::Awaiting(sequence) => caught_up.last = sequence,
                    Given::Nothing => {}
                }
            }
            bus.acknowledge(connection, caught_up.last).map_err(why)?;
        }
        // A subscriber that starts with the oldest event asks for none before it.
        if subscriber.last == 0 {
            caught_up.start = bus.first();
        }
        let is_missed = |event: &(u64, Vec<u8>)| {
            event.0 >= caught_up.start && !caught_up.known.contains(&event.1) && !trimmed.contains(event)
        };
        let missed = events.into_iter().find(is_missed).map(|(seq, _)| seq);
        assert!(missed.is_none(), "D4: the subscriber gets neither event {missed:?} nor a gap");
        *subscriber = Subscriber { history: bus.bus.history(), ..caught_up };
        bus.close().map_err(why)
    }
}
