//! A sound journal that is corrupted afterwards, so that the right content of each record is known.

use std::collections::BTreeMap;
use std::ops::Range;

use strandline::core::storage::FramingKind;

use super::plain::{Owned, PlainMark, header_len};
use super::plain_encode::{header, links_at, mark, record, seal, tags_of};

const STEPS_MAX: usize = 100;
const FILES_MAX: usize = 6;
/// The maximum size of the long payloads in bytes. The search for a start bisects files of more than 16 KiB.
const LONG_BYTES_MAX: usize = 48 << 10;

/// A record and the place of its frame.
pub(super) struct Placed {
    pub(super) record: Owned,
    pub(super) file: u64,
    pub(super) frame: Range<usize>,
    /// The numbers of its atomic batch. A record outside of any batch is a batch of one.
    pub(super) batch: Range<u64>,
}

pub(super) struct WrittenJournal {
    kind: FramingKind,
    /// The format version, 2 to 4.
    version: u8,
    /// The files before the corruption, by their first sequence numbers.
    pub(super) sound: BTreeMap<u64, Vec<u8>>,
    pub(super) files: BTreeMap<u64, Vec<u8>>,
    /// All records by their numbers, including trimmed ones.
    pub(super) records: BTreeMap<u64, Placed>,
    /// The oldest retained record.
    pub(super) first: u64,
    /// Whether the corruption removed or repeated bytes inside a file.
    pub(super) has_moved_bytes: bool,
    next: u64,
    latest: i64,
}

impl WrittenJournal {
    /// Performs steps of four bytes each: first those that write, then those that corrupt.
    pub(super) fn new(kind: FramingKind, version: u8, first: u64, steps: &[u8]) -> Self {
        let (sound, files, records) = Default::default();
        let mut journal = Self {
            kind,
            version,
            sound,
            files,
            records,
            first,
            has_moved_bytes: false,
            next: first,
            latest: i64::MIN,
        };
        journal.rotate();
        let steps = steps.as_chunks::<4>().0.iter().take(STEPS_MAX);
        let mut long_bytes = 0;
        for &[what, a, b, c] in steps.clone() {
            match what % 16 {
                count @ 2..=4 if version >= 3 => journal.append(count, a.into(), b, c),
                0..=4 => journal.append(1, a.into(), b, c),
                5 if long_bytes < LONG_BYTES_MAX => {
                    long_bytes += usize::from(a) * 80;
                    journal.append(if version >= 3 { 1 + b % 2 } else { 1 }, usize::from(a) * 80, b, c);
                }
                6..=8 => journal.push_mark(),
                9 => journal.rotate(),
                10 => {
                    let first = journal.first.saturating_add(a.into());
                    journal.first = journal.records.get(&first).map_or(journal.next, |it| it.batch.start);
                    journal.push_mark();
                }
                _ => {}
            }
        }
        journal.files = journal.sound.clone();
        steps.for_each(|step| journal.corrupt(*step));
        journal
    }

    /// Returns the number of bits in which the files differ from the sound ones. `None` if a length differs.
    pub(super) fn flipped_bits(&self) -> Option<u32> {
        let changed = self.sound.values().zip(self.files.values()).filter(|(old, new)| old != new);
        let bits =
            |old: &[u8], new| old.iter().zip(new).map(|(a, b): (_, &u8)| (a ^ b).count_ones()).sum::<u32>();
        changed.map(|(old, new)| (old.len() == new.len()).then(|| bits(old, new))).sum()
    }

    pub(super) fn is_intact(&self, Placed { file, frame, .. }: &Placed) -> bool {
        self.files[file].get(frame.clone()) == self.sound[file].get(frame.clone())
    }

    /// Returns whether the frame is still in its file, at any place after the header.
    pub(super) fn survives(&self, Placed { file, frame, .. }: &Placed) -> bool {
        let mut places = self.files[file].windows(frame.len()).skip(header_len(self.kind));
        places.any(|bytes| *bytes == self.sound[file][frame.clone()])
    }

    fn rotate(&mut self) {
        if self.sound.len() < FILES_MAX && self.next < u64::MAX && !self.sound.contains_key(&self.next) {
            self.sound.insert(self.next, header(self.kind, self.version, self.next));
            self.push_mark();
        }
    }

    /// Appends an atomic batch of `count` equal records.
    fn append(&mut self, count: u8, len: usize, byte: u8, time: u8) {
        let Some(end) = self.next.checked_add(count.into()) else { return };
        let batch = self.next..end;
        let mut owned = Owned { seq: self.next, payload: vec![byte; len + 1], ..Owned::default() };
        if self.kind == FramingKind::Event {
            owned = Owned {
                timestamp: time.into(),
                domain: 1,
                event_type: "t".into(),
                source: "/".into(),
                tags: tags_of(if self.version == 4 { byte % 8 } else { 0 }),
                ..owned
            };
        }
        (self.next, self.latest) = (end, self.latest.max(owned.timestamp));
        let (&file, bytes) = self.sound.iter_mut().next_back().expect("a journal has a file");
        for (index, seq) in (0..count).zip(batch.clone()) {
            let (start, owned) = (bytes.len(), Owned { seq, ..owned.clone() });
            bytes.extend(record(self.kind, self.version, links_at(index, count), &owned));
            let frame = start..bytes.len();
            self.records.insert(seq, Placed { record: owned, file, frame, batch: batch.clone() });
        }
    }

    fn push_mark(&mut self) {
        let (&file, bytes) = self.sound.iter_mut().next_back().expect("a journal has a file");
        let (salt, offset) = (file ^ 0x5a17, bytes.len() as u64);
        let mut frame = mark(
            self.kind,
            self.version,
            &PlainMark { durable_end: self.next, salt, offset, first: self.first },
        );
        if self.kind == FramingKind::Event {
            frame[22..30].copy_from_slice(&self.latest.to_le_bytes());
            seal(self.kind, &mut frame);
        }
        bytes.extend(frame);
    }

    fn corrupt(&mut self, [what, low, high, count]: [u8; 4]) {
        let index = usize::from(what / 16) % self.files.len();
        let Some(file) = self.files.values_mut().nth(index).filter(|file| !file.is_empty()) else { return };
        let at = usize::from(u16::from_le_bytes([low, high])) % file.len();
        let part = at..file.len().min(at + usize::from(count));
        match what % 16 {
            11 => file[at] ^= 1 << (count % 8),
            12 => file[at] = count,
            13 => file[part].fill(0),
            14 => file.truncate(at),
            15 => {
                let copies = file[part.clone()].repeat(usize::from(count % 2) * 2);
                file.splice(part, copies);
                self.has_moved_bytes = true;
            }
            _ => {}
        }
    }
}
