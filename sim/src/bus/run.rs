//! Runs a scenario of the bus, and notes its promises.

use strandline::{Access, Disk};
use strandline_core::bus::{AckRequest, ConnectionId, SubscribeRequest};
use strandline_core::storage::OwnedDraft;

use super::check::{BusPromise, Check};
use super::dropped::is_dropped_start;
use super::machine::{Given, Machine, bytes, segment_bytes};
use super::scenario::{BusScenario, NAMES, Step, filter, payload, seq, source, wants};
use crate::disk::{Call, Fault, SimDisk, Survivors};
use crate::journal::driven::Stopped;
use crate::journal::explorer::{Application, Promises};

/// The maximum number of bytes that one step publishes in 11 events. Each event has a header of 34 bytes, 2
/// bytes of texts, 22 bytes of payload, and two marks of 58 bytes.
const PUBLISHED_MAX: u64 = 11 * (34 + 2 + 22 + 2 * 58);

/// A file that exists once a check has started to acknowledge events.
const CHECKED: &str = "checked";

/// A subscriber during the scenario.
#[derive(Clone, Copy, Debug, Default)]
struct Subscriber {
    connection: Option<ConnectionId>,
    /// The previous connection, from which the current one took over the subscription.
    older: Option<ConnectionId>,
    /// The last event that it received, or the end of the last gap.
    position: u64,
    /// The end of the last gap that the current connection received, until the gap is acknowledged.
    gap: Option<u64>,
}

struct ScenarioRun<'a> {
    scenario: &'a BusScenario,
    disk: SimDisk,
    machine: Machine,
    subscribers: [Subscriber; NAMES.len()],
    /// For each event, the monotonic time at which the running process first saw it.
    seen: Vec<u64>,
    /// Whether a fault of a sync is planned.
    may_fail: bool,
    promises: &'a mut Promises<BusPromise>,
}

impl Application for BusScenario {
    type Promise = BusPromise;

    fn run(&self, disk: SimDisk, promises: &mut Promises<BusPromise>) {
        let machine = Machine::open(disk.clone(), self.limits, 0, 0).expect("an empty disk");
        let mut run = ScenarioRun {
            scenario: self,
            disk,
            machine,
            subscribers: Default::default(),
            seen: Vec::new(),
            may_fail: false,
            promises,
        };
        for step in &self.steps {
            let before = run.needs();
            if let Err(Stopped(why)) = run.step(*step) {
                assert!(run.may_fail, "the bus stopped although no sync failed: {why}");
                run.restart(0).expect("the disk works again");
            }
            run.check_pins(*step, before);
            if self.limits.has_side_files && !run.may_fail {
                let used = run.machine.check_side_files().and_then(|()| run.machine.store_side_files());
                used.expect("the disk works");
            }
            if let Err(violation) = self.check_limits(&run.disk) {
                panic!("{violation} after {step:?}");
            }
        }
    }

    fn check(&self, disk: SimDisk, promised: &[BusPromise]) -> Result<(), String> {
        let acknowledged = self.check_recovery(&disk, promised)?;
        self.check_restart(disk, acknowledged)
    }
}

impl BusScenario {
    /// Opens the bus after a crash, and lets all subscribers catch up. Returns their acknowledged positions.
    pub(super) fn check_recovery(
        &self,
        disk: &SimDisk,
        promised: &[BusPromise],
    ) -> Result<Vec<Option<u64>>, String> {
        self.check_limits(disk)?;
        // Open the bus at a later time than any in the scenario. No event may be trimmed for its age, because
        // ages count from the opening.
        let mut machine =
            Machine::open(disk.clone(), self.limits, 1_000_000, -1_000_000).map_err(|Stopped(why)| why)?;
        // The bus must open on a full disk. It writes its subscription records once there is space.
        disk.set_capacity(None);
        machine.now += 2_000;
        machine.wall_offset -= 2_000;
        machine.run().map_err(|Stopped(why)| why)?;
        if self.limits.has_side_files {
            machine.check_side_files().map_err(|Stopped(why)| why)?;
        }
        // The crash may have been inside an earlier check, whose acknowledgements are not among the promises.
        let has_acknowledged = disk.open(CHECKED, Access::Read).is_ok();
        let mut check = Check { machine, promised, has_acknowledged };
        check.events()?;
        if !has_acknowledged {
            disk.create(CHECKED).and_then(|_| disk.sync_directory()).map_err(|error| error.to_string())?;
        }
        (0..NAMES.len()).map(|who| check.subscriber(who)).collect()
    }

    /// Opens the bus once more, and closes it.
    pub(super) fn check_restart(&self, disk: SimDisk, acknowledged: Vec<Option<u64>>) -> Result<(), String> {
        let mut again =
            Machine::open(disk, self.limits, 2_000_000, -2_000_000).map_err(|Stopped(why)| why)?;
        for (who, acknowledged) in acknowledged.into_iter().enumerate() {
            let found = again.acknowledged(NAMES[who]).map(|(acknowledged, _)| acknowledged);
            if acknowledged.is_some() && found != acknowledged {
                return Err(format!(
                    "B2: {} had acknowledged {acknowledged:?}, and {found:?} after a restart",
                    NAMES[who]
                ));
            }
        }
        again.close().map_err(|Stopped(why)| why)
    }

    fn check_limits(&self, disk: &SimDisk) -> Result<(), String> {
        let all = ("all files", bytes(disk), self.limits.bytes_max());
        let events = ("the segments of events", segment_bytes(disk), self.limits.segments_max());
        for (what, found, bound) in [all, events] {
            if found > bound {
                return Err(format!("B6: {what} have {found} bytes, but the limit is {bound}"));
            }
        }
        Ok(())
    }
}

impl ScenarioRun<'_> {
    /// Returns the size of the events, and for each durable subscription the first event that it needs.
    fn needs(&self) -> (u64, [Option<u64>; NAMES.len()]) {
        (self.machine.event_bytes(), std::array::from_fn(|who| self.needed(who)))
    }

    /// Returns the first event that a durable subscription has not acknowledged and that its filter matches.
    /// Returns `None` if the subscription has a gap, because it then receives only the gap.
    fn needed(&self, who: usize) -> Option<u64> {
        let (acknowledged, has_gap) = self.machine.acknowledged(NAMES[who])?;
        (acknowledged + 1..self.machine.end()).find(|number| !has_gap && wants(who, *number))
    }

    /// Checks that the last step trimmed no event that a subscription needs, unless the space limit required
    /// it.
    fn check_pins(&self, step: Step, (bytes, needs): (u64, [Option<u64>; NAMES.len()])) {
        let limits = &self.scenario.limits;
        // A new connection may turn missed events into a gap, and retention may trim the events of a gap.
        let has_to = bytes + PUBLISHED_MAX + 2 * limits.event_segment > limits.segments_max();
        if has_to || matches!(step, Step::Subscribe { .. }) {
            return;
        }
        for (name, needed) in NAMES.iter().zip(needs) {
            let trimmed = needed.filter(|needed| *needed < self.machine.first() && !self.is_old(*needed));
            assert!(
                trimmed.is_none(),
                "B8: {name} needs {trimmed:?}, which was trimmed although all events had only {bytes} bytes"
            );
        }
    }

    /// Returns whether the running process has known an event for longer than the maximum age.
    fn is_old(&self, number: u64) -> bool {
        let seen = usize::try_from(number).ok().and_then(|number| self.seen.get(number)).copied();
        let age = self.machine.now - seen.unwrap_or(self.machine.now);
        self.scenario.limits.bus.retention.age_ms_max.is_some_and(|age_max| age > age_max)
    }

    fn step(&mut self, step: Step) -> Result<(), Stopped> {
        match step {
            Step::Publish(count) => self.publish(count)?,
            Step::Subscribe { who, says } => {
                self.subscribe(who, says)?;
                self.acknowledge_late(who)?;
            }
            Step::Receive { who } => {
                self.receive(who)?;
                self.acknowledge_late(who)?;
            }
            Step::Acknowledge { who, back } => {
                let sequence = self.subscribers[who].position.saturating_sub(back);
                self.acknowledge(who, sequence)?;
            }
            Step::AcknowledgeWrongly { who } => {
                if let Some(connection) = self.subscribers[who].connection {
                    let never = self.machine.end() + 5;
                    assert!(!self.machine.acknowledge(connection, never)?, "this event was never delivered");
                    // Repeating an old acknowledgement must change nothing.
                    let (acknowledged, _) = self.machine.acknowledged(NAMES[who]).unwrap_or_default();
                    self.acknowledge(who, acknowledged)?;
                }
                let Subscriber { older, position, .. } = self.subscribers[who];
                if let Some(older) = older {
                    assert!(!self.machine.acknowledge(older, position)?, "a newer connection has taken over");
                }
                self.acknowledge_late(who)?;
            }
            Step::Leave { who } => {
                if let Some(connection) = self.subscribers[who].connection.take() {
                    self.machine.disconnect(connection)?;
                }
            }
            Step::Restart { clock } => self.restart(clock)?,
            Step::SyncFails(after) => {
                self.may_fail = true;
                self.disk.plan_fault(Call::Sync, after, false, Fault::Error(Survivors::None));
            }
            Step::Wait(ms) => {
                self.machine.now += ms;
                self.machine.run()?;
            }
            Step::ClockSteps(ms) => self.machine.wall_offset += ms,
            Step::HoldRecords(hold) => {
                self.machine.holds_records = hold;
                self.machine.run()?;
            }
            Step::DamageSideFile(_) if self.may_fail => {}
            Step::DamageSideFile(choice) => super::side_files::damage(&self.disk, choice),
            Step::DiskFull(full) => {
                let capacity = full.then(|| bytes(&self.disk));
                self.disk.set_capacity(capacity);
            }
        }
        Ok(())
    }

    fn restart(&mut self, clock: i64) -> Result<(), Stopped> {
        let (now, offset) = (self.machine.now, self.machine.wall_offset + clock);
        self.disk.set_capacity(None);
        self.disk.clear_faults();
        self.may_fail = false;
        let first = self.machine.first();
        self.machine = Machine::open(self.disk.clone(), self.scenario.limits, now, offset)?;
        assert_eq!(self.machine.first(), first, "B9: opening trims no event");
        self.subscribers = Default::default();
        self.seen.fill(now);
        Ok(())
    }

    fn publish(&mut self, count: u64) -> Result<(), Stopped> {
        for _ in 0..count {
            let next = self.machine.end();
            let (payload, source) = (payload(next), source(next));
            let tags = [(2, "x"), (5, "y")].into_iter().filter(|(every, _)| next.is_multiple_of(*every));
            let tags = tags.filter(|_| self.scenario.limits.has_side_files).map(|(_, tag)| tag);
            let draft = OwnedDraft::new("t", source, payload).tagged(tags);
            if self.machine.publish(draft)? {
                self.seen.resize(usize::try_from(next + 1).unwrap_or_default(), self.machine.now);
                self.promises.promise(BusPromise::Published { end: next + 1 });
            }
        }
        Ok(())
    }

    fn subscribe(&mut self, who: usize, says: Option<u64>) -> Result<(), Stopped> {
        // While a trim waits for its records, only the bus knows which event is the oldest retained one.
        let says = says.map(|says| says.min(self.machine.end() - 1));
        let says = says.filter(|says| *says > 0 || !self.machine.bus.is_trimming());
        let request =
            SubscribeRequest { last_sequence: says.map(seq), ..SubscribeRequest::durable(NAMES[who]) };
        // A request with 0 asks for all retained events.
        let says = says.map(|says| if says == 0 { self.machine.first() - 1 } else { says });
        if let Some(sequence) = says {
            self.promises.promise(BusPromise::PositionStated { who, sequence });
        }
        let newest = self.machine.end() - 1;
        let known = self.machine.acknowledged(NAMES[who]).is_some();
        if !known {
            self.promises.promise(BusPromise::AckRequested { who, sequence: says.unwrap_or(newest) });
        }
        let connection = self.machine.subscribe(request.filter(filter(who)))?;
        let (acknowledged, _) = self.machine.acknowledged(NAMES[who]).unwrap_or_default();
        let position = says.unwrap_or(acknowledged);
        let older = self.subscribers[who].connection;
        self.subscribers[who] = Subscriber { connection: Some(connection), older, position, gap: None };
        if self.machine.is_recorded(connection) {
            self.promises.promise(BusPromise::Subscribed { who, acknowledged });
        }
        Ok(())
    }

    fn receive(&mut self, who: usize) -> Result<(), Stopped> {
        let Some(connection) = self.subscribers[who].connection else { return Ok(()) };
        for given in self.machine.next(connection)? {
            match given {
                Given::Event(number, _) => self.subscribers[who].position = number,
                // The check B12 covers the gap that only precedes the retained events.
                Given::Gap(gap) if is_dropped_start(gap, self.subscribers[who].position) => {}
                Given::Gap(gap) => {
                    let resume_after = gap.resume_after.get();
                    self.subscribers[who].position = resume_after;
                    self.subscribers[who].gap = Some(resume_after);
                    self.promises.promise(BusPromise::GapReported { who, resume_after });
                }
                Given::Awaiting(_) | Given::Nothing => {}
            }
        }
        Ok(())
    }

    /// Sends acknowledgements without a connection, as an earlier subscriber could. None of them may count.
    fn acknowledge_late(&mut self, who: usize) -> Result<(), Stopped> {
        let Subscriber { connection: Some(connection), older, position, gap } = self.subscribers[who] else {
            return Ok(());
        };
        let unnamed = AckRequest::without_connection(connection.subscription, seq(0)).connection;
        let acknowledged = |machine: &Machine| machine.acknowledged(NAMES[who]).map(|(position, _)| position);
        let not_given = (position + 1..self.machine.end()).find(|number| wants(who, *number));
        for sequence in [not_given, gap.filter(|_| older.is_some())].into_iter().flatten() {
            let before = acknowledged(&self.machine);
            self.machine.acknowledge(unnamed, sequence)?;
            let after = acknowledged(&self.machine);
            assert!(after == before, "B2: an earlier subscriber acknowledged {sequence} for {}", NAMES[who]);
        }
        Ok(())
    }

    fn acknowledge(&mut self, who: usize, sequence: u64) -> Result<(), Stopped> {
        let Some(connection) = self.subscribers[who].connection else { return Ok(()) };
        let (before, _) = self.machine.acknowledged(NAMES[who]).unwrap_or_default();
        self.promises.promise(BusPromise::AckRequested { who, sequence });
        // Without a takeover, an acknowledgement needs no connection. Every other one names none.
        let is_unnamed = self.subscribers[who].older.is_none() && sequence.is_multiple_of(2);
        let unnamed = AckRequest::without_connection(connection.subscription, seq(sequence)).connection;
        let durable = self.machine.acknowledge(if is_unnamed { unnamed } else { connection }, sequence)?;
        let (acknowledged, gap) = self.machine.acknowledged(NAMES[who]).unwrap_or_default();
        assert!(
            acknowledged >= before,
            "B2: the acknowledged position moved from {before} back to {acknowledged}"
        );
        if durable {
            self.promises.promise(BusPromise::Acknowledged { who, sequence: acknowledged });
        }
        let reported = &mut self.subscribers[who].gap;
        *reported = reported.filter(|_| gap);
        if reported.is_some_and(|end| sequence >= end) {
            // The gap has grown. The bus then reports all of it again.
            self.promises.promise(BusPromise::GapReported { who, resume_after: self.machine.end() - 1 });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;
    use crate::bus::explore_bus;

    const SUBSCRIBE: Step = Step::Subscribe { who: 0, says: None };
    const RECEIVE: Step = Step::Receive { who: 0 };
    const ACKNOWLEDGE: Step = Step::Acknowledge { who: 0, back: 0 };
    const HOLD: Step = Step::HoldRecords(true);

    /// The bus replays at most seven events.
    fn explore(steps: &[Step]) -> Result<(), String> {
        let mut scenario = BusScenario { steps: steps.to_vec(), ..BusScenario::from_seed(1000, false) };
        scenario.limits.bus.replay_events_max = 7;
        let options = Options { deeper_every: 0, random_subsets: 0, ..Options::smoke() };
        explore_bus(&scenario, options).map(drop).map_err(|broken| broken.detail)
    }

    #[test]
    fn a_crash_may_erase_a_gap_that_was_neither_recorded_nor_reported() {
        assert_eq!(explore(&[SUBSCRIBE, HOLD, Step::Publish(9), SUBSCRIBE, ACKNOWLEDGE]), Ok(()));
    }

    #[test]
    fn a_refused_acknowledgement_does_not_move_the_end_of_a_gap() {
        let (gap, refused) =
            ([SUBSCRIBE, Step::Publish(9), SUBSCRIBE, RECEIVE], Step::Acknowledge { who: 0, back: 1 });
        assert_eq!(explore(&[&gap[..], &[Step::Publish(1), refused, ACKNOWLEDGE]].concat()), Ok(()));
    }

    #[test]
    fn a_subscriber_may_start_over_while_a_trim_waits_for_its_record() {
        let over = Step::Subscribe { who: 0, says: Some(0) };
        assert_eq!(explore(&[SUBSCRIBE, HOLD, Step::Publish(40), over, Step::HoldRecords(false)]), Ok(()));
    }

    #[test]
    fn a_replay_may_replace_a_gap_of_mostly_acknowledged_events() {
        let again = Step::Subscribe { who: 0, says: Some(1) };
        let steps = [SUBSCRIBE, Step::Publish(9), RECEIVE, ACKNOWLEDGE, Step::Publish(1), again, RECEIVE];
        assert_eq!(explore(&steps), Ok(()));
    }
}
