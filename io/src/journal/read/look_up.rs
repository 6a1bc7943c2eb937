//! Performs the reads of a store's request on an open journal.

use std::sync::Arc;

use strandline_core::Seq;
use strandline_core::store::{Cause, Failure, LookedUp, Place, Request, Stop, look_up};

use crate::journal::EventJournal;
use crate::journal::read::source::OpenJournal;
use crate::threads::effort::Effort;

/// A task searches the index itself only for a request with up to this many tags, types and sources.
const TASK_VALUES_MAX: usize = 64;

#[doc(hidden)]
impl EventJournal {
    /// Looks a request up among all acknowledged events. `stored` is the first event that its append has stored.
    ///
    /// # Errors
    /// Fails if the result could be incomplete or outdated.
    pub fn look_up(&self, place: Place, request: &Request, stored: Option<Seq>) -> Result<LookedUp, Failure> {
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
    ) -> Result<LookedUp, Failure> {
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
