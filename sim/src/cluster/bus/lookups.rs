//! The searches of simulated nodes in their sealed segments. Some take so long that the publisher tries another node.

use std::collections::BTreeSet;

use rand::RngExt as _;
use strandline_core::Seq;
use strandline_core::cluster::Lookup;
use strandline_core::storage::side::Identity;

use super::batches::decoded;
use super::node::{BusNode, identify};
use super::{BusWorld, Event};

/// A model of the files with the identities of a node's older events.
#[derive(Default)]
pub(super) struct OlderIds {
    found: BTreeSet<(Identity, Seq)>,
    /// The number of covered events.
    events: usize,
}

impl BusWorld<'_> {
    /// Searches the journals as they are now. The nodes get the results later.
    pub(super) fn begin_lookups(&mut self) {
        for (node, own) in self.nodes.iter_mut().enumerate() {
            while let Some(lookup) = own.look_up() {
                let is_slow = self.schedule.now < self.scenario.healed_at && self.random.random_bool(0.005);
                let delay = self.random.random_range(0..if is_slow { 4_000 } else { 3 });
                self.schedule.add(delay, Event::LookedUp { node, instance: own.instance, lookup });
            }
        }
    }
}

impl BusNode {
    /// Moves the identities of all recorded events out of the memory of the process.
    pub(super) fn store_identities(&mut self) {
        for (event, number) in self.journal.iter().zip(1..).skip(self.older.events) {
            self.older.found.extend(identify(decoded(event).payload).zip(Some(Seq::new(number))));
        }
        self.older.events = self.journal.len();
        let end = self.end();
        if let Some(member) = &mut self.member {
            member.handle_older(Seq::ZERO..end);
        }
    }

    fn look_up(&mut self) -> Option<Box<Lookup>> {
        let mut lookup = self.member.as_mut()?.poll_lookup()?;
        for &identity in &lookup.wanted {
            lookup
                .found
                .extend(self.older.found.range((identity, self.first())..(identity, Seq::LAST)).next());
        }
        if let Some(condition) = &lookup.condition
            && let Some(sealed) = self.index.view_to_search().shared_sealed()
        {
            let searched = condition.searched_in(sealed, |_| None).expect("the index is in memory");
            lookup.condition = searched.or(lookup.condition);
        }
        Some(Box::new(lookup))
    }

    /// Passes the result of a search to the process that has begun it.
    pub(super) fn end_lookup(&mut self, instance: u64, lookup: Lookup) {
        if let Some(member) = self.member.as_mut().filter(|_| self.instance == instance) {
            member.handle_lookup(lookup);
        }
    }
}
