//! An [`EventStore`] on a server or a cluster.

mod in_process;
mod own_runtime;

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, Response, StatusCode};
use bytes::Bytes;
use strandline::tools::{Attempt, Boxed, Link, Timer, store_on};
use strandline::{EventStore, StoreError};
use strandline_core::Monotonic;
use strandline_core::remote::{Answer, Cause, Failure, Nodes, Reply, Statement};
use tokio::time::{sleep, timeout};

use super::refusal::refused;
use super::route::{REPEAT_FOR, Route};
use super::{Client, ClientError, Reuse, Token, no_answer};
use crate::store::service::RuntimeClock;
use crate::store::{IDENTITY, wire};
pub use in_process::store_of;
use own_runtime::OwnRuntime;

/// The longest answer. It has about 1 MiB of events, and the rest of an atomic batch.
const ANSWER_BYTES_MAX: usize = 128 << 20;
/// An attempt gets another millisecond for this many bytes of its request.
const UPLOAD_BYTES_PER_MS: usize = 1_000;

/// Returns the store of a server, or of the nodes of a cluster, whose addresses are separated by commas. It has the
/// same calls and guarantees as [`EventStore::open`].
///
/// ```no_run
/// use strandline::{OwnedDraft, StoreError};
///
/// # fn main() -> Result<(), StoreError> {
/// let store = strandline_http::connect("http://a:7878,http://b:7878")?;
/// store.append(&[OwnedDraft::new("booked", "/hotel", "{}").tag("room:1")])?;
/// # Ok(())
/// # }
/// ```
///
/// This call sends nothing, and starts one thread. A later call repeats its request after a lost answer, also at
/// another node, and its events are stored only once. It gives up if no server answers for a minute. Connect once, and
/// share the store or its clones. [`Client::new`] describes the addresses, and `unix:PATH` names a socket.
///
/// # Errors
/// Returns [`StoreError::Invalid`] if an address has another form.
pub fn connect(addresses: &str) -> Result<EventStore, StoreError> {
    let client = match addresses.strip_prefix("unix:") {
        Some(path) => Client::unix(path),
        None => Client::new(addresses).map_err(invalid_address)?,
    };
    connect_with(client, REPEAT_FOR)
}

/// Works like [`connect`] with the addresses and the token of a client. A call gives up if no server answers for
/// `timeout`.
///
/// ```no_run
/// use std::time::Duration;
/// use strandline_http::client::Client;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let token = std::fs::read_to_string("token")?;
/// let client = Client::new("https://events.example.com")?.with_token(token.trim());
/// let store = strandline_http::connect_with(client, Duration::from_secs(60))?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Returns [`StoreError::Invalid`] if no header can have the token, and [`StoreError::Unavailable`] if the system
/// cannot start a thread.
pub fn connect_with(client: Client, timeout: Duration) -> Result<EventStore, StoreError> {
    if client.token.as_ref().is_some_and(|Token(token)| token.contains(char::is_control)) {
        let message =
            "the token has a control character, such as the line feed at the end of a file; trim it";
        return Err(Failure::new(Cause::Invalid, message).into());
    }
    let store = on_own_runtime(|| HttpLink::new(client), timeout);
    store.map_err(|error| {
        Failure::new(Cause::Temporary, format_args!("cannot start a thread: {error}")).into()
    })
}

fn invalid_address(error: ClientError) -> Failure {
    let ClientError::Address { address } = error else { return Failure::new(Cause::Invalid, error) };
    let message = format_args!(
        "`{address}` is not the address of a server; use http://HOST:PORT, https://HOST:PORT or unix:PATH, or open a directory with `EventStore::open`"
    );
    Failure::new(Cause::Invalid, message)
}

fn on_own_runtime<L: Link>(link: impl FnOnce() -> L, timeout: Duration) -> io::Result<EventStore> {
    // A forked process has the random keys of its parent, so the id of the process is mixed in.
    let high = strandline::random_seed() ^ u64::from(std::process::id());
    let first_id = u128::from(high) << 64 | u128::from(strandline::random_seed());
    Ok(store_on(OwnRuntime::new(link)?, timeout, first_id))
}

impl Client {
    /// Returns a store whose async calls run on the caller's runtime, for a simulation. Each store needs other `ids`.
    #[doc(hidden)]
    #[must_use]
    pub fn store_on_this_runtime(self, timeout: Duration, ids: u64) -> EventStore {
        store_on(HttpLink::new(self), timeout, u128::from(ids) << 64)
    }
}

/// Sends requests on the current runtime.
struct HttpLink {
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
    fn address(&self) -> String {
        self.client.address()
    }

    fn address_of(&self, node: usize) -> String {
        self.client.nodes.list[node].name.clone()
    }

    fn nodes(&self) -> Nodes {
        Nodes { count: self.client.nodes.list.len(), preferred: self.client.nodes.preferred() }
    }

    fn attempt<'a>(&'a self, attempt: Attempt<'a>) -> Boxed<'a, Reply> {
        Box::pin(async move {
            let mut route = Route::at(&self.client, attempt.node);
            let reply = self.attempt_at(&route, attempt).await;
            if let Err(failure) = &reply.answer
                && !matches!(failure.cause, Cause::Invalid | Cause::TooLong)
            {
                route.move_on();
            }
            reply
        })
    }
}

impl HttpLink {
    fn new(client: Client) -> Self {
        Self { client, clock: RuntimeClock::new() }
    }

    async fn attempt_at(&self, route: &Route, attempt: Attempt<'_>) -> Reply {
        let limit = Duration::from_millis(attempt.limit_ms);
        let pause = route.pause();
        if !pause.is_zero() {
            sleep(pause.min(limit)).await;
        }
        if pause > limit {
            return Failure::new(Cause::Temporary, "the server has asked for a pause").into();
        }

        let was_lost = AtomicBool::new(false);
        let mut reply = match self.post(route.node(), attempt, &was_lost).await {
            Ok(response) => Reply { answer: answer_in(&response), statement: statement_in(&response) },
            Err(error) => failure_of(&error).into(),
        };
        if let Err(failure) = &mut reply.answer {
            failure.may_take_effect |= was_lost.load(Ordering::Relaxed);
        }
        reply
    }

    /// Sends a request, and returns its answer with any status.
    async fn post(
        &self,
        node: usize,
        attempt: Attempt<'_>,
        was_lost: &AtomicBool,
    ) -> Result<Response<Bytes>, ClientError> {
        let mut head =
            self.client.request(node, Method::POST, "/v1/store").header(CONTENT_TYPE, "application/json");
        if let Some(expectation) = attempt.expectation {
            head = head.header(IDENTITY, expectation.to_string());
        }
        let body = wire::request::encode(attempt.request);
        let upload_ms = (body.len() / UPLOAD_BYTES_PER_MS) as u64;
        let limit = Duration::from_millis(attempt.limit_ms.saturating_add(upload_ms));

        let node = &self.client.nodes.list[node];
        // No thread watches the idle connections of a lane.
        let reuse = if attempt.may_block { Reuse::Repeating(was_lost) } else { Reuse::Watched(was_lost) };
        let sent = self.client.send(node, head, body.into(), reuse);
        let (connection, response) = timeout(limit, sent).await.map_err(|_| no_answer())??;

        // The server has ended its wait when it sends the head.
        let piece_limit = Duration::from_millis(attempt.limit_ms.saturating_sub(attempt.request.wait_ms));
        node.pool.finish(connection, response, ANSWER_BYTES_MAX, piece_limit).await
    }
}

fn answer_in(response: &Response<Bytes>) -> Result<Answer, Failure> {
    if !response.status().is_success() {
        return Err(failure_of_refusal(response));
    }
    wire::answer::parse(response.body()).map_err(|why| Failure {
        may_take_effect: true,
        ..Failure::new(Cause::Refused, ClientError::Answer(why))
    })
}

fn statement_in(response: &Response<Bytes>) -> Option<Statement> {
    let text = response.headers().get(IDENTITY)?.to_str().ok()?;
    text.parse().ok()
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
    let cause = if error.is_temporary() { Cause::Temporary } else { Cause::Refused };
    Failure { may_take_effect: error.may_take_effect(), ..Failure::new(cause, error) }
}
