//! The packed form of an index, and its bytes in a file.

use alloc::sync::Arc;

use super::EventIndex;
use crate::index::Fingerprint;
use crate::index::column::Column;
use crate::index::numbers::{Numbers, Packed, blocks};
use crate::index::packed_column::PackedColumn;
use crate::index::sections::{Fields, Parts, Tier};
use crate::{EventFraming, Framing as _, LOST_TYPE, Seq, Timestamp};

impl EventIndex {
    pub(crate) fn packed(&self) -> Self {
        let [offsets, age_times, age_events] = self.numbers().map(Numbers::Packed);
        let [sources, event_types, domains, tags] = self.columns().map(Column::Packed);
        Self { offsets, sources, event_types, domains, tags, age_times, age_events, ..*self }
    }

    pub(in crate::index) const fn is_packed(&self) -> bool {
        matches!(self.offsets, Numbers::Packed(_))
    }

    fn numbers(&self) -> [Packed; 3] {
        [&self.offsets, &self.age_times, &self.age_events].map(Numbers::packed)
    }

    fn columns(&self) -> [Arc<PackedColumn>; 4] {
        let columns = [&self.sources, &self.event_types, &self.domains, &self.tags];
        columns.map(|column| column.packed(self.offsets.len()))
    }

    /// Identifies the events of the segment that begins with `first`.
    pub(in crate::index) const fn fingerprint(&self, first: Seq) -> Fingerprint {
        Fingerprint { first, end: Seq::new(first.get().saturating_add(self.len())), digest: self.digest }
    }

    pub(in crate::index) fn last_offset(&self) -> Option<u64> {
        self.offsets.last()
    }

    pub(in crate::index) const fn last_digest(&self) -> u64 {
        self.last_digest
    }

    pub(in crate::index) const fn has_lost(&self) -> bool {
        self.has_lost
    }

    /// Whether events can have these offsets in a segment of this length.
    pub(in crate::index) fn can_be_in(&self, bytes: u64) -> bool {
        are_possible(&self.offsets.packed(), bytes)
    }

    pub(in crate::index) fn encode(&self, out: &mut Parts) {
        let earliest = self.earliest.map_or(0, |earliest| earliest.as_millis().cast_unsigned());
        [self.digest, self.last_digest, earliest].into_iter().for_each(|number| out.number(number));
        self.offsets.packed().encode(Tier::Offsets, out);
        self.age_times.packed().encode(Tier::Lists, out);
        self.age_events.packed().encode(Tier::Lists, out);
        self.columns().iter().for_each(|column| column.encode(out));
    }

    /// Reads the index of a segment that begins with `first`.
    pub(in crate::index) fn decode(fields: &mut Fields, first: Seq) -> Option<Self> {
        let (digest, last_digest) = (fields.number()?, fields.number()?);
        let earliest = Some(Timestamp::from_millis(fields.number()?.cast_signed()));
        let offsets = Packed::decode(Tier::Offsets, fields)?;
        let mut numbers = || Packed::decode(Tier::Lists, fields).map(Numbers::Packed);
        let (age_times, age_events) = (numbers()?, numbers()?);
        let mut column = || PackedColumn::decode(fields, offsets.len()).map(Arc::new);
        let columns = [column()?, column()?, column()?, column()?];
        let has_lost = columns[1].find(LOST_TYPE.as_bytes(), None).is_some();
        let ([sources, event_types, domains, tags], offsets) =
            (columns.map(Column::Packed), Numbers::Packed(offsets));
        Some(Self {
            first,
            offsets,
            sources,
            event_types,
            domains,
            tags,
            age_times,
            age_events,
            earliest,
            has_lost,
            digest,
            last_digest,
        })
    }
}

fn are_possible(offsets: &Packed, bytes: u64) -> bool {
    let after = |end: u64, offset: u64| {
        if offset < end { u64::MAX } else { offset.saturating_add(EventFraming::FRAME_LEN_MIN as u64) }
    };
    let end = blocks(0..offsets.len()).fold(0, |end, block| offsets.part(block).fold(end, after));
    0 < end && end <= bytes && bytes < super::UNREADABLE
}
