//! Reads the originals of events with known ids, so that the core can compare them. New events never get here.

use std::ops::ControlFlow;

use axum::http::StatusCode;
use strandline::bus::{EventQuery, Found, GapReason};
use strandline_core::Seq;
use strandline_core::storage::side::repeats_cloud_event;
use strandline_core::storage::{Filter, OwnedDraft};

use crate::backend::Backend;
use crate::fetch::unreadable;
use crate::problem::Problem;

/// An event that has the source and the id of a durable one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repeat {
    /// Its position among the compared events.
    pub index: usize,
    /// The number of the durable event.
    pub original: Seq,
}

impl Repeat {
    /// Returns the repeats of an atomic batch whose originals are adjacent.
    #[must_use]
    pub fn of_batch(first: Seq, count: usize) -> Vec<Self> {
        (0..count).zip(first.get()..).map(|(index, seq)| Self { index, original: Seq::new(seq) }).collect()
    }
}

/// The comparison of events whose originals are adjacent.
struct Comparison {
    events: Vec<OwnedDraft>,
    /// The events that are not known to be duplicates, the next one last.
    left: Vec<Repeat>,
    /// Whether the next one differs from its original.
    differs: bool,
    is_corrupt: bool,
}

impl Comparison {
    fn add(&mut self, found: Found<'_>) -> ControlFlow<()> {
        match (found, self.left.last()) {
            (Found::Event(original), Some(repeat)) if original.seq == repeat.original => {
                self.differs = !repeats_cloud_event(self.events[repeat.index].as_draft(), original.into());
                if !self.differs {
                    self.left.pop();
                    return ControlFlow::Continue(());
                }
            }
            (Found::Missing(gap), _) => self.is_corrupt = gap.reason == GapReason::Corrupt,
            _ => {}
        }
        ControlFlow::Break(())
    }

    fn unreadable(&self, original: Seq) -> Problem {
        let (status, next) = match self.is_corrupt {
            true => {
                (StatusCode::INTERNAL_SERVER_ERROR, "is corrupt; run `strandline doctor` on the directory")
            }
            false => (StatusCode::SERVICE_UNAVAILABLE, "was dropped before it could be compared; try again"),
        };
        Problem::new(status, format!("event {original} has the same source and id, but {next}"))
    }
}

/// Returns the first repeat that is not a duplicate. The reading thread borrows `events`, which an error leaves empty.
///
/// # Errors
/// Fails if an original cannot be read.
pub async fn first_different(
    backend: &impl Backend,
    events: &mut Vec<OwnedDraft>,
    repeats: &[Repeat],
) -> Result<Option<Repeat>, Problem> {
    for run in repeats.chunk_by(|one, next| one.original.next() == next.original) {
        let query = EventQuery {
            after: run.first().map(|first| first.original.previous()),
            before: run.last().map(|last| last.original.next()),
            ..EventQuery::default()
        };
        let left = run.iter().rev().copied().collect();
        let comparison =
            Comparison { events: std::mem::take(events), left, differs: false, is_corrupt: false };
        let comparison = backend
            .query(query, Filter::all().into(), comparison, Comparison::add)
            .await
            .map_err(unreadable)?;

        let different = comparison.left.last().copied();
        if !comparison.differs
            && let Some(repeat) = different
        {
            return Err(comparison.unreadable(repeat.original));
        }
        *events = comparison.events;
        if different.is_some() {
            return Ok(different);
        }
    }
    Ok(None)
}
