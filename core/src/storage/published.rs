//! Recognises an event that is published again, on a server and on a node of a cluster.
//!
//! [`RecentIds`] has the identities of the newer events. Those of the older ones are in
//! [files](crate::storage::side::IdentityFilter), which a publisher searches first. An identity can move to the files after that
//! search, and the publisher would then find it in neither place. A server therefore searches again if the
//! [generation](RecentIds::generation) has changed. A node instead gives each waiting event its number before the move.

pub(crate) mod repeat;

use alloc::collections::{BTreeSet, VecDeque};
use core::hash::BuildHasher;
use core::ops::Range;

use hashbrown::HashMap;
use siphasher::sip::SipHasher13;

use crate::Seq;
use crate::storage::side::Identity;

/// The identities of the retained events that are not searched in files.
#[derive(Debug, Default)]
pub struct RecentIds {
    by_identity: HashMap<Identity, Seq, HashKey>,
    /// The further copies of events that the journal has more than once, for example because a store has appended
    /// equal payloads.
    copies: BTreeSet<(Identity, Seq)>,
    /// The same events, sorted.
    by_number: VecDeque<(Seq, Identity)>,
    /// Each retained event before this one is here, is in the files, or has no identity.
    end: Seq,
    generation: u64,
}

/// Clients choose the ids, so the hash needs a key.
#[derive(Debug, Default)]
struct HashKey(u64);

impl RecentIds {
    /// Creates an empty table. Clients must not know `seed`.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self { by_identity: HashMap::with_hasher(HashKey(seed)), ..Self::default() }
    }

    /// Adds an event whose number is final. Events may come in any order, and more than once.
    pub fn add(&mut self, number: Seq, identity: Identity) {
        let event = (number, identity);
        if self.by_number.back() < Some(&event) {
            self.by_number.push_back(event);
        } else if let Err(at) = self.by_number.binary_search(&event) {
            self.by_number.insert(at, event);
        }

        let original = *self.by_identity.entry(identity).or_insert(number);
        if original != number {
            self.copies.insert((identity, number));
        }
        if number == self.end {
            self.note_read(number..number.next());
        }
    }

    /// Notes that all identities of these events were added. Moves the [end](Self::end) only if no event is left out.
    pub fn note_read(&mut self, events: Range<Seq>) {
        if !events.contains(&self.end) {
            return;
        }
        self.end = events.end;
        if self.by_number.back().is_none_or(|(newest, _)| *newest < self.end) {
            return;
        }
        for (number, _) in self.by_number.range(self.count_before(self.end)..) {
            if *number != self.end {
                break;
            }
            self.end = number.next();
        }
    }

    /// Removes events that are trimmed, or that a new search of the files finds.
    pub fn forget(&mut self, events: Range<Seq>) {
        self.note_read(events.clone());
        if !self.has_any(&events) {
            return;
        }
        let places = self.count_before(events.start)..self.count_before(events.end);
        for (number, identity) in self.by_number.drain(places) {
            self.copies.remove(&(identity, number));
            if self.by_identity.get(&identity) == Some(&number) {
                self.by_identity.remove(&identity);
            }
        }
        debug_assert!(self.by_identity.len() <= self.by_number.len(), "each identity leaves with its event");
    }

    /// Removes events that the files have now. If they were expected here, earlier searches no longer count.
    pub fn move_to_files(&mut self, events: Range<Seq>) {
        if self.has_any(&events) || events.contains(&self.end) {
            self.generation += 1;
        }
        self.forget(events);
    }

    /// Returns the oldest event with this identity.
    #[must_use]
    pub fn find(&self, identity: &Identity) -> Option<Seq> {
        let copy = self.copies.range((*identity, Seq::ZERO)..).next().filter(|(other, _)| other == identity);
        let copy = copy.map(|(_, number)| number);
        self.by_identity.get(identity).into_iter().chain(copy).min().copied()
    }

    /// The first event whose identity may be missing. Add the durable events from here on before a search.
    #[must_use]
    pub const fn end(&self) -> Seq {
        self.end
    }

    /// A search of the files counts only while this number is the same as before that search.
    #[must_use]
    pub const fn generation(&self) -> u64 {
        self.generation
    }

    /// The number of events in memory.
    #[must_use]
    pub fn count(&self) -> usize {
        self.by_number.len()
    }

    /// Whether one of these events is in memory.
    pub(crate) fn has_any(&self, events: &Range<Seq>) -> bool {
        let has_earlier = self.by_number.front().is_some_and(|(oldest, _)| *oldest < events.end);
        has_earlier && self.count_before(events.start) < self.count_before(events.end)
    }

    fn count_before(&self, end: Seq) -> usize {
        self.by_number.partition_point(|(number, _)| *number < end)
    }
}

impl BuildHasher for HashKey {
    type Hasher = SipHasher13;

    fn build_hasher(&self) -> SipHasher13 {
        SipHasher13::new_with_keys(self.0, 0)
    }
}

/// The relation of an atomic batch to the events that were published before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repetition {
    /// All its events are new, and differ from each other.
    New,
    /// All its events are stored from this number on, in this order and without others between them.
    Whole(Seq),
    /// The event at this index is stored, or equals an earlier one of the batch.
    Partial(usize),
}

impl Repetition {
    /// Compares the identities of a batch with the stored events, whose numbers `find` returns.
    pub fn of(identities: &[Option<Identity>], find: impl Fn(&Identity) -> Option<Seq>) -> Self {
        let mut numbers = identities.iter().map(|identity| find(identity.as_ref()?));
        if let Some(first) = numbers.next().flatten() {
            let mut later = numbers.zip(first.next().get()..);
            let are_adjacent = later.all(|(number, expected)| number == Some(Seq::new(expected)));
            return if are_adjacent { Self::Whole(first) } else { Self::Partial(0) };
        }

        let mut seen = BTreeSet::new();
        let mut is_duplicate = |identity: Identity| find(&identity).is_some() || !seen.insert(identity);
        let duplicate = identities.iter().position(|identity| identity.is_some_and(&mut is_duplicate));
        duplicate.map_or(Self::New, Self::Partial)
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;

    const fn range(start: u64, end: u64) -> Range<Seq> {
        Seq::new(start)..Seq::new(end)
    }

    #[test]
    fn the_oldest_copy_counts_in_whatever_order_the_copies_were_added() {
        let mut ids = RecentIds::new(1);
        for number in [2, 3, 1, 2, 3] {
            ids.add(Seq::new(number), [7; 16]);
        }
        assert_eq!(ids.count(), 3);
        for first in 1..=3 {
            assert_eq!(ids.find(&[7; 16]), Some(Seq::new(first)));
            ids.forget(range(0, first + 1));
        }
        assert!(ids.by_identity.is_empty() && ids.copies.is_empty());
    }

    #[test]
    fn the_end_passes_no_event_that_was_neither_added_nor_read() {
        let mut ids = RecentIds::new(1);
        ids.forget(range(0, 1));
        for number in [2, 4, 1] {
            ids.add(Seq::new(number.into()), [number; 16]);
        }
        ids.note_read(range(6, 9));
        assert_eq!(ids.end(), Seq::new(3));
        ids.note_read(range(2, 4));
        assert_eq!(ids.end(), Seq::new(5));
    }

    #[test]
    fn only_a_move_of_added_or_unread_events_begins_a_generation() {
        let mut ids = RecentIds::new(1);
        ids.add(Seq::new(9), [7; 16]);
        let generations = [range(0, 5), range(0, 5), range(8, 10), range(8, 10)].map(|events| {
            ids.move_to_files(events);
            ids.generation()
        });
        assert_eq!(generations, [1, 1, 2, 2]);
    }

    #[test]
    fn a_batch_is_repeated_only_as_a_whole_and_in_its_order() {
        // Digits are stored under their value, letters are new, and a dash has no identity.
        let find = |[name, ..]: &Identity| char::from(*name).to_digit(10).map(|digit| Seq::new(digit.into()));
        for (batch, expected) in [
            ("ab--", Repetition::New),
            ("234", Repetition::Whole(Seq::new(2))),
            ("24", Repetition::Partial(0)),
            ("32", Repetition::Partial(0)),
            ("2-", Repetition::Partial(0)),
            ("a2", Repetition::Partial(1)),
            ("aba", Repetition::Partial(2)),
        ] {
            let identities: Vec<_> = batch.bytes().map(|name| (name != b'-').then_some([name; 16])).collect();
            assert_eq!(Repetition::of(&identities, find), expected, "{batch}");
        }
    }
}
