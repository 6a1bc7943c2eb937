//! A program's own framing, which has only the required methods.

use bytes::BytesMut;
use strandline_core::{
    Bounds, DraftError, Event, Frame, Framing, Layout, Mark, OpaqueRecord, RecordFraming, Seq, Timestamp,
};

use crate::disk::{Disk, at, close, open, payloads, small};

#[derive(Clone, Copy, Debug, Default)]
struct Own;

macro_rules! like_records {
    ($(const $name:ident: $type:ty;)*) => { $(const $name: $type = RecordFraming::$name;)* };
    ($(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name($($argument: $type),*) $(-> $result)? { RecordFraming::$name($($argument),*) })*
    };
}
pub(crate) use like_records;

impl Framing for Own {
    type Draft<'a> = &'a [u8];
    type Record<'a> = OpaqueRecord<'a>;

    like_records! {
        const LABEL: &'static str;
        const MAGIC: [u8; 4];
        const FIRST_SEQ: Seq;
        const HEADER_LEN: usize;
        const MARK_LEN: usize;
        const MARK_START: [u8; 4];
        const FRAME_LEN_MIN: usize;
        const PREFIX_LEN: usize;
    }

    like_records! {
        fn layout(version: u8) -> Layout;
        fn stated_version(head: &[u8]) -> Option<u16>;
        fn encode_header(version: u8, first: Seq, out: &mut BytesMut);
        fn stated_first(head: &[u8]) -> Option<Seq>;
        fn measure(draft: &[u8], max: usize) -> Result<usize, DraftError>;
        fn encode(layout: Layout, seq: Seq, now: Timestamp, draft: &[u8], out: &mut BytesMut);
        fn time(draft: &[u8], now: Timestamp) -> Timestamp;
        fn encode_mark(mark: &Mark, latest: Timestamp, out: &mut [u8]);
        fn bounds(prefix: &[u8]) -> Bounds;
        fn decode(frame: &[u8]) -> Option<OpaqueRecord<'_>>;
        fn stated_seq(frame: &[u8]) -> Option<Seq>;
        fn flipped_bit(layout: Layout, frame: &[u8]) -> Option<usize>;
        fn parse_mark(bytes: &[u8]) -> Option<Mark>;
        fn latest_before(mark: &[u8]) -> Option<Timestamp>;
        fn seq(record: OpaqueRecord<'_>) -> Seq;
    }

    fn check(layout: Layout, frame: &[u8]) -> Frame<'_, Self> {
        match RecordFraming::check(layout, frame) {
            Frame::Record(record, layout) => Frame::Record(record, layout),
            Frame::Mark(mark) => Frame::Mark(mark),
            Frame::Foreign => Frame::Foreign,
            Frame::Corrupt => Frame::Corrupt,
        }
    }

    fn as_event<'r, 'a>(_: &'r Self::Record<'a>) -> Option<&'r Event<'a>> {
        None
    }
}

#[test]
fn an_own_framing_stores_single_records_and_has_no_later_versions() {
    let disk = &mut Disk::default();
    let (mut journal, _) = open::<Own>(disk, small(2)).unwrap();
    journal.append(at(1), b"a").unwrap();
    assert_eq!(journal.append_atomic(at(1), &[b"b", b"c"]), Err(DraftError::BatchInVersion1.into()));
    close(journal, disk);
    assert_eq!(payloads(disk), [(0, b"a".to_vec())]);
    assert!(!Own::proves_version(b"PRYJ\x09\0\x09\0"));
}
