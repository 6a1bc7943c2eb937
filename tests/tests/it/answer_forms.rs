//! An answer of a server means the same as frames and as JSON, and its frames show nothing more.

use bytes::{Bytes, BytesMut};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use strandline_core::storage::{CallId, Links, OwnedDraft, Position};
use strandline_core::store::{EventPositions, Page, StoreAnswer, StoreId};
use strandline_core::{EventFraming, Framing as _, Seq, Timestamp};
use strandline_wire as wire;

const IDENTITY_BYTE: u8 = b'~';

fn position(random: &mut StdRng, seq: u64) -> Position {
    let [history, digest] = [(); 2].map(|()| random.random_range(1..=u64::MAX));
    let text = match random.random() {
        true => format!("{seq}@v2.{history:016x}.{digest:016x}"),
        false => format!("{seq}@{history:016x}"),
    };
    text.parse().unwrap()
}

fn stored(version: u8, links: Links, seq: u64, event: &OwnedDraft) -> Bytes {
    let mut frame = BytesMut::new();
    let form = (EventFraming::layout(version), links);
    EventFraming::encode_linked(form, Seq::new(seq), Timestamp::from_millis(7), event.as_draft(), &mut frame);
    frame.freeze()
}

/// Returns a frame of any version, with anything that this version can store.
fn frame(random: &mut StdRng, seq: u64) -> Bytes {
    let version = random.random_range(1..=EventFraming::VERSION_MAX);
    let byte_max = if random.random() { b'z' } else { u8::MAX };
    let payload: Vec<u8> =
        (0..random.random_range(0..40)).map(|_| random.random_range(0..=byte_max)).collect();
    let mut event = OwnedDraft::new("tÿpe", "/\"source", payload).domain(random.random_range(1..=255));
    event = event.at(Timestamp::from_millis(random.random()));
    if matches!(version, 4 | 6) {
        event = event.tagged((0..random.random_range(0..3)).map(|tag| format!("tag {}", tag / 2)));
        event = event.tagged(random.random::<bool>().then(|| CallId(random.random()).tag()));
    }
    if version >= 5 {
        event = event.erased(random.random::<bool>().then_some([IDENTITY_BYTE; _]));
    }
    let links = if version >= 3 { Links::at(random.random_range(0..3), 3) } else { Links::NONE };
    stored(version, links, seq, &event)
}

fn page(random: &mut StdRng) -> Page {
    let mut page = page_of(Vec::new());
    page.position = position(random, 50);
    page.cursor = position(random, 50);
    page.has_more = random.random();
    let has_positions: bool = random.random();
    for seq in 1..random.random_range(1..8) {
        let frame = frame(random, seq);
        let own = position(random, seq);
        let batch_end = if EventFraming::continues(&frame) { position(random, seq + 2) } else { own };
        page.positions.extend(has_positions.then_some(EventPositions { own, batch_end }));
        page.frames.push(frame);
    }
    page
}

const fn page_of(frames: Vec<Bytes>) -> Page {
    Page {
        frames,
        position: Position::START,
        cursor: Position::START,
        has_more: false,
        positions: Vec::new(),
    }
}

const fn answer_of(pages: Vec<Page>) -> StoreAnswer {
    StoreAnswer {
        pages,
        cursor: Position::START,
        is_fresh: true,
        stored: None,
        conflict: None,
        has_turn: false,
        store: StoreId::Unknown,
    }
}

fn answer(seed: u64) -> StoreAnswer {
    let random = &mut StdRng::seed_from_u64(seed);
    let pages = (0..random.random_range(0..4)).map(|_| page(random)).collect();
    StoreAnswer {
        cursor: position(random, 50),
        is_fresh: random.random(),
        stored: random.random::<bool>().then_some(Seq::new(3)),
        conflict: random.random::<bool>().then_some(Seq::new(4)),
        has_turn: random.random(),
        ..answer_of(pages)
    }
}

fn parse(body: &[u8]) -> Result<StoreAnswer, String> {
    wire::answer::parse(Bytes::copy_from_slice(body))
}

fn contains(body: &[u8], part: &[u8]) -> bool {
    body.windows(part.len()).any(|window| window == part)
}

#[test]
fn both_forms_give_a_client_the_same_bytes() {
    for seed in 0..2_000 {
        let answer = answer(seed);
        let body = wire::frames::encode(&answer).unwrap();
        assert_eq!(parse(&body).unwrap(), parse(&wire::answer::encode(&answer)).unwrap(), "seed {seed}");
        assert!(
            !contains(&body, b"strandline.call:") && !contains(&body, &[IDENTITY_BYTE; 8]),
            "seed {seed}"
        );

        let held: usize = answer.pages.iter().flat_map(|page| &page.frames).map(Bytes::len).sum();
        assert!(held + body.capacity() <= wire::answer::memory_of(&answer), "seed {seed}");
    }
}

#[test]
fn a_shorter_or_longer_body_is_refused() {
    for seed in 0..20 {
        let body = wire::frames::encode(&answer(seed)).unwrap();
        assert!((0..body.len()).all(|len| parse(&body[..len]).is_err()), "seed {seed}");
        assert!(parse(&[&body[..], &[0]].concat()).is_err(), "seed {seed}");
    }
}

#[test]
fn a_flipped_bit_in_a_frame_is_refused() {
    let frame = stored(4, Links::NONE, 1, &OwnedDraft::new("t", "s", "payload").tag("a"));
    let body = wire::frames::encode(&answer_of(vec![page_of(vec![frame.clone()])])).unwrap();
    assert!(body.ends_with(&frame));
    for bit in 8 * (body.len() - frame.len())..8 * body.len() {
        let mut changed = body.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert!(parse(&changed).is_err(), "bit {bit}");
    }
}

#[test]
fn an_old_source_that_would_turn_into_tags_is_not_sent_as_a_frame() {
    let frame = stored(2, Links::NONE, 1, &OwnedDraft::new("t", "s\x1fadmin", ""));
    assert_eq!(wire::frames::encode(&answer_of(vec![page_of(vec![frame])])), None);
}

#[test]
fn a_body_has_the_documented_bytes() {
    let frame = stored(4, Links::at(0, 2), 1, &OwnedDraft::new("t", "s", ""));
    let own = "1@v2.0000000000000002.0000000000000003".parse().unwrap();
    let batch_end = "4@0000000000000005".parse().unwrap();
    let page = Page { positions: vec![EventPositions { own, batch_end }], ..page_of(vec![frame.clone()]) };
    let answer = answer_of(vec![page]);

    let json = wire::answer::encode(&answer_of(vec![page_of(Vec::new())]));
    let json_len = u32::try_from(json.len()).unwrap().to_le_bytes();
    let positions = [1_u64, 2, 3, 4, 5, 0].map(u64::to_le_bytes).concat();
    let body = [&b"SLFA"[..], &json_len, &json, b"\x01\0\0\0\x01", &frame, &positions].concat();
    assert_eq!(parse(&body).as_ref(), Ok(&answer));
    assert_eq!(wire::frames::encode(&answer), Some(body));
}
