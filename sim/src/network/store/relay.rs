//! The way from a client to a server, which can lose an answer, or deliver a request after its repetition.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_http::client::{Connect, Connecting};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::sleep;

use super::ledger::SharedLedger;
use crate::network::process::{Connection, Connections, lock};

const BUFFER_BYTES: usize = 1 << 16;
/// A server drops a request whose connection has closed. So a late one keeps its connection for this long.
const LINGER: Duration = Duration::from_secs(3);

/// The risk that a message of one client meets a mishap.
#[derive(Clone, Debug)]
pub(super) struct Risk(Arc<Mutex<(u32, ChaCha8Rng)>>);

impl Risk {
    pub(super) fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new((0, ChaCha8Rng::seed_from_u64(seed)))))
    }

    pub(super) fn set(&self, percent: u32) {
        lock(&self.0).0 = percent;
    }

    fn draw(&self) -> Option<Mishap> {
        let (percent, choice) = &mut *lock(&self.0);
        if !choice.random_ratio(*percent, 100) {
            return None;
        }
        let longest_ms = if choice.random() { 300 } else { 12_000 };
        let delay = Duration::from_millis(choice.random_range(1..longest_ms));
        Some(Mishap { is_silent: choice.random_bool(0.2), delay })
    }
}

#[derive(Clone, Copy, Debug)]
struct Mishap {
    /// Whether the client's connection stays open, so that only its time limit ends the attempt.
    is_silent: bool,
    /// The time after which a request arrives. An answer never does.
    delay: Duration,
}

/// A connector to one server or node.
#[derive(Clone, Debug)]
pub(super) struct Relay {
    pub(super) client: usize,
    pub(super) way: usize,
    pub(super) host: String,
    pub(super) connections: Connections,
    pub(super) risk: Risk,
    pub(super) ledger: SharedLedger,
}

impl Connect for Relay {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async {
            let server = self.connections.open(&self.host).await?;
            let (own_end, client) = duplex(BUFFER_BYTES);
            tokio::spawn(self.clone().forward(client, server));
            Ok(Box::new(own_end) as _)
        })
    }
}

impl Relay {
    /// Forwards bytes in both directions, until one side closes or a mishap occurs.
    async fn forward(self, mut client: DuplexStream, mut server: Connection) -> io::Result<()> {
        let mut request = vec![0; BUFFER_BYTES];
        let mut answer = vec![0; BUFFER_BYTES];
        loop {
            let (len, is_request) = tokio::select! {
                biased;
                len = client.read(&mut request) => (len?, true),
                len = server.read(&mut answer) => (len?, false),
            };
            if len == 0 {
                return Ok(());
            }
            match self.risk.draw() {
                None if is_request => server.write_all(&request[..len]).await?,
                None => client.write_all(&answer[..len]).await?,
                Some(mishap) => {
                    self.note(if is_request { "a request is late" } else { "an answer is lost" }, mishap);
                    if mishap.is_silent {
                        tokio::spawn(async move { client.read_to_end(&mut Vec::new()).await });
                    } else {
                        drop(client);
                    }
                    if is_request {
                        sleep(mishap.delay).await;
                        server.write_all(&request[..len]).await?;
                        sleep(LINGER).await;
                    }
                    return Ok(());
                }
            }
        }
    }

    fn note(&self, what: &str, mishap: Mishap) {
        let mut ledger = self.ledger.lock();
        let now = ledger.now;
        ledger.note(format_args!("c{} to {}: {what}, {mishap:?}", self.client, self.host));
        ledger.statistics.mishaps += 1;
        ledger.clients[self.client].reach.note_trouble(self.way, now);
    }
}
