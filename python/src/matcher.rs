//! Tells which states an event changes, and which followers it wakes, with the core's own comparison.

use std::collections::BTreeSet;

use pyo3::prelude::*;
use strandline::core::feed;
use strandline::{Event, OwnedDraft, Query, Seq, Timestamp};

use crate::failure::Failure;
use crate::request::{Draft, Item, Row, checked, query_of};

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
        for Row(_, name, source, _, tags, _) in rows {
            let event = OwnedDraft::new(name, source, "").tagged(tags);
            let (fields, tags) = event.parts();
            tickets.append(&mut self.0.matching(fields.domain, fields.source, fields.event_type, tags));
        }
        tickets
    }
}
