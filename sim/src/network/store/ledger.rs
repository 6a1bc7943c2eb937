//! The ledger knows every call and every durable event. This part checks the events when they become durable.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use strandline::{OwnedDraft, Seq, Timestamp};
use strandline_core::storage::CallId;
use tokio::time::sleep;

use super::StoreStatistics;
use super::model::{Eras, Mark, Match, Seen, Stored, Topic, tag_of};
use super::reach::Reach;
use super::scenario::{Outage, Scenario};
use crate::bus::machine::Machine;
use crate::disk::SimDisk;
use crate::network::backend::Witness;
use crate::network::process::lock;
use crate::trace::Trace;

/// A ledger that all hosts of a simulation share.
#[derive(Clone)]
pub(super) struct SharedLedger(Arc<Mutex<Ledger>>);

impl SharedLedger {
    pub(super) fn new(ledger: Ledger) -> Self {
        Self(Arc::new(Mutex::new(ledger)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.0)
    }

    pub(super) fn outage(&self, way: usize) -> Option<Outage> {
        self.lock().outages[way]
    }

    /// Waits while a way has one of these outages.
    pub(super) async fn outlast(&self, way: usize, outages: &[Outage]) {
        while self.outage(way).is_some_and(|outage| outages.contains(&outage)) {
            sleep(Duration::from_millis(50)).await;
        }
    }
}

impl fmt::Debug for SharedLedger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SharedLedger")
    }
}

impl Witness for SharedLedger {
    fn note(&self, line: &str) {
        self.lock().note(line);
    }

    fn starts(&self, machine: &Machine, disk: &SimDisk) {
        let events = read_after(machine, 0);
        if !disk.is_crashed() {
            self.lock().starts(events);
        }
    }

    fn advances(&self, machine: &Machine) {
        let mut ledger = self.lock();
        let last = ledger.eras.current().last();
        if machine.end() > last + 1 {
            ledger.add_durable(read_after(machine, last));
        }
    }
}

/// An event in the server's journal.
struct Recorded {
    event: Match,
    time: Timestamp,
    draft: OwnedDraft,
}

impl Recorded {
    /// Only the first event of a request has its id.
    fn begins_batch(&self) -> bool {
        self.draft.tags().iter().any(|tag| CallId::of_tag(tag).is_some())
    }
}

/// Returns the durable events after a number, or none if the disk has crashed.
fn read_after(machine: &Machine, after: u64) -> Vec<Recorded> {
    let mut events = Vec::new();
    let read = machine.events.each(Seq::new(after + 1), |event| {
        let draft =
            OwnedDraft::new(event.event_type, event.source, event.payload).tagged(event.tags.verbatim());
        events.push(Recorded {
            event: Match::new(event.seq.get(), event.payload),
            time: event.timestamp,
            draft,
        });
        Ok(())
    });
    if read.is_ok() { events } else { Vec::new() }
}

/// A call of a store.
pub(super) struct Call {
    pub(super) client: usize,
    pub(super) began_at: u64,
    /// The era in which it began, and the last durable event at that time.
    pub(super) era: usize,
    pub(super) last_before: u64,
    /// The saved positions that it uses.
    pub(super) marks: Vec<Mark>,
    /// The values that its rule has seen last, and the number of times that the rule has run.
    pub(super) seen: Seen,
    pub(super) runs: u32,
    /// The ids of the events that its rule has returned last.
    pub(super) offered: Vec<usize>,
    /// The era and the number of its first event, for each time that it was stored.
    pub(super) stored: Vec<(usize, u64)>,
    /// Whether its answer has stated that nothing is stored.
    pub(super) is_denied: bool,
    /// The [`Progress::misses`] at its start, if its position has the founder's history.
    pub(super) misses_before: Option<u64>,
}

/// An event that a call has offered.
struct Offered {
    call: usize,
    entities: [u8; 2],
    is_first: bool,
    continues: bool,
}

/// The progress of a client's process.
pub(super) struct Progress {
    pub(super) reach: Reach,
    /// The number of tasks that have not finished.
    pub(super) tasks: usize,
    pub(super) followed: Topic,
    /// The position of its follower.
    pub(super) mark: Mark,
    /// Whether its handle has read a state. Before its first answer, it takes a 404 for a wrong address.
    pub(super) has_read: bool,
    /// The way of its last request, apart from probes.
    pub(super) way: usize,
    /// The number of its requests with the founder's history that a balancer has sent to other nodes.
    pub(super) misses: u64,
}

/// The ledger of one run.
pub(super) struct Ledger {
    pub(super) eras: Eras,
    pub(super) calls: Vec<Call>,
    /// The offered events, by their ids.
    offered: Vec<Offered>,
    pub(super) clients: Vec<Progress>,
    pub(super) timeout_ms: u64,
    /// The last event of the newest copy of the server's files.
    pub(super) copied: Option<u64>,
    /// Whether the server has started, and no fault has hit it since.
    pub(super) is_serving: bool,
    /// The last time at which the server did not run.
    pub(super) down_at: u64,
    /// The last time at which the server could refuse an event for lack of space.
    pub(super) full_at: Option<u64>,
    /// The last time at which a node had no space.
    pub(super) node_full_at: Option<u64>,
    /// The outage on each way.
    pub(super) outages: Vec<Option<Outage>>,
    /// The current simulated time, in milliseconds.
    pub(super) now: u64,
    pub(super) statistics: StoreStatistics,
    pub(super) trace: Trace,
    pub(super) broken: Option<String>,
}

impl Ledger {
    pub(super) fn new(scenario: &Scenario, trace: Trace) -> Self {
        let clients = scenario.clients.iter().map(|plan| Progress {
            reach: Reach::new(scenario),
            tasks: plan.tasks,
            followed: plan.followed,
            mark: Mark { seq: 0, eras: vec![0] },
            has_read: false,
            way: 0,
            misses: 0,
        });
        Self {
            eras: Eras::new(),
            calls: Vec::new(),
            offered: Vec::new(),
            clients: clients.collect(),
            timeout_ms: scenario.timeout_ms,
            copied: None,
            is_serving: false,
            down_at: 0,
            full_at: None,
            node_full_at: None,
            outages: vec![None; scenario.ways()],
            now: 0,
            statistics: StoreStatistics::default(),
            trace,
            broken: None,
        }
    }

    pub(super) fn note(&mut self, line: impl fmt::Display) {
        let now = self.now;
        self.trace.line(&format!("{now} {line}"));
    }

    /// Reports a violation. The run fails with the first one.
    pub(super) fn report_violation(&mut self, what: String) {
        self.note(&what);
        self.broken.get_or_insert(what);
    }

    /// Notes the start of a call, and returns its number.
    pub(super) fn begins(&mut self, client: usize, what: impl fmt::Display) -> usize {
        let call = self.calls.len();
        self.note(format_args!("c{client} begins call {call}: {what}"));
        self.statistics.calls += 1;
        self.calls.push(Call {
            client,
            began_at: self.now,
            era: self.eras.number(),
            last_before: self.eras.current().last(),
            marks: Vec::new(),
            seen: Seen::new(),
            runs: 0,
            offered: Vec::new(),
            stored: Vec::new(),
            is_denied: false,
            misses_before: None,
        });
        call
    }

    /// Notes that the rule of a call has seen these values, and returns new events for the given entities.
    pub(super) fn offers(
        &mut self,
        call: usize,
        seen: Seen,
        events: &[[u8; 2]],
        bytes: usize,
    ) -> Vec<OwnedDraft> {
        let mut drafts = Vec::new();
        let mut ids = Vec::new();
        for (index, &entities) in events.iter().enumerate() {
            let id = self.offered.len();
            let payload = format!("{id} {}", "x".repeat(bytes));
            let draft = OwnedDraft::new("changed", "/store", payload).tag(&tag_of(entities[0]));
            drafts.push(if entities[0] == entities[1] { draft } else { draft.tag(&tag_of(entities[1])) });
            ids.push(id);
            self.offered.push(Offered {
                call,
                entities,
                is_first: index == 0,
                continues: index + 1 < events.len(),
            });
        }
        let call = &mut self.calls[call];
        call.seen = seen;
        call.runs += 1;
        call.offered = ids;
        drafts
    }

    fn starts(&mut self, mut events: Vec<Recorded>) {
        self.note(format_args!("the server starts with {} events", events.len()));
        self.is_serving = true;
        let era = self.eras.current();
        let new = events.split_off(era.events.len().min(events.len()));
        if !era.matches(Topic::All, 0, era.last()).eq(events.iter().map(|recorded| recorded.event)) {
            self.report_violation("R0: the journal lacks a durable event".to_string());
        }
        self.add_durable(new);
    }

    fn add_durable(&mut self, events: Vec<Recorded>) {
        let mut events = events.into_iter().peekable();
        while let Some(recorded) = events.next() {
            let begins_batch = recorded.begins_batch();
            let continues = events.peek().is_some_and(|next| !next.begins_batch());
            let Recorded { event: Match { seq, id }, time, draft } = recorded;
            let Offered { call, entities, is_first, continues: continues_call } = self.offered[id];
            self.note(format_args!("event {seq} of call {call} is durable"));
            self.statistics.events += 1;
            self.statistics.shared += u64::from(is_first && !begins_batch);
            let unfinished = self.eras.current().events.last().filter(|before| before.continues_call);
            if unfinished.map(|before| before.id + 1) != (!is_first).then_some(id) {
                self.report_violation(format!("R1: event {seq} is not next to the others of its batch"));
            }
            if is_first {
                self.check_batch(call, Match { seq, id });
            }
            self.eras.push(Stored { id, entities, continues_call, continues, time, draft });
        }
    }

    /// Checks the events of a call when they become durable.
    fn check_batch(&mut self, number: usize, Match { seq, id }: Match) {
        let call = &self.calls[number];
        if let Some(before) = self.stored_now(number) {
            self.report_violation(format!(
                "R1: call {number} is stored as event {before}, and again as {seq}"
            ));
        } else if call.is_denied {
            self.report_violation(format!(
                "R1: call {number} is stored as event {seq}, although it has failed"
            ));
        } else if call.offered.first() != Some(&id) {
            self.report_violation(format!(
                "R1: event {seq} is not the last answer of the rule of call {number}"
            ));
        } else if !self.eras.current().explains(&call.seen, seq - 1) {
            self.report_violation(format!(
                "R2: event {seq} does not follow the state that call {number} has seen"
            ));
        }
        let era = self.eras.number();
        self.calls[number].stored.push((era, seq));
    }

    /// Returns the first event of a call, if the store has it now.
    pub(super) fn stored_now(&self, call: usize) -> Option<u64> {
        let mut stored = self.calls[call].stored.iter();
        stored.find(|(era, seq)| self.eras.keeps(*era, *seq, self.eras.number())).map(|(_, seq)| *seq)
    }

    /// Describes the first thing that the run still has to wait for. Returns `None` if it can end.
    pub(super) fn unfinished(&self) -> Option<String> {
        let era = self.eras.current();
        let keeps =
            |mark: &Mark| mark.eras.iter().any(|it| self.eras.keeps(*it, mark.seq, self.eras.number()));
        self.clients.iter().enumerate().find_map(|(client, Progress { tasks, followed, mark, .. })| {
            if *tasks > 0 {
                return Some(format!("a call of c{client} has not ended"));
            }
            if !keeps(mark) {
                return Some(format!("the follower of c{client} has not noticed a restore"));
            }
            let next = era.matches(*followed, mark.seq, era.last()).next()?;
            Some(format!("the follower of c{client} waits for event {}", next.seq))
        })
    }
}
