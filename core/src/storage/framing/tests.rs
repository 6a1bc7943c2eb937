//! Counts the bytes that a scan verifies. That takes a third framing, which only this crate can implement.

use core::sync::atomic::{AtomicUsize, Ordering};

use super::*;
use crate::storage::{ScanOptions, ScanStep, Verdict};
use crate::{Listing, Scan, SegmentFile, SegmentId};

static VERIFIED_BYTES: AtomicUsize = AtomicUsize::new(0);

macro_rules! like_records {
    ($(const $name:ident: $type:ty;)*) => { $(const $name: $type = RecordFraming::$name;)* };
    ($(fn $name:ident($($argument:ident: $type:ty),*) $(-> $result:ty)?;)*) => {
        $(fn $name($($argument: $type),*) $(-> $result)? { RecordFraming::$name($($argument),*) })*
    };
}

/// Reads opaque records, and adds each verified frame to [`VERIFIED_BYTES`].
#[derive(Clone, Copy, Debug, Default)]
struct Counting;

impl sealed::Sealed for Counting {}

impl Framing for Counting {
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
        const VERSION_MAX: u8;
    }

    like_records! {
        fn layout(version: u8) -> Layout;
        fn stated_version(head: &[u8]) -> Option<u16>;
        fn encode_header(version: u8, first: Seq, out: &mut BytesMut);
        fn stated_first(head: &[u8]) -> Option<Seq>;
        fn measure(draft: &[u8], max: usize) -> Result<usize, DraftError>;
        fn encode_linked(place: (Layout, Links), seq: Seq, now: Timestamp, draft: &[u8], out: &mut BytesMut);
        fn time(draft: &[u8], now: Timestamp) -> Timestamp;
        fn encode_mark_in(layout: Layout, mark: &Mark, latest: Timestamp, out: &mut [u8]);
        fn bounds(prefix: &[u8]) -> Bounds;
        fn links(frame: &[u8]) -> Links;
        fn proves_version(head: &[u8]) -> bool;
        fn decode(frame: &[u8]) -> Option<OpaqueRecord<'_>>;
        fn stated_seq(frame: &[u8]) -> Option<Seq>;
        fn flipped_bit(layout: Layout, frame: &[u8]) -> Option<usize>;
        fn parse_mark(bytes: &[u8]) -> Option<Mark>;
        fn latest_before(mark: &[u8]) -> Option<Timestamp>;
        fn seq(record: OpaqueRecord<'_>) -> Seq;
    }

    fn check(layout: Layout, frame: &[u8]) -> Frame<'_, Self> {
        VERIFIED_BYTES.fetch_add(frame.len(), Ordering::Relaxed);
        match RecordFraming::check(layout, frame) {
            Frame::Record(record, layout) => Frame::Record(record, layout),
            Frame::Mark(mark) => Frame::Mark(mark),
            Frame::Foreign => Frame::Foreign,
            Frame::Corrupt => Frame::Corrupt,
        }
    }

    fn tags<'a: 'a>(_: &'a [u8]) -> Tags<'a> {
        Tags::NONE
    }

    fn as_event<'r, 'a>(_: &'r Self::Record<'a>) -> Option<&'r Event<'a>> {
        None
    }
}

/// Returns a segment with one atomic batch of 300 records between two marks.
fn long_batch() -> BytesMut {
    let (layout, now) = (RecordFraming::layout(3), Timestamp::default());
    let add_mark = |end, file: &mut BytesMut| {
        let mark = Mark { durable_end: Seq::new(end), salt: 1, offset: file.len() as u64, first: Seq::ZERO };
        let mut frame = [0; RecordFraming::MARK_LEN];
        RecordFraming::encode_mark_in(layout, &mark, now, &mut frame);
        file.extend_from_slice(&frame);
    };

    let mut file = BytesMut::new();
    RecordFraming::encode_header(3, Seq::ZERO, &mut file);
    add_mark(0, &mut file);
    for index in 0..300 {
        let place = (layout, Links::at(index, 300));
        RecordFraming::encode_linked(place, Seq::new(index as u64), now, &[7; 10_000], &mut file);
    }
    add_mark(300, &mut file);
    file
}

#[test]
fn a_long_batch_is_not_verified_again_after_each_read() {
    let file = long_batch();
    let listing =
        Listing::Segments([SegmentFile { id: SegmentId(Seq::ZERO), len: file.len() as u64 }].into());
    let mut step = Scan::<Counting>::start(listing, ScanOptions::default());
    let report = loop {
        match step {
            ScanStep::Done(_, report) => break *report,
            ScanStep::Read(request, scan) => {
                let rest = &file[usize::try_from(request.offset).unwrap()..];
                step = scan.resume(Ok(&rest[..request.len.min(rest.len())]));
            }
        }
    };
    assert_eq!((report.verdict, report.end), (Verdict::Sound, Seq::new(300)));
    let verified = VERIFIED_BYTES.load(Ordering::Relaxed);
    assert!(verified < 3 * file.len(), "{verified} bytes");
}
