//! Verifies the frames after a known place in a segment.

use core::hash::Hasher as _;

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use super::{Files, Setback};
use crate::files::Naming;
use crate::framing::{Frame, Front, front};
use crate::{
    Batch, Framing, IoCause, Layout, Links, Mark, PAYLOAD_BYTES_MAX, ReadRequest, Refusal, SegmentId, Seq,
    StartPoint,
};

/// The length of the first read at the end of a journal, in bytes. Each further read is four times as long.
const PEEK_BYTES: usize = 512;
/// The longest read. Every frame and every atomic batch is shorter.
const READ_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX;
/// The number of first and last bytes that identify a frame. They include its number and its checksum.
const ENDS: (usize, usize) = (34, 4);

/// Reads up to `len` bytes.
pub(super) fn read(
    files: &mut dyn Files,
    segment: SegmentId,
    offset: u64,
    len: usize,
) -> Result<Bytes, Setback> {
    let read = files.read(ReadRequest { segment, offset, len });
    read.map_err(|failure| Refusal::Unreadable { segment, offset, failure }.into())
}

/// Adds a frame to a digest. A CRC would not do, because the CRC of bytes that end with their CRC is constant.
pub(super) fn add_frame(digest: &mut SipHasher13, frame: &[u8]) {
    digest.write(frame.get(..ENDS.0).unwrap_or(frame));
    digest.write(frame.get(frame.len().saturating_sub(ENDS.1)..).unwrap_or(frame));
}

fn digest_of(frame: &[u8]) -> u64 {
    let mut digest = SipHasher13::new();
    add_frame(&mut digest, frame);
    digest.finish()
}

/// A boundary between two frames that is not inside an atomic batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct Place {
    pub(super) segment: SegmentId,
    pub(super) offset: u64,
    /// The first record after the place.
    pub(super) seq: Seq,
    pub(super) layout: Layout,
    salt: Option<u64>,
    /// The length and the digest of the frame before the place. If that frame changes, the place is stale.
    anchor: (usize, u64),
    /// Whether many bytes probably follow.
    is_behind: bool,
}

/// The reason why a chunk ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    /// The next record, or the end of its atomic batch, is past the limit.
    Limit,
    /// The read ended inside a frame, which needs a read of this many bytes.
    More(usize),
    /// The file ends, or zeros follow.
    End,
    /// An invalid frame or an incomplete atomic batch follows. The number is a digest of the last bytes read.
    Invalid(u64),
}

/// The valid frames of one read.
pub(super) struct Chunk<F: Framing> {
    /// The records of complete atomic batches.
    pub(super) records: Batch<F>,
    /// The place after these records. Unlike a mark after it, a durable record survives a power loss.
    pub(super) after_records: Place,
    /// The place after the marks that follow them.
    pub(super) after_marks: Place,
    pub(super) last_mark: Option<Mark>,
    pub(super) stop: Stop,
}

impl Place {
    /// Returns the place before the first record of a segment. `None` if the file has no valid beginning.
    pub(super) fn start<F: Framing>(
        files: &mut dyn Files,
        segment: SegmentId,
        naming: Naming,
    ) -> Result<Option<Self>, Setback> {
        let bytes = read(files, segment, 0, F::HEADER_LEN + F::MARK_LEN)?;
        Ok(Layout::of_head::<F>(&bytes, segment, naming).and_then(|(layout, salt, seq, offset)| {
            let head = bytes.get(..usize::try_from(offset).ok()?)?;
            let anchor = (head.len(), digest_of(head));
            Some(Self { segment, offset, seq, layout, salt, anchor, is_behind: false })
        }))
    }

    /// Returns the place after a later mark of the same segment, which the record `seq` follows. Returns this
    /// place if the mark is gone.
    pub(super) fn after_mark<F: Framing>(
        self,
        files: &mut dyn Files,
        offset: u64,
        seq: Seq,
    ) -> Result<Self, Setback> {
        let bytes = read(files, self.segment, offset, F::MARK_LEN)?;
        let after = Self { offset, seq, ..self }.walk::<F>(bytes, false, seq).after_marks;
        Ok(if after.offset > offset { after } else { self })
    }

    /// Reads the next records before `limit`. Fails if the place is stale.
    pub(super) fn read<F: Framing>(&self, files: &mut dyn Files, limit: Seq) -> Result<Chunk<F>, Setback> {
        let mut len = if self.is_behind { ReadRequest::LEN_MAX } else { PEEK_BYTES };
        loop {
            let bytes = read(files, self.segment, self.offset, len)?;
            let can_grow = bytes.len() == len && len < READ_BYTES_MAX;
            let mut chunk = self.walk::<F>(bytes, can_grow, limit);
            match chunk.stop {
                Stop::More(need) if len < ReadRequest::LEN_MAX || chunk.after_marks.offset == self.offset => {
                    len = need.max(4 * len).min(READ_BYTES_MAX);
                }
                stop => {
                    // The anchor is checked last, so that it vouches for the bytes of the chunk.
                    self.check_anchor(files)?;
                    if chunk.records.is_empty() && matches!(stop, Stop::More(_)) {
                        chunk.after_records = chunk.after_marks;
                    }
                    let is_behind = matches!(stop, Stop::More(_));
                    (chunk.after_records.is_behind, chunk.after_marks.is_behind) = (is_behind, is_behind);
                    return Ok(chunk);
                }
            }
        }
    }

    /// Whether this place is unchanged, and neither a frame nor the next segment follows it.
    pub(super) fn is_last<F: Framing>(&self, files: &mut dyn Files) -> bool {
        let is_empty = |rest: Chunk<F>| rest.stop == Stop::End && rest.after_marks.offset == self.offset;
        let next = ReadRequest { segment: SegmentId(self.seq), offset: 0, len: 1 };
        self.read::<F>(files, self.seq).is_ok_and(is_empty)
            && (next.segment == self.segment
                || files.read(next).is_err_and(|failure| failure.cause == IoCause::NotFound))
    }

    /// Returns this place as the start of a scan.
    pub(super) fn point(&self) -> StartPoint {
        StartPoint::at(self.segment, self.offset, self.seq)
    }

    fn check_anchor(&self, files: &mut dyn Files) -> Result<(), Setback> {
        let (len, digest) = self.anchor;
        let start = self.offset.saturating_sub(len as u64);
        let ends = if len <= PEEK_BYTES {
            read(files, self.segment, start, len)?
        } else {
            let first = read(files, self.segment, start, ENDS.0)?;
            [first, read(files, self.segment, self.offset - ENDS.1 as u64, ENDS.1)?].concat().into()
        };
        if digest_of(&ends) == digest { Ok(()) } else { Err(Setback::Stale) }
    }

    /// Verifies the bytes after this place. `can_grow` is true if a longer read may return more.
    fn walk<F: Framing>(&self, bytes: Bytes, can_grow: bool, limit: Seq) -> Chunk<F> {
        let (mut here, mut at, mut last_mark) = (*self, 0, None);
        // Each place comes with the frame before it. Only the last ones need a digest.
        let (mut after_records, mut after_marks) = ((here, None), (here, None));
        let stop = loop {
            let rest = bytes.get(at..).unwrap_or_default();
            let is_boundary = here.offset == after_marks.0.offset;
            let (len, is_mark) = match front::<F>(here.layout, rest) {
                Front::Incomplete { need } if can_grow => break Some(Stop::More(at + need)),
                Front::Whole { len, frame: Frame::Mark(mark) }
                    if is_boundary && mark.fits(here.salt, here.offset, here.seq) =>
                {
                    last_mark = Some(mark);
                    (len, true)
                }
                Front::Whole { len, frame: Frame::Record(record, layout) }
                    if F::seq(record) == here.seq
                        && here.seq <= Seq::LAST
                        && here.links_fit(F::links(rest), is_boundary) =>
                {
                    if here.seq >= limit {
                        break Some(Stop::Limit);
                    }
                    (here.seq, here.layout) = (here.seq.next(), layout);
                    (len, false)
                }
                _ => break None,
            };
            let frame = rest.get(..len).unwrap_or_default();
            (at, here.offset) = (at + len, here.offset.saturating_add(len as u64));
            if is_mark {
                after_marks = (here, Some(frame));
            } else if !F::continues(frame) {
                (after_records, after_marks) = ((here, Some(frame)), (here, Some(frame)));
            }
        };
        let stop = stop.unwrap_or_else(|| {
            let rest = bytes.get(at..).unwrap_or_default();
            let is_end = here.offset == after_marks.0.offset && rest.iter().take(PEEK_BYTES).all(|b| *b == 0);
            let digest = || SipHasher13::new().hash(rest.get(..PEEK_BYTES).unwrap_or(rest)) ^ here.offset;
            if is_end { Stop::End } else { Stop::Invalid(digest()) }
        });
        let [after_records, after_marks] = [after_records, after_marks].map(|(place, frame)| Self {
            anchor: frame.map_or(place.anchor, |frame: &[u8]| (frame.len(), digest_of(frame))),
            ..place
        });
        debug_assert!(after_records.seq <= limit.max(self.seq), "a chunk ends at its limit");
        debug_assert_eq!(after_marks.seq, after_records.seq, "no place is inside an atomic batch");
        let records = Batch::new(bytes, self.seq, after_records.seq);
        Chunk { records, after_records, after_marks, last_mark, stop }
    }

    fn links_fit(&self, links: Links, is_boundary: bool) -> bool {
        links.previous != is_boundary && (links == Links::NONE || self.layout.has_batches())
    }
}
