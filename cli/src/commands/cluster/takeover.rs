//! `cluster takeover`: lets one directory continue a stopped cluster.

use std::path::PathBuf;

use clap::Args;
#[cfg(feature = "nats")]
use {
    crate::input::directory::open_disk,
    crate::outcome::{Failure, Outcome, cannot_run},
    crate::output::terminal::printable,
    std::io::{self, Write as _},
    strandline::{Directory, tools::read_any_membership},
    strandline_cluster::{TakenOver, nats::Force, nats::take_over},
};

use crate::commands::relay::NatsFlags;

/// Make one directory the only one that can continue a stopped cluster.
///
/// Only this command lets the directory of a node, or a copy of it, write outside its stream. Run it before you erase,
/// import, go back to one machine, rename the cluster, or move to other NATS servers. Stop all nodes first.
///
/// The directory gets the events or commands that it lacks. The command then closes the stream, so the other nodes are
/// refused, even after a reboot. To undo that, start this directory as a node again. If the command is interrupted,
/// repeat it.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of a stopped node, or a restored copy of one
    directory: PathBuf,
    /// Addresses of the NATS servers, separated by commas [default: those that the node has last used]
    #[arg(long, value_name = "URLS")]
    servers: Option<String>,
    /// Also accept a copy, or a lost, restored or closed stream, and give up the events that only other directories
    /// have; first start all nodes that survive
    #[arg(long)]
    force: bool,
    /// Confirm that the NATS servers and their stream are lost for good, if none of them answers
    #[arg(long, requires = "force")]
    servers_lost: bool,
    #[command(flatten)]
    nats: NatsFlags,
}

#[cfg(feature = "nats")]
pub(super) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let path = &flags.directory;
    let refused = |why: String| cannot_run!("{}: {why}", path.display());
    // This comes first, because taking the lock would create a missing directory.
    let membership = read_any_membership(&*open_disk(path)?).map_err(refused)?;
    let address = membership.map(|membership| membership.address).unwrap_or_default();
    let directory = Directory::open(path)?;

    let servers = flags.servers.as_deref();
    let login = flags.nats.node_login(servers.unwrap_or_default())?;
    let force = match (flags.force, flags.servers_lost) {
        (false, _) => Force::None,
        (true, false) => Force::OtherDirectories,
        (true, true) => Force::LostServers,
    };
    let taken = take_over(&directory, servers, &login, force).map_err(|error| refused(error.to_string()))?;
    Outcome::Sound.once_printed(print(path, &address.name, &taken))
}

#[cfg(feature = "nats")]
fn print(path: &std::path::Path, cluster: &str, taken: &TakenOver) -> io::Result<()> {
    let mut out = io::stdout();
    let last = taken.end.previous();
    writeln!(out, "{} continues the cluster {} after number {last}", path.display(), printable(cluster))?;
    let next = match taken.has_closed_log {
        true => "the stream is closed, until you start this directory as a node again",
        false => "it can run alone, or begin a new stream as a node, without the missing ones",
    };
    writeln!(out, "{next}")?;

    let Some(given_up) = &taken.given_up else { return Ok(()) };
    if given_up.has_rival {
        writeln!(out, "given up: the earlier takeover of another directory, which must never write again")?;
    }
    let logged = given_up.log_end.previous();
    if logged > last {
        writeln!(out, "given up: the numbers from {} to {logged} in the stream", taken.end)?;
    }
    let holders = match given_up.nodes.is_empty() {
        true => "the cluster has acknowledged".into(),
        false => format!("only these nodes have: {}", printable(&given_up.nodes.join(", "))),
    };
    writeln!(out, "given up: any numbers after {last} that {holders}")
}
