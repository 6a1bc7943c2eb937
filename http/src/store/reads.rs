//! The reads that the store needs from a bus.

use std::fmt;
use std::sync::Arc;

use strandline::bus::EventBus;
use strandline::disk::DiskSpace;
use strandline_core::Seq;
use strandline_core::remote::{ServedStore, Wake};
use strandline_core::storage::Condition;
use strandline_core::store::{Failure, LookedUp, Place, Request};

use crate::backend::blocking;
use crate::transport::BoxFuture;

/// What a server needs from a bus to serve a store. You get it from [`Backend::store_reads`](crate::Backend::store_reads)
/// of the bus, and can only pass it on.
#[derive(Clone)]
pub struct StoreHandle(pub(crate) Arc<dyn StoreReads>);

impl fmt::Debug for StoreHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreHandle").finish_non_exhaustive()
    }
}

/// The events of one server or node. Its methods do not block the calling thread.
pub trait StoreReads: Send + Sync {
    /// Runs [`look_up`](strandline_core::store::look_up).
    fn look_up<'a>(
        &'a self,
        place: Place,
        request: &'a Arc<Request>,
        stored: Option<Seq>,
    ) -> BoxFuture<'a, Result<LookedUp, Failure>>;

    /// Searches the sealed segments for a condition, and returns one that spares its append this search, if there is one.
    fn search_sealed<'a>(&'a self, condition: &'a Condition) -> BoxFuture<'a, Option<Condition>>;

    /// Waits for a new durable event, or until a lookup would fail.
    fn wait(&self, wake: Wake) -> BoxFuture<'_, ()>;

    /// Whether the journal has stored tags. A program then probably decides on its events.
    fn has_tags(&self) -> bool;

    /// Returns what tells this store from others.
    fn served_store(&self) -> ServedStore;

    /// Returns the size at which the bus begins to drop events, or `None` if it keeps them all.
    fn drops_above(&self) -> Option<u64>;

    /// Returns a retained event that is known to be corrupt or lost.
    fn corrupt_event(&self) -> Option<Seq>;

    /// Measures the file system of the journal. Returns `None` if that is not possible.
    fn disk_space(&self) -> BoxFuture<'static, Option<DiskSpace>>;

    /// Wraps these reads for a backend.
    fn into_handle(self: Arc<Self>) -> StoreHandle
    where
        Self: Sized + 'static,
    {
        StoreHandle(self)
    }
}

impl StoreReads for EventBus {
    fn look_up<'a>(
        &'a self,
        place: Place,
        request: &'a Arc<Request>,
        stored: Option<Seq>,
    ) -> BoxFuture<'a, Result<LookedUp, Failure>> {
        Box::pin(self.events().look_up_async(place, request, stored))
    }

    fn search_sealed<'a>(&'a self, condition: &'a Condition) -> BoxFuture<'a, Option<Condition>> {
        // The append meets the same error, and reports it.
        Box::pin(async move { self.events().search_sealed_async(Some(condition)).await.ok()?.condition })
    }

    fn has_tags(&self) -> bool {
        self.events().view().segments().any(|segment| segment.layout().has_tags())
    }

    fn wait(&self, Wake { after, query, on_progress }: Wake) -> BoxFuture<'_, ()> {
        let position = self.events().position_in_history(after);
        let mut feed = self.events().follow(query.after(position));
        Box::pin(async move {
            while let Ok(Some(batch)) = feed.next_batch_async().await {
                if on_progress || !batch.is_empty() {
                    return;
                }
            }
        })
    }

    fn served_store(&self) -> ServedStore {
        Self::served_store(self)
    }

    fn drops_above(&self) -> Option<u64> {
        Self::drops_above(self)
    }

    fn corrupt_event(&self) -> Option<Seq> {
        self.events().corrupt_event()
    }

    fn disk_space(&self) -> BoxFuture<'static, Option<DiskSpace>> {
        let disk = Arc::clone(self.disk());
        Box::pin(blocking(move || disk.disk_space()))
    }
}
