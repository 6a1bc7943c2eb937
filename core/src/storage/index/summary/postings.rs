//! The texts of one segment in the order of their hashes, and the places of the rare ones.

use alloc::vec::Vec;

use super::format::{Field, HASH_BITS, Place};
use crate::Seq;
use crate::storage::bookkeeping::CHECKPOINT_TYPE;
use crate::storage::index::numbers::{BLOCK, Packed};
use crate::storage::index::{EventIndex, large};

/// A text is *rare* if it has at most this many events in a summary.
pub(super) const PLACES_MAX: usize = 16;
/// A segment with more events of rare texts lists none of them. This limits the memory of a builder to about 100 MB.
const LISTED_MAX: usize = 1 << 20;
const POSITION_BITS: u32 = u64::BITS - HASH_BITS;
const POSITION_MASK: u64 = (1 << POSITION_BITS) - 1;

/// A hash, and then the position of one event plus 1, or 0 if the events are not listed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Posting(u64);

impl Posting {
    /// Follows the last posting of a part, and exceeds every other one.
    pub(super) const ENDED: Self = Self(u64::MAX);

    pub(super) const fn unlisted(hash: u64) -> Self {
        Self(hash << POSITION_BITS)
    }

    /// Returns `None` for [`ENDED`](Self::ENDED).
    pub(super) fn hash(self) -> Option<u64> {
        (self != Self::ENDED).then_some(self.0 >> POSITION_BITS)
    }

    fn position(self) -> Option<usize> {
        usize::try_from(self.0 & POSITION_MASK).ok()?.checked_sub(1)
    }
}

#[derive(Debug)]
pub(super) struct SegmentPostings {
    postings: Packed,
    /// The offset of each event, and then the length of the segment.
    offsets: Packed,
    /// The ascending positions of the checkpoints.
    checkpoints: Vec<usize>,
    /// The distance of the first event from that of the summary.
    distance: u64,
}

impl SegmentPostings {
    /// `index` must be completely in memory. Its segment has `bytes`, and begins with `first`.
    pub(super) fn new(index: &EventIndex, first: Seq, bytes: u64, key: u64, summary_first: Seq) -> Self {
        let mut rare = 0;
        for field in Field::ALL {
            index.for_each_text(field, |_, events| {
                rare += if events.len() <= PLACES_MAX { events.len() } else { 0 }
            });
        }
        let lists_events = rare <= LISTED_MAX && index.len() < POSITION_MASK && !index.has_lost();

        let mut postings = Vec::new();
        for field in Field::ALL {
            index.for_each_text(field, |text, events| {
                let Posting(unlisted) = Posting::unlisted(field.hash(key, text));
                large::reserve(&mut postings, PLACES_MAX);
                if lists_events && events.len() <= PLACES_MAX {
                    postings.extend(
                        events.iter().map(|at| unlisted | (at as u64).wrapping_add(1) & POSITION_MASK),
                    );
                } else {
                    postings.push(unlisted);
                }
            });
        }
        postings.sort_unstable();
        postings.dedup();

        let numbers = (first.get()..index.fingerprint(first).end.get()).map(Seq::new);
        Self {
            postings: Packed::new(postings.into_iter()),
            offsets: Packed::new(numbers.map_while(|seq| index.offset(seq)).chain([bytes])),
            checkpoints: index.of_type(CHECKPOINT_TYPE, None).iter().collect(),
            distance: summary_first.until(first),
        }
    }

    /// Returns some of the ascending postings. `None` after the last ones.
    pub(super) fn chunk(&self, number: usize) -> Option<Vec<Posting>> {
        let start = number * BLOCK;
        (start < self.postings.len()).then(|| self.postings.part(start..start + BLOCK).map(Posting).collect())
    }

    /// Returns `None` if a summary cannot list the event.
    pub(super) fn place(&self, posting: Posting) -> Option<Place> {
        let at = posting.position()?;
        let bytes = self.offsets.get(at, None)?..self.offsets.get(at + 1, None)?;
        let precedes_checkpoint = self.checkpoints.binary_search(&(at + 1)).is_ok();
        Place::new(self.distance.checked_add(at as u64)?, bytes, precedes_checkpoint)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamp;
    use crate::storage::{Event, Tags};

    #[test]
    fn a_segment_with_too_many_events_of_rare_texts_lists_none() {
        let first = Seq::new(1);
        let mut index = EventIndex::new(7);
        for seq in 1..=PLACES_MAX as u64 {
            let event = Event {
                seq: Seq::new(seq),
                timestamp: Timestamp::from_millis(0),
                domain: 1,
                event_type: "t",
                source: "/",
                tags: Tags::NONE,
                payload: b"",
            };
            index.note(&event, &[], seq * 100);
        }
        // The source and the type are rare too.
        for tag in 2..LISTED_MAX / PLACES_MAX {
            (0..PLACES_MAX).for_each(|at| index.tags.push(&tag.to_le_bytes(), at));
        }
        let lists_events = |index: &EventIndex| {
            let postings = SegmentPostings::new(index, first, 10_000, 7, first);
            postings.place(postings.chunk(0).unwrap()[0]).is_some()
        };
        assert!(lists_events(&index));
        index.tags.push(b"one more", 0);
        assert!(!lists_events(&index));
    }
}
