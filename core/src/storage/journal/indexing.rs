//! Adds the index of events to a running journal.

use super::Journal;
use crate::storage::IndexBuilder;
use crate::storage::side::{IndexFileId, SummaryBuilder, SummaryFileId, SummaryId, TierLoad};
use crate::{EventFraming, Framing, View};

impl Journal<EventFraming> {
    /// Indexes new events from now on. Returns a builder for older ones, or `None` if all are indexed or another
    /// builder exists. Finish it, pass it to [`add_index`](Self::add_index), and call this again. The journal can run meanwhile.
    pub fn index_builder(&mut self) -> Option<IndexBuilder> {
        self.config.index_events = true;
        self.view.index_builder(self.config.salt_seed)
    }

    /// Returns the view, prepared so that a selection searches the sealed segments without access to it.
    pub fn view_to_search(&mut self) -> &View<EventFraming> {
        self.view.share_sealed();
        &self.view
    }

    /// Lets selections and conditions ignore a loss of the newest events, because a cluster has stored them again.
    pub fn note_refilled(&mut self) {
        self.view.unaccepted.clear();
    }
}

impl<F: Framing> Journal<F> {
    /// Works like [`View::rebuilder`].
    #[must_use]
    pub fn rebuilder(&self, bad: IndexFileId) -> Option<IndexBuilder> {
        self.view.rebuilder(bad, self.config.salt_seed)
    }

    /// Takes the index of a finished builder.
    pub fn add_index(&mut self, built: IndexBuilder) {
        self.view.add_index(built);
    }

    /// Returns the builder of the next summary with this many parts that is due.
    #[must_use]
    pub fn summary_builder(&self, parts: usize) -> Option<SummaryBuilder> {
        self.view.summary_builder(parts, self.config.salt_seed)
    }

    /// Stops using the summary with this name. Call this before you replace or remove its file.
    pub fn forget_summary(&mut self, id: SummaryId) {
        self.view.forget_summary(id);
    }

    /// Works like [`View::add_summary`].
    pub fn add_summary(&mut self, id: SummaryId, head: &[u8], file_len: u64) -> bool {
        self.view.add_summary(id, head, file_len)
    }

    /// Works like [`View::discard_summary`].
    pub fn discard_summary(&mut self, bad: SummaryFileId) -> bool {
        self.view.discard_summary(bad)
    }

    /// Works like [`View::plan_index_memory`].
    pub fn plan_index_memory(&mut self, bytes_max: usize) -> Option<TierLoad> {
        self.view.plan_index_memory(bytes_max)
    }

    /// Takes the result of [`View::plan_seek`].
    pub fn add_seek_points(&mut self, load: TierLoad) {
        self.view.add_seek_points(load);
    }

    /// Works like [`View::add_tier`].
    pub fn add_tier(&mut self, load: TierLoad) {
        self.view.add_tier(load);
    }
}
