//! Asks whether a node is ready.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use axum::http::{Method, Response};
use bytes::Bytes;
use strandline::tools::ProbeAnswer;
use strandline_core::remote::PROBE_MS;
use tokio::time::timeout;

use super::{ANSWER_BYTES_MAX, Client, ClientError, Reuse, send_now, statement_in};
use crate::transport::BoxFuture;

impl Client {
    /// Probes a node. The future is boxed like that of `exchange`.
    pub(super) fn probe(&self, node: usize) -> BoxFuture<'_, ProbeAnswer> {
        Box::pin(async move {
            match timeout(Duration::from_millis(PROBE_MS), self.readiness(node)).await {
                Ok(Ok(response)) => ProbeAnswer {
                    status: Some(response.status().as_u16()),
                    identity: statement_in(&response).map(|statement| statement.identity),
                },
                _ => ProbeAnswer::default(),
            }
        })
    }

    async fn readiness(&self, node: usize) -> Result<Response<Bytes>, ClientError> {
        let head = self.request(node, Method::GET, "/readyz");
        let node = &self.nodes.list[node];
        let request = self.complete(node, head, Bytes::new())?;
        let was_lost = AtomicBool::new(false);
        let (connection, response) = send_now(node, request, Reuse::Repeating(&was_lost)).await?;
        node.pool.finish(connection, response, ANSWER_BYTES_MAX).await
    }
}
