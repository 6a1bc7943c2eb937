//! Lets a command write to the directory of a node, or to its copy, only while the cluster does not run.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

#[cfg(not(feature = "nats"))]
use strandline::tools::connected_nodes as running_nodes;
use strandline::tools::{connected_nodes, lift_node_refusal, read_membership, write_membership};
use strandline::{Directory, Disk, EventJournal, Seq};
#[cfg(feature = "nats")]
use strandline_cluster::running_nodes;
use strandline_core::cluster::Membership;
use tokio::sync::oneshot;

use crate::outcome::{Failure, warn};

/// The time between two questions whether the cluster has returned.
const WATCH_EVERY: Duration = Duration::from_millis(500);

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

/// Refuses the directory of a node while others are seen running. Otherwise, warns and records that the
/// next numbers of the journal are given out without the cluster.
pub(crate) fn leave_cluster(
    directory: &Directory,
    path: &Path,
    journal: &EventJournal,
) -> Result<Departure, Failure> {
    let refused = |why| Failure::cannot_run(anyhow::anyhow!("{}: {why}", path.display()));
    let end = journal.durable_end();
    let earlier = read_membership(&**directory.disk()).map_err(refused)?;
    if let Some(mut stored) = earlier.clone() {
        let warning = stored.leave(running_nodes(&stored.address), end).map_err(refused)?;
        warn(format_args!("{}: {warning}", path.display()));
        write_membership(&**directory.disk(), &stored).map_err(refused)?;
        lift_node_refusal(journal);
    }
    Ok(Departure { directory: directory.clone(), journal: journal.clone(), end, earlier })
}

/// Waits until the cluster of a directory runs again, and returns the refusal. Returns `None` if it has no cluster.
pub(crate) async fn cluster_returns(disk: &Arc<dyn Disk>) -> Option<String> {
    read_membership(&**disk).ok()??;
    let disk = Arc::clone(disk);
    let (sender, refusal) = oneshot::channel();
    // Not a thread of the runtime, because the program must not wait for a silent monitor when it ends.
    std::thread::spawn(move || {
        while !sender.is_closed() {
            std::thread::sleep(WATCH_EVERY);
            // The operator can delete the file while the server runs.
            let Ok(Some(stored)) = read_membership(&*disk) else { continue };
            let running = connected_nodes(&stored.address).unwrap_or_default();
            if let Err(why) = stored.check_stopped(&running) {
                let _ = sender.send(why);
                return;
            }
        }
    });
    refusal.await.ok()
}
