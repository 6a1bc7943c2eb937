//! The register of a node whose log has no label.

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::cluster::{
    Activity, Admitted, Beginning, Candidate, Health, LogState, LogUnavailable, Registrar, Report, Status,
    StoredSeat,
};

/// Stores each decision of the registrar at once. The world `life` crashes between these steps.
pub(super) struct Registration {
    registrar: Registrar,
    /// Survives a crash.
    stored: StoredSeat,
}

impl Registration {
    /// Returns that of an empty directory, or of a copy that has lost its membership.
    pub(super) fn new() -> Self {
        Self { registrar: Registrar::new("", StoredSeat::default(), 0, 0), stored: StoredSeat::default() }
    }

    /// Begins a process. No two processes have the same `instance`.
    pub(super) fn start(&mut self, node: &str, now: Monotonic, instance: u64) {
        let random = instance << 16 ^ node.bytes().map(u64::from).sum::<u64>();
        self.registrar = Registrar::new(node, self.stored.clone(), now.as_millis(), random);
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

    pub(super) fn beginning(&mut self, now: Monotonic, status: &Status) -> Result<Beginning, LogUnavailable> {
        self.registrar.leave_log();
        self.registrar.beginning(now, status)
    }

    pub(super) fn candidate(&self, position: Seq) -> Candidate<'_> {
        Candidate {
            stored_seat: self.registrar.stored_seat(),
            label: None,
            position,
            is_from_other_log: false,
        }
    }

    pub(super) fn join(&mut self, now: Monotonic, admitted: Admitted, end: Seq) {
        self.registrar.join(now, admitted, end);
        self.store();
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

    /// Whether the roster has exactly this number of seats, so that no seat is unknown or lost.
    pub(super) fn has_seats(&self, count: usize) -> bool {
        let mut names: Vec<_> = self.stored.register.seats().map(|seat| seat.name).collect();
        let listed = names.len();
        names.sort_unstable();
        names.dedup();
        listed == count && names.len() == count
    }

    fn store(&mut self) {
        if self.registrar.is_unstored() {
            self.stored = self.registrar.stored_seat().clone();
            self.registrar.handle_stored();
        }
    }
}
