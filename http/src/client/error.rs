//! The errors of a client.

use std::io;

use axum::http::StatusCode;
use strandline_core::store::{Cause, Failure, Sender};

use super::refusal::{FROM_PROXY, NOT_FROM_BUS};
use super::sse::SseError;
use crate::Gap;

/// The reason why a request failed or a subscription ended.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClientError {
    /// The address is not valid.
    #[error(
        "`{address}` is not the address of a bus; use http://HOST:PORT or http://HOST:PORT/PATH, the same with https://, or a single unix:PATH"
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
    /// A connection to an `https://` address is not possible, for example because the certificate is not
    /// trusted. The request was not sent.
    #[error("no TLS connection is possible: {0}")]
    Tls(String),
}

/// The beginning of the server's answer to a path that it does not have.
pub(super) const NO_ROUTE: &str = "there is nothing at ";

impl From<SseError> for ClientError {
    fn from(error: SseError) -> Self {
        Self::Answer(error.to_string())
    }
}

impl ClientError {
    /// Whether the server does not know the subscription or the connection. A new connection can solve this.
    pub(super) fn is_unknown(&self) -> bool {
        let unknown = [StatusCode::CONFLICT, StatusCode::NOT_FOUND];
        // A proxy that changes the path would make every repetition fail.
        matches!(self, Self::Refused { status, detail } if unknown.contains(status) && !detail.starts_with(NO_ROUTE))
    }

    /// The status of a refusal.
    pub(super) const fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            _ => None,
        }
    }

    /// Whether the server, or a proxy in front of it, asks to try again.
    pub(super) fn is_temporary_answer(&self) -> bool {
        self.status().is_some_and(|status| Cause::of_status(status.as_u16()) == Cause::Temporary)
    }

    /// Whether a refusal has no explanation from the bus.
    pub(super) fn is_from_proxy(&self) -> bool {
        matches!(self, Self::Refused { detail, .. } if detail.starts_with(FROM_PROXY))
    }

    /// Whether another program than the bus is at the address, perhaps only for now.
    pub(super) fn is_foreign(&self) -> bool {
        match self {
            Self::Tls(_) => true,
            Self::Answer(why) => why.ends_with(NOT_FROM_BUS),
            Self::Refused { status, .. } => {
                let is_from_other = self.is_from_proxy() || status.is_redirection();
                is_from_other
                    && Failure::of_status(status.as_u16(), Sender::Proxy, "").cause == Cause::Foreign
            }
            _ => false,
        }
    }

    /// Whether such a program has answered the request, possibly after it has passed it on.
    pub(super) fn is_page(&self) -> bool {
        self.is_foreign() && !matches!(self, Self::Tls(_))
    }

    /// Whether the cause is in one node, so that another node can do better.
    pub(super) fn is_node_failure(&self) -> bool {
        match self {
            Self::Connection(_) | Self::Http(_) | Self::Tls(_) => true,
            Self::Refused { status: StatusCode::INSUFFICIENT_STORAGE, .. } => true,
            Self::Refused { status, .. } => {
                self.is_temporary_answer() && (status.is_server_error() || self.is_from_proxy())
            }
            _ => false,
        }
    }

    /// Whether a node may have executed the request despite this error, or may do so later. A proxy can give
    /// up after it has passed the request on.
    pub(super) fn may_take_effect(&self) -> bool {
        match self {
            // Other errors of this kind occur while connecting, before the request is sent.
            Self::Connection(error) => matches!(error.kind(), io::ErrorKind::TimedOut | io::ErrorKind::Other),
            Self::Tls(_) => false,
            _ => self.is_node_failure(),
        }
    }

    /// Whether the same request can succeed later.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::Connection(error) => error.kind() != io::ErrorKind::Unsupported,
            Self::Http(_) => true,
            _ => self.is_temporary_answer(),
        }
    }
}
