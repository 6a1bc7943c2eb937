//! The task of a node: it reads the log, appends to it, and talks to other nodes.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use strandline::Seq;
use strandline::bus::EventBus;
use strandline_core::Monotonic;
use strandline_core::cluster::{
    BusReplica, BusStep, LogEnd, LogRecord, PositionError, ReplicaError, SharedLog, Status, Token, Tokens,
    find_bus_position,
};
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::recorder::{Work, compare, read_events};
use super::{ChangeAnswer, EventAnswer, Request, Stop};
use crate::error::ClusterOpenError;
use crate::link::{Link, LinkEvent};
use crate::local::until_available;
use crate::network::Network;
use crate::session::COMMAND_BYTES_MAX;

/// The longest time between two polls of the replica.
const TICK: Duration = Duration::from_millis(10);
/// The largest number of requests that the task takes at once.
const REQUESTS_MAX: usize = 4_096;
/// The maximum length of an encoded event in the log, in bytes. A bus on one machine accepts longer events.
const EVENT_BYTES_MAX: usize = COMMAND_BYTES_MAX + (8 << 10);

/// Everything that the task of a node uses.
pub(super) struct Node<L, N> {
    pub(super) log: L,
    pub(super) network: N,
    pub(super) bus: EventBus,
    pub(super) requests: mpsc::UnboundedReceiver<Request>,
    pub(super) work: mpsc::Sender<Work>,
    /// The number of records that the recorder has not applied yet.
    pub(super) unapplied: Arc<AtomicUsize>,
    pub(super) recorded: watch::Receiver<Seq>,
    pub(super) stop: Arc<Stop>,
    pub(super) status: watch::Sender<Option<Status>>,
    pub(super) started: Instant,
    pub(super) answers: Answers,
}

/// The clients that wait, by the tokens of their events and changes.
#[derive(Default)]
pub(super) struct Answers {
    events: HashMap<Token, EventAnswer>,
    changes: HashMap<Token, ChangeAnswer>,
    newest: Token,
}

/// Something that the task handles.
enum Event {
    Link(LinkEvent),
    Requests(Vec<Request>),
    Tick,
}

/// Finds the position of a bus in the log. Checks that the bus has the last event before this position.
/// Otherwise, its events belong to another log, or the log has lost events and got others since.
pub(super) async fn find<L: SharedLog>(log: &L, bus: &EventBus) -> Result<LogEnd, ClusterOpenError> {
    let position = async |end| match find_bus_position(log, end).await {
        Ok(found) => found.ok_or(ClusterOpenError::LogMissing),
        Err(error) => Err(error.into()),
    };
    let trimmed = |found: &Result<_, _>| {
        matches!(found, Err(ClusterOpenError::Position(PositionError::Trimmed { .. })))
    };
    // If the directory is a copy of a running bus, its subscriptions are older than its events. Begin where
    // the subscriptions are complete.
    let mut found = position(bus.recorded_end()).await;
    if trimmed(&found) {
        found = position(bus.events().durable_end()).await;
    }
    let end = found?;
    let before = position(end.next_command).await;
    if trimmed(&before) {
        return Ok(end); // The log no longer has the last event.
    }
    let before = before?;
    if before.next_command < end.next_command {
        let (_, record) = log.fetch(before.position.next()).await.map_err(PositionError::from)?;
        if let Ok(LogRecord::Events(block)) = LogRecord::decode(&record) {
            compare(bus, block.first, &block.events)?;
        }
    }
    Ok(end)
}

impl<L: SharedLog, N: Network> Node<L, N> {
    /// Runs until the node stops.
    pub(super) async fn run(mut self, mut replica: BusReplica) {
        let mut link = Link::new(self.log.clone(), self.network.clone());
        while self.stop.get().is_none() {
            self.perform(&mut replica, &mut link).await;
            link.read(Some(replica.log_end().position.next()));
            let event = tokio::select! {
                event = link.next() => Event::Link(event),
                requests = receive_many(&mut self.requests) => Event::Requests(requests),
                Ok(()) = self.recorded.changed() => Event::Tick,
                () = self.stop.changed.notified() => Event::Tick,
                () = sleep(TICK) => Event::Tick,
            };
            let Err(error) = self.handle(&mut replica, event) else { continue };
            let ReplicaError::Lost(_) = error else { return self.fail(&error) };
            tracing::warn!("{error}; finding the position in the log again");
            let Some(end) = self.find_position().await else { return };
            replica.restart(end, self.bus.events().durable_end());
            link.reset();
        }
    }

    fn now(&self) -> Monotonic {
        Monotonic::from_millis(u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX))
    }

    fn fail(&self, why: &dyn std::fmt::Display) {
        tracing::error!("the node stopped: {why}");
        self.stop.set(&why.to_string());
    }

    /// Finds the position in the log again, after the node has recorded everything that it has read. Returns
    /// `None` if the node stops.
    async fn find_position(&self) -> Option<LogEnd> {
        while self.unapplied.load(Ordering::SeqCst) > 0 && self.stop.get().is_none() {
            sleep(TICK).await;
        }
        let find = until_available(|| find(&self.log, &self.bus));
        tokio::select! {
            found = find => found.map_err(|error| self.fail(&error)).ok(),
            () = self.stop.changed.notified() => None,
        }
    }

    fn handle(&mut self, replica: &mut BusReplica, event: Event) -> Result<(), ReplicaError> {
        let now = self.now();
        match event {
            Event::Link(LinkEvent::Appended(after, records, outcome)) => {
                return replica.handle_appended(now, (after, &records), &outcome);
            }
            Event::Link(LinkEvent::Record(position, record)) => {
                return replica.handle_record(now, position, &record);
            }
            Event::Link(LinkEvent::Unavailable) => replica.handle_unavailable(now),
            Event::Link(LinkEvent::Reread(position, record)) => {
                return replica.handle_reread(position, record.as_ref());
            }
            Event::Link(LinkEvent::Message(message)) => match Status::decode(&message) {
                Ok(status) => return replica.handle_status(now, &status),
                Err(error) => tracing::warn!("a message of another node is invalid: {error}"),
            },
            Event::Requests(requests) => {
                requests.into_iter().for_each(|request| self.answers.take(request, replica));
            }
            Event::Tick => {
                let events = self.bus.events();
                replica.handle_recorded(events.first(), events.durable_end());
            }
        }
        Ok(())
    }

    /// Carries out the requests of the replica.
    async fn perform(&mut self, replica: &mut BusReplica, link: &mut Link<L, N>) {
        while let Some(step) = replica.poll(self.now()) {
            match step {
                BusStep::Append { after, records } => link.append(after, records),
                BusStep::Apply { block, tokens: Tokens { events, changes } } => {
                    let events = events.iter().map(|token| self.answers.events.remove(token)).collect();
                    let changes = changes.iter().map(|token| self.answers.changes.remove(token)).collect();
                    self.unapplied.fetch_add(1, Ordering::SeqCst);
                    // If the recorder has ended, it has set `stop`.
                    let _ = self.work.send(Work { block, events, changes }).await;
                }
                BusStep::Repeated(token, number) => {
                    if let Some(answer) = self.answers.events.remove(&token) {
                        answer.send(Ok(number));
                    }
                }
                BusStep::Announce(status) => {
                    link.announce(&status).await;
                    self.status.send_replace(Some(status));
                }
                BusStep::Recall { from, end } => match self.recall(from, end) {
                    Ok(events) => replica.handle_recalled(self.now(), events),
                    Err(why) => return self.fail(&why),
                },
                BusStep::Reread(position) => link.reread(position),
            }
        }
    }

    /// Reads events that the log has lost, as many as fit into a record.
    fn recall(&self, from: Seq, end: Seq) -> Result<Vec<bytes::Bytes>, String> {
        tracing::warn!("the log does not have the events from {from} to {}; appending them", end.previous());
        let count = usize::try_from(from.until(end)).unwrap_or(usize::MAX);
        let events = read_events(&self.bus, from, count, COMMAND_BYTES_MAX);
        let events = events.map_err(|error| error.to_string())?;
        if self.bus.events().first() > from {
            return Err(format!(
                "the log does not have the events from {from} on, and they were dropped from the journal"
            ));
        }
        match events.first().map(bytes::Bytes::len) {
            Some(len) if len > EVENT_BYTES_MAX => {
                Err(format!("event {from} has {len} bytes, but the log accepts at most {EVENT_BYTES_MAX}"))
            }
            _ => Ok(events),
        }
    }
}

impl Answers {
    /// Passes a request to the replica, and keeps its answer.
    fn take(&mut self, request: Request, replica: &mut BusReplica) {
        self.newest += 1;
        match request {
            Request::Publish { event, answer } => {
                self.events.insert(self.newest, answer);
                replica.publish(self.newest, event);
            }
            Request::Change { change, answer } => {
                self.changes.insert(self.newest, answer);
                replica.change(self.newest, change);
            }
        }
    }
}

/// Waits for requests, and returns all that have arrived. Waits forever if there are no more senders.
async fn receive_many(requests: &mut mpsc::UnboundedReceiver<Request>) -> Vec<Request> {
    let mut received = Vec::new();
    if requests.recv_many(&mut received, REQUESTS_MAX).await == 0 {
        std::future::pending::<()>().await;
    }
    received
}
