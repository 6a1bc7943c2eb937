//! Reads the files of an open journal for a query or an iterator.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::base::IoFailure;
use strandline_core::{Framing, ReadError, ReadRequest, Seq, View};

use crate::directory::inspect::segment_reader::SegmentReader;
use crate::journal::read::reader::forked;
use crate::journal::shared::Shared;

/// The view and the files of a journal. This does not keep the journal open for writing.
pub(crate) struct OpenJournalFiles<F: Framing> {
    pub(crate) shared: Arc<Shared<F>>,
    /// `None` before the first read, because events in memory need no files.
    files: Option<SegmentReader>,
}

impl<F: Framing> OpenJournalFiles<F> {
    pub(crate) fn new(shared: Arc<Shared<F>>) -> Self {
        Self { shared, files: None }
    }

    /// Calls `look` with the view, under the journal's lock. Fails in a forked process, whose view is stale.
    pub(crate) fn with_view<R>(&self, look: impl FnOnce(&View<F>) -> R) -> Result<R, ReadError> {
        self.shared.process.check().map_err(|_| forked(Seq::ZERO))?;
        Ok(look(self.shared.lock().view()))
    }

    /// Returns the requested bytes, or fewer at the end of the file. Call this without the journal's lock.
    pub(crate) fn read(&mut self, request: ReadRequest) -> Result<Bytes, IoFailure> {
        self.files.get_or_insert_with(|| SegmentReader::of(&self.shared.performer)).read(request)
    }
}

impl<F: Framing> fmt::Debug for OpenJournalFiles<F> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.shared.performer.journal().fmt(f)
    }
}
