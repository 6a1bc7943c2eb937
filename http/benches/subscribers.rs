//! Measures a bus server with many subscribers: the memory for each one, the delivery to 1,000 subscribers,
//! and the effect of 100 subscribers on publishers.
//!
//! ```sh
//! cargo bench -p strandline-http
//! ```
#![allow(clippy::unwrap_used, reason = "a benchmark stops at an error")]

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::{Duration, Instant};

use strandline::Directory;
use strandline::bus::{BusSettings, EventBus};
use strandline_http::{ConnectionLimits, Server, ServerSettings};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{MissedTickBehavior, interval, sleep};

/// The number of publishers. Each has one event in flight.
const PUBLISHERS: u64 = 8;
const ROUNDS: usize = 5;

/// The data of an event is the time from this start to its publish, in microseconds.
static START: LazyLock<Instant> = LazyLock::new(Instant::now);
/// The times from a publish to a delivery, for one subscriber in twenty.
static DELAYS: Mutex<Vec<Duration>> = Mutex::new(Vec::new());

fn main() {
    LazyLock::force(&START);
    let mut arguments = std::env::args().skip(1).filter(|argument| argument != "--bench");
    match arguments.next().as_deref() {
        Some("--server") => serve(),
        _ => runtime().block_on(measure()),
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap()
}

/// Runs the server. It has its own process, so that its memory can be measured separately.
fn serve() {
    let root = tempfile::tempdir().unwrap();
    let (bus, _) =
        EventBus::open_with(&Directory::open(root.path()).unwrap(), BusSettings::default()).unwrap();
    runtime().block_on(async {
        let server = Server::new(bus.clone(), ServerSettings::default()).await.unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        println!("{}", listener.local_addr().unwrap());
        let end = tokio::task::spawn_blocking(|| std::io::stdin().read_line(&mut String::new()));
        server.serve(listener, ConnectionLimits::default(), async { _ = end.await }).await.unwrap();
    });
    bus.close().unwrap();
}

struct Served {
    process: Child,
    address: SocketAddr,
}

impl Served {
    fn start() -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .arg("--server")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(process.stdout.take().unwrap()).read_line(&mut line).unwrap();
        Self { process, address: line.trim().parse().unwrap() }
    }

    /// Returns the resident memory of the server in bytes. Needs /proc of Linux.
    fn memory(&self) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
    }

    fn end(mut self) {
        writeln!(self.process.stdin.take().unwrap(), "end").unwrap();
        assert!(self.process.wait().unwrap().success());
    }
}

/// Subscribes and counts the events. Panics if one is missing.
async fn subscribe(address: SocketAddr, number: u32, received: Arc<AtomicU64>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();
    let (mut buffer, mut text, mut last) = (vec![0; 4_096], String::new(), None);
    loop {
        let read = stream.read(&mut buffer).await.unwrap_or(0);
        if read == 0 {
            return;
        }
        text.push_str(std::str::from_utf8(&buffer[..read]).unwrap());
        let whole = text.rfind('\n').map_or(0, |end| end + 1);
        for id in text[..whole].lines().filter_map(|line| line.strip_prefix("id: ")) {
            let id: u64 = id.parse().unwrap();
            assert!(last.is_none_or(|last| id == last + 1), "event {id} follows {last:?}");
            last = Some(id);
            received.fetch_add(1, Ordering::Relaxed);
        }
        if number.is_multiple_of(20) {
            let sent =
                text[..whole].split(r#""data":""#).skip(1).filter_map(|data| data.get(..100)?.parse().ok());
            DELAYS.lock().unwrap().extend(sent.map(|sent| START.elapsed() - Duration::from_micros(sent)));
        }
        text.drain(..whole);
    }
}

/// Publishes events at a constant rate. Returns their latencies, sorted.
async fn publish(address: SocketAddr, events: u64, per_second: u64, run: &str) -> Vec<Duration> {
    let tasks: Vec<_> = (0..PUBLISHERS)
        .map(|publisher| {
            let run = run.to_string();
            tokio::spawn(async move {
                let mut stream = TcpStream::connect(address).await.unwrap();
                stream.set_nodelay(true).unwrap();
                let mut ticks = interval(Duration::from_nanos(1_000_000_000 * PUBLISHERS / per_second));
                ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
                let mut latencies = Vec::new();
                let mut answer = vec![0; 1_024];
                for n in 0..events / PUBLISHERS {
                    let due = ticks.tick().await;
                    let body = format!(
                        r#"{{"specversion":"1.0","id":"{run}-{publisher}-{n}","source":"/bench","type":"t","data":"{:0100}"}}"#,
                        (due.into_std() - *START).as_micros()
                    );
                    let request = format!(
                        "POST /v1/events HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/cloudevents+json\r\nContent-Length: {}\r\n\r\n{body}",
                        body.len()
                    );
                    stream.write_all(request.as_bytes()).await.unwrap();
                    let read = stream.read(&mut answer).await.unwrap();
                    assert!(answer[..read].starts_with(b"HTTP/1.1 201"), "{:?}", &answer[..read]);
                    // Measure from the scheduled time, so that the delay of a slow publisher counts too.
                    latencies.push(due.elapsed());
                }
                latencies
            })
        })
        .collect();
    let mut latencies = Vec::new();
    for task in tasks {
        latencies.extend(task.await.unwrap());
    }
    latencies.sort_unstable();
    latencies
}

fn percentile(sorted: &[Duration], per_mille: usize) -> f64 {
    sorted[(sorted.len() * per_mille / 1_000).min(sorted.len() - 1)].as_secs_f64() * 1e3
}

/// Waits until the subscribers have received `wanted` events in total. Returns the time that this took.
async fn received(received: &AtomicU64, wanted: u64) -> Duration {
    let begun = Instant::now();
    while received.load(Ordering::Relaxed) < wanted {
        assert!(
            begun.elapsed() < Duration::from_secs(60),
            "only {} of {wanted} events arrived within 60 s",
            received.load(Ordering::Relaxed)
        );
        sleep(Duration::from_millis(5)).await;
    }
    begun.elapsed()
}

async fn measure() {
    let server = Served::start();
    let count = Arc::new(AtomicU64::new(0));
    publish(server.address, 800, 2_000, "warm").await;
    let before = server.memory();
    for number in 0..1_000 {
        tokio::spawn(subscribe(server.address, number, Arc::clone(&count)));
    }
    sleep(Duration::from_secs(3)).await;
    let each = (server.memory().saturating_sub(before)) as f64 / 1_000.0 / 1_024.0;
    println!("H1 memory for each of 1,000 idle subscribers: {each:.1} KiB (aim 32)");
    let latencies = publish(server.address, 2_000, 200, "many").await;
    let late = received(&count, 2_000 * 1_000).await;
    println!(
        "H2 1,000 subscribers, 200 events/s: all 2,000,000 delivered in order, the last {:.0} ms after the last answer; a publish takes {:.2} ms (median), {:.2} ms (p99), and a delivery {:.1} ms (p99)",
        late.as_secs_f64() * 1e3,
        percentile(&latencies, 500),
        percentile(&latencies, 990),
        take_delay()
    );
    server.end();

    let mut rounds = Vec::new();
    for _ in 0..ROUNDS {
        rounds.push(compare().await);
    }
    let [alone, with_subscribers, ratio, delay] = std::array::from_fn(|column| {
        rounds.sort_by(|one, other| one[column].total_cmp(&other[column]));
        let [least, median, most] = [0, ROUNDS / 2, ROUNDS - 1].map(|at| rounds[at][column]);
        format!("{median:.1} ({least:.1} to {most:.1})")
    });
    println!(
        "H3 2,000 events/s: p99 of a publish {alone} ms without subscribers, {with_subscribers} ms with 100: {ratio} times (aim 3); p99 of a delivery {delay} ms"
    );
}

/// Returns the p99 of the deliveries since the last call.
fn take_delay() -> f64 {
    let mut delays = std::mem::take(&mut *DELAYS.lock().unwrap());
    delays.sort_unstable();
    percentile(&delays, 990)
}

/// Returns the p99 of a publish without and with subscribers, their ratio, and the p99 of a delivery.
async fn compare() -> [f64; 4] {
    let server = Served::start();
    publish(server.address, 800, 2_000, "warm").await;
    let count = Arc::new(AtomicU64::new(0));
    let alone = publish(server.address, 10_000, 2_000, "alone").await;
    for number in 0..100 {
        tokio::spawn(subscribe(server.address, number, Arc::clone(&count)));
    }
    sleep(Duration::from_secs(1)).await;
    let with_subscribers = publish(server.address, 10_000, 2_000, "with").await;
    received(&count, 10_000 * 100).await;
    let [alone, with_subscribers] = [alone, with_subscribers].map(|latencies| percentile(&latencies, 990));
    server.end();
    [alone, with_subscribers, with_subscribers / alone, take_delay()]
}
