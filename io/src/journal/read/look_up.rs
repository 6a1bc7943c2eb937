//! Performs the reads of a store's request on an open journal.

use strandline_core::Seq;
use strandline_core::store::{Cause, Failure, LookedUp, Place, Request, Stop, look_up};

use crate::journal::EventJournal;
use crate::journal::read::source::OpenJournal;
use crate::threads::effort::Effort;

impl EventJournal {
    /// Returns `None` if the effort has stopped the lookup.
    pub(in crate::journal) fn try_look_up(
        &self,
        effort: Effort,
        place: Place,
        request: &Request,
        stored: Option<Seq>,
    ) -> Result<Option<LookedUp>, Failure> {
        if !self.is_ready_for_lookup(place)? {
            if !effort.may_block() {
                return Ok(None);
            }
            self.shared().ensure_index()?;
            // After a failed sync, the durable events are all that the journal has.
            _ = self.sync_written();
        }

        let mut file = None;
        let mut journal = OpenJournal::new(self.shared(), effort, &mut file).unforked();
        match look_up(&mut journal, place, request, stored) {
            Ok(found) => Ok(Some(found)),
            Err(Stop::Refused(error)) => Err(error.into()),
            Err(Stop::NeedsDisk) => Ok(None),
        }
    }

    /// Returns whether the journal has an index, and readers see all acknowledged events.
    pub(in crate::journal) fn is_ready_for_lookup(&self, place: Place) -> Result<bool, Failure> {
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
