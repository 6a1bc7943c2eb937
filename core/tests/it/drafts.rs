//! Checks and corrections of single events.

use bytes::BytesMut;
use strandline_core::{Checksum, DraftError, EventDraft, EventFraming, Framing, Layout, Seq};

use crate::disk::{Disk, at, close, open, small};

#[test]
fn a_check_allows_the_placeholder_but_no_other_reserved_type() {
    let mut disk = Disk::default();
    let (journal, _) = open::<EventFraming>(&mut disk, small(2)).unwrap();
    assert_eq!(journal.check(EventDraft::lost().at(at(7))), Ok(()));
    assert_eq!(journal.check(EventDraft::new("strandline.x", "s", b"")), Err(DraftError::TypeReserved));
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
