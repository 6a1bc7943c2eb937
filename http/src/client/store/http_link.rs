//! Sends the requests of a store over HTTP, on the current runtime.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::http::header::{ACCEPT, CONTENT_TYPE};
use axum::http::{HeaderValue, Method, Response, StatusCode};
use bytes::Bytes;
use strandline::tools::{Attempt, Attempted, Boxed, Link, ProbeReport, Timer};
use strandline_core::base::Monotonic;
use strandline_core::remote::{Expectation, Reply};
use strandline_core::store::{Cause, Failure, Request, StoreAnswer};
use strandline_wire as wire;

use crate::client::refusal::{check_head, refused};
use crate::client::watched::{after, watched};
use crate::client::{Client, ClientError, Reuse, no_answer, retry_after, send_now, statement_in};
use crate::store::IDENTITY;
use crate::store::service::RuntimeClock;

/// The longest answer. It has about 1 MiB of events, and the rest of an atomic batch.
const ANSWER_BYTES_MAX: usize = 128 << 20;

pub(super) struct HttpLink {
    client: Client,
    clock: RuntimeClock,
}

impl Timer for HttpLink {
    fn now(&self) -> Monotonic {
        self.clock.now()
    }

    fn sleep(&self, ms: u64) -> Boxed<'static, ()> {
        self.clock.sleep(ms)
    }
}

impl Link for HttpLink {
    fn addresses(&self) -> Vec<String> {
        self.client.nodes.list.iter().map(|node| node.name.clone()).collect()
    }

    fn attempt<'a>(&'a self, attempt: Attempt<'a>) -> Boxed<'a, Attempted> {
        Box::pin(async move {
            let Attempt { request, expectation, address, nap_ms, check, may_block } = attempt;
            let was_lost = AtomicBool::new(false);
            // No thread watches the idle connections of a lane.
            let reuse = if may_block { Reuse::Repeating(&was_lost) } else { Reuse::Watched(&was_lost) };
            let posted = pin!(self.post(address, request, expectation, reuse));

            let mut pause = None;
            let mut reply = match watched(posted, &mut after(nap_ms), check).await {
                Ok(Ok(response)) => {
                    pause = retry_after::asked_in(&response);
                    Reply { answer: answer_in(&response), statement: statement_in(&response) }
                }
                Ok(Err(error)) => failure_of(&error).into(),
                Err(traffic) => {
                    Failure { may_take_effect: traffic.sent > 0, ..failure_of(&no_answer()) }.into()
                }
            };
            if let Err(failure) = &mut reply.answer {
                failure.may_take_effect |= was_lost.load(Ordering::Relaxed);
            }
            Attempted { reply, pause }
        })
    }

    fn probe(&self, address: usize, report: ProbeReport) {
        let client = self.client.clone();
        let clock = self.clock;
        tokio::spawn(async move {
            let answer = client.probe(address).await;
            report(answer, clock.now());
        });
    }

    fn reconnect(&self, address: usize) {
        self.client.nodes.list[address].reconnect();
    }
}

impl HttpLink {
    pub(super) fn new(client: Client) -> Self {
        Self { client, clock: RuntimeClock::new() }
    }

    /// Sends a request, and returns its answer with any status.
    async fn post(
        &self,
        address: usize,
        request: &Request,
        expectation: Option<&Expectation>,
        reuse: Reuse<'_>,
    ) -> Result<Response<Bytes>, ClientError> {
        let mut head = self.client.request(address, Method::POST, "/v1/store");
        head = head.header(CONTENT_TYPE, "application/json");
        head = head.header(ACCEPT, const { HeaderValue::from_static(wire::answer::ACCEPT) });
        if let Some(expectation) = expectation {
            head = head.header(IDENTITY, expectation.to_string());
        }
        if request.hides_bookkeeping() {
            head = head.header(Request::HIDE_HEADER, Request::HIDE_BOOKKEEPING);
        }

        let node = &self.client.nodes.list[address];
        let request = self.client.complete(node, head, wire::request::encode(request).into())?;
        let (connection, response) = send_now(node, request, reuse).await?;
        check_head(response.status(), response.headers())?;
        node.pool.finish(connection, response, ANSWER_BYTES_MAX).await
    }
}

fn answer_in(response: &Response<Bytes>) -> Result<StoreAnswer, Failure> {
    if !response.status().is_success() {
        return Err(failure_of_refusal(response));
    }
    wire::answer::parse(response.body().clone()).map_err(|why| Failure {
        may_take_effect: true,
        ..Failure::new(Cause::Foreign, ClientError::Answer(why))
    })
}

fn failure_of_refusal(response: &Response<Bytes>) -> Failure {
    let status = response.status();
    wire::refusal::parse(status.as_u16(), response.body(), |detail| {
        let error = refused(status, response.body());
        if status == StatusCode::UNAUTHORIZED && detail.is_some() {
            return format!("{error}; a program passes its token to `connect_with`");
        }
        error.to_string()
    })
}

fn failure_of(error: &ClientError) -> Failure {
    let cause = match error {
        ClientError::Tls(_) => Cause::Untrusted,
        _ if error.is_foreign() => Cause::Foreign,
        _ if error.is_temporary() => Cause::Temporary,
        _ => Cause::Refused,
    };
    let may_take_effect = error.may_take_effect() || cause == Cause::Foreign;
    Failure { may_take_effect, ..Failure::new(cause, error) }
}
