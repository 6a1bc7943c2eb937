//! Tells which states an event changes, and which followers it wakes, with the core's own comparison.

use std::collections::BTreeSet;

use pyo3::prelude::*;
use strandline::core::store::feed;
use strandline::{Event, OwnedDraft, Query, Seq, Timestamp};

use crate::failure::Failure;
use crate::request::{Draft, Item, Row, checked, query_of};

/// A list of queries.
#[pyclass(frozen)]
pub struct Matcher {
    queries: Vec<Query>,
}

#[pymethods]
impl Matcher {
    #[new]
    fn new(queries: Vec<Vec<Item>>) -> Self {
        Self { queries: queries.iter().map(|items| query_of(items)).collect() }
    }

    /// Returns the indexes of the queries that a stored event matches.
    fn of_stored(&self, name: &str, source: &str, tags: Vec<String>) -> Vec<usize> {
        self.matched(&OwnedDraft::new(name, source, "").tagged(tags))
    }

    /// Checks new events. Returns the matching queries of each, and an upper limit for their stored size.
    fn of_new(&self, events: Vec<Draft>) -> Result<(Vec<Vec<usize>>, usize), Failure> {
        let drafts = checked(&events)?;
        let matches = drafts.iter().map(|draft| self.matched(draft)).collect();
        let bytes = events.iter().map(stored_bytes_max).sum();
        Ok((matches, bytes))
    }
}

impl Matcher {
    fn matched(&self, draft: &OwnedDraft) -> Vec<usize> {
        let new = draft.as_draft();
        let event = Event {
            seq: Seq::ZERO,
            timestamp: Timestamp::default(),
            domain: new.domain,
            event_type: new.event_type,
            source: new.source,
            tags: new.tags,
            payload: &[],
        };
        (0..self.queries.len()).filter(|index| self.queries[*index].matches(&event)).collect()
    }
}

fn stored_bytes_max(draft: &Draft) -> usize {
    let Draft(name, source, payload, tags, _) = draft;
    64 + name.len() + source.len() + payload.len() + 256 * tags.len()
}

/// The queries of many followers, by the numbers of their tickets.
#[pyclass]
#[derive(Default)]
pub struct Interests(feed::Interests<u64>);

#[pymethods]
impl Interests {
    #[new]
    fn new() -> Self {
        Self::default()
    }

    fn insert(&mut self, ticket: u64, query: Vec<Item>) {
        self.0.insert(ticket, &query_of(&query));
    }

    fn remove(&mut self, ticket: u64) {
        self.0.remove(ticket);
    }

    /// Returns the tickets whose query matches one of the events. No query of a follower names a domain.
    fn matching(&self, rows: Vec<Row>) -> BTreeSet<u64> {
        let mut tickets = BTreeSet::new();
        for Row(_, name, source, _, tags, ..) in rows {
            let event = OwnedDraft::new(name, source, "").tagged(tags);
            let fields = event.as_draft();
            tickets.append(&mut self.0.matching(
                fields.domain,
                fields.source,
                fields.event_type,
                fields.tags,
            ));
        }
        tickets
    }
}
