//! The index of events, which conditions and selections need. A missing one is built on first use.

use std::sync::Arc;

use strandline_core::{EventFraming, IndexBuilder, ReadError, Seq};

use crate::journal::EventJournal;
use crate::journal::read::open_journal::OpenJournalFiles;
use crate::journal::read::reader::forked;
use crate::journal::shared::Shared;

impl EventJournal {
    /// Blocks until the journal has an index of its events. Other threads can append meanwhile.
    pub(crate) fn ensure_index(&self) -> Result<(), ReadError> {
        // The append itself reports a fork, as any other append does.
        self.shared()
            .ensure_index()
            .or_else(|error| if self.shared().is_forked() { Ok(()) } else { Err(error) })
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
