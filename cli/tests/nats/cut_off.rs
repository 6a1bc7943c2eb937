//! A node that has lost NATS refuses the requests of remote stores, while the calls of its own program wait.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};

use strandline::bus::BusSettings;
use strandline_cluster::ReplicatedBus;
use strandline_http::{ConnectionLimits, Server, ServerSettings};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use super::*;

const CUT_OFF: &str = "no NATS server is connected, or the connection is silent";
const APPEND: &str = r#""append": {"id": "9b1f6c0e5d2a4e7f8a3b1c9d0e2f4a6b",
    "events": [{"type": "booked", "source": "/hotel", "text": "1"}]}"#;

#[test]
fn a_node_is_cut_off_while_its_server_restarts() {
    check_outage(|servers| servers.kill(0), |servers| servers.restart(0));
}

#[test]
fn a_node_is_cut_off_while_its_server_is_frozen() {
    check_outage(|servers| signal(servers, "STOP"), |servers| signal(servers, "CONT"));
}

fn check_outage(begin: fn(&mut Servers), end: fn(&mut Servers)) {
    let mut servers = Servers::start_with(need!(Nats), 1, &[]);
    let root = TempDir::new().unwrap();
    let runtime = Runtime::new().unwrap();
    let node = join(&servers, root.path());
    let address = runtime.block_on(listen(node.clone()));
    let readiness = || request(address, "GET /readyz", "");
    wait_until("the node is ready", || readiness().starts_with("200"));
    runtime.block_on(await_label(&servers, &node));

    begin(&mut servers);
    wait_until("the node is cut off", || readiness().contains(CUT_OFF));
    let store = node.store().unwrap();
    let appending = std::thread::spawn(move || store.append(&[OwnedDraft::new("t", "/s", "appended")]));
    let ticket = node.publish(EventDraft::new("t", "/s", b"published")).unwrap();
    for member in [APPEND, r#""fresh": true"#, r#""wait_ms": 60000"#] {
        let answer = ask_store(address, member);
        assert!(answer.starts_with("503") && answer.contains(CUT_OFF), "{answer}");
    }
    let answer = ask_store(address, r#""fresh": false"#);
    assert!(answer.starts_with("200"), "{answer}");

    // If a refusal had waited for its deadline, the ticket would have expired too.
    end(&mut servers);
    assert_eq!(runtime.block_on(ticket), Ok(Seq::new(1)));
    let appended = appending.join().unwrap().unwrap();
    assert_eq!(appended.start, Seq::new(2), "the refused append is not stored");
    wait_until("the node is ready again", || readiness().starts_with("200"));
}

fn join(servers: &Servers, path: &Path) -> ReplicatedBus {
    let settings = NatsSettings { replicas: 1, monitors: servers.monitors(), ..NatsSettings::default() };
    let cluster = connect(&servers.addresses(), connect_options(), ("bus", "a"), settings).unwrap();
    let (bus, _) = EventBus::open_with(&Directory::open(path).unwrap(), BusSettings::keep_all()).unwrap();
    cluster.bus(bus).unwrap()
}

/// Waits until the server has stored the metadata of the node. A single server that is killed meanwhile can lose the stream.
async fn await_label(servers: &Servers, node: &ReplicatedBus) {
    let context = jetstream::new(async_nats::connect(servers.addresses()).await.unwrap());
    let key = strandline_core::cluster::Label::KEY;
    let deadline = Instant::now() + PATIENCE;
    while !context.get_stream("bus").await.unwrap().cached_info().config.metadata.contains_key(key) {
        assert!(Instant::now() < deadline, "the node has not stored the label");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // This append follows the write of the settings.
    strandline_http::Backend::confirm(node, Seq::LAST).await.unwrap();
}

async fn listen(node: ReplicatedBus) -> SocketAddr {
    let server = Server::on(node, ServerSettings::default()).await.unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let never = std::future::pending();
    tokio::spawn(async move { server.serve(listener, ConnectionLimits::default(), never).await });
    address
}

/// Sends a read without matches, and this further member.
fn ask_store(address: SocketAddr, member: &str) -> String {
    let body = format!(r#"{{"reads": [{{"query": [{{"tags": ["room:1"]}}]}}], {member}}}"#);
    request(address, "POST /v1/store", &body)
}

/// Returns the answer from its status on.
fn request(address: SocketAddr, line: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let head = "Host: localhost\r\nConnection: close\r\nContent-Type: application/json";
    write!(stream, "{line} HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer.split_off("HTTP/1.1 ".len())
}

fn signal(servers: &Servers, signal: &str) {
    let line = format!("kill -{signal} {}", servers.process(0).unwrap());
    assert!(Command::new("sh").args(["-c", &line]).status().unwrap().success());
}
