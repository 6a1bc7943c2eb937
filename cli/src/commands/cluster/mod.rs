//! `cluster`: the commands for a session or an event bus that runs on several machines.

mod leave;
mod takeover;
#[cfg(feature = "nats")]
mod view;

use clap::{Args, Subcommand};

use crate::commands::relay::NatsFlags;
use crate::outcome::{Failure, Outcome};

/// Show, trim, take over or leave a session or an event bus that runs on several machines.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(subcommand)]
    command: ClusterCommand,
}

#[derive(Subcommand)]
enum ClusterCommand {
    Status(StatusFlags),
    Trim(TrimFlags),
    Takeover(takeover::Flags),
    Leave(leave::Flags),
}

/// Remove old records from the log of a session.
///
/// The nodes have these records in their own journals. A node that does not run now may need a copy of
/// another node's directory later. The log of an event bus drops its oldest records by itself.
#[derive(Args)]
pub(crate) struct TrimFlags {
    /// Name of the cluster
    name: String,
    /// Addresses of the NATS servers, separated by commas
    #[arg(long, value_name = "URLS")]
    servers: String,
    /// Number of records to keep
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(100..))]
    keep: u64,
    #[command(flatten)]
    nats: NatsFlags,
}

/// Show which node leads, how far each node is, and whether all have the same digest.
///
/// `behind` is the number of commands that a node has not recorded yet. `digest` is the beginning of the
/// SHA-256 digest that `replay-check` prints, after the command `executed`.
///
/// An event bus has no leader. It needs no digests, because all nodes copy the same events. Nodes that do not
/// run are not shown. A NATS server counts only if it has all records from before the command.
///
/// `roster` has the nodes for which a new stream would wait if this one were lost.
///
/// The exit code is 1 if no node leads, or if a node is not ready, warns or has another digest, or if one in
/// the roster is absent. It is also 1 if the stream is deleted or over 80% full, has one replica, or lacks a leader or a server.
#[derive(Args)]
pub(crate) struct StatusFlags {
    /// Name of the cluster
    name: String,
    /// Addresses of the NATS servers, separated by commas
    #[arg(long, value_name = "URLS")]
    servers: String,
    /// Number of nodes that must run, even if the roster has fewer
    #[arg(long, value_name = "N")]
    nodes: Option<usize>,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nats: NatsFlags,
}

/// Runs the command of the flags.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    match &flags.command {
        ClusterCommand::Leave(flags) => leave::run(flags),
        #[cfg(feature = "nats")]
        ClusterCommand::Status(flags) => status(flags),
        #[cfg(feature = "nats")]
        ClusterCommand::Trim(flags) => trim(flags),
        #[cfg(feature = "nats")]
        ClusterCommand::Takeover(flags) => takeover::run(flags),
        #[cfg(not(feature = "nats"))]
        _ => Err(super::relay::missing()),
    }
}

#[cfg(feature = "nats")]
fn trim(flags: &TrimFlags) -> Result<Outcome, Failure> {
    use std::io::Write as _;

    let runtime = crate::input::server_flags::runtime()?;
    let login = flags.nats.login(&flags.servers)?;
    let trimmed = strandline_cluster::nats::trim(&flags.servers, login, &flags.name, flags.keep);
    let (view, removed) = runtime.block_on(trimmed)?;

    let nodes: Vec<_> =
        view.nodes.iter().map(|node| crate::output::terminal::printable(&node.node)).collect();
    writeln!(
        std::io::stdout(),
        "removed {removed} records, kept the newest {}; running nodes: {}",
        flags.keep,
        nodes.join(", ")
    )?;
    Ok(Outcome::Sound)
}

#[cfg(feature = "nats")]
fn status(flags: &StatusFlags) -> Result<Outcome, Failure> {
    use strandline_cluster::nats::inspect;

    let runtime = crate::input::server_flags::runtime()?;
    let login = flags.nats.login(&flags.servers)?;
    let view = runtime.block_on(inspect(&flags.servers, login, &flags.name))?;

    let document = view::StatusDocument::new(&view, flags.nodes);
    crate::output::terminal::print_report(&document, flags.json, |out| document.print(out))?;
    document.problems.iter().for_each(crate::outcome::warn);
    Ok(if document.problems.is_empty() { Outcome::Sound } else { Outcome::Problem })
}
