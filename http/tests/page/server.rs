//! A server for each test, with its bus in a temporary directory.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::Router;
use strandline::bus::{BusSettings, EVENT_JOURNAL, EventBus, Filter};
use strandline::disk::{DiskFile, DiskLayer, DiskSpace, StdDisk};
use strandline::tools::ErasePreview;
use strandline::{Config, Directory, Disk, EventDraft, Seq};
use strandline_core::JournalName;
use strandline_core::store::erase::Choice;
use strandline_http::{ConnectionLimits, Guard, Server, ServerSettings};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::node::{Node, SharedHealth};

/// A disk whose free space does not depend on the machine. It is half full until a test fills it.
struct TestDisk {
    below: StdDisk,
    is_full: Arc<AtomicBool>,
}

impl DiskLayer for TestDisk {
    fn below(&self) -> &dyn Disk {
        &self.below
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        // A rollback overwrites its bytes with zeros, which needs no new space.
        if self.is_full.load(Ordering::Relaxed) && data.iter().any(|byte| *byte != 0) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Disk::write_at(&self.below, file, offset, data)
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        let free_bytes = if self.is_full.load(Ordering::Relaxed) { 0 } else { 5 << 30 };
        Some(DiskSpace { free_bytes, size_bytes: 10 << 30 })
    }
}

pub(crate) struct Running {
    root: Arc<TempDir>,
    /// Kept open, so that the restarted server gets the same address.
    listener: TcpListener,
    runtime: Runtime,
    pub(crate) server: Arc<Server>,
    is_full: Arc<AtomicBool>,
    pub(crate) bus: EventBus,
    pub(crate) address: SocketAddr,
    end: oneshot::Sender<()>,
    served: JoinHandle<()>,
}

impl Running {
    pub(crate) fn new() -> Self {
        Self::with(chosen_limit(), Guard::default())
    }

    pub(crate) fn with(settings: BusSettings, guard: Guard) -> Self {
        Self::with_routes(settings, guard, own_routes)
    }

    /// Starts a server whose routes the test can change.
    pub(crate) fn with_routes(
        settings: BusSettings,
        guard: Guard,
        routes: impl FnOnce(Server) -> (Router, Server),
    ) -> Self {
        Self::begin(Ended::new(), settings, guard, None, routes)
    }

    /// Starts a server that takes itself for a node with this health.
    pub(crate) fn node(health: SharedHealth) -> Self {
        Self::begin(Ended::new(), chosen_limit(), Guard::default(), Some(health), own_routes)
    }

    fn begin(
        Ended { root, listener }: Ended,
        settings: BusSettings,
        guard: Guard,
        health: Option<SharedHealth>,
        routes: impl FnOnce(Server) -> (Router, Server),
    ) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let is_full = Arc::new(AtomicBool::new(false));
        let layer = |below| TestDisk { below, is_full: Arc::clone(&is_full) };
        let directory = Directory::open_through(root.path(), layer).unwrap();
        let (bus, _) = EventBus::open_with(&directory, settings).unwrap();
        let settings = ServerSettings { guard, ..ServerSettings::default() };
        let server = match health {
            Some(health) => runtime.block_on(Server::on(Node { bus: bus.clone(), health }, settings)),
            None => runtime.block_on(Server::new(bus.clone(), settings)),
        };
        let (router, server) = routes(server.unwrap());
        let address = listener.local_addr().unwrap();
        let accepts = listener.try_clone().unwrap();
        let (end, ended) = oneshot::channel::<()>();
        let server = Arc::new(server);
        let serving = Arc::clone(&server);
        let served = runtime.spawn(async move {
            let accepts = tokio::net::TcpListener::from_std(accepts).unwrap();
            serving
                .serve_router(router, accepts, ConnectionLimits::default(), async { _ = ended.await })
                .await
                .unwrap();
        });
        Self { root, listener, runtime, server, is_full, bus, address, end, served }
    }

    /// Ends the server, then its bus.
    pub(crate) fn end(self) -> Ended {
        let Self { root, listener, runtime, server, bus, end, served, .. } = self;
        _ = end.send(());
        runtime.block_on(served).unwrap();
        drop(server);
        bus.close().unwrap();
        Ended { root, listener }
    }

    /// Replaces the tokens. Each line has a name, a role and a token.
    pub(crate) fn set_access(&self, lines: &str) {
        self.server.set_access(lines.parse().unwrap());
    }

    pub(crate) fn set_admin_secret(&self, secret: &str) {
        self.server.set_admin_secret(secret).unwrap();
    }

    /// Publishes plain JSON, waits until it is durable and returns its number.
    pub(crate) fn publish(&self, event_type: &str, json: &str) -> u64 {
        let draft = EventDraft::new(event_type, "/test", json.as_bytes());
        self.bus.publish(draft).unwrap().get()
    }

    /// Publishes equal events. Each can be trimmed on its own.
    pub(crate) fn publish_many(&self, count: usize) {
        let draft = EventDraft::new("t", "/test", b"1");
        let tickets: Vec<_> = (0..count).map(|_| self.bus.publish_nowait(draft).unwrap()).collect();
        for ticket in tickets {
            ticket.wait().unwrap();
        }
    }

    pub(crate) fn set_disk_full(&self, is_full: bool) {
        self.is_full.store(is_full, Ordering::Relaxed);
    }

    /// Changes a byte in the payload of an event, which must have at least 200 bytes.
    pub(crate) fn corrupt(&self, number: u64) {
        let events = self.bus.events();
        let seq = Seq::new(number);
        let place = events.view().first_match(&Filter::all(), seq, seq.next()).unwrap();
        let path = self.root.path().join(events.name().segment_file(place.segment));
        let mut bytes = fs::read(&path).unwrap();
        bytes[usize::try_from(place.offset).unwrap() + 200] ^= 1;
        fs::write(path, bytes).unwrap();
    }

    /// Creates a durable subscription, and disconnects again.
    pub(crate) fn subscribe(&self, name: &str) {
        let request = format!(
            "GET /v1/events?subscription={name}&last_sequence=0 HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
        );
        let mut stream = TcpStream::connect(self.address).unwrap();
        stream.write_all(request.as_bytes()).unwrap();
        // The subscription exists as soon as the answer begins.
        let mut first = [0; 12];
        stream.read_exact(&mut first).unwrap();
        assert_eq!(&first, b"HTTP/1.1 200");
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.bus.subscriptions().into_iter().filter_map(|status| status.name.map(String::from)).collect()
    }

    /// Returns the head of an answer in lower case, and its body.
    pub(crate) fn get(&self, path: &str) -> (String, String) {
        let mut stream = TcpStream::connect(self.address).unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.to_ascii_lowercase(), body.to_string())
    }
}

/// The directory and the address of an ended server.
pub(crate) struct Ended {
    root: Arc<TempDir>,
    listener: TcpListener,
}

impl Ended {
    fn new() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self { root: Arc::new(TempDir::new().unwrap()), listener }
    }

    /// Erases the payload of an event, as `strandline erase` does.
    pub(crate) fn erased(self, number: u64) -> Self {
        let directory = Directory::open(self.root.path()).unwrap();
        let choice = Choice::new(Filter::all().into(), [Seq::new(number)]).unwrap();
        let journal = JournalName::parse(EVENT_JOURNAL).unwrap();
        let preview = ErasePreview::search(directory.disk(), &journal, choice).unwrap();
        preview.erase(directory.disk(), &Config::new(number, strandline::timestamp()), |_| None).unwrap();
        self
    }

    /// Replaces the directory with an empty one.
    pub(crate) fn emptied(self) -> Self {
        Self { root: Arc::new(TempDir::new().unwrap()), ..self }
    }

    /// Starts another server with the same directory and address.
    pub(crate) fn begin_again(self) -> Running {
        Running::begin(self, chosen_limit(), Guard::default(), None, own_routes)
    }
}

fn own_routes(server: Server) -> (Router, Server) {
    (server.router(), server)
}

/// Returns about the default limits. A caller has chosen these, so the bus accepts tags and conditions.
pub(crate) fn chosen_limit() -> BusSettings {
    let mut settings = BusSettings::default();
    settings.bus.retention.compact_above -= 1;
    settings
}
