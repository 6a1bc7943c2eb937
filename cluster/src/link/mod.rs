//! The connection of a node to the log and to the other nodes.

mod joining;

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    Activity, AppendFailure, Condition, Label, LogReader as _, LogState, LogUnavailable, Monitor, RecordId,
    ReplicaError, Report, SharedLog, Status, reread,
};
use tokio::task::JoinHandle;
use tokio::time::{sleep, sleep_until};

use crate::network::{Network, Receiver as _};
use crate::patient::Patient;
use crate::seat::Seat;
use crate::source::Source;
use crate::vitals::Vitals;
use crate::{Cluster, WaitingReason};
pub(crate) use joining::{Attempt, Entry};

/// The time between two requests for the state of the log.
const STATE_EVERY: Duration = Duration::from_secs(1);

/// The time between two reports of a node that waits.
const REPORT_EVERY: Duration = Duration::from_millis(200);

/// The pause after a label could not be written. A missing permission would otherwise fill the logs.
const LABEL_RETRY: Duration = Duration::from_secs(30);

type Outstanding<T> = Option<Pin<Box<dyn Future<Output = T> + Send>>>;
type Appended = (RecordId, Vec<Bytes>, Result<(), AppendFailure>);

/// The state of the log and its label, which are requested together.
struct Polled {
    asked: Instant,
    state: Result<LogState, LogUnavailable>,
    label: Result<Option<Label>, LogUnavailable>,
}

/// Everything that a node has requested from the log and the network, and has not received yet.
pub(crate) struct Link<L, N> {
    pub(crate) log: Patient<L>,
    pub(crate) vitals: Arc<Vitals>,
    /// Whether no other node can use the log.
    pub(crate) is_alone: bool,
    node: Arc<str>,
    pub(crate) network: N,
    started: Instant,
    /// `None` before the first report.
    reported: Option<Instant>,
    /// The activity at the last report.
    activity: Activity,
    /// The first record of the last append without an answer.
    unconfirmed: Option<Bytes>,
    monitor: Monitor,
    seat: Seat,
    waiting: WaitingReason,
    /// The last reason to wait that was logged.
    logged_reason: Option<Box<str>>,
    /// The task that writes the label.
    label_writer: Option<JoinHandle<()>>,
    messages: Source<Bytes>,
    states: Source<Polled>,
    records: Option<Source<Result<(Seq, Bytes), LogUnavailable>>>,
    append: Outstanding<Appended>,
    reread: Outstanding<(Seq, Result<Option<Bytes>, LogUnavailable>)>,
}

/// Something that a node receives.
pub(crate) enum LinkEvent {
    /// The outcome of an append, with the record before it and the appended records.
    Appended(RecordId, Vec<Bytes>, Result<(), AppendFailure>),
    /// The next record of the log.
    Record(Seq, Bytes),
    /// The log was closed or created again, so the node must search its position.
    Left(ReplicaError),
    /// The log does not answer.
    Unavailable,
    /// A record that was read again. `None` if the log no longer has it.
    Reread(Seq, Option<Bytes>),
    /// The number of the last record of the log.
    Last(Seq),
    /// The report of a node.
    Status(Status),
    /// Another message of a node.
    Message(Bytes),
}

impl<L: SharedLog, N: Network> Link<L, N> {
    /// Begins to receive messages. Must be called in a task.
    pub(crate) fn new(cluster: &Cluster<L, N>, seat: Seat) -> Self {
        let network = cluster.network.clone();
        let other = network.clone();
        let messages = Source::spawn(|sender| async move {
            let mut receiver = other.receive().await;
            while sender.send(receiver.next().await).await.is_ok() {}
        });

        let log = Patient(cluster.log.clone());
        let polled = log.clone();
        let labelled = network.clone();
        let states = Source::spawn(|sender| async move {
            loop {
                let asked = Instant::now();
                let (state, label) = tokio::join!(polled.state(), labelled.label());
                if sender.send(Polled { asked, state, label }).await.is_err() {
                    return;
                }
                sleep(STATE_EVERY).await;
            }
        });
        Self {
            log,
            vitals: Vitals::new(),
            is_alone: Cluster::<L, N>::is_alone(),
            node: Arc::clone(&cluster.node),
            network,
            started: Instant::now(),
            reported: None,
            activity: Activity::default(),
            unconfirmed: None,
            monitor: Monitor::default(),
            seat,
            waiting: Arc::clone(&cluster.waiting),
            logged_reason: None,
            label_writer: None,
            messages,
            states,
            records: None,
            append: None,
            reread: None,
        }
    }

    pub(crate) fn now(&self) -> Monotonic {
        self.time_of(Instant::now())
    }

    fn time_of(&self, instant: Instant) -> Monotonic {
        Monotonic::from_millis(u64::try_from((instant - self.started).as_millis()).unwrap_or(u64::MAX))
    }

    /// Reads the log from `next` on, unless it is being read already. `None` ends the reading.
    pub(crate) fn read(&mut self, next: Option<Seq>) {
        match next {
            None => self.records = None,
            Some(next) if self.records.is_none() => {
                let mut reader = self.log.read(next);
                self.records = Some(Source::spawn(|sender| async move {
                    while sender.send(reader.next().await).await.is_ok() {}
                }));
            }
            Some(_) => {}
        }
    }

    /// Appends records to the log.
    pub(crate) fn append(&mut self, after: RecordId, records: Vec<Bytes>) {
        let log = self.log.clone();
        let sent = records.clone();
        let unconfirmed = self.seat.registrar.unconfirmed_label(self.now());
        let confirmation = unconfirmed.map(|label| Box::pin(confirm_log(self.network.clone(), label)));
        let appended = async move {
            if let Some(confirmation) = confirmation {
                confirmation.await.map_err(|error| AppendFailure::Unknown(error.into()))?;
            }
            log.append(after, sent).await
        };
        self.append = Some(Box::pin(async move {
            let outcome = appended.await;
            (after, records, outcome)
        }));
    }

    /// Reads a record again.
    pub(crate) fn reread(&mut self, position: Seq) {
        let log = self.log.clone();
        // An outstanding request is kept. If each new one replaced it, a slow answer would never arrive.
        self.reread.get_or_insert_with(|| Box::pin(async move { (position, reread(&log, position).await) }));
    }

    /// Sends a message to the other nodes.
    pub(crate) async fn send(&mut self, message: Bytes) {
        self.network.send(message).await;
    }

    /// Updates the health of this node, and sends it to the others with the status.
    pub(crate) async fn announce(&mut self, status: Status, activity: Activity) {
        let now = self.now();
        self.update_register(&status, &activity);
        let is_joined = activity.is_joined && !self.seat.registrar.is_replacing(now);
        self.activity = Activity { full: self.vitals.full(), is_joined, ..activity };
        let mut health = self.monitor.assess(now, &status, &self.activity);
        let message = self.seat.registrar.report(now, &status, &mut health);
        if health.condition == Condition::Ready && !self.is_alone {
            self.seat.show_ready();
        }
        self.vitals.update(status, &health);
        self.reported = Some(Instant::now());
        self.send(message).await;
    }

    fn update_register(&mut self, status: &Status, activity: &Activity) {
        let now = self.now();
        if !self.seat.registrar.is_joined() {
            return;
        }
        self.seat.registrar.handle_progress(now, status, activity);
        self.seat.store_news();

        let is_idle = self.label_writer.as_ref().is_none_or(JoinHandle::is_finished);
        if let Some(label) = self.seat.registrar.poll_label()
            && is_idle
        {
            let network = self.network.clone();
            self.label_writer = Some(tokio::spawn(async move {
                // The nodes work without the label, so a failure is only logged.
                if let Err(error) = network.write_label(label).await {
                    tracing::warn!(
                        "the roster cannot be kept with the stream: {}; check the permissions",
                        error.0
                    );
                    sleep(LABEL_RETRY).await;
                }
            }));
        }
    }

    /// Updates the health without waiting for the next report, if the node has lost or regained its servers.
    fn check_connection(&mut self) {
        let now = self.now();
        let has_changed = self.monitor.handle_connection(now, self.network.connection());
        if has_changed && let Some(status) = self.vitals.status() {
            let health = self.monitor.assess(now, &status, &self.activity);
            self.vitals.update(status, &health);
        }
    }

    /// Waits for `work`. Meanwhile, reports the result of `status`, and drops forwarded commands, which are
    /// sent again. Returns `None` if `status` does, because the node stops.
    pub(crate) async fn meanwhile<T>(
        &mut self,
        work: impl Future<Output = T>,
        status: &mut impl FnMut() -> Option<Status>,
    ) -> Option<T> {
        let mut work = pin!(work);
        let mut due = self.reported.unwrap_or(self.started) + REPORT_EVERY;
        loop {
            self.check_connection();
            tokio::select! {
                done = &mut work => return Some(done),
                state = self.states.next() => drop(self.take_state(state)),
                message = self.messages.next() => drop(self.take_message(message)),
                () = sleep_until(due.into()) => {
                    due = Instant::now() + REPORT_EVERY;
                    let status = status()?;
                    // A journal that may not belong to the log must not make the others wait.
                    if self.reported.is_some() || self.seat.registrar.is_waiting() {
                        self.announce(status, Activity::default()).await;
                    }
                }
            }
        }
    }

    fn take_state(&mut self, Polled { asked, state, label }: Polled) -> LinkEvent {
        let now = self.now();
        let asked = self.time_of(asked);
        let mut event = state.as_ref().map_or(LinkEvent::Unavailable, |state| LinkEvent::Last(state.last));
        match (&state, label) {
            (Ok(state), Ok(label)) => {
                if label.as_ref().is_some_and(|label| !self.seat.registrar.confirm_log(asked, label)) {
                    event = LinkEvent::Left(ReplicaError::Replaced);
                }
                self.seat.registrar.handle_log(now, state.last, label);
            }
            _ => self.seat.registrar.handle_unavailable(),
        }
        self.monitor.handle_state(now, state);
        event
    }

    /// Returns `None` if the message is not meant for the replica.
    fn take_message(&mut self, message: Bytes) -> Option<LinkEvent> {
        let Ok(status) = Status::decode(&message) else { return Some(LinkEvent::Message(message)) };
        if *status.node == *self.node {
            self.monitor.handle_echo();
            return Some(LinkEvent::Status(status));
        }
        let report = Report::decode(&message)?;

        let now = self.now();
        self.monitor.handle_status(now, &status);
        self.monitor.handle_health(&status, &report.health);
        let is_of_peer = self.seat.registrar.is_of_peer(&report);
        self.seat.registrar.handle_report(now, report);
        is_of_peer.then_some(LinkEvent::Status(status))
    }

    /// Waits for the next event, but for a record only if `takes_records`. Dropping the future loses no event.
    pub(crate) async fn next(&mut self, takes_records: bool) -> LinkEvent {
        loop {
            self.check_connection();
            tokio::select! {
                (after, records, outcome) = wait_for(self.append.as_mut()) => {
                    self.append = None;
                    self.monitor.handle_appended(self.now(), &outcome);
                    if matches!(outcome, Err(AppendFailure::Unknown(_))) {
                        self.unconfirmed = records.first().cloned();
                    }
                    return LinkEvent::Appended(after, records, outcome);
                }
                (position, record) = wait_for(self.reread.as_mut()) => {
                    self.reread = None;
                    // If the log does not answer, the node asks again later.
                    if let Ok(record) = record {
                        return LinkEvent::Reread(position, record);
                    }
                }
                record = wait_for(self.records.as_mut().map(Source::next)), if takes_records => {
                    self.monitor.handle_read(record.as_ref().err());
                    let Ok((position, record)) = record else { return LinkEvent::Unavailable };
                    if self.seat.registrar.is_closed_by(position, &record) {
                        return LinkEvent::Left(ReplicaError::Closed(position));
                    }
                    if self.unconfirmed.take_if(|own| *own == record).is_some() {
                        self.monitor.handle_late_record();
                    }
                    return LinkEvent::Record(position, record);
                }
                state = self.states.next() => return self.take_state(state),
                message = self.messages.next() => {
                    if let Some(event) = self.take_message(message) {
                        return event;
                    }
                }
            }
        }
    }
}

/// Checks that the log is still the one with this label.
async fn confirm_log(network: impl Network, expected: Label) -> Result<(), LogUnavailable> {
    match network.label().await? {
        Some(found) if !expected.is_of_same_log(&found) => Err(LogUnavailable::new(&ReplicaError::Replaced)),
        _ => Ok(()),
    }
}

/// Waits for an answer. Waits forever if nothing is outstanding.
async fn wait_for<T>(outstanding: Option<impl Future<Output = T>>) -> T {
    match outstanding {
        Some(outstanding) => outstanding.await,
        None => std::future::pending().await,
    }
}
