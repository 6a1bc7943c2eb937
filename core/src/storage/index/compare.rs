//! Finds a *wrong* index file: it is valid and has the right last event, but was made from other events. It remains
//! when another copy of a segment replaces the indexed one.
//!
//! Every scan sums the digest that an index stores. Even a check removes a wrong file, because a quick opening of 0.7.0
//! would trust it.

use super::{Fingerprint, IndexBuilder, IndexedPrefix, SegmentView};
use crate::EventFraming;

/// A segment of which a scan has read all events.
#[derive(Debug)]
pub struct ScannedSegment<'a> {
    segment: &'a SegmentView,
    events: Fingerprint,
}

/// Some events, and the digest that they have if an index is right.
#[derive(Debug)]
pub struct IndexComparison {
    /// Reads the events.
    pub builder: IndexBuilder,
    expected: u64,
}

impl IndexComparison {
    /// Whether the builder has read all its events, and they contradict the index.
    #[must_use]
    pub fn differs(&self) -> bool {
        self.builder.digest().is_some_and(|digest| digest != self.expected)
    }
}

impl<'a> ScannedSegment<'a> {
    /// Returns `None` if the scan has skipped events.
    #[must_use]
    pub fn of(segment: &'a SegmentView) -> Option<Self> {
        Some(Self { segment, events: segment.scanned? })
    }

    /// Returns two comparisons. The index is wrong if both differ. `last` is the result of
    /// [`IndexedPrefix::last_read`]. Returns `None` if the index is newer than the scan, or if no scan would trust it.
    ///
    /// The first comparison reads only the events after the index, which are few or none. A writer may have rolled
    /// those back since the scan, so the second one reads the indexed events themselves.
    #[must_use]
    pub fn compare(&self, index: &IndexedPrefix, last: &[u8], seed: u64) -> Option<[IndexComparison; 2]> {
        let Self { segment, events } = self;
        let end = index.check::<EventFraming>(segment.layout, last)?;
        if end.next > events.end || !index.can_fit(u64::MAX, segment.salt, 0) {
            return None;
        }

        let later = IndexComparison {
            builder: segment.builder_of(end.next..events.end, end.offset, seed),
            expected: events.digest.wrapping_sub(index.digest()),
        };
        let indexed = IndexComparison {
            builder: segment.builder_of(events.first..end.next, 0, seed),
            expected: index.digest(),
        };
        Some([later, indexed])
    }
}

impl SegmentView {
    /// Takes the digest of all events at the end of a scan, or `None` if the scan has skipped some.
    pub(crate) fn note_scanned(&mut self, digest: Option<u64>) {
        self.scanned = digest.map(|digest| Fingerprint { first: self.first, end: self.end, digest });
    }
}
