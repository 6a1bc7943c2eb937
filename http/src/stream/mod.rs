//! Delivers events to subscribers: `GET /v1/events` and `/v1/subscriptions`.

pub(crate) mod message;
mod message_cache;
pub(crate) mod subscriptions;

use std::convert::Infallible;
use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, Uri};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::stream::{self, StreamExt as _};
use message::{BEFORE_FIRST, Notice};
use message_cache::{NoRoom, Queue};
use strandline::bus::{AckMode, EventBatch, Filter, GapReason, Received, SubscribeRequest, SubscriptionGap};
use strandline_core::storage::HistoryId;
use strandline_core::{ReadError, Seq};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use crate::access::{Caller, Role};
use crate::backend::{Backend, Subscriber};
use crate::connections::{Shutdown, Streamed};
use crate::observe::Metrics;
use crate::parameters::{Parameters, header, sequence};
use crate::problem::Problem;
use crate::server::{ServerState, SharedState};
use crate::{fetch, history};

pub use message::Gap;
pub(crate) use message::message_type;
pub use message::to_json;
pub(crate) use message_cache::MessageCache;
pub use subscriptions::{FilterDescription, SubscriptionDescription, SubscriptionDocument};

const PARAMETERS: &[&str] = &[
    "last_sequence",
    "source",
    "type",
    "domain",
    "subscription",
    "ack",
    "delivered",
    "history",
    "lastEventId",
];

const STREAM_HEADERS: [(&str, &str); 3] = [
    // Without a charset, many libraries read text as Latin-1.
    ("content-type", "text/event-stream; charset=utf-8"),
    // Proxies that compress or buffer answers would delay events.
    ("cache-control", "no-store, no-transform"),
    ("x-accel-buffering", "no"),
];

pub(crate) async fn subscribe<S: Backend>(
    State(shared): SharedState<S>,
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, Problem> {
    if fetch::is_requested(&headers) {
        return caller.reads(fetch::answer(&shared.backend, &headers, uri.query())).await?;
    }
    let prefix = crate::parameters::prefix(&headers)?;
    let mut request = parse_request(&headers, uri.query())?;
    caller.require(role_of(&request))?;
    let followed = history::followed(&headers, uri.query(), PARAMETERS)?;
    if let Some(known) = request.last_sequence.max(request.received) {
        caller.reads(shared.backend.confirm(known)).await??;
        caller.require(role_of(&request))?;
    }
    correct_position(&mut request, &shared.backend);
    answer(&shared, caller, request, followed, prefix).await
}

/// A durable stream creates or takes over its subscription, and can acknowledge.
const fn role_of(request: &SubscribeRequest) -> Role {
    if request.name.is_some() { Role::Write } else { Role::Read }
}

/// Answers `HEAD` like `GET`, but does not subscribe.
pub(crate) async fn check_subscription(
    Extension(caller): Extension<Caller>,
    headers: HeaderMap,
    uri: Uri,
) -> Result<Response, Problem> {
    if fetch::is_requested(&headers) {
        return fetch::check(&headers, uri.query());
    }
    let request = parse_request(&headers, uri.query())?;
    caller.require(role_of(&request))?;
    history::followed(&headers, uri.query(), PARAMETERS)?;
    Ok((STREAM_HEADERS, Body::empty()).into_response())
}

/// Parses a request for a stream. The header `Last-Event-ID`, which a client sends when it reconnects, takes
/// precedence over the query. Polyfills of EventSource send it as the parameter `lastEventId`.
///
/// If a durable subscription has explicit acknowledgements, the header names an event that the client has
/// received, but perhaps not processed. The stream then starts after the last acknowledgement, and skips the
/// events that the client has received.
pub(crate) fn parse_request(headers: &HeaderMap, query: Option<&str>) -> Result<SubscribeRequest, Problem> {
    let parameters =
        Parameters::parse(query, PARAMETERS).map_err(|refused| fetch::explain(refused, query))?;
    let id_in_header = header(headers, "Last-Event-ID")?;
    let id_in_query = parameters.one("lastEventId")?.filter(|id| !id.is_empty());
    let last_event_id = id_in_header.or(id_in_query);
    let last_sequence = match (last_event_id, parameters.one("last_sequence")?) {
        (Some(value), _) => Some(sequence("Last-Event-ID", value)?),
        (None, Some(value)) => Some(sequence("last_sequence", value)?),
        (None, None) => None,
    };
    let name = parameters.one("subscription")?;
    let ack_mode = match parameters.one("ack")? {
        None => AckMode::Explicit,
        Some("auto") => AckMode::OnReconnect,
        Some(other) => {
            return Err(Problem::bad(format!(
                "`ack={other}` is not supported; use ack=auto, or remove the parameter"
            )));
        }
    };

    let delivered = parameters.one("delivered")?.map(|value| sequence("delivered", value)).transpose()?;

    let is_explicit = name.is_some() && ack_mode == AckMode::Explicit;
    let (last_sequence, received) = match last_sequence {
        Some(received) if is_explicit && last_event_id.is_some() => (None, Some(received)),
        Some(zero) if !is_explicit && last_event_id == Some(BEFORE_FIRST) => (Some(zero), Some(zero)),
        last_sequence => (last_sequence, delivered),
    };
    let name = name.map(Into::into);
    let filter = parameters.filter()?;
    Ok(SubscribeRequest { name, filter, last_sequence, received, ack_mode })
}

/// Lets the stream start after the last event that the client received, in two cases:
///
/// - The subscription was removed, and its stored position with it.
/// - The journal ends before that event, so the client followed another journal. The bus then reports a gap.
fn correct_position<S: Backend>(request: &mut SubscribeRequest, backend: &S) {
    let SubscribeRequest { name, last_sequence, received, .. } = request;
    let Some((received, name)) = received.zip(name.as_deref()) else { return };
    let is_removed = last_sequence.is_none() && backend.find(name).is_none();
    if received > backend.last() || is_removed {
        *last_sequence = Some(received);
    }
}

/// A stream sends a heartbeat after it has sent nothing for this time.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// The pause before a client reconnects, in milliseconds.
const RETRY_MS: u32 = 1_000;
/// With `ack=auto`, a client reports its position only when it reconnects. So the server ends the stream this
/// long after the first event that the client has not reported yet.
const REPORT_AFTER: Duration = Duration::from_secs(30);
/// The pause before a client reconnects to report its position, in milliseconds.
const REPORT_RETRY_MS: u32 = 50;

/// The state that all streams of a server share.
#[derive(Clone, Debug)]
pub(crate) struct Streams {
    pub(crate) messages: Arc<MessageCache>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) shutdown: Arc<Shutdown>,
}

/// How the client confirms what it received.
enum Mode {
    /// The client sends acknowledgements in separate requests.
    Acknowledges,
    /// The client sends the last `id` when it reconnects.
    Reports {
        /// The time when the server ends the stream, so that the client reconnects. `None` while there is
        /// nothing new to report, and for a client without a durable subscription.
        by: Option<Instant>,
        is_durable: bool,
    },
}

/// The state of one stream.
struct EventStream<S: Backend> {
    backend: S,
    filter: Filter,
    subscriber: S::Subscriber,
    streams: Streams,
    /// Messages that were not sent to the client yet.
    queue: Queue,
    /// What the subscriber has received after these messages.
    held: Option<Result<Received, ReadError>>,
    in_flight: Arc<InFlight>,
    mode: Mode,
    /// The path that a proxy has removed from the request.
    prefix: String,
    heartbeat: Instant,
    /// The event after which the stream has begun.
    start: Seq,
    /// The position with which the client would reconnect. `None` if it would ask for all retained events again.
    reported: Option<Seq>,
    /// The oldest retained event when the stream last reported its position.
    first: Seq,
    is_over: bool,
}

/// Subscribes a client, and returns the stream as the answer.
async fn answer<S: Backend>(
    shared: &ServerState<S>,
    caller: Caller,
    mut request: SubscribeRequest,
    mut followed: Option<HistoryId>,
    prefix: &str,
) -> Result<Response, Problem> {
    let ServerState { backend, streams, .. } = shared;
    let role = role_of(&request);
    let name = request.name.clone();
    let filter = request.filter.clone();
    let mode = match (&name, request.ack_mode) {
        (Some(_), AckMode::Explicit) => Mode::Acknowledges,
        _ => Mode::Reports { by: None, is_durable: name.is_some() },
    };

    let mut greeting = format!("retry: {RETRY_MS}\n\n").into_bytes();
    let wants_all = request.last_sequence == Some(Seq::ZERO) && request.received.is_none();
    if request.name.is_none() && request.last_sequence.is_none() {
        // Fix the start position now, so that events published before the subscription starts are not missed.
        let last = backend.last();
        request.last_sequence = Some(last);
        request.received = Some(last);
        followed = None;
        greeting.extend(Notice::Live(last).encode());
    }

    let subscribes = async {
        match followed {
            Some(followed) => backend.subscribe_in(followed, request).await,
            None => backend.subscribe(request).await,
        }
    };
    let subscriber = caller.changes(role, subscribes).await??;
    let start = subscriber.status();
    if let Some(name) = name {
        let connection = subscriber.connection();
        greeting.extend(Notice::Subscribed { name, connection }.encode());
    }

    streams.metrics.streams.inc();
    let stream = EventStream {
        backend: backend.clone(),
        filter,
        subscriber,
        queue: streams.messages.queue(),
        held: None,
        streams: streams.clone(),
        in_flight: Arc::default(),
        mode,
        prefix: prefix.into(),
        heartbeat: Instant::now() + HEARTBEAT,
        start: start.map_or(Seq::ZERO, |start| start.passed),
        reported: if wants_all { None } else { start.map(|start| start.passed) },
        first: backend.first(),
        is_over: false,
    };

    let pieces = stream::unfold((Some(Bytes::from(greeting)), stream), |(greeting, mut stream)| async move {
        let bytes = match greeting {
            Some(greeting) => greeting,
            None => stream.next().await?,
        };
        let bytes = stream.in_flight.count(bytes);
        Some((Ok::<_, Infallible>(bytes), (None, stream)))
    });
    // The client sees a broken connection, and gets the refusal when it reconnects.
    let pieces = pieces.take_until(async move { caller.loses(role).await });
    let mut response = (STREAM_HEADERS, Extension(Streamed), Body::from_stream(pieces)).into_response();
    history::write(response.headers_mut(), backend.history());
    Ok(response)
}

impl<S: Backend> EventStream<S> {
    /// Returns the next bytes. `None` at the end of the stream.
    async fn next(&mut self) -> Option<Bytes> {
        if self.is_over {
            return None;
        }
        self.in_flight.room().await;
        match self.queue.next_piece() {
            Ok(None) => {}
            Ok(piece) => return piece,
            Err(NoRoom) => return self.evict(),
        }
        // Check the time here too. The timeout below never expires if the next event is always available at
        // once.
        if self.held.is_none() && self.mode.has_to_report(Instant::now()) {
            return self.end_for_report();
        }

        loop {
            let received = match self.held.take() {
                Some(held) => Some(held),
                None => self.receive().await,
            };
            let now = Instant::now();
            let Some(received) = received else {
                if self.mode.has_to_report(now) {
                    return self.end_for_report();
                }
                self.heartbeat = now + HEARTBEAT;
                return Some(self.position().unwrap_or(Bytes::from_static(b":\n\n")));
            };
            match self.encode(received) {
                Ok(None) if self.is_over => return None,
                Ok(None) => {}
                Ok(bytes) => {
                    self.heartbeat = now + HEARTBEAT;
                    return bytes;
                }
                Err(NoRoom) => return self.evict(),
            }
        }
    }

    /// Waits for the subscriber. Returns `None` if it is time to report a position, or for a heartbeat.
    async fn receive(&mut self) -> Option<Result<Received, ReadError>> {
        let wake_at = self.mode.report_by().map_or(self.heartbeat, |by| by.min(self.heartbeat));
        let skips_events =
            matches!(self.mode, Mode::Reports { is_durable: false, .. }) && !self.filter.is_all();
        // New events wake this task, even if they do not match.
        let is_trimmed = || skips_events && self.backend.first() > self.first;
        let trimmed = poll_fn(|_| if is_trimmed() { Poll::Ready(()) } else { Poll::Pending });
        tokio::select! {
            biased;
            () = self.streams.shutdown.wait() => Some(Ok(Received::Closed)),
            received = timeout_at(wake_at, self.subscriber.recv()) => received.ok(),
            () = trimmed => None,
        }
    }

    /// Queues a batch, and the small ones that are ready after it. Each commit is a batch, so a stream that is behind
    /// would otherwise need a piece for each event.
    fn queue_events(&mut self, mut batch: EventBatch) -> Result<(), NoRoom> {
        self.mode.deliver();
        let mut bytes = 0;
        loop {
            let count = self.queue.push(batch.events())?;
            self.streams.metrics.delivered.inc_by(count);
            self.reported = Some(batch.last());
            bytes += batch.events().map(|event| MESSAGE_BYTES + event.payload.len()).sum::<usize>();
            if bytes >= IN_FLIGHT_BYTES_MAX {
                return Ok(());
            }
            match self.subscriber.recv().now_or_never() {
                Some(Ok(Received::Events(next))) => batch = next,
                other => {
                    self.held = other;
                    return Ok(());
                }
            }
        }
    }

    fn encode(&mut self, received: Result<Received, ReadError>) -> Result<Option<Bytes>, NoRoom> {
        Ok(match received {
            Ok(Received::Events(batch)) => {
                self.queue_events(batch)?;
                self.queue.next_piece()?
            }
            Ok(Received::Gap(gap)) => {
                self.streams.metrics.gaps.get_or_create(&[("reason", gap.reason.label().to_string())]).inc();
                self.mode.deliver();
                self.reported = Some(gap.resume_after);
                let has_missed = gap.reason == GapReason::PastEnd && self.start < gap.to;
                let missed_after = has_missed.then_some(self.start.get());
                let gap = Gap { events: self.missed_events(&gap), missed_after, ..gap.into() };
                Some(Notice::Gap(gap).encode())
            }
            Ok(Received::AwaitingAck { sequence }) => Some(Notice::AwaitingAck(sequence).encode()),
            Ok(Received::TimedOut) => None,
            Ok(Received::Ended) => self.end(&Notice::TakenOver),
            Ok(Received::Closed) => self.shut_down(),
            Err(error) => {
                tracing::warn!("a stream ended, and its client has to reconnect: {error}");
                self.is_over = true;
                None
            }
        })
    }

    /// Reports how far the stream has looked, if the client would otherwise reconnect with an older position.
    /// Once events are dropped, an older position goes wrong in two ways:
    ///
    /// - The client gets a gap, although none of the dropped events matched its filter.
    /// - A client that began with 0 asks for all events again, and gets a gap for dropped ones that it has passed.
    fn position(&mut self) -> Option<Bytes> {
        self.first = self.backend.first();
        let now = self.subscriber.status().filter(|now| !now.is_gap_due)?;
        let passed = match self.mode {
            Mode::Acknowledges => return None,
            // The bus knows which events a durable subscriber has passed.
            Mode::Reports { is_durable: true, .. } => self.start,
            Mode::Reports { .. } => now.passed,
        };
        if self.reported >= Some(passed) {
            return None;
        }
        self.reported = Some(passed);
        Some(Notice::Passed(passed).encode())
    }

    fn shut_down(&mut self) -> Option<Bytes> {
        let position = self.position().unwrap_or_default();
        let notice = self.end(&Notice::Shutdown)?;
        Some([position, notice].concat().into())
    }

    /// Returns the URL of the missed events, if some of them are retained. The pages at this URL report the
    /// other missed events as gaps.
    fn missed_events(&self, gap: &SubscriptionGap) -> Option<String> {
        let is_known = matches!(gap.reason, GapReason::TooMany | GapReason::Expired);
        let are_retained = is_known && self.backend.first() <= gap.to;
        if !are_retained {
            return None;
        }
        Some(self.prefix.clone() + &fetch::page_url(gap.from.get(), gap.to.get(), &self.filter))
    }

    /// Ends the stream because the memory for unread messages is full. There is no notice, and the stream may
    /// end in the middle of a message. The client drops that message and reconnects.
    fn evict(&mut self) -> Option<Bytes> {
        self.streams.metrics.streams_evicted.inc();
        self.is_over = true;
        None
    }

    /// Ends the stream, so that the client reconnects and reports its position.
    fn end_for_report(&mut self) -> Option<Bytes> {
        self.is_over = true;
        Some(format!("retry: {REPORT_RETRY_MS}\n\n").into())
    }

    fn end(&mut self, notice: &Notice) -> Option<Bytes> {
        self.is_over = true;
        Some(notice.encode())
    }
}

impl Mode {
    const fn report_by(&self) -> Option<Instant> {
        match self {
            Self::Acknowledges => None,
            Self::Reports { by, .. } => *by,
        }
    }

    fn has_to_report(&self, now: Instant) -> bool {
        self.report_by().is_some_and(|by| by <= now)
    }

    /// Notes that the client has received something that it has to report.
    fn deliver(&mut self) {
        if let Self::Reports { by, is_durable: true } = self {
            by.get_or_insert_with(|| Instant::now() + REPORT_AFTER);
        }
    }
}

impl<S: Backend> Drop for EventStream<S> {
    fn drop(&mut self) {
        self.streams.metrics.streams.dec();
    }
}

/// A stream gives its connection no more bytes while the connection still has to send this many. The limit is
/// low, because each connection needs this memory for itself. The messages in the [cache](message_cache) are
/// shared by all connections.
const IN_FLIGHT_BYTES_MAX: usize = 16 << 10;
/// The usual size of a message without its payload.
const MESSAGE_BYTES: usize = 256;

/// Counts the bytes that a stream has given to its connection and that the connection has not sent yet.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    bytes: AtomicUsize,
    sent: Notify,
}

/// Bytes that are counted until they are dropped.
struct Counted {
    bytes: Bytes,
    in_flight: Arc<InFlight>,
}

impl InFlight {
    /// Counts bytes until the connection has sent and dropped them.
    pub(crate) fn count(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        self.bytes.fetch_add(bytes.len(), Ordering::SeqCst);
        Bytes::from_owner(Counted { bytes, in_flight: Arc::clone(self) })
    }

    /// Waits until the connection can take more bytes.
    pub(crate) async fn room(&self) {
        while self.bytes.load(Ordering::SeqCst) >= IN_FLIGHT_BYTES_MAX {
            self.sent.notified().await;
        }
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.in_flight.bytes.fetch_sub(self.bytes.len(), Ordering::SeqCst);
        self.in_flight.sent.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    use super::*;

    #[test]
    fn a_connection_gets_more_bytes_after_it_has_sent_some() {
        let in_flight = Arc::<InFlight>::default();
        let mut context = Context::from_waker(Waker::noop());
        let small = in_flight.count(Bytes::from_static(b"small"));
        assert_eq!(pin!(in_flight.room()).poll(&mut context), Poll::Ready(()));
        let large = in_flight.count(vec![0; IN_FLIGHT_BYTES_MAX].into());
        let mut room = pin!(in_flight.room());
        assert!(room.as_mut().poll(&mut context).is_pending());
        drop(small);
        assert!(room.as_mut().poll(&mut context).is_pending(), "the large piece is not sent yet");
        drop(large);
        assert_eq!(room.poll(&mut context), Poll::Ready(()));
    }
}
