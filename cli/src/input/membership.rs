//! Lets a command write to the directory of a node, or to its copy, only while the cluster does not run.

use std::path::Path;

#[cfg(not(feature = "nats"))]
use strandline::tools::connected_nodes as running_nodes;
use strandline::tools::{
    check_not_renamed, lift_node_refusal, observe_log, read_membership, rival_nodes, write_membership,
};
use strandline::{Directory, EventJournal, Seq, random_seed};
#[cfg(feature = "nats")]
use strandline_cluster::running_nodes;
use strandline_core::cluster::Membership;

use crate::outcome::{Failure, warn};

/// A directory that has left its cluster for one command. If that command stores no event, the directory belongs to its
/// node again when this is dropped.
#[must_use]
pub(crate) struct Departure {
    directory: Directory,
    journal: EventJournal,
    end: Seq,
    earlier: Option<Membership>,
}

impl Departure {
    /// Lets the directory continue alone, even without new events.
    pub(crate) fn keep(mut self) {
        self.earlier = None;
    }
}

impl Drop for Departure {
    fn drop(&mut self) {
        let has_stored = self.journal.next_seq() > self.end && Membership::covers(self.journal.name());
        if let Some(earlier) = self.earlier.take_if(|_| !has_stored)
            && let Err(why) = write_membership(&**self.directory.disk(), &earlier)
        {
            warn(why);
        }
    }
}

/// What a command changes without the cluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Writes {
    Events,
    /// The node shares these changes when it returns, even if it is behind.
    Subscriptions,
}

/// Refuses a backup, and the directory of a node while others are seen running or if it lacks events of the stream.
/// Otherwise, warns and records that the next numbers of the journal are given out without the cluster.
pub(crate) fn leave_cluster(
    directory: &Directory,
    path: &Path,
    journal: &EventJournal,
    writes: Writes,
) -> Result<Departure, Failure> {
    let refused = |why| Failure::cannot_run(anyhow::anyhow!("{}: {why}", path.display()));
    if journal.is_backup() {
        return Err(refused(strandline::DraftError::Backup.to_string()));
    }
    let end = journal.durable_end();
    let earlier = read_membership(&**directory.disk()).map_err(refused)?;
    if let Some(mut stored) = earlier.clone() {
        check_not_renamed(&stored).map_err(refused)?;
        let running = rival_nodes(&stored, running_nodes(&stored.address));
        let left = match writes == Writes::Events && Membership::covers(journal.name()) {
            true => stored.go_alone(running, &observe_log(&stored), end, random_seed()),
            false => stored.leave(running, end),
        };
        let warning = left.map_err(refused)?;
        warn(format_args!("{}: {warning}", path.display()));
        write_membership(&**directory.disk(), &stored).map_err(refused)?;
        lift_node_refusal(journal);
    }
    Ok(Departure { directory: directory.clone(), journal: journal.clone(), end, earlier })
}

/// Refuses a directory while nodes of its cluster are seen running.
pub(crate) fn check_stopped(membership: &Membership) -> Result<(), String> {
    let running = rival_nodes(membership, running_nodes(&membership.address));
    membership.check_stopped(&running.unwrap_or_default())
}
