//! Finds every valid record of a corrupt segment, before and after the invalid bytes.
//!
//! A scan stops at the first invalid byte, because it only has to reach a verdict. This search continues:
//!
//! 1. If one flipped bit explains the invalid frame, it corrects the bit.
//! 2. If the next frame begins where the invalid one ends, it skips only the invalid one.
//! 3. Otherwise, it tries every byte as the start of a frame. It accepts a record if the skipped bytes are
//!    long enough for all records that are missing before it.
//! 4. If more records are missing, bytes were removed or the record is misplaced. The later records decide.
//!
//! It counts the valid records that it cannot use.

mod cause;
mod correct;
mod runs;
mod search;
mod start;

use core::marker::PhantomData;

pub use cause::{Cause, InvalidBytes, InvalidRange, cause_of_missing, wrong_header};
pub use correct::CorrectedBit;
use correct::{CORRECTED_LEN_MAX, correct};
use runs::Runs;
pub(super) use search::plausible_len;
pub use start::{first_despite_name, first_of_version_1, newer_version, proven_first};

use super::scan::is_zero;
use crate::storage::framing::{Front, front};
use crate::storage::{Frame, Layout, Mark};
use crate::{Framing, ReadRequest, SegmentFile, Seq};

/// The next step of a salvage.
#[derive(Debug)]
pub enum SalvageStep<'a, F: Framing> {
    /// The caller must read these bytes, and pass them to the next call of [`SegmentSalvage::poll`].
    Read(ReadRequest),
    /// A valid record.
    Record {
        /// The record.
        record: F::Record<'a>,
        /// The offset of its frame in the file.
        offset: u64,
    },
    /// A single flipped bit was corrected. The next step returns the record, unless the bit was in a mark.
    Corrected(CorrectedBit),
    /// No frame in these bytes can be used. The range is empty if records are missing between two frames.
    Invalid(InvalidRange),
    /// The segment ends here.
    End(SalvagedSegment),
}

/// A summary of the valid frames in a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SalvagedSegment {
    /// The number of valid records.
    pub records: u64,
    /// The number of valid marks.
    pub marks: u64,
    /// The exclusive end of the valid records. If a mark proves that later records existed, the end of those.
    pub end: Seq,
    /// The start of the journal according to the newest mark. Older records were trimmed.
    pub journal_first: Seq,
}

/// The search for the valid records of one segment. It needs the bytes of one frame at a time.
///
/// ```
/// use strandline_core::storage::SalvageStep;
/// use strandline_core::{RecordFraming, SegmentFile, SegmentId, SegmentSalvage, Seq};
///
/// // A version 1 segment with the record "hi". Its first letter has a flipped bit.
/// let mut file = b"PRYJ\x01\0\0\0\0\0\0\0\0\0\0\0".to_vec();
/// let record = [&2u32.to_le_bytes()[..], &0u64.to_le_bytes(), b"hi"].concat();
/// file.extend_from_slice(&record);
/// file.extend_from_slice(&crc32c::crc32c(&record).to_le_bytes());
/// file[28] ^= 1;
///
/// let segment = SegmentFile { id: SegmentId(Seq::ZERO), len: file.len() as u64 };
/// let mut salvage = SegmentSalvage::<RecordFraming>::new(segment, Seq::ZERO, None);
/// let mut bytes = Vec::new();
/// let mut found = Vec::new();
/// loop {
///     match salvage.poll(&mut bytes) {
///         SalvageStep::Read(request) => {
///             let from = request.offset as usize;
///             bytes = file[from..from + request.len].to_vec();
///         }
///         SalvageStep::Record { record, .. } => found.push(record.payload.to_vec()),
///         SalvageStep::Corrected(corrected) => assert_eq!((corrected.offset, corrected.bit), (28, 0)),
///         SalvageStep::Invalid(range) => panic!("{range:?}"),
///         SalvageStep::End(_) => break,
///     }
/// }
/// assert_eq!(found, [b"hi"]);
/// ```
#[derive(Debug)]
pub struct SegmentSalvage<F: Framing> {
    file: SegmentFile,
    /// The first number of the next segment. `None` for the last one.
    next: Option<Seq>,
    /// The layout of the frames. `None` until a valid frame is found.
    layout: Option<Layout>,
    salt: Option<u64>,
    /// The last requested read. The caller passes its bytes to [`poll`](Self::poll).
    request: ReadRequest,
    /// The offset of the next frame.
    position: u64,
    /// The sequence number of the next record.
    expected: Seq,
    /// The number of invalid bytes since the last valid record. It limits how many records can be missing.
    skipped: u64,
    stage: SalvageStage,
    /// The total length in bytes of the frames whose checksums the current search found to be wrong.
    checked: u64,
    /// Like `checked`, for frames whose numbers are far from the expected one. It adds up over all searches.
    checked_far: u64,
    /// The records in the rest of the file. Empty until the numbers jump.
    runs: Runs,
    /// The stated offset of the last moved mark minus its real one, wrapping.
    shift: u64,
    left_out: u64,
    /// The highest durable end of all marks.
    proven_end: Seq,
    found: SalvagedSegment,
    framing: PhantomData<F>,
}

#[derive(Clone, Copy, Debug)]
enum SalvageStage {
    /// Read the frame at `position`.
    Frame,
    /// Correct the invalid frame at `position`.
    Correct(Invalid),
    /// Check the frame after the invalid one.
    NextFrame(Invalid),
    /// Try every byte from `at`.
    Search { at: u64, invalid: Invalid },
    /// Collect the runs from `at` to the end of the file. Then continue the search at `back`.
    Survey { at: u64, back: u64, invalid: Invalid },
    /// Count the records before the number `end` in the bytes `at..to` of the invalid frame. Then skip it.
    Count { at: u64, to: u64, end: Seq, invalid: Invalid },
}

/// An invalid frame.
#[derive(Clone, Copy, Debug)]
struct Invalid {
    /// The length of the frame, if it is readable and within the file.
    len: Option<usize>,
    /// Whether the file ends inside the frame.
    cut_short: bool,
    /// Whether all bytes that the search has examined so far are zero.
    is_zero: bool,
}

/// The result of reading the frame at an offset.
enum FoundFrame {
    Record { len: usize, seq: Seq, layout: Layout },
    Mark { len: usize, mark: Mark },
    Invalid { len: Option<usize>, cut_short: bool },
}

/// The result of [`SegmentSalvage::advance`]: a [`SalvageStep`] without borrowed bytes.
enum SalvageProgress {
    Continue,
    Record { offset: u64, len: usize },
    Corrected(CorrectedBit),
    Invalid(InvalidRange),
    End,
}

/// The progress of one stage, or the read without which it cannot begin.
type Advanced = Result<SalvageProgress, ReadRequest>;

impl<F: Framing> SegmentSalvage<F> {
    /// Starts to search a segment whose first record has the number `first`. `next` is the first number of
    /// the next segment, or `None` for the last one.
    #[must_use]
    pub fn new(file: SegmentFile, first: Seq, next: Option<Seq>) -> Self {
        Self {
            file,
            next,
            layout: None,
            salt: None,
            request: ReadRequest { segment: file.id, offset: 0, len: 0 },
            position: F::HEADER_LEN as u64,
            expected: first,
            skipped: 0,
            stage: SalvageStage::Frame,
            checked: 0,
            checked_far: 0,
            runs: Runs::default(),
            shift: 0,
            left_out: 0,
            proven_end: first,
            found: SalvagedSegment::default(),
            framing: PhantomData,
        }
    }

    /// Returns the next step. `bytes` must be those of the last [`SalvageStep::Read`], or empty before the
    /// first read. If they are fewer than requested, the search assumes that the file ends there. It corrects
    /// a flipped bit directly in `bytes`.
    pub fn poll<'a>(&mut self, bytes: &'a mut [u8]) -> SalvageStep<'a, F> {
        if bytes.len() < self.request.len {
            self.file.len = self.file.len.min(self.request.offset + bytes.len() as u64);
        }
        loop {
            match self.advance(bytes) {
                Ok(SalvageProgress::Continue) => {}
                Err(request) => {
                    self.request = request;
                    return SalvageStep::Read(request);
                }
                Ok(SalvageProgress::Record { offset, len }) => {
                    let start = usize::try_from(offset - self.request.offset).unwrap_or(usize::MAX);
                    let frame = bytes.get(start..).and_then(|rest| rest.get(..len));
                    // The frame was valid before, so it can be decoded.
                    return match frame.and_then(F::decode) {
                        Some(record) => SalvageStep::Record { record, offset },
                        None => SalvageStep::End(self.end()),
                    };
                }
                Ok(SalvageProgress::Corrected(corrected)) => return SalvageStep::Corrected(corrected),
                Ok(SalvageProgress::Invalid(range)) => return SalvageStep::Invalid(range),
                Ok(SalvageProgress::End) => return SalvageStep::End(self.end()),
            }
        }
    }

    /// Returns the number of valid records that were not returned, for example because their numbers repeat.
    /// All of them are inside the invalid ranges.
    #[must_use]
    pub const fn left_out(&self) -> u64 {
        self.left_out
    }

    /// Returns the end of the records that the marks so far prove durable.
    #[must_use]
    pub fn proven_end(&self) -> Seq {
        self.proven_end.max(self.found.end)
    }

    /// Returns the frame of the record that [`poll`](Self::poll) has just returned with this offset.
    #[must_use]
    pub fn frame<'a>(&self, bytes: &'a [u8], offset: u64) -> &'a [u8] {
        let at =
            |offset: u64| usize::try_from(offset.saturating_sub(self.request.offset)).unwrap_or(usize::MAX);
        bytes.get(at(offset)..at(self.position)).unwrap_or_default()
    }

    fn end(&self) -> SalvagedSegment {
        SalvagedSegment { end: self.expected.max(self.found.end), ..self.found }
    }

    fn advance(&mut self, bytes: &mut [u8]) -> Advanced {
        match self.stage {
            SalvageStage::Frame => self.read_frame(bytes),
            SalvageStage::Correct(invalid) => self.correct(bytes, invalid),
            SalvageStage::NextFrame(invalid) => self.check_next_frame(bytes, invalid),
            SalvageStage::Search { at, invalid } => self.search(bytes, at, invalid),
            SalvageStage::Survey { at, back, invalid } => self.survey(bytes, at, back, invalid),
            SalvageStage::Count { at, to, end, invalid } => self.count(bytes, at..to, end, invalid),
        }
    }

    fn read_frame(&mut self, bytes: &[u8]) -> Advanced {
        let offset = self.position;
        if offset >= self.file.len {
            return Ok(SalvageProgress::End);
        }
        let found = self.frame_at(bytes, offset)?;
        if !self.fits(&found, offset, self.skipped) {
            let invalid = Invalid { len: None, cut_short: false, is_zero: false };
            self.stage = match found {
                FoundFrame::Record { .. } | FoundFrame::Mark { .. } => {
                    SalvageStage::Search { at: offset, invalid }
                }
                FoundFrame::Invalid { len, cut_short } => {
                    SalvageStage::Correct(Invalid { len, cut_short, ..invalid })
                }
            };
            return Ok(SalvageProgress::Continue);
        }

        match found {
            FoundFrame::Record { len, seq, layout } => {
                self.position += len as u64;
                debug_assert!(self.position <= self.file.len, "a salvaged record is inside its file");
                self.skipped = 0;
                self.layout = Some(layout);
                self.expected = seq.next();
                self.found.records += 1;
                Ok(SalvageProgress::Record { offset, len })
            }
            FoundFrame::Mark { len, mark } => {
                let frame = self.window(bytes, offset, len)?;
                self.layout = Some(self.layout_of(frame));
                self.position += len as u64;
                self.salt = Some(mark.salt);
                // A mark after invalid bytes can prove that these bytes contained records. The next record
                // then has a higher number.
                self.expected = self.expected.max(mark.durable_end);
                self.proven_end = self.proven_end.max(mark.durable_end);
                self.found.marks += 1;
                self.found.journal_first = mark.first;
                Ok(SalvageProgress::Continue)
            }
            FoundFrame::Invalid { .. } => Ok(SalvageProgress::End),
        }
    }

    fn correct(&mut self, bytes: &mut [u8], mut invalid: Invalid) -> Advanced {
        let position = self.position;
        let len = self.window(bytes, position, CORRECTED_LEN_MAX)?.len().min(CORRECTED_LEN_MAX);
        let start = usize::try_from(position - self.request.offset).unwrap_or(usize::MAX);
        let frame = bytes.get_mut(start..).and_then(|rest| rest.get_mut(..len)).unwrap_or_default();
        invalid.is_zero = is_zero(frame.get(..F::FRAME_LEN_MIN).unwrap_or(frame));
        // If the frame states a higher number than expected, its first bytes are probably corrupt. Its length
        // is then probably wrong too, so the file may not end inside the frame.
        invalid.cut_short &= F::stated_seq(frame).is_none_or(|seq| seq <= self.expected);
        self.stage = SalvageStage::NextFrame(invalid);
        if invalid.is_zero {
            return Ok(SalvageProgress::Continue);
        }

        let mut seq = None;
        let layout = self.layout.unwrap_or_else(|| stated_layout::<F>(frame));
        // `read_frame` must accept the corrected frame. Otherwise, it could be corrected again without end.
        let corrected = correct::<F>(layout, frame, &mut |frame| match frame {
            Frame::Record(record, _) => {
                seq = Some(F::seq(*record));
                seq == Some(self.expected) && self.record_fits(self.expected, self.skipped)
            }
            Frame::Mark(mark) => {
                seq = None;
                self.mark_fits(mark, position, 0) && self.mark_fits(mark, position, self.skipped)
            }
            Frame::Foreign | Frame::Corrupt => false,
        });
        let Some(bit) = corrected else { return Ok(SalvageProgress::Continue) };

        self.stage = SalvageStage::Frame;
        let offset = position + (bit / 8) as u64;
        let bit = u8::try_from(bit % 8).unwrap_or_default();
        Ok(SalvageProgress::Corrected(CorrectedBit { offset, bit, seq }))
    }

    /// Continues after the invalid frame if its length leads to the next frame.
    fn check_next_frame(&mut self, bytes: &[u8], invalid: Invalid) -> Advanced {
        if !invalid.is_zero
            && let Some(len) = invalid.len
        {
            let len = len as u64;
            let at = self.position + len;
            let is_right = if at == self.file.len {
                self.may_be_last_frame(bytes)?
            } else {
                self.leads_to_frame(bytes, len)?
            };
            if is_right {
                let end = match self.frame_at(bytes, at)? {
                    FoundFrame::Record { seq, .. } => seq,
                    _ => Seq::new(u64::MAX),
                };
                self.stage = SalvageStage::Count { at: self.position + 1, to: at, end, invalid };
                return Ok(SalvageProgress::Continue);
            }
        }

        let invalid = Invalid { is_zero: true, ..invalid };
        self.stage = SalvageStage::Search { at: self.position, invalid };
        Ok(SalvageProgress::Continue)
    }

    /// Whether the next frame begins `len` bytes after the invalid one.
    fn leads_to_frame(&self, bytes: &[u8], len: u64) -> Result<bool, ReadRequest> {
        let at = self.position + len;
        let found = self.frame_at(bytes, at)?;
        // One frame contains at most one record, so at most one number may be missing.
        let continues = match &found {
            FoundFrame::Record { seq, .. } => *seq <= self.expected.next(),
            FoundFrame::Mark { mark, .. } => mark.durable_end <= self.expected.next(),
            FoundFrame::Invalid { .. } => false,
        };
        Ok(continues && self.fits(&found, at, self.skipped + len))
    }

    /// Whether the invalid frame can reach the end of the file, as its length states. It cannot if more
    /// records precede the next segment, or if a mark ends the file. No payload can imitate either.
    fn may_be_last_frame(&self, bytes: &[u8]) -> Result<bool, ReadRequest> {
        if self.skipped == 0 && self.next.is_some_and(|next| next > self.expected.next()) {
            return Ok(false);
        }
        let at = self.file.len.saturating_sub(F::MARK_LEN as u64);
        if at <= self.position || self.salt.is_none() {
            return Ok(true);
        }
        let found = self.frame_at(bytes, at)?;
        let skipped = self.skipped + (at - self.position);
        let ends_with_mark = matches!(found, FoundFrame::Mark { .. }) && self.fits(&found, at, skipped);
        Ok(!ends_with_mark)
    }

    fn skip_to(&mut self, to: u64, invalid: Invalid) -> SalvageProgress {
        // Another program may have shortened the file.
        let to = to.max(self.position);
        let range = InvalidRange {
            from: self.position,
            to,
            expected: self.expected,
            cut_short: invalid.cut_short && to >= self.file.len,
            is_zero: invalid.is_zero,
        };
        self.skipped += to - self.position;
        self.position = to;
        self.stage = SalvageStage::Frame;
        self.checked = 0;
        SalvageProgress::Invalid(range)
    }

    /// Whether the skipped bytes are long enough for the records from `expected` up to, but not including,
    /// `seq`.
    fn is_near(&self, seq: Seq, skipped: u64) -> bool {
        self.expected.until(seq) <= skipped / F::FRAME_LEN_MIN as u64
    }

    /// Whether a valid frame at `at` belongs there, `skipped` bytes after the last valid frame.
    fn fits(&self, found: &FoundFrame, at: u64, skipped: u64) -> bool {
        match found {
            FoundFrame::Record { seq, .. } => self.record_fits(*seq, skipped),
            FoundFrame::Mark { mark, .. } => self.mark_fits(mark, at, skipped),
            FoundFrame::Invalid { .. } => false,
        }
    }

    fn record_fits(&self, seq: Seq, skipped: u64) -> bool {
        let is_before_next = skipped == 0 || self.next.is_none_or(|next| seq < next);
        seq >= self.expected && seq <= Seq::LAST && self.is_near(seq, skipped) && is_before_next
    }

    fn mark_fits(&self, mark: &Mark, at: u64, skipped: u64) -> bool {
        (mark.offset == at || mark.offset == at.wrapping_add(self.shift))
            && mark.may_belong_to(self.salt)
            && self.is_near(mark.durable_end, skipped)
            && (skipped == 0 || self.next.is_none_or(|next| mark.durable_end <= next))
    }

    fn frame_at(&self, bytes: &[u8], at: u64) -> Result<FoundFrame, ReadRequest> {
        let mut need = F::FRAME_LEN_MIN;
        loop {
            let rest = self.window(bytes, at, need)?;
            let layout = self.layout_of(rest);
            return Ok(match front::<F>(layout, rest) {
                Front::Incomplete { need: more } if more as u64 <= self.file.len.saturating_sub(at) => {
                    need = more;
                    continue;
                }
                Front::Incomplete { .. } => FoundFrame::Invalid { len: None, cut_short: true },
                Front::Unreadable => FoundFrame::Invalid { len: None, cut_short: false },
                Front::Whole { len, frame: Frame::Record(record, layout) } => {
                    FoundFrame::Record { len, seq: F::seq(record), layout }
                }
                Front::Whole { len, frame: Frame::Mark(mark) } => FoundFrame::Mark { len, mark },
                Front::Whole { len, .. } => FoundFrame::Invalid { len: Some(len), cut_short: false },
            });
        }
    }

    /// Returns the bytes from `at`: at least `need`, or all up to the end of the file. If `bytes` does not
    /// contain them, returns the read that the caller must perform.
    fn window<'b>(&self, bytes: &'b [u8], at: u64, need: usize) -> Result<&'b [u8], ReadRequest> {
        let left = usize::try_from(self.file.len.saturating_sub(at)).unwrap_or(usize::MAX);
        let start = at.checked_sub(self.request.offset).and_then(|start| usize::try_from(start).ok());
        let held = start.and_then(|start| bytes.get(start..)).unwrap_or_default();
        let held = held.get(..left).unwrap_or(held);
        if held.len() >= need.min(left) {
            return Ok(held);
        }
        let len = need.max(ReadRequest::LEN_MAX).min(left);
        Err(ReadRequest { segment: self.file.id, offset: at, len })
    }

    /// Returns the layout with which a frame is checked. If the first mark is corrupt, only a later mark or an erased event
    /// shows that the file has erasures.
    fn layout_of(&self, frame: &[u8]) -> Layout {
        let stated = stated_layout::<F>(frame);
        match self.layout {
            Some(known) if !known.has_marks() || known.with_erasures() != stated => known,
            _ => stated,
        }
    }
}

/// Returns the layout that a frame states. Opaque records state no version, and the newest one reads those of
/// all others.
fn stated_layout<F: Framing>(frame: &[u8]) -> Layout {
    if F::HEADER_LEN > 0 {
        return F::layout(F::VERSION_MAX);
    }
    let Some(stated) = F::stated_version(frame) else { return F::layout(F::VERSION_MAX) };
    match u8::try_from(stated) {
        Ok(version) if (1..=F::VERSION_MAX).contains(&version) => F::layout(version),
        _ => F::layout(2),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::storage::EventDraft;
    use crate::{EventFraming, SegmentId, Timestamp};

    #[test]
    fn a_version_1_event_with_an_impossible_number_is_skipped_and_not_corrected() {
        let mut file = BytesMut::new();
        let (layout, draft) = (EventFraming::layout(1), EventDraft::new("t", "s", b"payload"));
        EventFraming::encode(layout, Seq::LAST.next(), Timestamp::default(), draft, &mut file);
        let segment = SegmentFile { id: SegmentId(Seq::LAST), len: file.len() as u64 };
        let mut salvage = SegmentSalvage::<EventFraming>::new(segment, Seq::LAST.next(), None);
        assert!(matches!(salvage.poll(&mut []), SalvageStep::Read(_)));
        let step = salvage.poll(&mut file);
        assert!(matches!(step, SalvageStep::Invalid(InvalidRange { from: 0, to: 43, .. })), "{step:?}");
    }
}
