//! The packed form of an index, and its bytes in a file.

use alloc::sync::Arc;

use super::EventIndex;
use crate::storage::LOST_TYPE;
use crate::storage::index::Fingerprint;
use crate::storage::index::column::Column;
use crate::storage::index::numbers::{Numbers, Packed, blocks};
use crate::storage::index::packed_column::PackedColumn;
use crate::storage::index::positions::List;
use crate::storage::index::sections::{Parts, Tier, UndecodedFields};
use crate::storage::index::summary::Field;
use crate::{EventFraming, Framing as _, Seq, Timestamp};

impl EventIndex {
    pub(crate) fn packed(&self) -> Self {
        let offsets = Numbers::Packed(self.offsets.packed());
        let age_times = Numbers::Packed(self.age_times.packed());
        let age_events = Numbers::Packed(self.age_events.packed());
        let [sources, event_types, domains, tags] = self.columns().map(Column::Packed);
        Self { offsets, sources, event_types, domains, tags, age_times, age_events, ..*self }
    }

    pub(in crate::storage::index) const fn is_packed(&self) -> bool {
        matches!(self.offsets, Numbers::Packed(_))
    }

    fn columns(&self) -> [Arc<PackedColumn>; 4] {
        let columns = [&self.sources, &self.event_types, &self.domains, &self.tags];
        columns.map(|column| column.packed(self.offsets.len()))
    }

    /// Identifies the events of the segment that begins with `first`.
    pub(in crate::storage::index) const fn fingerprint(&self, first: Seq) -> Fingerprint {
        Fingerprint { first, end: Seq::new(first.get().saturating_add(self.len())), digest: self.digest }
    }

    pub(in crate::storage::index) fn last_offset(&self) -> Option<u64> {
        self.offsets.last()
    }

    pub(in crate::storage::index) const fn last_digest(&self) -> u64 {
        self.last_digest
    }

    pub(in crate::storage::index) const fn has_lost(&self) -> bool {
        self.has_lost
    }

    /// Returns the bytes that the tags take in a tier.
    pub(in crate::storage::index) fn len_of_tags(&self, tier: Tier) -> usize {
        self.tags.packed(self.offsets.len()).len_in(tier)
    }

    /// Calls `visit` once with each text of a field, and its events. The index must be completely in memory.
    pub(in crate::storage::index) fn for_each_text(
        &self,
        field: Field,
        mut visit: impl FnMut(&[u8], List<'_>),
    ) {
        let column = match field {
            Field::Tag => &self.tags,
            Field::Source => &self.sources,
            Field::Type => &self.event_types,
        };
        column.for_each_text(|(text, events)| visit(text, events));
    }

    /// Whether events can have these offsets in a segment of this length.
    pub(in crate::storage::index) fn can_be_in(&self, bytes: u64) -> bool {
        are_possible(&self.offsets.packed(), bytes)
    }

    pub(in crate::storage::index) fn encode(&self, out: &mut Parts) {
        let earliest = self.earliest.map_or(0, |earliest| earliest.as_millis().cast_unsigned());
        out.number(self.digest);
        out.number(self.last_digest);
        out.number(earliest);
        self.offsets.packed().encode(Tier::Offsets, out);
        self.age_times.packed().encode(Tier::Lists, out);
        self.age_events.packed().encode(Tier::Lists, out);
        for column in &self.columns() {
            column.encode(out);
        }
    }

    /// Reads the index of a segment that begins with `first`.
    pub(in crate::storage::index) fn decode(fields: &mut UndecodedFields, first: Seq) -> Option<Self> {
        let digest = fields.number()?;
        let last_digest = fields.number()?;
        let earliest = Some(Timestamp::from_millis(fields.number()?.cast_signed()));
        let offsets = Packed::decode(Tier::Offsets, fields)?;
        let mut numbers = || Packed::decode(Tier::Lists, fields).map(Numbers::Packed);
        let age_times = numbers()?;
        let age_events = numbers()?;

        let mut column = || PackedColumn::decode(fields, offsets.len()).map(Arc::new);
        let sources = column()?;
        let event_types = column()?;
        let domains = column()?;
        let tags = column()?;
        let has_lost = event_types.find(LOST_TYPE.as_bytes(), None).is_some();

        Some(Self {
            first,
            offsets: Numbers::Packed(offsets),
            sources: Column::Packed(sources),
            event_types: Column::Packed(event_types),
            domains: Column::Packed(domains),
            tags: Column::Packed(tags),
            age_times,
            age_events,
            earliest,
            has_lost,
            digest,
            last_digest,
        })
    }
}

/// Whether the offsets ascend, leave room for a frame each, and fit into a segment of `bytes`.
fn are_possible(offsets: &Packed, bytes: u64) -> bool {
    let mut end = 0;
    for block in blocks(0..offsets.len()) {
        for offset in offsets.part(block) {
            if offset < end {
                return false;
            }
            end = offset.saturating_add(EventFraming::FRAME_LEN_MIN as u64);
        }
    }
    0 < end && end <= bytes && bytes < super::UNREADABLE
}
