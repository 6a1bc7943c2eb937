//! The read side: a table of all balances, which follows the journal.

use std::collections::BTreeMap;

use strandline::{EventJournal, Filter};
use tokio::sync::watch;

use crate::bank::Posting;

pub(crate) type Balances = BTreeMap<String, i64>;

/// Applies every event from the first one on. Ends when the journal is closed and all events are applied, and
/// fails if the journal has stopped after a failure.
pub(crate) async fn follow(journal: EventJournal, table: watch::Sender<Balances>) -> anyhow::Result<()> {
    let mut feed = journal.follow(Filter::all());
    while let Some(batch) = feed.next_batch_async().await? {
        let changes = batch.iter().map(|event| Ok((event.source(), Posting::change(&event.as_event())?)));
        let changes = changes.collect::<anyhow::Result<Vec<_>>>()?;
        // A feed never divides an atomic batch, so no task sees the table in the middle of a transfer.
        table.send_modify(|balances| {
            for (account, change) in changes {
                *balances.entry(account.into()).or_default() += change;
            }
        });
    }
    Ok(())
}
