//! The read side: a table of all balances, which follows the journal.

use std::collections::BTreeMap;

use strandline::{EventJournal, ReadStep, ReadUpTo, Seq};
use tokio::sync::watch;

use crate::bank::Posting;

pub(crate) type Balances = BTreeMap<String, i64>;

/// Applies every event from the first one on. Ends when the journal is closed and all events are applied.
pub(crate) async fn follow(journal: EventJournal, table: watch::Sender<Balances>) -> anyhow::Result<()> {
    let mut reader = journal.reader(Seq::new(1), ReadUpTo::Durable);
    loop {
        let batch = match reader.next_batch_async().await? {
            ReadStep::Records(batch) => batch,
            ReadStep::Closed => return Ok(()),
            other => anyhow::bail!("the balances need all events, but the journal answered {other:?}"),
        };
        let changes = batch.records().map(|event| Ok((event.source, Posting::change(&event)?)));
        let changes = changes.collect::<anyhow::Result<Vec<_>>>()?;
        // A reader never divides an atomic batch, so no task sees the table in the middle of a transfer.
        table.send_modify(|balances| {
            for (account, change) in changes {
                *balances.entry(account.into()).or_default() += change;
            }
        });
    }
}
