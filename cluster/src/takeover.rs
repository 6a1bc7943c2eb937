//! Lets one stopped directory take over its cluster. [`Takeover`] decides whether it may.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use strandline::maintenance::Target;
use strandline::tools::{inspect_on, is_backup, manifest_of, read_any_membership, write_membership};
use strandline::{Directory, Disk, DraftError, EventFraming, RecordFraming, ScanOptions, Seq, random_seed};
use strandline_core::base::Verify;
use strandline_core::cluster::{
    Claim, GivenUp, LogReader, LogUnavailable, Membership, PositionError, PreparedTakeover, Report,
    SharedLog, Takeover,
};
use strandline_core::directory::{EVENT_JOURNAL, INPUT};
use strandline_core::{Framing, JournalName};
use tokio::time::{Instant, sleep, timeout_at};

use crate::error::{refused, unusable};
use crate::network::Receiver as _;
use crate::patient::{Patient, RETRY};
use crate::vitals::DEADLINE;
use crate::{Cluster, ClusterOpenError, Network};

/// The time in which every running node reports several times.
const LISTEN_FOR: Duration = Duration::from_millis(1_500);

/// The result of [`Cluster::take_over`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TakenOver {
    /// The number after the last event or command of the directory.
    pub end: Seq,
    /// Whether the log is closed now. Otherwise, it was lost.
    pub has_closed_log: bool,
    /// The later events that are given up, as far as they are known. Always `None` without force.
    pub given_up: Option<GivenUp>,
}

impl<L: SharedLog, N: Network> Cluster<L, N> {
    /// Makes the directory of a stopped node the only one that can continue the cluster. Only then can it run alone, be
    /// erased, or begin another log without waiting for the other nodes.
    ///
    /// All nodes must be stopped. The directory first gets the events or commands that it lacks. The log is then closed,
    /// until this directory joins it again. If the call is interrupted, repeat it.
    ///
    /// `force` also accepts a copy, a lost or restored log, and one that another directory has closed. **That gives up the
    /// events that only other directories have,** so first start all nodes that survive.
    ///
    /// # Errors
    /// Returns a [`ClusterOpenError`] with the reason and the next step. With force, a running node that has more
    /// events is such a reason.
    pub fn take_over(&self, directory: &Directory, force: bool) -> Result<TakenOver, ClusterOpenError> {
        let takeover = read_directory(directory, &self.node, force)?;
        let cluster = self.clone();
        let directory = directory.clone();
        // Without optimisation, the copies of this large future would overflow the stack.
        let steps = Box::pin(async move { cluster.take_over_log(&directory, takeover).await });
        self.runtime.run(steps).ok_or(ClusterOpenError::Closed)?
    }

    async fn take_over_log(
        &self,
        directory: &Directory,
        mut takeover: Takeover,
    ) -> Result<TakenOver, ClusterOpenError> {
        let log = Patient(self.log.clone());
        let is_session = takeover.is_session;
        takeover.heard = listen(&self.network).await;
        let is_lost = self.network.is_log_deleted().await
            || log.last().await.map_err(PositionError::from)? == Seq::ZERO;
        let label = if is_lost { None } else { self.network.label().await.map_err(PositionError::from)? };
        if takeover.is_elsewhere(&self.network.address().unwrap_or_default(), label.as_ref()) {
            if is_lost && takeover.is_forced {
                // A further node that waits here could not be heard at the stored address.
                takeover.clone().of_lost_log(end_of(directory, is_session)?).map_err(refused)?;
            }
            return Err(ClusterOpenError::OtherServers(takeover.membership.address.to_string().into()));
        }
        if is_lost {
            return claim_lost_log(directory, takeover);
        }

        let mut prepared = takeover.prepare(&log, label.as_ref()).await.map_err(refused)?;
        match (prepared.must_catch_up(), is_session) {
            (false, _) => store(directory, prepared.membership()),
            (true, true) => Box::pin(crate::catch_up::catch_up_session(&log, directory, &mut prepared)).await,
            (true, false) => Box::pin(self.catch_up_bus(directory, &mut prepared)).await,
        }
        .map_err(cannot_catch_up)?;

        let end = end_of(directory, is_session)?;
        let Claim { membership, given_up } = prepared.close(&log, end).await.map_err(refused)?;
        store(directory, &membership)?;
        Ok(TakenOver { end, has_closed_log: true, given_up })
    }

    #[cfg(not(feature = "http"))]
    async fn catch_up_bus(&self, _: &Directory, _: &mut PreparedTakeover) -> Result<(), ClusterOpenError> {
        Err(refused("this program lacks the feature `http` of `strandline-cluster`".into()))
    }
}

pub(crate) fn claim_lost_log(
    directory: &Directory,
    takeover: Takeover,
) -> Result<TakenOver, ClusterOpenError> {
    let end = end_of(directory, takeover.is_session)?;
    let Claim { membership, given_up } = takeover.of_lost_log(end).map_err(refused)?;
    store(directory, &membership)?;
    Ok(TakenOver { end, has_closed_log: false, given_up })
}

pub(crate) fn store(directory: &Directory, membership: &Membership) -> Result<(), ClusterOpenError> {
    write_membership(&**directory.disk(), membership).map_err(refused)
}

/// Passes the records after `after` to `record`, up to the one that the takeover follows. `record` may block.
pub(crate) async fn read_log(
    log: &impl SharedLog,
    mut after: Seq,
    prepared: &PreparedTakeover,
    mut record: impl FnMut(Seq, Bytes) -> Result<(), ClusterOpenError>,
) -> Result<(), ClusterOpenError> {
    let mut reader = log.read(after.next());
    while after < prepared.log_end().position {
        let (position, bytes) = next_record(&mut reader).await.map_err(PositionError::from)?;
        tokio::task::block_in_place(|| record(position, bytes))?;
        after = position;
    }
    Ok(())
}

/// Waits for a record. A reader can fail although the log is well, and then continues at the same record.
async fn next_record(reader: &mut impl LogReader) -> Result<(Seq, Bytes), LogUnavailable> {
    let deadline = Instant::now() + DEADLINE;
    loop {
        let next = timeout_at(deadline, reader.next()).await.map_err(|late| LogUnavailable::new(&late))?;
        if next.is_ok() || Instant::now() + RETRY >= deadline {
            return next;
        }
        sleep(RETRY).await;
    }
}

fn cannot_catch_up(error: ClusterOpenError) -> ClusterOpenError {
    let advice = match error {
        ClusterOpenError::Session(_) | ClusterOpenError::Position(PositionError::Unavailable(_)) => {
            "Repeat this command"
        }
        _ => {
            "Take over with another directory instead. If this is the last one, and you give up the events of the stream, delete it with `nats stream rm`, and repeat this command with `--force`"
        }
    };
    refused(format!("nothing was closed, because the directory cannot catch up: {error}. {advice}"))
}

pub(crate) fn read_directory(
    directory: &Directory,
    node: &str,
    is_forced: bool,
) -> Result<Takeover, ClusterOpenError> {
    let disk = &**directory.disk();
    if is_backup(disk) {
        return Err(refused(DraftError::Backup.to_string()));
    }
    let membership = read_any_membership(disk).map_err(refused)?.ok_or_else(|| {
        refused("the directory belongs to no cluster; pass that of a node, or a restored copy of one".into())
    })?;
    let is_session = manifest_of(disk, &JournalName::own(INPUT)).is_some_and(|manifest| manifest.is_session);
    Ok(Takeover {
        membership,
        node: node.into(),
        is_session,
        is_forced,
        heard: Vec::new(),
        random: random_seed(),
    })
}

fn end_of(directory: &Directory, is_session: bool) -> Result<Seq, ClusterOpenError> {
    match is_session {
        true => end_of_journal::<RecordFraming>(directory.disk(), JournalName::own(INPUT)),
        false => end_of_journal::<EventFraming>(directory.disk(), JournalName::own(EVENT_JOURNAL)),
    }
}

fn end_of_journal<F: Framing>(disk: &Arc<dyn Disk>, journal: JournalName) -> Result<Seq, ClusterOpenError> {
    let options = ScanOptions { verify: Verify::Quick, ..ScanOptions::default() };
    let inspection =
        inspect_on::<F>(Arc::clone(disk), Target::Journal(journal), options).map_err(unusable)?;
    // After a kill, the last acknowledged records are not yet proven durable, but a recovery keeps them.
    Ok(inspection.report.end)
}

/// Returns the reports of the running nodes.
async fn listen(network: &impl Network) -> Vec<Report> {
    let mut receiver = network.receive().await;
    let deadline = Instant::now() + LISTEN_FOR;
    let mut reports = Vec::new();
    while Instant::now() < deadline
        && let Ok(message) = timeout_at(deadline, receiver.next()).await
    {
        reports.extend(Report::decode(&message));
    }
    reports
}
