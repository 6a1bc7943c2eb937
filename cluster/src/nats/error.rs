//! The errors of a cluster on JetStream.

use std::io;

use super::checks::command;
use super::monitor::VERSION_MIN;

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
    /// A server does not report its settings.
    #[error(
        "{monitor}: the server does not report whether it syncs each record: {error}; set `http_port: 8222` in its configuration, or name the monitors of all servers as `HOST:PORT` (`--monitors`, or `NatsSettings::monitors` in a program)"
    )]
    Monitor {
        /// The name of the server.
        monitor: Box<str>,
        /// The reason.
        error: io::Error,
    },
    /// A server confirms records before they are on disk.
    #[error(
        "{monitor}: the server confirms records before they are on disk, so a power loss can remove them; set `jetstream {{ sync_interval: always }}` in its configuration"
    )]
    NotSynced {
        /// The name of the server.
        monitor: Box<str>,
    },
    /// The servers accept only short messages.
    #[error(
        "the servers accept messages of {found} bytes, but commands can be longer; set `max_payload: 1MB` in their configuration"
    )]
    ShortMessages {
        /// The limit of the servers.
        found: usize,
    },
    /// A server that stores the stream accepts only short messages.
    #[error("{server}: the server accepts only short messages; set `max_payload: 1MB` in its configuration")]
    #[non_exhaustive]
    ShortMessagesAt {
        /// The name of the server.
        server: Box<str>,
    },
    /// A server is too old.
    #[error("{monitor}: the server has version {found}, but at least {}.{} is needed; update it", VERSION_MIN.0, VERSION_MIN.1)]
    Version {
        /// The name of the server.
        monitor: Box<str>,
        /// The version of the server.
        found: Box<str>,
    },
    /// The stream cannot be opened, created or changed.
    #[error("stream {name}: {why}")]
    Stream {
        /// The name of the stream.
        name: Box<str>,
        /// The reason.
        why: Box<str>,
    },
    /// A setting of the stream could lose commands.
    #[error("stream {stream}: {problem}; correct it with `{}`", command("nats stream edit", .stream, .flag))]
    Config {
        /// The name of the stream.
        stream: Box<str>,
        /// The wrong setting.
        problem: Box<str>,
        /// The flag that corrects it.
        flag: Box<str>,
    },
    /// The stream has another message instead of an event.
    #[error(
        "stream {stream}: it has another message instead of event {event}, because another program publishes to it or has replaced it; copy to a new stream"
    )]
    OtherMessage {
        /// The name of the stream.
        stream: Box<str>,
        /// The number of the event.
        event: strandline_core::Seq,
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
