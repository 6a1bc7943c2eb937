//! Decodes single frames, and compares the results with those of a simple second decoder.

use bytes::BytesMut;
use strandline::core::base::PAYLOAD_BYTES_MAX;
use strandline::core::storage::{
    Bounds, Checksum, EventDraft, Frame, FramingKind, Layout, Links, OwnedDraft,
};
use strandline::core::{EventFraming, Framing, RecordFraming, Timestamp};

use super::agreement::Known;
use super::plain::{NEXT, Owned, PREVIOUS, Plain, PlainMark, Sum, frame as plain_frame, links};
use super::plain_encode::seal;

pub(super) fn run(bytes: &[u8]) {
    let Some((control, bytes)) = bytes.split_first() else { return };
    let version = if control & 2 == 0 { 1 } else { 2 + (control >> 3 & 1) };
    match control & 1 {
        0 => decode::<RecordFraming>(version, control & 4 != 0, bytes),
        _ => {
            let later = if version == 3 { control >> 4 & 3 } else { 0 };
            decode::<EventFraming>(version + later, control & 4 != 0, bytes);
        }
    }
}

/// Decodes the bytes. If `sealed`, first corrects the checksum, because a fuzzer cannot guess it.
fn decode<F: Writable>(version: u8, sealed: bool, bytes: &[u8]) {
    let mut bytes = bytes.to_vec();
    if let (true, Bounds::Len(len)) = (sealed, F::bounds(&bytes))
        && let Some(frame) = bytes.get_mut(..len)
    {
        seal(F::KIND, frame);
    }
    call_all::<F>(&bytes);
    let Bounds::Len(len) = F::bounds(&bytes) else {
        let plain = plain_frame(F::KIND, version, &mut Sum::default(), &bytes);
        assert!(matches!(plain, Plain::NoLength | Plain::Unreadable), "{plain:?}");
        return;
    };
    assert!(len >= F::FRAME_LEN_MIN, "a frame of {len} bytes is too short");
    assert!(
        len <= PAYLOAD_BYTES_MAX + F::FRAME_LEN_MIN + 2 * usize::from(u16::MAX),
        "a frame of {len} bytes is too long"
    );
    let layout = F::layout(version);
    let (stated, wanted) = (F::links(&bytes), links(F::KIND, &bytes));
    assert_eq!((stated.previous, F::continues(&bytes)), (wanted & PREVIOUS != 0, wanted & NEXT != 0));
    if version == 1 && wanted != 0 {
        // `bounds` does not know the version, in which this length is unreadable.
        let found = bytes.get(..len).map(|held| F::check(layout, held));
        return assert!(matches!(found, None | Some(Frame::Foreign | Frame::Corrupt)), "{found:?}");
    }
    let Some(held) = bytes.get(..len) else {
        let plain = plain_frame(F::KIND, version, &mut Sum::default(), &bytes);
        assert_eq!(plain, Plain::CutShort);
        return;
    };
    let found = F::check(layout, held);
    let plain = plain_frame(F::KIND, version, &mut Sum::default(), held);
    match (found, plain) {
        (Frame::Record(record, layout), Plain::Record(_, wanted)) => {
            assert_eq!(F::own(record), wanted);
            assert_eq!(F::own(F::decode(held).expect("check() accepted the record")), wanted);
            check_encoding::<F>(layout, &wanted, held);
            check_truncations::<F>(layout, held);
        }
        (Frame::Mark(mark), Plain::Mark(_, wanted)) => {
            let (durable_end, first) = (mark.durable_end.get(), mark.first.get());
            assert_eq!(PlainMark { durable_end, salt: mark.salt, offset: mark.offset, first }, wanted);
            assert_eq!(F::parse_mark(held), Some(mark));
            assert!(F::decode(held).is_none(), "a mark was decoded as a record");
            let mut again = vec![0; F::MARK_LEN];
            let version = if F::KIND == FramingKind::Event { held[4] } else { version };
            F::encode_mark_in(F::layout(version), &mark, F::stamp(held), &mut again);
            assert_eq!(again, held);
            check_truncations::<F>(layout, held);
        }
        (Frame::Foreign, Plain::Foreign(_)) => check_truncations::<F>(layout, held),
        (Frame::Corrupt, Plain::Corrupt(_)) => {}
        (found, plain) => panic!("check() returned {found:?}, but the simple decoder returned {plain:?}"),
    }
}

/// Calls every function that accepts any bytes. None of them may panic.
fn call_all<F: Known>(bytes: &[u8]) {
    let _ = (F::decode(bytes), F::parse_mark(bytes), FramingKind::detect(bytes));
    let _ = (F::stated_version(bytes), F::stated_first(bytes), F::decode(bytes).map(F::own));
    for version in 1..=6 {
        let _ = F::check(F::layout(version), bytes);
    }
}

fn check_encoding<F: Writable>(layout: Layout, record: &Owned, held: &[u8]) {
    let mut again = BytesMut::new();
    // A segment with erasures has events of several versions.
    let layout = if layout.has_erasures() { F::layout(held[4]) } else { layout };
    let is_erased =
        F::decode(held).is_some_and(|record| F::as_event(&record).is_some_and(strandline::Event::is_erased));
    assert_eq!(is_erased, layout.has_erasures());
    if layout.has_erasures() {
        let event = EventFraming::decode(held).expect("only events are erased");
        let draft = event.verbatim().into();
        EventFraming::encode_linked((layout, F::links(held)), event.seq, event.timestamp, draft, &mut again);
        assert_eq!(again, held, "the erased event encodes to different bytes");
    } else if F::write((layout, F::links(held)), record, &mut again) {
        assert_eq!(again, held, "the record encodes to different bytes");
    }
}

/// Checks that a frame is never accepted if its end is missing.
fn check_truncations<F: Known>(layout: Layout, held: &[u8]) {
    // A long frame has too many lengths to check all of them. Check the last 40 and about 64 others.
    let step = (held.len() / 64).max(1);
    let edges = held.len().saturating_sub(40);
    for cut in (0..edges).step_by(step).chain(edges..held.len()) {
        let part = &held[..cut];
        match F::bounds(part) {
            Bounds::Short => {}
            Bounds::Len(len) => assert!(len > cut, "{cut} bytes contain a whole frame"),
            Bounds::Unreadable => panic!("the first {cut} bytes of a frame are unreadable"),
        }
        let plain = plain_frame(F::KIND, layout.version, &mut Sum::default(), part);
        assert!(matches!(plain, Plain::NoLength | Plain::CutShort), "{plain:?}");
    }
}

/// A framing whose decoded records can be encoded again.
trait Writable: Known {
    /// Returns the timestamp of a frame.
    fn stamp(frame: &[u8]) -> Timestamp;
    /// Encodes the record. Returns whether the result must be equal to the original frame.
    fn write(place: (Layout, Links), record: &Owned, out: &mut BytesMut) -> bool;
}

impl Writable for RecordFraming {
    fn stamp(_: &[u8]) -> Timestamp {
        Timestamp::from_millis(0)
    }

    fn write(place: (Layout, Links), record: &Owned, out: &mut BytesMut) -> bool {
        let measured =
            Self::measure(&record.payload, PAYLOAD_BYTES_MAX).expect("a decoded record is within the limits");
        Self::encode_linked(place, record.seq.into(), Self::stamp(&[]), &record.payload, out);
        assert_eq!(out.len(), measured);
        true
    }
}

impl Writable for EventFraming {
    fn stamp(frame: &[u8]) -> Timestamp {
        Timestamp::from_millis(super::plain::number::<8>(frame, 22).cast_signed())
    }

    fn write(place: (Layout, Links), record: &Owned, out: &mut BytesMut) -> bool {
        let Owned { domain, event_type, source, tags, payload, .. } = record;
        let draft = EventDraft { domain: *domain, ..EventDraft::new(event_type, source, payload) };
        let draft = OwnedDraft::from(draft).tagged(tags);
        let measured = draft.check();
        Self::encode_linked(
            place,
            record.seq.into(),
            Timestamp::from_millis(record.timestamp),
            draft.as_draft(),
            out,
        );
        assert!(measured.is_err() || measured == Ok(out.len()));
        // The encoder writes CRC-32/ISO-HDLC if the checksum algorithm of a version 1 file is undecided. The
        // frame may contain CRC-32C instead. The two are certainly equal only for an empty payload.
        place.0.version > 1 || place.0.checksum != Checksum::Undecided || payload.is_empty()
    }
}
