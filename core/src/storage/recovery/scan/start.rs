//! Finds the place in a journal where a reader can start, so that it need not read everything before.

use alloc::vec::Vec;
use core::marker::PhantomData;
use core::ops::Range;

use bytes::Bytes;

use super::segment::{ValidHead, head_len};
use crate::base::IoFailure;
use crate::storage::files::Naming;
use crate::storage::framing::{Frame, Front, front, possible_marks};
use crate::storage::manifest::{Manifest, confirmed_trim};
use crate::storage::{Layout, Mark};
use crate::{Framing, Listing, ReadRequest, SegmentFile, SegmentId, Seq, Timestamp};

/// The number of bytes that are read at once.
const PIECE: usize = 16 * 1024;

/// A place in a journal where a [`Scan`](crate::Scan) can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StartPoint {
    pub(crate) segment: SegmentId,
    /// The offset of a frame, or 0 to read the segment from its beginning.
    pub(crate) offset: u64,
    /// The first record after `offset`.
    pub(crate) next: Seq,
    from: Seq,
    /// Marks that state this start or an earlier one do not count.
    pub(super) undone: Seq,
}

/// How far a search trusts the start of the journal that the marks state.
#[derive(Clone, Copy)]
struct TrimTrust {
    /// Marks that state this start or an earlier one do not count.
    undone: Seq,
    /// The trim that a manifest confirms. With `None`, the marks need no confirmation.
    stored: Option<Seq>,
}

impl StartPoint {
    /// Returns the place of a frame. `next` is the first record at or after it.
    pub(crate) const fn at(segment: SegmentId, offset: u64, next: Seq) -> Self {
        Self { segment, offset, next, from: next, undone: Seq::ZERO }
    }

    /// Finds the last place in a journal that no needed record precedes. The needed records are those that
    /// are retained, not before `from`, and not before the time `since`. The times of events need not ascend,
    /// because each mark states the latest time before it. Pass a time only if the manifest of the journal
    /// confirms this, because some releases wrote other times.
    ///
    /// `read` reads a part of a file. This calls it a few dozen times, even if the journal has many
    /// gigabytes. If a read fails or finds no mark, the place is earlier than necessary.
    pub fn find<F: Framing>(
        listing: &Listing,
        from: Seq,
        since: Option<Timestamp>,
        read: impl FnMut(ReadRequest) -> Result<Bytes, IoFailure>,
    ) -> Self {
        let trust = TrimTrust { undone: Seq::ZERO, stored: None };
        Self::search::<F>(listing, from, since, trust, read)
    }

    /// Works like [`find`](Self::find), but trusts the marks only as far as the manifest confirms them.
    pub fn find_with<F: Framing>(
        manifest: Option<&Manifest>,
        listing: &Listing,
        (from, since): (Seq, Option<Timestamp>),
        read: impl FnMut(ReadRequest) -> Result<Bytes, IoFailure>,
    ) -> Self {
        let (Some(manifest), Listing::Segments(files)) = (manifest, listing) else {
            let trust = TrimTrust { undone: Seq::ZERO, stored: Some(Seq::ZERO) };
            return Self::search::<F>(listing, from, None, trust, read);
        };

        let since = since.filter(|since| manifest.marks_find(*since));
        if files.iter().any(|file| file.id.0 < manifest.oldest) {
            let trust = TrimTrust { undone: Seq::LAST, stored: None };
            return Self::search::<F>(listing, from, since, trust, read);
        }

        let has_newest = files.iter().any(|file| Some(file.id) == manifest.newest);
        let stored = if has_newest { manifest.trimmed } else { Seq::ZERO };
        let trust = TrimTrust { undone: manifest.undone, stored: Some(stored) };
        Self::search::<F>(listing, from.max(stored), since, trust, read)
    }

    fn search<F: Framing>(
        listing: &Listing,
        from: Seq,
        since: Option<Timestamp>,
        trust: TrimTrust,
        read: impl FnMut(ReadRequest) -> Result<Bytes, IoFailure>,
    ) -> Self {
        let TrimTrust { undone, stored } = trust;
        if listing.naming() == Naming::Bare {
            return Self { segment: Listing::BARE, offset: 0, next: Seq::ZERO, from, undone };
        }
        let files = listing.files();
        let mut search = MarkSearch::<F, _> { read, row: None, piece: None, framing: PhantomData };

        // The newest mark states where the journal starts. The records before that place were trimmed. After a
        // crash, the last file can be empty, so try the file before it too.
        let newest = files.iter().rev().take(2).find_map(|file| search.last_mark(*file, |_| Some(true)));
        let stated = match newest {
            Some(newest) if newest.mark.first > undone => newest.mark.first,
            _ => Seq::ZERO,
        };
        let starts: Vec<_> = files.iter().map(|file| file.id.0).collect();
        let first = stored.map_or(stated, |stored| confirmed_trim(stated, stored, &starts));
        let undone = if first < stated { stated } else { undone };
        let from = files.first().map_or(from, |oldest| oldest.id.0.max(first).max(from));

        // A place is early if the records before it are not needed, by their numbers or by their times.
        // Find the last early file, and then the last early mark in it.
        let is_too_old = |latest: Option<Timestamp>| match (latest, since) {
            (Some(latest), Some(since)) => latest < since,
            _ => false,
        };
        let early = files.partition_point(|file| {
            file.id.0 <= from || search.head(*file).is_some_and(|head| is_too_old(head.latest))
        });
        let Some(file) = files.get(early.saturating_sub(1)).copied() else {
            return Self { segment: SegmentId(from), offset: 0, next: from, from, undone };
        };
        let place = search.last_mark(file, |found| {
            let next = found.next?;
            Some(next <= from || is_too_old(found.latest))
        });
        let offset = place.map_or(0, |found| found.mark.offset);
        let next = place.and_then(|found| found.next).unwrap_or(file.id.0);
        Self { segment: file.id, offset, next, from, undone }
    }

    /// The first needed record that is retained. If there is none, the first needed one.
    #[must_use]
    pub const fn from(&self) -> Seq {
        self.from
    }
}

/// A mark, and what precedes and follows it.
#[derive(Clone, Copy)]
struct FoundMark {
    mark: Mark,
    /// No event before the mark is later.
    latest: Option<Timestamp>,
    /// The first record after the mark. `None` if there is none, or it is invalid.
    next: Option<Seq>,
}

/// Marks without a record between them.
struct MarkRow {
    segment: SegmentId,
    offsets: Range<u64>,
    /// The first record after the marks. `None` if there is none, or it is invalid.
    next: Option<Seq>,
}

/// Bytes of a segment.
struct SegmentPiece {
    segment: SegmentId,
    offset: u64,
    bytes: Bytes,
}

/// Searches segments for marks.
struct MarkSearch<F, R> {
    read: R,
    /// The marks that were followed last. Without this, each mark of a row would read all later ones again.
    row: Option<MarkRow>,
    /// The piece that was read last. It often has the next mark or record too.
    piece: Option<SegmentPiece>,
    framing: PhantomData<F>,
}

impl<F: Framing, R: FnMut(ReadRequest) -> Result<Bytes, IoFailure>> MarkSearch<F, R> {
    /// Returns the last early mark of a segment. All early marks precede all others. `is_early` returns `None`
    /// for a mark about which nothing is known, for example because the record after it is invalid. The search
    /// ignores such marks.
    fn last_mark(
        &mut self,
        file: SegmentFile,
        is_early: impl Fn(&FoundMark) -> Option<bool>,
    ) -> Option<FoundMark> {
        let head = self.head(file)?;
        let first = head.mark?;
        let mut low = first.offset;
        let mut high = file.len;
        while high - low > PIECE as u64 {
            let middle = low + (high - low) / 2;
            match self.next_mark_if_early(file, head, middle..high, &is_early) {
                Some(found) => low = found.mark.offset,
                None => high = middle,
            }
        }

        let mut last = None;
        while let Some(found) = self.next_mark_if_early(file, head, low..high, &is_early) {
            low = found.mark.offset + 1;
            last = Some(found);
        }
        last
    }

    /// Finds the first mark that begins in `range` and that `is_early` can judge. Returns it if it is early.
    fn next_mark_if_early(
        &mut self,
        file: SegmentFile,
        head: ValidHead,
        range: Range<u64>,
        is_early: impl Fn(&FoundMark) -> Option<bool>,
    ) -> Option<FoundMark> {
        let mut at = range.start;
        while at < range.end {
            let bytes = self.read_on(file, at, F::MARK_LEN)?;
            let found = possible_marks::<F>(&bytes).find_map(|(position, window)| {
                let offset = at + position as u64;
                if offset >= range.end {
                    return None;
                }
                let mark = F::parse_mark(window)?;
                let is_own = mark.offset == offset && head.mark.is_some_and(|first| first.salt == mark.salt);
                let is_valid = is_own && matches!(F::check(head.layout, window), Frame::Mark(_));
                is_valid.then(|| (mark, F::latest_before(window)))
            });
            if let Some((mark, latest)) = found {
                drop(bytes);
                let next = self.next_record(file, head.layout, mark.offset);
                // A record with a lower number is stale, and a scan refuses it.
                let next = next.filter(|next| *next >= mark.durable_end.max(head.first));
                let found = FoundMark { mark, latest, next };
                if let Some(is_early) = is_early(&found) {
                    return is_early.then_some(found);
                }
                at = mark.offset + 1;
                continue;
            }

            if bytes.len() < F::MARK_LEN {
                return None;
            }
            // Continue at the first offset where a mark would not have been complete.
            at += (bytes.len() + 1 - F::MARK_LEN) as u64;
        }
        None
    }

    /// Returns the first record after the marks at `start`.
    fn next_record(&mut self, file: SegmentFile, layout: Layout, start: u64) -> Option<Seq> {
        let mut offset = start;
        let mut len = F::MARK_LEN;
        let next = loop {
            if let Some(row) = &mut self.row
                && row.segment == file.id
                && row.offsets.contains(&offset)
            {
                row.offsets.start = row.offsets.start.min(start);
                return row.next;
            }
            let Some(bytes) = self.read_on(file, offset, len) else { break None };
            match front::<F>(layout, &bytes) {
                Front::Whole { frame: Frame::Record(record, _), .. } => break Some(F::seq(record)),
                Front::Whole { len, frame: Frame::Mark(_) } => offset += len as u64,
                Front::Incomplete { need } if need > len => len = need,
                _ => break None,
            }
        };
        self.row = Some(MarkRow { segment: file.id, offsets: start..offset, next });
        next
    }

    /// Returns the verified head of a segment.
    fn head(&mut self, file: SegmentFile) -> Option<ValidHead> {
        let bytes = self.read(file, 0, head_len::<F>())?;
        ValidHead::of::<F>(&bytes, file.id, Naming::Numbered)
    }

    /// Returns at least `need` bytes if the file has them, from the last piece if possible.
    fn read_on(&mut self, file: SegmentFile, offset: u64, need: usize) -> Option<Bytes> {
        if let Some(piece) = &self.piece
            && piece.segment == file.id
            && let Some(skip) = offset.checked_sub(piece.offset).and_then(|skip| usize::try_from(skip).ok())
            && skip.saturating_add(need) <= piece.bytes.len()
        {
            return Some(piece.bytes.slice(skip..));
        }

        // Drop the old piece before the read, so that the caller can reuse its buffer.
        self.piece = None;
        let bytes = self.read(file, offset, need.max(PIECE))?;
        self.piece = Some(SegmentPiece { segment: file.id, offset, bytes: bytes.clone() });
        Some(bytes)
    }

    fn read(&mut self, file: SegmentFile, offset: u64, len: usize) -> Option<Bytes> {
        let left = usize::try_from(file.len.checked_sub(offset)?).unwrap_or(usize::MAX);
        (self.read)(ReadRequest { segment: file.id, offset, len: len.min(left) }).ok()
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::RecordFraming;

    const FIRST: Seq = Seq::new(5);

    #[test]
    fn a_stale_record_after_a_mark_is_not_a_start() {
        let (start, _) = find_after_marks(1, 4);
        assert_eq!((start.offset, start.next), (0, FIRST));
    }

    #[test]
    fn each_mark_of_a_row_is_read_a_few_times() {
        let (start, reads) = find_after_marks(200, 5);
        assert_eq!((start.offset, start.next), (16 + 199 * 40, FIRST));
        assert!(reads < 4 * 200, "{reads}");
    }

    /// Searches a segment of some marks and one record. Also returns the number of reads.
    fn find_after_marks(marks: usize, seq: u64) -> (StartPoint, usize) {
        let (mut file, time) = (BytesMut::new(), Timestamp::default());
        RecordFraming::encode_header(2, FIRST, &mut file);
        for _ in 0..marks {
            let mark = Mark { durable_end: FIRST, salt: 1, offset: file.len() as u64, first: FIRST };
            let mut frame = [0; RecordFraming::MARK_LEN];
            RecordFraming::encode_mark(&mark, time, &mut frame);
            file.extend_from_slice(&frame);
        }
        RecordFraming::encode(RecordFraming::layout(2), Seq::new(seq), time, b"", &mut file);
        let listing =
            Listing::Segments([SegmentFile { id: SegmentId(FIRST), len: file.len() as u64 }].into());
        let (file, mut reads) = (file.freeze(), 0);
        let start = StartPoint::find::<RecordFraming>(&listing, FIRST, None, |request| {
            reads += 1;
            Ok(file.slice(usize::try_from(request.offset).unwrap()..).slice(..request.len))
        });
        (start, reads)
    }
}
