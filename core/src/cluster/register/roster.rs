//! The seats of a cluster. Any two rosters can be merged, in any order, with the same result.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The number of retired seats that a roster keeps. An old directory can list an earlier one again.
const RETIRED_MAX: usize = 64;

/// A listed seat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seat<'a> {
    pub(super) id: u64,
    /// The name under which its node has last run.
    pub name: &'a str,
}

impl Seat<'_> {
    pub(super) fn draw(random: u64) -> u64 {
        // 0.7.0 takes a seat with the highest bit for the mere name of a node.
        (random >> 1).max(1)
    }
}

/// What is known about a seat. Of two entries, the greater one counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Entry {
    /// Grows each time that the seat is listed. So an earlier retirement cannot end a later listing.
    pub(super) generation: u64,
    /// 0 while the seat is listed. Later retirements have higher numbers.
    pub(super) retired: u64,
    pub(super) name: Box<str>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Roster(pub(super) BTreeMap<u64, Entry>);

impl Roster {
    pub(super) fn listed(&self) -> impl Iterator<Item = Seat<'_>> {
        let listed = self.0.iter().filter(|(_, entry)| entry.retired == 0);
        listed.map(|(id, entry)| Seat { id: *id, name: &entry.name })
    }

    pub(super) fn find(&self, id: u64) -> Option<Seat<'_>> {
        self.listed().find(|seat| seat.id == id)
    }

    pub(super) fn list(&mut self, seat: Seat<'_>) {
        let entry = self.0.entry(seat.id).or_default();
        *entry = Entry { generation: entry.generation.saturating_add(1), retired: 0, name: seat.name.into() };
    }

    pub(super) fn keep_listed(&mut self, seat: Seat<'_>) {
        if self.find(seat.id) != Some(seat) {
            self.list(seat);
        }
    }

    pub(super) fn retire(&mut self, retires: impl Fn(u64) -> bool) {
        let newest = self.0.values().map(|entry| entry.retired).max().unwrap_or_default();
        for (_, entry) in self.0.iter_mut().filter(|(id, entry)| entry.retired == 0 && retires(**id)) {
            entry.retired = newest.saturating_add(1);
            entry.name = Box::default();
        }
        self.forget_oldest();
    }

    pub(super) fn merge(&mut self, other: &Self) {
        for (id, entry) in &other.0 {
            if self.0.get(id).is_none_or(|own| own < entry) {
                self.0.insert(*id, entry.clone());
            }
        }
        self.forget_oldest();
    }

    fn forget_oldest(&mut self) {
        let retired = self.0.iter().filter(|(_, entry)| entry.retired > 0);
        let mut retired: Vec<_> = retired.map(|(id, entry)| (entry.retired, *id)).collect();
        retired.sort_unstable();
        for (_, id) in retired.iter().rev().skip(RETIRED_MAX) {
            self.0.remove(id);
        }
    }
}
