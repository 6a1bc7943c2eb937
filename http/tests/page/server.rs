//! A server for each test, with its bus in a temporary directory.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;

use axum::Router;
use strandline::bus::{BusSettings, EventBus};
use strandline::disk::{DiskLayer, DiskSpace, StdDisk};
use strandline::{Directory, Disk, EventDraft};
use strandline_http::{ConnectionLimits, Guard, Server, ServerSettings};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// A disk whose free space does not depend on the machine.
struct HalfFull(StdDisk);

impl DiskLayer for HalfFull {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn disk_space(&self) -> Option<DiskSpace> {
        Some(DiskSpace { free_bytes: 5 << 30, size_bytes: 10 << 30 })
    }
}

pub(crate) struct Running {
    root: Arc<TempDir>,
    /// Kept open, so that the restarted server gets the same address.
    listener: TcpListener,
    runtime: Runtime,
    server: Arc<Server>,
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
        Self::with_routes(settings, guard, |server| (server.router(), server))
    }

    /// Starts a server whose routes the test can change.
    pub(crate) fn with_routes(
        settings: BusSettings,
        guard: Guard,
        routes: impl FnOnce(Server) -> (Router, Server),
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        Self::begin(Arc::new(TempDir::new().unwrap()), listener, settings, guard, routes)
    }

    fn begin(
        root: Arc<TempDir>,
        listener: TcpListener,
        settings: BusSettings,
        guard: Guard,
        routes: impl FnOnce(Server) -> (Router, Server),
    ) -> Self {
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let directory = Directory::open_through(root.path(), HalfFull).unwrap();
        let (bus, _) = EventBus::open_with(&directory, settings).unwrap();
        let settings = ServerSettings { guard, ..ServerSettings::default() };
        let (router, server) = routes(runtime.block_on(Server::new(bus.clone(), settings)).unwrap());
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
        Self { root, listener, runtime, server, bus, address, end, served }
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
    /// Replaces the directory with an empty one.
    pub(crate) fn emptied(self) -> Self {
        Self { root: Arc::new(TempDir::new().unwrap()), ..self }
    }

    /// Starts another server with the same directory and address.
    pub(crate) fn begin_again(self) -> Running {
        Running::begin(self.root, self.listener, chosen_limit(), Guard::default(), |server| {
            (server.router(), server)
        })
    }
}

/// Returns about the default limits. A caller has chosen these, so the bus accepts tags and conditions.
pub(crate) fn chosen_limit() -> BusSettings {
    let mut settings = BusSettings::default();
    settings.bus.retention.compact_above -= 1;
    settings
}
