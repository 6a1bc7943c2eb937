//! A server for each test, and a client that sends requests byte for byte.

use std::future::Future;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use serde_json::Value;
use strandline::bus::{BusSettings, EventBus};
use strandline::disk::StdDisk;
use strandline::{Config, Directory, Disk};
use strandline_http::client::{Client, ClientError};
use strandline_http::{Backend, BusStopped, ConnectionLimits, Server, ServerSettings};
use strandline_testkit::{PATIENCE, ReservedPort};
use tempfile::TempDir;
use tokio::io::AsyncBufReadExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Builder;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::timeout;

pub(crate) const STREAM_HEADERS: [&str; 2] =
    ["content-type: text/event-stream; charset=utf-8", "cache-control: no-store, no-transform"];

const SECRET: &str = "0123456789-secret";
/// The header that has the role `admin` on a server without tokens.
pub(crate) const ADMIN: &str = "Authorization: Bearer 0123456789-secret";

/// A running server, with its bus in a temporary directory.
pub(crate) struct Running {
    pub(crate) root: Arc<TempDir>,
    pub(crate) bus: EventBus,
    pub(crate) server: Arc<Server>,
    pub(crate) address: SocketAddr,
    /// No other test gets the address after this server has ended.
    _port: ReservedPort,
    end: Option<oneshot::Sender<()>>,
    served: JoinHandle<Result<(), BusStopped>>,
}

/// Returns about the default limits. A caller has chosen these, so the bus accepts tags and conditions.
pub(crate) fn chosen_limit() -> BusSettings {
    let mut settings = BusSettings::default();
    settings.bus.retention.compact_above -= 1;
    settings
}

/// Runs a test with a server that has default settings, and a [stopped clock](with_stopped_clock).
pub(crate) fn with_server<T: Future<Output = ()>>(test: impl FnOnce(Running) -> T) {
    with(ServerSettings::default(), ConnectionLimits::default(), test);
}

pub(crate) fn with<T: Future<Output = ()>>(
    settings: ServerSettings,
    limits: ConnectionLimits,
    test: impl FnOnce(Running) -> T,
) {
    with_disk(settings, limits, |disk| disk, test);
}

/// Like [`with`], but with a layer between the bus and the disk.
pub(crate) fn with_disk<D: Disk, T: Future<Output = ()>>(
    settings: ServerSettings,
    limits: ConnectionLimits,
    layer: impl FnOnce(StdDisk) -> D,
    test: impl FnOnce(Running) -> T,
) {
    with_stopped_clock(async { test(Running::begin(new_root(), settings, limits, layer).await).await });
}

/// Like [`with_server`], but with two threads and the real clock, so that requests race.
pub(crate) fn with_threads<T: Future<Output = ()>>(test: impl FnOnce(Running) -> T) {
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { test(Running::patient(new_root()).await).await });
    runtime.shutdown_timeout(PATIENCE);
}

/// Runs a test in which no timer of a server or a client expires, except in [`while_time_passes`].
pub(crate) fn with_stopped_clock(test: impl Future<Output = ()>) {
    let runtime = Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    // Without a blocking task, a paused clock would jump ahead whenever the test waits for a socket or the disk.
    let (_running, ended) = mpsc::channel::<()>();
    runtime.spawn_blocking(move || ended.recv_timeout(PATIENCE));
    runtime.block_on(test);
}

/// Advances a stopped clock in small steps until `future` completes.
pub(crate) async fn while_time_passes<T>(future: impl Future<Output = T>) -> T {
    let passes = async {
        loop {
            pause().await;
            tokio::time::advance(Duration::from_millis(100)).await;
        }
    };
    tokio::select! { biased; result = future => result, never = passes => never }
}

/// Works like [`strandline_testkit::wait_until`], but lets other tasks run.
pub(crate) async fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let start = Instant::now();
    while !condition() {
        assert!(start.elapsed() < PATIENCE, "waited in vain until {what}");
        pause().await;
    }
}

/// Sends a request again while the client stops waiting for its answer. Repeating it must be harmless.
pub(crate) async fn answered<T, F>(request: impl Fn() -> F) -> Result<T, ClientError>
where
    F: Future<Output = Result<T, ClientError>>,
{
    let start = Instant::now();
    loop {
        match request().await {
            Err(ClientError::Connection(error))
                if error.kind() == ErrorKind::TimedOut && start.elapsed() < PATIENCE => {}
            result => return result,
        }
    }
}

/// Waits for a moment, even if the clock is stopped.
pub(crate) async fn pause() {
    spawn_blocking(|| std::thread::sleep(Duration::from_millis(1))).await.unwrap();
}

fn new_root() -> Arc<TempDir> {
    Arc::new(TempDir::new().unwrap())
}

impl Running {
    /// Ends the server and its bus, and starts new ones in the same directory.
    pub(crate) async fn restart(self) -> Self {
        self.restart_after(|_| {}).await
    }

    /// Like [`restart`](Self::restart), but changes the directory in between.
    pub(crate) async fn restart_after(self, change: impl FnOnce(&Path)) -> Self {
        let root = Arc::clone(&self.root);
        self.end().await;
        change(root.path());
        Self::patient(root).await
    }

    /// Starts a server that waits for slow clients.
    async fn patient(root: Arc<TempDir>) -> Self {
        let settings = ServerSettings { body_timeout: PATIENCE, ..ServerSettings::default() };
        let limits =
            ConnectionLimits { head_timeout: PATIENCE, write_timeout: PATIENCE, ..Default::default() };
        Self::begin(root, settings, limits, |disk| disk).await
    }

    async fn begin<D: Disk>(
        root: Arc<TempDir>,
        settings: ServerSettings,
        limits: ConnectionLimits,
        layer: impl FnOnce(StdDisk) -> D,
    ) -> Self {
        let directory = Directory::open_through(root.path(), layer).unwrap();
        // Zeros would be written in the background, so the size of the directory could change at any time.
        let events = Config { preallocate_bytes: 0, ..Config::default() };
        let bus_settings = BusSettings { events, ..chosen_limit() };
        let (bus, report) = EventBus::open_with(&directory, bus_settings).unwrap();
        Self::serve(root, bus, ServerSettings { opened: Some(report), ..settings }, limits).await
    }

    /// Starts a server that keeps all events, as a store needs, on a layer over its disk.
    pub(crate) async fn store_on<D: Disk>(
        settings: ServerSettings,
        layer: impl FnOnce(StdDisk) -> D,
    ) -> Self {
        let root = new_root();
        let directory = Directory::open_through(root.path(), layer).unwrap();
        let (bus, _) = EventBus::open_with(&directory, BusSettings::keep_all()).unwrap();
        Self::serve(root, bus, settings, ConnectionLimits::default()).await
    }

    /// Starts a server on a bus with other settings. A restart keeps its limits.
    pub(crate) async fn with_bus(bus_settings: BusSettings, settings: ServerSettings) -> Self {
        let root = new_root();
        let (bus, _) = EventBus::open_with(&Directory::open(root.path()).unwrap(), bus_settings).unwrap();
        Self::serve(root, bus, settings, ConnectionLimits::default()).await
    }

    async fn serve(
        root: Arc<TempDir>,
        bus: EventBus,
        settings: ServerSettings,
        limits: ConnectionLimits,
    ) -> Self {
        let server = Server::new(bus.clone(), settings).await.unwrap();
        Self::run(root, bus, server, limits).await
    }

    /// Starts a server on a backend of another program.
    pub(crate) async fn on<B: Backend>(wrap: impl FnOnce(EventBus) -> B) -> Self {
        let root = new_root();
        let (bus, _) = EventBus::open_with(&Directory::open(root.path()).unwrap(), chosen_limit()).unwrap();
        let server = Server::on(wrap(bus.clone()), ServerSettings::default()).await.unwrap();
        Self::run(root, bus, server, ConnectionLimits::default()).await
    }

    async fn run(root: Arc<TempDir>, bus: EventBus, server: Server, limits: ConnectionLimits) -> Self {
        server.set_admin_secret(SECRET).unwrap();
        let server = Arc::new(server);
        let port = ReservedPort::take();
        let address = port.address();
        let listener = TcpListener::bind(address).await.unwrap();
        let (end, ended) = oneshot::channel::<()>();
        let serving = Arc::clone(&server);
        let served =
            tokio::spawn(async move { serving.serve(listener, limits, async { _ = ended.await }).await });
        Self { root, bus, server, address, _port: port, end: Some(end), served }
    }

    /// Ends the server, then its bus.
    pub(crate) async fn end(mut self) {
        _ = self.end.take().unwrap().send(());
        timeout(PATIENCE, &mut self.served).await.unwrap().unwrap().unwrap();
        let bus = self.bus;
        spawn_blocking(move || bus.close().unwrap()).await.unwrap();
    }

    /// Waits until the server ends by itself. Returns the reason.
    pub(crate) async fn stopped(&mut self) -> BusStopped {
        while_time_passes(timeout(PATIENCE, &mut self.served)).await.unwrap().unwrap().unwrap_err()
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(&format!("http://{}", self.address)).unwrap()
    }

    /// Returns a client that knows the secret.
    pub(crate) fn admin(&self) -> Client {
        self.client().with_token(SECRET)
    }

    /// Opens a connection without sending anything.
    pub(crate) async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Sends bytes, and reads until the server closes the connection.
    pub(crate) async fn raw(&self, request: impl AsRef<[u8]>) -> Answer {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        // The server may have answered without reading the whole request.
        _ = stream.write_all(request.as_ref()).await;
        Answer::read(BufReader::new(stream)).await
    }

    /// Sends a request with a body to `localhost`.
    pub(crate) async fn send(&self, method: &str, path: &str, headers: &[&str], body: &[u8]) -> Answer {
        let mut request = format!("{method} {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n");
        for header in headers {
            request.push_str(header);
            request.push_str("\r\n");
        }
        request.push_str(&format!("Content-Length: {}\r\n\r\n", body.len()));
        self.raw([request.as_bytes(), body].concat()).await
    }

    pub(crate) async fn get(&self, path: &str) -> Answer {
        self.send("GET", path, &[], b"").await
    }

    /// Publishes a CloudEvent.
    pub(crate) async fn publish(&self, event: &str) -> Answer {
        let structured = ["Content-Type: application/cloudevents+json"];
        self.send("POST", "/v1/events", &structured, event.as_bytes()).await
    }

    /// Acknowledges an event on the connection of a stream.
    pub(crate) async fn acknowledge(&self, name: &str, sequence: u64, stream: &Frames) -> Answer {
        let body = serde_json::json!({ "sequence": sequence, "connection": stream.connection }).to_string();
        self.send("POST", &format!("/v1/subscriptions/{name}/ack"), &[], body.as_bytes()).await
    }

    /// Opens a stream of events.
    pub(crate) async fn stream(&self, query: &str, headers: &[&str]) -> Frames {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        let headers: String = headers.iter().map(|header| format!("{header}\r\n")).collect();
        let request = format!("GET /v1/events{query} HTTP/1.1\r\nHost: localhost\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut frames = Frames { stream: BufReader::new(stream), text: Vec::new(), connection: 0 };
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(frames.stream.read_line(&mut head).await.unwrap() > 0, "{head}");
        }
        assert!(head.starts_with("HTTP/1.1 200 OK"), "{head}");
        assert!(STREAM_HEADERS.iter().all(|header| head.contains(header)), "{head}");
        assert_eq!(frames.next().await.as_deref(), Some("retry: 1000"));
        if !query.contains("last_sequence")
            && !query.contains("subscription")
            && !query.contains("lastEventId")
            && !headers.contains("Last-Event-ID")
        {
            let last = self.bus.events().durable_end().previous().get();
            let live =
                (Some(last), "strandline.live".to_string(), serde_json::json!({"last_sequence": last}));
            assert_eq!(frames.event().await, live);
        }
        if query.contains("subscription") {
            let (id, kind, data) = frames.event().await;
            assert_eq!((id, &*kind), (None, "strandline.subscribed"));
            frames.connection = data["connection"].as_u64().unwrap();
        }
        frames
    }
}

/// An answer of the server.
#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Answer {
    pub(crate) async fn read(mut stream: BufReader<TcpStream>) -> Self {
        let mut all = Vec::new();
        timeout(PATIENCE, stream.read_to_end(&mut all)).await.unwrap().unwrap();
        let all = String::from_utf8(all).unwrap();
        let (head, body) = all.split_once("\r\n\r\n").unwrap_or((&all, ""));
        let status = head.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        Self { status, head: head.to_ascii_lowercase(), body: body.to_string() }
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.body).unwrap_or_else(|error| panic!("{error}: {self:?}"))
    }

    /// Checks that the answer has this status, and that its detail contains `words`.
    pub(crate) fn refuses(&self, status: u16, words: &str) {
        assert_eq!(self.status, status, "{self:?}");
        let detail = self.json()["detail"].as_str().unwrap().to_string();
        assert!(detail.contains(words), "{words:?} is not in {detail:?}");
        assert_eq!(self.json()["status"], status);
    }
}

/// Reads a stream of server-sent events.
pub(crate) struct Frames {
    stream: BufReader<TcpStream>,
    /// Received bytes that are not part of a returned message yet.
    text: Vec<u8>,
    /// The number of the connection, if the subscription is durable.
    pub(crate) connection: u64,
}

impl Frames {
    /// Closes the connection, as a client does when it ends.
    pub(crate) async fn close(&mut self) {
        self.stream.shutdown().await.unwrap();
    }

    /// Returns the next message without its empty line, or `None` at the end. Messages can span several HTTP
    /// chunks. Skips heartbeats.
    pub(crate) async fn next(&mut self) -> Option<String> {
        loop {
            if let Some(end) = self.text.windows(2).position(|two| two == b"\n\n") {
                let frame: Vec<u8> = self.text.drain(..end + 2).collect();
                if frame != b":\n\n" {
                    return Some(String::from_utf8(frame).unwrap().trim_end().to_string());
                }
            } else {
                timeout(PATIENCE, self.read_chunk()).await.unwrap()?;
            }
        }
    }

    async fn read_chunk(&mut self) -> Option<()> {
        let mut size = String::new();
        self.stream.read_line(&mut size).await.ok()?;
        let size = usize::from_str_radix(size.trim_end(), 16).ok().filter(|size| *size > 0)?;
        let mut chunk = vec![0; size + 2];
        self.stream.read_exact(&mut chunk).await.ok()?;
        self.text.extend_from_slice(&chunk[..size]);
        Some(())
    }

    /// Returns the id, the type and the data of the next message.
    pub(crate) async fn event(&mut self) -> (Option<u64>, String, Value) {
        let frame = self.next().await.expect("the stream ended");
        let field = |name: &str| {
            let lines = frame.lines().filter_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
            lines.collect::<Vec<_>>().join("\n")
        };
        let data = serde_json::from_str(&field("data")).unwrap_or_else(|error| panic!("{error}: {frame}"));
        (field("id").parse().ok(), field("event"), data)
    }
}
