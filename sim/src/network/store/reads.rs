//! The reads of the store's route, from a simulated bus.

use std::future::pending;
use std::sync::Arc;

use strandline::disk::DiskSpace;
use strandline::tools::Boxed;
use strandline_core::Seq;
use strandline_core::remote::{ServedStore, Wake};
use strandline_core::storage::Condition;
use strandline_core::store::{After, Cause, Failure, LookedUp, Place, Read, Request, Stop, look_up};
use strandline_http::tools::StoreReads;

use crate::network::backend::{Inner, State};

fn look_up_now(
    state: &mut State,
    place: Place,
    request: &Request,
    stored: Option<Seq>,
) -> Result<LookedUp, Failure> {
    if state.is_over {
        return Err(Failure::new(Cause::Temporary, "the journal of the server is closed or has stopped"));
    }
    look_up(&mut state.machine.events, place, request, stored).map_err(|stop| match stop {
        Stop::Refused(error) => error.into(),
        Stop::NeedsDisk => unreachable!("the source performs every read"),
    })
}

impl StoreReads for Inner {
    fn look_up<'a>(
        &'a self,
        place: Place,
        request: &'a Arc<Request>,
        stored: Option<Seq>,
    ) -> Boxed<'a, Result<LookedUp, Failure>> {
        Box::pin(async move {
            let found = look_up_now(&mut self.lock(), place, request, stored);
            // Other requests can append before this one acts on its result.
            self.takes_time().await;
            if self.disk.is_crashed() { pending().await } else { found }
        })
    }

    fn wait(&self, Wake { after, query, on_progress }: Wake) -> Boxed<'_, ()> {
        let request =
            Request::reading(vec![Read { limit: Some(1), ..Read::new(query, After::Number(after)) }]);
        let mut searched = after;
        Box::pin(self.find(move |state| {
            let last = state.machine.events.journal.view().durable_end().previous();
            if last == std::mem::replace(&mut searched, last) && !state.is_over {
                return None;
            }
            match look_up_now(state, Place::Directory, &request, None) {
                Ok(LookedUp::Answer(answer)) if answer.pages[0].frames.is_empty() && !on_progress => None,
                _ => Some(()),
            }
        }))
    }

    fn served_store(&self) -> ServedStore {
        ServedStore { identity: self.lock().identity, ..ServedStore::default() }
    }

    fn search_sealed<'a>(&'a self, _: &'a Condition) -> Boxed<'a, Option<Condition>> {
        Box::pin(async { None })
    }

    fn has_tags(&self) -> bool {
        false
    }

    fn drops_above(&self) -> Option<u64> {
        None
    }

    fn corrupt_event(&self) -> Option<Seq> {
        None
    }

    fn disk_space(&self) -> Boxed<'static, Option<DiskSpace>> {
        Box::pin(async { None })
    }
}
