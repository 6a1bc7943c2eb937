//! A simple second implementation of a scan. It holds whole files in memory, and follows the verdict table in
//! `core/FORMAT.md`.

use std::collections::BTreeMap;
use std::ops::Range;

use strandline::core::base::RecoveryPolicy;
use strandline::core::storage::FramingKind;

use super::plain::{
    NEXT, Owned, PAYLOAD_MAX, PREVIOUS, Plain, PlainMark, Sum, frame, header_len, links, magic, mark_len,
    number, shortest_frame,
};
use super::plain_unmarked::Unmarked;

/// The size of a disk block, in bytes. A torn write leaves each block either written or zero.
pub(super) const BLOCK: usize = 512;

/// The files of a journal by their first sequence number, and the settings of the scan.
#[derive(Clone, Copy, Debug)]
pub(super) struct Judged<'a> {
    pub(super) kind: FramingKind,
    pub(super) policy: RecoveryPolicy,
    /// Whether the only file has no sequence number in its name.
    pub(super) bare: bool,
    pub(super) files: &'a BTreeMap<u64, Vec<u8>>,
}

/// The result that every reader must return.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Expected {
    pub(super) verdict: PlainVerdict,
    pub(super) first: u64,
    pub(super) end: u64,
    pub(super) proven_end: u64,
    /// All valid records in the files, including trimmed ones.
    pub(super) records: Vec<Owned>,
    /// The numbers of each atomic batch. A record outside of any batch is a batch of one.
    pub(super) batches: Vec<Range<u64>>,
}

/// The verdict of a scan, and its position. `diagnosis` is a row of the verdict table. `why` is a row or
/// another reason to refuse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PlainVerdict {
    Sound,
    TornTail { diagnosis: &'static str, segment: u64, offset: u64, bytes: u64 },
    Refused { why: &'static str, segment: u64, offset: u64 },
}

/// The result of reading a segment up to its first invalid frame.
struct Walked {
    version: u8,
    salt: Option<u64>,
    end: u64,
    newest: Option<PlainMark>,
    bad: Option<Bad>,
    sum: Sum,
}

/// The first invalid frame.
#[derive(Clone, Copy)]
struct Bad {
    /// The first invalid byte: the beginning of the atomic batch, or else of the frame.
    start: usize,
    at: usize,
    len: Option<usize>,
    cut_short: bool,
    checksum_right: bool,
    mark_in_version_1: bool,
}

/// The result of reading the start of a file: its header and first mark.
enum Head {
    Refused(&'static str, usize),
    Short,
    Invalid,
    Valid { version: u8, first: u64, mark: Option<PlainMark>, at: usize },
}

/// Scans a journal.
pub(super) fn judge(judged: Judged<'_>) -> Expected {
    let start = judged.files.keys().next().copied().unwrap_or_default();
    let mut expected = Expected {
        verdict: PlainVerdict::Sound,
        first: start,
        end: start,
        proven_end: start,
        records: Vec::new(),
        batches: Vec::new(),
    };
    let mut before = None;
    for (index, (id, bytes)) in judged.files.iter().enumerate() {
        let next = judged.files.keys().nth(index + 1).copied();
        match segment(judged, &mut expected, &mut before, (*id, bytes), next) {
            PlainVerdict::Sound => {}
            stopped => {
                expected.verdict = stopped;
                break;
            }
        }
    }
    expected
}

/// Scans one segment. Any verdict except `Sound` ends the scan.
fn segment(
    judged: Judged<'_>,
    expected: &mut Expected,
    before: &mut Option<u8>,
    (id, bytes): (u64, &[u8]),
    next: Option<u64>,
) -> PlainVerdict {
    let last = next.is_none();
    let refused = |why, offset: usize| PlainVerdict::Refused { why, segment: id, offset: offset as u64 };
    let (version, first, mark, at) = match head(judged, id, *before, bytes) {
        Head::Refused(why, offset) => return refused(why, offset),
        Head::Short if last => {
            return PlainVerdict::TornTail {
                diagnosis: "unfinished_create",
                segment: id,
                offset: 0,
                bytes: content_end(bytes) as u64,
            };
        }
        Head::Short => return refused("sealed_segment", bytes.len()),
        Head::Invalid => return refused("corrupt_header", header_len(judged.kind)),
        Head::Valid { version, first, mark, at } => (version, first, mark, at),
    };
    if before.is_none() {
        (expected.first, expected.end, expected.proven_end) = (first, first, first);
    }
    *before = Some(version);
    let walked = walk(judged.kind, (version, first, mark, at), bytes, expected);
    expected.end = walked.end;
    expected.proven_end =
        if last { walked.newest.map_or(first, |mark| mark.durable_end) } else { walked.end };
    expected.first = expected.first.max(walked.newest.map_or(0, |mark| mark.first));
    if let Some(bad) = walked.bad {
        match diagnosis(judged, &walked, bad, bytes, next) {
            PlainVerdict::TornTail { diagnosis, offset, bytes, .. } => {
                return PlainVerdict::TornTail { diagnosis, segment: id, offset, bytes };
            }
            PlainVerdict::Refused { why, offset, .. } => {
                return PlainVerdict::Refused { why, segment: id, offset };
            }
            PlainVerdict::Sound => {}
        }
    }
    match next {
        Some(next) if next > walked.end => refused("gap", 0),
        Some(next) if next < walked.end => refused("overlap", 0),
        _ => PlainVerdict::Sound,
    }
}

fn head(judged: Judged<'_>, id: u64, before: Option<u8>, bytes: &[u8]) -> Head {
    let kind = judged.kind;
    if bytes.iter().zip(magic(kind)).any(|(found, wanted)| found != wanted) {
        return Head::Refused("magic", 0);
    }
    if bytes.is_empty() && kind == FramingKind::Event && matches!(before, None | Some(1)) {
        let first = if judged.bare { 0 } else { id };
        return Head::Valid { version: 1, first, mark: None, at: 0 };
    }
    let stated = match kind {
        FramingKind::Record if bytes.len() >= 6 => number::<2>(bytes, 4),
        FramingKind::Event if bytes.len() >= 5 => u64::from(bytes[4]),
        _ => return Head::Short,
    };
    let version = match stated {
        1 => 1,
        2 => 2,
        3 => 3,
        4 if kind == FramingKind::Event => 4,
        5 if kind == FramingKind::Event => 5,
        6 if kind == FramingKind::Event => 6,
        _ => return Head::Refused("version", 0),
    };
    let seq_at = if kind == FramingKind::Record { 8 } else { 14 };
    let stated_first = if bytes.len() >= seq_at + 8 { number::<8>(bytes, seq_at) } else { 0 };
    let first = if judged.bare { stated_first } else { id };
    if kind == FramingKind::Record {
        let wanted = super::plain_encode::header(kind, version, first);
        if let Some(at) = wanted.iter().zip(bytes).position(|(wanted, found)| wanted != found) {
            return Head::Refused("header", at);
        }
    }
    let at = header_len(kind);
    if version == 1 {
        let valid = Head::Valid { version, first, mark: None, at };
        return if bytes.len() < at { Head::Short } else { valid };
    }
    let Some(first_frame) = bytes.get(at..at + mark_len(kind)) else { return Head::Short };
    match frame(kind, version, &mut Sum::default(), first_frame) {
        Plain::Mark(_, mark) if kind == FramingKind::Event && mark.durable_end != first => {
            Head::Refused("header", at)
        }
        Plain::Mark(len, mark)
            if (mark.durable_end, mark.offset) == (first, at as u64) && mark.first <= first =>
        {
            Head::Valid { version, first, mark: Some(mark), at: at + len }
        }
        _ => Head::Invalid,
    }
}

fn walk(
    kind: FramingKind,
    (version, first, mark, mut at): (u8, u64, Option<PlainMark>, usize),
    bytes: &[u8],
    expected: &mut Expected,
) -> Walked {
    let salt = mark.map(|mark| mark.salt);
    let mut walked = Walked { version, salt, end: first, newest: mark, bad: None, sum: Sum::default() };
    // The beginning of the current batch, and its valid records.
    let (mut start, mut batch) = (at, Vec::new());
    while at < bytes.len() || !batch.is_empty() {
        let frame = frame(kind, version, &mut walked.sum, &bytes[at..]);
        let (links, seq) = (links(kind, &bytes[at..]), walked.end + batch.len() as u64);
        let belongs = |len| {
            (links & PREVIOUS == 0) == batch.is_empty() && (links == 0 || at + len - start <= PAYLOAD_MAX)
        };
        let whole = |len, checksum_right| Bad { len: Some(len), checksum_right, ..Bad::at(at) };
        let bad = match frame {
            Plain::Record(len, record) if record.seq == seq && seq < u64::MAX && belongs(len) => {
                batch.push(record);
                at += len;
                if links & NEXT == 0 {
                    expected.records.append(&mut batch);
                    expected.batches.push(walked.end..seq + 1);
                    (walked.end, start) = (seq + 1, at);
                }
                continue;
            }
            Plain::Mark(_, _) if version == 1 => Bad { mark_in_version_1: true, ..Bad::at(at) },
            Plain::Mark(len, mark) if batch.is_empty() && fits(&mark, &walked, at) => {
                if walked.newest.is_none_or(|newest| mark.durable_end >= newest.durable_end) {
                    walked.newest = Some(mark);
                }
                at += len;
                start = at;
                continue;
            }
            Plain::NoLength | Plain::CutShort => {
                let len = super::plain::stated_len(kind, version, &bytes[at..]).ok();
                Bad { len, cut_short: true, ..Bad::at(at) }
            }
            Plain::Unreadable => Bad::at(at),
            Plain::Record(len, _) | Plain::Mark(len, _) | Plain::Foreign(len) => whole(len, true),
            Plain::Corrupt(len) => whole(len, false),
        };
        walked.bad = Some(Bad { start, ..bad });
        break;
    }
    walked
}

fn fits(mark: &PlainMark, walked: &Walked, at: usize) -> bool {
    walked.salt == Some(mark.salt)
        && mark.offset == at as u64
        && mark.first <= mark.durable_end
        && mark.durable_end <= walked.end
}

/// Returns the verdict of the first row that matches.
fn diagnosis(judged: Judged<'_>, walked: &Walked, bad: Bad, bytes: &[u8], next: Option<u64>) -> PlainVerdict {
    let refused = |why, at: usize| PlainVerdict::Refused { why, segment: 0, offset: at as u64 };
    if bad.mark_in_version_1 {
        return refused("mark in version 1", bad.at);
    }
    let proof = (bad.at..bytes.len()).find(|at| proves(judged.kind, walked, bytes, *at));
    if let (Some(at), 1) = (proof, walked.version) {
        return refused("mark in version 1", at);
    }
    let rest_zero = bytes[bad.start..].iter().all(|byte| *byte == 0);
    let last = next.is_none();
    let torn = is_torn(judged.kind, bad, bytes);
    let unmarked = Unmarked { kind: judged.kind, sum: walked.sum, expected: walked.end, bytes, at: bad.at };
    let cut = |diagnosis| {
        let content = (content_end(bytes).max(bad.at) - bad.start) as u64;
        PlainVerdict::TornTail { diagnosis, segment: 0, offset: bad.start as u64, bytes: content }
    };
    match () {
        () if rest_zero && (last || next == Some(walked.end)) => PlainVerdict::Sound,
        () if !last => refused("sealed_segment", bad.start),
        () if proof.is_some() => refused("proven_durable", bad.start),
        () if bad.checksum_right => refused("misplaced", bad.start),
        () if walked.version == 1 && unmarked.is_corrupt() => refused("proven_durable", bad.start),
        () if torn => cut("torn_write"),
        () if judged.policy == RecoveryPolicy::Strict => refused("unproven", bad.start),
        () => cut("unproven"),
    }
}

/// Returns whether there is a valid mark at `at` that proves more records than the scan has read.
fn proves(kind: FramingKind, walked: &Walked, bytes: &[u8], at: usize) -> bool {
    let Some(window) = bytes.get(at..at + mark_len(kind)) else { return false };
    // A quick check first, because the caller tries every byte.
    let begins = if kind == FramingKind::Record { &[0x18, 0, 0, 0x80] } else { magic(kind) };
    if !window.starts_with(begins) {
        return false;
    }
    match frame(kind, 2, &mut Sum::default(), window) {
        Plain::Mark(_, mark) => {
            let stands_here = mark.offset == at as u64 && mark.first <= mark.durable_end;
            let says_more =
                walked.salt.is_none() || (walked.salt == Some(mark.salt) && mark.durable_end > walked.end);
            stands_here && says_more
        }
        _ => false,
    }
}

/// Returns whether the frame is certainly torn. `core/FORMAT.md` lists the three conditions.
fn is_torn(kind: FramingKind, bad: Bad, bytes: &[u8]) -> bool {
    let content = content_end(bytes).max(bad.at);
    let end = bad.len.map_or(content.max(bad.at + shortest_frame(kind)), |len| bad.at + len);
    let mut blocks = (bad.at / BLOCK * BLOCK..end.min(bytes.len())).step_by(BLOCK);
    let is_zero = |block: usize| {
        let held = &bytes[block.max(bad.at)..(block + BLOCK).min(bytes.len())];
        held.iter().all(|byte| *byte == 0)
    };
    bad.cut_short || content < end || blocks.any(is_zero)
}

fn content_end(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).map_or(0, |at| at + 1)
}

impl Bad {
    const fn at(at: usize) -> Self {
        Self { start: at, at, len: None, cut_short: false, checksum_right: false, mark_in_version_1: false }
    }
}
