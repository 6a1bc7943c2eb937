//! `cluster takeover`: lets one directory continue a stopped cluster.

use std::path::PathBuf;

use clap::Args;

use crate::commands::relay::NatsFlags;
#[cfg(feature = "nats")]
use crate::outcome::{Failure, Outcome};

/// Make one directory the only one that can continue a stopped cluster.
///
/// Run this before you erase, go back to one machine, or move to other NATS servers. Stop all nodes first. The
/// directory of a store or a bus gets the events that it lacks. That of a session must have all commands.
///
/// The command then closes the stream, so the other nodes are refused, even after a reboot. To undo that, start
/// this directory as a node again.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of a stopped node
    directory: PathBuf,
    /// Addresses of the NATS servers, separated by commas
    #[arg(long, value_name = "URLS")]
    servers: String,
    /// Also accept a lost or closed stream, and give up the events that only other directories have; first start
    /// all nodes that survive
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    nats: NatsFlags,
}

#[cfg(feature = "nats")]
pub(super) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    use std::io::Write as _;

    use strandline::Directory;
    use strandline::tools::read_membership;

    use crate::input::directory::open_disk;
    use crate::output::terminal::printable;

    let path = &flags.directory;
    let refused = |why: String| Failure::cannot_run(anyhow::anyhow!("{}: {why}", path.display()));
    // This comes first, because taking the lock would create a missing directory.
    let membership = read_membership(&*open_disk(path)?).map_err(refused)?.ok_or_else(|| {
        refused(
            "the directory belongs to no cluster on NATS; pass that of a node, or a restored copy of one"
                .into(),
        )
    })?;
    let directory = Directory::open(path)?;

    let node = membership.stored_seat.seat().map_or("takeover", |seat| seat.name);
    let login = flags.nats.node_login(&flags.servers)?.name(node);
    let cluster = strandline_cluster::nats::attach(&flags.servers, login, membership.address.clone(), node)?;
    let taken = cluster.take_over(&directory, flags.force).map_err(|error| refused(error.to_string()))?;

    let mut out = std::io::stdout();
    let name = printable(&membership.address.name);
    let last = taken.end.previous();
    writeln!(out, "{} continues the cluster {name} after number {last}", path.display())?;
    match taken.has_closed_log {
        true => writeln!(out, "the stream is closed, until you start this directory as a node again")?,
        false => writeln!(
            out,
            "start this directory as a node, and it begins a new stream without the missing ones"
        )?,
    }
    if !taken.given_up.is_empty() {
        let nodes: Vec<_> = taken.given_up.iter().map(|node| printable(node)).collect();
        writeln!(out, "given up: any numbers after {last} that only these nodes have: {}", nodes.join(", "))?;
    }
    Ok(Outcome::Sound)
}
