//! Tests of [`VerifyingReader`]: it starts late, and continues while a writer changes the files.

use std::sync::Arc;

use strandline_core::base::Verify;
use strandline_core::storage::{EventDraft, ScanOptions};
use strandline_core::{Config, EventFraming, JournalName, RecordFraming, SegmentId, Seq, Timestamp};
use strandline_testkit::wait_until;

use crate::maintenance::Target;
use crate::{Directory, EventJournal, Journal, ReadStep, RecordJournal, VerifyingReader};

/// The number of events after which the journal is closed and opened again.
const PART: u64 = 1_250;

/// Times in steps of 10 ms. Every eighth event has an earlier time, and the clock is set back by 6 s
/// whenever the journal is closed.
fn time(n: u64) -> Timestamp {
    let set_back = (n - 1) / PART * 6_000 + if n % 8 == 7 { 300 } else { 0 };
    Timestamp::from_millis(i64::try_from(n * 10).unwrap() - i64::try_from(set_back).unwrap())
}

/// Creates a journal of small segments, which is closed and opened again several times.
fn journal(directory: &Directory) -> Journal<EventFraming> {
    let open = |verify| {
        let config = Config {
            segment_bytes: 64 << 10,
            commit_bytes_max: 2_048,
            preallocate_bytes: 0,
            verify,
            ..Config::default()
        };
        EventJournal::open_with(directory, "event-journal", config).unwrap().0
    };
    let mut journal = open(Verify::All);
    for part in 0..4 {
        let draft = |n| EventDraft::new("t", "s", &[7; 60]).at(time(n));
        journal.append_all((1 + part * PART..=(part + 1) * PART).map(draft)).unwrap();
        journal.close().unwrap();
        drop(journal);
        journal = open(if part % 2 == 0 { Verify::Tail } else { Verify::All });
    }
    journal
}

fn read(directory: &Directory, from: Option<Seq>, since: Option<Timestamp>) -> (Vec<(Seq, Timestamp)>, u64) {
    let target = Target::Journal(JournalName::parse("event-journal").unwrap());
    let disk = Arc::clone(directory.disk());
    let mut reader =
        VerifyingReader::<EventFraming>::start(disk, target, ScanOptions::default(), from, since).unwrap();
    let mut events = Vec::new();
    loop {
        match reader.next_batch() {
            ReadStep::Records(batch) => {
                events.extend(batch.records().map(|event| (event.seq, event.timestamp)));
            }
            ReadStep::Trimmed { .. } => {}
            step => break assert!(matches!(step, ReadStep::Closed)),
        }
    }
    let read = events.len() as u64;
    let inspection = reader.finish().unwrap();
    assert!(inspection.is_sound(), "{:?}", inspection.report.verdict);
    events.retain(|(_, time)| since.is_none_or(|since| *time >= since));
    (events, read)
}

#[test]
fn a_reader_finds_all_events_since_a_time_and_reads_little_more() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let journal = journal(&directory);
    journal.trim_to(Seq::new(700)).unwrap();
    journal.flush().unwrap();
    journal.append(EventDraft::new("t", "s", b"").at(time(5_001))).unwrap();
    wait_until("the trimmed segment is removed", || {
        journal.view().segments().all(|it| it.end() > Seq::new(700))
    });
    let retained = || (700..=5_001).map(|n| (Seq::new(n), time(n)));
    for ms in (0..51_000).step_by(997).chain([i64::MIN, i64::MAX, 50_010, 50_011]) {
        let since = Timestamp::from_millis(ms);
        let (found, read) = read(&directory, None, Some(since));
        let expected: Vec<_> = retained().filter(|(_, time)| *time >= since).collect();
        assert_eq!(found, expected, "since {since}");
        let after = retained().skip_while(|(_, time)| *time < since).count() as u64;
        assert!(read <= after + 200, "{read} events were read, although only {after} follow {since}");
    }
}

#[test]
fn a_reader_starts_at_a_number_without_reading_the_records_before_it() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let _journal = journal(&directory);
    for from in [0, 1, 2, 700, 701, 4_999, 5_000, 5_001, 9_000] {
        let (found, _) = read(&directory, Some(Seq::new(from)), None);
        let expected: Vec<_> = (from.max(1)..=5_000).map(|n| (Seq::new(n), time(n))).collect();
        assert_eq!(found, expected, "from {from}");
    }
}

/// Starts a reader of the journal `a`, at the record `from`.
fn start(directory: &Directory, from: u64) -> VerifyingReader<RecordFraming> {
    let target = Target::Journal(JournalName::parse("a").unwrap());
    let disk = Arc::clone(directory.disk());
    VerifyingReader::start(disk, target, ScanOptions::default(), Some(Seq::new(from)), None).unwrap()
}

/// Returns the numbers of the remaining records.
fn rest(reader: &mut VerifyingReader<RecordFraming>) -> Vec<u64> {
    let mut seqs = Vec::new();
    loop {
        match reader.next_batch() {
            ReadStep::Records(batch) => seqs.extend(batch.records().map(|record| record.seq.get())),
            ReadStep::Trimmed { .. } => {}
            _ => return seqs,
        }
    }
}

fn open(directory: &Directory, segment_bytes: u64) -> RecordJournal {
    let config = Config { segment_bytes, ..Config::default() };
    RecordJournal::open_with(directory, "a", config).unwrap().0
}

#[test]
fn trimmed_records_are_not_returned_even_if_the_newest_mark_follows_a_large_payload() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let journal = open(&directory, 64 << 20);
    for _ in 0..5 {
        journal.append(&vec![7; 5 << 20]).unwrap();
    }
    journal.trim_to(Seq::new(3)).unwrap();
    journal.append(&vec![7; 9 << 20]).unwrap();
    let mut reader = start(&directory, 0);
    assert_eq!(rest(&mut reader), [3, 4, 5]);
    assert!(reader.finish().unwrap().is_sound());
}

#[test]
fn a_reader_starts_after_corruption_that_no_needed_record_follows() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let journal = open(&directory, 64 << 20);
    for n in 0..2_000_u64 {
        journal.append(&n.to_le_bytes().repeat(10)).unwrap();
    }
    drop(journal);
    let path = root.path().join(JournalName::parse("a").unwrap().segment_file(SegmentId(Seq::ZERO)));
    let mut bytes = std::fs::read(&path).unwrap();
    let mut at = 0;
    for n in 500..1_500_u64 {
        let payload = n.to_le_bytes().repeat(10);
        at += bytes[at..].windows(payload.len()).position(|window| window == payload).unwrap();
        bytes[at] ^= 1;
    }
    std::fs::write(&path, &bytes).unwrap();

    let mut reader = start(&directory, 1_500);
    assert_eq!(rest(&mut reader), (1_500..2_000).collect::<Vec<_>>());
    assert!(reader.finish().unwrap().is_sound());
    let mut reader = start(&directory, 1_499);
    assert_eq!(rest(&mut reader), [] as [u64; 0]);
    assert!(!reader.finish().unwrap().is_sound(), "record 1499 is corrupt");
}

#[test]
fn a_reader_returns_all_records_that_existed_at_its_start_while_a_writer_seals_segments() {
    let root = tempfile::tempdir().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let journal = open(&directory, 1 << 20);
    let append = |records| journal.append_all(std::iter::repeat_n([7; 10_000].as_slice(), records)).unwrap();
    append(50);
    let mut reader = start(&directory, 0);
    let ReadStep::Records(batch) = reader.next_batch() else { panic!("there are records") };
    assert!(batch.end() < Seq::new(50));
    append(500);
    assert!(directory.disk().list().unwrap().len() > 4, "the first segment was sealed");
    let seqs = rest(&mut reader);
    assert_eq!(seqs.first(), Some(&batch.end().get()));
    assert!(seqs.len() as u64 >= 50 - batch.end().get());
    assert!(reader.finish().unwrap().is_sound());
}
