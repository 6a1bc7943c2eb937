//! The way from a client to a server, which can lose an answer, or deliver a request after its repetition. It also
//! stands for a proxy or a balancer.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline_http::client::{Connect, Connecting};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::sleep;

use super::balancer::Balancer;
use super::ledger::SharedLedger;
use super::node::{FOUNDER, FOUNDER_SUFFIX};
use super::scenario::{Outage, Scenario};
use crate::network::backend::now_ms;
use crate::network::process::{Connection, Connections, lock};

const BUFFER_BYTES: usize = 1 << 16;
/// A server drops a request whose connection has closed. So a late one keeps its connection for this long.
const LINGER: Duration = Duration::from_secs(3);
const NOT_FOUND: &[u8] = b"HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";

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

    /// Often delays a request for about as long as the other nodes need to refuse its repetitions.
    fn draw_at_founder(&self) -> Option<Mishap> {
        let (_, choice) = &mut *lock(&self.0);
        let delay = Duration::from_millis(choice.random_range(1..2_000));
        choice.random_bool(0.4).then_some(Mishap { is_silent: false, delay })
    }
}

#[derive(Clone, Copy, Debug)]
struct Mishap {
    /// Whether the client's connection stays open, so that only its time limit ends the attempt.
    is_silent: bool,
    /// The time after which a request arrives. An answer never does.
    delay: Duration,
}

/// A connector to one address.
#[derive(Clone, Debug)]
pub(super) struct Relay {
    pub(super) client: usize,
    pub(super) balancer: Arc<Mutex<Balancer>>,
    pub(super) scenario: Arc<Scenario>,
    pub(super) connections: Connections,
    pub(super) risk: Risk,
    pub(super) ledger: SharedLedger,
}

impl Connect for Relay {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async {
            let way = lock(&self.balancer).choose(now_ms());
            let opened = self.connections.open(&self.scenario.host_of(way)).await;
            let server = opened.inspect_err(|_| lock(&self.balancer).note_failure(way, now_ms()))?;
            let (own_end, client) = duplex(BUFFER_BYTES);
            tokio::spawn(self.clone().forward(way, client, server));
            Ok(Box::new(own_end) as _)
        })
    }
}

impl Relay {
    /// Forwards bytes in both directions, until one side closes or a mishap occurs.
    async fn forward(self, way: usize, mut client: DuplexStream, mut server: Connection) -> io::Result<()> {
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
            if is_request && self.lacks_route(way) {
                self.ledger.lock().statistics.unrouted += 1;
                client.write_all(NOT_FOUND).await?;
                return client.read_to_end(&mut Vec::new()).await.map(drop);
            }
            let mishap = if is_request { self.take_request(way, &request[..len]) } else { self.risk.draw() };
            self.ledger.outlast(way, &[Outage::Frozen]).await;
            match mishap {
                None if is_request => server.write_all(&request[..len]).await?,
                None => client.write_all(&answer[..len]).await?,
                Some(mishap) => {
                    lock(&self.balancer).note_failure(way, now_ms());
                    self.note(
                        way,
                        if is_request { "a request is late" } else { "an answer is lost" },
                        mishap,
                    );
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

    fn lacks_route(&self, way: usize) -> bool {
        let ledger = self.ledger.lock();
        ledger.outages[way] == Some(Outage::NoRoute) && ledger.clients[self.client].has_read
    }

    /// Tells the ledger about a part of a request, and draws its mishap.
    fn take_request(&self, way: usize, bytes: &[u8]) -> Option<Mishap> {
        let mut ledger = self.ledger.lock();
        ledger.statistics.probes += u64::from(bytes.starts_with(b"GET /readyz"));
        if bytes.starts_with(b"POST ") && ledger.clients[self.client].way != way {
            ledger.note(format_args!("c{} changes to n{way}", self.client));
            ledger.clients[self.client].way = way;
            ledger.statistics.moves += 1;
        }

        let needs_founder =
            self.scenario.has_founder_positions && String::from_utf8_lossy(bytes).contains(FOUNDER_SUFFIX);
        if needs_founder && way != FOUNDER {
            ledger.statistics.node_refusals += 1;
            ledger.clients[self.client].misses += u64::from(self.scenario.has_balancer);
        } else if needs_founder && ledger.now < self.scenario.quiet_from {
            return self.risk.draw().or_else(|| self.risk.draw_at_founder());
        }
        self.risk.draw()
    }

    fn note(&self, way: usize, what: &str, mishap: Mishap) {
        let mut ledger = self.ledger.lock();
        let now = ledger.now;
        ledger.note(format_args!("c{} to {}: {what}, {mishap:?}", self.client, self.scenario.host_of(way)));
        ledger.statistics.mishaps += 1;
        ledger.clients[self.client].reach.note_trouble(way, now);
    }
}
