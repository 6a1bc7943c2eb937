//! Frames are the encoded records and marks of a segment. These tests check how frames are recognized, their
//! maximum lengths, and bytes that only resemble a frame.
//!
//! A mark is a frame that states which records were durable when it was written.

use strandline_core::base::{LABEL_BYTES_MAX, PAYLOAD_BYTES_MAX};
use strandline_core::storage::{
    Bounds, DraftError, EventDraft, Frame, FramingKind, Mark, ScanOptions, ScanStep, Verdict,
};
use strandline_core::verdict::Diagnosis;
use strandline_core::{EventFraming, Framing, Listing, RecordFraming, Scan, SegmentFile, SegmentId, Seq};

use crate::disk::{Disk, at, close, open, scan_all, small};

const EVENT: EventDraft<'static> = EventDraft::new("t", "s", b"{}");

#[test]
fn the_first_four_bytes_identify_the_format() {
    assert_eq!(FramingKind::detect(b"PRYJ\x02"), Some(FramingKind::Record));
    assert_eq!(FramingKind::detect(b"PCPJ"), Some(FramingKind::Event));
    for neither in [&b""[..], b"PRY", b"PCP", b"PRYK", b"pcpj", b"\0\0\0\0"] {
        assert_eq!(FramingKind::detect(neither), None, "{neither:?}");
    }
    assert_eq!([FramingKind::Record, FramingKind::Event].map(FramingKind::label), ["PRYJ", "PCPJ"]);
}

#[test]
fn lengths_past_the_limit_are_refused() {
    let record = |len: usize| RecordFraming::bounds(&u32::try_from(len).unwrap().to_le_bytes());
    let event = |len: usize| {
        let head = [&b"PCPJ\x02\x01\x03\0\x02\0"[..], &u32::try_from(len).unwrap().to_le_bytes()];
        EventFraming::bounds(&head.concat())
    };
    assert_eq!(record(PAYLOAD_BYTES_MAX), Bounds::Len(16 + PAYLOAD_BYTES_MAX));
    assert_eq!(event(PAYLOAD_BYTES_MAX), Bounds::Len(34 + 5 + PAYLOAD_BYTES_MAX));
    for beyond in [PAYLOAD_BYTES_MAX + 1, 0x7fff_ffff, 0x8000_0000, 0x8000_0019, 0xffff_ffff] {
        assert_eq!((record(beyond), event(beyond)), (Bounds::Unreadable, Bounds::Unreadable), "{beyond:#x}");
    }
    let longest = "x".repeat(LABEL_BYTES_MAX);
    let draft = EventDraft::new(&longest, &longest, &[0; 100]);
    assert_eq!(EventFraming::measure(draft, 100), Ok(34 + 2 * LABEL_BYTES_MAX + 100));
    assert_eq!(EventFraming::measure(draft, 99), Err(DraftError::PayloadTooLong { len: 100, max: 99 }));
    assert_eq!(RecordFraming::measure(&[0; 100], 100), Ok(116));
    assert_eq!(RecordFraming::measure(&[0; 100], 99), Err(DraftError::PayloadTooLong { len: 100, max: 99 }));
}

/// Checks that a frame is a mark only if each of its first `shape` bytes has the right value.
fn check_mark_detection<F: Framing>(shape: usize) {
    let mark = Mark { durable_end: Seq::new(8), salt: 3, offset: 74, first: Seq::new(5) };
    let mut bytes = vec![0; F::MARK_LEN];
    F::encode_mark(&mark, at(1), &mut bytes);
    assert_eq!(F::parse_mark(&bytes[..F::MARK_LEN - 1]), None, "an incomplete mark is not a mark");
    for changed in 0..shape {
        let mut other = bytes.clone();
        other[changed] ^= 0x40;
        assert_eq!(F::parse_mark(&other), None, "byte {changed} identifies a mark");
    }
    assert_eq!(F::parse_mark(&bytes), Some(mark));
    bytes.extend_from_slice(b"what follows");
    assert_eq!(F::parse_mark(&bytes), Some(mark), "more bytes may follow");
}

#[test]
fn the_first_bytes_identify_a_mark() {
    check_mark_detection::<RecordFraming>(4);
    check_mark_detection::<EventFraming>(14);
}

/// Returns a version 1 event with this checksum.
fn frame(seq: u64, event_type: &str, source: &str, payload: &[u8], crc: u32) -> Vec<u8> {
    let mut bytes = b"PCPJ\x01\x01".to_vec();
    for label in [event_type, source] {
        bytes.extend_from_slice(&u16::try_from(label.len()).unwrap().to_le_bytes());
    }
    bytes.extend_from_slice(&u32::try_from(payload.len()).unwrap().to_le_bytes());
    bytes.extend_from_slice(&seq.to_le_bytes());
    bytes.extend_from_slice(&5i64.to_le_bytes());
    bytes.extend_from_slice(&crc.to_le_bytes());
    [&bytes[..], event_type.as_bytes(), source.as_bytes(), payload].concat()
}

fn castagnoli(seq: u64, payload: &[u8]) -> Vec<u8> {
    frame(seq, "t", "s", payload, crc32c::crc32c(payload))
}

/// Returns the end of a file with these frames, and the diagnosis of the first invalid one.
fn judge(frames: &[Vec<u8>]) -> (u64, Option<Diagnosis>) {
    let mut disk = Disk::default();
    disk.files.insert(SegmentId(Seq::new(1)), frames.concat());
    let (_, report) = scan_all::<EventFraming>(&disk);
    let row = match &report.verdict {
        Verdict::Sound => None,
        Verdict::TornTail(tail) => Some(tail.diagnosis),
        Verdict::Refused(refusal) => refusal.diagnosis(),
    };
    (report.end.get(), row)
}

#[test]
fn a_version_1_event_with_an_invalid_label_is_corrupt() {
    let second = |event_type, source| {
        let payload = b"{}";
        judge(&[castagnoli(1, b"1"), frame(2, event_type, source, payload, crc32c::crc32c(payload))])
    };
    assert_eq!(second("t", "s"), (3, None));
    assert_eq!(second("", "s"), (2, Some(Diagnosis::Unproven)), "a type is never empty");
    assert_eq!(second("t\0", "s"), (2, Some(Diagnosis::Unproven)), "a torn write left zeros in the type");
    assert_eq!(second("t", "s\0"), (2, Some(Diagnosis::Unproven)), "a torn write left zeros in the source");
}

/// A version 1 file uses one of two checksums. Both are 0 for an empty payload, so only a later event shows
/// which checksum the file uses.
#[test]
fn an_ambiguous_checksum_leaves_the_choice_to_the_next_event() {
    let empty = frame(1, "t", "s", b"", 0);
    assert_eq!(judge(&[empty.clone(), castagnoli(2, b"{}")]), (3, None));
    assert_eq!(judge(&[empty, frame(2, "t", "s", b"{}", crc32fast::hash(b"{}"))]), (3, None));
}

#[test]
fn an_event_whose_version_differs_from_its_segment_is_invalid() {
    let mut later = bytes::BytesMut::new();
    EventFraming::encode(EventFraming::layout(2), Seq::new(2), at(1), EVENT, &mut later);
    assert_eq!(
        judge(&[castagnoli(1, b"1"), later.to_vec()]),
        (2, Some(Diagnosis::Misplaced)),
        "the frame is valid, but only in version 2"
    );

    let mut disk = Disk::default();
    let (mut journal, _) = open::<EventFraming>(&mut disk, small(2)).unwrap();
    journal.append(at(1), EVENT).unwrap();
    close(journal, &mut disk);
    let file = disk.last_file().clone();
    assert_eq!(
        judge(&[file.clone(), castagnoli(2, b"1")]),
        (2, Some(Diagnosis::Unproven)),
        "the checksum is not valid in version 2"
    );
    assert!(matches!(EventFraming::check(EventFraming::layout(2), &castagnoli(2, b"1")), Frame::Corrupt));
    assert_eq!(judge(&[file]), (2, None));
}

#[test]
fn an_empty_file_is_scanned_without_a_read() {
    for listing in [
        Listing::Bare { len: 0 },
        Listing::Segments(vec![SegmentFile { id: SegmentId(Seq::new(1)), len: 0 }]),
    ] {
        let ScanStep::Done(_, report) = Scan::<EventFraming>::start(listing, ScanOptions::default()) else {
            panic!("there is nothing to read")
        };
        assert_eq!((report.records(), report.verdict), (0, Verdict::Sound));
    }
}
