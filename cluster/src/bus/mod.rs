//! An event bus on several machines.

mod backend;
mod node;
mod recorder;

use std::pin::Pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll};
use std::thread::{self, JoinHandle};
use std::time::Instant;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::Shared;
use strandline::bus::{EventBus, EventBusError, SubscribeRequest, Subscriber};
use strandline::{AppendError, EventDraft, Seq};
use strandline_core::DraftError;
use strandline_core::cluster::{
    BusReplica, LogRecord, PositionError, SharedLog, Status, SubscriptionChange, checksum, encode_event,
    find_bus_position,
};
use strandline_core::session::Setup;
use strandline_http::event_identity;
use tokio::sync::{Notify, Semaphore, mpsc, oneshot, watch};

use crate::error::ClusterOpenError;
use crate::local::until_available;
use crate::network::Network;
use crate::session::{COMMAND_BYTES_MAX, begin, can_wait, instance};
use crate::{Background, Cluster};
use node::Node;
use recorder::Recorder;

/// The name in the first record of the log, in place of the engine of a session.
const ID: &str = "event bus/1";
/// The maximum length of all events that wait for the log, in bytes.
const WAITING_BYTES_MAX: usize = 64 << 20;
/// The maximum number of records that wait to be recorded. If the disk is slower than the log, the node stops
/// reading.
const WORK_MAX: usize = 16;
/// The maximum number of changes of subscriptions that wait for the log.
const CHANGES_MAX: usize = 1_000;

/// A handle on an event bus of a [`Cluster`]. Clones are handles on the same bus.
///
/// Every node has all events under the same numbers, and the positions of all durable subscribers. To serve
/// the bus over HTTP, pass it to [`Server::on`](strandline_http::Server::on).
#[derive(Clone)]
pub struct ReplicatedBus {
    shared: Arc<Handle>,
}

struct Handle {
    bus: EventBus,
    requests: mpsc::UnboundedSender<Request>,
    /// The length of all events that wait for the log.
    waiting: Arc<AtomicUsize>,
    /// Limits the changes of subscriptions that wait for the log.
    changes: Semaphore,
    /// The end of the events in the journal of this node.
    recorded: watch::Receiver<Seq>,
    status: watch::Receiver<Option<Status>>,
    stop: Arc<Stop>,
    thread: Mutex<Option<JoinHandle<()>>>,
    /// Disconnected when the task of the node has ended.
    task: Mutex<std::sync::mpsc::Receiver<()>>,
    _runtime: Arc<Background>,
}

impl Drop for Handle {
    /// Waits until the node no longer uses the bus, so that its directory can be opened again.
    fn drop(&mut self) {
        self.stop.set("it was closed");
        let thread = self.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(thread) = thread.filter(can_wait) {
            let _ = self.task.get_mut().map(|task| task.recv());
            let _ = thread.join();
        }
    }
}

/// The reason why the node stopped.
#[derive(Default)]
struct Stop {
    why: Mutex<Option<Arc<str>>>,
    changed: Notify,
}

impl Stop {
    fn set(&self, why: &str) {
        self.why.lock().unwrap_or_else(PoisonError::into_inner).get_or_insert_with(|| why.into());
        self.changed.notify_one();
    }

    fn get(&self) -> Option<Arc<str>> {
        self.why.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// A request of a client to the task of the node.
enum Request {
    Publish { event: Bytes, answer: EventAnswer },
    Change { change: Bytes, answer: ChangeAnswer },
}

/// Answers the client that changes a subscription.
enum ChangeAnswer {
    Done(oneshot::Sender<Result<(), EventBusError>>),
    /// The client subscribes. Its connection begins exactly when this node applies the change. So a later
    /// connection to another node ends it.
    Subscriber(Box<SubscribeRequest>, oneshot::Sender<Result<Subscriber, EventBusError>>),
}

/// Answers the publisher of an event.
struct EventAnswer {
    sender: oneshot::Sender<Result<Seq, AppendError>>,
    len: usize,
    waiting: Arc<AtomicUsize>,
}

impl EventAnswer {
    fn send(mut self, outcome: Result<Seq, AppendError>) {
        let (unused, _) = oneshot::channel();
        // The publisher may be gone.
        let _ = std::mem::replace(&mut self.sender, unused).send(outcome);
    }
}

impl Drop for EventAnswer {
    fn drop(&mut self) {
        self.waiting.fetch_sub(self.len, Ordering::SeqCst);
    }
}

/// The ticket of a published event. It completes when the log has the event, and returns its number. A new
/// event is then also durable on this node.
#[derive(Clone, Debug)]
#[must_use = "the event may not be published yet"]
pub struct EventTicket(Shared<oneshot::Receiver<Result<Seq, AppendError>>>);

impl Future for EventTicket {
    type Output = Result<Seq, AppendError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        self.0.poll_unpin(context).map(|answered| answered.unwrap_or(Err(AppendError::Closed)))
    }
}

impl ReplicatedBus {
    /// Publishes an event. If it is a CloudEvent that any node has published before, returns the number that
    /// it has.
    ///
    /// # Errors
    /// Returns an [`AppendError`] if the node does not accept the event.
    pub fn publish(&self, event: EventDraft<'_>) -> Result<EventTicket, AppendError> {
        if event.payload.len() > COMMAND_BYTES_MAX {
            let (len, max) = (event.payload.len(), COMMAND_BYTES_MAX);
            return Err(AppendError::Draft(DraftError::PayloadTooLong { len, max }));
        }
        let shared = &self.shared;
        shared.bus.events().check(event)?;
        let event = encode_event(event, strandline::timestamp());
        let (len, (sender, receiver)) = (event.len(), oneshot::channel());
        let pending = shared.waiting.fetch_add(len, Ordering::SeqCst);
        let answer = EventAnswer { sender, len, waiting: Arc::clone(&shared.waiting) };
        if pending > WAITING_BYTES_MAX {
            return Err(AppendError::Full { pending, max: WAITING_BYTES_MAX });
        }
        // If the node has stopped, the ticket reports it.
        let _ = shared.requests.send(Request::Publish { event, answer });
        Ok(EventTicket(receiver.shared()))
    }

    /// Changes a subscription on all nodes. Waits until the log and this node have the change.
    async fn change(&self, change: SubscriptionChange) -> Result<(), EventBusError> {
        self.request_change(&change, ChangeAnswer::Done).await
    }

    /// Connects a durable subscriber to this node. Its connections to other nodes end.
    async fn connect(&self, request: SubscribeRequest) -> Result<Subscriber, EventBusError> {
        // 0 stands for all events that this node retains. Other nodes may retain more or fewer.
        let first = self.local().events().first();
        let change = SubscriptionChange::Subscribed {
            name: request.name.clone().unwrap_or_default(),
            filter: request.filter.clone(),
            after: request.last_sequence.map(|last| if last == Seq::ZERO { first.previous() } else { last }),
            connects: true,
        };
        self.request_change(&change, |answer| ChangeAnswer::Subscriber(Box::new(request), answer)).await
    }

    /// Passes the subscriptions of this node to the others, because it ran alone.
    fn share_subscriptions(&self) {
        for status in self.local().subscriptions() {
            let Some(name) = status.name else { continue };
            let (filter, after) = ((*status.filter).clone(), Some(status.acknowledged));
            let change = SubscriptionChange::Subscribed { name, filter, after, connects: false };
            let answer = ChangeAnswer::Done(oneshot::channel().0);
            let _ = self.shared.requests.send(Request::Change { change: change.encode(), answer });
        }
    }

    async fn request_change<T>(
        &self,
        change: &SubscriptionChange,
        answer: impl FnOnce(oneshot::Sender<Result<T, EventBusError>>) -> ChangeAnswer,
    ) -> Result<T, EventBusError> {
        // While the log does not answer, clients wait here and need little memory.
        let _permit = self.shared.changes.acquire().await;
        let (sender, receiver) = oneshot::channel();
        let _ =
            self.shared.requests.send(Request::Change { change: change.encode(), answer: answer(sender) });
        receiver.await.unwrap_or(Err(EventBusError::Closed))
    }

    /// Returns the bus of this node, to read its events. Publish nothing to it directly.
    #[must_use]
    pub fn local(&self) -> &EventBus {
        &self.shared.bus
    }

    /// Returns the state of this node, for metrics. It is updated several times a second.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        self.shared.status.borrow().clone().filter(|_| self.stopped().is_none())
    }

    /// Returns the reason if the node stopped. The other nodes continue.
    #[must_use]
    pub fn stopped(&self) -> Option<Arc<str>> {
        self.shared.stop.get()
    }
}

impl<L: SharedLog, N: Network> Cluster<L, N> {
    /// Shares an event bus with the other nodes. `bus` is the open bus of this node. If the log is empty, it
    /// continues after the events of this bus.
    ///
    /// Blocks until the log answers.
    ///
    /// # Errors
    /// Returns a [`ClusterOpenError`] if the bus does not belong to the log.
    pub fn bus(&self, bus: EventBus) -> Result<ReplicatedBus, ClusterOpenError> {
        // This node does not know where the subscribers connected before it started.
        for name in bus.subscriptions().into_iter().filter_map(|status| status.name) {
            bus.handle_connected_elsewhere(&name);
        }
        let journal_end = bus.events().durable_end();
        let setup = Setup { engine: ID, setup: &last_event(&bus, journal_end) }.encode();
        let (log, start) =
            (self.log.clone(), LogRecord::Start { next_command: journal_end, setup: &setup }.encode());
        let opened = bus.clone();
        let position = self.runtime.run(async move {
            until_available(|| async {
                let (_, first) = begin(&log, &start).await.map_err(PositionError::from)?;
                check_start(&first, &opened)?;
                let log_end = find_bus_position(&log, Seq::new(u64::MAX)).await?;
                Ok((node::find(&log, &opened).await?, log_end))
            })
            .await
        });
        let (position, log_end) = position.ok_or(ClusterOpenError::Closed)??;
        let (instance, now) = (instance(), strandline_core::Monotonic::default());
        let mut replica = BusReplica::new((&self.node, instance), event_identity, position, journal_end, now);
        remember_events(&bus, &mut replica)?;
        let bus = self.start_bus(bus, replica)?;
        if log_end.is_some_and(|end| end.next_command < journal_end) {
            bus.share_subscriptions();
        }
        Ok(bus)
    }

    fn start_bus(&self, bus: EventBus, replica: BusReplica) -> Result<ReplicatedBus, ClusterOpenError> {
        bus.ignore_history();
        let stop = Arc::<Stop>::default();
        let (work, received) = mpsc::channel(WORK_MAX);
        let (requests, receiver) = mpsc::unbounded_channel();
        let (recorded, recorded_end) = watch::channel(bus.events().durable_end());
        let (status, newest_status) = watch::channel(None);
        let unapplied = Arc::<AtomicUsize>::default();
        let recorder = Recorder {
            bus: bus.clone(),
            stop: Arc::clone(&stop),
            recorded,
            unapplied: Arc::clone(&unapplied),
        };
        let thread = thread::Builder::new().name("strandline-node".into());
        let thread = thread.spawn(move || recorder.run(received)).map_err(ClusterOpenError::Thread)?;
        let (running, task) = std::sync::mpsc::channel();
        let node = Node {
            log: self.log.clone(),
            network: self.network.clone(),
            bus: bus.clone(),
            requests: receiver,
            work,
            unapplied,
            recorded: recorded_end.clone(),
            stop: Arc::clone(&stop),
            status,
            started: Instant::now(),
            answers: node::Answers::default(),
        };
        self.runtime.spawn(async move {
            node.run(replica).await;
            drop(running);
        });
        let handle = Handle {
            bus,
            requests,
            waiting: Arc::default(),
            changes: Semaphore::new(CHANGES_MAX),
            recorded: recorded_end,
            status: newest_status,
            stop,
            thread: Mutex::new(Some(thread)),
            task: task.into(),
            _runtime: Arc::clone(&self.runtime),
        };
        Ok(ReplicatedBus { shared: Arc::new(handle) })
    }
}

/// Returns the checksum of the event before `end`, or nothing if there is none. The first record of the log
/// has it, so that a bus with other events cannot join.
fn last_event(bus: &EventBus, end: Seq) -> Vec<u8> {
    let events = recorder::read_events(bus, end.previous(), 1, usize::MAX).unwrap_or_default();
    events.first().map(|event| checksum(event).to_le_bytes().to_vec()).unwrap_or_default()
}

/// Checks that the log belongs to an event bus with the same earlier events.
fn check_start(first: &Bytes, bus: &EventBus) -> Result<(), ClusterOpenError> {
    let (next, setup) = match LogRecord::decode(first).map_err(ClusterOpenError::Start)? {
        LogRecord::Start { next_command, setup } => (next_command, setup),
        // The beginning of the log was trimmed.
        LogRecord::Events(_) => return Ok(()),
        _ => return Err(ClusterOpenError::NoBus),
    };
    let Setup { engine, setup: last } = Setup::decode(setup).map_err(ClusterOpenError::Start)?;
    if engine != ID {
        return Err(ClusterOpenError::NoBus);
    }
    let own = if bus.events().durable_end() < next { Vec::new() } else { last_event(bus, next) };
    if !last.is_empty() && !own.is_empty() && last != own {
        return Err(ClusterOpenError::Differs { what: "event", number: next.previous() });
    }
    Ok(())
}

/// Lets the replica recognise events that are published again.
fn remember_events(bus: &EventBus, replica: &mut BusReplica) -> Result<(), ClusterOpenError> {
    for event in bus.events().events(..) {
        let event = event.map_err(|error| ClusterOpenError::Session(Box::new(error)))?;
        replica.remember(event.seq(), event.payload());
    }
    Ok(())
}
