//! Performs the attempts of the bus's requests and subscribers, as [`Attempts`] chooses them.

use std::future::pending;
use std::io;
use std::time::Duration;

use axum::http::StatusCode;
use fastrand::Rng;
use strandline_core::base::Monotonic;
use strandline_core::remote::{
    Attempts, BackgroundTask, Limits, Peer, Probed, Purpose, Routing, Traffic, Verdict,
};
use strandline_core::store::{Cause, Failure};
use tokio::time::{Instant, sleep};

use super::error::ClientError;
use super::watched::{after, watched};
use super::{Client, no_answer};

/// The current node of a request or a subscriber.
#[derive(Debug)]
pub(super) struct Route {
    client: Client,
    pub(super) limits: Limits,
    attempts: Attempts,
    random: Rng,
    /// The wait in progress. It outlives a dropped future, because a caller that often interrupts its wait would
    /// otherwise never leave a silent node.
    wait: Option<Wait>,
}

#[derive(Clone, Copy, Debug)]
struct Wait {
    awaited: Awaited,
    /// The time of the next check.
    due: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    Answer,
    /// The next message of a stream, which can take any time.
    Message,
}

/// The failures after which a request is repeated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Repeats {
    Never,
    /// Only an answer that asks for it, so that a caller learns at once that no server runs.
    AfterAnswer,
    /// Any failure that can end.
    Always,
}

/// The failure of a request at all nodes that were tried.
pub(super) struct Failed {
    pub(super) last: ClientError,
    /// Whether one of the attempts may have taken effect, or still can.
    pub(super) is_uncertain: bool,
    /// Whether another program has answered an attempt. Even at an address that has never worked, that can be a proxy
    /// which has passed the request on.
    pub(super) has_met_page: bool,
}

impl Route {
    /// Returns the route of a request that any node can answer.
    pub(super) fn new(client: &Client) -> Self {
        Self::at(client, client.nodes.preferred())
    }

    pub(super) fn at(client: &Client, node: usize) -> Self {
        Self::with(client, node, Limits::of_bus(client.nodes.list.len()))
    }

    /// Returns the route of a request that stays at one node.
    pub(super) fn only(client: &Client, node: usize) -> Self {
        Self::with(client, node, Limits::ONE_SERVER)
    }

    pub(super) fn of_subscriber(client: &Client) -> Self {
        Self::with(client, client.nodes.preferred(), Limits::of_subscriber(client.nodes.list.len()))
    }

    fn with(client: &Client, node: usize, limits: Limits) -> Self {
        let attempts = client.new_attempts(node, limits);
        Self { client: client.clone(), limits, attempts, random: Rng::with_seed(client.seed), wait: None }
    }

    /// Sends a request until a node has answered, or until another attempt is useless.
    pub(super) async fn run<T, F>(
        mut self,
        repeats: Repeats,
        request: impl Fn(usize) -> F,
    ) -> Result<T, Failed>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let mut has_met_page = false;
        loop {
            let last = match self.attempt(request(self.node())).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            let is_uncertain = self.attempts.is_uncertain() || self.client.is_uncertain(&last);
            has_met_page |= last.is_page();
            let is_worth_repeating = match repeats {
                Repeats::Never => false,
                Repeats::AfterAnswer => last.is_temporary_answer() || self.client.is_detour(&last),
                Repeats::Always => self.client.can_retry(&last),
            };
            if is_worth_repeating {
                self.leave(&last);
            }
            if !is_worth_repeating || !self.pause().await {
                return Err(Failed { last, is_uncertain, has_met_page });
            }
        }
    }

    /// Waits for an answer of the current node.
    pub(super) async fn attempt<T>(
        &mut self,
        answer: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let answer = self.wait_for(Awaited::Answer, answer).await.ok_or_else(no_answer)??;
        self.client.step(|routing, now| self.attempts.note_answer(routing, now));
        Ok(answer)
    }

    /// Waits until the node of an idle stream is not ready, and another one is. A node that is cut off from the others
    /// still sends heartbeats.
    pub(super) async fn better_node(&mut self) {
        if !self.client.nodes.are_several() {
            return pending().await;
        }
        self.wait_for(Awaited::Message, pending::<()>()).await;
    }

    async fn wait_for<T>(&mut self, awaited: Awaited, future: impl Future<Output = T>) -> Option<T> {
        let Self { client, attempts, wait, .. } = self;
        wait.take_if(|wait| wait.awaited != awaited);
        let Wait { due, .. } = wait.get_or_insert_with(|| {
            let wait_ms = if awaited == Awaited::Message { u64::MAX } else { 0 };
            let nap_ms = client.step(|routing, now| attempts.begin(routing, wait_ms, now));
            Wait { awaited, due: after(nap_ms) }
        });
        let check = |traffic| {
            // The request of a stream has long been sent.
            let traffic =
                if awaited == Awaited::Message { Traffic { sent: 1, received: 0 } } else { traffic };
            client.step(|routing, now| attempts.check(routing, traffic, now))
        };
        let outcome = watched(future, due, check).await;
        *wait = None;
        outcome.ok()
    }

    /// Forgets the failures of a subscriber.
    pub(super) fn reset(&mut self) {
        self.attempts = self.client.new_attempts(self.node(), self.limits);
        self.wait = None;
    }

    /// Moves on after a failed request. Logs only the first round of failures.
    pub(super) fn leave(&mut self, error: &ClientError) {
        if self.attempts.is_first_round() {
            if self.limits == Limits::ONE_SERVER {
                tracing::warn!("{error}; trying again");
            } else {
                tracing::warn!("{}: {error}; trying the next node", self.name());
            }
        }
        self.move_on(error);
    }

    /// Notes a failure after which another attempt can succeed.
    pub(super) fn move_on(&mut self, error: &ClientError) {
        let may_take_effect = self.client.is_uncertain(error);
        let cause = if error.is_page() { Cause::Foreign } else { Cause::Temporary };
        let failure = Failure { may_take_effect, ..Failure::new(cause, error) };
        let random = self.random.u64(..);
        self.client.step(|routing, now| self.attempts.note(routing, &failure, Peer::default(), now, random));
        self.wait = None;
    }

    /// Waits until the next attempt is due. Returns whether there is one.
    pub(super) async fn pause(&mut self) -> bool {
        loop {
            match self.client.step(|routing, now| self.attempts.verdict(routing, now)) {
                Verdict::Send => return true,
                Verdict::Pause(ms) => sleep(Duration::from_millis(ms)).await,
                Verdict::Fail | Verdict::Unconfirmed => return false,
            }
        }
    }

    /// Returns the end of a pause for something that has failed this often, but that does not move the route.
    pub(super) fn retry_time(&mut self, earlier_failures: usize) -> Instant {
        let pauses = Limits::of_bus(self.client.nodes.list.len()).pauses;
        after(pauses.draw_ms(earlier_failures, self.random.u64(..)))
    }

    pub(super) const fn node(&self) -> usize {
        self.attempts.address()
    }

    /// The address of the current node, for messages.
    pub(super) fn name(&self) -> &str {
        &self.client.nodes.list[self.node()].name
    }
}

impl Client {
    /// Sends a request that is harmless to repeat, and that any node can answer.
    pub(super) async fn ask<T, F>(&self, request: impl Fn(usize) -> F) -> Result<T, Failed>
    where
        F: Future<Output = Result<T, ClientError>>,
    {
        let repeats = if self.nodes.are_several() { Repeats::Always } else { Repeats::AfterAnswer };
        Route::new(self).run(repeats, request).await
    }

    /// Runs a step of the routing, and then runs the background tasks that are due.
    pub(super) fn step<R>(&self, step: impl FnOnce(&mut Routing, Monotonic) -> R) -> R {
        let (result, tasks) =
            self.nodes.with_routing(|routing, now| (step(routing, now), routing.take_tasks()));
        for task in tasks {
            self.run_task(task);
        }
        result
    }

    fn run_task(&self, task: BackgroundTask) {
        match task {
            BackgroundTask::Probe(node) => {
                let client = self.clone();
                tokio::spawn(async move {
                    let probed = Probed::of_status(client.probe(node).await.status);
                    client.nodes.with_routing(|routing, now| routing.note_probe(node, probed, now));
                });
            }
            BackgroundTask::Reconnect(node) => self.nodes.list[node].reconnect(),
            BackgroundTask::Warn(warning) => tracing::warn!("{warning}"),
        }
    }

    fn new_attempts(&self, node: usize, limits: Limits) -> Attempts {
        let purpose = Purpose { has_effect: true, ..Purpose::default() };
        self.nodes.with_routing(|routing, now| Attempts::new(routing, node, limits, purpose, now))
    }

    /// Returns whether an attempt may have taken effect despite this error, or still can.
    pub(super) fn is_uncertain(&self, error: &ClientError) -> bool {
        // A single server with a full disk has not stored the event that it refuses.
        let is_full = !self.has_other_nodes() && error.status() == Some(StatusCode::INSUFFICIENT_STORAGE);
        // A proxy can show any page in the place of a 502.
        let is_error_page = self.is_detour(error) && error.is_page();
        (error.may_take_effect() && !is_full) || is_error_page
    }

    /// Returns whether the same request can succeed later, or at another node.
    pub(super) fn can_retry(&self, error: &ClientError) -> bool {
        let may_differ = error.is_node_failure() || error.is_foreign();
        error.is_temporary() || self.is_detour(error) || (may_differ && self.has_other_nodes())
    }

    /// Returns whether a proxy only lacks the server for now.
    pub(super) fn is_detour(&self, error: &ClientError) -> bool {
        error.is_foreign() && self.nodes.with_routing(|routing, _| routing.has_worked())
    }

    fn has_other_nodes(&self) -> bool {
        self.nodes.with_routing(|routing, _| routing.has_other_nodes())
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
