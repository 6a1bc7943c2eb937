//! Lets one stopped directory take over its cluster. [`Takeover`] decides whether it may.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use strandline::maintenance::Target;
use strandline::tools::{
    inspect_on, manifest_of, observe_log, read_membership, read_stored_seat, write_stored_seat,
};
use strandline::{Directory, Disk, EventFraming, RecordFraming, ScanOptions, Seq, random_seed};
use strandline_core::base::Verify;
use strandline_core::cluster::{Claim, Label, LogObservation, Report, SharedLog, StoredSeat, Takeover};
use strandline_core::directory::{EVENT_JOURNAL, INPUT};
use strandline_core::{Framing, JournalName};
use tokio::time::{Instant, timeout_at};

use crate::membership::refused;
use crate::network::{Receiver as _, read_label, write_label};
use crate::patient::Patient;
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
    /// The nodes that may have later events, which are given up. Always empty without force.
    pub given_up: Vec<Box<str>>,
}

/// A stopped directory and its log, at one moment.
struct Situation {
    stored_seat: StoredSeat,
    end: Seq,
    is_session: bool,
    is_forced: bool,
    heard: Vec<Report>,
    label: Option<Label>,
}

impl Situation {
    fn takeover(&self) -> Takeover<'_> {
        Takeover {
            stored_seat: &self.stored_seat,
            end: self.end,
            is_session: self.is_session,
            is_forced: self.is_forced,
            heard: &self.heard,
            label: self.label.as_ref(),
            random: random_seed(),
        }
    }
}

impl<L: SharedLog, N: Network> Cluster<L, N> {
    /// Makes the directory of a stopped node the only one that can continue the cluster. It can then run alone, be
    /// erased, or begin another log without waiting for the other nodes.
    ///
    /// All nodes must be stopped. A bus first gets the events that it lacks, and a session must have all commands. The
    /// log is then closed, until this directory joins it again.
    ///
    /// `force` also accepts a lost log, and one that another directory has closed. **That gives up the events that
    /// only other directories have,** so first start all nodes that survive.
    ///
    /// # Errors
    /// Returns a [`ClusterOpenError`] with the reason and the next step. With force, a running node that has more
    /// events is such a reason.
    pub fn take_over(&self, directory: &Directory, force: bool) -> Result<TakenOver, ClusterOpenError> {
        let disk = directory.disk();
        let mut situation = read_directory(disk, force)?;
        situation.heard = self.on_runtime(async |cluster| Ok(listen(&cluster.network).await))?;
        if self.on_runtime(async |cluster| cluster.is_log_lost().await)? {
            self.check_log_is_nowhere(&**disk)?;
            let (claim, given_up) = situation.takeover().of_lost_log().map_err(refused)?;
            write_stored_seat(&**disk, &claim.stored_seat).map_err(refused)?;
            return Ok(TakenOver { end: situation.end, has_closed_log: false, given_up });
        }

        let is_session = situation.is_session;
        write_stored_seat(&**disk, &situation.stored_seat).map_err(refused)?;
        let given_up = self.on_runtime(async move |cluster| {
            situation.label = read_label(&cluster.network).await.map_err(|error| error.to_string())?;
            situation.takeover().prepare(&Patient(cluster.log.clone())).await
        })?;
        if !is_session {
            self.catch_up(directory)?;
        }

        let mut situation = read_directory(disk, force)?;
        let end = situation.end;
        let Claim { stored_seat, label } = self.on_runtime(async move |cluster| {
            situation.label = read_label(&cluster.network).await.map_err(|error| error.to_string())?;
            situation.takeover().close(&Patient(cluster.log.clone())).await
        })?;
        write_stored_seat(&**disk, &stored_seat).map_err(refused)?;
        if !self.on_runtime(async |cluster| Ok(write_label(&cluster.network, label).await))? {
            return Err(refused(
                "the stream is closed, but its metadata cannot be written, so another directory could still run alone; check the permissions of the NATS user, and run this command again".into(),
            ));
        }
        Ok(TakenOver { end, has_closed_log: true, given_up: Vec::from_iter(given_up) })
    }

    fn on_runtime<T: Send + 'static, F: Future<Output = Result<T, String>> + Send + 'static>(
        &self,
        work: impl FnOnce(Self) -> F,
    ) -> Result<T, ClusterOpenError> {
        self.runtime.run(work(self.clone())).ok_or(ClusterOpenError::Closed)?.map_err(refused)
    }

    async fn is_log_lost(&self) -> Result<bool, String> {
        if let Some(labels) = self.network.labels()
            && labels.is_deleted().await
        {
            return Ok(true);
        }
        let last = Patient(self.log.clone()).last().await.map_err(|error| error.to_string())?;
        Ok(last == Seq::ZERO)
    }

    /// Refuses a takeover that has only asked the wrong servers for the log.
    fn check_log_is_nowhere(&self, disk: &dyn Disk) -> Result<(), ClusterOpenError> {
        let Some(stored) = read_membership(disk).map_err(refused)? else { return Ok(()) };
        let LogObservation::Found(_) = observe_log(&stored) else { return Ok(()) };
        Err(refused(format!(
            "the stream `{}` is not on these servers, but still exists on those of the directory; pass `--servers {}`, with the login of the nodes",
            stored.address.name.escape_debug(),
            stored.address.servers.join(",")
        )))
    }

    /// Runs a bus as a node until it has all events and changes of the log.
    #[cfg(feature = "http")]
    fn catch_up(&self, directory: &Directory) -> Result<(), ClusterOpenError> {
        use strandline::bus::{BusSettings, EventBus};
        use strandline_core::cluster::Condition;
        use strandline_core::directory::LimitsFrom;

        let mut settings = BusSettings::keep_all();
        settings.events.verify = Verify::Quick;
        let (bus, _) =
            EventBus::open_limited(directory, settings, LimitsFrom::Maintenance).map_err(unusable)?;
        let node = self.bus(bus.clone())?;
        while node.health().condition == Condition::CatchingUp {
            std::thread::sleep(Duration::from_millis(20));
        }
        if let Some(why) = node.health().trouble() {
            return Err(refused(format!("the directory cannot catch up: {why}")));
        }
        drop(node);
        bus.close().map_err(unusable)
    }

    /// Without the feature, the directory of a bus must already have all events.
    #[cfg(not(feature = "http"))]
    fn catch_up(&self, _: &Directory) -> Result<(), ClusterOpenError> {
        Ok(())
    }
}

fn read_directory(disk: &Arc<dyn Disk>, is_forced: bool) -> Result<Situation, ClusterOpenError> {
    let no_node = || {
        refused("the directory belongs to no cluster; pass that of a node, or a restored copy of one".into())
    };
    let mut stored_seat = read_stored_seat(&**disk).map_err(refused)?.ok_or_else(no_node)?;
    stored_seat.take_seat(random_seed());

    let input = JournalName::own(INPUT);
    let is_session = manifest_of(&**disk, &input).is_some_and(|manifest| manifest.is_session);
    let end = match is_session {
        true => end_of::<RecordFraming>(disk, input)?,
        false => end_of::<EventFraming>(disk, JournalName::own(EVENT_JOURNAL))?,
    };
    Ok(Situation { stored_seat, end, is_session, is_forced, heard: Vec::new(), label: None })
}

fn end_of<F: Framing>(disk: &Arc<dyn Disk>, journal: JournalName) -> Result<Seq, ClusterOpenError> {
    let options = ScanOptions { verify: Verify::Quick, ..ScanOptions::default() };
    let inspection =
        inspect_on::<F>(Arc::clone(disk), Target::Journal(journal), options).map_err(unusable)?;
    // After a kill, the last acknowledged records are not yet proven durable, but a recovery keeps them.
    Ok(inspection.report.end)
}

fn unusable(error: impl Error + Send + Sync + 'static) -> ClusterOpenError {
    ClusterOpenError::Session(Box::new(error))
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
