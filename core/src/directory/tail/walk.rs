//! Verifies the frames after a known place in a segment.

use core::hash::Hasher as _;

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use super::{Files, Setback};
use crate::base::{IoCause, PAYLOAD_BYTES_MAX};
use crate::storage::files::Naming;
use crate::storage::framing::{Frame, Front, front};
use crate::storage::recovery::ValidHead;
use crate::storage::{Batch, Layout, Links, Mark, Refusal, StartPoint};
use crate::{Framing, ReadRequest, SegmentId, Seq};

/// The length of the first read at the end of a journal, in bytes. Each further read is four times as long.
const PEEK_BYTES: usize = 512;
/// The longest read. Every frame and every atomic batch is shorter.
const READ_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX;
/// The first and the last bytes of a frame identify it, because they include its number and its checksum.
const HEAD_BYTES: usize = 34;
const TAIL_BYTES: usize = 4;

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
    digest.write(frame.get(..HEAD_BYTES).unwrap_or(frame));
    digest.write(frame.get(frame.len().saturating_sub(TAIL_BYTES)..).unwrap_or(frame));
}

fn digest_of(frame: &[u8]) -> u64 {
    let mut digest = SipHasher13::new();
    add_frame(&mut digest, frame);
    digest.finish()
}

/// A boundary between two frames that is not inside an atomic batch.
#[derive(Clone, Copy, Debug)]
pub(super) struct WalkPlace {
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
pub(super) enum ChunkEnd {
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
    pub(super) after_records: WalkPlace,
    /// The place after the marks that follow them.
    pub(super) after_marks: WalkPlace,
    pub(super) last_mark: Option<Mark>,
    pub(super) stop: ChunkEnd,
}

/// A place that a walk has reached. Its anchor is computed later, because only the last places need one.
#[derive(Clone, Copy)]
struct Boundary<'a> {
    place: WalkPlace,
    /// The frame before the place. `None` at the start of the walk, where the place has its anchor already.
    frame: Option<&'a [u8]>,
}

impl Boundary<'_> {
    fn anchored(self) -> WalkPlace {
        match self.frame {
            Some(frame) => WalkPlace { anchor: (frame.len(), digest_of(frame)), ..self.place },
            None => self.place,
        }
    }
}

impl WalkPlace {
    /// Returns the place before the first record of a segment. `None` if the file has no valid beginning.
    pub(super) fn start<F: Framing>(
        files: &mut dyn Files,
        segment: SegmentId,
        naming: Naming,
    ) -> Result<Option<Self>, Setback> {
        let bytes = read(files, segment, 0, F::HEADER_LEN + F::MARK_LEN)?;
        let Some(valid) = ValidHead::of::<F>(&bytes, segment, naming) else { return Ok(None) };
        let ValidHead { layout, first, mark, records_at: offset, .. } = valid;
        let Ok(head_len) = usize::try_from(offset) else { return Ok(None) };
        let Some(head) = bytes.get(..head_len) else { return Ok(None) };
        let anchor = (head.len(), digest_of(head));
        let salt = mark.map(|mark| mark.salt);
        Ok(Some(Self { segment, offset, seq: first, layout, salt, anchor, is_behind: false }))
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
        let before = Self { offset, seq, ..self };
        let can_grow = false;
        let after = before.walk::<F>(bytes, can_grow, seq).after_marks;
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
                ChunkEnd::More(need)
                    if len < ReadRequest::LEN_MAX || chunk.after_marks.offset == self.offset =>
                {
                    len = need.max(4 * len).min(READ_BYTES_MAX);
                }
                stop => {
                    // Check the anchor after the read. A check before it would miss this race:
                    // 1. The follower finds the anchor unchanged.
                    // 2. The writer removes that frame, and writes other frames.
                    // 3. The follower reads bytes that do not continue its place.
                    self.check_anchor(files)?;

                    let is_behind = matches!(stop, ChunkEnd::More(_));
                    if chunk.records.is_empty() && is_behind {
                        chunk.after_records = chunk.after_marks;
                    }
                    chunk.after_records.is_behind = is_behind;
                    chunk.after_marks.is_behind = is_behind;
                    return Ok(chunk);
                }
            }
        }
    }

    /// Whether this place is unchanged, and neither a frame nor the next segment follows it.
    pub(super) fn is_last<F: Framing>(&self, files: &mut dyn Files) -> bool {
        let Ok(rest) = self.read::<F>(files, self.seq) else { return false };
        if rest.stop != ChunkEnd::End || rest.after_marks.offset != self.offset {
            return false;
        }

        let next = SegmentId(self.seq);
        if next == self.segment {
            // A segment without records has no successor.
            return true;
        }
        let answer = files.read(ReadRequest { segment: next, offset: 0, len: 1 });
        answer.is_err_and(|failure| failure.cause == IoCause::NotFound)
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
            let head = read(files, self.segment, start, HEAD_BYTES)?;
            let tail = read(files, self.segment, self.offset - TAIL_BYTES as u64, TAIL_BYTES)?;
            [head, tail].concat().into()
        };
        if digest_of(&ends) == digest { Ok(()) } else { Err(Setback::Stale) }
    }

    /// Verifies the bytes after this place. `can_grow` is true if a longer read may return more.
    fn walk<F: Framing>(&self, bytes: Bytes, can_grow: bool, limit: Seq) -> Chunk<F> {
        let mut here = *self;
        let mut at = 0;
        let mut last_mark = None;
        let mut after_records = Boundary { place: here, frame: None };
        let mut after_marks = after_records;

        let stop = loop {
            let rest = bytes.get(at..).unwrap_or_default();
            let is_boundary = here.offset == after_marks.place.offset;
            let (len, is_mark) = match front::<F>(here.layout, rest) {
                Front::Incomplete { need } if can_grow => break ChunkEnd::More(at + need),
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
                        break ChunkEnd::Limit;
                    }
                    here.seq = here.seq.next();
                    here.layout = layout;
                    (len, false)
                }
                _ if is_boundary && rest.iter().take(PEEK_BYTES).all(|byte| *byte == 0) => {
                    break ChunkEnd::End;
                }
                _ => {
                    let peeked = rest.get(..PEEK_BYTES).unwrap_or(rest);
                    break ChunkEnd::Invalid(SipHasher13::new().hash(peeked) ^ here.offset);
                }
            };

            let frame = rest.get(..len).unwrap_or_default();
            at += len;
            here.offset = here.offset.saturating_add(len as u64);
            if is_mark {
                after_marks = Boundary { place: here, frame: Some(frame) };
            } else if !F::continues(frame) {
                after_records = Boundary { place: here, frame: Some(frame) };
                after_marks = after_records;
            }
        };

        let after_records = after_records.anchored();
        let after_marks = after_marks.anchored();
        debug_assert!(after_records.seq <= limit.max(self.seq), "a chunk ends at its limit");
        debug_assert_eq!(after_marks.seq, after_records.seq, "no place is inside an atomic batch");
        let records = Batch::new(bytes, self.seq, after_records.seq);
        Chunk { records, after_records, after_marks, last_mark, stop }
    }

    fn links_fit(&self, links: Links, is_boundary: bool) -> bool {
        links.previous != is_boundary && (links == Links::NONE || self.layout.has_batches())
    }
}
