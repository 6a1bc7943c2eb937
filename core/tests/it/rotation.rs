//! Rotation creates the next segment when the current one is full. Before that, the journal seals the full
//! segment: it syncs the file and truncates it to its exact length.
//!
//! A mark is a frame that states which records were durable when it was written.

use bytes::BytesMut;
use strandline_core::base::SyncPolicy;
use strandline_core::storage::{EventDraft, Mark, Verdict};
use strandline_core::{Config, Effect, EventFraming, Framing, RecordFraming, SegmentId, Seq};

use crate::disk::{Disk, at, close, drain, effects_of, open, payloads, scan_all, small};

#[test]
fn a_segment_is_sealed_before_the_next_is_created_under_every_policy() {
    for sync in [SyncPolicy::Always, SyncPolicy::Interval { ms: 1_000_000 }, SyncPolicy::Never] {
        let mut disk = Disk::default();
        let config = Config { sync, segment_bytes: 300, preallocate_bytes: 100, ..small(2) };
        let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
        journal.tick(strandline_core::base::Monotonic::from_millis(1));
        journal.append(at(1), &[1; 100]).unwrap();
        drain(&mut journal, &mut disk);
        let before = disk.log.len();
        journal.append(at(1), &[2; 100]).unwrap();
        drain(&mut journal, &mut disk);
        let mut done = effects_of(&disk, before);
        done.retain(|effect| *effect != "preallocate");
        assert_eq!(done[..5], ["sync", "truncate", "sync", "create", "write"], "{sync:?}");
        let (_, report) = scan_all::<RecordFraming>(&disk);
        assert_eq!(report.segments[0].bytes, report.segments[0].file_bytes);
        assert!(report.proven_end >= Seq::new(1), "the next segment proves that a sealed segment is durable");
    }
}

#[test]
fn a_record_larger_than_a_segment_gets_its_own_segment() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { segment_bytes: 200, ..small(2) }).unwrap();
    for len in [1_000usize, 10, 10, 5_000, 10] {
        journal.append(at(1), &vec![7; len]).unwrap();
        drain(&mut journal, &mut disk);
    }
    let firsts: Vec<u64> = disk.files.keys().map(|id| id.0.get()).collect();
    assert_eq!(firsts, [0, 1, 3, 4]);
    assert_eq!(payloads(&disk).len(), 5);
}

#[test]
fn a_commit_larger_than_a_segment_is_split() {
    let mut disk = Disk::default();
    let config = Config { segment_bytes: 64 << 10, ..small(2) };
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config).unwrap();
    for n in 0..100u64 {
        journal.append(at(1), &[u8::try_from(n).unwrap(); 1_024]).unwrap();
    }
    drain(&mut journal, &mut disk);
    assert!(disk.files.len() >= 2);
    assert!(disk.files.values().all(|file| file.len() <= 64 << 10));
    let read = payloads(&disk);
    assert_eq!(read.len(), 100);
    assert!(read.iter().all(|(seq, payload)| payload == &vec![u8::try_from(*seq).unwrap(); 1_024]));
}

#[test]
fn records_near_the_size_limit_of_a_segment_are_read_once() {
    for limit in 260..330u64 {
        let mut disk = Disk::default();
        let (mut journal, _) =
            open::<RecordFraming>(&mut disk, Config { segment_bytes: limit, ..small(2) }).unwrap();
        for n in 0..40u64 {
            journal.append(at(1), &vec![1; usize::try_from(n * 7 % 50).unwrap()]).unwrap();
            if n % 3 == 0 {
                drain(&mut journal, &mut disk);
            }
        }
        close(journal, &mut disk);
        assert!(disk.files.values().all(|file| file.len() as u64 <= limit + 40), "{limit}");
        let seqs: Vec<u64> = payloads(&disk).into_iter().map(|(seq, _)| seq).collect();
        assert_eq!(seqs, (0..40).collect::<Vec<_>>(), "{limit}");
    }
}

#[test]
fn payloads_around_powers_of_two_are_read_back() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { segment_bytes: 64 << 20, ..small(2) }).unwrap();
    let lens: Vec<usize> = [4_096usize, 65_536, 262_144, 1 << 20, 16 << 20]
        .iter()
        .flat_map(|len| [len - 1, *len, len + 1])
        .chain([0, 1, 262_100, 262_128])
        .filter(|len| *len <= 16 << 20)
        .collect();
    for len in &lens {
        journal.append(at(1), &vec![u8::try_from(len % 251).unwrap(); *len]).unwrap();
        drain(&mut journal, &mut disk);
    }
    let read = payloads(&disk);
    assert_eq!(read.iter().map(|(_, p)| p.len()).collect::<Vec<_>>(), lens);
    assert!(read.iter().all(|(_, p)| p.iter().all(|b| usize::from(*b) == p.len() % 251)));
    let (_, report) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    assert_eq!(report.verdict, Verdict::Sound);
}

#[test]
fn a_new_format_version_starts_a_new_segment() {
    for (old, new) in [(1, 2), (2, 1)] {
        let mut disk = Disk::default();
        let (mut journal, _) = open::<RecordFraming>(&mut disk, small(old)).unwrap();
        journal.append(at(1), b"old").unwrap();
        close(journal, &mut disk);
        let (mut journal, _) =
            open::<RecordFraming>(&mut disk, Config { commit_bytes_max: 1, ..small(new) }).unwrap();
        journal.append(at(1), b"new").unwrap();
        journal.append(at(1), b"newer").unwrap();
        close(journal, &mut disk);
        let (_, report) = scan_all::<RecordFraming>(&disk);
        assert_eq!(report.verdict, Verdict::Sound);
        let versions: Vec<u8> = report.segments.iter().map(|s| s.version).collect();
        assert_eq!(versions, [old, new]);
        assert_eq!(payloads(&disk).len(), 3);
    }
}

#[test]
fn an_empty_segment_is_replaced_by_one_of_the_requested_version() {
    for (old, new) in [(1, 2), (2, 1)] {
        let mut disk = Disk::default();
        let (journal, _) = open::<RecordFraming>(&mut disk, small(old)).unwrap();
        close(journal, &mut disk);
        let (mut journal, _) =
            open::<RecordFraming>(&mut disk, Config { segment_bytes: 150, ..small(new) }).unwrap();
        for _ in 0..3 {
            journal.append(at(1), &[1; 30]).unwrap();
            drain(&mut journal, &mut disk);
        }
        close(journal, &mut disk);
        let (_, report) = scan_all::<RecordFraming>(&disk);
        assert_eq!((report.verdict, report.end), (Verdict::Sound, Seq::new(3)));
        assert!(report.segments.len() > 1 && report.segments.iter().all(|s| s.version == new));
    }
}

/// An earlier version of recovery created an empty version 1 file after a segment with marks. The next scan
/// reported this file as a torn tail, although no crash had happened.
#[test]
fn an_empty_event_segment_is_not_replaced_by_a_file_that_looks_torn() {
    let event = EventDraft::new("t", "s", b"{}");
    let mut disk = Disk::default();
    let (mut journal, _) = open::<EventFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), event).unwrap();
    close(journal, &mut disk);
    let mut head = vec![0; EventFraming::MARK_LEN];
    let mark = Mark { durable_end: Seq::new(2), salt: 9, offset: 0, first: Seq::new(1) };
    EventFraming::encode_mark(&mark, at(1), &mut head);
    disk.files.insert(SegmentId(Seq::new(2)), head);

    let (mut journal, report) = open::<EventFraming>(&mut disk, small(1)).unwrap();
    assert_eq!(report.verdict, Verdict::Sound);
    assert_eq!(scan_all::<EventFraming>(&disk).1.verdict, Verdict::Sound, "a second open is clean");
    journal.append(at(2), event).unwrap();
    close(journal, &mut disk);
    let (_, report) = scan_all::<EventFraming>(&disk);
    assert_eq!((report.verdict, report.end), (Verdict::Sound, Seq::new(3)));
    let versions: Vec<u8> = report.segments.iter().map(|segment| segment.version).collect();
    assert_eq!(versions, [2, 2], "the version changes with the next segment");
}

/// A mark also states where a trimmed journal starts. An earlier version replaced an empty last segment with
/// a segment without marks, and the trimmed records came back.
#[test]
fn an_empty_segment_keeps_the_mark_that_states_the_start_of_the_journal() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(1)).unwrap();
    journal.append(at(1), b"trimmed").unwrap();
    close(journal, &mut disk);
    let mut file = BytesMut::new();
    RecordFraming::encode_header(2, Seq::new(1), &mut file);
    let mut head = [0; RecordFraming::MARK_LEN];
    let mark = Mark { durable_end: Seq::new(1), salt: 9, offset: 16, first: Seq::new(1) };
    RecordFraming::encode_mark(&mark, at(1), &mut head);
    disk.files.insert(SegmentId(Seq::new(1)), [&file[..], &head].concat());

    let (mut journal, report) = open::<RecordFraming>(&mut disk, small(1)).unwrap();
    assert_eq!((report.first, report.end), (Seq::new(1), Seq::new(1)));
    // The trimmed records are still on disk, as after a crash.
    assert_eq!(scan_all::<RecordFraming>(&disk).1.first, Seq::new(1));
    journal.append(at(2), b"kept").unwrap();
    close(journal, &mut disk);
    let (_, report) = scan_all::<RecordFraming>(&disk);
    assert_eq!((report.first, report.end), (Seq::new(1), Seq::new(2)));
}

#[test]
fn opening_and_closing_without_appends_does_not_change_the_files() {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), b"x").unwrap();
    drain(&mut journal, &mut disk);
    drop(journal);
    let (journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    drop(journal);
    let files = disk.files.clone();
    for round in 0..600 {
        let (journal, report) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
        assert_eq!(report.verdict, Verdict::Sound);
        match round % 2 {
            0 => close(journal, &mut disk),
            _ => drop(journal),
        }
        assert_eq!(disk.files, files);
    }
    assert!(!disk.log.iter().any(|effect| matches!(effect, Effect::Remove { .. })));
}

/// A version 1 event file has no header, so it is created empty. The first commit replaces the empty file, so
/// that the first bytes are never torn.
#[test]
fn a_version_1_event_file_is_created_with_its_first_commit() {
    let mut disk = Disk::default();
    let config = Config { preallocate_bytes: 4_096, segment_bytes: 200, ..small(1) };
    let (mut journal, _) = open::<EventFraming>(&mut disk, config).unwrap();
    assert_eq!(disk.last_file().len(), 0, "no zeros precede the first event");
    let draft = EventDraft::new("t", "s", &[b'1'; 100]);
    for _ in 0..3 {
        let before = disk.log.len();
        journal.append(at(1), draft).unwrap();
        drain(&mut journal, &mut disk);
        let mut done = effects_of(&disk, before);
        done.retain(|effect| matches!(*effect, "create" | "write"));
        assert_eq!(done.last(), Some(&"create"), "the event is written with the new file");
        assert!(disk.last_file().starts_with(b"PCPJ"));
    }
    assert_eq!(disk.files.len(), 3);
}

#[test]
fn a_commit_that_fills_its_segment_to_the_last_byte_stays_in_it() {
    // The segment starts with a header, a mark and a record with a payload of 100 bytes. The next commit
    // crosses a page, so it begins and ends with a mark.
    let fills = 8_192 - (16 + 40 + 116) - 40 - 16 - 40;
    for (len, files) in [(fills, 1), (fills + 1, 2)] {
        let mut disk = Disk::default();
        let (mut journal, _) =
            open::<RecordFraming>(&mut disk, Config { segment_bytes: 8_192, ..small(2) }).unwrap();
        for len in [100, len] {
            journal.append(at(1), &vec![7; len]).unwrap();
            drain(&mut journal, &mut disk);
        }
        assert_eq!(disk.files.len(), files, "{len}");
        if files == 1 {
            assert_eq!(disk.last_file().len(), 8_192);
        }
    }
}

#[test]
fn a_segment_without_zeros_at_its_end_is_sealed_by_one_sync() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { segment_bytes: 150, ..small(2) }).unwrap();
    journal.append(at(1), &[7; 40]).unwrap();
    drain(&mut journal, &mut disk);
    let before = disk.log.len();
    journal.append(at(1), &[7; 40]).unwrap();
    drain(&mut journal, &mut disk);
    assert_eq!(effects_of(&disk, before), ["sync", "create", "write", "sync"]);
}
