//! A long run of a server with many clients. Some clients stop reading, lose their connection or restart.
//! Every client gets every event, or a gap that covers it. The server's memory must not grow.
//!
//! `tests/deep/run.sh soak` takes half an hour with 50 clients.

use std::fs;
use std::io::{BufRead, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;
use strandline_testkit::{PATIENCE, wait_until};

use crate::program::{Place, Running, program};

/// How a client reports what it has processed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Acknowledges with requests.
    Explicit,
    /// Acknowledges with `Last-Event-ID` when it reconnects.
    Auto,
    /// Keeps its position itself, without a subscription.
    Plain,
}

/// A client that knows which events it has processed, and counts what it received.
struct Client {
    kind: Kind,
    name: String,
    listen: String,
    random: u64,
    /// The last event that was processed, or covered by a gap.
    processed: u64,
    /// The `Last-Event-ID` that the client sends when it reconnects. `None` if the client relies on the
    /// position that the server has stored.
    last_id: Option<u64>,
    counts: Counts,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    events: u64,
    repeated: u64,
    gaps: u64,
    missed: u64,
    connects: u64,
}

/// A message of a stream.
#[derive(Default)]
struct Message {
    id: Option<u64>,
    event: String,
    data: String,
}

impl Client {
    fn new(number: u64, listen: &str) -> Self {
        let kind = [Kind::Explicit, Kind::Auto, Kind::Plain][usize::try_from(number % 3).unwrap()];
        let (name, listen) = (format!("client-{number}"), listen.to_string());
        let random = number.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        Self { kind, name, listen, random, processed: 0, last_id: Some(0), counts: Counts::default() }
    }

    /// Returns a random number below `end`.
    fn below(&mut self, end: u64) -> u64 {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        self.random % end
    }

    /// Processes events until the one numbered `end`. Adds itself to `started` at its first event.
    fn run(mut self, started: &AtomicU64, end: &AtomicU64) -> Counts {
        let is_done = |client: &Self| client.processed >= end.load(Ordering::SeqCst);
        while !is_done(&self) {
            self.counts.connects += 1;
            let Some(mut stream) = self.connect() else {
                thread::sleep(Duration::from_millis(100));
                continue;
            };
            let (mut connection, mut left) = (None, 1 + self.below(5_000));
            while left > 0 && !is_done(&self) {
                left -= 1;
                let Some(message) = next_message(&mut stream) else { break };
                let had_none = self.counts.events == 0;
                self.take(&message, &mut connection);
                started.fetch_add(u64::from(had_none && self.counts.events > 0), Ordering::SeqCst);
                if self.below(3_000) == 0 {
                    // The client stops reading for a while.
                    thread::sleep(Duration::from_millis(self.below(8_000)));
                }
            }
            // After a simulated restart, the client continues at the position that the server has stored.
            if self.kind != Kind::Plain && self.below(4) == 0 {
                self.last_id = None;
            }
        }
        self.counts
    }

    fn connect(&mut self) -> Option<BufReader<TcpStream>> {
        let query = match self.kind {
            Kind::Explicit => format!("?subscription={}", self.name),
            Kind::Auto => format!("?subscription={}&ack=auto", self.name),
            Kind::Plain => String::new(),
        };
        // A client with explicit acknowledgements sends a start position only once.
        let id = self.last_id.filter(|id| self.kind != Kind::Explicit || *id == 0);
        let header = id.map(|id| format!("Last-Event-ID: {id}\r\n")).unwrap_or_default();
        let mut stream = TcpStream::connect(&self.listen).ok()?;
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        write!(stream, "GET /v1/events{query} HTTP/1.0\r\nHost: localhost\r\n{header}\r\n").ok()?;
        let mut stream = BufReader::new(stream);
        let mut line = String::new();
        stream.read_line(&mut line).ok()?;
        while line.trim() != "" {
            line.clear();
            stream.read_line(&mut line).ok()?;
        }
        if self.kind == Kind::Explicit {
            self.last_id = None;
        }
        Some(stream)
    }

    fn take(&mut self, message: &Message, connection: &mut Option<u64>) {
        let data = || serde_json::from_str::<Value>(&message.data).unwrap();
        let number = |name: &str| data()[name].as_u64().unwrap();
        match &*message.event {
            "strandline.subscribed" => *connection = Some(number("connection")),
            "strandline.awaiting_ack" => self.acknowledge(*connection, number("sequence")),
            "strandline.gap" => {
                let (from, to) = (number("from"), number("to"));
                assert!(
                    from <= self.processed + 1,
                    "{}: events between {} and {from} are missing",
                    self.name,
                    self.processed
                );
                self.counts.gaps += 1;
                self.counts.missed += (to + 1).saturating_sub(from.max(self.processed + 1));
                self.process(to, *connection);
                self.acknowledge(*connection, to);
            }
            event if event.starts_with("strandline.") => {}
            _ => {
                let Some(sequence) = message.id else { return };
                let next = self.processed + 1;
                assert!(sequence <= next, "{} got {sequence} in place of {next}", self.name);
                self.counts.events += 1;
                self.counts.repeated += u64::from(sequence < next);
                self.process(sequence, *connection);
            }
        }
    }

    fn process(&mut self, sequence: u64, connection: Option<u64>) {
        self.processed = self.processed.max(sequence);
        if self.kind != Kind::Explicit {
            self.last_id = Some(sequence);
        } else if sequence.is_multiple_of(100) {
            self.acknowledge(connection, sequence);
        }
    }

    /// Acknowledges an event. Ignores a refusal, for example after a takeover, because the server then
    /// delivers the events again.
    fn acknowledge(&self, connection: Option<u64>, sequence: u64) {
        let Some(connection) = connection.filter(|_| self.kind == Kind::Explicit) else { return };
        let body = format!("{{\"sequence\":{sequence},\"connection\":{connection}}}");
        let path = format!("/v1/subscriptions/{}/ack", self.name);
        let _ = post(&self.listen, &path, &body);
    }
}

fn next_message(stream: &mut BufReader<TcpStream>) -> Option<Message> {
    let (mut message, mut line) = (Message::default(), String::new());
    loop {
        line.clear();
        if stream.read_line(&mut line).ok()? == 0 || !line.ends_with('\n') {
            return None;
        }
        match line.trim_end().split_once(": ") {
            Some(("id", id)) => message.id = id.parse().ok(),
            Some(("event", event)) => message.event = event.to_string(),
            Some(("data", data)) => message.data.push_str(data),
            None if line == "\n" && !message.event.is_empty() => return Some(message),
            _ => {}
        }
    }
}

fn post(listen: &str, path: &str, body: &str) -> std::io::Result<String> {
    let mut stream = TcpStream::connect(listen)?;
    let head = format!("POST {path} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json\r\n");
    write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    Ok(answer)
}

/// Returns the current memory of the server, in KiB.
fn memory_kib(server: &Running) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.id())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse().unwrap()
}

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().unwrap())
}

#[test]
fn many_clients_miss_no_event_and_the_memory_of_the_server_stays_constant() {
    let seconds = setting("STRANDLINE_SOAK_SECONDS", 4);
    let place = Place::new();
    let flags = ["--listen", "127.0.0.1:0", "--max-size", "16MiB"];
    let server = Running::start(program("serve").arg(&place.journal).args(flags));
    let listen = server.line().strip_prefix("listening on http://").unwrap().to_string();
    let (started, end) = (AtomicU64::new(0), AtomicU64::new(u64::MAX));
    let counts = thread::scope(|scope| {
        let clients: Vec<_> = (0..setting("STRANDLINE_SOAK_CLIENTS", 6))
            .map(|number| Client::new(number, &listen))
            .map(|client| scope.spawn(|| client.run(&started, &end)))
            .collect();
        // A client that connected only after more events could get nothing but gaps.
        let mut last = publish(&listen, 0);
        wait_until("every client has an event", || started.load(Ordering::SeqCst) == clients.len() as u64);
        let (begun, mut memory) = (Instant::now(), Vec::new());
        while begun.elapsed() < Duration::from_secs(seconds) {
            last = publish(&listen, last);
            // Only Linux has /proc.
            memory.extend(cfg!(target_os = "linux").then(|| memory_kib(&server)));
            // Time for the clients to catch up.
            thread::sleep(Duration::from_millis(500));
        }
        end.store(last, Ordering::SeqCst);
        // Wakes the clients that have processed everything, so that they see the end.
        publish(&listen, last);
        report_memory(&memory, seconds);
        println!("{last} events in {seconds} s");
        clients.into_iter().map(|client| client.join().unwrap()).collect::<Vec<_>>()
    });
    for counts in counts {
        println!("{counts:?}");
        assert!(counts.events > 0);
    }
}

/// Publishes 500 events, and returns the number of the newest one. `last`, the number of the newest earlier
/// event, makes their IDs unique.
fn publish(listen: &str, last: u64) -> u64 {
    let text = "x".repeat(200);
    let event = |n| {
        format!(
            r#"{{"specversion":"1.0","id":"{last}-{n}","source":"/users/{n}","type":"t","data":{{"n":{n},"text":"{text}"}}}}"#
        )
    };
    let body = format!("[{}]", (0..500).map(event).collect::<Vec<_>>().join(","));
    let mut stream = TcpStream::connect(listen).unwrap();
    let head =
        "POST /v1/events HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/cloudevents-batch+json\r\n";
    write!(stream, "{head}Content-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let document: Value = serde_json::from_str(answer.split("\r\n\r\n").nth(1).unwrap()).unwrap();
    document["sequences"].as_array().unwrap().last().unwrap().as_u64().unwrap()
}

/// Prints how much memory the server had, and compares the end of a long run with its middle.
fn report_memory(memory: &[u64], seconds: u64) {
    if memory.is_empty() {
        return println!("the memory of the server is measured only on Linux");
    }
    let peak = |part: &[u64]| part.iter().max().copied().unwrap_or_default();
    let parts: Vec<_> = memory.chunks(memory.len().div_ceil(6)).map(peak).collect();
    println!("memory of the server in each sixth of the time, KiB: {parts:?}");
    if seconds >= 300 {
        let (middle, end) = (peak(&parts[1..4]), peak(&parts[4..]));
        assert!(end < middle + middle / 4, "the memory grew from {middle} KiB to {end} KiB");
    }
}
