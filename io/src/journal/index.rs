//! The index of events, which conditions and selections need. A missing one is built on first use.

use std::sync::Arc;

use strandline_core::{Condition, EventFraming, IndexBuilder, ReadError, Seq};

use crate::journal::EventJournal;
use crate::journal::error::AppendError;
use crate::journal::read::open_journal::OpenJournalFiles;
use crate::journal::read::reader::forked;
use crate::journal::shared::Shared;
use crate::poisoned::Poisoned;

impl EventJournal {
    /// Builds a missing index, and searches the sealed segments for a condition without the lock. Returns the
    /// condition to use in its place, if any.
    pub(super) fn search_sealed(
        &self,
        condition: Option<&Condition>,
    ) -> Result<Option<Condition>, AppendError> {
        let Some(condition) = condition else { return Ok(None) };
        if self.needs_index()? {
            self.shared().ensure_index()?;
        }
        let sealed = self.shared().try_lock()?.core()?.view_to_search().shared_sealed().cloned();
        Ok(sealed.and_then(|sealed| condition.searched_in(&sealed)))
    }

    /// Waits until the events are indexed. However many tasks wait, they keep only one worker.
    pub(super) async fn ensure_index_async(&self) -> Result<(), AppendError> {
        if self.needs_index()? {
            self.shared().ensure_index_on_worker().await?;
        }
        Ok(())
    }

    /// Returns whether the index of events has to be built first. A forked process must not try that.
    fn needs_index(&self) -> Result<bool, Poisoned> {
        let shared = self.shared();
        let is_indexed = shared.try_lock()?.view().is_indexed();
        if is_indexed { Ok(false) } else { shared.process.check().map(|()| true) }
    }
}

impl Shared<EventFraming> {
    /// Indexes one segment after the other. After an error, the next call continues with the same segment.
    pub(crate) fn ensure_index(self: &Arc<Self>) -> Result<(), ReadError> {
        while let Some(builder) = self.next_builder()? {
            let _turn = Turn(self);
            self.build(builder)?;
        }
        Ok(())
    }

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
        let mut files = OpenJournalFiles::new(Arc::clone(self));
        while let Some(request) = builder.next_read() {
            builder.handle_read(files.read(request))?;
        }
        self.lock().core().map_err(|_| ReadError::NotIndexed)?.add_index(builder);
        Ok(())
    }
}

/// Wakes the threads that wait for a builder to end, also after an error or a panic.
struct Turn<'a>(&'a Shared<EventFraming>);

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        // A thread that has seen the builder holds the lock until it waits.
        drop(self.0.lock());
        self.0.progress.notify_all();
    }
}
