//! The errors of a cluster on JetStream.

use std::io;

/// The reason why a cluster on JetStream cannot be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NatsError {
    /// No server answers, or the servers refuse the credentials.
    #[error("no connection to {servers}: {error}; check the addresses, the credentials and TLS")]
    Connect {
        /// The addresses.
        servers: Box<str>,
        /// The reason.
        error: async_nats::ConnectError,
    },
    /// An address is invalid.
    #[error(
        "address {number} of the NATS servers: {problem}; write `nats://HOST:PORT`, with `USER:PASSWORD@` or `TOKEN@` before the host if needed, and in these `%2C` for a comma and `%25` for a percent sign"
    )]
    #[non_exhaustive]
    Address {
        /// The place of the address in the list, from 1 on.
        number: usize,
        /// The mistake.
        problem: &'static str,
    },
    /// A name or a setting is invalid.
    #[error("{0}")]
    Invalid(&'static str),
    /// A server could lose records, or does not report whether it could.
    #[error("NATS server {name}: {why}")]
    Server {
        /// The name of the server.
        name: Box<str>,
        /// The reason.
        why: Box<str>,
    },
    /// The servers accept only short messages.
    #[error(
        "the servers accept messages of {found} bytes, but commands can be longer; set `max_payload: 1MB` in their configuration"
    )]
    ShortMessages {
        /// The limit of the servers.
        found: usize,
    },
    /// The stream cannot be opened, created or changed, or could lose records.
    #[error("stream {name}: {why}")]
    Stream {
        /// The name of the stream.
        name: Box<str>,
        /// The reason.
        why: Box<str>,
    },
    /// An event is longer than the servers accept.
    #[error(
        "event {event} has {found} bytes with its headers, but the servers accept messages of {max}; raise `max_payload` in their configuration"
    )]
    TooLong {
        /// The number of the event.
        event: strandline_core::Seq,
        /// The length of the event and its headers.
        found: usize,
        /// The limit of the servers.
        max: usize,
    },
    /// No thread could be started.
    #[error("no thread could be started for the connection: {0}")]
    Thread(io::Error),
    /// The connection was closed.
    #[error("the connection was closed")]
    Closed,
}
