//! Scans of sound files, of unfinished segments, and of files that end too early.
//!
//! A mark is a frame that states which records were durable when it was written.

use bytes::Bytes;
use strandline_core::base::{RecoveryPolicy, Verify};
use strandline_core::storage::side::{IndexedPrefix, StoredIndex};
use strandline_core::storage::{Ahead, Mark, Proof, Refusal, ScanOptions, ScanStep, StartPoint, Verdict};
use strandline_core::verdict::Diagnosis;
use strandline_core::{
    Config, Cursor, CursorStep, EventFraming, Framing, ReadError, ReadRequest, ReadUpTo, RecordFraming, Scan,
    SegmentId, Seq, View,
};

use crate::disk::{Disk, at, drain, open, read_from, scan, scan_all, small};
use crate::store::{Store, indexed};

pub(crate) fn write_and_kill(config: &Config, lens: &[usize]) -> Disk {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config.clone()).unwrap();
    for len in lens {
        journal.append(at(1), &vec![7; *len]).unwrap();
        drain(&mut journal, &mut disk);
    }
    disk
}

#[test]
fn records_and_marks_are_counted() {
    let disk = write_and_kill(&small(2), &[10, 20, 30]);
    let (_, report) = scan_all::<RecordFraming>(&disk);
    assert_eq!((report.records(), report.unproven(), report.segments[0].marks), (3, 1, 3));
    let (_, report) = scan_all::<RecordFraming>(&write_and_kill(&small(1), &[10, 20, 30]));
    assert_eq!((report.records(), report.unproven(), report.segments[0].marks), (3, 3, 0));
}

#[test]
fn the_next_segment_proves_that_a_segment_is_durable() {
    for version in [1, 2] {
        let mut disk = write_and_kill(&Config { segment_bytes: 150, ..small(version) }, &[40; 7]);
        let (view, report) = scan_all::<RecordFraming>(&disk);
        let (last, sealed) = report.segments.split_last().unwrap();
        assert!(sealed.len() > 1 && sealed.iter().all(|segment| segment.proof == Proof::Successor));
        assert_ne!(last.proof, Proof::Successor);
        let proven = view.segments().take(sealed.len()).all(|s| s.durable_bytes() == s.bytes());
        assert!(proven, "all bytes before the last segment are durable");

        // Corrupt the last record of the first segment, where the scan then stops. The next segment still
        // proves that the records before it are durable.
        let first = disk.files.first_entry().unwrap().into_mut();
        let len = first.len();
        first[len - 5] ^= 1;
        let (view, report) = scan_all::<RecordFraming>(&disk);
        assert!(matches!(
            report.verdict,
            Verdict::Refused(Refusal::Corrupt { diagnosis: Diagnosis::SealedSegment, .. })
        ));
        assert_eq!((report.segments.len(), &report.segments[0].proof), (1, &Proof::Successor));
        assert_eq!(report.proven_end, report.end);
        assert!(view.segments().all(|segment| segment.durable_bytes() == segment.bytes()));
    }
}

#[test]
fn a_file_that_shrinks_before_it_is_read_is_not_a_torn_write() {
    let mut disk = write_and_kill(&small(2), &[100_000; 6]);
    let listing = disk.listing();
    let segment = SegmentId(Seq::ZERO);
    for (len, whole) in [(400_000usize, 2), (100, 0), (262_143, 0)] {
        disk.last_file().truncate(600_000);
        let mut shorter = Disk { files: disk.files.clone(), ..Disk::default() };
        shorter.last_file().truncate(len);
        let (_, report) = scan::<RecordFraming>(&shorter, listing.clone(), ScanOptions::default());
        assert_eq!(report.verdict, Verdict::Refused(Refusal::Shrank { segment, len: len as u64 }));
        assert_eq!(report.end, Seq::new(whole), "the scan keeps the valid records before the failed read");
    }
}

/// Scans a preallocated file in which `step` more bytes appear before each read.
fn scan_beside_writer(complete: &Disk, step: usize) -> (Verdict, Seq) {
    let options = ScanOptions { has_writer: true, ..ScanOptions::default() };
    let mut next = Scan::<RecordFraming>::start(complete.listing(), options);
    for reads in 1..1_000 {
        match next {
            ScanStep::Done(_, report) => return (report.verdict, report.end),
            ScanStep::Read(ReadRequest { segment, offset, len }, scan) => {
                let mut now = Disk { files: complete.files.clone(), ..Disk::default() };
                now.last_file().get_mut(reads * step..).unwrap_or_default().fill(0);
                next = scan.resume(Ok(now.slice(segment, offset, len)));
            }
        }
    }
    panic!("the scan does not end");
}

#[test]
fn commits_between_two_reads_of_a_scan_are_not_corruption() {
    let mut disk = write_and_kill(&small(2), &[10; 100]);
    let middle = disk.last_file().len() / 2;
    disk.last_file().resize(20_000, 0);
    for step in 300..400 {
        let (verdict, end) = scan_beside_writer(&disk, step);
        assert!(!matches!(verdict, Verdict::Refused(_)), "{step}: {verdict:?}");
        assert!(end >= Seq::new(98), "{step}: the scan has ended at {end}");
    }

    disk.last_file()[middle] ^= 1;
    let (_, at_rest) = scan_all::<RecordFraming>(&disk);
    assert!(matches!(at_rest.verdict, Verdict::Refused(Refusal::Corrupt { .. })));
    for step in 300..400 {
        assert_eq!(scan_beside_writer(&disk, step), (at_rest.verdict.clone(), at_rest.end), "{step}");
    }
}

#[test]
fn a_writer_can_seal_the_last_file_during_a_scan() {
    let sealed = write_and_kill(&small(2), &[100_000; 6]);
    let mut preallocated = Disk { files: sealed.files.clone(), ..Disk::default() };
    let records_end = preallocated.last_file().len();
    preallocated.last_file().resize(records_end + 1_000_000, 0);
    let options = ScanOptions { has_writer: true, ..ScanOptions::default() };
    // Seal the file after each possible number of reads, which removes the zeros at its end. In the last
    // rounds, the scan ends before the file is sealed.
    for reads in 0..12 {
        let mut step = Scan::<RecordFraming>::start(preallocated.listing(), options);
        let mut done = 0;
        let (view, report) = loop {
            match step {
                ScanStep::Done(view, report) => break (view, report),
                ScanStep::Read(ReadRequest { segment, offset, len }, scan) => {
                    let disk = if done < reads { &preallocated } else { &sealed };
                    step = scan.resume(Ok(disk.slice(segment, offset, len)));
                    done += 1;
                }
            }
        };
        assert_eq!((&report.verdict, report.end), (&Verdict::Sound, Seq::new(6)), "after {reads} reads");
        assert_eq!(view.written_end(), Seq::new(6));
    }

    // A writer never truncates a file in the middle of a record.
    let mut torn = Disk { files: sealed.files.clone(), ..Disk::default() };
    torn.last_file().truncate(records_end - 50_000);
    let (_, report) = scan::<RecordFraming>(&torn, preallocated.listing(), options);
    assert!(matches!(report.verdict, Verdict::TornTail(_)), "{:?}", report.verdict);
    assert_eq!(report.end, Seq::new(5));
}

/// Returns the verdict on a segment that contains only a header and this mark. The name and the header of the
/// segment contain the number `named`.
fn head<F: Framing>(named: u64, mark: Mark) -> Verdict {
    let mut head = bytes::BytesMut::new();
    F::encode_header(2, Seq::new(named), &mut head);
    let mut bytes = vec![0; F::MARK_LEN];
    F::encode_mark(&mark, at(1), &mut bytes);
    let file = [&head[..], &bytes].concat();
    let disk = Disk { files: [(SegmentId(Seq::new(named)), file)].into(), ..Disk::default() };
    scan_all::<F>(&disk).1.verdict
}

#[test]
fn every_field_of_a_first_mark_must_match_its_segment() {
    let segment = SegmentId(Seq::new(7));
    let damaged = |offset| {
        let (expected, row, proof) = (segment.0, Diagnosis::CorruptHeader, None);
        Verdict::Refused(Refusal::Corrupt { segment, offset, expected, diagnosis: row, proof })
    };
    let fits = Mark { durable_end: Seq::new(7), salt: 3, offset: 16, first: Seq::new(5) };
    assert_eq!(head::<RecordFraming>(7, fits), Verdict::Sound);
    assert_eq!(head::<RecordFraming>(7, Mark { durable_end: Seq::new(8), ..fits }), damaged(16));
    assert_eq!(head::<RecordFraming>(7, Mark { durable_end: Seq::new(6), ..fits }), damaged(16));
    assert_eq!(head::<RecordFraming>(7, Mark { offset: 17, ..fits }), damaged(16));
    assert_eq!(head::<RecordFraming>(7, Mark { first: Seq::new(8), ..fits }), damaged(16));

    let fits = Mark { offset: 0, ..fits };
    let renamed = Verdict::Refused(Refusal::HeaderMismatch { segment, offset: 0 });
    assert_eq!(head::<EventFraming>(7, fits), Verdict::Sound);
    assert_eq!(
        head::<EventFraming>(7, Mark { durable_end: Seq::new(8), ..fits }),
        renamed,
        "an event segment has no header, so its first mark states its number"
    );
    assert_eq!(head::<EventFraming>(7, Mark { offset: 17, ..fits }), damaged(0));
    assert_eq!(head::<EventFraming>(7, Mark { first: Seq::new(8), ..fits }), damaged(0));
}

#[test]
fn zeros_at_the_end_of_an_unfinished_segment_do_not_count_as_torn_bytes() {
    let mut disk = write_and_kill(&Config { segment_bytes: 150, ..small(2) }, &[40, 40]);
    let last = *disk.files.last_key_value().unwrap().0;
    let head = disk.last_file()[..40].to_vec();
    // Each pair contains the length of the file, and this length without the zeros at the end. The bytes at 4
    // (version), 8 (sequence number), 16 (mark) and 36 (offset in the mark) are not zero.
    for (held, content) in [(0, 0), (5, 5), (8, 5), (9, 9), (16, 9), (17, 17), (40, 37)] {
        *disk.last_file() = head[..held].to_vec();
        let (_, report) = scan_all::<RecordFraming>(&disk);
        let Verdict::TornTail(tail) = report.verdict else { panic!("{held}: {:?}", report.verdict) };
        assert_eq!(
            (tail.diagnosis, tail.segment, tail.offset, tail.bytes),
            (Diagnosis::UnfinishedCreate, last, 0, content),
            "{held}"
        );
    }
}

/// Options for a scan of the tail: it verifies the newest segment completely, but only the beginning and the
/// last record of older ones.
const TAIL: ScanOptions = ScanOptions {
    policy: RecoveryPolicy::Standard,
    verify: Verify::Tail,
    block_bytes: 512,
    index_events: None,
    has_writer: false,
};

/// Returns the sequence numbers that a reader finds, starting with `from`.
fn seqs(disk: &Disk, view: &View<RecordFraming>, from: Seq) -> Vec<u64> {
    read_from(disk, view, from, ReadUpTo::Written, |record| record.seq.get())
}

#[test]
fn a_scan_of_the_tail_finds_the_same_records_as_a_full_scan() {
    for version in [1, 2] {
        let disk = write_and_kill(&Config { segment_bytes: 700_000, ..small(version) }, &[60_000; 50]);
        let (whole, expected) = scan_all::<RecordFraming>(&disk);
        let (view, report) = scan::<RecordFraming>(&disk, disk.listing(), TAIL);
        assert!(report.segments.len() > 3);
        assert_eq!(
            (&report.verdict, report.first, report.end),
            (&Verdict::Sound, expected.first, expected.end)
        );
        assert_eq!(report.proven_end, expected.proven_end);
        for (found, expected) in report.segments.iter().zip(&expected.segments) {
            assert_eq!((found.first, found.end, found.bytes), (expected.first, expected.end, expected.bytes));
        }
        for from in [0, 1, 13, 49] {
            assert_eq!(seqs(&disk, &view, Seq::new(from)), seqs(&disk, &whole, Seq::new(from)), "{from}");
        }
    }
}

#[test]
fn a_scan_of_the_tail_checks_the_end_of_every_segment() {
    let sound = write_and_kill(&Config { segment_bytes: 700_000, ..small(2) }, &[60_000; 50]);
    let verdict = |options, change: fn(&mut Vec<u8>)| {
        let mut disk = Disk { files: sound.files.clone(), ..Disk::default() };
        change(disk.files.first_entry().unwrap().into_mut());
        scan::<RecordFraming>(&disk, disk.listing(), options).1.verdict
    };
    let changes: [fn(&mut Vec<u8>); 4] = [
        |file| file.truncate(file.len() - 70_000),
        |file| {
            let len = file.len();
            file[len - 100] ^= 1;
        },
        |file| file.extend([0; 600]),
        |file| file[4] = 9,
    ];
    for change in changes {
        assert_eq!(verdict(TAIL, change), verdict(ScanOptions::default(), change));
    }
    let mut without_second = Disk { files: sound.files.clone(), ..Disk::default() };
    let second = *without_second.files.keys().nth(1).unwrap();
    without_second.files.remove(&second);
    let (_, report) = scan::<RecordFraming>(&without_second, without_second.listing(), TAIL);
    assert!(
        matches!(report.verdict, Verdict::Refused(Refusal::MissingRecords { .. })),
        "{:?}",
        report.verdict
    );
    // A scan of the tail does not read the middle of a segment, so it misses this flipped bit.
    let in_the_middle: fn(&mut Vec<u8>) = |file| file[300_000] ^= 1;
    assert_eq!(verdict(TAIL, in_the_middle), Verdict::Sound);
    assert!(matches!(verdict(ScanOptions::default(), in_the_middle), Verdict::Refused(_)));
}

#[test]
fn a_reader_finds_every_changed_record_that_a_scan_of_the_tail_misses() {
    let sound = write_and_kill(&Config { segment_bytes: 700_000, ..small(2) }, &[60_000; 50]);
    let segment = *sound.files.keys().nth(1).unwrap();
    let mut missed = 0;
    for at in (40..sound.files[&segment].len()).step_by(9_973) {
        let mut disk = Disk { files: sound.files.clone(), ..Disk::default() };
        disk.files.get_mut(&segment).unwrap()[at] ^= 1;
        let (view, report) = scan::<RecordFraming>(&disk, disk.listing(), TAIL);
        let (whole, expected) = scan_all::<RecordFraming>(&disk);
        assert!(matches!(expected.verdict, Verdict::Refused(_)), "{at}");
        if report.verdict != Verdict::Sound {
            assert_eq!(report.verdict, expected.verdict, "{at}");
            continue;
        }
        missed += 1;
        let mut cursor = Cursor::<RecordFraming>::new(Seq::ZERO, ReadUpTo::Written);
        let error = loop {
            match cursor.poll(&view) {
                CursorStep::Records(_) => {}
                CursorStep::Read(read) => {
                    let bytes = Bytes::copy_from_slice(disk.slice(read.segment, read.offset, read.len));
                    if let Err(error) = cursor.handle_read(Ok(bytes)) {
                        break error;
                    }
                }
                step => panic!("{at}: the reader misses the change: {step:?}"),
            }
        };
        assert!(matches!(error, ReadError::Corrupt { .. }), "{at}: {error}");
        assert_eq!(cursor.next_seq(), whole.written_end(), "{at}: all records before the change are valid");
    }
    assert!(missed > 30, "{missed}");
}

#[test]
fn a_scan_of_the_tail_reads_a_segment_with_a_long_last_record_completely() {
    let disk = write_and_kill(&Config { segment_bytes: 700_000, ..small(2) }, &[300_000; 9]);
    let (_, expected) = scan_all::<RecordFraming>(&disk);
    assert_eq!(scan::<RecordFraming>(&disk, disk.listing(), TAIL).1, expected);
}

#[test]
fn a_start_point_whose_file_has_changed_ends_in_a_verdict() {
    let mut disk = write_and_kill(&Config { segment_bytes: 400, ..small(2) }, &[10; 12]);
    let [at_head, later] = [0, 1].map(|from| {
        StartPoint::find::<RecordFraming>(&disk.listing(), Seq::new(from), None, |read| {
            Ok(Bytes::copy_from_slice(disk.slice(read.segment, read.offset, read.len)))
        })
    });
    let scan_from = |disk: &Disk, start, mut whole_reads: std::ops::Range<u32>| {
        let mut step = Scan::<RecordFraming>::start_at(disk.listing(), ScanOptions::default(), start);
        loop {
            match step {
                ScanStep::Done(_, report) => return report,
                ScanStep::Read(read, scan) => {
                    let len = whole_reads.next().map_or(0, |_| read.len);
                    step = scan.resume(Ok(disk.slice(read.segment, read.offset, len)));
                }
            }
        }
    };
    assert!(matches!(scan_from(&disk, at_head, 0..1).verdict, Verdict::Refused(Refusal::Shrank { .. })));
    disk.files.pop_first();
    assert_eq!(scan_from(&disk, later, 0..99), scan_all::<RecordFraming>(&disk).1);
}

/// Returns a journal of about 6 MB in atomic batches of `count` records with `len` bytes, and its payloads.
fn long_batches(count: usize, len: usize) -> (Disk, Vec<Vec<u8>>) {
    let mut disk = Disk::default();
    let config = Config { segment_bytes: 64 << 20, preallocate_bytes: 0, ..small(3) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    let payloads: Vec<_> = (1..=255).cycle().take(6_000_000 / len).map(|byte| vec![byte; len]).collect();
    for batch in payloads.chunks(count) {
        let drafts: Vec<_> = batch.iter().map(Vec::as_slice).collect();
        journal.append_atomic(at(1), drafts.iter().copied()).unwrap();
        drain(&mut journal, &mut disk);
    }
    (disk, payloads)
}

/// Scans a sound journal. Returns the number of bytes that were read, and the payloads that the scan returned.
fn count_reads(disk: &Disk, checks_ahead: usize) -> (usize, Vec<Vec<u8>>) {
    let mut total = 0;
    let mut read = |request: ReadRequest| {
        assert!(request.len <= ReadRequest::LEN_MAX);
        total += request.len;
        Bytes::copy_from_slice(disk.slice(request.segment, request.offset, request.len))
    };
    let mut step = Scan::<RecordFraming>::start(disk.listing(), ScanOptions::default());
    if let ScanStep::Read(_, scan) = &mut step {
        for mut ahead in scan.ahead().take(checks_ahead).collect::<Vec<_>>() {
            while let Some(request) = ahead.next_read() {
                ahead.handle_read(&read(request));
            }
            scan.add_ahead(ahead);
        }
    }
    let mut payloads = Vec::new();
    while let ScanStep::Read(request, scan) = step {
        let (next, batch) = scan.resume_with_records(Ok(read(request)));
        if let Some(batch) = batch {
            payloads.extend(batch.records().map(|record| record.payload.to_vec()));
        }
        step = next;
    }
    assert!(matches!(step, ScanStep::Done(_, report) if report.verdict == Verdict::Sound));
    (total, payloads)
}

#[test]
fn long_batches_and_long_records_are_read_once() {
    for (count, len) in [(140, 1_000), (300, 1_000), (2_500, 1_000), (1, 140_000), (1, 600_000), (3, 400_000)]
    {
        let (disk, written) = long_batches(count, len);
        let stored: usize = disk.files.values().map(Vec::len).sum();
        let limit = stored + stored / 64;
        let (read, returned) = count_reads(&disk, 0);
        assert!(read <= limit, "{count} of {len}: {read} bytes");
        assert!(returned == written, "{count} of {len}");
        // The scan has requested its first read before the checks.
        let (read, returned) = count_reads(&disk, usize::MAX);
        assert!(read <= limit + ReadRequest::LEN_MAX, "{count} of {len}: {read} bytes with checks");
        assert!(returned.is_empty(), "the checks have verified all records");
    }
}

#[test]
fn a_scan_returns_the_events_before_an_empty_segment_of_version_1() {
    let mut store = Store::with(Config { version: 1, ..indexed() }, "a b");
    store.disk.files.insert(SegmentId(Seq::new(3)), Vec::new());
    let mut step = Scan::<EventFraming>::start(store.disk.listing(), ScanOptions::default());
    let mut returned = Vec::new();
    while let ScanStep::Read(request, scan) = step {
        let (next, batch) = scan.resume_with_records(Ok(store.read(request)));
        returned.extend(batch.iter().flat_map(|batch| batch.records().map(|event| event.seq.get())));
        step = next;
    }
    assert!(matches!(step, ScanStep::Done(_, report) if report.verdict == Verdict::Sound));
    assert_eq!(returned, [1, 2]);
}

#[test]
fn other_valid_events_contradict_an_index_but_corrupt_ones_do_not() {
    let original = Store::new("a b a");
    let index = IndexedPrefix::from(StoredIndex::of(original.view().segments().next().unwrap()).unwrap());
    let mut corrupt = Store::new("a b a");
    corrupt.disk.last_file()[EventFraming::MARK_LEN + 35] ^= 1;

    let contradicts = [original, Store::new("b b a"), corrupt].map(|store| {
        let mut check = Ahead::<EventFraming>::of_index(&index);
        while let Some(request) = check.next_read() {
            check.handle_read(&store.read(request));
        }
        check.contradicts(&index)
    });
    assert_eq!(contradicts, [false, true, false]);
}
