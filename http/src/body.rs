//! Reads request bodies. There is a limit for each body, and another one for all bodies together.

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::header::CONTENT_LENGTH;
use axum::http::{HeaderMap, StatusCode};
use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::encoding::utf8_text;
use crate::problem::Problem;
use crate::server::ServerSettings;

/// The limit of all bodies is counted in units of this many bytes. Each body takes whole units.
const ROOM_BYTES: usize = 1 << 10;

/// Reads bodies within the limits of [`ServerSettings`].
#[derive(Debug)]
pub(crate) struct Bodies {
    bytes_max: usize,
    timeout: Duration,
    /// The memory that is left for bodies, in units of [`ROOM_BYTES`].
    room: Arc<Semaphore>,
}

/// A complete body. It counts towards the limit of all bodies until it is dropped.
#[derive(Debug)]
pub(crate) struct ReceivedBody {
    pub(crate) bytes: Bytes,
    _room: OwnedSemaphorePermit,
}

impl Bodies {
    pub(crate) fn new(settings: &ServerSettings) -> Self {
        let ServerSettings { body_bytes_max: bytes_max, bodies_bytes_max, body_timeout: timeout, .. } =
            *settings;
        let room = bodies_bytes_max.max(bytes_max).div_ceil(ROOM_BYTES);
        Self { bytes_max, timeout, room: Arc::new(Semaphore::new(room.min(Semaphore::MAX_PERMITS))) }
    }

    /// Reads a whole body. Refuses it if it is too long or takes too long to arrive.
    pub(crate) async fn read(&self, headers: &HeaderMap, body: Body) -> Result<ReceivedBody, Problem> {
        let max = self.bytes_max;
        let too_long = || {
            let detail = format!("the body is longer than {max} bytes; send fewer or smaller events");
            Problem::new(StatusCode::PAYLOAD_TOO_LARGE, detail)
        };
        let announced = headers.get(CONTENT_LENGTH).and_then(|len| len.to_str().ok()?.parse::<u64>().ok());
        if announced.is_some_and(|len| len > max as u64) {
            return Err(too_long());
        }
        match timeout(self.timeout, self.collect(Limited::new(body, max))).await {
            Ok(Ok(read)) => Ok(read),
            Ok(Err(BodyError::NoRoom)) => {
                let detail = "too many large requests at once; try again in a moment";
                Err(Problem::new(StatusCode::TOO_MANY_REQUESTS, detail))
            }
            Ok(Err(BodyError::Body(error))) if error.is::<LengthLimitError>() => Err(too_long()),
            Ok(Err(BodyError::Body(error))) => Err(Problem::bad(format!("the body is incomplete: {error}"))),
            Err(_) => Err(Problem::new(StatusCode::REQUEST_TIMEOUT, "the body took too long to arrive")),
        }
    }

    /// Reads a body. Takes memory from the limit of all bodies only for bytes that have arrived. A request
    /// that only announces a long body therefore blocks no other request.
    async fn collect(&self, mut body: Limited<Body>) -> Result<ReceivedBody, BodyError> {
        let mut room = Arc::clone(&self.room).try_acquire_many_owned(0).map_err(|_| BodyError::NoRoom)?;
        // Copy all frames into one buffer. Each frame is a part of a larger read buffer, which would stay in
        // memory as long as the frame.
        let mut bytes = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(BodyError::Body)?.into_data() else { continue };
            let more = (bytes.len() + data.len()).div_ceil(ROOM_BYTES).saturating_sub(room.num_permits());
            let more = u32::try_from(more).unwrap_or(u32::MAX);
            room.merge(Arc::clone(&self.room).try_acquire_many_owned(more).map_err(|_| BodyError::NoRoom)?);
            bytes.extend_from_slice(&data);
        }
        Ok(ReceivedBody { bytes: bytes.freeze(), _room: room })
    }
}

/// The reason why a body could not be read.
enum BodyError {
    NoRoom,
    Body(Box<dyn std::error::Error + Send + Sync>),
}

/// Returns the text of a JSON body, without a byte order mark.
pub(crate) fn text(body: &[u8]) -> Result<&str, Problem> {
    utf8_text(body).map_err(|form| Problem::bad(format!("the body is {form}")))
}
