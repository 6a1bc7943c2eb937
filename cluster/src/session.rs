//! A session that runs on several machines.

use std::sync::mpsc::Receiver;
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use strandline::session::{Session, SessionJournal, SessionOpenError, SessionSettings, Setup};
use strandline::{Directory, Engine, Seq};
use strandline_core::cluster::{
    AppendFailure, CLIENT_BYTES_MAX, LogEnd, LogRecord, LogUnavailable, Numbered, NumberedCommand,
    PositionError, RecordId, SharedLog, Status,
};
use tokio::sync::{Notify, mpsc, watch};

use crate::clients::Clients;
use crate::clients::Ticket;
use crate::driver::Driver;
use crate::error::{ClusterOpenError, SubmitError};
use crate::executor::Executor;
use crate::local::{find, read_records, until_available};
use crate::network::Network;
use crate::{Background, Cluster, RUNTIME_THREAD};

/// The maximum length of a command in bytes. A log such as JetStream accepts messages of 1 MiB by default.
pub const COMMAND_BYTES_MAX: usize = 900 << 10;
/// The number of blocks that wait for the session. If it is slower than the log, the node reads no further.
const BLOCKS_MAX: usize = 16;

/// A handle on a session of a [`Cluster`]. Clones are handles on the same session. Dropping the last handle
/// closes the session on this node, and the other nodes continue.
pub struct ReplicatedSession<E: Engine> {
    shared: Arc<Shared<E>>,
}

struct Shared<E: Engine> {
    session: Session<Numbered<E>>,
    clients: Arc<Clients>,
    submitted: mpsc::UnboundedSender<Bytes>,
    status: watch::Receiver<Option<Status>>,
    /// Wakes the task of the node.
    wake: Arc<Notify>,
    thread: Option<JoinHandle<()>>,
    /// Disconnected when the task of the node has ended.
    task: Mutex<Receiver<()>>,
    /// Keeps the threads of the cluster.
    _runtime: Arc<Background>,
}

impl<E: Engine> Drop for Shared<E> {
    /// Waits until the node no longer uses the session, so that its directory can be opened again.
    fn drop(&mut self) {
        self.clients.stop("it was closed");
        self.wake.notify_one();
        let thread = self.thread.take().filter(can_wait);
        if let Some(thread) = thread {
            let _ = self.task.get_mut().map(|task| task.recv());
            let _ = thread.join();
        }
    }
}

/// Whether the current thread can wait for the node. It cannot if the node itself runs on it, because an
/// answer woke a task that dropped the last handle.
pub(crate) fn can_wait(node: &JoinHandle<()>) -> bool {
    node.thread().id() != thread::current().id() && thread::current().name() != Some(RUNTIME_THREAD)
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
    /// # Errors
    /// Returns a [`SubmitError`] if the node stopped or the command is too long.
    pub fn submit(&self, command: &[u8]) -> Result<Ticket, SubmitError> {
        check_len("command", command.len(), COMMAND_BYTES_MAX)?;
        let (client, number, ticket) = self.shared.clients.add_own()?;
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
    /// # Errors
    /// Returns a [`SubmitError`] if the node stopped, or the command or the name is too long.
    pub fn submit_as(&self, client: &str, number: u64, command: &[u8]) -> Result<Ticket, SubmitError> {
        check_len("name of the client", client.len(), CLIENT_BYTES_MAX)?;
        check_len("command", command.len(), COMMAND_BYTES_MAX)?;
        let ticket = self.shared.clients.add(client, number)?;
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

    /// Returns the session of this node, for its journals and snapshots. Submit nothing to it directly.
    #[must_use]
    pub fn local(&self) -> &Session<Numbered<E>> {
        &self.shared.session
    }

    /// Returns the state of this node, for metrics. It is updated several times a second. Two nodes can
    /// believe for a moment that they lead. `None` just after the start, and after the node stopped.
    #[must_use]
    pub fn status(&self) -> Option<Status> {
        self.shared.status.borrow().clone().filter(|_| self.stopped().is_none())
    }

    /// Returns the reason if the node stopped. The other nodes continue.
    #[must_use]
    pub fn stopped(&self) -> Option<Arc<str>> {
        self.shared.clients.stopped()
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
    let existing = match Session::<Numbered<E>>::open(directory, settings.clone()) {
        Ok((session, _)) => Some(session),
        Err(SessionOpenError::NoSession) => None,
        Err(error) => return Err(ClusterOpenError::Session(Box::new(error))),
    };
    let next_command =
        existing.as_ref().map_or(Seq::new(1), |session| session.durable_end(SessionJournal::Input));
    let own_setup = match &existing {
        Some(session) => {
            let first = read_records(session, SessionJournal::Input, Seq::ZERO, 1);
            let first = first.map_err(|error| ClusterOpenError::Session(Box::new(error)))?;
            // Empty if it was trimmed.
            first.into_iter().next().unwrap_or_default()
        }
        None => Setup { engine: Numbered::<E>::ID, setup }.encode(),
    };
    let log = cluster.log.clone();
    let start = LogRecord::Start { next_command, setup: &own_setup }.encode();
    let begun = cluster.runtime.run(async move {
        until_available(|| async { Ok(begin(&log, &start).await.map_err(PositionError::from)?) }).await
    });
    let (is_first, first) = begun.ok_or(ClusterOpenError::Closed)??;
    let log_setup = match LogRecord::decode(&first).map_err(ClusterOpenError::Start)? {
        LogRecord::Start { setup, .. } => Some(setup),
        // The beginning of the log was trimmed.
        _ => None,
    };
    if let Some(other) =
        log_setup.filter(|other| existing.is_some() && !own_setup.is_empty() && **other != own_setup)
    {
        return Err(ClusterOpenError::OtherSession(describe_setup(other)));
    }
    let session = match existing {
        Some(session) => session,
        None => create::<E>(directory, log_setup.unwrap_or(&own_setup), settings)?,
    };
    let (log, opened) = (cluster.log.clone(), session.clone());
    let found = cluster.runtime.run(async move { until_available(|| find(&log, &opened)).await });
    let end = found.ok_or(ClusterOpenError::Closed)??;
    start_node(cluster, session, (end, is_first), waiting_max)
}

/// Creates a session with the setup of the log.
fn create<E: Engine + Send + 'static>(
    directory: &Directory,
    setup: &[u8],
    settings: SessionSettings,
) -> Result<Session<Numbered<E>>, ClusterOpenError> {
    let Setup { engine, setup } = Setup::decode(setup).map_err(ClusterOpenError::Start)?;
    if engine != Numbered::<E>::ID {
        return Err(ClusterOpenError::OtherSession(format!("its engine is `{engine}`").into()));
    }
    Session::create_new(directory, setup, settings)
        .map_err(|error| ClusterOpenError::Session(Box::new(error)))
}

fn describe_setup(setup: &[u8]) -> Box<str> {
    match Setup::decode(setup) {
        Ok(Setup { engine, .. }) => format!("its engine is `{engine}`, and its setup differs").into(),
        Err(error) => error.to_string().into(),
    }
}

/// Appends the first record if the log is empty. Returns whether it was empty, and the first record.
pub(crate) async fn begin<L: SharedLog>(log: &L, start: &Bytes) -> Result<(bool, Bytes), LogUnavailable> {
    let mut is_first = false;
    if log.last().await? == Seq::ZERO {
        match log.append(RecordId::default(), vec![start.clone()]).await {
            Ok(()) => is_first = true,
            // Another node was faster.
            Err(AppendFailure::NotNext) => {}
            Err(error) => return Err(LogUnavailable::new(&error)),
        }
    }
    let (_, first) = log.fetch(Seq::new(1)).await?;
    Ok((is_first, first))
}

/// Returns a number for this process: the time in microseconds. Its last digits are random, so that two
/// processes have different ones.
pub(crate) fn instance() -> u64 {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    u64::try_from(now.as_micros()).unwrap_or_default() / 1_000 * 1_000 + strandline::random_seed() % 1_000
}

/// Starts the thread and the task of a node.
fn start_node<E: Engine + Send + 'static, L: SharedLog, N: Network>(
    cluster: &Cluster<L, N>,
    session: Session<Numbered<E>>,
    (end, is_first): (LogEnd, bool),
    waiting_max: usize,
) -> Result<ReplicatedSession<E>, ClusterOpenError> {
    let suffix = format!("/{}/{:x}", cluster.node, strandline::random_seed());
    let clients = Arc::new(Clients::new(suffix, waiting_max));
    let executed = Arc::new(Notify::new());
    let (blocks, received) = mpsc::channel(BLOCKS_MAX);
    let executor =
        Executor { session: session.clone(), clients: Arc::clone(&clients), executed: Arc::clone(&executed) };
    let thread = thread::Builder::new().name("strandline-node".into());
    let thread = thread.spawn(move || executor.run(received)).map_err(ClusterOpenError::Thread)?;
    let (running, task) = std::sync::mpsc::channel();
    let (submitted, receiver) = mpsc::unbounded_channel();
    let (sender, status) = watch::channel(None);
    let driver = Driver {
        node: Arc::clone(&cluster.node),
        instance: instance(),
        log: cluster.log.clone(),
        network: cluster.network.clone(),
        session: session.clone(),
        clients: Arc::clone(&clients),
        executed: Arc::clone(&executed),
        blocks,
        submitted: receiver,
        started: Instant::now(),
        status: sender,
    };
    cluster.runtime.spawn(async move {
        driver.run(end, is_first).await;
        drop(running);
    });
    let runtime = Arc::clone(&cluster.runtime);
    let shared = Shared {
        session,
        clients,
        submitted,
        status,
        wake: executed,
        thread: Some(thread),
        task: task.into(),
        _runtime: runtime,
    };
    Ok(ReplicatedSession { shared: Arc::new(shared) })
}
