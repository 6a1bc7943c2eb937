//! What scans and searches may skip, and how much they read and copy.

use bytes::Bytes;
use strandline_core::base::{IoFailure, Verify};
use strandline_core::directory::tail::{Files, Follow, FollowStep};
use strandline_core::storage::manifest::Manifest;
use strandline_core::storage::side::StoredIndex;
use strandline_core::storage::{EventDraft, ScanOptions, ScanStep, StartPoint, Verdict};
use strandline_core::{
    Config, EventFraming, Framing, Listing, ReadRequest, ReadUpTo, RecordFraming, Report, Scan, Seq,
};

use crate::disk::{Disk, at, close, drain, open, scan_all, small};

use crate::scanning::write_and_kill;

/// Reads a disk, and counts the reads and their bytes.
struct Meter<'a> {
    disk: &'a Disk,
    reads: usize,
    bytes: usize,
}

impl<'a> Meter<'a> {
    const fn new(disk: &'a Disk) -> Self {
        Self { disk, reads: 0, bytes: 0 }
    }

    fn scan<F: Framing>(&mut self, options: ScanOptions, prepare: impl FnOnce(&mut Scan<F>)) -> Report {
        let mut step = Scan::start(self.disk.listing(), options);
        if let ScanStep::Read(_, scan) = &mut step {
            prepare(scan);
        }
        self.finish(step)
    }

    fn finish<F: Framing>(&mut self, mut step: ScanStep<F>) -> Report {
        loop {
            match step {
                ScanStep::Done(_, report) => return *report,
                ScanStep::Read(_, scan) => {
                    let bytes = self.read(scan.request()).unwrap();
                    step = scan.resume(Ok(&bytes));
                }
            }
        }
    }

    /// Searches a record, and returns the first record of a scan from the found place.
    fn search(&mut self, from: u64) -> u64 {
        let listing = self.disk.listing();
        let start = StartPoint::find::<RecordFraming>(&listing, Seq::new(from), None, |read| self.read(read));
        let step = Scan::<RecordFraming>::start_at(listing, ScanOptions::default(), start);
        self.finish(step).first.get()
    }
}

impl Files for Meter<'_> {
    fn list(&mut self) -> Option<Listing> {
        Some(self.disk.listing())
    }

    fn manifest(&mut self) -> Option<Manifest> {
        None
    }

    fn read(&mut self, request: ReadRequest) -> Result<Bytes, IoFailure> {
        let bytes = self.disk.slice(request.segment, request.offset, request.len);
        self.reads += 1;
        self.bytes += bytes.len();
        assert!(self.reads < 1_000, "the reads do not end");
        Ok(Bytes::copy_from_slice(bytes))
    }
}

#[test]
fn a_scan_reads_only_the_ends_of_an_unneeded_segment() {
    let disk = write_and_kill(&Config { segment_bytes: 100_000, ..small(2) }, &[1_000; 100]);
    let first = *disk.files.keys().next().unwrap();
    let mut meter = Meter::new(&disk);
    let report = meter.scan::<RecordFraming>(ScanOptions::default(), |scan| {
        assert!(!scan.is_unneeded(first));
        scan.skip(first);
        assert!(scan.is_unneeded(first));
    });
    assert_eq!((report.verdict, report.end), (Verdict::Sound, Seq::new(100)));
    assert!(meter.bytes < 20_000, "{} bytes", meter.bytes);
}

#[test]
fn a_short_unneeded_segment_with_a_corrupt_end_is_refused() {
    let mut disk = write_and_kill(&Config { segment_bytes: 400, ..small(2) }, &[40; 7]);
    let (&first, file) = disk.files.iter_mut().next().unwrap();
    *file.last_mut().unwrap() ^= 1;
    let report = Meter::new(&disk).scan::<RecordFraming>(ScanOptions::default(), |scan| scan.skip(first));
    assert!(matches!(report.verdict, Verdict::Refused(_)));
    assert_eq!(report, *scan_all::<RecordFraming>(&disk).1);
}

/// Returns a closed journal with 40 kB of events in one commit, and the index from before it was closed.
fn indexed_events(salt_seed: u64) -> (Disk, StoredIndex) {
    let mut disk = Disk::default();
    let config = Config { index_events: true, salt_seed, ..small(2) };
    let (mut journal, _) = open::<EventFraming>(&mut disk, config).unwrap();
    for _ in 0..40 {
        journal.append(at(1), EventDraft::new("t", "s", &[7; 1_000])).unwrap();
    }
    drain(&mut journal, &mut disk);
    let index = StoredIndex::of(journal.view().segments().next().unwrap()).unwrap();
    close(journal, &mut disk);
    (disk, index)
}

/// Returns the verdict of a scan with a stored index, and the number of bytes that it has read.
fn scan_with_index(disk: &Disk, verify: Verify, index: StoredIndex) -> (Verdict, usize) {
    let options = ScanOptions { verify, index_events: Some(3), ..ScanOptions::default() };
    let mut meter = Meter::new(disk);
    let report = meter.scan::<EventFraming>(options, |scan| scan.add_stored(index));
    (report.verdict, meter.bytes)
}

#[test]
fn a_quick_scan_skips_the_indexed_events_of_the_last_segment() {
    let (disk, index) = indexed_events(1);
    let (verdict, bytes) = scan_with_index(&disk, Verify::Quick, index);
    assert_eq!(verdict, Verdict::Sound);
    assert!(bytes < 8_000, "{bytes} bytes");
}

#[test]
fn a_scan_of_the_tail_verifies_the_last_segment_despite_its_index() {
    let (mut disk, index) = indexed_events(1);
    disk.last_file()[20_000] ^= 1;
    let (verdict, _) = scan_with_index(&disk, Verify::Tail, index);
    assert!(matches!(verdict, Verdict::Refused(_)), "{verdict:?}");
}

#[test]
fn a_quick_scan_finds_a_torn_write_among_indexed_events_without_a_proof() {
    let (mut disk, index) = indexed_events(1);
    let file = disk.last_file();
    file.truncate(file.len() - EventFraming::MARK_LEN);
    file[10_240..10_752].fill(0);
    let (verdict, _) = scan_with_index(&disk, Verify::Quick, index);
    assert!(matches!(verdict, Verdict::TornTail(_)), "{verdict:?}");
}

#[test]
fn the_index_of_a_sealed_segment_counts_only_with_the_same_salt() {
    let (mut disk, own) = indexed_events(1);
    let (_, other) = indexed_events(2);
    let config = Config { segment_bytes: 10_000, ..small(2) };
    let (mut journal, _) = open::<EventFraming>(&mut disk, config).unwrap();
    journal.append(at(1), EventDraft::new("t", "s", b"")).unwrap();
    close(journal, &mut disk);
    disk.files.first_entry().unwrap().get_mut()[20_000] ^= 1;
    assert_eq!(scan_with_index(&disk, Verify::Tail, own).0, Verdict::Sound);
    assert!(matches!(scan_with_index(&disk, Verify::Tail, other).0, Verdict::Refused(_)));
}

#[test]
fn an_idle_writer_causes_no_further_reads() {
    let mut disk = write_and_kill(&small(2), &[10; 3]);
    disk.last_file().resize(20_000, 0);
    let bytes_read = |has_writer| {
        let mut meter = Meter::new(&disk);
        meter.scan::<RecordFraming>(ScanOptions { has_writer, ..ScanOptions::default() }, |_| {});
        meter.bytes
    };
    assert_eq!(bytes_read(true), bytes_read(false));
}

#[test]
fn a_short_record_at_the_border_of_two_reads_is_returned_without_a_copy() {
    let long = ReadRequest::LEN_MAX - 1_000;
    for lens in [&[long, 2_000][..], &[long, 2_000, 10]] {
        let disk = write_and_kill(&small(2), lens);
        let mut step = Scan::<RecordFraming>::start(disk.listing(), ScanOptions::default());
        while let ScanStep::Read(request, scan) = step {
            let buffer = Meter::new(&disk).read(request).unwrap();
            let (next, batch) = scan.resume_with_records(Ok(buffer.clone()));
            let frames = batch.unwrap().into_bytes();
            assert!(buffer.as_ptr_range().contains(&frames.as_ptr()), "{lens:?}");
            step = next;
        }
    }
}

#[test]
fn a_search_takes_many_marks_from_one_read() {
    let disk = write_and_kill(&small(2), &[10; 100]);
    let mut meter = Meter::new(&disk);
    assert_eq!(meter.search(90), 90);
    assert!(meter.reads < 12, "{} reads", meter.reads);
}

#[test]
fn a_search_finds_a_mark_at_the_border_of_two_reads() {
    // The first read has 16 KiB and begins in the middle of the file, so it ends near the second record.
    for len in (32_500..33_000).step_by(20) {
        let disk = write_and_kill(&small(2), &[len, 10]);
        assert_eq!(Meter::new(&disk).search(1), 1, "{len}");
    }
}

#[test]
fn a_search_continues_after_the_last_bytes_of_an_earlier_read() {
    // The second step of the bisection begins near the end of the 16 KiB that the first one has read.
    for len in 32_580..32_660 {
        let disk = write_and_kill(&small(2), &[len, 10, 30_000, 10]);
        assert_eq!(Meter::new(&disk).search(3), 3, "{len}");
    }
}

#[test]
fn a_follower_starts_near_its_first_record() {
    let disk = write_and_kill(&small(2), &[5_000; 200]);
    let mut meter = Meter::new(&disk);
    let step = Follow::<RecordFraming>::new(Seq::new(198), ReadUpTo::Written, None).poll(&mut meter);
    let Ok(FollowStep::Records(batch)) = step else { panic!("{step:?}") };
    assert_eq!(batch.first(), Seq::new(198));
    assert!(meter.bytes < 500_000, "{} bytes", meter.bytes);
}
