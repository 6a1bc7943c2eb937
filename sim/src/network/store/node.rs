//! A node of a cluster. The server's bus stands for the shared log. Each node copies it into a journal with a history of
//! its own, and lags behind until it confirms. A node that restarts has lost its copy.

use std::future::pending;
use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline::{AppendError, OwnedDraft, Seq};
use strandline_core::cluster::{self, Health, Lineage};
use strandline_core::remote::StoreIdentity;
use strandline_core::storage::{Condition, History};
use strandline_http::{Backend as _, BatchError, ConnectionLimits, Server, ServerSettings};
use tokio::time::{sleep, timeout};

use super::ledger::SharedLedger;
use super::scenario::Outage;
use crate::bus::machine::Machine;
use crate::bus::scenario::Limits;
use crate::disk::SimDisk;
use crate::journal::driven::Stopped;
use crate::network::backend::{Inner, SimBackend, now_ms};
use crate::network::hosts::RunningBus;
use crate::network::process::{Connections, Port, lock};

/// The time after which a node reports that the log has not confirmed an append.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);

/// The node whose directory has begun the cluster. The others do not know its history.
pub(super) const FOUNDER: usize = 0;
/// The end of the text of a position with that history.
pub(super) const FOUNDER_SUFFIX: &str = "@0000000000000001";

pub(super) fn founder_history() -> History {
    let mut founder = History::default();
    founder.branch(1, Seq::ZERO);
    founder
}

fn cluster_identity() -> Option<StoreIdentity> {
    Lineage::default().of_new_log(&founder_history(), 2, 3).identity
}

/// What survives a restart of a node.
#[derive(Clone)]
pub(in crate::network) struct Node {
    way: usize,
    log: RunningBus,
    ledger: SharedLedger,
    choice: Arc<Mutex<ChaCha8Rng>>,
}

impl Node {
    pub(super) fn new(way: usize, log: RunningBus, ledger: SharedLedger, seed: u64) -> Self {
        Self { way, log, ledger, choice: Arc::new(Mutex::new(ChaCha8Rng::seed_from_u64(seed))) }
    }

    /// Runs the node after each of its starts.
    pub(super) async fn run(self, limits: Limits, connections: Connections) -> turmoil::Result {
        let salt: u64 = lock(&self.choice).random();
        let disk = SimDisk::new(512);
        let machine = Machine::open(disk.clone(), Limits { salt, ..limits }, now_ms(), 0)
            .map_err(|Stopped(why)| format!("cannot open the bus of a node: {why}"))?;
        let backend = SimBackend::new(machine, disk, Arc::new(self.ledger.clone()), salt);
        let copy = Arc::clone(&backend.inner);
        copy.lock().identity = cluster_identity();
        if self.way == FOUNDER {
            copy.lock().machine.events.history = founder_history();
        }
        let server =
            Server::on(SimBackend { node: Some(self.clone()), ..backend }, ServerSettings::default()).await?;
        tokio::spawn(async move {
            loop {
                self.pause(3_000).await;
                self.confirm(&copy).await;
            }
        });
        server.serve(Port::bind(connections).await?, ConnectionLimits::default(), pending()).await?;
        Ok(())
    }

    pub(in crate::network) fn health(&self) -> Health {
        match self.ledger.outage(self.way) {
            Some(Outage::NotReady) => Health::new(cluster::Condition::LogUnavailable, "the log is silent"),
            Some(Outage::Full) => Health::new(cluster::Condition::DiskFull, "the disk is full"),
            _ => Health::new(cluster::Condition::Ready, ""),
        }
    }

    /// Offers a batch to the log. Once the node has sent it, it can be stored although nobody waits for it.
    pub(in crate::network) fn publish(
        &self,
        copy: &Arc<Inner>,
        events: &[OwnedDraft],
        condition: Option<&Condition>,
    ) -> impl Future<Output = Result<Range<Seq>, BatchError>> + use<> {
        let node = self.clone();
        let copy = Arc::clone(copy);
        let events = events.to_vec();
        let condition = condition.cloned();
        let appended = tokio::spawn(async move {
            if node.ledger.outage(node.way) == Some(Outage::Full) {
                node.ledger.lock().statistics.node_refusals += 1;
                return Err(AppendError::NoSpace.into());
            }
            node.pause(20).await;
            let log = lock(&node.log).clone().ok_or(AppendError::Unconfirmed)?;
            let numbers = log.publish_atomic(&events, condition.as_ref()).await?;
            node.copy_up_to(&copy, numbers.end.previous().get());
            Ok(numbers)
        });
        async move {
            match timeout(LOG_TIMEOUT, appended).await {
                Ok(Ok(outcome)) => outcome,
                _ => Err(AppendError::Unconfirmed.into()),
            }
        }
    }

    /// Waits until the node has all events that the log has now.
    pub(in crate::network) async fn confirm(&self, copy: &Inner) {
        let last = self.ledger.lock().eras.current().last();
        self.pause(20).await;
        self.copy_up_to(copy, last);
    }

    async fn pause(&self, longest_ms: u64) {
        let pause_ms = lock(&self.choice).random_range(0..longest_ms);
        sleep(Duration::from_millis(pause_ms)).await;
        self.ledger.outlast(self.way, &[Outage::Frozen, Outage::NotReady]).await;
    }

    fn copy_up_to(&self, copy: &Inner, last: u64) {
        let ledger = self.ledger.lock();
        let mut state = copy.now();
        let mut batch = Vec::new();
        for event in (state.machine.end()..=last).filter_map(|seq| ledger.eras.current().get(seq)) {
            batch.push(event.draft.as_draft());
            if !event.continues {
                let drafts = std::mem::take(&mut batch).into_iter();
                let accepted = state.machine.events.journal.append_atomic(event.time, drafts);
                accepted.expect("the log has accepted the same batch");
                state.machine.run().expect("the disk of a node has no faults");
            }
        }
        copy.wake(state);
    }
}
