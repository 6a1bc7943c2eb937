//! Reads request bodies, and limits the memory of all requests together.
//!
//! A request counts with what it holds: first its body, then its events, and last its answer. Parsing needs
//! several times the memory of a body for a moment, so long bodies take turns.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::http::header::{CONTENT_ENCODING, CONTENT_LENGTH};
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use futures_util::FutureExt as _;
use http_body_util::BodyExt as _;
use tokio::sync::Semaphore;
use tokio::time::timeout;

use crate::backend::blocking;
use crate::encoding::utf8_text;
use crate::problem::Problem;
use crate::server::ServerSettings;
use serde::de::DeserializeOwned;

/// Memory is counted in units of this many bytes. Each request takes whole units.
const ROOM_BYTES: usize = 1 << 10;
/// The longest body that is parsed on the thread that received it, in bytes.
pub(crate) const SHORT_BYTES_MAX: usize = 64 << 10;
/// The length of all long bodies that are parsed at the same time, in bytes. A longer one is parsed alone.
const PARSED_BYTES_MAX: u32 = 16 << 20;

/// Refuses an encoded body, because the server does not decode bodies. A compressed body would be invalid
/// JSON, or would be stored as unreadable data.
pub(crate) fn check_encoding(headers: &HeaderMap) -> Result<(), Problem> {
    let mut encodings = headers.get_all(CONTENT_ENCODING).iter().map(|value| value.as_bytes());
    match encodings.find(|encoding| !encoding.eq_ignore_ascii_case(b"identity")) {
        None => Ok(()),
        Some(encoding) => {
            let encoding = String::from_utf8_lossy(encoding);
            let detail = format!("`Content-Encoding: {encoding}` is not supported; send the body without it");
            Err(Problem::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, detail))
        }
    }
}

/// Reads bodies within the limits of [`ServerSettings`].
#[derive(Debug)]
pub(crate) struct Bodies {
    bytes_max: usize,
    timeout: Duration,
    memory: Arc<Memory>,
    /// What is left of [`PARSED_BYTES_MAX`].
    turns: Arc<Semaphore>,
}

/// The memory of all requests, in units.
#[derive(Debug)]
struct Memory {
    /// The most units that one request is counted with. Without this cap, a batch of tiny events could never
    /// succeed under a low limit.
    share_max: usize,
    free: AtomicUsize,
}

/// The memory of one request. It counts until this is dropped.
#[derive(Debug)]
pub(crate) struct Room {
    memory: Arc<Memory>,
    units: usize,
}

impl Room {
    /// Counts this many bytes from now on.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), Problem> {
        self.shrink_to(bytes);
        let more = bytes.div_ceil(ROOM_BYTES).min(self.memory.share_max) - self.units;
        let take = |free: usize| free.checked_sub(more);
        if more > 0 && self.memory.free.try_update(Ordering::Relaxed, Ordering::Relaxed, take).is_err() {
            let detail = "too many large requests at once; try again in a moment";
            return Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, detail));
        }
        self.units += more;
        Ok(())
    }

    pub(crate) fn shrink_to(&mut self, bytes: usize) {
        let less = self.units.saturating_sub(bytes.div_ceil(ROOM_BYTES));
        if less > 0 {
            self.units -= less;
            self.memory.free.fetch_add(less, Ordering::Relaxed);
        }
    }

    /// Shrinks the room to the size of an answer, and holds it until the answer is sent.
    pub(crate) fn keep(mut self, bytes: Vec<u8>) -> Bytes {
        self.shrink_to(bytes.capacity());
        Bytes::from_owner(CountedBody { bytes, room: self })
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// A complete body.
#[derive(Debug)]
pub(crate) struct CountedBody {
    pub(crate) bytes: Vec<u8>,
    pub(crate) room: Room,
}

impl AsRef<[u8]> for CountedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Bodies {
    pub(crate) fn new(settings: &ServerSettings) -> Self {
        let ServerSettings { body_bytes_max: bytes_max, bodies_bytes_max, body_timeout: timeout, .. } =
            *settings;
        let all = bodies_bytes_max.max(bytes_max).div_ceil(ROOM_BYTES);
        let share_max = (all - all / 4).max(bytes_max.div_ceil(ROOM_BYTES));
        let memory = Arc::new(Memory { share_max, free: AtomicUsize::new(all) });
        Self { bytes_max, timeout, memory, turns: Arc::new(Semaphore::new(PARSED_BYTES_MAX as usize)) }
    }

    /// Reads a whole body. Refuses it if it is too long or takes too long to arrive.
    pub(crate) async fn read(&self, headers: &HeaderMap, body: Body) -> Result<CountedBody, Problem> {
        let announced = headers.get(CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse().ok());
        let expected = self.check(announced.unwrap_or(self.bytes_max))?;
        let mut collected = pin!(self.collect(body, expected));
        // Most bodies arrive with their head, and need no timer.
        if let Some(body) = collected.as_mut().now_or_never() {
            return body;
        }
        let late = |_| Problem::new(StatusCode::REQUEST_TIMEOUT, "the body took too long to arrive");
        Box::pin(timeout(self.timeout, collected)).await.map_err(late)?
    }

    fn check(&self, len: usize) -> Result<usize, Problem> {
        if len > self.bytes_max {
            let detail =
                format!("the body is longer than {} bytes; send fewer or smaller events", self.bytes_max);
            return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
        }
        Ok(len)
    }

    /// Reads a body into a buffer that grows as the bytes arrive. A request that only announces a long body
    /// therefore blocks no other request.
    async fn collect(&self, mut body: Body, expected: usize) -> Result<CountedBody, Problem> {
        // Copy all frames. Each is a part of a larger read buffer, which would stay in memory as long as the frame.
        let mut bytes = Vec::new();
        let mut room = Room { memory: Arc::clone(&self.memory), units: 0 };
        while let Some(frame) = body.frame().await {
            let frame = frame.map_err(|error| Problem::bad(format!("the body is incomplete: {error}")))?;
            let Ok(data) = frame.into_data() else { continue };
            let len = self.check(bytes.len() + data.len())?;
            if len > bytes.capacity() {
                let capacity = (2 * bytes.capacity()).min(expected).max(len);
                room.resize(capacity)?;
                bytes.reserve_exact(capacity - bytes.len());
            }
            bytes.extend_from_slice(&data);
        }
        Ok(CountedBody { bytes, room })
    }

    /// Parses a body of `len` bytes on another thread, when it is its turn.
    pub(crate) async fn parse_long<T: Send + 'static>(
        &self,
        len: usize,
        parse: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let bytes = u32::try_from(len).unwrap_or(u32::MAX).min(PARSED_BYTES_MAX);
        let turn = Arc::clone(&self.turns).acquire_many_owned(bytes).await;
        // The thread has the turn, because it continues if the request is cancelled.
        blocking(move || {
            let parsed = parse();
            drop(turn);
            parsed
        })
        .await
    }
}

/// Returns the text of a JSON body, without a byte order mark.
pub(crate) fn text(body: &[u8]) -> Result<&str, Problem> {
    utf8_text(body).map_err(|form| Problem::bad(format!("the body is {form}")))
}

/// Parses a short JSON object. `bad` turns the reason why the body is not one into the answer.
pub(crate) fn short_object<T: DeserializeOwned>(
    body: &[u8],
    bad: impl Fn(&str) -> Problem,
) -> Result<T, Problem> {
    // Such a body is parsed without a turn.
    if body.len() > SHORT_BYTES_MAX {
        let detail =
            format!("the body is longer than {SHORT_BYTES_MAX} bytes; send only the members of this request");
        return Err(Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail));
    }
    let body = text(body)?;
    // Without this check, an array of the values would be accepted too. `[null, 0]` would then drop all events.
    if !body.trim_ascii_start().starts_with('{') {
        return Err(bad("it is not an object"));
    }
    serde_json::from_str(body).map_err(|error| bad(&error.to_string()))
}

#[cfg(test)]
mod tests {
    use axum::http::Uri;
    use axum::http::header::CONTENT_TYPE;
    use strandline::bus::EventBus;

    use super::*;
    use crate::publish::{RequestHead, publish};
    use crate::server::ServerState;

    #[tokio::test]
    async fn a_long_batch_waits_for_its_turn_and_its_answer_counts() {
        let root = tempfile::TempDir::new().unwrap();
        let bus = EventBus::open(root.path()).unwrap();
        let server = ServerState::new(bus, ServerSettings::default()).await.unwrap();
        let (turns, free) = (&server.bodies.turns, || server.bodies.memory.free.load(Ordering::Relaxed));
        let (all, others) = (free(), turns.try_acquire_many(PARSED_BYTES_MAX - 1).unwrap());
        let kind = (CONTENT_TYPE, "application/cloudevents-batch+json".parse().unwrap());
        let caller = server.gate.tokens.caller(None);
        let head =
            Box::new(RequestHead { headers: HeaderMap::from_iter([kind]), uri: Uri::default(), caller });
        let body =
            " ".repeat(SHORT_BYTES_MAX) + r#"[{"specversion":"1.0","id":"1","source":"s","type":"t"}]"#;
        let mut request = pin!(publish(&server, head, body.into()));
        assert!(request.as_mut().now_or_never().is_none());
        assert_eq!(turns.available_permits(), 0, "a waiting request takes what is left");
        drop(others);
        let answer = request.await.unwrap();
        assert_eq!(free(), all - 1);
        drop(answer);
        assert_eq!(free(), all);
    }

    #[tokio::test]
    async fn an_answer_counts_until_it_is_dropped() {
        let bodies = Bodies::new(&ServerSettings {
            body_bytes_max: 4096,
            bodies_bytes_max: 4096,
            ..Default::default()
        });
        let read = async |len| bodies.read(&HeaderMap::new(), vec![0_u8; len].into()).await;
        let answer = read(4096).await.unwrap().room.keep(vec![0; 1024]);
        assert!(read(3072).await.is_ok());
        assert_eq!(read(3073).await.unwrap_err().status, StatusCode::TOO_MANY_REQUESTS);
        drop(answer);
        assert!(read(4096).await.is_ok());
    }

    #[tokio::test]
    async fn a_request_above_the_whole_limit_fits_beside_small_ones_but_not_twice() {
        let bodies = Bodies::new(&ServerSettings {
            body_bytes_max: 1024,
            bodies_bytes_max: 4096,
            ..Default::default()
        });
        let room = async || bodies.read(&HeaderMap::new(), "1".into()).await.unwrap().room;
        let (mut first, mut second) = (room().await, room().await);
        assert!(first.resize(1 << 20).is_ok() && second.resize(1 << 20).is_err());
    }

    #[tokio::test]
    async fn a_cancelled_request_keeps_its_turn_until_its_body_is_parsed() {
        let (bodies, (end, ended)) =
            (Bodies::new(&ServerSettings::default()), std::sync::mpsc::channel::<()>());
        assert!(bodies.parse_long(17 << 20, move || ended.recv()).now_or_never().is_none());
        assert_eq!(bodies.turns.available_permits(), 0);
        drop(end);
        assert_eq!(bodies.parse_long(17 << 20, || 7).await, 7);
    }
}
