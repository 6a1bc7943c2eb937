//! The side files of a sealed segment, and the format of the one that has its index. They hold only what can
//! be derived from the segment. So they are written in place, and a file that is torn or stale is built again.

use alloc::string::{String, ToString as _};
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::batches::Batches;
use super::numbers::{Fields, Parts};
use super::{EventIndex, SegmentView, View};
use crate::names::FileName;
use crate::{Framing, JournalName, SegmentId, Seq};

/// The magic and the version of an index.
const INDEX: u64 = u64::from_le_bytes(*b"SLIX\x02\0\0\0");

/// The kind of a side file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum SideFile {
    /// A [`StoredIndex`].
    Index,
    /// An [`IdentityTable`](super::identities::IdentityTable).
    Identities,
}

impl SideFile {
    /// All kinds.
    pub const ALL: [Self; 2] = [Self::Index, Self::Identities];

    /// Returns the name of the file.
    #[must_use]
    pub fn name(self, journal: &JournalName, segment: SegmentId) -> String {
        FileName::Side(journal.clone(), segment, self).to_string()
    }
}

/// The lengths of the side files of a segment in bytes. `None` if a file is still to be written, and 0 if its
/// write has failed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SideBytes {
    index: Option<u64>,
    identities: Option<u64>,
}

/// Identifies the events of a segment by their numbers, their offsets and their checksums.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    pub(super) first: Seq,
    pub(super) end: Seq,
    pub(super) digest: u64,
}

impl Fingerprint {
    /// The segment.
    #[must_use]
    pub const fn segment(&self) -> SegmentId {
        SegmentId(self.first)
    }

    /// The exclusive end of the events.
    #[must_use]
    pub const fn end(&self) -> Seq {
        self.end
    }

    /// Returns the events before `end`, if there are any. Their digest is no longer right.
    #[must_use]
    pub fn before(self, end: Seq) -> Option<Self> {
        Some(Self { end: self.end.min(end), ..self }).filter(|events| events.first < events.end)
    }
}

/// All that a scan learns about the events of a sealed segment.
#[derive(Clone, Debug)]
pub struct StoredIndex {
    first: Seq,
    /// The length and the salt of the segment.
    file: (u64, u64),
    events: EventIndex,
    batches: Batches,
}

impl StoredIndex {
    /// Packs the index of a sealed segment. Returns `None` if it has no index or no salt.
    #[must_use]
    pub fn of(segment: &SegmentView) -> Option<Self> {
        let (file, batches) = ((segment.bytes, segment.salt?), segment.batches.clone());
        Some(Self { first: segment.first, file, events: segment.events()?.packed(), batches })
    }

    /// The events that the index describes.
    #[must_use]
    pub fn fingerprint(&self) -> Fingerprint {
        self.events.fingerprint(self.first)
    }

    /// Returns the bytes of the file.
    #[must_use]
    pub fn encode(&self) -> Vec<Bytes> {
        let mut out = Parts::default();
        [INDEX, self.first.get(), self.file.0, self.file.1].into_iter().for_each(|number| out.number(number));
        self.events.encode(&mut out);
        self.batches.encode(&mut out);
        let checksum = out.0.iter().fold(0, |checksum, part| crc32c::crc32c_append(checksum, part));
        out.0.push(Bytes::copy_from_slice(&checksum.to_le_bytes()));
        out.0
    }

    /// Reads a file. Returns `None` if it is corrupt or has another version.
    #[must_use]
    pub fn decode(file: &Bytes) -> Option<Self> {
        let (covered, checksum) = file.split_last_chunk()?;
        let mut fields = Fields(file.slice_ref(covered));
        if crc32c::crc32c(covered) != u32::from_le_bytes(*checksum) || fields.number()? != INDEX {
            return None;
        }
        let (first, file) = (Seq::new(fields.number()?), (fields.number()?, fields.number()?));
        let events = EventIndex::decode(&mut fields, first, file.0)?;
        let batches = Batches::decode(&mut fields, events.len())?;
        fields.0.is_empty().then_some(Self { first, file, events, batches })
    }

    /// Whether this is the index of a segment of which only both ends were read. `file` is its length and its
    /// salt, and `last` the frame of its last event.
    pub(crate) fn fits(&self, file: (u64, u64), end: Seq, last: &[u8]) -> bool {
        self.file == file && self.fingerprint().end == end && self.events.ends_with(last)
    }

    /// Whether this is the index of a segment that has an index already.
    #[must_use]
    pub fn equals(&self, segment: &SegmentView) -> bool {
        Some(self.file) == Some(segment.bytes).zip(segment.salt)
            && Some(self.fingerprint()) == segment.fingerprint()
    }
}

impl SegmentView {
    /// Identifies the events. `None` if they are not indexed.
    #[doc(hidden)]
    #[must_use]
    pub fn fingerprint(&self) -> Option<Fingerprint> {
        self.events().map(|events| events.fingerprint(self.first))
    }

    /// Whether the index was read from its file.
    #[doc(hidden)]
    #[must_use]
    pub const fn has_stored_index(&self) -> bool {
        self.has_stored_index
    }

    /// Whether [`StoredIndex::of`] would pack the index.
    pub(crate) fn is_unpacked(&self) -> bool {
        self.salt.is_some() && self.events().is_some_and(|events| !events.is_packed())
    }

    /// Takes the index of a scan that has not read the events.
    pub(crate) fn take_stored(&mut self, stored: StoredIndex) {
        self.replace_index(stored);
        self.has_stored_index = true;
    }

    pub(crate) fn replace_index(&mut self, stored: StoredIndex) {
        (self.events, self.batches) = (Some(Arc::new(stored.events)), stored.batches);
    }

    /// Returns the length of a side file, as [`SideBytes`] has it.
    pub(crate) const fn side_file(&self, kind: SideFile) -> Option<u64> {
        match kind {
            SideFile::Index => self.side.index,
            SideFile::Identities => self.side.identities,
        }
    }

    fn side_bytes(&self) -> u64 {
        self.side.index.unwrap_or(0).saturating_add(self.side.identities.unwrap_or(0))
    }

    /// The bytes that the removal of the segment frees.
    pub(crate) fn bytes_with_side_files(&self) -> u64 {
        self.bytes.saturating_add(self.side_bytes())
    }
}

impl<F: Framing> View<F> {
    /// The size of all side files in bytes.
    #[doc(hidden)]
    #[must_use]
    pub const fn side_bytes(&self) -> u64 {
        self.side_bytes
    }

    /// Like [`bytes_since`](Self::bytes_since), with the side files of the segments that stay whole.
    #[doc(hidden)]
    #[must_use]
    pub fn bytes_with_side_files_since(&self, seq: Seq) -> u64 {
        let whole = self.segments.iter().filter(|segment| segment.first >= seq);
        whole.map(SegmentView::side_bytes).fold(self.bytes_since(seq), u64::saturating_add)
    }

    /// Returns a segment, unless it is the last one.
    pub(crate) fn sealed_mut(&mut self, id: SegmentId) -> Option<&mut SegmentView> {
        let at = self.segments.binary_search_by_key(&id, SegmentView::id).ok()?;
        let is_sealed = at + 1 < self.segments.len();
        self.sealed = None;
        self.segments.get_mut(at).filter(|_| is_sealed)
    }

    /// Notes the length of a side file. Returns `false` if there is no such sealed segment.
    #[doc(hidden)]
    pub fn note_side_file(&mut self, segment: SegmentId, kind: SideFile, len: u64) -> bool {
        let Some(SegmentView { side, .. }) = self.sealed_mut(segment) else { return false };
        match kind {
            SideFile::Index => side.index = Some(len),
            SideFile::Identities => side.identities = Some(len),
        }
        self.count_side_bytes();
        true
    }

    pub(super) fn count_side_bytes(&mut self) {
        self.side_bytes = self.segments.iter().map(SegmentView::side_bytes).fold(0, u64::saturating_add);
    }
}
