//! Writes a mark when the journal is idle. A mark is a frame that proves which records are durable.
//!
//! Closes a journal: writes a last mark, syncs, and truncates the file to its exact length.

use bytes::BytesMut;

use super::commit::{Phase, SealPurpose, SealStep};
use super::{Journal, Output};
use crate::base::IoFailure;
use crate::storage::Mark;
use crate::{Effect, Framing};

impl<F: Framing> Journal<F> {
    /// Starts the next step of a close. The queue must be empty and the commit path idle.
    pub(super) fn start_close(&mut self) {
        if self.removals_remain() || self.is_preallocating() {
            return;
        }

        let end = self.view.written_end();
        let first = self.view.trimmed();
        if self.has_unsynced_records() {
            self.start_sync();
        } else if self.active.layout.has_marks()
            && !self.active.states(end, first)
            && self.has_room_for_mark()
        {
            let mark = self.active.mark(end, first);
            self.start(self.write_of_mark(&mark), Phase::ClosingMark(mark));
        } else if self.active.unsynced || self.active.extent > self.active.end {
            self.start_seal_step(SealStep::Sync, SealPurpose::Close);
        } else {
            self.closed();
        }
    }

    /// Handles the result of writing the closing mark. If there was no space or no free file descriptor, the
    /// journal closes without the mark. Its records are durable, but no mark proves it.
    pub(super) fn handle_closing_mark(&mut self, mark: Mark, result: Result<(), IoFailure>) {
        let found_no_file = result.is_err_and(|failure| failure.is_no_file());
        if found_no_file && !self.active.unsynced && self.active.extent == self.active.end {
            self.closed();
        } else if self.handle_mark(mark, result) {
            self.start_seal_step(SealStep::Sync, SealPurpose::Close);
        }
    }

    pub(super) fn closed(&mut self) {
        assert_eq!(self.view.durable_end(), self.next, "a close makes all accepted records durable");
        debug_assert_eq!(self.active.extent, self.active.end, "a closed segment has its exact length");
        self.phase = Phase::Closed;
        self.outputs.push_back(Output::Closed);
    }

    pub(super) fn start_idle_mark(&mut self) {
        let mark = self.active.mark(self.view.durable_end(), self.view.trimmed());
        self.start(self.write_of_mark(&mark), Phase::Marking(mark));
    }

    fn write_of_mark(&self, mark: &Mark) -> Effect {
        assert!(mark.durable_end <= self.view.durable_end(), "a mark proves only durable records");
        let mut data = BytesMut::with_capacity(F::MARK_LEN);
        super::push_mark::<F>(self.active.layout, mark, self.latest(), &mut data);
        Effect::Write { segment: self.active.id, offset: self.active.end, data: data.freeze() }
    }

    pub(super) fn handle_idle_mark(&mut self, mark: Mark, result: Result<(), IoFailure>) {
        self.timers.mark_done = true;
        self.handle_mark(mark, result);
    }

    /// Handles the result of writing a mark. Lack of space or of file descriptors is ignored, and the next
    /// commit overwrites the incomplete mark. Returns whether the journal can continue.
    pub(super) fn handle_mark(&mut self, mark: Mark, result: Result<(), IoFailure>) -> bool {
        let end = self.active.end + F::MARK_LEN as u64;
        self.active.extent = self.active.extent.max(end);
        match result {
            Ok(()) => {
                self.active.end = end;
                self.active.last_mark = Some(mark);
                self.active.unsynced = true;
                if let Some(last) = self.view.last_mut() {
                    last.extend(last.end(), end);
                }
            }
            Err(failure) if failure.shortage().is_some() => {}
            Err(failure) => {
                self.stop(self.active.id, failure);
                return false;
            }
        }
        true
    }
}
