//! Sessions and event buses on several machines. Every machine has the same journals. If one fails, another
//! one continues within seconds.
//!
//! The machines share a log, which decides the order of the commands. The feature `nats` has a log on NATS
//! JetStream. Each command has the name of its client and a number. A client that got no answer sends the
//! command again, to any node, and the engine still gets it only once.
//!
//! ```
//! use strandline::session::SessionSettings;
//! use strandline::{Directory, Engine, Events, Seq};
//! use strandline_cluster::Cluster;
//!
//! struct Counter(u64);
//!
//! impl Engine for Counter {
//!     const ID: &'static str = "counter/1";
//!     type Error = std::convert::Infallible;
//!
//!     fn start(_: &[u8]) -> Result<Self, Self::Error> {
//!         Ok(Self(0))
//!     }
//!
//!     fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
//!         self.0 += command.len() as u64;
//!         events.push(&self.0.to_le_bytes());
//!     }
//! }
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let root = tempfile::tempdir()?;
//! # let path = root.path();
//! // `Cluster::alone` needs no server. To use several machines, replace it by `nats::connect`.
//! let cluster = Cluster::alone()?;
//! let session = cluster.session::<Counter>(&Directory::open(path)?, b"", SessionSettings::default())?;
//! let answer = session.submit(b"three")?.wait()?;
//! assert_eq!(answer.events.get(0), Some(&5u64.to_le_bytes()[..]));
//!
//! // The client "shop" got no answer to its command 7, and sends it again.
//! let first = session.submit_as("shop", 7, b"four")?.wait()?;
//! let again = session.submit_as("shop", 7, b"four")?.wait()?;
//! assert_eq!(first.command, again.command);
//! # Ok(())
//! # }
//! ```

mod alone;
#[cfg(feature = "http")]
mod bus;
mod catch_up;
mod clients;
mod driver;
mod error;
mod executor;
mod link;
mod local;
#[cfg(feature = "nats")]
pub mod nats;
mod network;
mod patient;
mod seat;
mod session;
mod source;
mod takeover;
mod threads;
mod vitals;

use std::sync::{Arc, Mutex};

use strandline::session::SessionSettings;
use strandline::tools::check_no_node;
use strandline::{Directory, Disk, Engine};
use strandline_core::cluster::SharedLog;
use tokio::runtime::Runtime;

use crate::seat::Seat;

pub use alone::{LocalLog, NoNetwork};
#[cfg(feature = "http")]
pub use bus::{EventTicket, ReplicatedBus};
pub use clients::Ticket;
pub use error::{ClusterOpenError, SubmitError};
pub use network::{Network, Receiver};
pub use session::{COMMAND_BYTES_MAX, ReplicatedSession};
/// The state machines, and the interface of the shared log.
#[doc(no_inline)]
pub use strandline_core::cluster as core;
pub use takeover::TakenOver;

/// A connection of this node to the others. Clones use the same connection.
#[derive(Clone)]
pub struct Cluster<L, N> {
    node: Arc<str>,
    log: L,
    network: N,
    runtime: Arc<Background>,
    waiting: WaitingReason,
}

/// The reason why a node cannot find its position in the log, while it tries.
type WaitingReason = Arc<Mutex<Option<Box<str>>>>;

/// The name of the threads that exchange messages with the log and the other nodes.
const RUNTIME_THREAD: &str = "strandline-cluster";

/// The threads that exchange messages with the log and the other nodes.
struct Background(Option<Runtime>);

impl Drop for Background {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            // Waiting for the tasks would panic if a task drops the last handle.
            runtime.shutdown_background();
        }
    }
}

impl Background {
    fn new() -> std::io::Result<Arc<Self>> {
        let mut builder = tokio::runtime::Builder::new_multi_thread();
        let runtime = builder.worker_threads(2).thread_name(RUNTIME_THREAD).enable_all().build()?;
        Ok(Arc::new(Self(Some(runtime))))
    }

    fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        if let Some(runtime) = &self.0 {
            runtime.spawn(task);
        }
    }

    /// Runs a future and blocks until it completes. Unlike `Runtime::block_on`, this also works in a task.
    fn run<T: Send + 'static>(&self, future: impl Future<Output = T> + Send + 'static) -> Option<T> {
        let (sender, receiver) = std::sync::mpsc::channel();
        self.spawn(async move {
            // The receiver waits until this completes.
            let _ = sender.send(future.await);
        });
        receiver.recv().ok()
    }
}

impl Cluster<LocalLog, NoNetwork> {
    /// Creates a cluster of one node, without a server. A session that was created with it can later continue
    /// on several machines.
    ///
    /// # Errors
    /// Returns an error if no threads can be started.
    pub fn alone() -> std::io::Result<Self> {
        Self::new("alone", LocalLog::default(), NoNetwork)
    }
}

impl<L: SharedLog, N: Network> Cluster<L, N> {
    /// Joins a cluster through a log and a network of your own. `node` is the name of this node.
    ///
    /// # Errors
    /// Returns an error if no threads can be started.
    pub fn new(node: &str, log: L, network: N) -> std::io::Result<Self> {
        Ok(Self::on(node, log, network, Background::new()?))
    }

    fn on(node: &str, log: L, network: N, runtime: Arc<Background>) -> Self {
        Self { node: node.into(), log, network, runtime, waiting: Arc::default() }
    }

    /// Returns the reason why a bus or a session is not open yet.
    #[must_use]
    pub fn waiting_reason(&self) -> Option<Box<str>> {
        self.waiting.lock().ok()?.clone()
    }

    /// Whether no other node can use the log.
    fn is_alone() -> bool {
        std::any::TypeId::of::<L>() == std::any::TypeId::of::<LocalLog>()
    }

    /// Connects a directory to the log and the other nodes.
    fn link(&self, disk: &Arc<dyn Disk>) -> Result<link::Link<L, N>, ClusterOpenError> {
        if Self::is_alone() {
            check_no_node(&**disk).map_err(error::refused)?;
        }
        let seat = Seat::open(&self.node, Arc::clone(disk), self.network.address().unwrap_or_default())?;
        let cluster = self.clone();
        self.runtime.run(async move { link::Link::new(&cluster, seat) }).ok_or(ClusterOpenError::Closed)
    }

    /// Opens the session in this directory, or creates it. All nodes must pass the setup of the first one.
    ///
    /// Blocks until the log answers. If the log was lost or restored, that takes until all nodes run, and a new node
    /// needs a running one. Up to `settings.unanswered_max` commands of this node wait for answers,
    /// but never more than 10,000.
    ///
    /// # Errors
    /// Returns a [`ClusterOpenError`] if the session cannot be opened, has another setup, or does not belong to
    /// the log.
    pub fn session<E: Engine + Send + 'static>(
        &self,
        directory: &Directory,
        setup: &[u8],
        settings: SessionSettings,
    ) -> Result<ReplicatedSession<E>, ClusterOpenError> {
        session::open(self, directory, setup, settings)
            .inspect_err(|error| self.note_refusal(&**directory.disk(), error))
    }
}
