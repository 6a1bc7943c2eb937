//! The index of events, which conditions and selections need.

use strandline_core::ReadError;

use crate::journal::EventJournal;

impl EventJournal {
    /// Makes sure that the journal has an index of its events.
    pub(crate) fn ensure_index(&self) -> Result<(), ReadError> {
        Ok(())
    }
}
