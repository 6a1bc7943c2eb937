//! Performs the reads of a store's request on an open journal.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use strandline_core::remote::{Cause, Failure, Found, KnownCursors, Place, Request, Source, Stop, look_up};
use strandline_core::side::IndexNeed;
use strandline_core::{
    EventFraming, History, IoFailure, ReadError, ReadRequest, SelectionCursor, SelectionEnd, Seq, View,
};

use crate::journal::EventJournal;
use crate::journal::shared::Shared;
use crate::store::files::read_files::LastFile;
use crate::sync::Locked as _;
use crate::threads::workers::LongTurn;

/// A task searches the index itself only for a request with up to this many tags, types and sources.
const TASK_VALUES_MAX: usize = 64;
/// A task uses the cache only this often. A worker does a longer load, which would delay other tasks.
const TASK_READS_MAX: usize = 16;
/// A lookup of more [steps](Source::count_steps) is long. It has taken a few milliseconds by then.
const SHORT_STEPS_MAX: usize = 1 << 16;
/// Reading and verifying this many bytes counts as a step.
const STEP_BYTES: usize = 128;

/// The thread that performs a lookup.
enum Runner {
    /// The caller's own thread, which may take any time.
    Caller,
    /// An async task, which must not wait for the disk.
    Task,
    /// A worker, which does a long lookup only in its turn.
    Worker {
        turn: Option<LongTurn>,
        /// Alive while a task waits for the result.
        waiter: Weak<()>,
    },
}

struct OpenJournal<'a> {
    shared: &'a Shared<EventFraming>,
    runner: Runner,
    file: LastFile,
    /// The number of reads that the selections have requested.
    reads: usize,
    steps: usize,
}

impl OpenJournal<'_> {
    const fn may_block(&self) -> bool {
        !matches!(self.runner, Runner::Task)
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
        self.shared.let_leader_pass(state);
        result
    }

    fn read(&mut self, request: ReadRequest) -> Option<Result<Bytes, IoFailure>> {
        self.steps = self.steps.saturating_add(request.len / STEP_BYTES);
        self.may_block().then(|| self.shared.performer.read_shared(request, &mut self.file))
    }

    fn read_for(
        &mut self,
        selection: &mut SelectionCursor,
        end: SelectionEnd,
        request: ReadRequest,
    ) -> Result<(), Stop> {
        self.reads += 1;
        let may_use_cache = self.may_block() || self.reads <= TASK_READS_MAX;
        if may_use_cache && self.shared.take_cached(selection, end) {
            return Ok(());
        }
        let bytes = self.read(request).ok_or(Stop::NeedsDisk)?;
        selection.handle_read(end, bytes);
        self.shared.offer_read(selection, end);
        Ok(())
    }

    fn serve_index(&mut self, need: IndexNeed) -> Result<Bytes, Stop> {
        if self.may_block() { Ok(self.shared.serve_index(need)?) } else { Err(Stop::NeedsDisk) }
    }

    fn count_steps(&mut self, steps: usize) -> Result<(), Stop> {
        self.steps = self.steps.saturating_add(steps);
        let is_short = self.steps <= SHORT_STEPS_MAX;
        let continues = match &mut self.runner {
            Runner::Caller => true,
            Runner::Task => is_short,
            Runner::Worker { turn, waiter } => {
                if !is_short && turn.is_none() {
                    *turn = self.shared.workers.try_long_turn();
                }
                waiter.strong_count() > 0 && (is_short || turn.is_some())
            }
        };
        if continues { Ok(()) } else { Err(Stop::NeedsDisk) }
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
        let found = self.look_up_on(Runner::Caller, place, request, stored)?;
        Ok(found.expect("this thread declines no work"))
    }

    /// Returns `None` if the runner has declined some of the work.
    fn look_up_on(
        &self,
        runner: Runner,
        place: Place,
        request: &Request,
        stored: Option<Seq>,
    ) -> Result<Option<Found>, Failure> {
        let mut journal = OpenJournal { shared: self.shared(), runner, file: None, reads: 0, steps: 0 };
        if !self.is_ready_for_lookup(place)? {
            if !journal.may_block() {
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
            && let Some(found) = self.look_up_on(Runner::Task, place, request, stored)?
        {
            return Ok(found);
        }
        self.is_ready_for_lookup(place)?;
        self.shared().ensure_index_on_worker().await?;

        let waiting = Arc::new(());
        let work = || {
            let journal = self.clone();
            let request = Arc::clone(request);
            let waiter = Arc::downgrade(&waiting);
            move |turn| journal.look_up_on(Runner::Worker { turn, waiter }, place, &request, stored)
        };
        let workers = &self.shared().workers;
        let at_once = work();
        if let Some(found) = workers.run(move || at_once(None)).await? {
            return Ok(found);
        }
        let in_turn = work();
        let found = workers.run_long(move |turn| in_turn(Some(turn))).await?;
        Ok(found.expect("a lookup with a turn and a waiter declines no work"))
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
