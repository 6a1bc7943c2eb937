//! Tells which states an event changes, and which followers it wakes, with the core's own comparison.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use bytes::BytesMut;
use pyo3::prelude::*;
use strandline::core::remote::Group;
use strandline::core::store::feed;
use strandline::raw::Framing as _;
use strandline::{EventFraming, Query, Seq, Timestamp};

use crate::failure::Failure;
use crate::pages::parse_position;
use crate::request::{Draft, Item, checked, query_of};
use crate::rows::{Placed, Rows};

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

    /// Returns the events that each query would have got alone.
    fn divide(&self, rows: &Rows) -> Vec<Rows> {
        self.matches(&rows.events).into_iter().map(Rows::linked).collect()
    }

    /// Checks new events. Returns the indexes of the queries that they change, each with its matches, and their size.
    /// The events get the likely numbers from `first` on, in the history of `position`.
    fn estimate(&self, events: Vec<Draft>, first: u64, position: &str) -> Result<Estimate, Failure> {
        let drafts = checked(&events)?;
        let position = parse_position(position)?;
        let now = Timestamp::from_millis(UNIX_EPOCH.elapsed().map_or(0, |now| now.as_millis() as i64));
        let layout = EventFraming::layout(EventFraming::VERSION_MAX);

        let mut buffer = BytesMut::new();
        let mut placed = Vec::with_capacity(drafts.len());
        for (seq, draft) in (first..).zip(&drafts) {
            EventFraming::encode(layout, Seq::new(seq), now, draft.as_draft(), &mut buffer);
            placed
                .push(Placed { batch_end: Seq::LAST, ..Placed::unlinked(buffer.split().freeze(), position) });
        }

        let changed = self.matches(&placed).into_iter().enumerate().filter(|(_, events)| !events.is_empty());
        let changed = changed.map(|(query, events)| (query, Rows::estimated(events)));
        Ok(Estimate(changed.collect(), Group::bytes_of(&drafts)))
    }
}

#[derive(IntoPyObject)]
struct Estimate(Vec<(usize, Rows)>, usize);

impl Matcher {
    fn matches(&self, events: &[Placed]) -> Vec<Vec<Placed>> {
        let mut matches = vec![Vec::new(); self.queries.len()];
        for placed in events {
            let event = placed.event();
            for (query, own) in self.queries.iter().zip(&mut matches) {
                if query.matches(&event) {
                    own.push(placed.clone());
                }
            }
        }
        matches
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

    /// Returns the tickets whose query matches one of the events.
    fn matching(&self, rows: &Rows) -> BTreeSet<u64> {
        let events = rows.events.iter().map(Placed::event);
        events
            .flat_map(|event| self.0.matching(event.domain, event.source, event.event_type, event.tags))
            .collect()
    }
}
