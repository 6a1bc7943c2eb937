//! Tries every byte as the start of a frame, and decides which of the valid frames can be used.

use core::ops::Range;

use super::{Advanced, FoundFrame, Invalid, SalvageProgress, SalvageStage, SegmentSalvage, is_zero};
use crate::base::config::PAYLOAD_BYTES_MAX;
use crate::storage::{Bounds, Layout, Mark};
use crate::{Framing, ReadRequest, Seq};

/// The search may compute checksums over this many bytes. Each byte that it skips allows
/// [`CHECKED_PER_SKIPPED`] bytes more. Without a limit, crafted payloads could make the search take hours.
const CHECKED_MIN: u64 = 4 * PAYLOAD_BYTES_MAX as u64;
const CHECKED_PER_SKIPPED: u64 = 64;
/// The most records that may be missing at one place of the last segment. Each one needs a placeholder.
const JUMP_MAX: u64 = 1 << 24;
/// The furthest that the number of an opaque record is assumed to be ahead of the expected one.
const AHEAD_MAX: u64 = 1 << 32;

/// Returns the length of the frame that may begin here. The checksum is not verified. Opaque records have no
/// magic, so their number has to exclude most other bytes.
pub(in crate::storage::recovery) fn plausible_len<F: Framing>(bytes: &[u8], expected: Seq) -> Option<usize> {
    let Bounds::Len(len) = F::bounds(bytes) else { return None };
    let is_plausible = F::HEADER_LEN == 0 || expected.until(F::stated_seq(bytes)?) <= AHEAD_MAX;
    (is_plausible && !is_zero(bytes.get(..F::FRAME_LEN_MIN)?)).then_some(len)
}

impl<F: Framing> SegmentSalvage<F> {
    /// Searches for the next usable frame from `at`. `invalid.is_zero` states whether all skipped bytes
    /// before `at` are zero.
    pub(super) fn search(&mut self, bytes: &[u8], at: u64, mut invalid: Invalid) -> Advanced {
        if at >= self.file.len {
            return Ok(self.skip_to(self.file.len, invalid));
        }

        invalid.is_zero = invalid.is_zero && is_zero(self.window(bytes, at, F::FRAME_LEN_MIN)?);
        let (found, next) = self.probe(bytes, at)?;
        let fits = at > self.position
            && found.as_ref().is_some_and(|found| self.fits(found, at, self.skipped_at(at)));
        match found {
            Some(FoundFrame::Record { seq, layout, .. }) => {
                let jumps = !fits && seq > self.expected && seq <= Seq::LAST && self.may_end_at(seq.next());
                if jumps && !self.runs.is_complete {
                    self.stage = SalvageStage::Survey { at, back: at, invalid };
                    return Ok(SalvageProgress::Continue);
                }
                let may_follow = fits || (jumps && self.is_confirmed(at, layout, invalid));
                if may_follow && (seq == self.expected || !self.runs.is_misplaced(at, seq, self.expected)) {
                    let skipped = self.skip_to(at, invalid);
                    self.expected = seq;
                    return Ok(skipped);
                }
                self.left_out += 1;
            }
            Some(FoundFrame::Mark { .. }) if fits => return Ok(self.skip_to(at, invalid)),
            Some(FoundFrame::Mark { mark, .. }) => self.note_moved(&mark, at),
            _ => {}
        }
        self.stage = SalvageStage::Search { at: next, invalid };
        Ok(SalvageProgress::Continue)
    }

    /// Adds the frame at `at` to the runs.
    pub(super) fn survey(&mut self, bytes: &[u8], at: u64, back: u64, invalid: Invalid) -> Advanced {
        if at >= self.file.len {
            self.runs.is_complete = true;
            self.checked = 0;
            self.checked_far = 0;
            self.stage = SalvageStage::Search { at: back, invalid };
            return Ok(SalvageProgress::Continue);
        }
        let (found, next) = self.probe(bytes, at)?;
        match found {
            Some(FoundFrame::Record { seq, .. }) => self.runs.add_record(at..next, seq),
            Some(FoundFrame::Mark { mark, .. }) => self.runs.add_mark(at..next, self.salt == Some(mark.salt)),
            _ => {}
        }
        self.stage = SalvageStage::Survey { at: next, back, invalid };
        Ok(SalvageProgress::Continue)
    }

    /// Counts the records in the `rest` of a frame that is skipped by its length. Either they are a part of
    /// its payload, or the length is corrupt.
    pub(super) fn count(&mut self, bytes: &[u8], rest: Range<u64>, end: Seq, invalid: Invalid) -> Advanced {
        let to = rest.end.min(self.file.len);
        if rest.start >= to {
            return Ok(self.skip_to(to, invalid));
        }
        let (found, at) = self.probe(bytes, rest.start)?;
        if matches!(found, Some(FoundFrame::Record { seq, .. }) if (self.expected..end).contains(&seq)) {
            self.left_out += 1;
        }
        self.stage = SalvageStage::Count { at, to, end, invalid };
        Ok(SalvageProgress::Continue)
    }

    /// Returns the valid frame at `at`, if there is one, and the next offset at which a frame may begin.
    fn probe(&mut self, bytes: &[u8], at: u64) -> Result<(Option<FoundFrame>, u64), ReadRequest> {
        let rest = self.window(bytes, at, F::FRAME_LEN_MIN)?;
        let Some(last_start) = rest.len().checked_sub(F::FRAME_LEN_MIN) else {
            return Ok((None, self.file.len));
        };
        let mut starts = if is_zero(rest) { 0..0 } else { 0..last_start + 1 };
        let begins = |start: &usize| {
            rest.get(*start..).is_some_and(|rest| self.may_begin_frame(rest, at + *start as u64))
        };
        let start = starts.find(begins).unwrap_or(last_start + 1);
        if start > 0 {
            return Ok((None, at + start as u64));
        }

        let found = self.frame_at(bytes, at)?;
        Ok(match found {
            FoundFrame::Record { len, .. } | FoundFrame::Mark { len, .. } => (Some(found), at + len as u64),
            FoundFrame::Invalid { len, .. } => {
                let checked =
                    if self.states_near(rest, at) { &mut self.checked } else { &mut self.checked_far };
                *checked = checked.saturating_add(len.unwrap_or(0) as u64);
                (None, at + 1)
            }
        })
    }

    /// Whether the checksum of a frame at `at` is worth computing. Unlikely numbers have their own limit, so
    /// that they cannot hide the likely ones.
    fn may_begin_frame(&self, bytes: &[u8], at: u64) -> bool {
        let Some(len) = plausible_len::<F>(bytes, self.expected) else { return false };
        let (checked, skipped) = if self.states_near(bytes, at) {
            (self.checked, self.skipped_at(at))
        } else {
            (self.checked_far, at)
        };
        let checked_max = skipped.saturating_mul(CHECKED_PER_SKIPPED).saturating_add(CHECKED_MIN);
        checked.saturating_add(len as u64) <= checked_max
    }

    fn states_near(&self, bytes: &[u8], at: u64) -> bool {
        F::stated_seq(bytes).is_some_and(|seq| seq >= self.expected && self.is_near(seq, self.skipped_at(at)))
    }

    /// Returns the number of invalid bytes between the last valid record and `at`.
    const fn skipped_at(&self, at: u64) -> u64 {
        self.skipped + at.saturating_sub(self.position)
    }

    /// Whether the segment may have contained all records before `end`.
    fn may_end_at(&self, end: Seq) -> bool {
        match self.next {
            Some(next) => end <= next,
            None => self.expected.until(end) <= JUMP_MAX,
        }
    }

    /// Whether the frames after the record at `at` confirm that the numbers jump there.
    fn is_confirmed(&self, at: u64, layout: Layout, invalid: Invalid) -> bool {
        let Some((run, later)) = self.runs.split(at) else { return false };
        let stated_end = match invalid.len {
            None if invalid.cut_short => self.file.len,
            len => self.position + len.unwrap_or(0) as u64,
        };
        let may_be_payload = run.bytes.end < stated_end && !run.has_own_mark;
        // The checksum of a version 1 event does not cover its number.
        let has_number = F::HEADER_LEN > 0
            || layout.has_marks()
            || run.numbers.start.next() < run.numbers.end
            || later.first().map(|next| next.numbers.start).or(self.next) >= Some(run.numbers.end);
        has_number && !may_be_payload
    }

    /// Notes a mark of this segment that is at the wrong offset, because earlier bytes were removed or repeated.
    /// It still proves that records existed, and the marks after it have moved equally far.
    fn note_moved(&mut self, mark: &Mark, at: u64) {
        if self.salt.is_some() && mark.may_belong_to(self.salt) && self.may_end_at(mark.durable_end) {
            self.shift = mark.offset.wrapping_sub(at);
            self.found.end = self.found.end.max(mark.durable_end);
            self.found.journal_first = mark.first;
        }
    }
}
