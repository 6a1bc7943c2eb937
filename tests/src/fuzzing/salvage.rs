//! Salvages and examines a corrupt journal, and searches it for a number and a time.
//!
//! The first byte selects how the files are made, and the next two are the number and the time. The rest is
//! an input of `journal_bytes`, an input of `journal_pieces`, or the settings and steps of a [`WrittenJournal`].

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use arbitrary::Unstructured;
use strandline::core::base::RecoveryPolicy;
use strandline::core::directory::copy::WholeBatches;
use strandline::core::storage::{FramingKind, SalvageStep, SalvagedSegment, ScanOptions};
use strandline::core::{
    Config, EventFraming, RecordFraming, SegmentFile, SegmentId, SegmentSalvage, Seq, Timestamp,
};
use strandline::maintenance::{JournalSalvage, Problem, Target};
use strandline::tools::{Destination, SalvageSource};
use strandline::{InspectError, ReadStep, VerifyingReader};
use strandline_sim::disk::SimDisk;

use super::agreement::{CheckSettings, Known, disk_of, name, owned, segments, start_without_manifest};
use super::journal_bytes::{Control, split_into_files};
use super::journal_pieces::build_files;
use super::plain::{NEXT, Owned, PREVIOUS, Plain, Sum, frame, links, stated_len, word};
use super::plain_journal::{Judged, PlainVerdict, judge};
use super::watched_disk::WatchedDisk;
use super::written_journal::WrittenJournal;

type Files = BTreeMap<u64, Vec<u8>>;

/// The records that a reader needs.
#[derive(Clone, Copy)]
struct Needed {
    from: u64,
    since: Option<i64>,
}

/// The result of salvaging all files.
#[derive(Default)]
struct Found {
    records: BTreeMap<u64, Owned>,
    /// The records with a corrected bit.
    corrected: BTreeSet<u64>,
    /// The file and the place of each invalid frame that was skipped by the length that it states.
    skipped: Vec<(u64, Range<usize>)>,
    /// The number of valid records that could not be used.
    left_out: u64,
}

pub(super) fn run(bytes: &[u8]) {
    let Some((&[source, skipped, since], rest)) = bytes.split_first_chunk() else { return };
    let mut input = Unstructured::new(rest);
    let Ok(mut control) = Control::read(&mut input) else { return };
    control.settings.bare = false;
    let is_event = control.kind == FramingKind::Event;
    let since = (is_event && since > 0).then_some(since.into());
    let needed = Needed { from: control.first.saturating_add(skipped.into()), since };
    let (files, written) = match source % 4 {
        0 => (split_into_files(control, &mut input).unwrap_or_default(), None),
        1 => (build_files(control, &mut input, 32 << 10), None),
        _ => {
            let (version, first) = (control.fixup.version.max(2), control.first.max(is_event.into()));
            let written = WrittenJournal::new(control.kind, version, first, input.take_rest());
            (written.files.clone(), Some(written))
        }
    };
    match control.kind {
        _ if files.is_empty() => {}
        FramingKind::Record => check::<RecordFraming>(&files, written.as_ref(), needed),
        FramingKind::Event => check::<EventFraming>(&files, written.as_ref(), needed),
    }
}

fn check<F: Known>(files: &Files, written: Option<&WrittenJournal>, needed: Needed) {
    let mut found = Found::default();
    for (index, (first, bytes)) in files.iter().enumerate() {
        salvage::<F>(bytes, Seq::new(*first), files.keys().nth(index + 1).copied(), &mut found);
    }
    let disk = disk_of(files, CheckSettings::default());
    // The number of reads may grow with the number of frames, but no faster.
    let reads_max = files.values().map(|bytes| 32 + 12 * (bytes.len() / F::MARK_LEN) as u64).sum();
    disk.begin(reads_max);
    let problems = examine(&disk, files);
    disk.begin(reads_max);
    let read = search::<F>(&disk, needed);
    let Some(written) = written else { return };

    check_salvaged(written, &found, &problems);
    check_copy::<F>(written, &found, &disk);
    for record in &read {
        assert_eq!(Some(record), written.records.get(&record.seq).map(|it| &it.record), "never written");
    }
    if written.files == written.sound {
        let first = start_without_manifest(files, written.first);
        let retained = written.records.range(needed.from.max(first)..).map(|(_, it)| &it.record);
        let number = |record: &Owned| (Some(record.timestamp) >= needed.since).then_some(record.seq);
        let wanted: Vec<_> = retained.filter_map(number).collect();
        assert_eq!(
            read.iter().filter_map(number).collect::<Vec<_>>(),
            wanted,
            "the search differs from a scan"
        );
    }
}

/// Salvages one file. Each record must be a valid frame of the file, after the reported bits are corrected.
fn salvage<F: Known>(bytes: &[u8], first: Seq, next: Option<u64>, found: &mut Found) {
    let file = SegmentFile { id: SegmentId(first), len: bytes.len() as u64 };
    let mut salvage = SegmentSalvage::<F>::new(file, first, next.map(Seq::new));
    let index = |offset: u64| usize::try_from(offset).expect("an offset in a short file");
    let (mut corrected, mut buffer) = (bytes.to_vec(), Vec::new());
    let (mut position, mut end, mut records, mut reported) = (0, first, 0, F::HEADER_LEN.min(bytes.len()));
    // The first missing record, after an empty invalid range.
    let (mut missing, mut frames) = (None, Vec::new());
    for _ in 0..bytes.len() + 2 {
        let range = match salvage.poll(&mut buffer) {
            SalvageStep::Read(request) => {
                buffer = bytes[index(request.offset)..][..request.len].to_vec();
                continue;
            }
            SalvageStep::Corrected(bit) => {
                corrected[index(bit.offset)] ^= 1 << bit.bit;
                found.corrected.extend(bit.seq.map(Seq::get));
                continue;
            }
            SalvageStep::Record { record, offset } => {
                let rest = &corrected[index(offset)..];
                let version = if F::KIND == FramingKind::Event { rest[4] } else { 3 };
                let Plain::Record(len, plain) = frame(F::KIND, version, &mut Sum::Undecided, rest) else {
                    panic!("no valid record begins at {offset}");
                };
                assert_eq!(F::own(record), plain);
                assert!(F::seq(record) >= end, "the numbers do not ascend");
                assert!(missing.take() < Some(F::seq(record)), "no record is missing");
                (end, records) = (F::seq(record).next(), records + 1);
                frames.push((plain.seq, rest[..len].to_vec()));
                assert_eq!(salvage.frame(&buffer, offset), &rest[..len]);
                found.records.insert(plain.seq, plain);
                index(offset)..index(offset) + len
            }
            SalvageStep::Invalid(invalid) if invalid.from == invalid.to && missing.is_none() => {
                missing = Some(invalid.expected);
                continue;
            }
            SalvageStep::Invalid(invalid) => {
                let range = index(invalid.from)..index(invalid.to);
                assert!(
                    !invalid.is_zero || bytes[range.clone()].iter().all(|byte| *byte == 0),
                    "{invalid:?}"
                );
                if stated_len(F::KIND, 3, &bytes[range.start..]) == Ok(range.len()) {
                    found.skipped.push((first.get(), range.clone()));
                }
                range
            }
            SalvageStep::End(summary) => {
                assert!(summary.records == records && summary.end >= end, "{summary:?}");
                assert_eq!(missing, None, "no record follows an empty range");
                check_batches::<F>(first, &frames);
                found.left_out += salvage.left_out();
                let marks = index(summary.marks) * F::MARK_LEN;
                return assert_eq!(reported + marks, bytes.len(), "bytes were skipped without a report");
            }
        };
        assert!(position <= range.start && !range.is_empty(), "{range:?} follows {position}");
        (position, reported) = (range.end, reported + range.len());
    }
    panic!("the salvage takes more steps than the file has bytes");
}

/// Checks that exactly the whole atomic batches are selected from the valid frames of a file, and that all other
/// records are reported.
fn check_batches<F: Known>(first: Seq, frames: &[(u64, Vec<u8>)]) {
    let has = |(_, frame): &(u64, Vec<u8>), link| links(F::KIND, frame) & link != 0;
    let (mut wanted, mut partial) = (Vec::new(), Vec::new());
    for run in frames.chunk_by(|a, b| a.0 + 1 == b.0 && has(a, NEXT) && has(b, PREVIOUS)) {
        let numbers = run.iter().map(|(seq, _)| *seq);
        match has(&run[0], PREVIOUS) || has(&run[run.len() - 1], NEXT) {
            true => partial.extend(numbers),
            false => wanted.push(numbers.collect::<Vec<_>>()),
        }
    }
    let (mut batches, mut whole) = (WholeBatches::new(first), Vec::new());
    for (_, frame) in frames {
        let numbers: Vec<_> = batches.push::<F>(frame).into_iter().map(|it| F::seq(it).get()).collect();
        whole.extend((!numbers.is_empty()).then_some(numbers));
    }
    let held_back = batches.finish(&mut SalvagedSegment::default(), first);
    let held_back: Vec<_> = held_back.iter().flat_map(|it| it.start.get()..it.end.get()).collect();
    assert_eq!((whole, held_back), (wanted, partial));
}

/// Checks that the new journal is sound. It must have each atomic batch whose records were all found, still as
/// a batch, and no record of another batch.
fn check_copy<F: Known>(written: &WrittenJournal, found: &Found, disk: &Arc<WatchedDisk>) {
    let is_wrong =
        |(seq, record): (_, &Owned)| written.records.get(seq).is_none_or(|it| it.record != *record);
    // Without a record there is nothing to copy, and a wrong correction can change the links too.
    if found.records.is_empty() || found.records.iter().any(is_wrong) {
        return;
    }
    disk.begin(u64::MAX);
    let to = SimDisk::new(512);
    let config = Config { preallocate_bytes: 0, ..Config::new(1, Timestamp::from_millis(0)) };
    let source = SalvageSource::new(disk.clone(), vec![name()]);
    // Corruption can turn a header into that of a newer version.
    if written.files.values().any(|bytes| is_newer(bytes)) {
        assert!(matches!(source, Err(InspectError::UnknownVersion { .. })), "a newer file is not refused");
        return;
    }
    let source = source.expect("the journal exists");
    let copied = source.copy(&Destination::on(Arc::new(to.clone()), "source"), &config, &mut |_, _| {});
    copied.expect("a disk without faults");
    let copy =
        judge(Judged { kind: F::KIND, policy: RecoveryPolicy::Strict, bare: false, files: &segments(&to) });
    assert_eq!(copy.verdict, PlainVerdict::Sound);
    for (seq, placed) in written.records.range(written.first..) {
        let is_whole = placed.batch.clone().all(|seq| found.records.contains_key(&seq));
        assert_eq!(copy.records.contains(&placed.record), is_whole, "record {seq} of {:?}", placed.batch);
        assert!(!is_whole || copy.batches.contains(&placed.batch), "{:?} was divided", placed.batch);
    }
}

/// Returns whether a file states a newer version, and its checksum or the repeated version confirms that.
fn is_newer(bytes: &[u8]) -> bool {
    match bytes {
        [b'P', b'R', b'Y', b'J', a, b, c, d, ..] => (a, b) == (c, d) && u16::from_le_bytes([*a, *b]) > 3,
        [b'P', b'C', b'P', b'J', 7..=u8::MAX, ..] if bytes.len() >= 58 => {
            crc32c::crc32c(&[&bytes[..30], &bytes[34..58]].concat()) == word(bytes, 30)
        }
        _ => false,
    }
}

fn examine(disk: &Arc<WatchedDisk>, files: &Files) -> Vec<Problem> {
    let salvage = JournalSalvage::new(disk.clone(), &name());
    if files.values().any(|bytes| is_newer(bytes)) {
        assert!(matches!(salvage, Err(InspectError::UnknownVersion { .. })), "a newer file is not refused");
        return Vec::new();
    }
    let salvage = salvage.expect("the journal exists");
    let problems = salvage.examine().expect("a disk without faults");
    for problem in &problems {
        let file = salvage.files().iter().find(|file| file.name == problem.file).expect("an existing file");
        assert!(problem.offset <= file.len && problem.lost.start <= problem.lost.end, "{problem:?}");
    }
    problems
}

/// Reads from the place that `StartPoint::find` returns, as `cat --after --since` does.
fn search<F: Known>(disk: &Arc<WatchedDisk>, needed: Needed) -> Vec<Owned> {
    let (from, since) = (Some(Seq::new(needed.from)), needed.since.map(Timestamp::from_millis));
    let reader = VerifyingReader::<F>::start(
        disk.clone(),
        Target::Journal(name()),
        ScanOptions::default(),
        from,
        since,
    );
    let (mut reader, mut read) = (reader.expect("the journal exists"), Vec::new());
    loop {
        match reader.next_batch() {
            ReadStep::Records(batch) => read.extend(owned(&batch)),
            ReadStep::Trimmed { .. } => {}
            _ => break,
        }
    }
    assert!(read.iter().all(|record| record.seq >= needed.from), "a record precedes the requested one");
    assert!(read.is_sorted_by(|a, b| a.seq + 1 == b.seq), "the reader skipped or repeated a record");
    read
}

fn check_salvaged(written: &WrittenJournal, found: &Found, problems: &[Problem]) {
    let flipped = written.flipped_bits();
    let is_correctable = matches!(flipped, Some(0 | 1));
    for (seq, record) in &found.records {
        // Several wrong bits can look like one, so the correction can be wrong.
        if is_correctable || !found.corrected.contains(seq) {
            assert_eq!(Some(record), written.records.get(seq).map(|it| &it.record), "never written");
        }
    }
    for (seq, placed) in &written.records {
        // The salvage can take valid records for the contents of a payload: after removed bytes, and after a
        // corrupt length that leads exactly to a later frame or to the end of the file.
        let is_hidden = written.has_moved_bytes
            || found.skipped.iter().any(|(file, range)| {
                *file == placed.file && range.start < placed.frame.start && placed.frame.start < range.end
            });
        if is_correctable || (!is_hidden && written.is_intact(placed)) {
            assert!(found.records.contains_key(seq), "record {seq} was not salvaged: {problems:?}");
        }
    }
    let missed = written
        .records
        .iter()
        .filter(|(seq, placed)| !found.records.contains_key(seq) && written.survives(placed));
    assert!(
        missed.count() as u64 <= found.left_out,
        "valid records are missing without a report: {problems:?}"
    );
    if is_correctable {
        assert_eq!(u32::try_from(problems.len()).ok(), flipped, "{problems:?}");
        assert!(problems.iter().all(|problem| problem.lost.is_empty()), "{problems:?}");
    }
}
