//! PRYJ, the framing of opaque records.
//!
//! - File header: `magic | version u16 | 0 u16 | first u64`. Version 3 repeats its number instead of the 0.
//! - Record: `length u32 | seq u64 | payload | crc32c`. In version 3, the length also has the [`Links`].
//! - Mark, from version 2 on: `0x8000_0018 | durable_end | salt | offset | first | crc32c`.

use bytes::{BufMut, BytesMut};

use super::event::Event;
use super::flipped_bit::{CASTAGNOLI, FlippedBit, find_flipped_bit};
use super::{BATCH_VERSION, Tags, u16_at, u32_at, u64_at};
use super::{Bounds, Checksum, DraftError, Frame, Framing, Layout, Links, Mark};
use crate::base::config::PAYLOAD_BYTES_MAX;
use crate::{Seq, Timestamp};

/// Bytes of a record without its payload: length, sequence number and checksum.
const OVERHEAD: usize = 4 + 8 + 4;
const PAYLOAD_AT: usize = 12;
/// The first four bytes of a mark: bit 31, and the number of bytes between the durable end and the checksum.
const MARK_WORD: u32 = 0x8000_0018;
const MARK_BIT: u32 = 0x8000_0000;

const _: () = assert!(PAYLOAD_BYTES_MAX < MARK_BIT as usize, "a record's length never looks like a mark's");

/// The framing of opaque records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordFraming;

/// A record that was read from a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpaqueRecord<'a> {
    /// The sequence number of the record.
    pub seq: Seq,
    /// The payload, exactly as it was appended.
    pub payload: &'a [u8],
}

impl Framing for RecordFraming {
    type Draft<'a> = &'a [u8];
    type Record<'a> = OpaqueRecord<'a>;

    const LABEL: &'static str = "PRYJ";
    const MAGIC: [u8; 4] = *b"PRYJ";
    const FIRST_SEQ: Seq = Seq::ZERO;
    const HEADER_LEN: usize = 16;
    const MARK_LEN: usize = 40;
    const MARK_START: [u8; 4] = MARK_WORD.to_le_bytes();
    const FRAME_LEN_MIN: usize = OVERHEAD;
    const PREFIX_LEN: usize = 4;
    const VERSION_MAX: u8 = BATCH_VERSION;

    fn layout(version: u8) -> Layout {
        Layout { version, checksum: Checksum::Castagnoli }
    }

    fn stated_version(head: &[u8]) -> Option<u16> {
        u16_at(head, 4)
    }

    fn proves_version(head: &[u8]) -> bool {
        u16_at(head, 6).is_some_and(|repeated| Some(repeated) == Self::stated_version(head))
    }

    fn encode_header(version: u8, first: Seq, out: &mut BytesMut) {
        out.put_slice(&Self::MAGIC);
        out.put_u16_le(u16::from(version));
        // No checksum covers the header, and the numbers 2 and 3 differ in one bit.
        out.put_u16_le(if version == BATCH_VERSION { version.into() } else { 0 });
        out.put_u64_le(first.get());
    }

    fn stated_first(head: &[u8]) -> Option<Seq> {
        u64_at(head, 8).map(Seq::new)
    }

    fn measure(draft: &[u8], payload_bytes_max: usize) -> Result<usize, DraftError> {
        let max = payload_bytes_max.min(PAYLOAD_BYTES_MAX);
        if draft.len() > max {
            return Err(DraftError::PayloadTooLong { len: draft.len(), max });
        }
        Ok(OVERHEAD + draft.len())
    }

    fn tags<'a: 'a>(_: &'a [u8]) -> Tags<'a> {
        Tags::NONE
    }

    fn links(frame: &[u8]) -> Links {
        let Some(word) = u32_at(frame, 0) else { return Links::NONE };
        if word & MARK_BIT != 0 {
            return Links::NONE;
        }
        let (links, _) = Links::split(word);
        links
    }

    fn encode_linked((_, links): (Layout, Links), seq: Seq, _: Timestamp, draft: &[u8], out: &mut BytesMut) {
        let length = links.join(draft.len());
        let start = out.len();
        let mut head = [0; PAYLOAD_AT];
        let mut fields = head.as_mut_slice();
        fields.put_u32_le(length);
        fields.put_u64_le(seq.get());
        out.put_slice(&head);
        out.put_slice(draft);
        let crc = crc32c::crc32c(out.get(start..).unwrap_or_default());
        out.put_u32_le(crc);
    }

    fn time(_: &[u8], now: Timestamp) -> Timestamp {
        now
    }

    fn encode_mark_in(_: Layout, mark: &Mark, _: Timestamp, mut out: &mut [u8]) {
        assert_eq!(out.len(), Self::MARK_LEN, "a mark has a fixed length");
        let mut body = [0u8; Self::MARK_LEN - 4];
        let mut fields = body.as_mut_slice();
        fields.put_u32_le(MARK_WORD);
        fields.put_u64_le(mark.durable_end.get());
        fields.put_u64_le(mark.salt);
        fields.put_u64_le(mark.offset);
        fields.put_u64_le(mark.first.get());
        out.put_slice(&body);
        out.put_u32_le(crc32c::crc32c(&body));
    }

    fn bounds(prefix: &[u8]) -> Bounds {
        let Some(word) = u32_at(prefix, 0) else { return Bounds::Short };
        if word == MARK_WORD {
            return Bounds::Len(Self::MARK_LEN);
        }
        let (_, length) = Links::split(word);
        match usize::try_from(length) {
            Ok(length) if length <= PAYLOAD_BYTES_MAX => Bounds::Len(OVERHEAD + length),
            _ => Bounds::Unreadable,
        }
    }

    fn check(layout: Layout, frame: &[u8]) -> Frame<'_, Self> {
        let Some((body, crc)) = frame.split_last_chunk::<4>() else { return Frame::Corrupt };
        if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
            return Frame::Corrupt;
        }
        match (Self::parse_mark(frame), Self::decode(frame)) {
            (Some(mark), _) => Frame::Mark(mark),
            (None, Some(record)) if layout.has_batches() || Self::links(frame) == Links::NONE => {
                Frame::Record(record, layout)
            }
            (None, _) => Frame::Foreign,
        }
    }

    fn decode(frame: &[u8]) -> Option<OpaqueRecord<'_>> {
        let word = u32_at(frame, 0)?;
        if word & MARK_BIT != 0 {
            return None;
        }
        let payload = frame.get(PAYLOAD_AT..frame.len().checked_sub(4)?)?;
        Some(OpaqueRecord { seq: Seq::new(u64_at(frame, 4)?), payload })
    }

    fn stated_seq(frame: &[u8]) -> Option<Seq> {
        u64_at(frame, 4).map(Seq::new)
    }

    fn flipped_bit(_: Layout, frame: &[u8]) -> Option<usize> {
        let (body, crc) = frame.split_last_chunk::<4>()?;
        let difference = crc32c::crc32c(body) ^ u32::from_le_bytes(*crc);
        Some(match find_flipped_bit(CASTAGNOLI, difference, body.len())? {
            FlippedBit::Covered(bit) => bit,
            FlippedBit::Checksum(bit) => body.len() * 8 + bit,
        })
    }

    fn parse_mark(bytes: &[u8]) -> Option<Mark> {
        if u32_at(bytes, 0)? != MARK_WORD || bytes.len() < Self::MARK_LEN {
            return None;
        }
        Some(Mark {
            durable_end: Seq::new(u64_at(bytes, 4)?),
            salt: u64_at(bytes, 12)?,
            offset: u64_at(bytes, 20)?,
            first: Seq::new(u64_at(bytes, 28)?),
        })
    }

    fn latest_before(_: &[u8]) -> Option<Timestamp> {
        None
    }

    fn seq(record: OpaqueRecord<'_>) -> Seq {
        record.seq
    }

    fn as_event<'r, 'a>(_: &'r Self::Record<'a>) -> Option<&'r Event<'a>> {
        None
    }
}
