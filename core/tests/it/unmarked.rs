//! Version 1 has no marks, so later records have to distinguish corruption from a torn write.

use strandline_core::storage::{EventDraft, ScanOptions, ScanStep, Verdict};
use strandline_core::{
    EventFraming, Framing as _, Listing, RecordFraming, Scan, SegmentFile, SegmentId, Seq, Timestamp,
};

use crate::salvage::{Sample, frames, segment};

fn verdict<F: Sample>(file: &[u8], block_bytes: u64) -> Verdict {
    let files = vec![SegmentFile { id: SegmentId(F::FIRST_SEQ), len: file.len() as u64 }];
    let mut step =
        Scan::<F>::start(Listing::Segments(files), ScanOptions { block_bytes, ..Default::default() });
    loop {
        match step {
            ScanStep::Read(read, scan) => {
                let rest = &file[usize::try_from(read.offset).unwrap()..];
                step = scan.resume(Ok(&rest[..read.len.min(rest.len())]));
            }
            ScanStep::Done(_, report) => return report.verdict,
        }
    }
}

#[test]
fn a_changed_byte_before_valid_records_is_never_truncated() {
    fn check<F: Sample>(payload: &[u8], masks: &[u8], zeros: usize) {
        let mut file = segment::<F>(1, &vec![payload.to_vec(); 30]);
        let last = frames::<F>(&file)[29].start;
        file.resize(file.len() + zeros, 0);
        for (at, mask) in (0..last).flat_map(|at| masks.iter().map(move |mask| (at, mask))) {
            file[at] ^= mask;
            let may_be_unwritten = file[at..].iter().take(512 - at % 512).all(|byte| *byte == 0);
            let is_torn = matches!(verdict::<F>(&file, 512), Verdict::TornTail(_));
            assert!(!is_torn || may_be_unwritten, "{}: byte {at} ^ {mask}", F::LABEL);
            file[at] ^= mask;
        }
    }
    for zeros in [0, 2_000] {
        for (payload, masks) in [(&b"some text"[..], &[1, 0x80, 0x35][..]), (&[0; 33], &[4])] {
            check::<RecordFraming>(payload, masks, zeros);
            check::<EventFraming>(payload, masks, zeros);
        }
    }
}

#[test]
fn overwritten_frames_before_valid_records_are_refused() {
    let mut file = segment::<EventFraming>(1, &vec![vec![7; 20]; 30]);
    file[130..900].fill(0xaa);
    let Verdict::Refused(refusal) = verdict::<EventFraming>(&file, 512) else { panic!("not refused") };
    assert!(refusal.to_string().contains("valid records follow"), "{refusal}");
}

#[test]
fn unwritten_bytes_before_valid_records_prove_no_corruption() {
    fn check<F: Sample>() {
        // The second payload contains the frames that could follow it.
        let mut payloads = vec![vec![7; 20]; 20];
        payloads[1] = segment::<F>(1, &payloads[..6]);
        let file = segment::<F>(1, &payloads);
        for at in frames::<F>(&file)[1].start..file.len() {
            assert!(!matches!(verdict::<F>(&file[..at], 512), Verdict::Refused(_)), "end at {at}");
            for block in [64, 512] {
                let mut torn = file.clone();
                torn[at..].iter_mut().take(block - at % block).for_each(|byte| *byte = 0);
                // Zeros in the number of an event leave its checksum correct, which is another diagnosis.
                if let Verdict::Refused(refusal) = verdict::<F>(&torn, block as u64) {
                    assert!(refusal.to_string().contains("correct checksum"), "zeros from {at}: {refusal}");
                }
            }
        }
    }
    check::<RecordFraming>();
    check::<EventFraming>();
}

#[test]
fn a_changed_text_is_found_although_the_payload_may_be_unwritten() {
    let (mut file, text) = (bytes::BytesMut::new(), " ".repeat(40));
    // The zeros reach the end of the first block.
    let payload = [[0; 300], [7; 300]].concat();
    for (number, payload) in [(1, &[7; 150][..]), (2, &payload), (3, b"last")] {
        let draft = EventDraft::new(&text, "s", payload);
        EventFraming::encode(
            EventFraming::layout(1),
            Seq::new(number),
            Timestamp::from_millis(1),
            draft,
            &mut file,
        );
    }
    let start = frames::<EventFraming>(&file)[1].start + EventFraming::FRAME_LEN_MIN;
    for (at, mask) in (start..start + text.len()).flat_map(|at| [(at, 0x20), (at, 0x80)]) {
        file[at] ^= mask;
        assert!(matches!(verdict::<EventFraming>(&file, 512), Verdict::Refused(_)), "byte {at} ^ {mask}");
        file[at] ^= mask;
    }
}

#[test]
fn a_changed_byte_is_found_before_the_longest_record() {
    let mut file = segment::<RecordFraming>(1, &[vec![7; 16 << 20], vec![7; 16 << 20]]);
    file[1_000] = 9;
    assert!(matches!(verdict::<RecordFraming>(&file, 512), Verdict::Refused(_)));
}

/// Returns three records, of which `draft` is the second. The first block ends after `border` bytes of it.
fn around_border<F: Sample>(draft: F::Draft<'_>, border: usize) -> Vec<u8> {
    let mut file = bytes::BytesMut::new();
    F::encode_header(1, F::FIRST_SEQ, &mut file);
    let padding = &[7; 128][..128 - border - file.len() - F::measure(F::draft(b""), 0).unwrap()];
    for (seq, draft) in (F::FIRST_SEQ.get()..).zip([F::draft(padding), draft, F::draft(b"last")]) {
        F::encode(F::layout(1), Seq::new(seq), Timestamp::from_millis(1), draft, &mut file);
    }
    file.into()
}

/// Changes bytes of the second record with masks. Its payload has zeros from byte 4 to byte 8.
fn is_torn_after<F: Sample>(payload_len: usize, border: usize, changes: &[(usize, u8)]) -> bool {
    let mut file = around_border::<F>(F::draft(&b"some\0\0\0\0text"[..payload_len]), border);
    for (at, mask) in changes {
        file[128 - border + at] ^= mask;
    }
    matches!(verdict::<F>(&file, 128), Verdict::TornTail(_))
}

#[test]
fn one_unwritten_byte_at_any_place_of_a_frame_proves_no_corruption() {
    fn check<F: Sample>(draft: F::Draft<'_>, from: usize) {
        for border in from..=F::measure(draft, 9).unwrap() {
            let mut file = around_border::<F>(draft, border);
            file[127] = 0;
            let verdict = verdict::<F>(&file, 128).to_string();
            assert!(!verdict.contains("valid records follow"), "{border}: {verdict}");
        }
    }
    check::<RecordFraming>(&[1, 7], 1);
    check::<EventFraming>(EventDraft::new("t", "s", &[1, 7]), 1);
    // Without a payload, the checksum shows no change of a length. So only the texts are torn.
    check::<EventFraming>(EventDraft::new("t", "s", b""), 35);
}

#[test]
fn one_changed_bit_or_length_is_found_although_other_bytes_may_be_unwritten() {
    for (border, at) in (4..28).flat_map(|at| [(3, at), (20, at)]) {
        assert!(!is_torn_after::<RecordFraming>(12, border, &[(at, 0x80 >> (at % 7))]), "{border} {at}");
    }
    for at in 30..57 {
        assert!(!is_torn_after::<EventFraming>(12, 53, &[(at, 0x80)]), "{at}");
    }
    for at in [6, 8, 10] {
        assert!(!is_torn_after::<EventFraming>(12, 53, &[(at, 0x70)]), "{at}");
    }
    assert!(!is_torn_after::<RecordFraming>(0, 3, &[(0, 0x70)]));
}

#[test]
fn several_changed_bits_are_refused_only_if_no_crash_explains_them() {
    // An event has zeros before its bytes 8, 26 and 53.
    let payload = (46, 0x35);
    for (what, border, changes, is_torn) in [
        ("a payload that may be unwritten", 53, &[payload][..], true),
        ("a written payload", 26, &[payload], false),
        ("a number that may be unwritten", 15, &[(14, 2), payload], true),
        ("the magic", 8, &[(1, 0x35), payload], false),
        ("the version", 8, &[(4, 0x35), payload], false),
        ("an unreadable length", 26, &[(13, 0x80), payload], false),
        ("the number", 26, &[(14, 0x35), payload], false),
        ("a length and the number after an unwritten byte", 8, &[(10, 0x40), (14, 0x35)], true),
    ] {
        assert_eq!(is_torn_after::<EventFraming>(12, border, changes), is_torn, "{what}");
    }
}

#[test]
fn an_event_that_ends_with_many_zeros_proves_corruption() {
    let mut file = segment::<EventFraming>(1, &[vec![7; 9], vec![0; 300_000]]);
    file[50] ^= 1;
    assert!(matches!(verdict::<EventFraming>(&file, 512), Verdict::Refused(_)));
}

#[test]
fn a_flipped_bit_in_the_first_record_is_found_although_its_number_may_be_unwritten() {
    let mut file = segment::<RecordFraming>(1, &[vec![7; 9], vec![7; 9]]);
    file[30] ^= 1;
    assert!(matches!(verdict::<RecordFraming>(&file, 24), Verdict::Refused(_)));
}
