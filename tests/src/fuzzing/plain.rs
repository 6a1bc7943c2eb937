//! A simple second decoder for frames. It follows `core/FORMAT.md` and shares no code with Strandline.

use strandline::core::storage::FramingKind;

/// A decoded record or event. The fields that only events have are empty in opaque records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Owned {
    /// The sequence number.
    pub seq: u64,
    /// The time of the event, in milliseconds since 1970, UTC.
    pub timestamp: i64,
    /// The event domain.
    pub domain: u8,
    /// The event type.
    pub event_type: String,
    /// The event source.
    pub source: String,
    /// The tags of the event, in their order.
    pub tags: Box<[String]>,
    /// The payload.
    pub payload: Vec<u8>,
}

/// The fields of a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PlainMark {
    pub(super) durable_end: u64,
    pub(super) salt: u64,
    pub(super) offset: u64,
    pub(super) first: u64,
}

/// The kind of checksum that a version 1 event file uses, as far as its events have decided it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Sum {
    #[default]
    Undecided,
    Crc32c,
    Iso,
}

/// The result of decoding the first frame of some bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Plain {
    /// The file ends before the length of the frame can be read.
    NoLength,
    /// The bytes are not the start of a frame.
    Unreadable,
    /// The file ends within the frame.
    CutShort,
    Record(usize, Owned),
    Mark(usize, PlainMark),
    /// A whole frame with a valid checksum, but of an unknown kind.
    Foreign(usize),
    /// A whole frame with an invalid checksum.
    Corrupt(usize),
}

/// The maximum length of a payload, and of all frames of an atomic batch.
pub(super) const PAYLOAD_MAX: usize = 16 << 20;
const MARK_WORD: u32 = 0x8000_0018;
/// The bit of the payload length that links a record to the next one of its atomic batch.
pub(super) const NEXT: u32 = 1 << 30;
/// The bit that links a record to the previous one.
pub(super) const PREVIOUS: u32 = 1 << 29;

pub(super) fn header_len(kind: FramingKind) -> usize {
    if kind == FramingKind::Record { 16 } else { 0 }
}

pub(super) fn mark_len(kind: FramingKind) -> usize {
    if kind == FramingKind::Record { 40 } else { 58 }
}

pub(super) fn shortest_frame(kind: FramingKind) -> usize {
    if kind == FramingKind::Record { 16 } else { 34 }
}

pub(super) fn magic(kind: FramingKind) -> &'static [u8; 4] {
    if kind == FramingKind::Record { b"PRYJ" } else { b"PCPJ" }
}

pub(super) fn number<const N: usize>(bytes: &[u8], at: usize) -> u64 {
    let field: [u8; N] = bytes[at..at + N].try_into().expect("a slice of N bytes");
    field.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte))
}

pub(super) fn word(bytes: &[u8], at: usize) -> u32 {
    u32::try_from(number::<4>(bytes, at)).unwrap_or_default()
}

fn size(value: u64) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}

/// Returns the bits [`NEXT`] and [`PREVIOUS`] of the first frame. An event has them only if it states version 3 to 6.
pub(super) fn links(kind: FramingKind, bytes: &[u8]) -> u32 {
    let length = match kind {
        FramingKind::Record if bytes.len() >= 4 => word(bytes, 0),
        FramingKind::Event if bytes.len() >= 14 && matches!(bytes[4], 3..=6) => word(bytes, 10),
        _ => 0,
    };
    length & (NEXT | PREVIOUS)
}

/// Returns the length that the first frame states in a file of this version, or the reason why it states none.
pub(super) fn stated_len(kind: FramingKind, version: u8, bytes: &[u8]) -> Result<usize, Plain> {
    let links = if version == 1 { 0 } else { links(kind, bytes) };
    let payload = |at| size(u64::from(word(bytes, at) & !links));
    match kind {
        FramingKind::Record if bytes.len() < 4 => Err(Plain::NoLength),
        FramingKind::Record => match word(bytes, 0) {
            MARK_WORD => Ok(40),
            _ if payload(0) <= PAYLOAD_MAX => Ok(16 + payload(0)),
            _ => Err(Plain::Unreadable),
        },
        FramingKind::Event if bytes.len() < 14 => Err(Plain::NoLength),
        FramingKind::Event => {
            let payload = payload(10);
            if !bytes.starts_with(b"PCPJ") || payload > PAYLOAD_MAX {
                return Err(Plain::Unreadable);
            }
            Ok(34 + size(number::<2>(bytes, 6)) + size(number::<2>(bytes, 8)) + payload)
        }
    }
}

/// Decodes the first frame. `sum` is the kind of checksum that earlier events of the file have decided.
pub(super) fn frame(kind: FramingKind, version: u8, sum: &mut Sum, bytes: &[u8]) -> Plain {
    let len = match stated_len(kind, version, bytes) {
        Ok(len) => len,
        Err(plain) => return plain,
    };
    match (bytes.get(..len), kind) {
        (None, _) => Plain::CutShort,
        (Some(frame), FramingKind::Record) => pryj(version, frame),
        (Some(frame), FramingKind::Event) => pcpj(version, sum, frame),
    }
}

fn pryj(version: u8, frame: &[u8]) -> Plain {
    let len = frame.len();
    if crc32c::crc32c(&frame[..len - 4]) != word(frame, len - 4) {
        return Plain::Corrupt(len);
    }
    let seq = number::<8>(frame, 4);
    if word(frame, 0) == MARK_WORD {
        let (salt, offset) = (number::<8>(frame, 12), number::<8>(frame, 20));
        return Plain::Mark(len, PlainMark { durable_end: seq, salt, offset, first: number::<8>(frame, 28) });
    }
    if version != 3 && links(FramingKind::Record, frame) != 0 {
        return Plain::Foreign(len);
    }
    Plain::Record(len, Owned { seq, payload: frame[12..len - 4].to_vec(), ..Owned::default() })
}

fn pcpj(version: u8, sum: &mut Sum, frame: &[u8]) -> Plain {
    let len = frame.len();
    if version == 1 && frame[4] == 1 {
        return match event(frame) {
            Some(event) if is_version_1(sum, frame, &event) => Plain::Record(len, event),
            _ => Plain::Corrupt(len),
        };
    }
    let covered = [&frame[..30], &frame[34..]].concat();
    if crc32c::crc32c(&covered) != word(frame, 30) {
        return Plain::Corrupt(len);
    }
    if matches!(frame[4], 2..=6) && frame[5] == 0 && frame[6..14] == [0, 0, 0, 0, 24, 0, 0, 0] {
        let (salt, offset, first) = (number::<8>(frame, 34), number::<8>(frame, 42), number::<8>(frame, 50));
        return Plain::Mark(len, PlainMark { durable_end: number::<8>(frame, 14), salt, offset, first });
    }
    let is_admitted = frame[4] == version || matches!((version, frame[4]), (5, 2 | 3) | (6, 2..=4));
    match event(frame) {
        Some(event) if is_admitted && event.domain != 0 => Plain::Record(len, event),
        _ => Plain::Foreign(len),
    }
}

fn event(frame: &[u8]) -> Option<Owned> {
    let source_at = 34 + size(number::<2>(frame, 6));
    let payload_at = source_at + size(number::<2>(frame, 8));
    let field = str::from_utf8(&frame[source_at..payload_at]).ok()?;
    let mut labels = field.split(|c| c == '\x1f' && matches!(frame[4], 4 | 6)).map(String::from);
    Some(Owned {
        seq: number::<8>(frame, 14),
        timestamp: number::<8>(frame, 22).cast_signed(),
        domain: frame[5],
        event_type: String::from_utf8(frame[34..source_at].to_vec()).ok()?,
        source: labels.next()?,
        tags: labels.collect(),
        payload: if frame[4] >= 5 { Vec::new() } else { frame[payload_at..].to_vec() },
    })
}

/// Checks the texts and the checksum of a version 1 event. The checksum covers only the payload. The first
/// event that matches only one kind of checksum decides for the whole file.
fn is_version_1(sum: &mut Sum, frame: &[u8], event: &Owned) -> bool {
    if event.event_type.is_empty() || event.event_type.contains('\0') || event.source.contains('\0') {
        return false;
    }
    let stated = word(frame, 30);
    let iso = stated == crc32fast::hash(&event.payload);
    let castagnoli = stated == crc32c::crc32c(&event.payload);
    if *sum == Sum::Undecided {
        *sum = match (iso, castagnoli) {
            (true, true) => return true,
            (true, false) => Sum::Iso,
            (false, true) => Sum::Crc32c,
            (false, false) => return false,
        };
    }
    if *sum == Sum::Iso { iso } else { castagnoli }
}
