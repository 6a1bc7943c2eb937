//! Journals made of valid and invalid pieces in any order: records, batches, marks, zeros and corruption.
//!
//! A scan of arbitrary bytes rarely gets past the first frame. So these files start with a valid header, and
//! mostly with a valid first mark.

use std::collections::BTreeMap;

use arbitrary::{Result, Unstructured};
use strandline::core::storage::FramingKind;

use super::agreement::check_agreement;
use super::journal_bytes::Control;
use super::plain::{NEXT, Owned, PREVIOUS, PlainMark};
use super::plain_encode::{Fixup, header, links_at, mark, record, tags_of};

const PIECES_MAX: usize = 200;
const FILES_MAX: usize = 8;
/// The maximum size of all files in bytes, enough for a few reads of a scan.
const BYTES_MAX: usize = 600 << 10;

/// A change to the file under construction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Piece {
    /// A record: the length of its payload, and the byte that fills it.
    Record(u8, u8),
    /// A valid mark that proves all records except the last ones. The value is the number of records that it
    /// does not prove.
    Mark(u8),
    /// This many zeros.
    Zeros(u8),
    /// These two bytes.
    Raw([u8; 2]),
    /// Flips a bit. The position is counted in bits from the end of the file.
    Flip(u16),
    /// Removes this many bytes from the end.
    Cut(u8),
    /// Starts the next file. The first value is added to the expected number of its first record. The second
    /// value selects its version, and whether its first mark is wrong.
    NextFile(i8, u8),
    /// A record whose number is wrong by this value.
    WrongNumber(i8),
    /// A record with a payload of this many bytes and a wrong checksum.
    WrongChecksum(u8),
    /// A mark with one wrong field. The first value selects the salt, the offset, the durable end or the
    /// start of the journal. The second value is added to this field.
    WrongMark(u8, i8),
    /// A record with a payload of this many bytes.
    Large(usize),
    /// This many zeros.
    ManyZeros(usize),
    /// Overwrites bytes with zeros: the distance from the end of the file, and the number of bytes.
    Hole(u16, u8),
    /// A record whose payload is a valid mark for its position. The mark claims to prove all records before
    /// it, and this many more.
    Imitation(u8),
    /// Appends a copy of earlier bytes: the distance from the end of the file, and the number of bytes.
    Copy(u16, u8),
    /// Overwrites the last block of 512 bytes with zeros.
    LoseBlock,
    /// A whole atomic batch: the number of its records, and the length of each payload.
    Batch(u8, usize),
    /// A record with any links: their bits, and the length of its payload. Other pieces then complete or break
    /// its batch.
    Linked(u32, u8),
    /// Uses this version for the following frames and files, whatever the header of the file says.
    Version(u8),
    /// Gives the following events a tag for each of the lowest four bits, whatever their version is.
    Tags(u8),
}

pub(super) fn run(bytes: &[u8]) {
    let mut input = Unstructured::new(bytes);
    let Ok(control) = Control::read(&mut input) else { return };
    let files = build_files(control, &mut input, BYTES_MAX);
    let _ = check_agreement(control.kind, &files, control.settings);
}

/// Builds files of at most `bytes_max` bytes in total, apart from their headers.
pub(super) fn build_files(
    control: Control,
    input: &mut Unstructured<'_>,
    bytes_max: usize,
) -> BTreeMap<u64, Vec<u8>> {
    let mut builder = Builder::new(control, bytes_max);
    let mut pieces = 0;
    while !input.is_empty() && pieces < PIECES_MAX {
        let Ok(piece) = Piece::read(input, control.fixup.version) else { break };
        builder.add(piece);
        pieces += 1;
    }
    builder.finish(control.settings.bare)
}

impl Piece {
    /// Reads a piece. Every piece has three bytes, so that a fuzzer can easily remove, insert and repeat
    /// pieces.
    fn read(input: &mut Unstructured<'_>, version: u8) -> Result<Self> {
        let [what, a, b]: [u8; 3] = input.arbitrary()?;
        let (signed, both) = (b.cast_signed(), u16::from_le_bytes([a, b]));
        // Only one in 256 large pieces can be longer than one read of a scan (256 KiB).
        let large = usize::from(a) * if b == u8::MAX { 4_096 } else { 16 };
        let kinds = match version {
            4 => 32,
            3 => 28,
            _ => 20,
        };
        Ok(match what % kinds {
            0..=3 => Self::Record(a, b),
            4 | 5 => Self::Mark(if b < 128 { 0 } else { a }),
            6 => Self::Zeros(a),
            7 => Self::Raw([a, b]),
            8 => Self::Flip(both),
            9 => Self::Cut(a),
            10 => Self::NextFile(signed, a),
            11 => Self::WrongNumber(signed),
            12 => Self::WrongChecksum(a),
            13 => Self::WrongMark(a, signed),
            14 => Self::Large(large),
            15 => Self::ManyZeros(large),
            16 => Self::Hole(u16::from(a) * 4, b),
            17 => Self::Imitation(a),
            18 => Self::Copy(u16::from(a) * 4, b),
            19 => Self::LoseBlock,
            20..=22 => Self::Batch(2 + b % 4, a.into()),
            23 => Self::Batch(2 + b % 4, large),
            24..=26 => Self::Linked([NEXT, NEXT | PREVIOUS, PREVIOUS][usize::from(b % 3)], a),
            27 => Self::Version(1 + a % if version == 4 { 5 } else { 3 }),
            _ => Self::Tags(a),
        })
    }
}

/// A journal under construction.
struct Builder {
    kind: FramingKind,
    version: u8,
    tags: u8,
    salt: u64,
    /// The lowest first sequence number of all files so far. Every valid mark states it as the start of the
    /// journal.
    start: u64,
    first: u64,
    next: u64,
    file: Vec<u8>,
    done: BTreeMap<u64, Vec<u8>>,
    bytes_left: usize,
}

impl Builder {
    fn new(Control { kind, fixup, first, .. }: Control, bytes_left: usize) -> Self {
        let (file, done, version) = (Vec::new(), BTreeMap::new(), fixup.version);
        let mut builder = Self {
            kind,
            version,
            tags: 0,
            salt: 1,
            start: first,
            first,
            next: first,
            file,
            done,
            bytes_left,
        };
        builder.begin(fixup);
        builder
    }

    fn begin(&mut self, fixup: Fixup) {
        self.file = header(self.kind, self.version, self.first);
        if self.version > 1 {
            let mark = fixup.first_mark(self.kind, self.salt, self.start, self.first);
            self.push_mark(&mark);
        }
    }

    fn add(&mut self, piece: Piece) {
        match piece {
            Piece::Record(len, byte) => self.push_record(vec![byte; usize::from(len)]),
            Piece::Large(len) => self.push_record(vec![b'L'; len]),
            Piece::Batch(count, len) => {
                (0..count).for_each(|index| self.push_linked(links_at(index, count), vec![b'B'; len]));
            }
            Piece::Linked(links, len) => self.push_linked(links, vec![len; usize::from(len)]),
            Piece::Version(version) => self.version = version,
            Piece::Tags(tags) => self.tags = tags,
            Piece::Mark(fewer) => {
                let end = self.next.saturating_sub(u64::from(fewer)).max(self.start);
                let mark = PlainMark { durable_end: end, ..self.mark() };
                self.push_mark(&mark);
            }
            Piece::Zeros(count) => self.push(&vec![0; usize::from(count)]),
            Piece::ManyZeros(count) => self.push(&vec![0; count]),
            Piece::NextFile(step, other) => self.next_file(step, other),
            Piece::Raw(bytes) => self.push(&bytes),
            Piece::WrongNumber(step) => self.push_wrong_number(step.into()),
            Piece::WrongChecksum(len) => {
                self.push_record(vec![b'w'; usize::from(len)]);
                self.file.last_mut().into_iter().for_each(|last| *last ^= 0x10);
            }
            Piece::WrongMark(field, step) => self.push_wrong_mark(field, step.into()),
            Piece::Imitation(ahead) => self.push_imitation(ahead.into()),
            Piece::Flip(_) | Piece::Cut(_) | Piece::Hole(..) | Piece::Copy(..) | Piece::LoseBlock => {
                self.corrupt(piece);
            }
        }
    }

    /// Changes the file in ways that no writer does.
    fn corrupt(&mut self, piece: Piece) {
        let len = self.file.len();
        let part = |back: u16, count: u8| {
            let from = len.saturating_sub(usize::from(back));
            from..(from + usize::from(count)).min(len)
        };
        match piece {
            Piece::Flip(bit) => {
                let at = len.checked_sub(usize::from(bit) / 8 + 1);
                if let Some(byte) = at.and_then(|at| self.file.get_mut(at)) {
                    *byte ^= 1 << (bit % 8);
                }
            }
            Piece::Cut(count) => self.file.truncate(len.saturating_sub(usize::from(count))),
            Piece::Hole(back, count) => self.file[part(back, count)].fill(0),
            Piece::Copy(back, count) => {
                let copy = self.file[part(back, count)].to_vec();
                self.push(&copy);
            }
            Piece::LoseBlock => self.file[len.saturating_sub(1) / 512 * 512..].fill(0),
            _ => {}
        }
    }

    fn push_wrong_number(&mut self, step: i64) {
        let seq = self.next.saturating_add_signed(step);
        let wrong = Owned { seq, ..self.record(b"wrong".to_vec()) };
        self.push(&record(self.kind, self.version, 0, &wrong));
    }

    fn push_wrong_mark(&mut self, field: u8, step: i64) {
        let mut mark = self.mark();
        let value = match field % 4 {
            0 => &mut mark.salt,
            1 => &mut mark.offset,
            2 => &mut mark.durable_end,
            _ => &mut mark.first,
        };
        *value = value.wrapping_add_signed(step);
        self.push_mark(&mark);
    }

    fn push_imitation(&mut self, ahead: u64) {
        let payload_at = if self.kind == FramingKind::Record { 12 } else { 34 + 5 };
        let offset = (self.file.len() + payload_at) as u64;
        let durable_end = self.next.saturating_add(ahead);
        self.push_record(mark(self.kind, self.version, &PlainMark { durable_end, offset, ..self.mark() }));
    }

    fn finish(mut self, only_one: bool) -> BTreeMap<u64, Vec<u8>> {
        if only_one {
            return BTreeMap::from([(0, self.file)]);
        }
        self.done.insert(self.first, self.file);
        self.done
    }

    fn next_file(&mut self, step: i8, other: u8) {
        if self.done.len() + 1 >= FILES_MAX {
            return;
        }
        let step = if step.unsigned_abs() > 4 { 0 } else { i64::from(step) };
        let first = self.next.saturating_add_signed(step).min(u64::MAX - 1);
        self.done.insert(self.first, std::mem::take(&mut self.file));
        (self.first, self.next) = (first, first);
        // Most segments have the same version as the previous one.
        self.version = if other % 8 == 1 { 1 + self.version % 2 } else { self.version };
        self.salt += 1;
        self.start = self.start.min(first);
        let wrong = if other < 192 { 0 } else { other >> 4 & 3 };
        self.begin(Fixup { version: self.version, head: true, wrong, frames: 0 });
    }

    fn mark(&self) -> PlainMark {
        let offset = self.file.len() as u64;
        PlainMark { durable_end: self.next, salt: self.salt, offset, first: self.start }
    }

    fn record(&self, payload: Vec<u8>) -> Owned {
        let (event_type, source) = ("tick".to_owned(), "/".to_owned());
        Owned {
            seq: self.next,
            timestamp: 1_000,
            domain: 3,
            event_type,
            source,
            tags: tags_of(self.tags),
            payload,
        }
    }

    fn push_record(&mut self, payload: Vec<u8>) {
        self.push_linked(0, payload);
    }

    fn push_linked(&mut self, links: u32, payload: Vec<u8>) {
        let frame = record(self.kind, self.version, links, &self.record(payload));
        self.push(&frame);
        self.next = self.next.saturating_add(1);
    }

    fn push_mark(&mut self, stated: &PlainMark) {
        let frame = mark(self.kind, self.version, stated);
        self.push(&frame);
    }

    fn push(&mut self, bytes: &[u8]) {
        if bytes.len() <= self.bytes_left {
            self.bytes_left -= bytes.len();
            self.file.extend(bytes);
        }
    }
}
