//! Keeps a command from writing to the directory of a node while its cluster runs.

use std::path::Path;

use strandline::tools::{read_membership, write_membership};
use strandline::{Directory, Seq};
#[cfg(feature = "nats")]
use strandline_cluster::running_nodes;

use crate::outcome::{Failure, warn};

#[cfg(not(feature = "nats"))]
fn running_nodes(_: &strandline_core::cluster::ClusterAddress) -> Result<Vec<Box<str>>, String> {
    Err("this program was built without NATS".into())
}

/// Refuses the directory of a node while others are seen running. Otherwise, warns and records that the
/// numbers from `end` on are given out without the cluster.
pub(crate) fn leave_cluster(directory: &Directory, path: &Path, end: Seq) -> Result<(), Failure> {
    let refused = |why| Failure::cannot_run(anyhow::anyhow!("{}: {why}", path.display()));
    let Some(mut stored) = read_membership(&**directory.disk()).map_err(refused)? else { return Ok(()) };
    let warning = stored.leave(running_nodes(&stored.address), end).map_err(refused)?;
    warn(format_args!("{}: {warning}", path.display()));
    write_membership(&**directory.disk(), &stored).map_err(refused)
}
