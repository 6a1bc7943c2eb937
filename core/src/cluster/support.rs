//! Whether all nodes of a bus read atomic batches, and tags.
//!
//! A node of an earlier release stops at the first event in the log that it cannot read, so it cannot diverge.
//! This file only keeps such an event from stopping a node that still serves clients.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::BitOr;

use super::record::Status;
use crate::Monotonic;

/// The time for which a node that has joined listens to the others before it uses a feature, in milliseconds.
const LISTEN_FOR: u64 = 1_000;
/// The time for which a silent node still counts, in milliseconds.
const REMEMBERED_FOR: u64 = 30_000;

/// A set of the features of the log that earlier releases lack.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features(pub(super) u64);

impl Features {
    /// The features of a node that states none.
    pub const NONE: Self = Self(0);
    /// Atomic batches and conditions.
    pub const BATCHES: Self = Self(1);
    /// Events with tags.
    pub const TAGS: Self = Self(2);
    /// The features of this release.
    pub const ALL: Self = Self(Self::BATCHES.0 | Self::TAGS.0);

    /// Returns whether this set has all features of the other one.
    #[must_use]
    pub const fn contains(self, other: Self) -> bool {
        other.without(self).0 == 0
    }

    pub(super) const fn without(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl BitOr for Features {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

/// The releases of the other nodes.
#[derive(Debug, Default)]
pub(super) struct Support {
    /// The features that need no more checks, because the log uses them already, or no other node reads it.
    pub(super) settled: Features,
    listens_until: Monotonic,
    others: BTreeMap<Box<str>, PeerRelease>,
}

#[derive(Debug)]
struct PeerRelease {
    instance: u64,
    reads: Features,
    counts_until: Monotonic,
}

impl Support {
    /// Ends the checks of these features. Otherwise, an older node that is restarted again and again would
    /// block them.
    pub(super) fn settle(&mut self, features: Features) {
        self.settled = self.settled | features;
    }

    pub(super) fn listen(&mut self, now: Monotonic) {
        self.listens_until = now.after(LISTEN_FOR);
    }

    pub(super) fn is_listening(&self, now: Monotonic, needs: Features) -> bool {
        !self.settled.contains(needs) && now < self.listens_until
    }

    /// Takes the report of another node.
    pub(super) fn hear(&mut self, now: Monotonic, status: &Status, reads: Features) {
        self.others.retain(|_, other| now < other.counts_until);
        // A message of an earlier process can be late.
        if self.others.get(&status.node).is_none_or(|known| known.instance <= status.instance) {
            let other =
                PeerRelease { instance: status.instance, reads, counts_until: now.after(REMEMBERED_FOR) };
            self.others.insert(status.node.clone(), other);
        }
    }

    /// Notes that the log does not answer. Its servers carry the reports, so silence now proves nothing.
    pub(super) fn handle_unavailable(&mut self, now: Monotonic) {
        for other in self.others.values_mut().filter(|other| now < other.counts_until) {
            other.counts_until = now.after(REMEMBERED_FOR);
        }
    }

    /// Returns the nodes that can still follow the log, with the features that they read.
    pub(super) fn readers(&self, now: Monotonic) -> Vec<(Box<str>, Features)> {
        let follows = |other: &PeerRelease| other.reads.contains(self.settled) && now < other.counts_until;
        self.others
            .iter()
            .filter(|(_, other)| follows(other))
            .map(|(node, other)| (node.clone(), other.reads))
            .collect()
    }
}
