//! Journals with several segments, every kind of fault, and a simple reader that shares no code with
//! Strandline.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use strandline::{Config, Directory, EventDraft, EventJournal, RecordJournal, SyncPolicy};
use strandline_core::storage::FramingKind;
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::names::FileName;

use crate::program::{NO_IDLE_MARK, segments_of};

/// The length of the header, the type and the source of a sample event, in bytes.
const EVENT_OVERHEAD: usize = 51;

/// The files of a directory by name.
pub(crate) type Files = BTreeMap<String, Vec<u8>>;

/// Random numbers from a seed (SplitMix64).
pub(crate) struct Random(pub(crate) u64);

impl Random {
    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((mixed ^ (mixed >> 31)) % end.max(1) as u64).unwrap()
    }

    fn bytes(&mut self, len: usize) -> Vec<u8> {
        (0..len).map(|_| u8::try_from(self.below(256)).unwrap()).collect()
    }
}

/// Writes a journal of about 64 KiB in five or more segments. A seed always gives the same commits.
pub(crate) fn sample(kind: FramingKind, seed: u64) -> Files {
    let root = tempfile::tempdir().unwrap();
    let mut random = Random(seed);
    let payloads: Vec<_> = (0..240)
        .map(|_| {
            let len = 1 + random.below(400);
            random.bytes(len)
        })
        .collect();
    // The journal would divide a longer append into commits as its threads happen to run.
    let mut len = 0;
    let commits = payloads.chunk_by(|payload, next| {
        len += EVENT_OVERHEAD + payload.len();
        let fits = len + EVENT_OVERHEAD + next.len() <= 950;
        len *= usize::from(fits);
        fits
    });
    let config = Config {
        segment_bytes: 11 << 10,
        commit_bytes_max: 1 << 10,
        preallocate_bytes: 0,
        sync: SyncPolicy::Never,
        idle_mark_ms: NO_IDLE_MARK,
        ..Config::default()
    };
    let directory = Directory::open(root.path()).unwrap();
    match kind {
        FramingKind::Event => {
            let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
            for commit in commits {
                let drafts = commit.iter().map(|payload| EventDraft::new("order.placed", "/shop", payload));
                journal.append_all(drafts).unwrap();
            }
            journal.close().unwrap();
        }
        FramingKind::Record => {
            let (journal, _) = RecordJournal::open_with(&directory, "records", config).unwrap();
            for commit in commits {
                journal.append_all(commit.iter().map(Vec::as_slice)).unwrap();
            }
            journal.close().unwrap();
        }
    }
    let files = segments_of(root.path());
    assert!(files.len() >= 5, "{}", files.len());
    files
}

pub(crate) fn write(directory: &Path, files: &Files) {
    fs::create_dir_all(directory).unwrap();
    for (name, bytes) in files {
        fs::write(directory.join(name), bytes).unwrap();
        // This manifest proves nothing, so the segments are the only evidence.
        if let FileName::Segment(journal, _) = FileName::of(name) {
            fs::write(directory.join(Manifest::file_name(&journal)), Manifest::default().encode_file())
                .unwrap();
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// A flipped bit in the length, number, time or domain.
    BitInHeader,
    /// A flipped bit in the type or source. In an opaque record, it is in the payload.
    BitInType,
    BitInPayload,
    BitInChecksum,
    Zeroed512,
    Zeroed4096,
    TruncatedMiddle,
    MissingSegment,
    ExchangedSegments,
    RenamedSegment,
    ForeignFile,
    TornTail,
    Garbage,
}

impl Fault {
    pub(crate) const ALL: [Self; 13] = [
        Self::BitInHeader,
        Self::BitInType,
        Self::BitInPayload,
        Self::BitInChecksum,
        Self::Zeroed512,
        Self::Zeroed4096,
        Self::TruncatedMiddle,
        Self::MissingSegment,
        Self::ExchangedSegments,
        Self::RenamedSegment,
        Self::ForeignFile,
        Self::TornTail,
        Self::Garbage,
    ];

    /// Injects the fault at a random place.
    pub(crate) fn inject(self, kind: FramingKind, files: &mut Files, random: &mut Random) {
        let names: Vec<_> = files.keys().cloned().collect();
        let any = names[random.below(names.len())].clone();
        let middle = names[1 + random.below(names.len() - 2)].clone();
        let last = names[names.len() - 1].clone();
        match self {
            Self::BitInHeader | Self::BitInType | Self::BitInPayload | Self::BitInChecksum => {
                self.flip_bit(kind, files.get_mut(&any).unwrap(), random);
            }
            Self::Zeroed512 => zero_block(files.get_mut(&any).unwrap(), 512, random),
            Self::Zeroed4096 => zero_block(files.get_mut(&any).unwrap(), 4096, random),
            Self::TruncatedMiddle => {
                let file = files.get_mut(&middle).unwrap();
                file.truncate(random.below(file.len()));
            }
            Self::MissingSegment => drop(files.remove(&middle)),
            Self::ExchangedSegments => {
                let other = names.iter().find(|name| **name != middle).unwrap();
                let (a, b) = (files[&middle].clone(), files[other].clone());
                files.extend([(other.clone(), a), (middle, b)]);
            }
            Self::RenamedSegment => {
                let bytes = files.remove(&middle).unwrap();
                // The name ends with 20 digits and `.seg`.
                let digits = middle.len() - 24;
                let first: u64 = middle[digits..middle.len() - 4].parse().unwrap();
                files.insert(format!("{}{:020}.seg", &middle[..digits], first + 1), bytes);
            }
            Self::ForeignFile => {
                let text =
                    b"These are my notes, and nobody shall touch them.\n".repeat(1 + random.below(200));
                files.insert(middle, text);
            }
            Self::TornTail => {
                let file = files.get_mut(&last).unwrap();
                let frames = frames(kind, file);
                // An earlier fault may have left no record.
                if let Some((_, (offset, frame))) = frames.last_key_value() {
                    file.truncate(offset + 1 + random.below(frame.len() - 1));
                }
            }
            Self::Garbage => {
                let file = files.get_mut(&any).unwrap();
                let len = 20 + random.below(2_000);
                let at = random.below(file.len().saturating_sub(len));
                let end = (at + len).min(file.len());
                let garbage = random.bytes(end - at);
                file[at..end].copy_from_slice(&garbage);
            }
        }
    }

    fn flip_bit(self, kind: FramingKind, file: &mut [u8], random: &mut Random) {
        let frames = frames(kind, file);
        let Some((offset, frame)) = frames.values().nth(random.below(frames.len())) else { return };
        let len = frame.len();
        // The bytes of each field in the frame. The type and the source of the sample events have 17 bytes.
        let field = match (self, kind) {
            (Self::BitInHeader, FramingKind::Event) => 0..30,
            (Self::BitInType, FramingKind::Event) => 34..51,
            (Self::BitInChecksum, FramingKind::Event) => 30..34,
            (_, FramingKind::Event) => 51..len,
            (Self::BitInHeader, FramingKind::Record) => 0..12,
            (Self::BitInChecksum, FramingKind::Record) => len - 4..len,
            (_, FramingKind::Record) => 12..len - 4,
        };
        file[offset + field.start + random.below(field.len())] ^= 1 << random.below(8);
    }
}

fn zero_block(file: &mut [u8], block: usize, random: &mut Random) {
    let blocks = file.len().div_ceil(block);
    let start = random.below(blocks) * block;
    let end = (start + block).min(file.len());
    file[start..end].fill(0);
}

/// Returns the offset and the bytes of every valid record, by its number. Looks for a record at every offset
/// of the file, and follows only `core/FORMAT.md`, version 2.
pub(crate) fn frames(kind: FramingKind, file: &[u8]) -> BTreeMap<u64, (usize, Vec<u8>)> {
    let mut found = BTreeMap::new();
    for at in 0..file.len() {
        if let Some((seq, frame)) = frame(kind, &file[at..]) {
            found.entry(seq).or_insert((at, frame.to_vec()));
        }
    }
    found
}

fn frame(kind: FramingKind, bytes: &[u8]) -> Option<(u64, &[u8])> {
    let u32_at = |at: usize| Some(u32::from_le_bytes(bytes.get(at..at + 4)?.try_into().ok()?));
    let u64_at = |at: usize| Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    let (len, seq, covered, stated) = match kind {
        FramingKind::Record => {
            let len = 16 + usize::try_from(u32_at(0)?).ok()?;
            let frame = bytes.get(..len)?;
            (len, u64_at(4)?, frame[..len - 4].to_vec(), u32_at(len - 4)?)
        }
        FramingKind::Event => {
            // Domain 0 is a mark.
            if !bytes.starts_with(b"PCPJ\x02") || *bytes.get(5)? == 0 {
                return None;
            }
            let labels = u32_at(6)?;
            let labels = usize::try_from((labels & 0xffff) + (labels >> 16)).ok()?;
            let len = 34 + labels + usize::try_from(u32_at(10)?).ok()?;
            let frame = bytes.get(..len)?;
            (len, u64_at(14)?, [&frame[..30], &frame[34..]].concat(), u32_at(30)?)
        }
    };
    (crc32c::crc32c(&covered) == stated).then(|| (seq, &bytes[..len]))
}
