//! Fuzzes the parser of an answer of `POST /v1/store` that has its events as frames.

use strandline::EventFraming;
use strandline::core::storage::Bounds;
use strandline::core::store::StoreAnswer;
use strandline::raw::Framing as _;
use strandline_wire as wire;

const CHECKSUM_AT: usize = 30;
const HEADER_BYTES: usize = 34;

pub(super) fn run(bytes: &[u8]) {
    if !bytes.starts_with(wire::frames::MAGIC) {
        return;
    }
    for body in [bytes.to_vec(), with_checksums(bytes)] {
        if let Ok(answer) = wire::answer::parse(body.into()) {
            check_both_forms(&answer);
        }
    }
}

/// Checks that a client gets the same from frames as from JSON.
pub(super) fn check_both_forms(answer: &StoreAnswer) {
    let frames = wire::frames::encode(answer).expect("the events are valid");
    let from_json = wire::answer::parse(wire::answer::encode(answer).into()).expect("the JSON is valid");
    assert_eq!(wire::answer::parse(frames.into()), Ok(from_json));
}

/// Corrects the checksum of everything that looks like a frame, because a fuzzer would not find it.
fn with_checksums(bytes: &[u8]) -> Vec<u8> {
    let mut body = bytes.to_vec();
    for start in 0..body.len() {
        if let Bounds::Len(len) = EventFraming::bounds(&body[start..])
            && let Some(frame) = body.get_mut(start..start + len)
        {
            let of_header = crc32c::crc32c(&frame[..CHECKSUM_AT]);
            let checksum = crc32c::crc32c_append(of_header, &frame[HEADER_BYTES..]);
            frame[CHECKSUM_AT..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
        }
    }
    body
}
