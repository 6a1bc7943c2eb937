//! Warns once that the chosen size limit of a bus will drop the events of a store.

use std::sync::atomic::Ordering;

use crate::journal::EventJournal;

impl EventJournal {
    /// Logs the warning, if there is a limit. Each call of a store does this.
    pub(crate) fn warn_of_size_limit(&self) {
        let shared = self.shared();
        if shared.has_unreported_limit.load(Ordering::Relaxed)
            && !shared.is_forked()
            && shared.has_unreported_limit.swap(false, Ordering::Relaxed)
        {
            tracing::warn!(
                "{}: this bus has the tags or calls of a store, but its size limit will drop old events; queries and decisions then fail, even for a new entity, and the next backup drops these events too. To keep them, start with `--max-size none` (in a program, `BusSettings::keep_all()`); leaving the flag out keeps the stored limit",
                self.name()
            );
        }
    }

    /// Logs the warning if the journal has stored tags, because a program then probably decides on its events.
    pub(crate) fn warn_of_size_limit_if_tagged(&self) {
        if self.shared().has_unreported_limit.load(Ordering::Relaxed)
            && self.with_view(|view| view.segments().any(|segment| segment.layout().has_tags()))
        {
            self.warn_of_size_limit();
        }
    }
}
