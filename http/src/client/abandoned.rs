//! Counts the attempts to connect that a durable subscriber gave up.
//!
//! A node can execute such an attempt when it recovers. That ends the subscriber's newer connection, as a
//! competitor would. Each abandoned attempt explains one ended connection, so real competitors soon stop.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::http::Method;
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::Client;
use super::error::ClientError;

/// The pause between two questions whether a node has recovered.
const PROBE_PAUSE: Duration = Duration::from_secs(5);
/// The maximum number of ended connections that the attempts at one node explain.
const ATTEMPTS_MAX: u32 = 8;
/// A node has executed its old requests this long after it became ready.
const SETTLED_AFTER: Duration = Duration::from_secs(60);

/// The attempts that can still take effect.
#[derive(Debug, Default)]
pub(super) struct Abandoned {
    /// The node of the attempt that has no outcome yet.
    open: Option<usize>,
    by_node: BTreeMap<usize, Attempts>,
}

#[derive(Debug, Default)]
struct Attempts {
    count: u32,
    /// One task, which ends when the attempts can no longer take effect.
    settled: JoinSet<()>,
}

impl Abandoned {
    /// Notes a new attempt. If the previous one has no outcome, the caller has dropped its future.
    pub(super) fn begin(&mut self, client: &Client, node: usize) {
        let may_take_effect = true;
        self.end(client, may_take_effect);
        self.open = Some(node);
    }

    /// Notes the outcome of the open attempt.
    pub(super) fn end(&mut self, client: &Client, may_take_effect: bool) {
        let Some(node) = self.open.take() else { return };
        if !may_take_effect {
            return;
        }

        self.remove_settled();
        let attempts = self.by_node.entry(node).or_default();
        *attempts = Attempts { count: (attempts.count + 1).min(ATTEMPTS_MAX), settled: JoinSet::new() };

        let client = client.clone();
        attempts.settled.spawn(async move {
            sleep(PROBE_PAUSE).await;
            while client.probe(node).await.status != Some(200) {
                sleep(PROBE_PAUSE).await;
            }
            sleep(SETTLED_AFTER).await;
        });
    }

    /// Removes one attempt as the explanation of an ended connection. Returns whether there was one.
    pub(super) fn take(&mut self) -> bool {
        self.remove_settled();
        let Some(attempts) = self.by_node.values_mut().find(|it| it.count > 0) else { return false };
        attempts.count -= 1;
        true
    }

    fn remove_settled(&mut self) {
        self.by_node.retain(|_, attempts| attempts.settled.try_join_next().is_none());
    }
}

#[derive(Deserialize)]
struct Listed {
    subscriptions: Vec<Named>,
}

#[derive(Deserialize)]
struct Named {
    name: Option<String>,
}

impl Client {
    pub(super) async fn has_subscription(&self, node: usize, name: &str) -> Result<bool, ClientError> {
        let head = self.request(node, Method::GET, "/v1/subscriptions");
        let body = self.long_answer(node, head).await?.into_body();
        let listed: Listed =
            serde_json::from_slice(&body).map_err(|error| ClientError::Answer(error.to_string()))?;
        Ok(listed.subscriptions.iter().any(|subscription| subscription.name.as_deref() == Some(name)))
    }
}
