//! Verifies the segments of a running journal, so that corruption is found while a good backup still exists.
//!
//! A *pass* checks one segment after the other at a limited rate. It also compares each segment with its index. The scrubber
//! changes no segment. It stores its place now and then, so that a program that often restarts still reaches every segment.

use alloc::vec::Vec;

use bytes::Buf as _;

use crate::base::IoFailure;
use crate::storage::index::{Fingerprint, IndexFileId};
use crate::storage::{Ahead, SegmentView};
use crate::{Framing, ReadError, ReadRequest, SegmentFile, SegmentId, Seq, View};

/// The magic and the version of the stored place.
const VERSION_1: u64 = u64::from_le_bytes(*b"SLSP\x01\0\0\0");
/// The rate of the reads, which is about 8 MB in a second.
const BYTES_PER_MS: u64 = 8 * 1024;
/// The pause after a whole pass.
const REST_MS: u64 = 60 * 60 * 1_000;
/// The pause after a read has lacked memory or a file descriptor.
const RETRY_MS: u64 = 1_000;

/// What the driver of a [`Scrubber`] must do before the next poll.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScrubStep {
    /// Read these bytes, and pass them to [`Scrubber::handle_read`].
    Read(ReadRequest),
    /// Wait for this many milliseconds.
    Wait(u64),
    /// Report that a segment is corrupt. The error names a retained record near the first invalid byte.
    Corrupt(ReadError),
    /// Report that a valid segment has other events than its index, and rebuild the index if it is in this file.
    WrongIndex(SegmentId, Option<IndexFileId>),
    /// Replace the [file of the place](super::names::FileName::ScrubPlace) with these bytes. It need not be durable.
    Store(Vec<u8>),
    /// Remove that file.
    Forget,
}

/// The state of the passes over one journal.
#[derive(Debug, Default)]
pub struct Scrubber<F: Framing> {
    /// The pass continues with the segment that has this record.
    next: Seq,
    /// `None` between two passes.
    pass: Option<Pass>,
    check: Option<SegmentCheck<F>>,
    pause_ms: u64,
    /// The place is stored after more than this many bytes.
    store_bytes: u64,
    unstored_bytes: u64,
    has_file: bool,
}

#[derive(Debug)]
struct Pass {
    /// The durable end when the pass began. A writer that is faster than the scrubber thus cannot prolong it.
    end: Seq,
    /// Whether it began with the oldest segment.
    is_whole: bool,
    /// The stored place does not move past a corrupt segment, so a restart soon reports it again.
    has_corrupt: bool,
}

/// The check of the bytes that were durable when it began.
#[derive(Debug)]
struct SegmentCheck<F: Framing> {
    segment: SegmentId,
    ahead: Ahead<F>,
    /// The exclusive end of the records in these bytes.
    end: Seq,
    /// The events that the index had, if all of them were durable.
    indexed: Option<Fingerprint>,
    failure: Option<IoFailure>,
}

impl<F: Framing> Scrubber<F> {
    /// The time from an opening to the first poll. A shorter program thus reads nothing more.
    pub const START_MS: u64 = 60_000;
    /// The usual value of `store_bytes`. A smaller journal needs no stored place, because its pass takes only seconds.
    pub const STORE_BYTES: u64 = 60 << 20;
    /// The length of a stored place.
    pub const FILE_LEN: u64 = 20;

    /// Continues at a stored place. Begins with the oldest segment if there is none, or if it is invalid.
    #[must_use]
    pub fn new(stored: Option<&[u8]>, store_bytes: u64) -> Self {
        let next = stored.and_then(decode_place).unwrap_or(Seq::ZERO);
        Self { next, store_bytes, has_file: stored.is_some(), ..Self::default() }
    }

    /// Returns the next step.
    pub fn poll(&mut self, view: &View<F>) -> ScrubStep {
        loop {
            if self.pause_ms > 0 {
                return ScrubStep::Wait(core::mem::take(&mut self.pause_ms));
            }
            if let Some(request) = self.check.as_ref().and_then(|check| check.ahead.next_read()) {
                return ScrubStep::Read(request);
            }
            let step = match self.check.take() {
                Some(check) => self.end_check(&check, view),
                None => self.begin_check(view),
            };
            if let Some(step) = step {
                return step;
            }
        }
    }

    /// Takes the result of a [`ScrubStep::Read`].
    pub fn handle_read(&mut self, answer: Result<&[u8], IoFailure>) {
        let Some(check) = &mut self.check else { return };
        if answer.is_err_and(|failure| failure.shortage().is_some()) {
            self.pause_ms = RETRY_MS;
            return;
        }
        let bytes = answer.unwrap_or_default();
        check.failure = answer.err();
        check.ahead.handle_read(bytes);
        self.pause_ms = bytes.len() as u64 / BYTES_PER_MS + 1;
    }

    fn begin_check(&mut self, view: &View<F>) -> Option<ScrubStep> {
        let is_whole = self.next <= view.first();
        let pass = self.pass.get_or_insert(Pass { end: view.durable_end(), is_whole, has_corrupt: false });
        self.next = self.next.max(view.first());
        let Some(segment) = view.segment_of(self.next).filter(|_| self.next < pass.end) else {
            return self.end_pass();
        };
        if self.unstored_bytes > self.store_bytes && !pass.has_corrupt {
            self.unstored_bytes = 0;
            self.has_file = true;
            return Some(ScrubStep::Store(encode_place(self.next)));
        }
        self.next = segment.end();
        self.check = Some(SegmentCheck::of(segment, view));
        None
    }

    fn end_check(&mut self, check: &SegmentCheck<F>, view: &View<F>) -> Option<ScrubStep> {
        self.unstored_bytes = self.unstored_bytes.saturating_add(check.ahead.bytes());
        let finding = check.finding(view)?;
        if let ScrubStep::Corrupt(_) = finding
            && let Some(pass) = &mut self.pass
        {
            pass.has_corrupt = true;
        }
        Some(finding)
    }

    fn end_pass(&mut self) -> Option<ScrubStep> {
        let pass = self.pass.take()?;
        self.next = Seq::ZERO;
        self.unstored_bytes = 0;
        if pass.is_whole {
            self.pause_ms = REST_MS;
        }
        let forgets = self.has_file && !pass.has_corrupt;
        self.has_file &= !forgets;
        forgets.then_some(ScrubStep::Forget)
    }
}

impl<F: Framing> SegmentCheck<F> {
    fn of(segment: &SegmentView, view: &View<F>) -> Self {
        let end = segment.end().min(view.durable_end());
        Self {
            segment: segment.id(),
            ahead: Ahead::of(SegmentFile { id: segment.id(), len: segment.durable_bytes() }),
            end,
            indexed: segment.fingerprint().filter(|events| events.end() == end),
            failure: None,
        }
    }

    /// Judges the finished check. A segment that was trimmed meanwhile may have lost its file.
    fn finding(&self, view: &View<F>) -> Option<ScrubStep> {
        let segment = self.segment;
        if self.end <= view.first() {
            return None;
        }
        let valid = self.ahead.valid_start();
        if valid.bytes == self.ahead.bytes() && valid.end == self.end {
            let is_wrong = self.indexed?.digest() != valid.digest;
            return is_wrong.then(|| {
                ScrubStep::WrongIndex(segment, view.segment(segment).and_then(SegmentView::index_file))
            });
        }

        let offset = valid.bytes;
        let expected = valid.end.clamp(view.first(), self.end.previous());
        Some(ScrubStep::Corrupt(match self.failure {
            Some(failure) => ReadError::Failed { segment, offset, expected, failure },
            None => ReadError::Corrupt { segment, offset, expected },
        }))
    }
}

fn encode_place(next: Seq) -> Vec<u8> {
    let mut bytes = [VERSION_1, next.get()].map(u64::to_le_bytes).concat();
    bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
    bytes
}

fn decode_place(bytes: &[u8]) -> Option<Seq> {
    let next = Seq::new(bytes.get(size_of_val(&VERSION_1)..)?.try_get_u64_le().ok()?);
    (encode_place(next) == bytes).then_some(next)
}
