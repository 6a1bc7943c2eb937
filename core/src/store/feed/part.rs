//! The events that a feed returns at once: a selection that ends between two atomic batches.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::Bytes;

use crate::base::IoFailure;
use crate::storage::SelectionEnd::Oldest;
use crate::storage::index::IndexNeed;
use crate::storage::{Query, SelectionCursor, SelectionStep};
use crate::{EventFraming, Framing as _, ReadError, ReadRequest, Seq, View};

/// Collects the matches in a range of durable events.
#[derive(Debug)]
pub struct Part {
    cursor: SelectionCursor,
    events: Range<Seq>,
    frames: Vec<Bytes>,
    bytes: usize,
    stage: PartStage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PartStage {
    New,
    Filling,
    /// The part is long enough, and has to find the end of its last batch.
    Full,
    Ending,
    Done,
}

/// The result of [`Part::poll`].
#[derive(Debug)]
pub enum PartStep {
    /// The caller must call [`Part::plan`].
    Plan,
    /// The caller must read these bytes and pass them to [`Part::handle_read`].
    Read(ReadRequest),
    /// The caller must do this work and call [`Part::handle_index`].
    Index(IndexNeed),
    /// The part is complete.
    Done,
}

impl Part {
    pub(crate) fn new(query: Query, events: Range<Seq>, view: &View<EventFraming>) -> Self {
        let cursor = SelectionCursor::written(query, events.clone(), view);
        Self { cursor, events, frames: Vec::new(), bytes: 0, stage: PartStage::New }
    }

    /// Collects events until it needs the caller. The part ends with the batch in which it reaches `bytes_max`.
    pub fn poll(&mut self, bytes_max: usize) -> PartStep {
        while !matches!(self.stage, PartStage::New | PartStage::Full) {
            match self.cursor.poll(Oldest) {
                SelectionStep::Event(frame) => {
                    self.bytes += frame.len();
                    self.frames.push(frame);
                    if self.stage == PartStage::Filling && self.bytes >= bytes_max {
                        self.stage = PartStage::Full;
                    }
                }
                SelectionStep::Plan => break,
                SelectionStep::Read(request) => return PartStep::Read(request),
                SelectionStep::Index(need) => return PartStep::Index(need),
                SelectionStep::End => {
                    self.stage = PartStage::Done;
                    return PartStep::Done;
                }
            }
        }
        PartStep::Plan
    }

    /// Finds the next events, or the end of the part. The view needs an index.
    ///
    /// # Errors
    /// Returns the errors of a selection. The caller must then drop the part.
    pub fn plan(&mut self, view: &View<EventFraming>) -> Result<(), ReadError> {
        match self.stage {
            PartStage::New => {
                // The events before a loss are returned, and the next part fails.
                if let Some(gone) = view.unknown(self.events.clone()).next() {
                    let end = view.batch_start(gone.start);
                    if end > self.events.start {
                        self.events.end = self.events.end.min(end);
                    }
                }
                self.enter(PartStage::Filling);
            }
            PartStage::Full => {
                if let Some(frame) = self.frames.last()
                    && let Some(last) = EventFraming::stated_seq(frame)
                {
                    // A trim removes the bounds of batches too, so the search starts at a retained event.
                    let end = view.batch_end(last.next().max(view.first()));
                    self.events.end = self.events.end.min(end);
                }
                self.enter(PartStage::Ending);
            }
            PartStage::Filling | PartStage::Ending | PartStage::Done => {}
        }
        self.cursor.plan(Oldest, view)
    }

    /// Returns the selection that has requested a [`PartStep::Read`].
    pub(crate) const fn selection(&mut self) -> &mut SelectionCursor {
        &mut self.cursor
    }

    /// Takes the result of a [`PartStep::Read`].
    pub fn handle_read(&mut self, answer: Result<Bytes, IoFailure>) {
        self.cursor.handle_read(Oldest, answer);
    }

    /// Takes the answer to a [`PartStep::Index`].
    pub fn handle_index(&mut self, answer: &[u8]) {
        self.cursor.handle_index(answer);
    }

    pub(crate) fn into_frames(self) -> (Range<Seq>, Vec<Bytes>) {
        assert!(
            self.stage == PartStage::Done && !self.cursor.has_failed(),
            "a feed moves only over a complete part"
        );
        (self.events, self.frames)
    }

    /// Begins a stage, in which the cursor stops at the current end of the part.
    fn enter(&mut self, stage: PartStage) {
        self.cursor.before(self.events.end);
        self.stage = stage;
    }
}
