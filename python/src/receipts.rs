//! A guest's side of [`strandline::core::receipt`].

use std::sync::LazyLock;
use std::time::{Instant, UNIX_EPOCH};

use pyo3::prelude::*;
use strandline::core::receipt::{CLOCK_PRECISION, Fate, Receipt};
use strandline::{OwnedDraft, Seq, Timestamp};

use crate::request::{Draft, Row};

/// Returns the wall clock minus the monotonic clock, in microseconds. `None` if that cannot be measured precisely.
#[pyfunction]
pub fn clock_offset() -> Option<i64> {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    (0..100).find_map(|_| {
        let (before, wall, after) = (ORIGIN.elapsed(), UNIX_EPOCH.elapsed().ok()?, ORIGIN.elapsed());
        (after - before <= CLOCK_PRECISION).then(|| wall.as_micros() as i64 - before.as_micros() as i64)
    })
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
    let contents = |name: String, source: String, payload: Vec<u8>, tags: Vec<String>| {
        OwnedDraft::new(&name, &source, payload).tagged(tags)
    };
    // The rows have only the tags that a program sees.
    let as_read = |draft: OwnedDraft| OwnedDraft::from(draft.as_draft()).tagged(draft.tags().without_call());
    let events: Vec<_> = events.into_iter().map(|it| as_read(contents(it.0, it.1, it.2, it.3))).collect();
    let found: Vec<_> = found
        .into_iter()
        .map(|it| (Timestamp::from_millis(it.5), contents(it.1, it.2, it.3, it.4)))
        .collect();
    let step = clock_offset().zip(offset).map_or(i64::MIN, |(now, before)| now - before);
    let receipt = Receipt { first: Seq::new(receipt.0), time: Timestamp::from_millis(receipt.1) };
    let fate = receipt.judge(&events, (&found, Seq::new(last)), step);
    (fate != Fate::Unknown).then_some(fate == Fate::Stored)
}
