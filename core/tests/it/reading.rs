//! Cursors: reading from every position, across segments, and past the end.

use bytes::Bytes;
use strandline_core::base::SyncPolicy;
use strandline_core::storage::EventDraft;
use strandline_core::{Config, Cursor, CursorStep, EventFraming, ReadError, ReadUpTo, RecordFraming, Seq};

use crate::disk::{Disk, at, close, drain, open, read_from, scan_all, small};

#[test]
fn a_cursor_can_start_at_every_sequence_number() {
    let mut disk = Disk::default();
    let config =
        Config { segment_bytes: 2_000, first_seq: Some(Seq::new(80)), tail_bytes_max: 0, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    for n in 80..200u64 {
        journal.append(at(1), &n.to_le_bytes()).unwrap();
        if n % 7 == 0 {
            drain(&mut journal, &mut disk);
        }
    }
    drain(&mut journal, &mut disk);
    for from in 0..=200u64 {
        let read = read_from(&disk, journal.view(), Seq::new(from), ReadUpTo::Durable, |r| r.seq.get());
        assert_eq!(read, (from.max(80)..200).collect::<Vec<_>>(), "from {from}");
    }
}

#[test]
fn a_cursor_past_the_end_reports_the_end() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), b"x").unwrap();
    drain(&mut journal, &mut disk);
    for from in [2, 1_000_001, u64::MAX] {
        let mut cursor = Cursor::<RecordFraming>::new(Seq::new(from), ReadUpTo::Durable);
        assert!(
            matches!(cursor.poll(journal.view()), CursorStep::PastEnd { end } if end == Seq::new(1)),
            "{from}"
        );
    }
    let mut at_the_end = Cursor::<RecordFraming>::new(Seq::new(1), ReadUpTo::Durable);
    assert!(matches!(at_the_end.poll(journal.view()), CursorStep::CaughtUp));
}

#[test]
fn readers_get_only_durable_records_by_default() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { sync: SyncPolicy::Never, ..small(2) }).unwrap();
    journal.append(at(1), b"x").unwrap();
    drain(&mut journal, &mut disk);
    let read = |journal: &_, until| {
        read_from::<RecordFraming, _>(&Disk::default(), journal, Seq::ZERO, until, |r| r.payload.to_vec())
    };
    assert_eq!(read(journal.view(), ReadUpTo::Durable), Vec::<Vec<u8>>::new());
    assert_eq!(read(journal.view(), ReadUpTo::Written), [b"x".to_vec()]);
    journal.request_sync();
    drain(&mut journal, &mut disk);
    assert_eq!(read(journal.view(), ReadUpTo::Durable), [b"x".to_vec()]);
}

#[test]
fn corruption_after_the_scan_is_an_error_with_an_offset() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    for _ in 0..3 {
        journal.append(at(1), b"payload").unwrap();
    }
    close(journal, &mut disk);
    let (view, _) = scan_all::<RecordFraming>(&disk);
    let good = disk.last_file()[56..].to_vec();
    // Reads from `bytes` until the end or an error, and returns how many records were sound.
    let read = |bytes: &[u8]| {
        let (mut cursor, mut records) = (Cursor::<RecordFraming>::new(Seq::ZERO, ReadUpTo::Durable), 0);
        loop {
            match cursor.poll(&view) {
                CursorStep::Read(read) => {
                    let rest = usize::try_from(read.offset - 56).unwrap().min(bytes.len());
                    if let Err(error) = cursor.handle_read(Ok(Bytes::copy_from_slice(&bytes[rest..]))) {
                        return (records, Some(error));
                    }
                }
                CursorStep::Records(batch) => records += batch.len(),
                _ => return (records, None),
            }
        }
    };
    assert_eq!(read(&good), (3, None));
    let mut flipped = good.clone();
    flipped[23 + 15] ^= 1;
    let segment = strandline_core::SegmentId(Seq::ZERO);
    let damaged = ReadError::Corrupt { segment, offset: 79, expected: Seq::new(1) };
    assert_eq!(read(&flipped), (1, Some(damaged)), "the sound record is returned before the error");
    let shrank = ReadError::Shrank { segment, end: 106, expected: Seq::new(2) };
    assert_eq!(read(&good[..50]), (2, Some(shrank)), "a segment that was truncated under a reader");
    let twice = [&good[..23], &good[..23], &good[46..]].concat();
    assert_eq!(read(&twice), (1, Some(damaged)));
}

#[test]
#[should_panic(expected = "no read is outstanding")]
fn a_read_result_without_a_request_panics() {
    let _ = Cursor::<RecordFraming>::new(Seq::ZERO, ReadUpTo::Durable).handle_read(Ok(Bytes::new()));
}

#[test]
fn a_cursor_at_position_0_starts_with_the_first_event() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<EventFraming>(&mut disk, small(2)).unwrap();
    let draft = EventDraft::new("t", "s", b"{}");
    assert_eq!(journal.append(at(1), draft).unwrap().seq, Seq::new(1));
    drain(&mut journal, &mut disk);
    let mut cursor = Cursor::<EventFraming>::new(Seq::ZERO, ReadUpTo::Durable);
    assert!(
        matches!(cursor.poll(journal.view()), CursorStep::Records(batch) if batch.first() == Seq::new(1))
    );
}

#[test]
fn reading_starts_directly_at_a_large_record() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { tail_bytes_max: 0, ..small(2) }).unwrap();
    for records in [1, 3] {
        for _ in 0..records {
            journal.append(at(1), &[7; 70_000]).unwrap();
        }
        drain(&mut journal, &mut disk);
    }
    // Before the second record are the header, the first record and three marks. A mark is a frame that
    // states which records were durable.
    let second = 16 + 40 + 70_016 + 40 + 40;
    for (seq, offset) in [(0, 56), (1, second), (2, second + 70_016), (3, second + 2 * 70_016)] {
        let mut cursor = Cursor::<RecordFraming>::new(Seq::new(seq), ReadUpTo::Durable);
        let CursorStep::Read(read) = cursor.poll(journal.view()) else { panic!("expected a read of {seq}") };
        assert_eq!(read.offset, offset, "record {seq}");
    }
}

#[test]
fn a_cursor_returns_no_record_that_it_has_reported_as_trimmed() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { tail_bytes_max: 0, ..small(2) }).unwrap();
    journal.append(at(1), b"x").unwrap();
    drain(&mut journal, &mut disk);
    let mut cursor = Cursor::new(Seq::ZERO, ReadUpTo::Durable);
    let CursorStep::Read(read) = cursor.poll(journal.view()) else { panic!("no read") };
    cursor.handle_read(Ok(Bytes::copy_from_slice(disk.slice(read.segment, read.offset, read.len)))).unwrap();
    journal.trim_to(Seq::new(1));
    assert!(matches!(cursor.poll_before(journal.view(), Seq::ZERO), CursorStep::Trimmed { .. }));
    assert!(matches!(cursor.poll(journal.view()), CursorStep::CaughtUp));
}
