//! Tells which states an event changes, with the core's own comparison.

use pyo3::prelude::*;
use strandline::{Event, OwnedDraft, Query, Seq, Timestamp};

use crate::failure::Failure;
use crate::request::{Draft, Item, checked, query_of};

/// A list of queries.
#[pyclass(frozen)]
pub struct Matcher(Vec<Query>);

#[pymethods]
impl Matcher {
    #[new]
    fn new(queries: Vec<Vec<Item>>) -> Self {
        Self(queries.iter().map(|items| query_of(items)).collect())
    }

    /// Returns the indexes of the queries that a stored event matches.
    fn of_stored(&self, name: &str, source: &str, tags: Vec<String>) -> Vec<usize> {
        self.matched(&OwnedDraft::new(name, source, "").tagged(tags))
    }

    /// Checks new events. Returns those indexes for each, and an upper limit for their stored size.
    fn of_new(&self, events: Vec<Draft>) -> Result<(Vec<Vec<usize>>, usize), Failure> {
        let bytes = events.iter().map(|it| 64 + it.0.len() + it.1.len() + it.2.len() + 256 * it.3.len());
        Ok((checked(&events)?.iter().map(|draft| self.matched(draft)).collect(), bytes.sum()))
    }
}

impl Matcher {
    fn matched(&self, draft: &OwnedDraft) -> Vec<usize> {
        let (new, tags) = draft.parts();
        let (domain, event_type, source) = (new.domain, new.event_type, new.source);
        let event = Event {
            seq: Seq::ZERO,
            timestamp: Timestamp::default(),
            domain,
            event_type,
            source,
            payload: &[],
        };
        (0..self.0.len()).filter(|index| self.0[*index].matches(&event, tags)).collect()
    }
}
