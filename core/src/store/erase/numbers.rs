//! A set of sequence numbers that stays small even if it has every event of a large journal.

use alloc::collections::BTreeMap;
use core::ops::Range;

use crate::Seq;

const WORD_BITS: u64 = 64;

/// A set of sequence numbers, with one bit for each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Numbers(BTreeMap<u64, u64>);

const fn word_of(seq: Seq) -> u64 {
    seq.get() / WORD_BITS
}

const fn bit_of(seq: Seq) -> u64 {
    1 << (seq.get() % WORD_BITS)
}

impl Numbers {
    pub(super) fn insert(&mut self, seq: Seq) {
        *self.0.entry(word_of(seq)).or_default() |= bit_of(seq);
    }

    pub(super) fn remove(&mut self, seq: Seq) {
        if let Some(word) = self.0.get_mut(&word_of(seq)) {
            *word &= !bit_of(seq);
        }
    }

    /// Whether the set has this number.
    #[must_use]
    pub fn contains(&self, seq: Seq) -> bool {
        self.0.get(&word_of(seq)).is_some_and(|word| word & bit_of(seq) != 0)
    }

    /// Counts the numbers.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.values().map(|word| u64::from(word.count_ones())).sum()
    }

    /// Iterates over the numbers from `first` on, in ascending order.
    pub fn since(&self, first: Seq) -> impl Iterator<Item = Seq> {
        let all = self.0.range(word_of(first)..).flat_map(|(index, word)| {
            let bits = (0..WORD_BITS).filter(move |bit| word >> bit & 1 == 1);
            bits.map(move |bit| Seq::new(index * WORD_BITS + bit))
        });
        all.skip_while(move |seq| *seq < first)
    }

    /// Whether the set has a number of the range.
    #[must_use]
    pub fn has_any(&self, range: &Range<Seq>) -> bool {
        self.since(range.start).next().is_some_and(|seq| seq < range.end)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_at_the_borders_of_words_are_found() {
        let all = [0, 63, 64, 200, u64::MAX].map(Seq::new);
        let mut numbers = Numbers::default();
        for seq in all {
            numbers.insert(seq);
        }
        assert!(numbers.since(Seq::ZERO).eq(all));
        assert!(!numbers.has_any(&(Seq::new(65)..Seq::new(200))));
        assert!(numbers.has_any(&(Seq::new(65)..Seq::new(201))));

        numbers.remove(Seq::new(200));
        assert_eq!(numbers.since(Seq::new(65)).next(), Some(Seq::new(u64::MAX)));
        assert_eq!(numbers.count(), 4);
    }
}
