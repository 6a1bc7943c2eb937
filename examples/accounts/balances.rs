//! The read side: a table of all balances, which follows the store.
//!
//! Each instance builds its own table in memory. A table that instances share must also store and compare a
//! position, as "A read model that resumes" in `docs/event-sourcing.md` shows.

use std::collections::BTreeMap;

use strandline::{EventStore, Filter};
use tokio::sync::watch;

use crate::bank::Posting;

pub(crate) type Balances = BTreeMap<String, i64>;

/// Applies every event from the first one on. Ends when the store is closed and all events are applied, and
/// fails if the store cannot be read.
pub(crate) async fn follow(store: EventStore, table: watch::Sender<Balances>) -> anyhow::Result<()> {
    let mut feed = store.follow(Filter::all());
    while let Some(batch) = feed.next_batch_async().await? {
        let mut changes = Vec::new();
        for event in &batch {
            changes.push((event.source(), Posting::change(event)?));
        }
        // A feed never divides an atomic batch, so no task sees the table in the middle of a transfer.
        table.send_modify(|balances| {
            for (account, change) in changes {
                *balances.entry(account.into()).or_default() += change;
            }
        });
    }
    Ok(())
}
