//! Chooses the node for each attempt, and repeats requests at other nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use tokio::time::{Instant, timeout_at};

use super::backoff::Backoff;
use super::error::ClientError;
use super::nodes::Nodes;
use super::{ANSWER_TIMEOUT, Client, no_answer};

/// The time that one of several nodes has for an answer. It doubles whenever all nodes have failed, so that
/// a slow bus can still answer.
const FIRST_TIMEOUT: Duration = Duration::from_secs(5);
/// The time after which a request is no longer repeated. It outlasts an election among the NATS servers.
pub(super) const REPEAT_FOR: Duration = Duration::from_secs(60);
/// The maximum number of attempts at one server.
const TRIES_MAX: u32 = 8;

/// The current node of a request or a subscriber.
#[derive(Debug)]
pub(super) struct Route {
    nodes: Arc<Nodes>,
    node: usize,
    /// The number of moves since the last success.
    moves: usize,
    /// The end of the current attempt. It outlives a dropped future, because a caller that often interrupts
    /// its wait would otherwise never leave a silent node.
    deadline: Option<Instant>,
}

/// The failure of a request at all nodes that were tried.
pub(super) struct Failed {
    pub(super) last: ClientError,
    /// Whether one of the attempts may have taken effect, or still can.
    pub(super) is_uncertain: bool,
}

impl Route {
    pub(super) fn new(client: &Client) -> Self {
        Self::at(client, client.nodes.preferred())
    }

    pub(super) fn at(client: &Client, node: usize) -> Self {
        Self { nodes: Arc::clone(&client.nodes), node, moves: 0, deadline: None }
    }

    /// Waits for an answer of the current node. Limits the time only if there are other nodes.
    pub(super) async fn attempt<T>(
        &mut self,
        answer: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        if !self.nodes.are_several() {
            return answer.await;
        }

        let rounds = (self.moves / self.nodes.list.len()).min(3);
        let limit = self.pause() + (FIRST_TIMEOUT * (1 << rounds)).min(ANSWER_TIMEOUT);
        let deadline = *self.deadline.get_or_insert_with(|| Instant::now() + limit);
        let answer = timeout_at(deadline, answer).await;
        self.deadline = None;
        answer.map_err(|_| no_answer())?
    }

    pub(super) fn handle_success(&mut self) {
        self.moves = 0;
    }

    /// Moves on after a failed request. Logs only the first round of failures.
    pub(super) fn leave(&mut self, error: &ClientError) {
        if self.moves < self.nodes.list.len() {
            tracing::warn!("{}: {error}; trying the next node", self.name());
        }
        self.move_on();
    }

    /// Moves to the next of the nodes that accept a request soonest.
    pub(super) fn move_on(&mut self) {
        let nodes = self.nodes.after(self.node).chain([self.node]);
        let next = nodes.min_by_key(|node| self.nodes.list[*node].retry_after.remaining());
        self.move_to(next.unwrap_or(self.node));
    }

    pub(super) fn move_to(&mut self, node: usize) {
        self.node = node;
        self.moves += 1;
        self.deadline = None;
        self.nodes.prefer(node);
    }

    pub(super) const fn node(&self) -> usize {
        self.node
    }

    /// The rest of the pause that the current node has asked for.
    pub(super) fn pause(&self) -> Duration {
        self.nodes.list[self.node].retry_after.remaining()
    }

    /// The address of the current node, for messages.
    pub(super) fn name(&self) -> &str {
        &self.nodes.list[self.node].name
    }
}

impl Client {
    /// Makes attempts for a few seconds, while they fail with an error that `is_worth_repeating`. The pauses
    /// that the server asks for can add [`REPEAT_FOR`].
    pub(super) async fn repeat<T, F>(
        &self,
        is_worth_repeating: fn(&ClientError) -> bool,
        attempt: impl Fn() -> F,
    ) -> Result<T, Failed>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut backoff = Backoff::new(self.seed);
        let mut tries = 0;
        let mut is_uncertain = false;
        let mut paused = Duration::ZERO;
        loop {
            let last = match attempt().await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            is_uncertain |= self.is_uncertain(&last);
            tries += 1;
            paused += Route::new(self).pause();
            if !is_worth_repeating(&last) || tries == TRIES_MAX || paused > REPEAT_FOR {
                return Err(Failed { last, is_uncertain });
            }
            if tries == 1 {
                tracing::warn!("{last}; trying again");
            }
            backoff.pause().await;
        }
    }

    /// Sends a request to one node after the other, so repeating it must be harmless. With one server, repeats
    /// it only after a temporary answer, so that a caller learns at once that no server runs.
    pub(super) async fn at_any_node<T, F>(&self, request: impl Fn(usize) -> F) -> Result<T, Failed>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        if !self.nodes.are_several() {
            return self.repeat(ClientError::is_temporary_answer, || request(0)).await;
        }

        let mut route = Route::new(self);
        let mut backoff = self.backoff(self.seed);
        let end = Instant::now() + REPEAT_FOR;
        let mut is_uncertain = false;
        loop {
            let last = match route.attempt(request(route.node)).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            is_uncertain |= self.is_uncertain(&last);
            if !self.can_retry(&last) || Instant::now() >= end {
                return Err(Failed { last, is_uncertain });
            }
            route.leave(&last);
            backoff.pause().await;
        }
    }

    /// Returns whether an attempt may have taken effect despite this error, or still can.
    pub(super) fn is_uncertain(&self, error: &ClientError) -> bool {
        // A single server with a full disk has not stored the event that it refuses.
        let is_full = !self.nodes.are_several() && error.status() == Some(StatusCode::INSUFFICIENT_STORAGE);
        error.may_take_effect() && !is_full
    }

    /// Returns whether the same request can succeed later, or at another node.
    pub(super) fn can_retry(&self, error: &ClientError) -> bool {
        error.is_temporary() || (self.nodes.are_several() && error.is_node_failure())
    }
}

impl Failed {
    /// Returns the error of a publish. A refusal by the last node does not prove that no node stored the
    /// events. A conflict does, because a node recognises a repetition first.
    pub(super) fn into_publish_error(self) -> ClientError {
        if self.is_uncertain && matches!(self.last, ClientError::Refused { .. } | ClientError::Tls(_)) {
            return io::Error::other(format!("no answer confirmed the event: {}", self.last)).into();
        }
        self.last
    }
}
