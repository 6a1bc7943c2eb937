//! Files with corruption or with a torn write, which is a frame that a crash left incomplete. Recovery
//! truncates a torn write. It refuses proven corruption and then changes no file.
//!
//! A mark is a frame that states which records were durable when it was written.

use strandline_core::base::RecoveryPolicy;
use strandline_core::storage::{EventDraft, Mark, RecoveryError, Refusal, ScanOptions, Verdict};
use strandline_core::verdict::Diagnosis;
use strandline_core::{Config, Effect, EventFraming, Framing, RecordFraming, SegmentId, Seq, Timestamp};

use crate::disk::{Disk, at, close, drain, idle, open, payloads, scan, scan_all, small};

fn write_commits(config: &Config, commits: &[usize]) -> Disk {
    let mut disk = Disk::default();
    let (mut journal, _) = open::<RecordFraming>(&mut disk, config.clone()).unwrap();
    let mut n = 0u64;
    for records in commits {
        for _ in 0..*records {
            journal.append(at(1), format!("record {n} {}", "x".repeat(40)).as_bytes()).unwrap();
            n += 1;
        }
        drain(&mut journal, &mut disk);
    }
    disk
}

/// Returns the end, diagnosis and verdict of a scan.
fn diagnose<F: Framing>(disk: &Disk) -> (Seq, Option<Diagnosis>, &'static str) {
    let (_, report) = scan_all::<F>(disk);
    match report.verdict {
        Verdict::Sound => (report.end, None, "sound"),
        Verdict::TornTail(tail) => (report.end, Some(tail.diagnosis), "torn tail"),
        Verdict::Refused(refusal) => (report.end, refusal.diagnosis(), "refused"),
    }
}

#[test]
fn all_commits_before_a_torn_commit_are_kept() {
    for version in [1, 2] {
        let whole = write_commits(&small(version), &[2, 3]);
        let file = whole.files.values().next().unwrap().clone();
        let before = write_commits(&small(version), &[2]).files.values().next().unwrap().len();
        for len in before..file.len() {
            let mut disk = Disk::default();
            disk.files.insert(SegmentId(Seq::ZERO), file[..len].to_vec());
            let (journal, report) = open::<RecordFraming>(&mut disk, small(version)).unwrap();
            drop(journal);
            assert!(report.end >= Seq::new(2) && report.end < Seq::new(5), "{len}");
            if let Verdict::TornTail(tail) = report.verdict {
                assert_eq!((tail.diagnosis, tail.first_lost), (Diagnosis::TornWrite, report.end));
                let (from, to) = (tail.offset, tail.offset + tail.bytes);
                let (from, to) = (usize::try_from(from).unwrap(), usize::try_from(to).unwrap());
                assert!(file[to..len].iter().all(|byte| *byte == 0), "only zeros follow the reported bytes");
                assert_eq!(disk.set_aside[&(tail.segment, tail.offset)][..], file[from..to]);
            }
            let end = report.end;
            let (mut journal, report) = open::<RecordFraming>(&mut disk, small(version)).unwrap();
            assert_eq!((report.verdict, report.end), (Verdict::Sound, end), "the second open is clean");
            assert_eq!(journal.append(at(1), b"next").unwrap().seq, end, "the sequence number is reused");
            close(journal, &mut disk);
            assert_eq!(payloads(&disk).len() as u64, end.get() + 1);
        }
    }
}

#[test]
fn flipped_bits_never_lose_a_proven_record() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<RecordFraming>(&mut disk, Config { segment_bytes: 400, ..small(2) }).unwrap();
    for n in 0..10u64 {
        journal.append(at(1), &n.to_le_bytes()).unwrap();
        drain(&mut journal, &mut disk);
    }
    idle(&mut journal, &mut disk);
    drop(journal);
    let files = disk.files.clone();
    let proven = scan_all::<RecordFraming>(&disk).1.proven_end;
    assert_eq!(proven, Seq::new(10));
    let mut refused = 0;
    for (id, bytes) in &files {
        for bit in 0..bytes.len() * 8 {
            let mut damaged = Disk { files: files.clone(), ..Disk::default() };
            damaged.files.get_mut(id).unwrap()[bit / 8] ^= 1 << (bit % 8);
            let (_, report) = scan_all::<RecordFraming>(&damaged);
            let before = damaged.files.clone();
            let opened = open::<RecordFraming>(&mut damaged, small(2));
            match (&report.verdict, opened) {
                (Verdict::Refused(seen), Err(RecoveryError::Refused { refusal, .. })) => {
                    assert_eq!(*seen, refusal, "open and scan agree");
                    assert_eq!(damaged.files, before, "a refusal changes no file");
                    assert!(damaged.log.iter().all(|e| matches!(e, Effect::SyncDirectory | Effect::Read(_))));
                    refused += 1;
                }
                (Verdict::TornTail(tail), Ok((_, report))) => {
                    // The bit is in the last mark. Nothing proves this mark, but all records are valid
                    // without it.
                    assert_eq!(
                        (report.end, report.verdict.clone()),
                        (proven, Verdict::TornTail(*tail)),
                        "bit {bit} of {id}"
                    );
                }
                (seen, opened) => panic!("bit {bit} of {id}: {seen:?}, {:?}", opened.map(|_| ())),
            }
        }
    }
    let bits: usize = files.values().map(|bytes| bytes.len() * 8).sum();
    assert_eq!(
        refused,
        bits - 40 * 8,
        "every flipped bit is refused, except in the last mark, which has 40 bytes"
    );
}

#[test]
fn zeros_after_the_last_frame_are_a_clean_end() {
    for zeros in [1usize, 15, 512, 4_096, 1 << 20] {
        let mut disk = write_commits(&small(2), &[2, 2]);
        let exact = disk.last_file().clone();
        disk.last_file().extend(std::iter::repeat_n(0, zeros));
        let (_, report) = scan_all::<RecordFraming>(&disk);
        assert_eq!(
            (report.verdict, report.segments[0].diagnosis, report.end.get()),
            (Verdict::Sound, Some(Diagnosis::CleanEnd), 4)
        );
        let (journal, report) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
        assert!(!report.repair.set_aside, "zeros are not set aside");
        close(journal, &mut disk);
        assert_eq!(disk.last_file()[..exact.len()], exact);
        assert_eq!(disk.last_file().len(), exact.len() + 40, "a mark replaces the zeros");
    }
}

#[test]
fn a_page_that_reads_as_zeros_is_a_torn_write() {
    let mut disk = write_commits(&small(2), &[3]);
    let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
    for _ in 0..20 {
        journal.append(at(1), &[7; 1_024]).unwrap();
    }
    drain(&mut journal, &mut disk);
    drop(journal);
    disk.last_file()[4_096..8_192].fill(0);
    let (end, row, verdict) = diagnose::<RecordFraming>(&disk);
    assert_eq!((row, verdict), (Some(Diagnosis::TornWrite), "torn tail"));
    assert!(end >= Seq::new(3));
    drop(open::<RecordFraming>(&mut disk, small(2)).unwrap());
    assert_eq!(diagnose::<RecordFraming>(&disk), (end, None, "sound"));
}

#[test]
fn a_flipped_bit_in_a_proven_commit_is_refused_with_its_offset() {
    let mut disk = write_commits(&small(2), &[1; 100]);
    // The header and the first mark have 56 bytes. The records 0 to 9 have 65 bytes, and a mark of 40 bytes
    // precedes each later record. So `offset` is the start of the mark before record 10.
    let offset = 56 + 65 + 9 * 105;
    disk.last_file()[offset + 40 + 20] ^= 4;
    let (_, report) = scan_all::<RecordFraming>(&disk);
    let Verdict::Refused(Refusal::Corrupt { segment, expected, diagnosis: row, proof, .. }) = report.verdict
    else {
        panic!("{:?}", report.verdict)
    };
    assert_eq!((segment, expected, row), (SegmentId(Seq::ZERO), Seq::new(10), Diagnosis::ProvenDurable));
    assert!(proof.unwrap().durable_end > Seq::new(10));
    let message = report_message(&disk);
    assert!(message.contains("corrupt at offset") && message.contains("backup"), "{message}");
}

fn report_message(disk: &Disk) -> String {
    match scan_all::<RecordFraming>(disk).1.verdict {
        Verdict::Refused(refusal) => refusal.to_string(),
        other => format!("{other:?}"),
    }
}

#[test]
fn only_the_strict_policy_refuses_an_invalid_frame_that_no_mark_proves() {
    let mut disk = write_commits(&small(2), &[2, 1]);
    let len = disk.last_file().len();
    disk.last_file()[len - 20] ^= 1;
    assert_eq!(diagnose::<RecordFraming>(&disk), (Seq::new(2), Some(Diagnosis::Unproven), "torn tail"));
    let strict = ScanOptions { policy: RecoveryPolicy::Strict, ..ScanOptions::default() };
    let (_, report) = scan::<RecordFraming>(&disk, disk.listing(), strict);
    assert!(matches!(report.verdict, Verdict::Refused(r) if r.diagnosis() == Some(Diagnosis::Unproven)));
    let before = disk.files.clone();
    open::<RecordFraming>(&mut disk, Config { recovery: RecoveryPolicy::Strict, ..small(2) }).unwrap_err();
    assert_eq!(disk.files, before);
}

#[test]
fn a_valid_frame_at_the_wrong_place_is_refused() {
    let mut disk = write_commits(&small(2), &[2, 1]);
    let file = disk.last_file().clone();
    let record = file[56..56 + 65].to_vec();
    disk.last_file().extend_from_slice(&record);
    assert_eq!(diagnose::<RecordFraming>(&disk), (Seq::new(3), Some(Diagnosis::Misplaced), "refused"));
    let mark = file[16..56].to_vec();
    *disk.last_file() = [file, mark].concat();
    assert_eq!(
        diagnose::<RecordFraming>(&disk),
        (Seq::new(3), Some(Diagnosis::Misplaced), "refused"),
        "a mark at the wrong offset"
    );
}

#[test]
fn a_corrupt_length_of_a_proven_record_is_refused() {
    for length in [u32::MAX, 0x8000_0001, 0x7fff_ffff, 0x0100_0001, 16 << 20, 1 << 20] {
        let mut disk = write_commits(&small(2), &[2, 2]);
        let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
        journal.append(at(1), b"after").unwrap();
        drain(&mut journal, &mut disk);
        drop(journal);
        let first_record = 56;
        disk.last_file()[first_record..first_record + 4].copy_from_slice(&length.to_le_bytes());
        assert_eq!(
            diagnose::<RecordFraming>(&disk),
            (Seq::ZERO, Some(Diagnosis::ProvenDurable), "refused"),
            "{length:#x}"
        );
    }
}

#[test]
fn an_unfinished_last_segment_is_removed_and_its_number_reused() {
    for len in [0usize, 1, 15, 16, 40, 55] {
        let mut disk = write_commits(&Config { segment_bytes: 200, ..small(2) }, &[1, 1, 1]);
        let last = *disk.files.last_key_value().unwrap().0;
        disk.last_file().truncate(len);
        let end = last.0;
        assert_eq!(
            diagnose::<RecordFraming>(&disk),
            (end, Some(Diagnosis::UnfinishedCreate), "torn tail"),
            "{len}"
        );
        let (mut journal, _) = open::<RecordFraming>(&mut disk, small(2)).unwrap();
        assert!(!disk.files.contains_key(&last));
        assert_eq!(journal.append(at(1), b"x").unwrap().seq, end);
        close(journal, &mut disk);

        let mut only = Disk::default();
        only.files.insert(SegmentId(Seq::new(77)), Vec::new());
        let (mut journal, _) = open::<RecordFraming>(&mut only, small(2)).unwrap();
        assert_eq!(
            journal.append(at(1), b"x").unwrap().seq,
            Seq::new(77),
            "the file name determines the next number"
        );
    }
}

#[test]
fn a_corrupt_header_or_an_unknown_version_is_refused() {
    let disk = write_commits(&small(2), &[2]);
    let file = disk.files.values().next().unwrap().clone();
    for bit in 0..56 * 8 {
        let mut damaged = Disk::default();
        let mut bytes = file.clone();
        bytes[bit / 8] ^= 1 << (bit % 8);
        damaged.files.insert(SegmentId(Seq::ZERO), bytes);
        assert_eq!(diagnose::<RecordFraming>(&damaged).2, "refused", "bit {bit}");
    }
    for version in [0u8, 4, 255] {
        let mut newer = Disk::default();
        let mut bytes = file.clone();
        bytes[4] = version;
        newer.files.insert(SegmentId(Seq::ZERO), bytes);
        let refusal = Refusal::UnsupportedVersion { segment: SegmentId(Seq::ZERO), version: version.into() };
        assert_eq!(scan_all::<RecordFraming>(&newer).1.verdict, Verdict::Refused(refusal));
    }
    let mut renamed = Disk::default();
    renamed.files.insert(SegmentId(Seq::new(1)), file);
    assert_eq!(diagnose::<RecordFraming>(&renamed).2, "refused");
}

#[test]
fn missing_overlapping_and_truncated_segments_are_refused() {
    let disk = write_commits(&Config { segment_bytes: 250, ..small(2) }, &[1; 8]);
    let ids: Vec<SegmentId> = disk.files.keys().copied().collect();
    assert!(ids.len() >= 4);
    let verdict = |files| scan_all::<RecordFraming>(&Disk { files, ..Disk::default() }).1.verdict;

    let mut missing = disk.files.clone();
    missing.remove(&ids[1]);
    assert_eq!(
        verdict(missing),
        Verdict::Refused(Refusal::MissingRecords { segment: ids[0], missing: ids[1].0, next: ids[2] })
    );

    let mut truncated = disk.files.clone();
    let len = truncated[&ids[1]].len();
    truncated.get_mut(&ids[1]).unwrap().truncate(len - 30);
    assert!(
        matches!(verdict(truncated), Verdict::Refused(Refusal::Corrupt { segment, diagnosis: Diagnosis::SealedSegment, .. }) if segment == ids[1])
    );

    let mut empty = disk.files.clone();
    empty.insert(ids[1], Vec::new());
    assert!(
        matches!(verdict(empty), Verdict::Refused(Refusal::Corrupt { segment, diagnosis: Diagnosis::SealedSegment, .. }) if segment == ids[1])
    );

    let mut overlap = disk.files.clone();
    let more = write_commits(&small(2), &[3]).files.into_values().next().unwrap();
    overlap.insert(ids[0], more);
    assert_eq!(
        verdict(overlap),
        Verdict::Refused(Refusal::Overlap { segment: ids[0], end: Seq::new(3), next: ids[1] })
    );

    let mut unsealed = disk.files;
    unsealed.get_mut(&ids[1]).unwrap().extend_from_slice(&[0; 3_000]);
    assert_eq!(verdict(unsealed), Verdict::Sound, "zeros after a segment that was not sealed are accepted");
}

#[test]
fn a_version_1_file_with_marks_is_refused() {
    let mut disk = write_commits(&small(2), &[2]);
    disk.last_file()[4] = 1;
    assert!(matches!(
        scan_all::<RecordFraming>(&disk).1.verdict,
        Verdict::Refused(Refusal::MarkInVersion1 { offset: 16, .. })
    ));
}

/// A mark contains the offset for which it was written. An earlier version reported this offset, although the
/// mark was elsewhere.
#[test]
fn a_mark_in_a_version_1_file_is_reported_at_its_own_offset() {
    let mut file = b"PRYJ\x01\0\0\0\0\0\0\0\0\0\0\0".to_vec();
    let mut mark = [0; RecordFraming::MARK_LEN];
    let written_for = Mark { durable_end: Seq::ZERO, salt: 1, offset: 4_096, first: Seq::ZERO };
    RecordFraming::encode_mark(&written_for, Timestamp::from_millis(0), &mut mark);
    file.extend_from_slice(&mark);
    let mut disk = Disk::default();
    disk.files.insert(SegmentId(Seq::ZERO), file);
    assert!(matches!(
        scan_all::<RecordFraming>(&disk).1.verdict,
        Verdict::Refused(Refusal::MarkInVersion1 { offset: 16, .. })
    ));
}

#[test]
fn a_version_1_file_uses_only_one_of_two_checksums() {
    let frame = |seq: u64, payload: &[u8], crc: u32| {
        let mut bytes = b"PCPJ\x01\x01\x01\0\x01\0".to_vec();
        bytes.extend_from_slice(&u32::try_from(payload.len()).unwrap().to_le_bytes());
        bytes.extend_from_slice(&seq.to_le_bytes());
        bytes.extend_from_slice(&5i64.to_le_bytes());
        bytes.extend_from_slice(&crc.to_le_bytes());
        bytes.extend_from_slice(b"ts");
        bytes.extend_from_slice(payload);
        bytes
    };
    let iso = |seq, payload: &[u8]| frame(seq, payload, crc32fast::hash(payload));
    let castagnoli = |seq, payload: &[u8]| frame(seq, payload, crc32c::crc32c(payload));
    let file = |frames: &[Vec<u8>]| {
        let mut disk = Disk::default();
        disk.files.insert(SegmentId(Seq::new(1)), frames.concat());
        disk
    };
    assert_eq!(
        diagnose::<EventFraming>(&file(&[iso(1, b""), iso(2, b"{}"), iso(3, b"[]")])),
        (Seq::new(4), None, "sound")
    );
    assert_eq!(
        diagnose::<EventFraming>(&file(&[castagnoli(1, b"1"), castagnoli(2, b"{}")])),
        (Seq::new(3), None, "sound")
    );
    assert_eq!(
        diagnose::<EventFraming>(&file(&[castagnoli(1, b"1"), iso(2, b"{}"), iso(3, b"{}")])),
        (Seq::new(2), Some(Diagnosis::Unproven), "torn tail"),
        "the first event that matches only one checksum decides for the whole file"
    );
    let mut castagnoli_file = file(&[castagnoli(1, b"1")]);
    let (mut journal, _) = open::<EventFraming>(&mut castagnoli_file, small(1)).unwrap();
    journal.append(at(1), EventDraft::new("t", "s", b"2")).unwrap();
    close(journal, &mut castagnoli_file);
    assert_eq!(
        diagnose::<EventFraming>(&castagnoli_file),
        (Seq::new(3), None, "sound"),
        "the new event uses the same checksum as the file"
    );
}

#[test]
fn a_file_without_a_number_in_its_name_starts_at_its_first_event() {
    let mut disk = Disk::default();
    let config = Config { first_seq: Some(Seq::new(41)), ..small(1) };
    let (mut journal, _) = open::<EventFraming>(&mut disk, config).unwrap();
    for _ in 0..3 {
        journal.append(at(1), EventDraft::new("t", "s", b"{}")).unwrap();
    }
    close(journal, &mut disk);
    let bytes = disk.files.into_values().next().unwrap();
    let len = bytes.len() as u64;
    let bare = Disk { files: [(strandline_core::Listing::BARE, bytes)].into(), ..Disk::default() };
    let (view, report) =
        scan::<EventFraming>(&bare, strandline_core::Listing::Bare { len }, ScanOptions::default());
    assert_eq!((report.verdict, report.first, report.end), (Verdict::Sound, Seq::new(41), Seq::new(44)));
    assert_eq!(view.first(), Seq::new(41));
}

#[test]
fn a_write_torn_in_the_first_bytes_of_a_frame_is_truncated_under_any_policy() {
    let strict = ScanOptions { policy: RecoveryPolicy::Strict, ..ScanOptions::default() };
    let mut disk = Disk::default();
    let (mut journal, _) = open::<EventFraming>(&mut disk, small(2)).unwrap();
    let draft = EventDraft::new("t", "s", b"{}");
    journal.append(at(1), draft).unwrap();
    drain(&mut journal, &mut disk);
    let start = disk.last_file().len();
    for written in 1..14 {
        let mut torn = Disk { files: disk.files.clone(), ..Disk::default() };
        torn.last_file().extend_from_slice(&b"PCPJ\x02\x01\x07\0\x07\0\x07\0\0\0"[..written]);
        torn.last_file().extend_from_slice(&[0; 300]);
        let (_, report) = scan::<EventFraming>(&torn, torn.listing(), strict);
        let Verdict::TornTail(tail) = report.verdict else { panic!("{written}: {:?}", report.verdict) };
        assert_eq!((tail.diagnosis, tail.offset), (Diagnosis::TornWrite, start as u64), "{written}");
    }
}

#[test]
fn an_emptied_last_segment_keeps_its_number() {
    let mut disk = Disk::default();
    let (mut journal, _) =
        open::<EventFraming>(&mut disk, Config { segment_bytes: 200, ..small(2) }).unwrap();
    let draft = EventDraft::new("t", "s", b"{}");
    for _ in 0..5 {
        journal.append(at(1), draft).unwrap();
        drain(&mut journal, &mut disk);
    }
    let last = disk.files.last_key_value().unwrap().0.0;
    assert!(last > Seq::new(1));
    disk.last_file().clear();
    assert_eq!(diagnose::<EventFraming>(&disk), (last, Some(Diagnosis::UnfinishedCreate), "torn tail"));
}
