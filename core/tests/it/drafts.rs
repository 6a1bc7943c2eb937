//! Checks and corrections of single events.

use bytes::BytesMut;
use strandline_core::storage::{Checksum, DraftError, EventDraft, Layout, OwnedDraft};
use strandline_core::{EventFraming, Framing, RecordFraming, Seq};

use crate::disk::{Disk, at, close, open, small};

#[test]
fn a_check_allows_the_placeholder_but_no_other_reserved_type() {
    let mut disk = Disk::default();
    let (journal, _) = open::<EventFraming>(&mut disk, small(2)).unwrap();
    assert_eq!(journal.check([EventDraft::lost().at(at(7))].into_iter()), Ok(()));
    assert_eq!(
        journal.check([EventDraft::new("strandline.x", "s", b"")].into_iter()),
        Err(DraftError::TypeReserved)
    );
    close(journal, &mut disk);
}

#[test]
fn each_flipped_bit_of_a_version_1_payload_is_found() {
    for checksum in [Checksum::IsoHdlc, Checksum::Castagnoli] {
        let (layout, mut frame) = (Layout { version: 1, checksum }, BytesMut::new());
        EventFraming::encode(
            layout,
            Seq::new(1),
            at(1),
            EventDraft::new("type", "src", b"payload"),
            &mut frame,
        );
        for bit in (frame.len() - 7) * 8..frame.len() * 8 {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(EventFraming::flipped_bit(layout, &flipped), Some(bit));
        }
    }
}

#[test]
fn each_flipped_bit_of_a_version_2_frame_is_found() {
    fn check<F: Framing>(draft: F::Draft<'_>) {
        let mut frame = BytesMut::new();
        F::encode(F::layout(2), Seq::new(1), at(1), draft, &mut frame);
        for bit in 0..frame.len() * 8 {
            let mut flipped = frame.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(F::flipped_bit(F::layout(2), &flipped), Some(bit));
        }
    }
    check::<RecordFraming>(b"a");
    check::<EventFraming>(EventDraft::new("t", "s", b"a"));
}

#[test]
fn an_owned_draft_keeps_its_domain_and_its_time() {
    let owned = OwnedDraft::new("t", "s", "a").domain(3).at(at(7));
    let copy = OwnedDraft::from(owned.as_draft());
    assert_eq!((copy.as_draft().domain, copy.as_draft().timestamp), (3, Some(at(7))));
}

#[test]
fn tags_need_version_4_and_count_towards_the_limit_of_the_payload() {
    assert_eq!([3, 4].map(|version| EventFraming::layout(version).has_tags()), [false, true]);
    let draft = OwnedDraft::new("t", "s", "abc").tag("x");
    assert_eq!(EventFraming::measure(draft.as_draft(), 5), Ok(34 + 2 + 5));
    assert_eq!(
        EventFraming::measure(draft.as_draft(), 4),
        Err(DraftError::PayloadTooLong { len: 5, max: 4 })
    );
}

#[test]
fn the_content_of_an_event_is_the_data_of_a_cloud_event_or_else_its_payload() {
    let cloud_event = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t","data":{"a":1}}"#;
    for (payload, content) in [(cloud_event, r#"{"a":1}"#), ("text", "text")] {
        let (draft, mut frame) = (EventDraft::new("t", "/s", payload.as_bytes()), BytesMut::new());
        EventFraming::encode(EventFraming::layout(2), Seq::new(1), at(1), draft, &mut frame);
        assert_eq!(EventFraming::decode(&frame).unwrap().content(), content.as_bytes());
    }
}
