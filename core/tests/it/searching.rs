//! Reading from a number or a time, and the batches that readers get.

use bytes::Bytes;
use strandline_core::storage::{Batch, EventDraft, ScanOptions, ScanStep, StartPoint, Verdict};
use strandline_core::{Config, EventFraming, Framing, RecordFraming, Scan, Seq};

use crate::disk::{Disk, at, drain, open, small};

const EVENTS: i64 = 400;

/// Writes events of 3 kB in three segments, each with a mark before it. Event `n` has the time `10 * n`.
fn written() -> Disk {
    let mut disk = Disk::default();
    let config = Config { segment_bytes: 500_000, preallocate_bytes: 0, ..Config::new(1, at(0)) };
    for hundred in 0..EVENTS / 100 {
        // The earlier journal was not closed, so recovery writes a mark too.
        let (mut journal, _) = open::<EventFraming>(&mut disk, config.clone()).unwrap();
        for n in 1..=100 {
            journal.append(at(10 * (100 * hundred + n)), EventDraft::new("t", "s", &[7; 3_000])).unwrap();
            drain(&mut journal, &mut disk);
        }
    }
    disk
}

/// Returns the batches of a scan from the place that a search finds, and the number of reads of the search.
fn search(disk: &Disk, from: u64, since: Option<i64>) -> (Vec<Batch<EventFraming>>, usize) {
    let read = |request: strandline_core::ReadRequest| {
        Ok(Bytes::copy_from_slice(disk.slice(request.segment, request.offset, request.len)))
    };
    let (mut batches, mut reads) = (Vec::new(), 0);
    let start = StartPoint::find::<EventFraming>(&disk.listing(), Seq::new(from), since.map(at), |request| {
        reads += 1;
        read(request)
    });
    assert_eq!(start.from().get(), from.max(1));
    let mut step = Scan::start_at(disk.listing(), ScanOptions::default(), start);
    loop {
        let batch;
        (step, batch) = match step {
            ScanStep::Read(request, scan) => scan.resume_with_records(read(request)),
            ScanStep::Done(_, report) => {
                assert_eq!(report.verdict, Verdict::Sound);
                return (batches, reads);
            }
        };
        batches.extend(batch);
    }
}

#[test]
fn a_search_starts_exactly_at_the_first_needed_event_after_few_reads() {
    let disk = written();
    let borders = disk.files.keys().flat_map(|id| [id.0.get(), id.0.get() + 1]);
    for first in borders.chain([50, 99, 100, 101, 199, 299, 400]) {
        for (from, since) in [(first, None), (0, Some(10 * i64::try_from(first).unwrap()))] {
            let (batches, reads) = search(&disk, from, since);
            let numbers = batches.iter().flat_map(|batch| batch.records().map(|event| event.seq.get()));
            assert!(numbers.eq(first..=400), "{from} {since:?}: {:?}", batches[0].first());
            assert!(batches.iter().all(|batch| !batch.is_empty()) && reads < 120, "{reads} reads");
        }
    }
}

#[test]
fn a_search_skips_events_that_are_longer_than_its_reads() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<EventFraming>(&mut disk, Config { preallocate_bytes: 0, ..Config::new(1, at(0)) }).unwrap();
    for len in (16_225..16_355).chain([300_000, 40_000]) {
        journal.append(at(1), EventDraft::new("t", "s", &vec![7; len])).unwrap();
        drain(&mut journal, &mut disk);
    }
    for first in 1..=132 {
        let batches = search(&disk, first, None).0;
        assert!(
            batches[0].first().get() == first && batches.iter().all(|batch| !batch.is_empty()),
            "{first}"
        );
    }
}

#[test]
fn a_batch_gives_its_frames_one_by_one() {
    let whole = search(&written(), 397, None).0.remove(0);
    assert!(whole.clone().into_bytes().len() > 4 * 3_000);
    let mut batch = whole.since(Seq::new(398));
    assert_eq!(batch.records().size_hint(), (3, Some(3)));
    for seq in 398..=400 {
        assert!(!batch.is_empty());
        assert_eq!(EventFraming::decode(&batch.pop_frame().unwrap()).unwrap().seq.get(), seq);
    }
    assert!(batch.is_empty() && batch.pop_frame().is_none());
}

#[test]
fn opaque_records_and_their_marks_have_no_time() {
    assert_eq!(RecordFraming::time(b"", at(7)), at(7));
    assert_eq!(RecordFraming::latest_before(&[1; RecordFraming::MARK_LEN]), None);
}

#[test]
fn a_scan_of_the_tail_notices_a_misplaced_last_mark() {
    let verdict = |disk: &Disk| {
        let mut step = Scan::<EventFraming>::start(
            disk.listing(),
            ScanOptions { verify: strandline_core::base::Verify::Tail, ..ScanOptions::default() },
        );
        loop {
            step = match step {
                ScanStep::Read(request, scan) => {
                    scan.resume(Ok(disk.slice(request.segment, request.offset, request.len)))
                }
                ScanStep::Done(_, report) => return report.verdict,
            }
        }
    };
    let mut disk = written();
    assert_eq!(verdict(&disk), Verdict::Sound);
    disk.files.first_entry().unwrap().get_mut().extend_from_within(..EventFraming::MARK_LEN);
    assert!(matches!(verdict(&disk), Verdict::Refused(_)));
}

#[test]
fn a_manifest_decides_which_trims_and_times_of_marks_count() {
    let mut disk = written();
    let (mut journal, _) =
        open::<EventFraming>(&mut disk, Config { preallocate_bytes: 0, ..Config::default() }).unwrap();
    journal.trim_to(Seq::new(50));
    crate::disk::close(journal, &mut disk);
    let newest = disk.files.keys().last().copied();
    // The trim, the undone trim, the oldest segment, the understated time, whether the newest segment exists,
    // and the first event.
    for (trimmed, undone, oldest, understated, has_newest, first) in [
        (1, 49, 1, 300, true, 50),
        (1, 50, 1, 300, true, 1),
        (1, 50, 1, 299, true, 30),
        (70, 0, 1, 300, true, 70),
        (70, 0, 1, 300, false, 50),
        (70, 0, 2, 300, true, 1),
    ] {
        let mut manifest = strandline_core::storage::manifest::Manifest::default();
        [manifest.trimmed, manifest.undone, manifest.oldest] = [trimmed, undone, oldest].map(Seq::new);
        (manifest.understated, manifest.newest) = (Some(at(understated)), newest.filter(|_| has_newest));
        let read = |request: strandline_core::ReadRequest| {
            Ok(Bytes::copy_from_slice(disk.slice(request.segment, request.offset, request.len)))
        };
        let start = StartPoint::find_with::<EventFraming>(
            Some(&manifest),
            &disk.listing(),
            (Seq::ZERO, Some(at(300))),
            read,
        );
        assert_eq!(start.from().get(), if first == 30 { 1 } else { first });
        let mut step = Scan::<EventFraming>::start_at(disk.listing(), ScanOptions::default(), start);
        while let ScanStep::Read(request, scan) = step {
            step = scan.resume_with_records(read(request)).0;
        }
        assert!(matches!(step, ScanStep::Done(_, report) if report.first.get() == first), "{manifest:?}");
    }
}

#[test]
fn a_search_ignores_a_mark_with_another_salt_offset_or_checksum() {
    for (salt, offset, checksum) in [(1, 0, 0), (0, 1, 0), (0, 0, 1)] {
        let (mut disk, mut bytes) = (written(), [0; EventFraming::MARK_LEN]);
        let mut mark = EventFraming::parse_mark(disk.last_file()).unwrap();
        (mark.first, mark.salt, mark.offset) =
            (Seq::new(9), mark.salt ^ salt, disk.last_file().len() as u64 + offset);
        EventFraming::encode_mark(&mark, at(0), &mut bytes);
        bytes[30] ^= checksum;
        disk.last_file().extend(bytes);
        let start = StartPoint::find::<EventFraming>(&disk.listing(), Seq::ZERO, None, |request| {
            Ok(Bytes::copy_from_slice(disk.slice(request.segment, request.offset, request.len)))
        });
        assert_eq!(start.from(), Seq::new(1));
    }
}

#[test]
fn the_time_at_which_a_journal_was_created_is_not_that_of_an_event() {
    let mut disk = Disk::default();
    open::<EventFraming>(&mut disk, small(2)).unwrap();
    assert_eq!(crate::disk::scan_all::<EventFraming>(&disk).1.latest, None);
}
