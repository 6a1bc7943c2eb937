//! One event of a plan, from its place to its verified frame.

use core::ops::Range;

use bytes::{Buf as _, Bytes};

use crate::storage::framing::{Frame, Front, front};
use crate::storage::index::Hit;
use crate::storage::{Layout, Query};
use crate::{EventFraming, Framing as _, ReadError, SegmentId, Seq, View};

/// An event that matches, or that a summary has listed.
#[derive(Debug)]
pub(super) struct Planned {
    pub(super) seq: Seq,
    pub(super) segment: SegmentId,
    layout: Layout,
    pub(super) bytes: Range<u64>,
    /// `None` until the event is read.
    pub(super) frame: Option<Bytes>,
    /// Whether the buffer of the frame may contain events that do not match.
    pub(super) is_sparse: bool,
    /// Whether the cache was asked for the event, and did not have it.
    pub(super) is_missed: bool,
    /// Whether the rest of its atomic batch is a checkpoint that the query hides.
    precedes_hidden_end: bool,
    /// Whether only a summary has named it.
    pub(super) is_listed: bool,
}

impl Planned {
    #[inline]
    pub(super) fn new(hit: Hit<'_>, view: &View<EventFraming>) -> Self {
        let Hit { seq, segment, bytes, precedes_hidden_end, is_listed } = hit;
        let frame = view.frame_in_memory(seq);
        Self {
            seq,
            segment: segment.id(),
            layout: segment.layout(),
            bytes,
            frame,
            is_sparse: true,
            is_missed: false,
            precedes_hidden_end,
            is_listed,
        }
    }

    /// Whether the event is read, and does not match after all.
    #[inline]
    pub(super) fn is_mistaken(&self, query: &Query) -> bool {
        let Some(frame) = self.frame.as_ref().filter(|_| self.is_listed) else { return false };
        EventFraming::decode(frame).is_some_and(|event| !query.matches(&event))
    }

    /// Takes the frame, if it is read. A sparse one is copied, so that a caller who keeps it does not keep the events
    /// of other entities in memory.
    #[inline]
    pub(super) fn hand_out(&mut self) -> Option<Bytes> {
        let frame = self.frame.take()?;
        if self.precedes_hidden_end {
            return Some(EventFraming::ending_batch(&frame));
        }
        Some(if self.is_sparse { Bytes::copy_from_slice(&frame) } else { frame })
    }

    /// Verifies the event and stores its frame. The bytes begin at the offset `base`, before the event.
    pub(super) fn take(&mut self, mut own: Bytes, base: u64) -> Result<(), ReadError> {
        let Self { seq: expected, segment, .. } = *self;
        let read = own.len();
        let end = base + own.len() as u64;
        let position =
            |offset: u64| usize::try_from(offset.saturating_sub(base)).unwrap_or(usize::MAX).min(read);
        // Unlike a slice, this allocates nothing if the event was read alone.
        own.truncate(position(self.bytes.end));
        own.advance(position(self.bytes.start));
        match front::<EventFraming>(self.layout, &own) {
            Front::Whole { len, frame: Frame::Record(event, _) } if event.seq == expected => {
                own.truncate(len);
                self.frame = Some(own);
                Ok(())
            }
            Front::Incomplete { .. } if end < self.bytes.end => {
                Err(ReadError::Shrank { segment, end, expected })
            }
            _ => Err(ReadError::Corrupt { segment, offset: self.bytes.start, expected }),
        }
    }
}
