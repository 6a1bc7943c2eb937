//! Finds a better node for an idle stream. A node that is cut off from the others still sends heartbeats.

use std::time::Duration;

use axum::http::Method;
use bytes::Bytes;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep_until, timeout};

use super::Client;

/// The pause between two questions whether a node is ready.
pub(super) const PROBE_PAUSE: Duration = Duration::from_secs(5);
/// A node is not ready if it does not answer in this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// Watches the node of a stream since its last message.
#[derive(Debug)]
pub(super) struct IdleWatch {
    probe_at: Instant,
    /// At most one task, which continues if the caller interrupts its wait.
    probe: JoinSet<Option<usize>>,
}

impl IdleWatch {
    pub(super) fn new() -> Self {
        Self { probe_at: Instant::now() + PROBE_PAUSE, probe: JoinSet::new() }
    }

    /// Waits until `node` is not ready and another node is, and returns the other one.
    pub(super) async fn better_node(&mut self, client: &Client, node: usize) -> usize {
        if !client.nodes.are_several() {
            return std::future::pending().await;
        }
        loop {
            sleep_until(self.probe_at).await;
            if self.probe.is_empty() {
                self.probe.spawn(probe(client.clone(), node));
            }
            if let Some(Ok(Some(better))) = self.probe.join_next().await {
                return better;
            }
            self.probe_at = Instant::now() + PROBE_PAUSE;
        }
    }
}

async fn probe(client: Client, node: usize) -> Option<usize> {
    if client.is_ready(node).await {
        return None;
    }
    for other in client.nodes.after(node) {
        if client.is_ready(other).await {
            return Some(other);
        }
    }
    None
}

impl Client {
    pub(super) async fn is_ready(&self, node: usize) -> bool {
        let answer = self.answer(node, self.request(node, Method::GET, "/readyz"), Bytes::new());
        matches!(timeout(PROBE_TIMEOUT, answer).await, Ok(Ok(_)))
    }
}
