//! Checks both directions of the rule for positions: nobody passes an event without a gap, and nobody gets a gap
//! without a reason. The subscribers have rare filters or no names, and some events were lost in a salvage.

use std::ops::Range;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_core::Seq;
use strandline_core::bus::{ConnectionId, GapReason, SubscribeRequest, SubscriptionGap};
use strandline_core::storage::{EventDraft, Filter};

use super::machine::{Given, Machine};
use super::scenario::{BusScenario, seq};
use crate::disk::SimDisk;
use crate::journal::driven::Stopped;

const STEPS: usize = 400;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Common,
    Rare,
    Lost,
}

#[derive(Clone, Copy, Debug)]
struct TrackedSubscriber {
    name: Option<&'static str>,
    is_picky: bool,
    connection: Option<ConnectionId>,
    /// The first event that it has not received on this connection.
    next: u64,
    /// The first event that its next connection asks for.
    resumes_at: u64,
}

struct PositionsRun {
    machine: Machine,
    /// The kind of each event, from event 1 on.
    events: Vec<Kind>,
    /// The end of all events that were ever dropped.
    dropped: u64,
    /// For each subscriber, the end of the events that were dropped where the bus could not compare them with its
    /// filter.
    unseen: [u64; 4],
    subscribers: [TrackedSubscriber; 4],
}

/// Runs the steps of a seed. A restart is a kill of the process.
pub(super) fn check(scenario: &BusScenario, disk: &SimDisk) -> Result<(), Stopped> {
    let mut choice = ChaCha8Rng::seed_from_u64(scenario.seed);
    let open = || Machine::open(disk.clone(), scenario.limits, 0, 0);
    let subscribers =
        [(Some("all"), false), (Some("rare"), true), (None, false), (None, true)].map(|(name, is_picky)| {
            TrackedSubscriber { name, is_picky, connection: None, next: 1, resumes_at: 1 }
        });
    let mut run =
        PositionsRun { machine: open()?, events: Vec::new(), dropped: 1, unseen: [0; 4], subscribers };
    (0..subscribers.len()).try_for_each(|who| run.connect(who))?;
    for _ in 0..STEPS {
        let who = choice.random_range(0..subscribers.len());
        let to = choice.random_range(run.machine.first()..=run.machine.end());
        match choice.random_range(0..100) {
            0..30 => (0..choice.random_range(1..5)).try_for_each(|_| run.publish(Kind::Common))?,
            30..33 => run.publish(Kind::Rare)?,
            33..35 => run.publish(Kind::Lost)?,
            35..70 => run.receive(who, choice.random_bool(0.8))?,
            70..75 => run.leave(who)?,
            75..88 => run.connect(who)?,
            88..96 => {
                let Machine { bus, events, .. } = &mut run.machine;
                bus.trim_to(seq(to), scenario.limits.settings().events.opened_at, events.journal.view());
            }
            96..99 => {
                run.machine.events.journal.trim_to(seq(to));
                run.unseen.iter_mut().for_each(|unseen| *unseen = to.max(*unseen));
            }
            _ => {
                run.subscribers.iter_mut().for_each(|subscriber| subscriber.connection = None);
                run.machine = open()?;
            }
        }
        run.machine.run()?;
        run.dropped = run.dropped.max(run.machine.first());
    }
    super::dropped::check(run.machine, open)
}

impl PositionsRun {
    fn publish(&mut self, kind: Kind) -> Result<(), Stopped> {
        let draft = match kind {
            Kind::Common => EventDraft::new("common", "s", b""),
            Kind::Rare => EventDraft::new("rare", "s", b""),
            Kind::Lost => EventDraft::lost(),
        };
        let is_durable = self.machine.publish(draft)?;
        self.events.extend(is_durable.then_some(kind));
        Ok(())
    }

    /// Counts the events that a subscriber may need.
    fn needed(&self, who: usize, range: Range<u64>) -> u64 {
        let is_needed = |kind: Kind| kind != Kind::Common || !self.subscribers[who].is_picky;
        (1..).zip(&self.events).filter(|(number, kind)| range.contains(number) && is_needed(**kind)).count()
            as u64
    }

    fn leave(&mut self, who: usize) -> Result<(), Stopped> {
        self.subscribers[who]
            .connection
            .take()
            .map_or(Ok(()), |connection| self.machine.disconnect(connection))
    }

    fn connect(&mut self, who: usize) -> Result<(), Stopped> {
        self.leave(who)?;
        let TrackedSubscriber { name, is_picky, resumes_at, .. } = self.subscribers[who];
        let filter = if is_picky { Filter::all().event_type("rare") } else { Filter::all() };
        let last = name.is_none().then(|| seq(resumes_at - 1));
        if name.is_none() {
            self.unseen[who] = self.unseen[who].max(self.machine.first());
        }
        let request = SubscribeRequest {
            name: name.map(Into::into),
            last_sequence: last,
            received: last,
            filter,
            ..Default::default()
        };
        let connection = Some(self.machine.subscribe(request)?);
        self.subscribers[who] = TrackedSubscriber { connection, next: resumes_at, ..self.subscribers[who] };
        Ok(())
    }

    fn receive(&mut self, who: usize, acknowledges: bool) -> Result<(), Stopped> {
        let TrackedSubscriber { connection: Some(connection), name, .. } = self.subscribers[who] else {
            return Ok(());
        };
        for given in self.machine.next(connection)? {
            let (first, next) = match given {
                Given::Event(number, _) => (number, number + 1),
                Given::Gap(gap) => {
                    self.check_gap(who, gap).map(|()| (gap.from.get(), gap.resume_after.get() + 1))?
                }
                Given::Awaiting(_) => continue,
                // A gap waits for its record.
                Given::Nothing
                    if self.machine.bus.connection_status(connection).is_some_and(|it| it.is_gap_due) =>
                {
                    continue;
                }
                Given::Nothing => (self.machine.end(), self.subscribers[who].next),
            };
            let skipped = self.subscribers[who].next..first;
            if self.needed(who, skipped.clone()) > 0 {
                return Err(self.broken(who, &format!("passes the events {skipped:?} without a gap")));
            }
            self.subscribers[who].next = next;
        }
        self.machine.run()?;
        let next = self.subscribers[who].next;
        if name.is_none() {
            return self.note_position(who, connection);
        }
        if acknowledges {
            self.machine.acknowledge(connection, next - 1)?;
            let (acknowledged, _) = name.and_then(|name| self.machine.acknowledged(name)).unwrap_or_default();
            self.subscribers[who].resumes_at = acknowledged + 1;
        }
        Ok(())
    }

    /// Lets a subscriber without a name learn its position, like the client of a stream, and checks its status.
    fn note_position(&mut self, who: usize, connection: ConnectionId) -> Result<(), Stopped> {
        let (Machine { bus, events, .. }, end) = (&self.machine, self.machine.end());
        let next = bus.connection_status(connection).map_or(Seq::ZERO, |status| status.passed.next()).get();
        let status = bus.status(connection.subscription, events.journal.view()).expect("it is connected");
        let waiting = self.needed(who, self.subscribers[who].next..end);
        if self.needed(who, self.subscribers[who].next..next) > 0 {
            return Err(self.broken(who, &format!("learns that it has all events before {next}")));
        }
        if waiting == 0 && (status.lag_events > 0 || status.gap.is_some()) {
            return Err(self.broken(who, &format!("has all its events, but its status is {status:?}")));
        }
        self.subscribers[who].resumes_at = next;
        Ok(())
    }

    fn check_gap(&self, who: usize, gap: SubscriptionGap) -> Result<(), Stopped> {
        let (range, since) = (gap.from.get()..gap.to.get() + 1, self.subscribers[who].resumes_at);
        let has_reason = match gap.reason {
            GapReason::Expired => self.needed(who, since..self.dropped) > 0 || since < self.unseen[who],
            _ => self.needed(who, range.clone()) > 0,
        };
        if !has_reason || gap.count.is_some_and(|count| count != self.needed(who, range)) {
            return Err(self.broken(who, &format!("gets a wrong gap: {gap}")));
        }
        Ok(())
    }

    fn broken(&self, who: usize, what: &str) -> Stopped {
        Stopped(format!("B11: {:?} {what}", self.subscribers[who]))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::DiskState;

    #[test]
    fn no_subscriber_passes_an_event_or_gets_a_gap_without_a_reason() {
        for seed in 0..if cfg!(feature = "slow") { 200 } else { 10 } {
            let scenario = BusScenario::from_seed(seed, true);
            let disk = SimDisk::from_state(DiskState::of_seed(seed, scenario.sector_bytes()));
            check(&scenario, &disk).unwrap_or_else(|Stopped(why)| panic!("seed {seed}: {why}"));
        }
    }
}
