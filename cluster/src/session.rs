//! A session that runs on several machines.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use bytes::Bytes;
use strandline::session::{Session, SessionJournal, SessionOpenError, SessionSettings, Setup};
use strandline::tools::{NodeGuard, read_membership};
use strandline::{Directory, Engine, RecordFraming, Seq};
use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    CLIENT_BYTES_MAX, Health, LogEnd, LogRecord, Numbered, NumberedCommand, Replica, SharedLog, Status,
};
use tokio::sync::{Notify, mpsc};

use crate::Cluster;
use crate::clients::{Clients, Ticket};
use crate::driver::Driver;
use crate::error::{ClusterOpenError, SubmitError, unusable};
use crate::executor::Executor;
use crate::link::{Attempt, Link};
use crate::local::{Begun, LocalSession, begin, rejoin};
use crate::network::Network;
use crate::threads::NodeThreads;
use crate::vitals::DEADLINE;

/// The maximum length of a command in bytes. A log such as JetStream accepts messages of 1 MiB by default.
pub const COMMAND_BYTES_MAX: usize = 900 << 10;
/// The number of blocks that wait for the session. If it is slower than the log, the node reads no further.
const BLOCKS_MAX: usize = 16;

/// A handle on a session of a [`Cluster`]. Clones are handles on the same session. Dropping the last handle
/// closes the session on this node, and the other nodes continue.
pub struct ReplicatedSession<E: Engine> {
    shared: Arc<RunningSession<E>>,
}

struct RunningSession<E: Engine> {
    session: Session<Numbered<E>>,
    clients: Arc<Clients>,
    submitted: mpsc::UnboundedSender<Bytes>,

    /// Wakes the task of the node.
    wake: Arc<Notify>,
    threads: NodeThreads,
    _guard: NodeGuard<RecordFraming>,
}

impl<E: Engine> Drop for RunningSession<E> {
    /// Waits until the node no longer uses the session, so that its directory can be opened again.
    fn drop(&mut self) {
        self.clients.stop("it was closed");
        self.wake.notify_one();
        self.threads.join();
    }
}

impl<E: Engine> Clone for ReplicatedSession<E> {
    fn clone(&self) -> Self {
        Self { shared: Arc::clone(&self.shared) }
    }
}

impl<E: Engine + Send + 'static> ReplicatedSession<E> {
    /// Submits a command of this program. If too many commands wait for answers, first blocks until some are
    /// answered. If the leader changes, the node sends the command again, and it is executed once.
    ///
    /// Only the node can repeat such a command safely. So you choose the deadline, with
    /// [`Ticket::wait_timeout`], and keep the ticket.
    ///
    /// # Errors
    /// Returns a [`SubmitError`] if the node stopped or the command is too long.
    pub fn submit(&self, command: &[u8]) -> Result<Ticket, SubmitError> {
        self.submit_by(command, None)
    }

    /// Works like [`submit`](Self::submit), but waits for room for at most this time.
    ///
    /// # Errors
    /// Also returns [`SubmitError::NoRoom`]. The command was then not sent.
    pub fn submit_timeout(&self, command: &[u8], timeout: Duration) -> Result<Ticket, SubmitError> {
        self.submit_by(command, Instant::now().checked_add(timeout))
    }

    /// Works like [`submit`](Self::submit), but waits for room without blocking the thread. If the future is
    /// dropped before it completes, the command is not sent.
    ///
    /// # Errors
    /// Returns the errors of `submit`.
    pub async fn submit_async(&self, command: &[u8]) -> Result<Ticket, SubmitError> {
        self.shared.clients.retry(None, || self.submit_timeout(command, Duration::ZERO)).await
    }

    fn submit_by(&self, command: &[u8], deadline: Option<Instant>) -> Result<Ticket, SubmitError> {
        check_len("command", command.len(), COMMAND_BYTES_MAX)?;
        let (client, number, ticket) = self.shared.clients.add_own(deadline)?;
        self.send(NumberedCommand { client: &client, number, command });
        Ok(ticket)
    }

    /// Submits a command of a client that numbers its commands. If the client got no answer, it sends the
    /// same command with the same number again, to any node. The command is executed once, and all nodes give
    /// the same answer.
    ///
    /// Each new command needs a higher number than the ones before. A client waits for each answer before it
    /// sends the next command. To send several at once, use several names.
    ///
    /// After 20 seconds without an answer, the ticket returns [`SubmitError::Unconfirmed`].
    ///
    /// # Errors
    /// Returns a [`SubmitError`] if the node stopped, or the command or the name is too long.
    pub fn submit_as(&self, client: &str, number: u64, command: &[u8]) -> Result<Ticket, SubmitError> {
        let deadline = Instant::now() + DEADLINE;
        let command = NumberedCommand { client, number, command };
        self.submit_numbered(command, deadline, deadline).map_err(unconfirmed)
    }

    /// Works like [`submit_as`](Self::submit_as), but waits for room without blocking the thread.
    ///
    /// # Errors
    /// Returns the errors of `submit_as`.
    pub async fn submit_as_async(
        &self,
        client: &str,
        number: u64,
        command: &[u8],
    ) -> Result<Ticket, SubmitError> {
        let deadline = Instant::now() + DEADLINE;
        let submit =
            || self.submit_numbered(NumberedCommand { client, number, command }, deadline, Instant::now());
        self.shared.clients.retry(Some(deadline), submit).await.map_err(unconfirmed)
    }

    /// Waits for room until `room_by`. The ticket waits for the answer until `deadline`.
    fn submit_numbered(
        &self,
        numbered: NumberedCommand<'_>,
        deadline: Instant,
        room_by: Instant,
    ) -> Result<Ticket, SubmitError> {
        let NumberedCommand { client, number, command } = numbered;
        check_len("name of the client", client.len(), CLIENT_BYTES_MAX)?;
        check_len("command", command.len(), COMMAND_BYTES_MAX)?;
        let ticket = self.shared.clients.add(client, number, deadline, room_by)?;
        self.send(NumberedCommand { client, number, command });
        Ok(ticket)
    }

    fn send(&self, command: NumberedCommand<'_>) {
        // If the node has stopped, the ticket reports it.
        let _ = self.shared.submitted.send(command.encode());
    }

    /// Passes the engine of this node to `read`. The engines of other nodes may have applied newer commands.
    ///
    /// # Errors
    /// Returns [`SubmitError::Stopped`] if the node stopped.
    pub fn read<R>(&self, read: impl FnOnce(&E) -> R) -> Result<R, SubmitError> {
        let read = self.shared.session.read(|engine| read(engine.engine()));
        read.map_err(|stopped| SubmitError::Stopped(stopped.to_string().into()))
    }

    /// Returns the session of this node, for its journals and snapshots. It refuses commands, because they
    /// would bypass the log.
    #[must_use]
    pub fn local(&self) -> &Session<Numbered<E>> {
        &self.shared.session
    }

    /// Returns the state of this node, for metrics. It is updated several times a second. Two nodes can
    /// believe for a moment that they lead. `None` just after the start, and after the node stopped.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        self.shared.clients.vitals.status()
    }

    /// Returns whether this node can answer commands, or why not.
    #[must_use]
    pub fn health(&self) -> Health {
        self.shared.clients.vitals.health()
    }

    /// Returns the reason if the node stopped. The other nodes continue.
    #[must_use]
    pub fn stopped(&self) -> Option<Arc<str>> {
        self.shared.clients.vitals.stopped()
    }
}

/// Converts a lack of room for a numbered command, which its client may have sent before.
fn unconfirmed(error: SubmitError) -> SubmitError {
    match error {
        SubmitError::NoRoom(why) => SubmitError::Unconfirmed(why),
        error => error,
    }
}

fn check_len(what: &'static str, found: usize, max: usize) -> Result<(), SubmitError> {
    if found <= max { Ok(()) } else { Err(SubmitError::TooLong { what, found, max }) }
}

/// Opens the session of a node.
pub(crate) fn open<E: Engine + Send + 'static, L: SharedLog, N: Network>(
    cluster: &Cluster<L, N>,
    directory: &Directory,
    setup: &[u8],
    settings: SessionSettings,
) -> Result<ReplicatedSession<E>, ClusterOpenError> {
    let waiting_max = settings.unanswered_max;
    let existing = match Session::<Numbered<E>>::open_with_setup(directory, setup, &settings) {
        Ok((session, _)) => Some(session),
        Err(SessionOpenError::NoSession) => None,
        Err(SessionOpenError::OtherSetup { recorded }) => {
            return Err(ClusterOpenError::OtherSetup { recorded });
        }
        Err(error) => return Err(unusable(error)),
    };
    let next_command =
        existing.as_ref().map_or(Seq::new(1), |session| session.durable_end(SessionJournal::Input));
    let own_setup = match &existing {
        Some(session) => LocalSession(session).setup()?,
        None => Setup { engine: Numbered::<E>::ID, setup }.encode(),
    };

    let mut link = cluster.link(directory.disk())?;
    let was_node =
        !Cluster::<L, N>::is_alone() && matches!(read_membership(&**directory.disk()), Ok(Some(_)));
    let status =
        Replica::new(&cluster.node, instance(), LogEnd::default(), next_command, Monotonic::default())
            .status();

    let opened = existing.clone();
    let first_record = own_setup.clone();
    let waiting = status.clone();
    let begun = cluster.runtime.run(async move {
        let log = link.log.clone();
        let attempt = |attempt: Attempt| begin(&log, opened.as_ref(), &first_record, attempt.first, was_node);
        let begun = link.search(attempt, || Some(waiting.clone())).await;
        begun.map(|begun| (link, begun))
    });
    let (mut link, Begun { is_first, oldest_record }) = begun.ok_or(ClusterOpenError::Closed)??;

    let log_setup = match LogRecord::decode(&oldest_record).map_err(ClusterOpenError::Start)? {
        LogRecord::Start { setup, .. } if !setup.is_empty() => Some(setup),
        // The beginning of the log was trimmed, or that of the journal which began it.
        _ => None,
    };
    if let Some(other) = log_setup
        && existing.is_some()
        && !own_setup.is_empty()
        && *other != own_setup
    {
        return Err(ClusterOpenError::OtherSession(describe_setup(other)));
    }
    let session = match existing {
        Some(session) => session,
        None => create::<E>(directory, log_setup.unwrap_or(&own_setup), setup, settings)?,
    };

    let opened = session.clone();
    let instance = status.instance;
    let found = cluster.runtime.run(async move {
        let found = rejoin(&mut link, &opened, was_node, || Some(status.clone())).await;
        found.map(|end| (link, end))
    });
    let (link, end) = found.ok_or(ClusterOpenError::Closed)??;

    start_node(cluster, session, instance, link, end, is_first, waiting_max)
}

/// Creates a session with the `recorded` setup of the log, if it is the one that the program has `passed`.
fn create<E: Engine + Send + 'static>(
    directory: &Directory,
    recorded: &[u8],
    passed: &[u8],
    settings: SessionSettings,
) -> Result<Session<Numbered<E>>, ClusterOpenError> {
    let Setup { engine, setup } = Setup::decode(recorded).map_err(ClusterOpenError::Start)?;
    if engine != Numbered::<E>::ID {
        return Err(ClusterOpenError::OtherSession(format!("its engine is `{engine}`").into()));
    }
    if setup != passed {
        return Err(ClusterOpenError::OtherSetup { recorded: setup.to_vec().into() });
    }
    Session::create_new(directory, setup, settings).map_err(unusable)
}

fn describe_setup(setup: &[u8]) -> Box<str> {
    match Setup::decode(setup) {
        Ok(Setup { engine, .. }) => format!("its engine is `{engine}`, and its setup differs").into(),
        Err(error) => error.to_string().into(),
    }
}

/// Returns a number for this process: the time in microseconds. Its last digits are random, so that two
/// processes have different ones.
pub(crate) fn instance() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let micros = u64::try_from(now.as_micros()).unwrap_or_default();
    micros / 1_000 * 1_000 + strandline::random_seed() % 1_000
}

/// Starts the thread and the task of a node.
fn start_node<E: Engine + Send + 'static, L: SharedLog, N: Network>(
    cluster: &Cluster<L, N>,
    session: Session<Numbered<E>>,
    instance: u64,
    link: Link<L, N>,
    end: LogEnd,
    is_first: bool,
    waiting_max: usize,
) -> Result<ReplicatedSession<E>, ClusterOpenError> {
    let suffix = format!("/{}/{:x}", cluster.node, strandline::random_seed());
    let clients = Arc::new(Clients::new(suffix, waiting_max, Arc::clone(&link.vitals)));
    let guard = session.attach_node();
    let executed = Arc::new(Notify::new());

    let (blocks, received) = mpsc::channel(BLOCKS_MAX);
    let executor =
        Executor { session: session.clone(), clients: Arc::clone(&clients), executed: Arc::clone(&executed) };
    let (submitted, receiver) = mpsc::unbounded_channel();

    let driver = Driver {
        node: Arc::clone(&cluster.node),
        instance,
        session: session.clone(),
        clients: Arc::clone(&clients),
        executed: Arc::clone(&executed),
        blocks,
        submitted: receiver,
    };
    let threads =
        NodeThreads::start(&cluster.runtime, || executor.run(received), driver.run(link, end, is_first))?;
    let shared = RunningSession { session, clients, submitted, wake: executed, threads, _guard: guard };
    Ok(ReplicatedSession { shared: Arc::new(shared) })
}
