//! The searches of simulated nodes in their sealed segments. Some take so long that the publisher tries another node.

use rand::Rng as _;
use strandline_core::cluster::Lookup;

use super::node::BusNode;
use super::{BusWorld, Event};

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
    fn look_up(&mut self) -> Option<Box<Lookup>> {
        let mut lookup = self.member.as_mut()?.poll_lookup()?;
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
