//! Whether all nodes of a bus read atomic batches.
//!
//! A node of an earlier release stops at the first batch in the log, so it cannot diverge. This file only
//! keeps a batch from stopping a node that still serves clients.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;

use super::record::Status;
use crate::Monotonic;

/// The time for which a node that has joined listens to the others before its first batch, in milliseconds.
const LISTEN_FOR: u64 = 1_000;
/// The time for which a silent node still counts, in milliseconds.
const REMEMBERED_FOR: u64 = 30_000;

/// The releases of the other nodes.
#[derive(Debug, Default)]
pub(super) struct Support {
    /// Whether no earlier release can follow the log anyway, because it has a batch or no other reader.
    is_settled: bool,
    listens_until: Monotonic,
    others: BTreeMap<Box<str>, Other>,
}

#[derive(Debug)]
struct Other {
    instance: u64,
    reads_batches: bool,
    counts_until: Monotonic,
}

impl Support {
    /// Ends all checks. Otherwise, an older node that is restarted again and again would block batches.
    pub(super) const fn settle(&mut self) {
        self.is_settled = true;
    }

    pub(super) fn listen(&mut self, now: Monotonic) {
        self.listens_until = now.after(LISTEN_FOR);
    }

    pub(super) fn is_listening(&self, now: Monotonic) -> bool {
        !self.is_settled && now < self.listens_until
    }

    /// Takes the report of another node.
    pub(super) fn hear(&mut self, now: Monotonic, status: &Status, reads_batches: bool) {
        self.others.retain(|_, other| now < other.counts_until);
        // A message of an earlier process can be late.
        if self.others.get(&status.node).is_none_or(|known| known.instance <= status.instance) {
            let other =
                Other { instance: status.instance, reads_batches, counts_until: now.after(REMEMBERED_FOR) };
            self.others.insert(status.node.clone(), other);
        }
    }

    /// Notes that the log does not answer. Its servers carry the reports, so silence now proves nothing.
    pub(super) fn handle_unavailable(&mut self, now: Monotonic) {
        for other in self.others.values_mut().filter(|other| now < other.counts_until) {
            other.counts_until = now.after(REMEMBERED_FOR);
        }
    }

    /// Returns a node that a batch would stop.
    pub(super) fn older_node(&self, now: Monotonic) -> Option<&str> {
        let is_older = |other: &Other| !self.is_settled && !other.reads_batches && now < other.counts_until;
        self.others.iter().find(|(_, other)| is_older(other)).map(|(node, _)| &**node)
    }
}
