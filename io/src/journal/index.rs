//! The index of events, which conditions and selections need. A missing one is built on first use.

use std::mem::DropGuard;
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::bus::QueryCursor;
use strandline_core::storage::side::IndexNeed;
use strandline_core::storage::{Condition, IndexBuilder};
use strandline_core::{EventFraming, ReadError, Seq, View};

use crate::journal::EventJournal;
use crate::journal::error::AppendError;
use crate::journal::read::reader::forked;
use crate::journal::shared::{JournalState, Shared};
use crate::journal::side_files::serve_index;
use crate::poisoned::Poisoned;
use crate::sync::Locked as _;
use crate::threads::effort::Effort;

/// The steps that a read of a side file counts for a condition.
const STEPS_OF_A_READ: usize = 128;

/// The result of searching the sealed segments for a condition. Keep it until the journal has checked the condition.
#[derive(Default)]
pub struct Searched {
    /// The condition to use in place of the original one, if any.
    pub condition: Option<Condition>,
    /// While this copy exists, the index of all later events stays in memory.
    pub sealed: Option<Arc<View<EventFraming>>>,
}

impl EventJournal {
    /// Builds a missing index, and searches the sealed segments for a condition without the lock.
    pub(super) fn search_sealed(&self, condition: Option<&Condition>) -> Result<Searched, AppendError> {
        let Some(condition) = condition else { return Ok(Searched::default()) };
        if self.needs_index()? {
            self.shared().ensure_index()?;
        }
        self.shared().search_sealed(condition, Effort::OF_CALLER).expect("nothing stops a caller")
    }

    /// Returns whether the index of events has to be built first. A forked process must not try that.
    pub(super) fn needs_index(&self) -> Result<bool, Poisoned> {
        let shared = self.shared();
        let is_indexed = shared.try_lock()?.view().is_indexed();
        if is_indexed {
            return Ok(false);
        }
        shared.process.check()?;
        Ok(true)
    }
}

impl Shared<EventFraming> {
    /// Returns `None` if the effort has stopped the search.
    pub(super) fn search_sealed(
        &self,
        condition: &Condition,
        mut effort: Effort,
    ) -> Option<Result<Searched, AppendError>> {
        while effort.continues_after(0) {
            let serve = |need| {
                let bytes = self.serve_index(need).ok()?;
                effort.count_read(bytes.len());
                let steps = if let IndexNeed::Time(steps) = need { steps } else { STEPS_OF_A_READ };
                effort.continues_after(steps).then_some(bytes)
            };
            let served = match self.try_search(condition, serve) {
                Ok(Ok(searched)) => return Some(Ok(searched)),
                Ok(Err(need)) => self.serve_index(need).map_err(AppendError::from),
                Err(poisoned) => Err(poisoned.into()),
            };
            if let Err(error) = served {
                return Some(Err(error));
            }
        }
        None
    }

    /// Searches the current copy of the sealed segments, as far as `serve` allows that.
    pub(super) fn try_search(
        &self,
        condition: &Condition,
        serve: impl FnMut(IndexNeed) -> Option<Bytes>,
    ) -> Result<Result<Searched, IndexNeed>, Poisoned> {
        let sealed = self.try_lock()?.core()?.view_to_search().shared_sealed().cloned();
        let Some(sealed) = sealed else { return Ok(Ok(Searched::default())) };
        let searched = condition.searched_in(&sealed, serve);
        Ok(searched.map(|condition| Searched { condition, sealed: Some(sealed) }))
    }

    /// Does what the search of an index file needs. Call this without the journal's lock.
    pub(crate) fn serve_index(&self, need: IndexNeed) -> Result<Bytes, ReadError> {
        match need {
            IndexNeed::Read(request) => return Ok(self.read_index_blocks(request)),
            IndexNeed::ReadSummary(read) => return Ok(self.read_summary(read)),
            IndexNeed::Time(_) => return Ok(Bytes::new()),
            IndexNeed::Rebuild(_) | IndexNeed::DiscardSummary(_) => {}
        }
        self.process.check().map_err(|_| forked(Seq::ZERO))?;
        // Threads that have found the same bad file wait here, and then have nothing left to do.
        let turn = self.tending.locked();
        let answer = serve_index(self, need);
        drop(turn);
        self.tend_indexes();
        self.summarise_later();
        answer
    }

    /// Makes one attempt to find the next matches of a cursor in the index files. Call this without the journal's lock.
    pub(crate) fn search_for(
        &self,
        cursor: &mut QueryCursor,
        is_wanted: impl Fn() -> bool,
    ) -> Result<(), ReadError> {
        let sealed = self.lock().sealed_copy();
        let serve = |need| if is_wanted() { self.serve_index(need).ok() } else { None };
        match cursor.search(&sealed, serve) {
            Err(need) if is_wanted() => self.serve_index(need).map(drop),
            _ => Ok(()),
        }
    }

    /// Indexes one segment after the other. After an error, the next call continues with the same segment.
    pub(crate) fn ensure_index(self: &Arc<Self>) -> Result<(), ReadError> {
        while let Some(builder) = self.next_builder()? {
            // Wakes the threads that wait for this builder, also after an error or a panic.
            let _wake = DropGuard::new(self, |shared| {
                // Another thread may have seen that a builder exists, but not be waiting yet. It holds the lock until
                // it waits, so taking the lock first ensures that it gets the notification.
                drop(shared.lock());
                shared.progress.notify_all();
            });
            self.build(builder)?;
        }
        Ok(())
    }

    /// Waits until the events are indexed. However many tasks wait, they keep only one worker.
    pub(super) async fn ensure_index_on_worker(self: &Arc<Self>) -> Result<(), ReadError> {
        if self.try_lock().map_err(|_| forked(Seq::ZERO))?.view().is_indexed() {
            return Ok(());
        }
        let shared = Arc::clone(self);
        self.workers.run_in_turn(move || shared.ensure_index()).await
    }

    /// Returns the builder of the next segment, or `None` if all are indexed. Waits while another thread has one.
    fn next_builder(&self) -> Result<Option<IndexBuilder>, ReadError> {
        let mut state = self.try_lock().map_err(|_| forked(Seq::ZERO))?;
        while !state.view().is_indexed() {
            self.process.check().map_err(|_| forked(Seq::ZERO))?;
            let builder = state.core().map_err(|_| ReadError::NotIndexed)?.index_builder();
            if builder.is_some() || state.view().is_indexed() {
                return Ok(builder);
            }
            state = self.wait_for_progress(state, None).ok_or(ReadError::NotIndexed)?;
        }
        Ok(None)
    }

    fn build(self: &Arc<Self>, mut builder: IndexBuilder) -> Result<(), ReadError> {
        self.performer.run_builder(&mut builder)?;
        self.lock().core().map_err(|_| ReadError::NotIndexed)?.add_index(builder);
        Ok(())
    }
}

impl JournalState<EventFraming> {
    /// Returns a copy that has at least the sealed segments, also of a journal that has stopped.
    fn sealed_copy(&mut self) -> Arc<View<EventFraming>> {
        let shared = self.core().ok().and_then(|core| core.view_to_search().shared_sealed().cloned());
        shared.unwrap_or_else(|| Arc::new(self.view().detached()))
    }
}
