//! Serves the selections, feeds and lookups of an open journal.

use bytes::Bytes;
use strandline_core::base::IoFailure;
use strandline_core::storage::side::IndexNeed;
use strandline_core::storage::{History, SelectionCursor, SelectionEnd};
use strandline_core::store::{KnownCursors, Source, Stop};
use strandline_core::{EventFraming, ReadError, ReadRequest, Seq, View};

use crate::directory::files::read_files::LastFile;
use crate::journal::read::reader::forked;
use crate::journal::shared::Shared;
use crate::sync::Locked as _;
use crate::threads::effort::Effort;

/// A task uses the cache only this often. A worker does a longer load, which would delay other tasks.
const TASK_READS_MAX: usize = 16;

/// The source for one call. No code of the program runs while it exists.
pub(super) struct OpenJournal<'a> {
    shared: &'a Shared<EventFraming>,
    effort: Effort,
    file: &'a mut LastFile,
    /// The number of reads that the selections have requested.
    reads: usize,
    /// Whether a fork is still to be ruled out. That costs a system call, so only a plan does it.
    may_be_forked: bool,
}

impl<'a> OpenJournal<'a> {
    pub(super) const fn new(
        shared: &'a Shared<EventFraming>,
        effort: Effort,
        file: &'a mut LastFile,
    ) -> Self {
        Self { shared, effort, file, reads: 0, may_be_forked: true }
    }

    /// Notes that the caller has ruled out a fork.
    pub(super) const fn unforked(mut self) -> Self {
        self.may_be_forked = false;
        self
    }

    /// After a bad read, the next selection must find a file that an operator has replaced meanwhile.
    fn note_error(&self, error: &ReadError) {
        self.shared.note_read_error(error);
        if let ReadError::Failed { .. } | ReadError::Shrank { .. } | ReadError::Corrupt { .. } = error {
            self.shared.performer.close_read_files();
        }
    }
}

impl Source for OpenJournal<'_> {
    fn history(&self) -> &History {
        &self.shared.history
    }

    fn with_view<R>(&mut self, step: impl FnOnce(&View<EventFraming>) -> R) -> R {
        let mut state = self.shared.lock();
        let result = match state.core() {
            Ok(core) => step(core.view_to_search()),
            Err(_) => step(state.view()),
        };
        // A long search takes the lock again and again.
        self.shared.let_leader_pass(state);
        result
    }

    fn plan(
        &mut self,
        plan: impl FnOnce(&View<EventFraming>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if self.may_be_forked {
            self.shared.process.check().map_err(|_| forked(Seq::ZERO))?;
            self.may_be_forked = false;
        }
        self.with_view(plan).inspect_err(|error| self.note_error(error))
    }

    fn read(&mut self, request: ReadRequest) -> Option<Result<Bytes, IoFailure>> {
        self.effort.count_read(request.len);
        self.effort.may_block().then(|| self.shared.performer.read_shared(request, self.file))
    }

    fn read_for(
        &mut self,
        selection: &mut SelectionCursor,
        end: SelectionEnd,
        request: ReadRequest,
    ) -> Result<(), Stop> {
        self.reads += 1;
        let may_use_cache = self.effort.may_block() || self.reads <= TASK_READS_MAX;
        if may_use_cache && self.shared.take_cached(selection, end) {
            return Ok(());
        }
        let bytes = self.read(request).ok_or(Stop::NeedsDisk)?;
        selection.handle_read(end, bytes);
        self.shared.offer_read(selection, end);
        Ok(())
    }

    fn serve_index(&mut self, need: IndexNeed) -> Result<Bytes, Stop> {
        if !self.effort.may_block() {
            return Err(Stop::NeedsDisk);
        }
        let bytes = self.shared.serve_index(need).inspect_err(|error| self.note_error(error))?;
        self.effort.count_read(bytes.len());
        Ok(bytes)
    }

    fn count_steps(&mut self, steps: usize) -> Result<(), Stop> {
        if self.effort.continues_after(steps) { Ok(()) } else { Err(Stop::NeedsDisk) }
    }

    fn with_cursors<R>(&mut self, step: impl FnOnce(&mut KnownCursors) -> R) -> R {
        step(&mut self.shared.cursors.locked())
    }
}
