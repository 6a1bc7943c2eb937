//! Splits segments that are much larger than a bus would make them. Retention removes whole files, so it
//! would otherwise drop far more than the excess.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{Bytes, BytesMut};

use crate::base::config::Salts;
use crate::directory::Budget;
use crate::storage::journal::push_mark;
use crate::storage::{Batch, Layout, Mark, SegmentView};
use crate::{EventFraming, Framing as _, Seq, Timestamp, View};

/// The new segments that replace one large segment.
#[derive(Clone, Debug)]
pub struct Split {
    /// The events of each new segment.
    pub pieces: Vec<Range<Seq>>,
    layout: Layout,
    latest: Option<Timestamp>,
    trimmed: Seq,
}

impl Split {
    /// Plans segments of about `segment_bytes` for the events from `from` on. The earlier events of a segment
    /// stay together, because they are dropped together. The view needs an index.
    #[must_use]
    pub fn plan(view: &View<EventFraming>, segment_bytes: u64, from: Seq) -> Vec<Self> {
        let from = view.batch_start(from);
        let large =
            view.segments().filter(|segment| segment.is_larger_than(segment_bytes) && segment.end() > from);
        let splits = large.map(|segment| Self {
            pieces: pieces(segment, segment_bytes, from),
            layout: segment.layout(),
            latest: segment.latest_before,
            trimmed: view.trimmed(),
        });
        splits.filter(|split| split.pieces.len() > 1).collect()
    }

    /// Plans only the split that ends a piece directly before `first`, if one is due.
    #[must_use]
    pub fn plan_at(view: &View<EventFraming>, segment_bytes: u64, first: Seq) -> Vec<Self> {
        let mut splits = Self::plan(view, segment_bytes, first);
        splits.retain(|split| split.pieces.iter().any(|piece| piece.end == first));
        splits
    }

    /// Plans the splits with which a bus opens. A bus without a size limit needs none.
    #[must_use]
    pub fn for_bus(view: &View<EventFraming>, budget: &Budget) -> Vec<Self> {
        let retention = budget.config.retention;
        if retention.compact_above.min(retention.bytes_max) == u64::MAX {
            return Vec::new();
        }
        Self::plan(view, budget.event_segment, view.first_within(retention.bytes_max))
    }

    /// Returns the encoder of the new segments. `tag` comes from the manifest.
    #[must_use]
    pub fn writer(&self, seed: u64, tag: u32) -> SplitWriter {
        let first = self.pieces.first().map_or(0, |piece| piece.start.get());
        let salts = Salts::new(seed.rotate_left(32) ^ first).with_tag(tag);
        SplitWriter { split: self.clone(), salts, piece: 0, salt: 0, offset: 0 }
    }
}

fn pieces(segment: &SegmentView, bytes: u64, from: Seq) -> Vec<Range<Seq>> {
    let offset = |seq| segment.event_at(seq).unwrap_or(segment.bytes());
    let mut pieces = Vec::new();
    let mut start = segment.first();
    let mut end = segment.batch_end(from.max(start.next()));
    while end < segment.end() {
        let seq = end;
        end = segment.batch_end(seq.next());
        if seq == from || offset(end).saturating_sub(offset(start)) > bytes {
            assert!(start < seq, "each new segment has its own name");
            assert_eq!(segment.batch_start(seq), seq, "a split divides no atomic batch");
            pieces.push(start..seq);
            start = seq;
        }
    }
    pieces.push(start..segment.end());
    pieces
}

/// Encodes the new segments of a [`Split`]. The frames of the events stay as they are.
#[derive(Debug)]
pub struct SplitWriter {
    split: Split,
    salts: Salts,
    piece: usize,
    salt: u64,
    offset: u64,
}

impl SplitWriter {
    /// Takes the next events, and returns the next bytes of the current segment with their offset. `None` if
    /// the batch has no event of that segment. After the last event of a segment, the next one is current.
    pub fn encode(&mut self, batch: &mut Batch<EventFraming>) -> Option<(u64, Bytes)> {
        if batch.is_empty() {
            return None;
        }
        let piece = self.split.pieces.get(self.piece)?.clone();
        let mut events = batch.clone().before(piece.end);
        let mut out = BytesMut::new();
        let times = || events.records().map(|event| event.timestamp);
        let earliest = times().next();
        let latest = times().max();

        if events.first() == piece.start {
            self.salt = self.salts.next();
            self.offset = 0;
            self.split.latest = self.split.latest.or(earliest);
            self.mark(piece.start, &mut out);
        }
        let mut is_in_batch = false;
        while let Some(frame) = events.pop_frame() {
            is_in_batch = EventFraming::continues(&frame);
            out.extend_from_slice(&frame);
        }
        self.split.latest = self.split.latest.max(latest);
        if !is_in_batch {
            self.mark(events.end(), &mut out);
        }

        *batch = batch.clone().since(events.end());
        if events.end() == piece.end {
            self.piece += 1;
        }
        let offset = self.offset;
        self.offset += out.len() as u64;
        Some((offset, out.freeze()))
    }

    /// The index of the current segment in [`Split::pieces`].
    #[must_use]
    pub const fn piece(&self) -> usize {
        self.piece
    }

    fn mark(&self, durable_end: Seq, out: &mut BytesMut) {
        if self.split.layout.has_marks()
            && let Some(latest) = self.split.latest
        {
            let offset = self.offset + out.len() as u64;
            let first = self.split.trimmed.min(durable_end);
            let mark = Mark { durable_end, salt: self.salt, offset, first };
            push_mark::<EventFraming>(self.split.layout, &mark, latest, out);
        }
    }
}
