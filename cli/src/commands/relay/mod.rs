//! `relay`: copies events into a stream of NATS JetStream.

#[cfg(feature = "nats")]
mod compare;
#[cfg(feature = "nats")]
mod copy;
mod credentials;

use std::path::PathBuf;

use clap::Args;

pub(crate) use self::credentials::NatsFlags;
#[cfg(not(feature = "nats"))]
use crate::outcome::{Failure, Outcome, cannot_run};

/// Copy the events of a bus or a session into a stream of NATS JetStream.
///
/// The stream gets each event once and in order, under the number of the event. So the stream itself shows
/// where to continue after an interruption. The command creates the stream if it does not exist, and then
/// waits for new events.
///
/// Each message has the payload of an event. The headers ce-type, ce-source, ce-id and ce-time describe
/// events of a bus, as in the CloudEvents binding for NATS. Tags are in the header ce-strandlinetags.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of a bus, a journal of events or a session
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Journal to copy, if the directory has several; for a session, the default is its events
    #[arg(long, value_name = "NAME")]
    journal: Option<String>,
    /// Addresses of the NATS servers, separated by commas
    #[arg(long, value_name = "URLS")]
    to: String,
    /// Stream that gets the events
    #[arg(long, value_name = "NAME")]
    stream: String,
    /// Number of servers that store each event, if the stream is created; 1 for a single server
    #[arg(long, value_name = "N", default_value_t = 3)]
    replicas: usize,
    /// Stop after the last event instead of waiting for new ones
    #[arg(long)]
    once: bool,
    #[command(flatten)]
    nats: NatsFlags,
}

/// Reports that the program was built without NATS.
#[cfg(not(feature = "nats"))]
pub(crate) fn missing() -> Failure {
    cannot_run!(
        "this program was built without NATS; install it with `cargo install --path cli --features nats`"
    )
}

#[cfg(not(feature = "nats"))]
pub(crate) fn run(_: &Flags) -> Result<Outcome, Failure> {
    Err(missing())
}

#[cfg(feature = "nats")]
pub(crate) use copy::run;
