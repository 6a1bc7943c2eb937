//! Drives selections. A [`Source`] does the work that their steps ask for, wherever its journal is.

use bytes::Bytes;

use super::cursor::{KnownCursors, add_digest, check_digest};
use crate::base::IoFailure;
use crate::storage::index::IndexNeed;
use crate::storage::{History, Position, SelectionCursor, SelectionEnd, SelectionStep};
use crate::store::feed::{Part, PartStep};
use crate::{EventFraming, ReadError, ReadRequest, Seq, View};

/// Any step of a selection, such as a read, takes about as long as this many steps of a search.
const STEPS_OF_A_POLL: usize = 16;

/// An indexed journal.
pub trait Source {
    /// Returns the history of the journal.
    fn history(&self) -> &History;

    /// Runs a short step under the journal's lock.
    fn with_view<R>(&mut self, step: impl FnOnce(&View<EventFraming>) -> R) -> R;

    /// Serves a [`SelectionStep::Plan`]. A plan also returns the error of the last read.
    ///
    /// # Errors
    /// Returns the error of the plan.
    fn plan(
        &mut self,
        plan: impl FnOnce(&View<EventFraming>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        self.with_view(plan)
    }

    /// Reads bytes of a segment. `None` if this thread must not wait for the disk.
    fn read(&mut self, request: ReadRequest) -> Option<Result<Bytes, IoFailure>>;

    /// Serves a [`SelectionStep::Read`]. The default is for a journal without a cache.
    ///
    /// # Errors
    /// Fails if this thread must not wait for the disk.
    fn read_for(
        &mut self,
        selection: &mut SelectionCursor,
        end: SelectionEnd,
        request: ReadRequest,
    ) -> Result<(), Stop> {
        let bytes = self.read(request).ok_or(Stop::NeedsDisk)?;
        selection.handle_read(end, bytes);
        Ok(())
    }

    /// Does what the search of an index file needs. The default is for a journal whose index is in memory.
    ///
    /// # Errors
    /// Fails if this thread must not wait for the disk, or if a bad index cannot be rebuilt.
    fn serve_index(&mut self, _need: IndexNeed) -> Result<Bytes, Stop> {
        Err(ReadError::NotIndexed.into())
    }

    /// Counts work that the lookup has done. A step takes some tens of nanoseconds.
    ///
    /// # Errors
    /// Fails if the lookup must not continue on this thread, or if nobody waits for it any longer.
    fn count_steps(&mut self, _steps: usize) -> Result<(), Stop> {
        Ok(())
    }

    /// Runs a short step with the cursors that the lookups of this open journal share. The default shares none.
    fn with_cursors<R>(&mut self, step: impl FnOnce(&mut KnownCursors) -> R) -> R {
        step(&mut KnownCursors::default())
    }

    /// Turns a position in the current history into one that a program can save, by adding the digest of its event. If
    /// that event cannot be read, the position stays as it is. The journal needs no index.
    ///
    /// # Errors
    /// Fails only if the source declines the work.
    fn add_digest(&mut self, position: Position) -> Result<Position, Stop> {
        add_digest(self, position, None)
    }

    /// Checks the history and the digest of a position of version 2, and returns it without the digest. Returns any
    /// other position unchecked. `last` is the last durable event. The journal needs no index.
    ///
    /// # Errors
    /// Fails if either does not fit, if the read fails, or if the source declines it.
    fn check_digest(&mut self, position: Position, last: Seq) -> Result<Position, Stop> {
        check_digest(self, position, last)
    }

    /// Returns the verified frame of the next event at one end of a selection, or `None` after the last one.
    ///
    /// # Errors
    /// Fails if a match may be missing, or if the source declines the work. The selection must not continue then.
    fn next_frame(
        &mut self,
        selection: &mut SelectionCursor,
        end: SelectionEnd,
    ) -> Result<Option<Bytes>, Stop> {
        loop {
            let step = selection.poll(end);
            count_poll(self, selection)?;
            match step {
                SelectionStep::Event(frame) => return Ok(Some(frame)),
                SelectionStep::Plan => self.plan(|view| selection.plan(end, view))?,
                SelectionStep::Read(request) => self.read_for(selection, end, request)?,
                SelectionStep::Index(need) => selection.handle_index(&self.serve_index(need)?),
                SelectionStep::End => return Ok(None),
            }
        }
    }

    /// Collects the events of a part, up to the end of the batch in which it reaches `bytes_max`.
    ///
    /// # Errors
    /// Fails like [`next_frame`](Self::next_frame). After [`Stop::NeedsDisk`], another source can continue the part.
    fn fill(&mut self, part: &mut Part, bytes_max: usize) -> Result<(), Stop> {
        loop {
            let step = part.poll(bytes_max);
            count_poll(self, part.selection())?;
            match step {
                PartStep::Plan => self.plan(|view| part.plan(view))?,
                PartStep::Read(request) => self.read_for(part.selection(), SelectionEnd::Oldest, request)?,
                PartStep::Index(need) => part.handle_index(&self.serve_index(need)?),
                PartStep::Done => return Ok(()),
            }
        }
    }
}

fn count_poll(source: &mut (impl Source + ?Sized), selection: &mut SelectionCursor) -> Result<(), Stop> {
    source.count_steps(selection.take_steps().saturating_add(STEPS_OF_A_POLL))
}

/// The reason why a selection or a lookup has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// A position does not fit, or events are missing or unreadable.
    Refused(ReadError),
    /// The source has declined a read, or further work. Start again on a thread that may wait.
    NeedsDisk,
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Self {
        Self::Refused(error)
    }
}
