//! Lets a salvage copy an atomic batch only if all its records are valid.

use alloc::vec::Vec;
use core::ops::Range;

use crate::base::PAYLOAD_BYTES_MAX;
use crate::storage::SalvagedSegment;
use crate::storage::framing::records_in;
use crate::{Framing, Seq};

/// Gathers the valid records of one file into batches. A record outside of any batch is a batch of one.
#[derive(Debug, Default)]
pub struct WholeBatches {
    /// The frames of the current batch.
    frames: Vec<u8>,
    /// The numbers of the current batch, while records are missing at its end.
    open: Option<Range<Seq>>,
    /// The end of the last whole batch.
    whole_end: Seq,
    /// The valid records whose batches are incomplete.
    partial: Vec<Range<Seq>>,
}

impl WholeBatches {
    /// Starts with a file whose first record has this number.
    #[must_use]
    pub fn new(first: Seq) -> Self {
        Self { whole_end: first, ..Self::default() }
    }

    /// Takes the frame of the next valid record. If it completes a batch, returns the records of that batch.
    pub fn push<'a, F: Framing>(&'a mut self, frame: &'a [u8]) -> Vec<F::Record<'a>> {
        let Some(seq) = F::stated_seq(frame) else { return Vec::new() };
        let links = F::links(frame);
        let fits = self.frames.len() + frame.len() <= PAYLOAD_BYTES_MAX;
        let open = self.open.take_if(|open| links.previous && open.end == seq && fits);
        if open.is_none() {
            self.abandon();
            if links.previous {
                self.note_partial(seq..seq.next());
                return Vec::new();
            }
            if !links.next {
                self.whole_end = seq.next();
                return F::decode(frame).into_iter().collect();
            }
        }

        self.frames.extend_from_slice(frame);
        if links.next {
            let start = open.map_or(seq, |open| open.start);
            self.open = Some(start..seq.next());
            return Vec::new();
        }
        self.whole_end = seq.next();
        records_in::<F>(&self.frames).map(|(_, _, record)| record).collect()
    }

    /// Ends the file. Returns the valid records that were held back. `proven_end` is the durable end that the
    /// marks of the file state.
    ///
    /// An incomplete batch at the end is usually a torn write. So its records do not raise the end in `found`,
    /// and count as lost only if something else proves that they existed.
    pub fn finish(mut self, found: &mut SalvagedSegment, proven_end: Seq) -> Vec<Range<Seq>> {
        self.abandon();
        if self.partial.last().is_some_and(|last| last.end > self.whole_end) {
            found.end = self.whole_end.max(proven_end);
        }
        self.partial
    }

    fn abandon(&mut self) {
        self.frames.clear();
        if let Some(open) = self.open.take() {
            self.note_partial(open);
        }
    }

    fn note_partial(&mut self, records: Range<Seq>) {
        match self.partial.last_mut() {
            Some(last) if last.end == records.start => last.end = records.end,
            _ => self.partial.push(records),
        }
    }
}
