//! Reads records in order, from any position.

use core::marker::PhantomData;

use bytes::Bytes;

use crate::base::{IoCause, IoFailure};
use crate::storage::Layout;
use crate::storage::framing::Batch;
use crate::storage::framing::{Frame, Front, front};
use crate::storage::index::SegmentView;
use crate::{Framing, ReadRequest, SegmentId, Seq, View};

/// How far a cursor reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadUpTo {
    /// Only durable records, which no crash can remove.
    #[default]
    Durable,
    /// Also written records, which a power loss can remove.
    Written,
}

/// The result of [`Cursor::poll`].
#[derive(Clone, Debug)]
pub enum CursorStep<F: Framing> {
    /// The next records.
    Records(Batch<F>),
    /// The caller must read these bytes and pass them to [`Cursor::handle_read`].
    Read(ReadRequest),
    /// All records up to the end were returned.
    CaughtUp,
    /// The journal dropped records before the cursor reached them. The cursor continues at `first`.
    Trimmed {
        /// The oldest retained record.
        first: Seq,
    },
    /// The cursor's position is after the end of the journal. It comes from another journal, or from written
    /// records that a power loss removed.
    PastEnd {
        /// The exclusive end of the journal.
        end: Seq,
    },
}

/// The advice for a saved state whose position does not fit. That state may be all that is left of trimmed events.
pub(crate) const KEEP_STATE: &str = "keep the saved state until you have built a new one from the first event. If old events were trimmed, that needs their archive: see docs/store-reference.md#a-stale-position";

/// Why a cursor cannot read the next record.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The read failed. The next poll requests the same bytes.
    #[error("segment {segment}, offset {offset}, record {expected}: {failure}")]
    Failed {
        /// The segment that was read.
        segment: SegmentId,
        /// The offset where the read began.
        offset: u64,
        /// The next record to read.
        expected: Seq,
        /// The cause of the failure.
        failure: IoFailure,
    },
    /// The file is shorter than the journal expects.
    #[error(
        "segment {segment}: the file ends at offset {end}, before record {expected}, because another program truncated it; run `strandline verify`"
    )]
    Shrank {
        /// The segment that was read.
        segment: SegmentId,
        /// The length of the file.
        end: u64,
        /// The next record to read.
        expected: Seq,
    },
    /// The next record, or a mark before it, is corrupt.
    #[error("segment {segment}: record {expected} at offset {offset} is corrupt; run `strandline verify`")]
    Corrupt {
        /// The segment that was read.
        segment: SegmentId,
        /// The offset of the first invalid byte.
        offset: u64,
        /// The next record to read.
        expected: Seq,
    },
    /// A selection reaches events that the journal no longer has. Any of them may have matched.
    #[error(
        "the events before {first} were trimmed, so the selection may be incomplete; start from a saved state that covers them (`start_from` or `after`), or call `skip_trimmed` on a selection"
    )]
    Trimmed {
        /// The oldest retained event.
        first: Seq,
    },
    /// A selection reaches events that a salvage could not recover, or that were unreadable when the index was
    /// built. Any of them may have matched.
    #[error(
        "events {from} to {to} are lost or corrupt, so the selection may be incomplete; run `strandline doctor` and restore a backup, or continue without them after `strandline accept-loss`"
    )]
    Lost {
        /// The first of these events.
        from: Seq,
        /// The last of these events.
        to: Seq,
    },
    /// A selection starts after an event that the journal does not have.
    #[error(
        "the selection starts after event {after}, but the journal ends with {last}, so this number comes from another journal or from before a restore; {KEEP_STATE}"
    )]
    PastEnd {
        /// The event after which the selection starts.
        after: Seq,
        /// The last durable event.
        last: Seq,
    },
    /// The journal has no index of events, and cannot build one, because it stopped after a failure.
    #[error("the journal stopped before its events were indexed; open the journal again")]
    NotIndexed,
    /// A saved position belongs to another journal, or to events that a restore or a loss has replaced.
    #[error(
        "the position {position} does not fit this journal: it is from before a restore or a loss, from a different journal, or from an event that was not durable; {KEEP_STATE}"
    )]
    OtherHistory {
        /// The saved position.
        position: crate::storage::Position,
    },
    /// A selection covers the place where the journal has lost its newest events. Any of them may have matched.
    #[error(
        "the events from {from} on were lost, and any of them may have matched; restore a backup, or stop the program and run `strandline accept-loss`"
    )]
    Unaccepted {
        /// The first lost number, which a new event may have by now.
        from: Seq,
    },
    /// A feed has returned all its durable matches, and gets no more, because the journal stopped after a failure.
    #[error(
        "the feed gets no more events, because the journal stopped: {}; reopen the journal, and follow it after the last position",
        cause_of_stop(failure.as_ref())
    )]
    Poisoned {
        /// The disk operation that failed. `None` if a thread panicked during a commit.
        failure: Option<IoFailure>,
    },
}

fn cause_of_stop(failure: Option<&IoFailure>) -> &dyn core::fmt::Display {
    match failure {
        Some(failure) => failure,
        None => &"a thread panicked during a commit",
    }
}

/// The position of a reader in a journal. The reader owns the cursor and passes the current [`View`] to each
/// call.
///
/// Call [`poll`](Self::poll) repeatedly. It returns batches of records, and requests for bytes that are not
/// in memory. A returned batch does not end inside an atomic batch, unless the caller's `end` is inside it, or
/// the next record is corrupt.
#[derive(Debug)]
pub struct Cursor<F: Framing> {
    /// The next record to return.
    next: Seq,
    until: ReadUpTo,
    /// A known offset at or before the record `next`, where the next read can begin. `None` if none is known.
    place: Option<ReadStart>,
    /// The outstanding read.
    pending_read: Option<PendingRead>,
    /// The minimum length of the next read, because a shorter one did not cover the next record, mark or
    /// atomic batch.
    need: usize,
    /// Whether to read a single event, because a longer read failed.
    reads_one: bool,
    /// Whether to return the records of an atomic batch that precede a corrupt one.
    divides_corrupt: bool,
    ready: Option<Batch<F>>,
    framing: PhantomData<fn() -> F>,
}

#[derive(Clone, Copy, Debug)]
struct ReadStart {
    segment: SegmentId,
    offset: u64,
    /// The first record at or after the offset.
    seq: Seq,
}

#[derive(Clone, Copy, Debug)]
struct PendingRead {
    place: ReadStart,
    layout: Layout,
    len: usize,
    /// The length of the segment in bytes. If a record would end after it, the length in the record is
    /// corrupt.
    segment_bytes: u64,
    limit: Seq,
}

impl<F: Framing> Cursor<F> {
    /// Creates a cursor that starts with the record `from`, or with the oldest retained record if that is
    /// later.
    #[must_use]
    pub const fn new(from: Seq, until: ReadUpTo) -> Self {
        Self {
            next: from,
            until,
            place: None,
            pending_read: None,
            need: 0,
            reads_one: false,
            divides_corrupt: false,
            ready: None,
            framing: PhantomData,
        }
    }

    /// Creates a cursor for a caller that reports each corrupt record, and continues after it.
    pub(crate) const fn reporting_corrupt(from: Seq) -> Self {
        let mut cursor = Self::new(from, ReadUpTo::Durable);
        cursor.divides_corrupt = true;
        cursor
    }

    /// Whether a read is outstanding.
    pub(crate) const fn awaits_read(&self) -> bool {
        self.pending_read.is_some()
    }

    /// Whether the cursor reads a single event at a time.
    pub(crate) const fn reads_one(&self) -> bool {
        self.reads_one
    }

    /// Limits each read to a single event until a read succeeds. This has no effect without an index of
    /// events.
    pub(crate) const fn read_one(&mut self) {
        self.reads_one = true;
        self.need = 0;
    }

    /// Gives a batch back to the cursor, so that the next poll delivers it again.
    pub(crate) fn put_back(&mut self, batch: Batch<F>) {
        debug_assert_eq!(batch.end(), self.next, "only the last batch is given back");
        self.next = batch.first();
        self.ready = Some(batch);
    }

    /// The next record that the cursor will return.
    #[must_use]
    pub const fn next_seq(&self) -> Seq {
        self.next
    }

    /// Returns the next records, or the read that is needed to get them.
    pub fn poll(&mut self, view: &View<F>) -> CursorStep<F> {
        self.poll_before(view, Seq::new(u64::MAX))
    }

    /// Like [`poll`](Self::poll), but returns only records before `end`, and reads little beyond them.
    pub fn poll_before(&mut self, view: &View<F>, end: Seq) -> CursorStep<F> {
        self.poll_reading(view, end, || end)
    }

    /// Like [`poll_before`](Self::poll_before). If a read is needed, it stops at the record that `read_end`
    /// returns, but covers at least the next record.
    pub(crate) fn poll_reading(
        &mut self,
        view: &View<F>,
        end: Seq,
        read_end: impl FnOnce() -> Seq,
    ) -> CursorStep<F> {
        if let Some(batch) = self.ready.take_if(|batch| batch.first() < end) {
            return self.deliver(batch, end);
        }
        if self.next < view.first() {
            // Events start with 1, so a cursor at 0 has missed no record.
            let missed = view.first() > F::FIRST_SEQ;
            self.next = view.first();
            self.place = None;
            self.ready = None;
            if missed {
                return CursorStep::Trimmed { first: self.next };
            }
        }
        if self.next > view.written_end() {
            return CursorStep::PastEnd { end: view.written_end() };
        }

        let limit = match self.until {
            ReadUpTo::Durable => view.durable_end(),
            ReadUpTo::Written => view.written_end(),
        };
        if self.next >= limit.min(end) {
            return CursorStep::CaughtUp;
        }
        if let Some(commit) = view.tail.find(self.next).filter(|commit| commit.end <= limit) {
            let batch = Batch::new(view.tail_frames(commit, self.next), self.next, commit.end);
            self.place = None;
            return self.deliver(batch, end);
        }

        let Some(segment) = view.segment_of(self.next) else { return CursorStep::CaughtUp };
        let wanted_end = if self.reads_one { self.next } else { read_end() };
        let read_end = wanted_end.max(self.next.next());
        CursorStep::Read(self.request_read(segment, limit.min(end).min(read_end)))
    }

    /// Continues with the record at this offset and skips all records before it.
    pub(crate) fn skip_to(&mut self, seq: Seq, segment: SegmentId, offset: u64) {
        debug_assert!(seq >= self.next, "a cursor never moves back");
        self.next = seq;
        self.place = Some(ReadStart { segment, offset, seq });
        self.ready = None;
        self.need = 0;
    }

    /// Skips to the record `seq`, unless the cursor has already passed it. The next poll looks up its offset.
    pub(crate) fn skip_before(&mut self, seq: Seq) {
        if seq > self.next {
            self.next = seq;
            self.place = None;
            self.ready = None;
            self.need = 0;
        }
    }

    fn deliver(&mut self, batch: Batch<F>, end: Seq) -> CursorStep<F> {
        let batch = batch.before(end);
        assert_eq!(batch.first(), self.next, "a cursor neither skips nor repeats a record");
        debug_assert!(!batch.is_empty(), "each batch moves the cursor");
        self.next = batch.end();
        if batch.end() >= end {
            // `place` is the offset after the whole batch, but the next record is inside the batch.
            self.place = None;
        }
        CursorStep::Records(batch)
    }

    /// Handles the result of the outstanding read.
    ///
    /// # Errors
    /// Returns a [`ReadError`] if the read failed or the next record is corrupt or missing. The cursor keeps
    /// its position.
    ///
    /// # Panics
    /// Panics if no read is outstanding.
    pub fn handle_read(&mut self, answer: Result<Bytes, IoFailure>) -> Result<(), ReadError> {
        let read = self.pending_read.take();
        assert!(read.is_some(), "no read is outstanding");
        let Some(read) = read else { return Ok(()) };
        let ReadStart { segment, offset, .. } = read.place;
        let expected = self.next;
        let bytes = answer.map_err(|failure| ReadError::Failed { segment, offset, expected, failure })?;
        self.take_frames(&read, &bytes)?;
        // If the file was truncated, the valid records before its new end are returned first.
        if bytes.len() < read.len && self.ready.is_none() {
            return Err(ReadError::Shrank { segment, end: offset + bytes.len() as u64, expected });
        }
        Ok(())
    }

    /// Ignores a failed read if a trim has removed its segment meanwhile. `view` must be from after the read. The
    /// next poll reports the trim.
    pub fn unless_trimmed(&self, read: Result<(), ReadError>, view: &View<F>) -> Result<(), ReadError> {
        match read {
            Err(ReadError::Failed { failure, .. })
                if failure.cause == IoCause::NotFound && view.first() > self.next =>
            {
                Ok(())
            }
            read => read,
        }
    }

    fn request_read(&mut self, segment: &SegmentView, limit: Seq) -> ReadRequest {
        let known = self.place.filter(|place| place.segment == segment.id());
        let place = known.or_else(|| {
            let (seq, offset) = segment.seek(self.next)?;
            Some(ReadStart { segment: segment.id(), offset, seq })
        });
        // `place` is never `None`, because the index of every segment with records contains its first record.
        let place = place.unwrap_or(ReadStart { segment: segment.id(), offset: 0, seq: segment.first() });
        debug_assert!(place.seq <= self.next && self.next < limit, "a read covers the next record");

        let up_to = |end: u64| usize::try_from(end.saturating_sub(place.offset)).unwrap_or(usize::MAX);
        let wanted = up_to(segment.end_before(limit));
        let wanted = if self.reads_one { wanted } else { wanted.min(ReadRequest::LEN_MAX) };
        // If the length in an event is corrupt, `need` can be larger than the event. Only a read of `need`
        // bytes can then prove the corruption.
        let len = wanted.max(self.need).min(up_to(segment.bytes()));

        self.pending_read = Some(PendingRead {
            place,
            layout: segment.layout(),
            len,
            segment_bytes: segment.bytes(),
            limit: limit.min(segment.end()),
        });
        ReadRequest { segment: segment.id(), offset: place.offset, len }
    }

    /// Verifies complete records and marks up to the limit, and stores them as the next batch.
    fn take_frames(&mut self, read: &PendingRead, bytes: &Bytes) -> Result<(), ReadError> {
        let mut seq = read.place.seq;
        let mut position = 0usize;
        let mut start = 0usize;
        // The number and the position of the first record of an unfinished atomic batch.
        let mut unfinished = None;
        while seq < read.limit {
            let damaged = ReadError::Corrupt {
                segment: read.place.segment,
                offset: read.place.offset + position as u64,
                expected: seq,
            };
            let rest = bytes.get(position..).unwrap_or_default();
            let found = front::<F>(read.layout, rest);
            match found {
                Front::Whole { len, frame: Frame::Record(record, _) } if F::seq(record) == seq => {
                    if seq <= self.next {
                        start = position;
                        unfinished = None;
                    }
                    if !F::continues(rest) {
                        unfinished = None;
                    } else if unfinished.is_none() {
                        unfinished = Some((seq, position));
                    }
                    seq = seq.next();
                    position += len;
                }
                Front::Whole { len, frame: Frame::Mark(_) } => position += len,
                Front::Incomplete { need }
                    if read.place.offset + (position + need) as u64 <= read.segment_bytes =>
                {
                    self.need = if position == 0 { need } else { 0 };
                    if let Some((batch_seq, batch_position)) = unfinished
                        && seq > self.next
                    {
                        // Leave the atomic batch to the next read. If it is the first one, that read is longer.
                        self.need = (position - batch_position + need).saturating_mul(2);
                        seq = batch_seq;
                        position = batch_position;
                    }
                    break;
                }
                // The records before this frame, or before its atomic batch, are valid. The next read fails.
                Front::Whole { .. } | Front::Unreadable | Front::Incomplete { .. } => {
                    if let Some((batch_seq, batch_position)) = unfinished
                        && !self.divides_corrupt
                    {
                        seq = batch_seq;
                        position = batch_position;
                    }
                    if seq <= self.next {
                        return Err(damaged);
                    }
                    break;
                }
            }
        }

        self.place = Some(ReadStart { offset: read.place.offset + position as u64, seq, ..read.place });
        if seq > self.next {
            self.need = 0;
            self.reads_one = false;
            self.ready = Some(Batch::new(bytes.slice(start..position), self.next, seq));
        }
        Ok(())
    }
}
