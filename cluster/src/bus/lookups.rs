//! Searches the files of this node for the events that wait, without blocking its task.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use strandline::tools::Searched;
use strandline::{AppendError, EventJournal};
use strandline_core::ReadError;
use strandline_core::cluster::Lookup;
use strandline_http::OlderIds;
use tokio::time::sleep;

use crate::vitals::Vitals;

/// The time after which identities are searched again, if the process had no file descriptor or memory for that.
const SHORTAGE_RETRY: Duration = Duration::from_millis(200);

/// The searches in progress.
pub(super) struct Lookups {
    events: EventJournal,
    pub(super) older: OlderIds,
    vitals: Arc<Vitals>,
    running: FuturesUnordered<BoxFuture<'static, Finished>>,
}

/// A search that has ended.
pub(super) struct Finished {
    pub(super) lookup: Lookup,
    pub(super) searched: Result<Searched, AppendError>,
}

impl Lookups {
    pub(super) fn new(events: EventJournal, older: OlderIds, vitals: Arc<Vitals>) -> Self {
        Self { events, older, vitals, running: FuturesUnordered::new() }
    }

    /// Begins a search. Most need no file, and end at once.
    pub(super) fn begin(&mut self, lookup: Lookup) -> Option<Finished> {
        let mut search =
            search(self.events.clone(), self.older.clone(), Arc::clone(&self.vitals), lookup).boxed();
        let finished = search.as_mut().now_or_never();
        if finished.is_none() {
            self.running.push(search);
        }
        finished
    }

    /// Waits until a search ends. Returns `None` if there is none.
    pub(super) async fn next(&mut self) -> Option<Finished> {
        self.running.next().await
    }
}

async fn search(events: EventJournal, older: OlderIds, vitals: Arc<Vitals>, mut lookup: Lookup) -> Finished {
    // A refusal would let the publisher's later events overtake this one. So it waits, as it would for the log.
    lookup.found = loop {
        match older.find_all(lookup.wanted.clone()).await {
            Ok(found) => break found,
            Err(ReadError::Corrupt { segment, expected, .. }) => {
                vitals.fail(&format_args!(
                    "event {expected} in segment {segment} cannot be read, so this node could store it twice; replace its directory with a copy of another node"
                ));
                return pending().await;
            }
            Err(ReadError::Lost { from, .. }) => {
                vitals.fail(&format_args!(
                    "event {from} is lost here, so this node could store it twice; replace its directory with a copy of another node, or run `strandline accept-loss` if no node has the event"
                ));
                return pending().await;
            }
            Err(_) => sleep(SHORTAGE_RETRY).await,
        }
    };

    let mut searched = events.search_sealed_async(lookup.condition.as_ref()).await;
    if let Ok(searched) = &mut searched {
        lookup.condition = searched.condition.take().or(lookup.condition);
    }
    Finished { lookup, searched }
}
