//! Reads the identities of all retained events, for a server that keeps them in memory.

use std::ops::ControlFlow;

use strandline::bus::{EventQuery, Found};
use strandline_core::storage::side::{Identity, RecentIds};
use strandline_core::storage::{Event, Filter};
use strandline_core::{ReadError, Seq};

use super::dedup::event_identity;
use crate::backend::Backend;

struct Reading {
    found: Vec<(Seq, Identity)>,
    /// The first event without a payload. Only its tags show whether it is erased, and has kept an identity.
    first_empty: Option<Seq>,
}

/// Adds the retained events of a backend to `recent`.
pub(super) async fn read_retained(
    backend: &impl Backend,
    mut recent: RecentIds,
) -> Result<RecentIds, ReadError> {
    let mut end = backend.last().next();
    let reading = Reading { found: Vec::new(), first_empty: None };
    let Reading { mut found, first_empty } = backend.read_back(reading, add_event).await?;

    if let Some(first) = first_empty {
        let rest = EventQuery { after: Some(first.previous()), ..EventQuery::default() };
        match backend.query(rest, Filter::all().into(), Vec::new(), add_erased).await {
            Ok(erased) => found.extend(erased),
            // The first publish reads these events again, and reports the error if it remains.
            Err(_) => end = end.min(first),
        }
    }

    // The table is fast only if the numbers ascend.
    found.sort();
    for (number, identity) in found {
        recent.add(number, identity);
    }
    recent.note_read(Seq::ZERO..end);
    Ok(recent)
}

fn add_event(reading: &mut Reading, event: &Event<'_>) {
    if let Some(identity) = event_identity(event.payload) {
        reading.found.push((event.seq, identity));
    } else if event.payload.is_empty() {
        reading.first_empty.get_or_insert(event.seq);
    }
}

fn add_erased(erased: &mut Vec<(Seq, Identity)>, found: Found<'_>) -> ControlFlow<()> {
    if let Found::Event(event) = found
        && let Some(identity) = event.tags.kept_identity()
    {
        erased.push((event.seq, identity));
    }
    ControlFlow::Continue(())
}
