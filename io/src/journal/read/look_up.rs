//! Performs the reads of a store's request on an open journal.

use std::sync::Arc;

use bytes::Bytes;
use strandline_core::remote::{Cause, Failure, Found, KnownCursors, Place, Request, Source, Stop, look_up};
use strandline_core::side::IndexNeed;
use strandline_core::{
    EventFraming, History, IoFailure, ReadError, ReadRequest, SelectionCursor, SelectionEnd, Seq, View,
};

use crate::directory::files::read_files::LastFile;
use crate::journal::EventJournal;
use crate::journal::shared::Shared;
use crate::sync::Locked as _;
use crate::threads::effort::Effort;

/// A task searches the index itself only for a request with up to this many tags, types and sources.
const TASK_VALUES_MAX: usize = 64;
/// A task uses the cache only this often. A worker does a longer load, which would delay other tasks.
const TASK_READS_MAX: usize = 16;

struct OpenJournal<'a> {
    shared: &'a Shared<EventFraming>,
    effort: Effort,
    file: LastFile,
    /// The number of reads that the selections have requested.
    reads: usize,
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
        self.shared.let_leader_pass(state);
        result
    }

    fn read(&mut self, request: ReadRequest) -> Option<Result<Bytes, IoFailure>> {
        self.effort.count_read(request.len);
        self.effort.may_block().then(|| self.shared.performer.read_shared(request, &mut self.file))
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
        let bytes = self.shared.serve_index(need)?;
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

#[doc(hidden)]
impl EventJournal {
    /// Looks a request up among all acknowledged events. `stored` is the first event that its append has stored.
    ///
    /// # Errors
    /// Fails if the result could be incomplete or outdated.
    pub fn look_up(&self, place: Place, request: &Request, stored: Option<Seq>) -> Result<Found, Failure> {
        let found = self.try_look_up(Effort::OF_CALLER, place, request, stored)?;
        Ok(found.expect("this thread declines no work"))
    }

    /// Returns `None` if the effort has stopped the lookup.
    fn try_look_up(
        &self,
        effort: Effort,
        place: Place,
        request: &Request,
        stored: Option<Seq>,
    ) -> Result<Option<Found>, Failure> {
        let mut journal = OpenJournal { shared: self.shared(), effort, file: None, reads: 0 };
        if !self.is_ready_for_lookup(place)? {
            if !journal.effort.may_block() {
                return Ok(None);
            }
            self.shared().ensure_index()?;
            // After a failed sync, the durable events are all that the journal has.
            _ = self.sync_written();
        }
        match look_up(&mut journal, place, request, stored) {
            Ok(found) => Ok(Some(found)),
            Err(Stop::Refused(error)) => {
                // The next lookup must find a file that an operator has replaced meanwhile.
                if let ReadError::Failed { .. } | ReadError::Shrank { .. } | ReadError::Corrupt { .. } = error
                {
                    self.shared().performer.close_read_files();
                }
                Err(error.into())
            }
            Err(Stop::NeedsDisk) => Ok(None),
        }
    }

    /// Works like [`look_up`](Self::look_up) without blocking the thread. Most requests need only the newest events,
    /// which are in memory, so they save the way to a worker. Dropping the future ends the lookup.
    ///
    /// # Errors
    /// Returns the errors of that call.
    pub async fn look_up_async(
        &self,
        place: Place,
        request: &Arc<Request>,
        stored: Option<Seq>,
    ) -> Result<Found, Failure> {
        if request.items().max(request.values()) <= TASK_VALUES_MAX
            && let Some(found) = self.try_look_up(Effort::OF_TASK, place, request, stored)?
        {
            return Ok(found);
        }
        self.is_ready_for_lookup(place)?;
        self.shared().ensure_index_on_worker().await?;

        let journal = self.clone();
        let request = Arc::clone(request);
        let look_up = move |effort| journal.try_look_up(effort, place, &request, stored).transpose();
        self.shared().workers.search(look_up).await
    }

    /// Returns whether the journal has an index, and readers see all acknowledged events.
    fn is_ready_for_lookup(&self, place: Place) -> Result<bool, Failure> {
        let shared = self.shared();
        shared.process.check().map_err(|forked| Failure::new(Cause::Refused, forked))?;
        self.warn_of_size_limit();
        let mut state = shared.lock();
        // Another server may have continued the directory.
        if place != Place::Directory && state.is_over() {
            return Err(Failure::new(Cause::Temporary, "the journal of the server is closed or has stopped"));
        }
        let needs_sync = state.core().is_ok_and(|core| core.has_unsynced_acknowledgements());
        Ok(state.view().is_indexed() && !needs_sync)
    }
}
