//! The register of a node whose log has no label.

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    Activity, Admitted, Beginning, Candidate, ClusterAddress, Health, JoinError, LogState, LogUnavailable,
    Membership, PreparedTakeover, Registrar, Report, Status, Takeover,
};

use super::log::ModelLog;
use super::node::run;

/// Stores each decision of the registrar at once. The world `life` crashes between these steps.
pub(super) struct Registration {
    registrar: Registrar,
    /// Survives a crash.
    stored: Membership,
    /// Whether the node has joined, and may not serve yet.
    is_entering: bool,
}

impl Registration {
    /// Returns that of an empty directory, or of a copy that has lost its membership.
    pub(super) fn new() -> Self {
        let stored = Membership::outside();
        let registrar = Registrar::new("", &stored, &ClusterAddress::default(), 0, 0);
        Self { registrar, stored, is_entering: false }
    }

    /// Begins a process. No two processes have the same `instance`.
    pub(super) fn start(&mut self, node: &str, now: Monotonic, instance: u64) {
        let random = instance << 24 ^ node.bytes().map(u64::from).sum::<u64>() << 8;
        let address = ClusterAddress::default();
        self.registrar = Registrar::new(node, &self.stored, &address, now.as_millis(), random);
        self.is_entering = false;
    }

    pub(super) fn handle_state(&mut self, now: Monotonic, state: &Result<LogState, LogUnavailable>) {
        match state {
            Ok(state) => self.registrar.handle_log(now, state.last, None),
            Err(_) => self.registrar.handle_unavailable(),
        }
    }

    /// Returns whether the replica must get the report too.
    pub(super) fn hear(&mut self, now: Monotonic, report: &[u8]) -> bool {
        let report = Report::decode(report).expect("a node has sent the report");
        let is_of_peer = self.registrar.is_of_peer(&report);
        self.registrar.handle_report(now, report);
        is_of_peer
    }

    /// Begins a search. A node repeats it until it may serve.
    pub(super) fn beginning(&mut self, now: Monotonic, status: &Status) -> Result<Beginning, LogUnavailable> {
        if !self.is_entering {
            self.registrar.leave_log();
        }
        let beginning = self.registrar.beginning(now, status)?;
        self.is_entering = false;
        self.store();
        Ok(beginning)
    }

    pub(super) fn candidate(&self, position: Seq) -> Candidate<'_> {
        Candidate {
            stored_seat: self.registrar.stored_seat(),
            label: None,
            position,
            is_from_other_log: false,
        }
    }

    /// Joins the log, unless the node already has. Returns the reason to wait until it may serve.
    pub(super) fn enter(
        &mut self,
        now: Monotonic,
        status: &Status,
        admitted: Admitted,
    ) -> Result<(), LogUnavailable> {
        if !self.is_entering {
            self.registrar.join(now, status, admitted)?;
            self.stored = Membership::new(ClusterAddress::default());
            self.stored.stored_seat = self.registrar.stored_seat().clone();
            self.registrar.handle_stored();
        }
        let may_serve = self.registrar.may_serve(now);
        self.is_entering = matches!(may_serve, Ok(false));
        self.store();
        if may_serve? { Ok(()) } else { Err(LogUnavailable::empty()) }
    }

    pub(super) fn report(
        &mut self,
        now: Monotonic,
        status: &Status,
        activity: &Activity,
        mut health: Health,
    ) -> Bytes {
        if self.registrar.is_joined() {
            self.registrar.handle_progress(now, status, activity);
            self.store();
        }
        self.registrar.report(now, status, &mut health)
    }

    /// Returns the takeover of this directory, while all nodes are stopped.
    pub(super) fn takeover(&self, node: &str, is_session: bool, random: u64) -> Takeover {
        let membership = self.stored.clone();
        Takeover { membership, node: node.into(), is_session, is_forced: false, heard: Vec::new(), random }
    }

    /// Stores the result of a takeover, unless it was refused. Returns whether the directory is writable.
    pub(super) fn claim(&mut self, claimed: Result<Membership, String>) -> bool {
        if let Ok(membership) = claimed {
            self.stored = membership;
        }
        self.stored.is_writable()
    }

    /// Whether the roster has exactly this number of seats, so that no seat is unknown or lost.
    pub(super) fn has_seats(&self, count: usize) -> bool {
        let mut names: Vec<_> = self.stored.stored_seat.register.seats().map(|seat| seat.name).collect();
        let listed = names.len();
        names.sort_unstable();
        names.dedup();
        listed == count && names.len() == count
    }

    fn store(&mut self) {
        if self.registrar.is_unstored() {
            self.stored.stored_seat = self.registrar.stored_seat().clone();
            self.registrar.handle_stored();
        }
    }
}

/// Takes over with a directory that has read the whole log, and whose journal ends at `end`.
pub(super) fn take_over(
    takeover: Takeover,
    log: &ModelLog,
    end: Seq,
    admit: impl FnOnce(&mut PreparedTakeover) -> Result<(), JoinError>,
) -> Result<Membership, String> {
    let mut prepared = run(takeover.prepare(log, None))?;
    admit(&mut prepared).map_err(|error| format!("{error:?}"))?;
    Ok(run(prepared.close(log, end))?.membership)
}
