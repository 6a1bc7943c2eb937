//! A subscriber that shares no code with the client of the bus. It writes HTTP/1.1 requests itself, and reads
//! the stream as a browser's `EventSource` does.

use std::cell::{Cell, RefCell};
use std::io;
use std::rc::Rc;
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_http::Gap;
use strandline_http::client::{Connect as _, Stream};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::{sleep, timeout};

use super::ledger::{Place, SharedLedger};
use super::process::{Connections, ToServer};
use super::scenario::FollowerPlan;

/// The maximum time without data before the subscriber reconnects.
const SILENCE_MAX: Duration = Duration::from_secs(40);

/// The subscriber's own data, which survives its restarts.
#[derive(Clone)]
pub(super) struct EventSource {
    who: usize,
    plan: FollowerPlan,
    ledger: SharedLedger,
    /// The last received id, or 0 at the beginning. `None` if the subscriber requests only new events and has
    /// not received one yet.
    last_id: Rc<Cell<Option<u64>>>,
    /// The text of that id, which the subscriber sends back.
    id_text: Rc<RefCell<Option<String>>>,
    starts: Rc<Cell<u64>>,
}

/// One message of a stream.
#[derive(Debug, Default)]
struct Message {
    id: Option<String>,
    event: String,
    data: String,
}

impl EventSource {
    pub(super) fn new(who: usize, plan: FollowerPlan, ledger: SharedLedger) -> Self {
        let last_id = Rc::new(Cell::new((!plan.begins_live).then_some(0)));
        let id_text = Rc::new(RefCell::new(last_id.get().map(|id: u64| id.to_string())));
        Self { who, plan, ledger, last_id, id_text, starts: Rc::default() }
    }

    /// Runs the subscriber. The simulation calls this each time it starts or restarts the subscriber's host.
    pub(super) async fn run(self, connections: Connections) -> turmoil::Result {
        self.starts.set(self.starts.get() + 1);
        let mut choice = ChaCha8Rng::seed_from_u64(self.plan.seed ^ (self.starts.get() << 32));
        let server = ToServer { connections };
        loop {
            let position = self.last_id.get().unwrap_or(0);
            self.ledger.lock().expect(self.who, |place| *place = Place::at(position));
            if let Err(error) = self.follow(&server, &mut choice).await {
                self.ledger.lock().note(format_args!("{} is cut off: {error}", self.plan.name));
            }
            sleep(Duration::from_millis(choice.random_range(500..1_500))).await;
        }
    }

    fn request(&self) -> String {
        let source = self.plan.source.map(|source| format!("source={source}&")).unwrap_or_default();
        let name = self.plan.subscription.as_ref();
        let name = name.map(|name| format!("subscription={name}&ack=auto")).unwrap_or_default();
        let last_id =
            self.id_text.borrow().as_ref().map(|id| format!("Last-Event-ID: {id}\r\n")).unwrap_or_default();
        format!("GET /v1/events?{source}{name} HTTP/1.1\r\nHost: localhost\r\n{last_id}\r\n")
    }

    async fn follow(&self, server: &ToServer, choice: &mut ChaCha8Rng) -> io::Result<()> {
        let last_durable = self.ledger.lock().end() - 1;
        let mut stream = server.connect().await?;
        stream.write_all(self.request().as_bytes()).await?;
        let mut bytes = Vec::new();
        let end_of_head = loop {
            read(&mut stream, &mut bytes).await?;
            if let Some(at) = find(&bytes, b"\r\n\r\n") {
                break at + 4;
            }
        };
        if !bytes.starts_with(b"HTTP/1.1 200 ") {
            let line = bytes.split(|byte| *byte == b'\r').next().unwrap_or_default();
            return Err(io::Error::other(String::from_utf8_lossy(line).into_owned()));
        }
        bytes.drain(..end_of_head);
        let mut text = Vec::new();
        loop {
            unchunk(&mut bytes, &mut text)?;
            while let Some(end) = find(&text, b"\n\n") {
                let message = String::from_utf8_lossy(text.get(..end).unwrap_or_default()).into_owned();
                text.drain(..end + 2);
                self.take(&parse(&message));
                if message == ":" && self.plan.subscription.is_none() {
                    self.ledger.lock().idles(self.who, last_durable);
                }
                if self.plan.pause_ms > 0 {
                    sleep(Duration::from_millis(choice.random_range(0..2 * self.plan.pause_ms))).await;
                }
            }
            read(&mut stream, &mut bytes).await?;
        }
    }

    fn take(&self, message: &Message) {
        if message.id.is_some() {
            self.id_text.replace(message.id.clone());
        }
        match (&*message.event, message.id.as_ref().map(|id| id.parse().expect("an id is a number"))) {
            ("strandline.gap", Some(id)) => {
                let gap: Gap = serde_json::from_str(&message.data).expect("a gap is JSON");
                self.ledger.lock().gap(self.who, &gap);
                self.ledger.lock().expect(self.who, |place| place.owes_gap = false);
                self.last_id.set(Some(id));
            }
            (_, None) => {}
            ("", Some(id)) => {
                self.ledger.lock().passes(self.who, id);
                self.last_id.set(Some(id));
            }
            ("strandline.live", Some(id)) => {
                self.ledger.lock().expect(self.who, |place| *place = Place::at(id));
                self.last_id.set(Some(id));
            }
            (_, Some(id)) => {
                self.ledger.lock().event(self.who, id, &message.data);
                self.last_id.set(Some(id));
            }
        }
    }
}

async fn read(stream: &mut Box<dyn Stream>, bytes: &mut Vec<u8>) -> io::Result<()> {
    let silent = |_| io::Error::new(io::ErrorKind::TimedOut, "the server sent nothing for too long");
    match timeout(SILENCE_MAX, stream.read_buf(bytes)).await.map_err(silent)?? {
        0 => Err(io::ErrorKind::UnexpectedEof.into()),
        _ => Ok(()),
    }
}

/// Decodes the complete chunks of a chunked body, and moves their content to `text`.
fn unchunk(bytes: &mut Vec<u8>, text: &mut Vec<u8>) -> io::Result<()> {
    while let Some(at) = find(bytes, b"\r\n") {
        let size = bytes.get(..at).and_then(|size| std::str::from_utf8(size).ok());
        let size = size.and_then(|size| usize::from_str_radix(size, 16).ok());
        let size = size.ok_or_else(|| io::Error::other("the length of a chunk is invalid"))?;
        if size == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let Some(chunk) = bytes.get(at + 2..at + 2 + size).filter(|_| bytes.len() >= at + 4 + size) else {
            return Ok(());
        };
        text.extend_from_slice(chunk);
        bytes.drain(..at + 4 + size);
    }
    Ok(())
}

fn find(bytes: &[u8], what: &[u8]) -> Option<usize> {
    bytes.windows(what.len()).position(|window| window == what)
}

fn parse(text: &str) -> Message {
    let mut message = Message::default();
    let mut data = Vec::new();
    for line in text.lines() {
        let (field, value) = line.split_once(": ").unwrap_or((line, ""));
        match field {
            "id" => message.id = Some(value.into()),
            "event" => message.event = value.to_string(),
            "data" => data.push(value),
            _ => {}
        }
    }
    message.data = data.join("\n");
    message
}
