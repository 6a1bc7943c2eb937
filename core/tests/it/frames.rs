//! Scans of segments that are built frame by frame.

use std::marker::PhantomData;

use bytes::{Bytes, BytesMut};
use strandline_core::base::{IoCause, IoFailure, IoOperation, Verify};
use strandline_core::directory::tail::{Files, Follow, FollowStep};
use strandline_core::storage::side::StoredIndex;
use strandline_core::storage::{Links, Mark, ScanOptions, ScanStep, StartPoint, Verdict};
use strandline_core::verdict::Diagnosis;
use strandline_core::{
    EventFraming, Listing, Output, ReadRequest, ReadUpTo, RecordFraming, Report, Scan, SegmentId, Seq,
};

use crate::disk::{Disk, at, drain, open, scan, scan_all, small};
use crate::salvage::Sample;

const READ: usize = ReadRequest::LEN_MAX;

/// A segment whose events have the time 70, although its marks state 60.
struct Segment<F> {
    version: u8,
    first: Seq,
    next: Seq,
    bytes: BytesMut,
    framing: PhantomData<F>,
}

type Opaque = Segment<RecordFraming>;
type Events = Segment<EventFraming>;

impl<F: Sample> Segment<F> {
    fn new(version: u8, first: u64) -> Self {
        let (first, mut bytes) = (Seq::new(first), BytesMut::new());
        F::encode_header(version, first, &mut bytes);
        Self { version, first, next: first, bytes, framing: PhantomData }.mark(|_| {})
    }

    fn mark(mut self, change: fn(&mut Mark)) -> Self {
        let offset = self.bytes.len();
        let mut mark = Mark { durable_end: self.next, salt: 1, offset: offset as u64, first: F::FIRST_SEQ };
        change(&mut mark);
        self.bytes.resize(offset + F::MARK_LEN, 0);
        F::encode_mark_in(F::layout(self.version), &mark, at(60), &mut self.bytes[offset..]);
        self
    }

    fn linked(mut self, links: Links, len: usize) -> Self {
        let (layout, payload) = (F::layout(self.version), vec![7; len]);
        F::encode_linked((layout, links), self.next, at(70), F::draft(&payload), &mut self.bytes);
        self.next = self.next.next();
        self
    }

    fn record(self, len: usize) -> Self {
        self.linked(Links::NONE, len)
    }

    fn batch(self, count: usize, len: usize) -> Self {
        (0..count).fold(self, |segment, index| segment.linked(Links::at(index, count), len))
    }

    /// Changes the last frame.
    fn corrupt(mut self) -> Self {
        *self.bytes.iter_mut().nth_back(5).unwrap() ^= 1;
        self
    }

    fn report(self) -> Box<Report> {
        scan_all::<F>(&disk([self])).1
    }

    fn diagnosis(self) -> Option<Diagnosis> {
        self.report().segments[0].diagnosis
    }
}

fn disk<F>(segments: impl IntoIterator<Item = Segment<F>>) -> Disk {
    let files = segments.into_iter().map(|segment| (SegmentId(segment.first), segment.bytes.into()));
    Disk { files: files.collect(), ..Disk::default() }
}

fn read(disk: &Disk, request: ReadRequest) -> Bytes {
    Bytes::copy_from_slice(disk.slice(request.segment, request.offset, request.len))
}

fn tail() -> ScanOptions {
    ScanOptions { verify: Verify::Tail, ..ScanOptions::default() }
}

fn find<F: Sample>(disk: &Disk, from: u64) -> StartPoint {
    let mut reads = 0..200;
    StartPoint::find::<F>(&disk.listing(), Seq::new(from), None, |request| {
        reads.next().expect("the search takes too many reads");
        Ok(read(disk, request))
    })
}

/// Returns the report, the number of bytes that were read, and the length of the longest buffer of records.
fn finish<F: Sample>(disk: &Disk, mut step: ScanStep<F>) -> (Box<Report>, usize, usize) {
    let (mut bytes, mut longest, mut reads) = (0, 0, 0..20);
    loop {
        let (request, scan) = match step {
            ScanStep::Read(request, scan) => (request, scan),
            ScanStep::Done(_, report) => return (report, bytes, longest),
        };
        reads.next().expect("the scan takes too many reads");
        let batch;
        (step, batch) = scan.resume_with_records(Ok(read(disk, request)));
        bytes += request.len;
        longest = longest.max(batch.map_or(0, |batch| batch.into_bytes().len()));
    }
}

#[test]
fn only_a_mark_with_its_own_salt_and_offset_proves_corruption() {
    let corrupt = || Opaque::new(2, 0).record(9).corrupt().record(9);
    assert_eq!(corrupt().mark(|mark| mark.salt += 1).diagnosis(), Some(Diagnosis::Unproven));
    assert_eq!(corrupt().mark(|mark| mark.offset += 1).diagnosis(), Some(Diagnosis::Unproven));
    let proven = corrupt().mark(|_| {}).report().verdict.to_string();
    assert!(proven.contains("a later mark proves"), "{proven}");
    let Verdict::TornTail(tail) = corrupt().report().verdict else { panic!("a valid record is not a proof") };
    assert_eq!((tail.offset, tail.bytes), (56, 2 * 25));
}

#[test]
fn whole_reads_of_zeros_are_a_torn_write_unless_a_mark_follows() {
    let zeroed = |from: usize| {
        let mut segment = Opaque::new(2, 0).record(2 * READ + 100);
        segment.bytes[from..2 * READ + 100].fill(0);
        segment
    };
    assert_eq!(zeroed(READ + 1).diagnosis(), Some(Diagnosis::TornWrite));
    assert_eq!(zeroed(100).mark(|_| {}).diagnosis(), Some(Diagnosis::ProvenDurable));
}

#[test]
fn a_batch_in_version_2_or_with_a_mark_inside_is_misplaced() {
    assert_eq!(Opaque::new(2, 0).batch(2, 9).diagnosis(), Some(Diagnosis::Misplaced));
    let divided = Opaque::new(3, 0).linked(Links::at(0, 2), 9).mark(|mark| mark.durable_end = Seq::ZERO);
    assert_eq!(divided.diagnosis(), Some(Diagnosis::Misplaced));
}

#[test]
fn a_long_batch_can_end_with_the_file_and_with_the_last_number() {
    let report = Opaque::new(3, u64::MAX - 2).batch(2, READ / 2).report();
    assert_eq!((report.verdict, report.end), (Verdict::Sound, Seq::new(u64::MAX)));
}

#[test]
fn the_memory_for_a_long_batch_does_not_grow_with_the_file() {
    let disk = disk([Opaque::new(3, 0).batch(2, READ / 2).record(READ / 2).record(READ * 3 / 4)]);
    let (report, _, longest) = finish::<RecordFraming>(&disk, Scan::start(disk.listing(), tail()));
    assert!(report.records() == 4 && longest <= 2 * READ, "{longest}");
}

#[test]
fn a_report_has_the_latest_time_and_the_trim_of_the_last_mark() {
    let report = Events::new(2, 1).record(9).mark(|_| {}).mark(|mark| mark.first = Seq::new(2)).report();
    assert_eq!((report.latest, report.first), (Some(at(70)), Seq::new(2)));
}

#[test]
fn a_scan_of_the_tail_refuses_a_sealed_segment_that_ends_inside_a_batch() {
    let disk = disk([Opaque::new(3, 0).record(READ).linked(Links::at(0, 2), 9), Opaque::new(3, 2)]);
    let report = scan::<RecordFraming>(&disk, disk.listing(), tail()).1;
    assert_eq!(report.segments[0].diagnosis, Some(Diagnosis::SealedSegment));
}

#[test]
fn only_segments_that_a_scan_reads_completely_are_checked_ahead() {
    let files = [(0, READ), (1, READ + 1), (2, READ + 2)];
    let disk = Disk {
        files: files.map(|(id, len)| (SegmentId(Seq::new(id)), vec![0; len])).into(),
        ..Disk::default()
    };
    let lengths = |step: ScanStep<RecordFraming>| {
        let ScanStep::Read(_, scan) = step else { panic!("the scan reads nothing") };
        scan.ahead().map(|ahead| ahead.bytes()).collect::<Vec<_>>()
    };
    assert_eq!(lengths(Scan::start(disk.listing(), tail())), [READ as u64, READ as u64 + 2]);
    assert!(lengths(Scan::start_at(disk.listing(), tail(), find::<RecordFraming>(&disk, 1))).is_empty());
}

#[test]
fn a_check_ahead_saves_the_reads_and_notices_a_mark_that_understates_its_own_segment() {
    let disk = disk([Events::new(2, 1).record(READ).mark(|_| {})]);
    let mut step = Scan::<EventFraming>::start(disk.listing(), tail());
    let ScanStep::Read(first, scan) = &mut step else { panic!("the scan reads nothing") };
    let (first, mut ahead) = (first.len, scan.ahead().next().unwrap());
    for _ in 0..2 {
        ahead.handle_read(&read(&disk, ahead.next_read().unwrap()));
    }
    scan.add_ahead(ahead);
    assert_eq!(finish(&disk, step), (scan_all::<EventFraming>(&disk).1, first, 0));
}

/// Scans from a point. Returns the first record and the end.
fn range_from(disk: &Disk, start: StartPoint) -> (u64, u64) {
    let report = finish::<RecordFraming>(disk, Scan::start_at(disk.listing(), tail(), start)).0;
    (report.first.get(), report.end.get())
}

#[test]
fn a_search_finds_each_long_record_before_a_torn_one() {
    let lens = [20_000, 90_000, 20_000, 20_000];
    let mut segment = lens.iter().fold(Opaque::new(2, 0), |segment, len| segment.mark(|_| {}).record(*len));
    segment.bytes.truncate(segment.bytes.len() - 1);
    let disk = disk([segment]);
    for from in 0..3 {
        assert_eq!(range_from(&disk, find::<RecordFraming>(&disk, from)), (from, 3));
    }
}

#[test]
fn a_start_point_skips_earlier_frames_only_in_its_own_segment() {
    let whole =
        disk([Opaque::new(3, 0).mark(|_| {}).corrupt().mark(|_| {}).batch(2, 9).mark(|_| {}).record(9)]);
    assert_eq!(range_from(&whole, find::<RecordFraming>(&whole, 0)), (0, 3));
    let split = disk([Opaque::new(3, 1).batch(2, 9)]);
    assert_eq!(range_from(&split, find::<RecordFraming>(&whole, 2)), (1, 3));
}

#[test]
fn a_scan_of_the_tail_from_the_first_event_equals_one_without_a_start_point() {
    let disk = disk([Events::new(2, 1).record(9).record(READ).record(9), Events::new(2, 4)]);
    let from_point = Scan::<EventFraming>::start_at(disk.listing(), tail(), find::<EventFraming>(&disk, 1));
    assert_eq!(finish(&disk, from_point), finish::<EventFraming>(&disk, Scan::start(disk.listing(), tail())));
}

#[test]
fn a_rollback_in_version_1_keeps_an_empty_segment_with_marks() {
    let disk = &mut disk([Opaque::new(3, 0).record(9), Opaque::new(3, 1)]);
    let (mut journal, _) = open::<RecordFraming>(disk, small(1)).unwrap();
    let mut failure = Some(IoFailure::new(IoOperation::Write, IoCause::NoSpace));
    disk.fault = Some(Box::new(move |_| failure.take()));
    journal.append(at(1), b"a").unwrap();
    assert!(matches!(drain(&mut journal, disk)[..], [Output::RolledBack { .. }]));
    journal.append(at(1), b"b").unwrap();
    drain(&mut journal, disk);
    let report = scan_all::<RecordFraming>(disk).1;
    assert_eq!((report.records(), report.segments[1].version), (2, 3));
}

#[test]
fn a_follower_returns_the_records_that_a_mark_proves() {
    struct Unchanging(Disk);
    impl Files for Unchanging {
        fn list(&mut self) -> Option<Listing> {
            Some(self.0.listing())
        }
        fn manifest(&mut self) -> Option<strandline_core::storage::manifest::Manifest> {
            None
        }
        fn read(&mut self, request: ReadRequest) -> Result<Bytes, IoFailure> {
            Ok(read(&self.0, request))
        }
    }
    let mut files = Unchanging(disk([Opaque::new(2, 0).record(9).mark(|_| {}).record(9)]));
    let step = Follow::<RecordFraming>::new(Seq::ZERO, ReadUpTo::Durable, None).poll(&mut files);
    assert!(matches!(&step, Ok(FollowStep::Records(batch)) if batch.len() == 1), "{step:?}");
}

#[test]
fn the_label_of_a_diagnosis_has_the_words_of_its_name() {
    for diagnosis in [
        Diagnosis::UnfinishedCreate,
        Diagnosis::CorruptHeader,
        Diagnosis::CleanEnd,
        Diagnosis::SealedSegment,
        Diagnosis::ProvenDurable,
        Diagnosis::Misplaced,
        Diagnosis::TornWrite,
        Diagnosis::Unproven,
    ] {
        assert_eq!(diagnosis.label().replace('_', ""), format!("{diagnosis:?}").to_lowercase());
    }
}

#[test]
fn opening_with_version_3_replaces_an_empty_last_segment_of_version_2() {
    let disk = &mut disk([Opaque::new(2, 0).record(9), Opaque::new(2, 1)]);
    open::<RecordFraming>(disk, small(3)).unwrap();
    assert_eq!(scan_all::<RecordFraming>(disk).1.segments[1].version, 3);
}

#[test]
fn a_scan_of_the_tail_ends_if_its_first_read_of_the_end_has_all_frames() {
    let first = || Events::new(2, 1).record(16 * 1_024 - 45);
    let (sound, options) =
        (disk([first(), Events::new(2, 2)]), ScanOptions { index_events: Some(1), ..tail() });
    let view = scan::<EventFraming>(&sound, sound.listing(), options).0;
    let corrupt = disk([first().corrupt(), Events::new(2, 2)]);
    let mut step = Scan::<EventFraming>::start(corrupt.listing(), options);
    let ScanStep::Read(_, scan) = &mut step else { panic!("the scan reads nothing") };
    scan.add_stored(StoredIndex::of(view.segments().next().unwrap()).unwrap());
    assert_eq!(finish(&corrupt, step).0.segments[0].diagnosis, Some(Diagnosis::SealedSegment));
}
