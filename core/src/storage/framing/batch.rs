//! Consecutive records in one buffer, as readers receive them.

use core::marker::PhantomData;

use bytes::{Buf as _, Bytes};

use crate::storage::Bounds;
use crate::{EventFraming, Framing, RecordFraming, Seq};

/// Consecutive records. A batch owns its bytes, so it can outlive a lock or an await. Its frames were
/// verified when it was created. Decoding them allocates nothing.
#[derive(Clone, Debug)]
pub struct Batch<F: Framing> {
    frames: Bytes,
    first: Seq,
    end: Seq,
    framing: PhantomData<fn() -> F>,
}

impl<F: Framing> Batch<F> {
    /// Creates a batch of the records `first..end`. The verified `frames` may also contain marks and other
    /// records.
    pub(crate) const fn new(frames: Bytes, first: Seq, end: Seq) -> Self {
        Self { frames, first, end, framing: PhantomData }
    }

    /// Removes the record `end` and all later ones.
    pub(crate) fn before(self, end: Seq) -> Self {
        Self { end: self.end.min(end), ..self }
    }

    /// Removes all records before `first`.
    #[must_use]
    pub fn since(self, first: Seq) -> Self {
        Self { first: self.first.max(first), ..self }
    }

    /// The sequence number of the first record.
    #[must_use]
    pub const fn first(&self) -> Seq {
        self.first
    }

    /// The exclusive end: one past the sequence number of the last record.
    #[must_use]
    pub const fn end(&self) -> Seq {
        self.end
    }

    /// The number of records.
    #[must_use]
    pub const fn len(&self) -> u64 {
        self.first.until(self.end)
    }

    /// Whether the batch has no records.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Iterates over the records in order.
    #[must_use]
    pub fn records(&self) -> Records<'_, F> {
        Records { rest: &self.frames, next: self.first, end: self.end, framing: PhantomData }
    }

    /// Removes the first record and returns its frame, which shares the buffer of the batch.
    pub fn pop_frame(&mut self) -> Option<Bytes> {
        let mut records = self.records();
        let (frame, record) = records.next_frame()?;
        let next = F::seq(record).next();
        let frame = self.frames.slice_ref(frame);
        let taken = self.frames.len() - records.rest.len();
        self.frames.advance(taken);
        self.first = next;
        Some(frame)
    }

    /// Returns the underlying bytes, so that the caller can reuse their buffer.
    #[must_use]
    pub fn into_bytes(self) -> Bytes {
        self.frames
    }
}

impl Batch<EventFraming> {
    /// Iterates over the numbers and frames of the events, without decoding them.
    pub(crate) fn frames(&self) -> impl Iterator<Item = (Seq, &[u8])> {
        super::frames_in::<EventFraming>(&self.frames).filter_map(|(_, frame)| {
            let seq = EventFraming::stated_seq(frame)?;
            let is_own = !EventFraming::is_mark(frame) && (self.first..self.end).contains(&seq);
            is_own.then_some((seq, frame))
        })
    }
}

impl Batch<RecordFraming> {
    /// Removes the first record. Returns its number and its payload without copying it.
    pub fn pop_first(&mut self) -> Option<(Seq, Bytes)> {
        let mut records = self.records();
        let record = records.next()?;
        let seq = record.seq;
        let payload = self.frames.slice_ref(record.payload);
        let taken = self.frames.len() - records.rest.len();
        self.frames.advance(taken);
        self.first = seq.next();
        Some((seq, payload))
    }
}

/// The records of a [`Batch`], in order.
#[derive(Clone, Debug)]
pub struct Records<'a, F: Framing> {
    rest: &'a [u8],
    next: Seq,
    end: Seq,
    framing: PhantomData<fn() -> F>,
}

impl<'a, F: Framing> Records<'a, F> {
    /// Returns the next record with its frame.
    pub fn next_frame(&mut self) -> Option<(&'a [u8], F::Record<'a>)> {
        while self.next < self.end {
            let Bounds::Len(len) = F::bounds(self.rest) else { return None };
            let (frame, rest) = self.rest.split_at_checked(len)?;
            self.rest = rest;
            if let Some(record) = F::decode(frame).filter(|record| F::seq(*record) >= self.next) {
                self.next = self.next.next();
                return Some((frame, record));
            }
        }
        None
    }
}

impl<'a, F: Framing> Iterator for Records<'a, F> {
    type Item = F::Record<'a>;

    fn next(&mut self) -> Option<F::Record<'a>> {
        self.next_frame().map(|(_, record)| record)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let left = usize::try_from(self.next.until(self.end)).unwrap_or(usize::MAX);
        (left, Some(left))
    }
}
