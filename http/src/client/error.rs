//! The errors of a client.

use std::io;

use axum::http::StatusCode;

use super::sse::SseError;
use crate::Gap;

/// The reason why a request failed or a subscription ended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The address is not valid.
    #[error(
        "`{address}` is not the address of a bus; use http://HOST:PORT or http://HOST:PORT/PATH, or unix:PATH on the command line"
    )]
    Address {
        /// The address, as the caller passed it, but without credentials.
        address: String,
    },
    /// The server refused the request.
    #[error("the server answered {status}: {detail}")]
    Refused {
        /// The HTTP status.
        status: StatusCode,
        /// The server's explanation.
        detail: String,
    },
    /// The server cannot be reached, stopped answering or shut down.
    #[error("the connection failed: {0}")]
    Connection(#[from] io::Error),
    /// The connection broke, or the server does not speak HTTP.
    #[error("the connection failed: {0}")]
    Http(#[from] hyper::Error),
    /// The answer is not one that a bus sends.
    #[error("unexpected answer from the server: {0}")]
    Answer(String),
    /// Another connection took over the subscription, or the subscription was removed.
    #[error("another connection took over the subscription, or the subscription was removed")]
    Ended,
    /// The condition of [`publish_if`](super::Client::publish_if) does not hold. No attempt has published the
    /// batch, and none will.
    #[error("event {sequence} breaks the condition, so nothing was published; read it, and decide again")]
    Conflict {
        /// The number of an event that breaks the condition.
        sequence: u64,
    },
    /// [`load`](super::Client::load) found a gap, so events of the entity may be missing.
    #[error(
        "the events cannot be loaded completely ({}); rebuild your state from another source, and load the events after it",
        .0.to_text()
    )]
    Incomplete(Gap),
    /// A load names no source, so no condition could cover its events.
    #[error("no source is named; pass the sources to load to `Unchanged::new`")]
    NoSources,
}

impl From<SseError> for ClientError {
    fn from(error: SseError) -> Self {
        Self::Answer(error.to_string())
    }
}

impl ClientError {
    /// Whether the server does not know the subscription or the connection. A new connection can solve this.
    pub(super) fn is_unknown(&self) -> bool {
        let unknown = [StatusCode::CONFLICT, StatusCode::NOT_FOUND];
        matches!(self, Self::Refused { status, .. } if unknown.contains(status))
    }

    /// The status of a refusal.
    pub(super) const fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Whether the cause is in one node, so that another node can do better.
    pub(super) fn is_node_failure(&self) -> bool {
        matches!(self, Self::Connection(_) | Self::Http(_))
            || self.status().is_some_and(|status| matches!(status.as_u16(), 502..=504 | 507))
    }

    /// Whether a node may have executed the request despite this error, or may do so later.
    pub(super) fn may_take_effect(&self) -> bool {
        match self {
            // Other errors of this kind occur while connecting, before the request is sent.
            Self::Connection(error) => matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::Other),
            _ => self.is_node_failure(),
        }
    }

    /// Whether the same request can succeed later.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::Connection(_) | Self::Http(_) => true,
            Self::Refused { status, .. } => {
                *status == StatusCode::TOO_MANY_REQUESTS || *status == StatusCode::SERVICE_UNAVAILABLE
            }
            Self::Address { .. }
            | Self::Answer(_)
            | Self::Ended
            | Self::NoSources
            | Self::Conflict { .. }
            | Self::Incomplete(_) => false,
        }
    }
}
