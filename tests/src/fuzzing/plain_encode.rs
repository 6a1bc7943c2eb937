//! A simple second encoder for frames. It can build journals that Strandline would never write.

use strandline::core::storage::FramingKind;

use super::plain::{NEXT, Owned, PREVIOUS, PlainMark, header_len, magic, stated_len};

/// Returns the header of a file. It is empty for event files.
pub(super) fn header(kind: FramingKind, version: u8, first: u64) -> Vec<u8> {
    let again = if version == 3 { version } else { 0 };
    match kind {
        FramingKind::Record => [&magic(kind)[..], &[version, 0, again, 0], &first.to_le_bytes()].concat(),
        FramingKind::Event => Vec::new(),
    }
}

/// Returns the links of the record at `index` in an atomic batch of `len` records.
pub(super) fn links_at(index: u8, len: u8) -> u32 {
    u32::from(index > 0) * PREVIOUS + u32::from(index + 1 < len) * NEXT
}

/// Returns a tag for each of the lowest four bits that is set. The last one is empty, which no writer allows.
pub(super) fn tags_of(bits: u8) -> Box<[String]> {
    let tags = (0..).zip(["z", "a", "ä 1", ""]).filter(|(bit, _)| bits >> bit & 1 == 1);
    tags.map(|(_, tag)| tag.into()).collect()
}

/// Encodes a record with these bits in the length of its payload.
pub(super) fn record(kind: FramingKind, version: u8, links: u32, record: &Owned) -> Vec<u8> {
    let len = |bytes: &[u8]| u32::try_from(bytes.len()).expect("the input is smaller than 4 GiB");
    let mut frame = match kind {
        FramingKind::Record => {
            let length = (len(&record.payload) | links).to_le_bytes();
            [&length[..], &record.seq.to_le_bytes(), &record.payload, &[0; 4]].concat()
        }
        FramingKind::Event => {
            let source = record.tags.iter().fold(record.source.clone(), |field, tag| field + "\x1f" + tag);
            let mut frame = magic(kind).to_vec();
            frame.extend([version, record.domain]);
            frame.extend(&len(record.event_type.as_bytes()).to_le_bytes()[..2]);
            frame.extend(&len(source.as_bytes()).to_le_bytes()[..2]);
            frame.extend((len(&record.payload) | links).to_le_bytes());
            frame.extend(record.seq.to_le_bytes());
            frame.extend(record.timestamp.to_le_bytes());
            frame.extend([0; 4]);
            frame.extend(record.event_type.as_bytes());
            frame.extend(source.as_bytes());
            frame.extend(&record.payload);
            frame
        }
    };
    seal(kind, &mut frame);
    frame
}

/// Encodes a mark. Version 1 has none, so it gets one of version 2.
pub(super) fn mark(kind: FramingKind, version: u8, mark: &PlainMark) -> Vec<u8> {
    let fields = [mark.salt.to_le_bytes(), mark.offset.to_le_bytes(), mark.first.to_le_bytes()].concat();
    let end = mark.durable_end.to_le_bytes();
    let mut frame = match kind {
        FramingKind::Record => [&[0x18, 0, 0, 0x80][..], &end, &fields, &[0; 4]].concat(),
        FramingKind::Event => {
            let head = [&magic(kind)[..], &[version.max(2), 0, 0, 0, 0, 0, 24, 0, 0, 0], &end].concat();
            [&head[..], &[0; 12], &fields].concat()
        }
    };
    seal(kind, &mut frame);
    frame
}

/// Writes the correct checksum into a whole frame.
pub(super) fn seal(kind: FramingKind, frame: &mut [u8]) {
    let len = frame.len();
    match kind {
        FramingKind::Record => {
            let sum = crc32c::crc32c(&frame[..len - 4]);
            frame[len - 4..].copy_from_slice(&sum.to_le_bytes());
        }
        FramingKind::Event => {
            let labels = usize::from(u16::from_le_bytes([frame[6], frame[7]]))
                + usize::from(u16::from_le_bytes([frame[8], frame[9]]));
            let sum = match frame[4] {
                1 => crc32fast::hash(&frame[34 + labels..]),
                _ => crc32c::crc32c(&[&frame[..30], &frame[34..]].concat()),
            };
            frame[30..34].copy_from_slice(&sum.to_le_bytes());
        }
    }
}

/// Selects how much of a file's start is made valid.
#[derive(Clone, Copy, Debug)]
pub(super) struct Fixup {
    pub(super) version: u8,
    /// Whether to write the header and the first mark.
    pub(super) head: bool,
    /// The field of the first mark that is wrong despite a valid checksum: 1 for the start of the journal, 2
    /// for the durable end, 3 for the offset, any other value for none.
    pub(super) wrong: u8,
    /// The number of frames after the first mark to make valid.
    pub(super) frames: usize,
}

impl Fixup {
    /// Returns the first mark of a file.
    pub(super) fn first_mark(self, kind: FramingKind, salt: u64, start: u64, first: u64) -> PlainMark {
        let mut mark = PlainMark { durable_end: first, salt, offset: header_len(kind) as u64, first: start };
        match self.wrong {
            1 => mark.first = first + 1,
            2 => mark.durable_end += 1,
            3 => mark.offset += 1,
            _ => {}
        }
        mark
    }
}

/// Makes the start of a file valid, because a fuzzer cannot guess checksums. Keeps the payloads, the
/// lowest byte of their lengths, and from version 3 on the links.
pub(super) fn fix_up(kind: FramingKind, fixup: Fixup, first: u64, file: &mut [u8]) {
    let Fixup { version, head, frames, .. } = fixup;
    let mut begin = Vec::new();
    let salt = 0x5a17;
    if head {
        begin = header(kind, version, first);
        if version > 1 {
            begin.extend(mark(kind, version, &fixup.first_mark(kind, salt, first, first)));
        }
        let held = begin.len().min(file.len());
        file[..held].copy_from_slice(&begin[..held]);
    }
    let (mut at, mut seq) = (begin.len(), first);
    for _ in 0..frames {
        let Some(rest) = file.get_mut(at..) else { return };
        let proof = PlainMark { durable_end: seq, salt, offset: at as u64, first };
        let Some((len, records)) = fix_up_frame(kind, version, &proof, rest) else { return };
        seq = seq.saturating_add(records);
        at += len;
    }
}

/// Makes one frame valid, or replaces it with a mark. Returns its length and the number of records in it.
fn fix_up_frame(kind: FramingKind, version: u8, proof: &PlainMark, rest: &mut [u8]) -> Option<(usize, u64)> {
    let seq = proof.durable_end;
    if rest.len() < 34 {
        return None;
    }
    let links = if version >= 3 { (NEXT | PREVIOUS).to_le_bytes()[3] } else { 0 };
    match kind {
        FramingKind::Record => {
            rest[1..3].fill(0);
            rest[3] &= links;
            rest[4..12].copy_from_slice(&seq.to_le_bytes());
        }
        FramingKind::Event => {
            rest[..4].copy_from_slice(magic(kind));
            rest[4] = version;
            rest[5] = rest[5].max(1);
            rest[6] = (rest[6] & 15).max(1);
            rest[8] &= 15;
            (rest[7], rest[9]) = (0, 0);
            rest[11..13].fill(0);
            rest[13] &= links;
            rest[14..22].copy_from_slice(&seq.to_le_bytes());
        }
    }
    let len = stated_len(kind, version, rest).ok()?;
    let frame = rest.get_mut(..len)?;
    if kind == FramingKind::Event {
        let labels = 34 + usize::from(frame[6]) + usize::from(frame[8]);
        frame[34..labels].iter_mut().for_each(|byte| *byte = (*byte & 0x7f).max(1));
    }
    // A frame with the length of a mark becomes a mark.
    let proof = mark(kind, version, proof);
    if version > 1 && frame.len() == proof.len() {
        frame.copy_from_slice(&proof);
        return Some((len, 0));
    }
    seal(kind, frame);
    Some((len, 1))
}
