//! Encodes and decodes frames, and compares them with hand-written bytes. `core/FORMAT.md` shows the same
//! bytes.

use strandline_core::storage::{Bounds, Event, EventDraft, Frame, Links, Mark, OpaqueRecord};
use strandline_core::{EventFraming, Framing, RecordFraming, Seq, Timestamp};

const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);
const SALT: u64 = 0x1122_3344_5566_7788;

/// Parses annotated hexadecimal digits. On each line, text after three spaces is a comment.
fn bytes(annotated: &str) -> Vec<u8> {
    let hex = annotated.lines().map(|line| line.trim().split("   ").next().unwrap_or_default());
    let digits: String = hex.collect::<String>().split_whitespace().collect();
    let pairs = (0..digits.len()).step_by(2);
    pairs.map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap()).collect()
}

fn mark_bytes<F: Framing>(mark: &Mark) -> Vec<u8> {
    let mut out = vec![0; F::MARK_LEN];
    F::encode_mark(mark, NOW, &mut out);
    out
}

fn frame_bytes<F: Framing>(version: u8, seq: u64, draft: F::Draft<'_>) -> Vec<u8> {
    let mut out = bytes::BytesMut::new();
    F::encode(F::layout(version), Seq::new(seq), NOW, draft, &mut out);
    assert_eq!(F::measure(draft, 100), Ok(out.len()));
    assert_eq!(F::bounds(&out), Bounds::Len(out.len()));
    out.to_vec()
}

#[test]
fn a_pryj_header_has_the_documented_bytes() {
    let golden = bytes(
        "50 52 59 4a                magic
         02 00                      version 2
         00 00                      reserved
         07 00 00 00 00 00 00 00    first sequence number 7",
    );
    let mut out = bytes::BytesMut::new();
    RecordFraming::encode_header(2, Seq::new(7), &mut out);
    assert_eq!(out, golden);
    assert_eq!(
        (RecordFraming::stated_version(&golden), RecordFraming::stated_first(&golden)),
        (Some(2), Some(Seq::new(7)))
    );
}

#[test]
fn a_pryj_record_has_the_documented_bytes() {
    let golden = bytes(
        "02 00 00 00                payload of 2 bytes
         07 00 00 00 00 00 00 00    sequence number 7
         68 69                      hi
         f4 bc e2 a1                CRC",
    );
    assert_eq!(frame_bytes::<RecordFraming>(2, 7, b"hi"), golden);
    assert_eq!(frame_bytes::<RecordFraming>(1, 7, b"hi"), golden, "version 1 has the same records");
    let Frame::Record(record, _) = RecordFraming::check(RecordFraming::layout(2), &golden) else {
        panic!("expected a record")
    };
    assert_eq!(record, OpaqueRecord { seq: Seq::new(7), payload: b"hi" });
    let empty = bytes("00 00 00 00  00 00 00 00 00 00 00 00  5d b5 60 2b");
    assert_eq!(frame_bytes::<RecordFraming>(2, 0, b""), empty);
}

#[test]
fn a_pryj_mark_has_the_documented_bytes() {
    let golden = bytes(
        "18 00 00 80                a mark
         08 00 00 00 00 00 00 00    durable end 8
         88 77 66 55 44 33 22 11    salt
         4a 00 00 00 00 00 00 00    offset 74
         05 00 00 00 00 00 00 00    the journal starts at 5
         63 cf f2 f3                CRC",
    );
    let mark = Mark { durable_end: Seq::new(8), salt: SALT, offset: 74, first: Seq::new(5) };
    assert_eq!(mark_bytes::<RecordFraming>(&mark), golden);
    assert!(
        matches!(RecordFraming::check(RecordFraming::layout(2), &golden), Frame::Mark(read) if read == mark)
    );
    assert_eq!(RecordFraming::decode(&golden), None, "a mark is not a record");
}

#[test]
fn a_version_2_event_has_the_documented_bytes() {
    let golden = bytes(
        "50 43 50 4a                magic
         02                         version 2
         03                         domain 3
         04 00  02 00               type of 4 bytes, source of 2
         07 00 00 00                payload of 7 bytes
         01 00 00 00 00 00 00 00    sequence number 1
         00 68 e5 cf 8b 01 00 00    the timestamp
         74 ee ec 8d                CRC
         74 69 63 6b                tick
         2f 61                      /a
         7b 22 6e 22 3a 31 7d       the payload",
    );
    let draft = EventDraft { domain: 3, ..EventDraft::new("tick", "/a", br#"{"n":1}"#) };
    assert_eq!(frame_bytes::<EventFraming>(2, 1, draft), golden);
    let Frame::Record(event, _) = EventFraming::check(EventFraming::layout(2), &golden) else {
        panic!("expected an event")
    };
    let expected = Event {
        seq: Seq::new(1),
        timestamp: NOW,
        domain: 3,
        event_type: "tick",
        source: "/a",
        tags: strandline_core::storage::Tags::NONE,
        payload: br#"{"n":1}"#,
    };
    assert_eq!(event, expected);
}

#[test]
fn a_version_1_event_has_the_documented_bytes() {
    let golden = bytes(
        "50 43 50 4a                magic
         01                         version 1
         03                         domain 3
         04 00  02 00               type of 4 bytes, source of 2
         07 00 00 00                payload of 7 bytes
         01 00 00 00 00 00 00 00    sequence number 1
         00 68 e5 cf 8b 01 00 00    the timestamp
         7e 3b 4b d4                CRC-32 of the payload alone
         74 69 63 6b                tick
         2f 61                      /a
         7b 22 6e 22 3a 31 7d       the payload",
    );
    let draft = EventDraft { domain: 3, ..EventDraft::new("tick", "/a", br#"{"n":1}"#) };
    assert_eq!(frame_bytes::<EventFraming>(1, 1, draft), golden);
    assert!(
        matches!(EventFraming::check(EventFraming::layout(1), &golden), Frame::Record(e, _) if e.event_type == "tick")
    );
    assert!(
        matches!(EventFraming::check(EventFraming::layout(2), &golden), Frame::Corrupt),
        "the frame is not valid in a version 2 segment"
    );
}

#[test]
fn a_pcpj_mark_has_the_documented_bytes() {
    let golden = bytes(
        "50 43 50 4a                magic
         02                         version 2
         00                         domain 0
         00 00  00 00               no type, no source
         18 00 00 00                payload of 24 bytes
         01 00 00 00 00 00 00 00    durable end 1
         00 68 e5 cf 8b 01 00 00    the timestamp
         fa d3 2f fa                CRC
         88 77 66 55 44 33 22 11    salt
         00 00 00 00 00 00 00 00    offset 0
         01 00 00 00 00 00 00 00    the journal starts at 1",
    );
    let mark = Mark { durable_end: Seq::new(1), salt: SALT, offset: 0, first: Seq::new(1) };
    assert_eq!(mark_bytes::<EventFraming>(&mark), golden);
    assert!(
        matches!(EventFraming::check(EventFraming::layout(2), &golden), Frame::Mark(read) if read == mark)
    );
    assert_eq!(EventFraming::decode(&golden), None, "a mark is not an event");
}

#[test]
fn zeros_are_not_a_valid_frame() {
    for len in [16, 34, 40, 58, 512] {
        let zeros = vec![0; len];
        assert!(!matches!(RecordFraming::check(RecordFraming::layout(2), &zeros[..16]), Frame::Record(..)));
        assert_eq!(EventFraming::bounds(&zeros), Bounds::Unreadable);
    }
}

#[test]
fn an_atomic_batch_has_the_documented_bytes() {
    let golden = bytes(
        "50 52 59 4a 03 00 03 00    magic, and version 3 twice
         07 00 00 00 00 00 00 00    first sequence number 7
         02 00 00 40                payload of 2 bytes; a record follows
         07 00 00 00 00 00 00 00    sequence number 7
         68 69 a1 3f 4c d2          hi, CRC
         02 00 00 20                payload of 2 bytes; a record precedes
         08 00 00 00 00 00 00 00    sequence number 8
         68 6f 59 45 c3 01          ho, CRC
         50 43 50 4a 03 03          an event of version 3 and domain 3
         04 00 02 00 07 00 00 60    its lengths; events precede and follow
         01 00 00 00 00 00 00 00    sequence number 1
         00 68 e5 cf 8b 01 00 00    the timestamp
         bd cc 2f 6d                CRC
         74 69 63 6b 2f 61          tick, /a
         7b 22 6e 22 3a 31 7d       the payload",
    );
    let (mut out, layout) = (bytes::BytesMut::new(), RecordFraming::layout(3));
    RecordFraming::encode_header(3, Seq::new(7), &mut out);
    RecordFraming::encode_linked((layout, Links::at(0, 2)), Seq::new(7), NOW, b"hi", &mut out);
    RecordFraming::encode_linked((layout, Links::at(1, 2)), Seq::new(8), NOW, b"ho", &mut out);
    let event = EventDraft { domain: 3, ..EventDraft::new("tick", "/a", br#"{"n":1}"#) };
    EventFraming::encode_linked((layout, Links::at(1, 3)), Seq::new(1), NOW, event, &mut out);
    assert_eq!(out, golden);
}
