//! A guest's side of [`strandline::core::storage::receipt`].

use std::sync::LazyLock;
use std::time::{Instant, UNIX_EPOCH};

use pyo3::prelude::*;
use strandline::core::storage::receipt::{CLOCK_PRECISION, Fate, Receipt};
use strandline::{EventDraft, OwnedDraft, Seq, Timestamp};

use crate::request::{Draft, Row};

/// Returns the wall clock minus the monotonic clock, in microseconds. `None` if that cannot be measured precisely.
#[pyfunction]
pub fn clock_offset() -> Option<i64> {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    for _ in 0..100 {
        let before = ORIGIN.elapsed();
        let Ok(wall) = UNIX_EPOCH.elapsed() else { continue };
        let after = ORIGIN.elapsed();
        if after - before <= CLOCK_PRECISION {
            return Some(wall.as_micros() as i64 - before.as_micros() as i64);
        }
    }
    None
}

/// Returns whether an append is stored, or `None` if that is unknown. `offset` was measured before the append.
#[pyfunction]
pub fn is_stored(
    receipt: (u64, i64),
    events: Vec<Draft>,
    found: Vec<Row>,
    last: u64,
    offset: Option<i64>,
) -> Option<bool> {
    let events: Vec<_> = events.into_iter().map(as_read).collect();
    let found: Vec<_> = found.into_iter().map(time_and_contents).collect();
    let clock_step = match (clock_offset(), offset) {
        (Some(now), Some(before)) => now - before,
        _ => i64::MIN,
    };

    let (first, millis) = receipt;
    let receipt = Receipt { first: Seq::new(first), time: Timestamp::from_millis(millis) };
    let fate = receipt.judge(&events, (&found, Seq::new(last)), clock_step);
    (fate != Fate::Unknown).then_some(fate == Fate::Stored)
}

/// Returns a new event as a row would show it, with only the tags that a program sees.
fn as_read(event: Draft) -> OwnedDraft {
    let Draft(name, source, payload, tags, _) = event;
    let draft = OwnedDraft::new(&name, &source, payload).tagged(tags);
    OwnedDraft::from(EventDraft { tags: draft.tags().without_call(), ..draft.as_draft() })
}

fn time_and_contents(row: Row) -> (Timestamp, OwnedDraft) {
    let Row(_, name, source, payload, tags, millis, is_erased) = row;
    let contents = OwnedDraft::new(&name, &source, payload).tagged(tags);
    let contents = if is_erased { contents.erased(None) } else { contents };
    (Timestamp::from_millis(millis), contents)
}
