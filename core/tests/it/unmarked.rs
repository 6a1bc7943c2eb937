//! Version 1 has no marks, so later records have to distinguish corruption from a torn write.

use strandline_core::{
    EventDraft, EventFraming, Framing as _, Listing, RecordFraming, Scan, ScanOptions, ScanStep, SegmentFile,
    SegmentId, Seq, Timestamp, Verdict,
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
