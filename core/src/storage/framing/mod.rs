//! The two framings, which encode records, events and marks as bytes. `core/FORMAT.md` describes these bytes.
//! Only this module depends on their layout.

mod batch;
mod call;
#[cfg(feature = "serde")]
mod decode;
mod event;
mod flipped_bit;
mod record;
mod tags;
#[cfg(test)]
mod tests;

use core::fmt::Debug;

use bytes::BytesMut;

use crate::{Seq, Timestamp};

pub use batch::{Batch, Records};
pub use call::CallId;
#[cfg(feature = "serde")]
pub use decode::{DecodeError, decode_unstored};
pub(crate) use event::RawLabels;
pub use event::{Event, EventDraft, EventFraming};
pub use record::{OpaqueRecord, RecordFraming};
pub use tags::{OwnedDraft, TAG_BYTES_MAX, TAGS_MAX, Tags};

mod sealed {
    /// Keeps other crates from implementing a framing.
    pub trait Sealed {}

    impl Sealed for super::EventFraming {}
    impl Sealed for super::RecordFraming {}
}

/// A family of file formats that share a magic number.
///
/// [`RecordFraming`] stores opaque records and [`EventFraming`] stores events. The rest of the crate is
/// generic over this trait. Its functions are pure and never panic on invalid bytes. Other crates cannot implement it.
pub trait Framing: sealed::Sealed + Copy + Debug + Default + Send + Sync + Sized + 'static {
    /// A record to append.
    type Draft<'a>: Copy;
    /// A decoded record that borrows its bytes.
    type Record<'a>: Copy + Debug;

    /// The name of the framing, for messages.
    const LABEL: &'static str;
    /// The first four bytes of every file.
    const MAGIC: [u8; 4];
    /// The default first sequence number of a journal.
    const FIRST_SEQ: Seq;
    /// Length of the file header. 0 if files have none.
    const HEADER_LEN: usize;
    /// Length of a mark.
    const MARK_LEN: usize;
    /// The first four bytes of every mark.
    const MARK_START: [u8; 4];
    /// Length of the shortest frame.
    const FRAME_LEN_MIN: usize;
    /// Number of bytes that are needed to read the length of a frame.
    const PREFIX_LEN: usize;
    /// The newest format version.
    const VERSION_MAX: u8;

    /// Returns the layout of a segment of this version. For version 1 events, the checksum algorithm is
    /// undecided until the first events are read.
    fn layout(version: u8) -> Layout;

    /// Returns the version that the first bytes of a file state. `None` if there are too few bytes.
    fn stated_version(head: &[u8]) -> Option<u16>;

    /// Whether the first bytes of a file prove that their version was written, and is not a corrupt byte.
    fn proves_version(head: &[u8]) -> bool;

    /// Appends a file header.
    fn encode_header(version: u8, first: Seq, out: &mut BytesMut);

    /// Returns the sequence number that the first bytes of a file state. `None` if there are too few bytes.
    /// Needed only for a file without a number in its name.
    fn stated_first(head: &[u8]) -> Option<Seq>;

    /// Checks a record and returns the length of its frame.
    ///
    /// # Errors
    /// Returns a [`DraftError`] if the record cannot be stored.
    fn measure(draft: Self::Draft<'_>, payload_bytes_max: usize) -> Result<usize, DraftError>;

    /// Appends the frame of a record that [`measure`](Self::measure) has accepted, at a place in an atomic batch.
    fn encode_linked(
        place: (Layout, Links),
        seq: Seq,
        now: Timestamp,
        draft: Self::Draft<'_>,
        out: &mut BytesMut,
    );

    /// Like [`encode_linked`](Self::encode_linked), for a record outside of any batch.
    fn encode(layout: Layout, seq: Seq, now: Timestamp, draft: Self::Draft<'_>, out: &mut BytesMut) {
        Self::encode_linked((layout, Links::NONE), seq, now, draft, out);
    }

    /// Returns the tags of a record to append. An opaque record has none.
    fn tags<'a: 'a>(draft: Self::Draft<'a>) -> Tags<'a>;

    /// Returns the place of a frame in its atomic batch. Does not verify the frame.
    fn links(frame: &[u8]) -> Links;

    /// Whether another record of the same atomic batch follows this frame. Does not verify the frame.
    #[must_use]
    fn continues(frame: &[u8]) -> bool {
        Self::links(frame).next
    }

    /// Returns the time that the record will have if it is appended at `now`.
    fn time(draft: Self::Draft<'_>, now: Timestamp) -> Timestamp;

    /// Writes a mark into `out`. `latest` is a time that no event before the mark exceeds.
    ///
    /// # Panics
    /// Panics if the length of `out` is not [`MARK_LEN`](Self::MARK_LEN).
    fn encode_mark_in(layout: Layout, mark: &Mark, latest: Timestamp, out: &mut [u8]);

    /// Like [`encode_mark_in`](Self::encode_mark_in), for a segment of version 2.
    fn encode_mark(mark: &Mark, latest: Timestamp, out: &mut [u8]) {
        Self::encode_mark_in(Self::layout(2), mark, latest, out);
    }

    /// Returns the length of the frame that begins with `prefix`, from its first
    /// [`PREFIX_LEN`](Self::PREFIX_LEN) bytes.
    fn bounds(prefix: &[u8]) -> Bounds;

    /// Verifies the checksum of a frame and decodes it. `frame` must have the length that
    /// [`bounds`](Self::bounds) returned.
    fn check(layout: Layout, frame: &[u8]) -> Frame<'_, Self>;

    /// Decodes a frame that was verified before. Returns `None` for a mark.
    fn decode(frame: &[u8]) -> Option<Self::Record<'_>>;

    /// Reads the sequence number of a record, or the durable end of a mark, from its first bytes. Does not
    /// verify the frame. `None` if there are too few bytes.
    fn stated_seq(frame: &[u8]) -> Option<Seq>;

    /// Returns the only bit whose flip makes the checksum of a frame correct. `None` if there is no such bit.
    /// Bit 0 is the lowest bit of the first byte. A flipped bit that the checksum does not cover is never
    /// found.
    fn flipped_bit(layout: Layout, frame: &[u8]) -> Option<usize>;

    /// Returns the fields of a mark if the bytes begin with one. Does not verify the checksum.
    fn parse_mark(bytes: &[u8]) -> Option<Mark>;

    /// Returns the time that a mark states, which no event before the mark exceeds. `None` if the framing has
    /// no times.
    fn latest_before(mark: &[u8]) -> Option<Timestamp>;

    /// Returns the sequence number of a record.
    fn seq(record: Self::Record<'_>) -> Seq;

    /// Returns the record as an event. `None` if the framing stores no events.
    fn as_event<'r, 'a>(record: &'r Self::Record<'a>) -> Option<&'r Event<'a>>;
}

/// The framing of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FramingKind {
    /// The framing of opaque records, [`RecordFraming`].
    Record,
    /// The framing of events, [`EventFraming`].
    Event,
}

impl FramingKind {
    /// Detects the framing of a file by its first four bytes.
    #[must_use]
    pub fn detect(head: &[u8]) -> Option<Self> {
        match head.first_chunk::<4>() {
            Some(magic) if *magic == RecordFraming::MAGIC => Some(Self::Record),
            Some(magic) if *magic == EventFraming::MAGIC => Some(Self::Event),
            _ => None,
        }
    }

    /// Returns the name of the framing.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Record => RecordFraming::LABEL,
            Self::Event => EventFraming::LABEL,
        }
    }
}

/// The layout of all frames in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The format version, 1 to 6.
    pub version: u8,
    /// The checksum algorithm of the frames. Only version 1 events support more than one.
    pub checksum: Checksum,
}

impl Layout {
    /// Whether segments with this layout have marks.
    #[must_use]
    pub const fn has_marks(self) -> bool {
        self.version >= 2
    }

    /// Whether segments with this layout can contain atomic batches.
    pub(crate) const fn has_batches(self) -> bool {
        self.version >= BATCH_VERSION
    }

    /// Whether segments with this layout can contain tags.
    #[must_use]
    pub const fn has_tags(self) -> bool {
        matches!(self.version, TAGS_VERSION | TAGGED_ERASURE_VERSION)
    }

    /// Whether segments with this layout can contain erased events.
    #[must_use]
    pub const fn has_erasures(self) -> bool {
        self.version >= ERASURE_VERSION
    }

    /// Returns the layout that adds erased events to this one.
    pub(crate) const fn with_erasures(self) -> Self {
        let version = if self.has_tags() { TAGGED_ERASURE_VERSION } else { ERASURE_VERSION };
        Self { version, checksum: Checksum::Castagnoli }
    }

    /// The version of the events that are not erased.
    pub(crate) const fn plain_version(self) -> u8 {
        match self.version {
            ERASURE_VERSION => BATCH_VERSION,
            TAGGED_ERASURE_VERSION => TAGS_VERSION,
            version => version,
        }
    }

    /// Whether a segment with this layout can have an event of this version. An erasure leaves the other events as they are.
    const fn admits(self, version: u8) -> bool {
        version == self.version || (self.has_erasures() && version >= 2 && version <= self.plain_version())
    }

    /// Whether a journal that is set to `version` continues with this layout. It keeps a later version that a
    /// batch or a tag has needed.
    pub(crate) const fn serves(self, version: u8) -> bool {
        self.version == version || (self.version > version && version >= 2)
    }
}

/// The format version that adds atomic batches.
pub(crate) const BATCH_VERSION: u8 = 3;
/// The format version that adds the tags of events.
pub(crate) const TAGS_VERSION: u8 = 4;
/// The format version that adds erased events to [`BATCH_VERSION`].
const ERASURE_VERSION: u8 = 5;
/// The format version that adds erased events to [`TAGS_VERSION`]. With only one version, an erased bus would look like a
/// store, and get the warnings of one at each trim.
const TAGGED_ERASURE_VERSION: u8 = 6;

/// The neighbours of a record in its atomic batch. Recovery needs only `next`. With `previous`, a salvage
/// recognises the rest of a batch whose beginning is corrupt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Links {
    /// Whether the record before this one belongs to the same batch.
    pub previous: bool,
    /// Whether the record after this one belongs to the same batch.
    pub next: bool,
}

impl Links {
    /// The links of a record outside of any batch.
    pub const NONE: Self = Self { previous: false, next: false };
    const PREVIOUS: u32 = 1 << 29;
    const NEXT: u32 = 1 << 30;

    /// Returns the links of the record at `index` in a batch of `len` records.
    #[must_use]
    pub const fn at(index: usize, len: usize) -> Self {
        Self { previous: index > 0, next: index.saturating_add(1) < len }
    }

    /// Splits the stored length of a payload into the links and the length itself.
    const fn split(word: u32) -> (Self, u32) {
        let links = Self { previous: word & Self::PREVIOUS != 0, next: word & Self::NEXT != 0 };
        (links, word & !(Self::PREVIOUS | Self::NEXT))
    }

    /// Returns the length of a payload as it is stored.
    fn join(self, len: usize) -> u32 {
        // `measure` has checked that the length fits.
        let len = u32::try_from(len).unwrap_or(u32::MAX);
        let previous = if self.previous { Self::PREVIOUS } else { 0 };
        let next = if self.next { Self::NEXT } else { 0 };
        len | previous | next
    }
}

/// The checksum algorithm of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checksum {
    /// CRC-32C (Castagnoli).
    Castagnoli,
    /// CRC-32/ISO-HDLC, used for new version 1 events.
    IsoHdlc,
    /// One of the other two. The checksums of all events so far match both, so it is still unknown which one
    /// the file uses.
    Undecided,
}

/// A control frame that proves which records were durable when it was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mark {
    /// The exclusive end of the durable records.
    pub durable_end: Seq,
    /// The salt of the segment. It distinguishes a mark from a payload with the same bytes.
    pub salt: u64,
    /// The offset of the mark in the file.
    pub offset: u64,
    /// The start of the journal when the mark was written.
    pub first: Seq,
}

impl Mark {
    /// Whether both marks state the same durable end and the same start of the journal. Their positions may
    /// differ.
    #[must_use]
    pub fn states_same(&self, other: &Self) -> bool {
        self.durable_end == other.durable_end && self.first == other.first
    }

    /// Whether a reader accepts the mark at this offset of a segment with this salt, before the record `next`.
    pub(crate) fn fits(&self, salt: Option<u64>, offset: u64, next: Seq) -> bool {
        salt.is_some() && self.may_belong_to(salt) && self.offset == offset && self.durable_end <= next
    }

    /// Whether the writer of a segment can have made the mark, at any offset. `salt` is the salt of that
    /// segment, or `None` if it is unknown.
    pub(crate) fn may_belong_to(&self, salt: Option<u64>) -> bool {
        salt.is_none_or(|salt| salt == self.salt) && self.first <= self.durable_end
    }
}

/// The length of a frame, according to its first bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bounds {
    /// There are fewer than [`Framing::PREFIX_LEN`] bytes.
    Short,
    /// The bytes are not the beginning of a frame.
    Unreadable,
    /// The length of the frame in bytes.
    Len(usize),
}

/// A frame whose checksum was checked.
#[derive(Clone, Copy, Debug)]
pub enum Frame<'a, F: Framing> {
    /// A valid record, and the layout of the segment. If the checksum algorithm was
    /// [`Undecided`](Checksum::Undecided), the record may have decided it.
    Record(F::Record<'a>, Layout),
    /// A valid mark. The reader must still check its salt and offset.
    Mark(Mark),
    /// The checksum is correct, but the frame is neither a record nor a mark of this format version.
    Foreign,
    /// The checksum is wrong.
    Corrupt,
}

/// The prefix of reserved event types. The HTTP server uses such types for its own messages, so that clients
/// can distinguish these from events.
pub const RESERVED_TYPES: &str = "strandline.";

/// The type of a placeholder that takes the number of a lost event. [`EventDraft::lost`] creates it.
pub const LOST_TYPE: &str = "strandline.lost";

/// Why a record cannot be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DraftError {
    /// The event type is reserved for messages of the HTTP server.
    #[error("event types that begin with `{RESERVED_TYPES}` are reserved; use another type")]
    TypeReserved,
    /// The payload is longer than the limit. The tags of an event count as a part of it.
    #[error(
        "the payload has {len} bytes, but the limit is {max}; split it, or store it elsewhere and append a reference"
    )]
    PayloadTooLong {
        /// The length of the payload in bytes.
        len: usize,
        /// The maximum length in bytes.
        max: usize,
    },
    /// The event type, the source or a tag is empty or too long.
    #[error("the event's {field} has {len} bytes; use 1 to {max}")]
    LabelLength {
        /// The name of the field: `type`, `source` or `tag`.
        field: &'static str,
        /// Its length in bytes.
        len: usize,
        /// The maximum length in bytes.
        max: usize,
    },
    /// The event type, the source or a tag contains a control character.
    #[error("the event's {field} contains a control character at byte {at}; remove it")]
    LabelControl {
        /// The name of the field: `type`, `source` or `tag`.
        field: &'static str,
        /// The offset of the control character in bytes.
        at: usize,
    },
    /// Event domain 0 is reserved for the journal.
    #[error("event domain 0 is reserved for the journal; use 1 to 255")]
    DomainReserved,
    /// An atomic batch is longer than the limit for one payload.
    #[error(
        "the atomic batch has {len} bytes with its headers, but the limit is {max}; use smaller batches, or store large payloads elsewhere"
    )]
    BatchTooLong {
        /// The length of the stored records in bytes.
        len: usize,
        /// The maximum length in bytes.
        max: usize,
    },
    /// An atomic batch has no records.
    #[error("the atomic batch is empty; pass at least one record")]
    EmptyBatch,
    /// The journal is set to format version 1, which has no atomic batches.
    #[error("format version 1 cannot store atomic batches; open the journal with the default version")]
    BatchInVersion1,
    /// The event has more tags than the limit.
    #[error("the event has {count} tags, but the limit is {max}; use fewer tags, or several events")]
    TooManyTags {
        /// The number of tags.
        count: usize,
        /// The maximum number.
        max: usize,
    },
    /// The journal is set to format version 1, which has no tags.
    #[error("format version 1 cannot store tags; open the journal with the default version")]
    TagsInVersion1,
    /// The last tag of an event looks like the id of a request.
    #[error("tags of the form `strandline.call:ID` are reserved for servers; use another tag")]
    TagReserved,
    /// The journal belongs to a node of a cluster, which stores only the records of the shared log.
    #[error(
        "the journal belongs to a node of a cluster, and a local write would bypass the other nodes; use `ReplicatedBus::store()`, or publish or submit through the node. To write without the cluster, stop all nodes, and run `strandline cluster takeover DIR`, or make a copy with `strandline restore --separate`"
    )]
    LocalWrite,
    /// The journal is set to format version 1, which has no erased events.
    #[error("format version 1 cannot store erased events; open the journal with the default version")]
    ErasedInVersion1,
    /// The event is the copy of an erased one, and would be stored as an event with an empty payload.
    #[error(
        "the event is erased, and its copy would look like a live event without data; leave it out, or pipe `strandline export` into `strandline import --renumber`"
    )]
    CopyOfErased,
    /// The journal belongs to a bus that drops old events although no caller has chosen a size limit.
    #[error(
        "this bus has the default size limit and drops old events, so it refuses tags, conditions and decisions; to keep all events from now on, open it once with `BusSettings::keep_all()` or `strandline serve --max-size none`"
    )]
    DefaultLimit,
    /// The journal belongs to a backup.
    #[error(
        "the directory is a backup, which can only be read; use its original, or run `strandline restore BACKUP --to DIR` and use that directory"
    )]
    Backup,
}

/// The result of checking the first frame of a buffer.
pub(crate) enum Front<'a, F: Framing> {
    /// The bytes end inside the frame.
    Incomplete {
        /// The number of bytes that are needed from the start of the frame.
        need: usize,
    },
    /// The bytes are not the beginning of a frame.
    Unreadable,
    /// The frame is complete, and its checksum was checked.
    Whole {
        /// The length of the frame in bytes.
        len: usize,
        /// The decoded frame.
        frame: Frame<'a, F>,
    },
}

/// Checks the first frame in `bytes`. All readers use this function, so that they agree.
pub(crate) fn front<F: Framing>(layout: Layout, bytes: &[u8]) -> Front<'_, F> {
    let len = match bounds_in::<F>(layout, bytes) {
        Bounds::Short => return Front::Incomplete { need: F::PREFIX_LEN },
        Bounds::Unreadable => return Front::Unreadable,
        Bounds::Len(len) => len,
    };
    match bytes.get(..len) {
        Some(whole) => Front::Whole { len, frame: F::check(layout, whole) },
        None => Front::Incomplete { need: len },
    }
}

/// Returns the mark with which `bytes` begin, if its checksum is correct. The caller must still check its salt and offset.
pub(crate) fn front_mark<F: Framing>(layout: Layout, bytes: &[u8]) -> Option<Mark> {
    let Front::Whole { frame: Frame::Mark(mark), .. } = front::<F>(layout, bytes) else { return None };
    Some(mark)
}

/// Like [`Framing::bounds`], for a segment with this layout. In version 1, the bits of [`Links`] are a part of
/// the length.
pub(crate) fn bounds_in<F: Framing>(layout: Layout, bytes: &[u8]) -> Bounds {
    if layout.has_marks() || F::links(bytes) == Links::NONE { F::bounds(bytes) } else { Bounds::Unreadable }
}

/// Iterates over verified frames. Returns each record with the position and the bytes of its frame.
pub(crate) fn records_in<F: Framing>(frames: &[u8]) -> impl Iterator<Item = (usize, &[u8], F::Record<'_>)> {
    frames_in::<F>(frames).filter_map(|(at, frame)| Some((at, frame, F::decode(frame)?)))
}

/// Iterates over the positions and bytes of verified records and marks.
pub(crate) fn frames_in<F: Framing>(frames: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    let mut next = 0;
    core::iter::from_fn(move || {
        let at = next;
        let rest = frames.get(next..)?;
        let Bounds::Len(len) = F::bounds(rest) else { return None };
        next += len;
        Some((at, rest.get(..len)?))
    })
}

/// Returns every offset at which a mark may begin, with the bytes of the possible mark. Only the first four
/// bytes are compared.
pub(crate) fn possible_marks<F: Framing>(bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8])> {
    const CHUNK: usize = 64;
    let [first, ..] = F::MARK_START;
    // Skip the chunks without the first byte of a mark. This is fast, because `contains` compares many bytes
    // at once.
    let chunks = bytes.chunks(CHUNK).enumerate().filter(move |(_, chunk)| chunk.contains(&first));
    let offsets = chunks.flat_map(|(index, chunk)| (index * CHUNK..).take(chunk.len()));
    offsets.filter_map(|at| {
        let window = bytes.get(at..)?.get(..F::MARK_LEN)?;
        window.starts_with(&F::MARK_START).then_some((at, window))
    })
}

/// Returns the bytes of a fixed-length field, or `None` if `bytes` ends before the end of the field. All
/// fields are little-endian.
fn array<const N: usize>(bytes: &[u8], at: usize) -> Option<[u8; N]> {
    bytes.get(at..)?.first_chunk::<N>().copied()
}

fn u16_at(bytes: &[u8], at: usize) -> Option<u16> {
    array(bytes, at).map(u16::from_le_bytes)
}

fn u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    array(bytes, at).map(u32::from_le_bytes)
}

fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    array(bytes, at).map(u64::from_le_bytes)
}

fn i64_at(bytes: &[u8], at: usize) -> Option<i64> {
    array(bytes, at).map(i64::from_le_bytes)
}
