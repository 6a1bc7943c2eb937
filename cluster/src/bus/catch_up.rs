//! Records the events and changes that a bus lacks when it takes over. Unlike a node, it appends nothing.

use std::sync::Arc;

use strandline::Directory;
use strandline::bus::{BusSettings, EventBus};
use strandline::tools::LimitsFrom;
use strandline_core::base::{Monotonic, Verify};
use strandline_core::cluster::{
    BusMember, BusReplica, LogEnd, LogUnavailable, MemberStep, PreparedTakeover, SharedLog,
};
use tokio::sync::{mpsc, watch};

use super::identity::{BusPosition, find_position};
use super::own::LocalBus;
use super::recorder::{Clients, Recorder, Work};
use crate::error::{refused, unusable};
use crate::patient::Patient;
use crate::takeover::{read_log, store};
use crate::vitals::Vitals;
use crate::{Cluster, ClusterOpenError, Network};

impl<L: SharedLog, N: Network> Cluster<L, N> {
    pub(crate) async fn catch_up_bus(
        &self,
        directory: &Directory,
        prepared: &mut PreparedTakeover,
    ) -> Result<(), ClusterOpenError> {
        let mut settings = BusSettings::keep_all();
        settings.events.verify = Verify::Quick;
        let (bus, _) =
            EventBus::open_limited(directory, settings, LimitsFrom::Maintenance).map_err(unusable)?;

        let log = Patient(self.log.clone());
        let stored_seat = &prepared.membership().stored_seat;
        let BusPosition { joining, identity, .. } =
            find_position(&log, &self.network, &bus, stored_seat, Err(LogUnavailable::empty())).await?;
        prepared.admit_bus(&log, &LocalBus(&bus)).await?;
        prepared.membership().lineage.identity = identity;
        store(directory, prepared.membership())?;

        // The time does not advance, so the member never decides to append.
        let now = Monotonic::default();
        let end = bus.events().durable_end();
        let mut member =
            BusMember::new(BusReplica::new((&self.node, 0), |_| None, LogEnd::default(), end, now));
        bus.with_core(|core, _| member.join(now, joining, core, end));
        let recorder = recorder_of(&bus);
        let apply = |member: &mut BusMember, steps| {
            recorder.apply(Work { steps, clients: Clients::default() }).map_err(refused)?;
            member.handle_applied(now);
            Ok::<_, ClusterOpenError>(())
        };

        let read = read_log(&log, joining.position(), prepared, |position, record| {
            member.replica.handle_record(now, position, &record).map_err(unusable)?;
            while let Some(step) = member.poll(now) {
                if let MemberStep::Apply(steps) = step {
                    apply(&mut member, steps)?;
                }
            }
            Ok(())
        });
        read.await?;
        while let Some(steps) = member.flush() {
            apply(&mut member, steps)?;
        }
        drop(recorder);
        bus.close().map_err(unusable)
    }
}

/// Returns a recorder that no node listens to, and that fails instead of waiting for space.
fn recorder_of(bus: &EventBus) -> Recorder {
    let vitals = Vitals::new();
    vitals.stop("the disk is full; free some space, and repeat this command");
    Recorder {
        bus: bus.clone(),
        recorded: watch::Sender::default(),
        applied: mpsc::unbounded_channel().0,
        vitals,
        _guard: Arc::new(bus.events().attach_node()),
    }
}
