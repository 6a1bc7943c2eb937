//! The engine of the tests, and a network and a log in memory.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use bytes::Bytes;
use strandline::{Engine, Events, Seq};
use strandline_cluster::core::{
    AppendFailure, ClusterAddress, Health, LogRecord, LogUnavailable, Membership, RecordId, Registrar,
    SharedLog, Status,
};
use strandline_cluster::{Network, Receiver};
use strandline_core::base::Monotonic;
use strandline_sim::cluster::ModelLog;
use strandline_testkit::PATIENCE;
use tokio::sync::broadcast;

/// Counts how often it got each command.
pub(crate) struct Tally(pub(crate) BTreeMap<Vec<u8>, u64>);

impl Engine for Tally {
    const ID: &'static str = "tally/1";
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self(BTreeMap::new()))
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        let count = self.0.entry(command.to_vec()).or_default();
        *count += 1;
        events.push(&count.to_le_bytes());
    }
}

/// A network of nodes in one process.
#[derive(Clone)]
pub(crate) struct MemoryNetwork {
    messages: broadcast::Sender<Bytes>,
    /// A delayed message that each new receiver gets first.
    delayed: Option<Bytes>,
}

impl MemoryNetwork {
    /// Returns the network for a node that gets this report of another one as soon as it starts. A node
    /// listens only briefly before it begins an empty log, and the other one may not run during that time.
    pub(crate) fn with_report(&self, status: &Status, health: &Health) -> Self {
        let registrar =
            Registrar::new(&status.node, &Membership::outside(), &ClusterAddress::default(), 0, 1);
        let report = registrar.report(Monotonic::default(), status, &mut health.clone());
        Self { delayed: Some(report), ..self.clone() }
    }
}

impl Default for MemoryNetwork {
    fn default() -> Self {
        Self { messages: broadcast::channel(10_000).0, delayed: None }
    }
}

impl Network for MemoryNetwork {
    type Receiver = MemoryReceiver;

    async fn send(&self, message: Bytes) {
        // There may be no other node yet.
        let _ = self.messages.send(message);
    }

    async fn receive(&self) -> MemoryReceiver {
        MemoryReceiver(self.messages.subscribe(), self.delayed.clone())
    }
}

pub(crate) struct MemoryReceiver(broadcast::Receiver<Bytes>, Option<Bytes>);

impl Receiver for MemoryReceiver {
    async fn next(&mut self) -> Bytes {
        if let Some(delayed) = self.1.take() {
            return delayed;
        }
        loop {
            if let Ok(message) = self.0.recv().await {
                return message;
            }
        }
    }
}

/// Counts the records that a node fetches, or has to read when it begins.
#[derive(Clone)]
pub(crate) struct Counting(pub(crate) ModelLog, pub(crate) Arc<AtomicUsize>);

impl SharedLog for Counting {
    type Reader = <ModelLog as SharedLog>::Reader;

    async fn append(&self, after: RecordId, records: Vec<Bytes>) -> Result<(), AppendFailure> {
        self.0.append(after, records).await
    }

    fn read(&self, from: Seq) -> Self::Reader {
        self.1.fetch_add(from.until(self.0.end().next()).try_into().unwrap(), Ordering::SeqCst);
        self.0.read(from)
    }

    async fn last(&self) -> Result<Seq, LogUnavailable> {
        self.0.last().await
    }

    async fn fetch(&self, position: Seq) -> Result<(Seq, Bytes), LogUnavailable> {
        self.1.fetch_add(1, Ordering::SeqCst);
        self.0.fetch(position).await
    }
}

/// Fails each append that a test finds too early, so the node tries again. Accepts everything after
/// [`PATIENCE`], so that a wrong order fails the test instead of blocking it.
#[derive(Clone)]
pub(crate) struct Delaying {
    log: ModelLog,
    is_early: fn(&ModelLog, &LogRecord<'_>) -> bool,
    began: Instant,
}

impl Delaying {
    pub(crate) fn new(log: &ModelLog, is_early: fn(&ModelLog, &LogRecord<'_>) -> bool) -> Self {
        Self { log: log.clone(), is_early, began: Instant::now() }
    }
}

impl SharedLog for Delaying {
    type Reader = <ModelLog as SharedLog>::Reader;

    async fn append(&self, after: RecordId, records: Vec<Bytes>) -> Result<(), AppendFailure> {
        if self.began.elapsed() < PATIENCE
            && (self.is_early)(&self.log, &LogRecord::decode(&records[0]).unwrap())
        {
            return Err(AppendFailure::Unknown("the test delays this record".into()));
        }
        self.log.append(after, records).await
    }

    fn read(&self, from: Seq) -> Self::Reader {
        self.log.read(from)
    }

    async fn last(&self) -> Result<Seq, LogUnavailable> {
        self.log.last().await
    }

    async fn fetch(&self, position: Seq) -> Result<(Seq, Bytes), LogUnavailable> {
        self.log.fetch(position).await
    }
}
