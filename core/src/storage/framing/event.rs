//! PCPJ, the framing of events.
//!
//! A frame has a header of 34 bytes, followed by type, source and payload. Files have no header. From version
//! 2 on, a file begins with a mark, which is a frame with domain 0. From version 3 on, the length of the
//! payload also has the [`Links`]. In version 4, the field of the source also has the [`Tags`]. An event of
//! version 5 or 6 is erased, and has at most an identity in place of its payload.

use alloc::borrow::Cow;

use bytes::{BufMut, Bytes, BytesMut};

use super::flipped_bit::{CASTAGNOLI, FlippedBit, ISO_HDLC, find_flipped_bit};
use super::tags::{contains_tag, starts_tag};
use super::{BATCH_VERSION, ERASURE_VERSION, TAGGED_ERASURE_VERSION, TAGS_VERSION};
use super::{Bounds, Checksum, DraftError, Frame, Framing, LOST_TYPE, Layout, Mark, RESERVED_TYPES};
use super::{Links, Tags, i64_at, u16_at, u32_at, u64_at};
use crate::base::config::{LABEL_BYTES_MAX, PAYLOAD_BYTES_MAX};
use crate::base::content::content_of;
use crate::storage::bookkeeping::CHECKPOINT_TYPE;
use crate::storage::query::Wanted;
use crate::{Seq, Timestamp};

const HEADER: usize = 34;
const VERSION_AT: usize = 4;
const DOMAIN_AT: usize = 5;
const TYPE_LEN_AT: usize = 6;
const SOURCE_LEN_AT: usize = 8;
const PAYLOAD_LEN_AT: usize = 10;
const SEQ_AT: usize = 14;
const TIMESTAMP_AT: usize = 22;
const CHECKSUM_AT: usize = 30;
/// The domain of marks.
const DOMAIN_MARK: u8 = 0;
/// The payload of a mark: salt, offset and start of the journal.
const MARK_PAYLOAD: usize = 24;

/// The framing of events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventFraming;

/// An event to append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventDraft<'a> {
    /// Domain, 1 to 255.
    pub domain: u8,
    /// Type, 1 to 1,024 bytes without control characters.
    pub event_type: &'a str,
    /// Source, 1 to 1,024 bytes without control characters.
    pub source: &'a str,
    /// Tags. [`OwnedDraft::tag`](super::OwnedDraft::tag) creates them. The tags of a stored event also state whether
    /// it is erased, so give them to a new event with [`OwnedDraft::tagged`](super::OwnedDraft::tagged).
    pub tags: Tags<'a>,
    /// Payload, any bytes.
    pub payload: &'a [u8],
    /// The time of the event. `None` for the time of the append.
    pub timestamp: Option<Timestamp>,
}

impl<'a> EventDraft<'a> {
    /// Creates an event of domain 1 without tags, and with the time of the append. To use another domain, change
    /// the field.
    #[must_use]
    pub const fn new(event_type: &'a str, source: &'a str, payload: &'a [u8]) -> Self {
        Self { domain: 1, event_type, source, tags: Tags::NONE, payload, timestamp: None }
    }

    /// Sets the time of the event, for events that happened before they are appended.
    #[must_use]
    pub const fn at(self, timestamp: Timestamp) -> Self {
        Self { timestamp: Some(timestamp), ..self }
    }

    /// Creates a placeholder that takes the number of a lost event. Subscribers receive a gap instead of the
    /// placeholder.
    #[must_use]
    pub const fn lost() -> Self {
        Self::new(LOST_TYPE, "strandline", b"")
    }
}

/// An event that was read from a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event<'a> {
    /// The sequence number of the event.
    pub seq: Seq,
    /// The time of the event: the time of the append, unless the writer set another time.
    pub timestamp: Timestamp,
    /// The domain of the event.
    pub domain: u8,
    /// The type of the event.
    pub event_type: &'a str,
    /// The source of the event.
    pub source: &'a str,
    /// The tags of the event. They leave out a last tag `strandline.call:ID`, by which a server recognises a
    /// repeated request.
    pub tags: Tags<'a>,
    /// The payload, exactly as it was appended. Empty if the event [is erased](Self::is_erased).
    pub payload: &'a [u8],
}

impl<'a> Event<'a> {
    /// Returns the data of the event, whether it was appended with the library or published over HTTP. That is the
    /// data of a CloudEvent 1.0 in JSON, and any other payload as it is.
    #[must_use]
    pub fn content(&self) -> Cow<'a, [u8]> {
        content_of(self.payload)
    }

    /// Returns whether `strandline erase` has removed the payload. All other fields are as before.
    #[must_use]
    pub const fn is_erased(&self) -> bool {
        self.tags.is_erased()
    }

    /// Returns the event with its [verbatim](Tags::verbatim) tags.
    #[must_use]
    pub const fn verbatim(self) -> Self {
        Self { tags: self.tags.verbatim(), ..self }
    }
}

/// Copies the fields of an event, including its time and its tags. An append refuses the copy of an
/// [erased](Event::is_erased) event, which only `strandline export` and `strandline import` keep. A journal or a bus
/// stores the draft as it is, so leave out the notices of erasures and the checkpoints of followers, whose payloads
/// have the old numbers.
impl<'a> From<Event<'a>> for EventDraft<'a> {
    fn from(event: Event<'a>) -> Self {
        let Event { domain, event_type, source, tags, payload, timestamp, .. } = event;
        Self { domain, event_type, source, tags, payload, timestamp: Some(timestamp) }
    }
}

impl EventFraming {
    /// Whether a frame is a mark. Does not verify the frame.
    pub(crate) fn is_mark(frame: &[u8]) -> bool {
        frame.get(DOMAIN_AT) == Some(&DOMAIN_MARK) && frame.get(VERSION_AT) != Some(&1)
    }

    /// Whether the event of a frame is erased. Does not verify the frame.
    #[must_use]
    pub fn is_erased(frame: &[u8]) -> bool {
        matches!(frame.get(VERSION_AT), Some(&(ERASURE_VERSION | TAGGED_ERASURE_VERSION)))
    }

    /// Returns the payload of a verified frame. This is faster than decoding the event, which checks its texts again.
    #[inline]
    #[must_use]
    pub fn payload_of(frame: &[u8]) -> &[u8] {
        if Self::is_erased(frame) {
            return &[];
        }
        let payload = lengths(frame).and_then(|texts| frame.get(HEADER + texts.event_type + texts.source..));
        payload.unwrap_or_default()
    }

    /// Returns a copy of a verified frame, in which the event is the last of its atomic batch.
    pub(crate) fn ending_batch(frame: &[u8]) -> Bytes {
        let mut copy = frame.to_vec();
        if let Some((links, payload_len)) = payload_field(frame)
            && let Some((header, body)) = copy.split_at_mut_checked(HEADER)
        {
            let (fields, mut checksum) = header.split_at_mut(CHECKSUM_AT);
            let (_, mut payload_field) = fields.split_at_mut(PAYLOAD_LEN_AT);
            payload_field.put_u32_le(Links { next: false, ..links }.join(payload_len as usize));
            checksum.put_u32_le(crc32c::crc32c_append(crc32c::crc32c(fields), body));
        }
        copy.into()
    }

    /// Whether a frame is a checkpoint that ends its atomic batch.
    pub(crate) fn is_final_checkpoint(frame: &[u8]) -> bool {
        let is_checkpoint = |labels: RawLabels<'_>| labels.event_type == CHECKPOINT_TYPE.as_bytes();
        !Self::continues(frame) && RawLabels::of(frame).is_some_and(is_checkpoint)
    }
}

impl Framing for EventFraming {
    type Draft<'a> = EventDraft<'a>;
    type Record<'a> = Event<'a>;

    const LABEL: &'static str = "PCPJ";
    const MAGIC: [u8; 4] = *b"PCPJ";
    // Number 0 is reserved: a subscriber sends it if it has received no event yet.
    const FIRST_SEQ: Seq = Seq::new(1);
    const HEADER_LEN: usize = 0;
    const MARK_LEN: usize = HEADER + MARK_PAYLOAD;
    const MARK_START: [u8; 4] = Self::MAGIC;
    const FRAME_LEN_MIN: usize = HEADER;
    const PREFIX_LEN: usize = SEQ_AT;
    const VERSION_MAX: u8 = TAGGED_ERASURE_VERSION;

    fn layout(version: u8) -> Layout {
        let checksum = if version == 1 { Checksum::Undecided } else { Checksum::Castagnoli };
        Layout { version, checksum }
    }

    fn stated_version(head: &[u8]) -> Option<u16> {
        head.get(VERSION_AT).map(|version| u16::from(*version))
    }

    fn proves_version(head: &[u8]) -> bool {
        head.get(..Self::MARK_LEN).is_some_and(crc_of_version_2)
    }

    fn encode_header(_: u8, _: Seq, _: &mut BytesMut) {}

    fn stated_first(head: &[u8]) -> Option<Seq> {
        u64_at(head, SEQ_AT).map(Seq::new)
    }

    fn measure(draft: EventDraft<'_>, payload_bytes_max: usize) -> Result<usize, DraftError> {
        // The remains of the erased event would take the place of this payload.
        if draft.tags.is_erased() && !draft.payload.is_empty() {
            return Err(DraftError::CopyOfErased);
        }
        let payload = stored_payload(&draft);
        let max = payload_bytes_max.min(PAYLOAD_BYTES_MAX);
        if draft.domain == DOMAIN_MARK {
            return Err(DraftError::DomainReserved);
        }
        check_label("type", draft.event_type, LABEL_BYTES_MAX)?;
        check_label("source", draft.source, LABEL_BYTES_MAX)?;
        if draft.event_type.starts_with(RESERVED_TYPES)
            && (EventDraft { payload, timestamp: None, ..draft }) != EventDraft::lost()
        {
            return Err(DraftError::TypeReserved);
        }
        draft.tags.check()?;

        // The tags count as payload, so that every frame fits into the room that a bus reserves.
        let len = payload.len() + draft.tags.as_stored().len();
        if len > max {
            return Err(DraftError::PayloadTooLong { len, max });
        }
        Ok(HEADER + draft.event_type.len() + draft.source.len() + len)
    }

    fn links(frame: &[u8]) -> Links {
        payload_field(frame).map_or(Links::NONE, |(links, _)| links)
    }

    fn tags<'a: 'a>(draft: EventDraft<'a>) -> Tags<'a> {
        draft.tags
    }

    fn encode_linked(
        (layout, links): (Layout, Links),
        seq: Seq,
        now: Timestamp,
        draft: EventDraft<'_>,
        out: &mut BytesMut,
    ) {
        let tags = draft.tags;
        debug_assert!(
            tags.is_empty() || layout.has_tags(),
            "an older version would take tags for the source"
        );

        assert!(!tags.is_erased() || layout.has_erasures(), "an older version cannot show an erasure");
        let version = if tags.is_erased() { layout.version } else { layout.plain_version() };
        let payload = stored_payload(&draft);
        let tags = tags.as_stored();

        let start = out.len();
        out.put_slice(&Self::MAGIC);
        out.put_u8(version);
        out.put_u8(draft.domain);
        // `measure` has checked that every length fits its field.
        out.put_u16_le(u16::try_from(draft.event_type.len()).unwrap_or(u16::MAX));
        out.put_u16_le(u16::try_from(draft.source.len() + tags.len()).unwrap_or(u16::MAX));
        out.put_u32_le(links.join(payload.len()));
        out.put_u64_le(seq.get());
        out.put_i64_le(Self::time(draft, now).as_millis());
        out.put_u32_le(0);
        out.put_slice(draft.event_type.as_bytes());
        out.put_slice(draft.source.as_bytes());
        out.put_slice(tags.as_bytes());
        out.put_slice(payload);

        let Some(frame) = out.get_mut(start..) else { return };
        let Some((header, body)) = frame.split_at_mut_checked(HEADER) else { return };
        let (fields, mut checksum) = header.split_at_mut(CHECKSUM_AT);
        checksum.put_u32_le(match (layout.version, layout.checksum) {
            (1, Checksum::Castagnoli) => crc32c::crc32c(payload),
            (1, Checksum::IsoHdlc | Checksum::Undecided) => crc32fast::hash(payload),
            _ => crc32c::crc32c_append(crc32c::crc32c(fields), body),
        });
    }

    fn time(draft: EventDraft<'_>, now: Timestamp) -> Timestamp {
        draft.timestamp.unwrap_or(now)
    }

    fn encode_mark_in(layout: Layout, mark: &Mark, latest: Timestamp, mut out: &mut [u8]) {
        assert_eq!(out.len(), Self::MARK_LEN, "a mark has a fixed length");
        let mut header = [0u8; CHECKSUM_AT];
        {
            let mut fields = header.as_mut_slice();
            fields.put_slice(&Self::MAGIC);
            fields.put_u8(layout.version);
            fields.put_u8(DOMAIN_MARK);
            fields.put_u16_le(0);
            fields.put_u16_le(0);
            fields.put_u32_le(MARK_PAYLOAD_LEN);
            fields.put_u64_le(mark.durable_end.get());
            fields.put_i64_le(latest.as_millis());
        }

        let mut payload = [0u8; MARK_PAYLOAD];
        {
            let mut fields = payload.as_mut_slice();
            fields.put_u64_le(mark.salt);
            fields.put_u64_le(mark.offset);
            fields.put_u64_le(mark.first.get());
        }

        out.put_slice(&header);
        out.put_u32_le(crc32c::crc32c_append(crc32c::crc32c(&header), &payload));
        out.put_slice(&payload);
    }

    fn bounds(prefix: &[u8]) -> Bounds {
        if prefix.len() < Self::PREFIX_LEN {
            return Bounds::Short;
        }
        if !prefix.starts_with(&Self::MAGIC) {
            return Bounds::Unreadable;
        }
        match lengths(prefix) {
            Some(lengths) if lengths.payload <= PAYLOAD_BYTES_MAX => {
                Bounds::Len(HEADER + lengths.event_type + lengths.source + lengths.payload)
            }
            _ => Bounds::Unreadable,
        }
    }

    fn check(layout: Layout, frame: &[u8]) -> Frame<'_, Self> {
        let version = frame.get(VERSION_AT).copied();
        if layout.version == 1 && version == Some(1) {
            return check_version_1(layout, frame);
        }
        if !crc_of_version_2(frame) {
            return Frame::Corrupt;
        }
        // A mark is recognised even in a version 1 file, because it shows that the version number
        // is corrupt. Any other frame must have a version of its segment.
        match (Self::parse_mark(frame), Self::decode(frame)) {
            (Some(mark), _) => Frame::Mark(mark),
            (None, Some(event)) if version.is_some_and(|own| layout.admits(own)) => {
                Frame::Record(event, layout)
            }
            _ => Frame::Foreign,
        }
    }

    fn decode(frame: &[u8]) -> Option<Event<'_>> {
        let lengths = lengths(frame)?;
        let domain = *frame.get(DOMAIN_AT)?;
        if Self::is_mark(frame) {
            return None;
        }
        let body = frame.get(HEADER..)?;
        let (texts, payload) = body.split_at_checked(lengths.event_type + lengths.source)?;
        // Checking both texts at once is faster. `split_at_checked` fails if it would divide a character.
        let (event_type, source) = core::str::from_utf8(texts).ok()?.split_at_checked(lengths.event_type)?;
        let (source, tags) = if has_tags(frame) {
            source.split_at_checked(source_len(source.as_bytes()))?
        } else {
            (source, "")
        };
        let (payload, remains) =
            if EventFraming::is_erased(frame) { (&[][..], Some(payload)) } else { (payload, None) };
        Some(Event {
            seq: Seq::new(u64_at(frame, SEQ_AT)?),
            timestamp: Timestamp::from_millis(i64_at(frame, TIMESTAMP_AT)?),
            domain,
            event_type,
            source,
            tags: Tags::read(tags, remains),
            payload,
        })
    }

    fn stated_seq(frame: &[u8]) -> Option<Seq> {
        u64_at(frame, SEQ_AT).map(Seq::new)
    }

    fn flipped_bit(layout: Layout, frame: &[u8]) -> Option<usize> {
        let head = frame.get(..CHECKSUM_AT)?;
        let body = frame.get(HEADER..)?;
        let stated = u32_at(frame, CHECKSUM_AT)?;
        let (found, covered_at) = if layout.version == 1 {
            let lengths = lengths(frame)?;
            let payload = body.get(lengths.event_type + lengths.source..)?;
            let (polynomial, computed) = match layout.checksum {
                Checksum::Castagnoli => (CASTAGNOLI, crc32c::crc32c(payload)),
                Checksum::IsoHdlc | Checksum::Undecided => (ISO_HDLC, crc32fast::hash(payload)),
            };
            let found = find_flipped_bit(polynomial, computed ^ stated, payload.len())?;
            (found, frame.len() - payload.len())
        } else {
            let computed = crc32c::crc32c_append(crc32c::crc32c(head), body);
            (find_flipped_bit(CASTAGNOLI, computed ^ stated, head.len() + body.len())?, 0)
        };

        Some(match found {
            FlippedBit::Checksum(bit) => CHECKSUM_AT * 8 + bit,
            // In version 2, the checksum covers all other bytes of the frame. So the covered bits after the
            // checksum are 32 positions later in the frame.
            FlippedBit::Covered(bit) if covered_at == 0 && bit >= CHECKSUM_AT * 8 => bit + 32,
            FlippedBit::Covered(bit) => covered_at * 8 + bit,
        })
    }

    fn parse_mark(bytes: &[u8]) -> Option<Mark> {
        if bytes.len() < Self::MARK_LEN || !bytes.starts_with(&Self::MAGIC) {
            return None;
        }
        let is_mark = *bytes.get(DOMAIN_AT)? == DOMAIN_MARK
            && lengths(bytes)? == Lengths { event_type: 0, source: 0, payload: MARK_PAYLOAD }
            && Self::links(bytes) == Links::NONE
            && (2..=Self::VERSION_MAX).contains(bytes.get(VERSION_AT)?);
        if !is_mark {
            return None;
        }
        Some(Mark {
            durable_end: Seq::new(u64_at(bytes, SEQ_AT)?),
            salt: u64_at(bytes, HEADER)?,
            offset: u64_at(bytes, HEADER + 8)?,
            first: Seq::new(u64_at(bytes, HEADER + 16)?),
        })
    }

    fn latest_before(mark: &[u8]) -> Option<Timestamp> {
        i64_at(mark, TIMESTAMP_AT).map(Timestamp::from_millis)
    }

    fn seq(record: Event<'_>) -> Seq {
        record.seq
    }

    fn as_event<'r, 'a>(record: &'r Self::Record<'a>) -> Option<&'r Event<'a>> {
        Some(record)
    }
}

#[allow(clippy::cast_possible_truncation, reason = "24, known at compile time")]
const MARK_PAYLOAD_LEN: u32 = MARK_PAYLOAD as u32;

#[derive(PartialEq, Eq)]
struct Lengths {
    event_type: usize,
    source: usize,
    payload: usize,
}

fn lengths(frame: &[u8]) -> Option<Lengths> {
    let event_type = usize::from(u16_at(frame, TYPE_LEN_AT)?);
    let source = usize::from(u16_at(frame, SOURCE_LEN_AT)?);
    let (_, payload_len) = payload_field(frame)?;
    let payload = usize::try_from(payload_len).ok()?;
    Some(Lengths { event_type, source, payload })
}

/// Returns the links and the length of the payload.
fn payload_field(frame: &[u8]) -> Option<(Links, u32)> {
    let word = u32_at(frame, PAYLOAD_LEN_AT)?;
    let has_links = matches!(frame.get(VERSION_AT), Some(BATCH_VERSION..=TAGGED_ERASURE_VERSION));
    Some(if has_links { Links::split(word) } else { (Links::NONE, word) })
}

fn has_tags(frame: &[u8]) -> bool {
    matches!(frame.get(VERSION_AT), Some(&(TAGS_VERSION | TAGGED_ERASURE_VERSION)))
}

/// Returns the payload, or the remains of an erased event in its place.
fn stored_payload<'a>(draft: &EventDraft<'a>) -> &'a [u8] {
    draft.tags.remains.unwrap_or(draft.payload)
}

/// The type and the tags of an event, not yet checked as UTF-8. Comparing them is much faster than decoding the event.
pub(crate) struct RawLabels<'a> {
    pub(crate) event_type: &'a [u8],
    tags: &'a [u8],
}

impl<'a> RawLabels<'a> {
    pub(crate) fn of(frame: &'a [u8]) -> Option<Self> {
        let lengths = lengths(frame)?;
        let (event_type, rest) = frame.get(HEADER..)?.split_at_checked(lengths.event_type)?;
        let field = rest.get(..lengths.source)?;
        let tags = if has_tags(frame) { field.get(source_len(field)..)? } else { &[] };
        Some(Self { event_type, tags })
    }

    /// Whether the event has all tags of some item of a query.
    pub(crate) fn has_tags_of(&self, wanted: Wanted<'_>) -> bool {
        wanted.items().any(|(_, tags)| tags.iter().all(|tag| contains_tag(self.tags, tag)))
    }
}

/// Returns the length of the source in a field that can have tags.
fn source_len(field: &[u8]) -> usize {
    field.iter().position(|byte| starts_tag(*byte)).unwrap_or(field.len())
}

fn crc_of_version_2(frame: &[u8]) -> bool {
    let (Some(header), Some(body)) = (frame.get(..CHECKSUM_AT), frame.get(HEADER..)) else { return false };
    u32_at(frame, CHECKSUM_AT) == Some(crc32c::crc32c_append(crc32c::crc32c(header), body))
}

/// Checks a version 1 frame. Its checksum covers only the payload. A NUL in the type or source also counts as
/// corrupt, because a page that was never written reads as zeros.
fn check_version_1(layout: Layout, frame: &[u8]) -> Frame<'_, EventFraming> {
    let Some(event) = EventFraming::decode(frame) else { return Frame::Corrupt };
    if event.event_type.is_empty() || event.event_type.contains('\0') || event.source.contains('\0') {
        return Frame::Corrupt;
    }

    let stated = u32_at(frame, CHECKSUM_AT);
    let iso = stated == Some(crc32fast::hash(event.payload));
    let castagnoli = stated == Some(crc32c::crc32c(event.payload));
    let checksum = match (layout.checksum, iso, castagnoli) {
        (Checksum::Undecided, true, true) => Checksum::Undecided,
        (Checksum::Undecided | Checksum::IsoHdlc, true, _) => Checksum::IsoHdlc,
        (Checksum::Undecided | Checksum::Castagnoli, _, true) => Checksum::Castagnoli,
        _ => return Frame::Corrupt,
    };
    Frame::Record(event, Layout { checksum, ..layout })
}

pub(super) fn check_label(field: &'static str, text: &str, max: usize) -> Result<(), DraftError> {
    if text.is_empty() || text.len() > max {
        return Err(DraftError::LabelLength { field, len: text.len(), max });
    }
    // This runs under the journal's lock, and most labels need no decoding.
    if text.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        return Ok(());
    }
    match text.char_indices().find(|(_, c)| c.is_control()) {
        Some((at, _)) => Err(DraftError::LabelControl { field, at }),
        None => Ok(()),
    }
}
