//! Selects events by their tags and fields, as the Dynamic Consistency Boundary specification defines it.

use alloc::boxed::Box;
use alloc::vec::Vec;

use crate::storage::bookkeeping::{BOOKKEEPING_TYPES, CHECKPOINT_TYPE, is_wide};
use crate::storage::{Event, Filter, Position, Tags};

/// Selects the events that a read returns, or that a condition covers.
///
/// A query has one or more items. An event matches the query if it matches one item. It matches an item if it
/// passes the item's [`Filter`], and has all the item's tags.
///
/// ```
/// use strandline_core::storage::{Filter, Query};
///
/// // Every event of the course, and every course that the student has joined.
/// let joined = Query::of(Filter::all().event_type("joined")).tag("student:s7");
/// let query = Query::tagged("course:c1").or(joined);
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Query {
    first: Item,
    others: Vec<Item>,
    hides_bookkeeping: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Item {
    filter: Filter,
    tags: Vec<Box<str>>,
}

impl Query {
    /// Creates a query for the events that pass a filter.
    #[must_use]
    pub const fn of(filter: Filter) -> Self {
        Self { first: Item { filter, tags: Vec::new() }, others: Vec::new(), hides_bookkeeping: false }
    }

    /// Creates a query for the events that have a tag.
    #[must_use]
    pub fn tagged(tag: &str) -> Self {
        Self::of(Filter::all()).tag(tag)
    }

    /// Keeps only the events that also have this tag. It is added to every item so far.
    #[must_use]
    pub fn tag(mut self, tag: &str) -> Self {
        for item in core::iter::once(&mut self.first).chain(&mut self.others) {
            item.tags.push(tag.into());
        }
        self
    }

    /// Adds the events that match another query.
    #[must_use]
    pub fn or(mut self, other: impl Into<Self>) -> Self {
        let other = other.into();
        if self.hides_bookkeeping != other.hides_bookkeeping {
            // The result must have all matches of both sides.
            let showing = if self.hides_bookkeeping { &other } else { &self };
            let needs_bookkeeping = showing.items().any(|(filter, tags)| is_wide(filter, tags));
            self.hides_bookkeeping = !needs_bookkeeping;
        }
        self.others.extend(core::iter::once(other.first).chain(other.others));
        self
    }

    /// Leaves out the bookkeeping of named followers, except for the items that name its type. An event then ends its
    /// atomic batch if only a hidden checkpoint follows it.
    #[must_use]
    pub const fn hiding_bookkeeping(mut self) -> Self {
        self.hides_bookkeeping = true;
        self
    }

    /// Whether the query comes from [`hiding_bookkeeping`](Self::hiding_bookkeeping).
    #[must_use]
    pub const fn hides_bookkeeping(&self) -> bool {
        self.hides_bookkeeping
    }

    /// Whether an item of the query names a type.
    pub(crate) fn names_type(&self, event_type: &str) -> bool {
        Wanted::from(self).names_type(event_type)
    }

    /// Leaves out the events up to a position, because a saved state covers them.
    #[must_use]
    pub const fn after(self, position: Position) -> Scope {
        Scope { query: self, after: Some(position) }
    }

    /// Whether the query matches an event.
    #[must_use]
    pub fn matches(&self, event: &Event<'_>) -> bool {
        self.selects(event.domain, event.source, event.event_type, event.tags)
    }

    /// Whether the query matches events with these fields.
    #[must_use]
    pub fn selects(&self, domain: u8, source: &str, event_type: &str, tags: Tags<'_>) -> bool {
        Wanted::from(self).selects(domain, source, event_type, tags)
    }

    /// Iterates over the filter and the tags of each item.
    pub fn items(&self) -> impl Iterator<Item = (&Filter, &[Box<str>])> {
        Wanted::from(self).items()
    }

    /// Returns the number of tags, sources and types. An item without any counts as one.
    #[must_use]
    pub fn width(&self) -> usize {
        Wanted::from(self).width()
    }

    /// Returns the filter that matches the same events, unless the query has tags or several items, or hides events.
    #[must_use]
    pub fn as_filter(&self) -> Option<&Filter> {
        let is_plain = self.others.is_empty() && self.first.tags.is_empty() && !self.hides_bookkeeping;
        is_plain.then_some(&self.first.filter)
    }
}

impl From<Filter> for Query {
    fn from(filter: Filter) -> Self {
        Self::of(filter)
    }
}

impl From<&Self> for Query {
    fn from(query: &Self) -> Self {
        query.clone()
    }
}

/// The events that a selection or a decision reads: all that match a [`Query`] or a [`Filter`], or only those
/// [after](Query::after) a position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scope {
    query: Query,
    after: Option<Position>,
}

impl Scope {
    /// Returns the query and the position.
    #[must_use]
    pub fn into_parts(self) -> (Query, Option<Position>) {
        (self.query, self.after)
    }

    /// Applies [`Query::hiding_bookkeeping`].
    #[must_use]
    pub const fn hiding_bookkeeping(mut self) -> Self {
        self.query.hides_bookkeeping = true;
        self
    }
}

impl<Q: Into<Query>> From<Q> for Scope {
    fn from(query: Q) -> Self {
        Self { query: query.into(), after: None }
    }
}

/// A borrowed query or filter.
#[derive(Clone, Copy)]
pub(crate) struct Wanted<'a> {
    first: (&'a Filter, &'a [Box<str>]),
    others: &'a [Item],
    hides_bookkeeping: bool,
}

impl<'a> Wanted<'a> {
    pub(crate) fn selects(self, domain: u8, source: &str, event_type: &str, tags: Tags<'_>) -> bool {
        self.items().any(|(filter, wanted)| {
            let is_hidden = self.hides_from(filter, wanted) && BOOKKEEPING_TYPES.contains(&event_type);
            !is_hidden
                && filter.selects(domain, source, event_type)
                && wanted.iter().all(|tag| tags.verbatim().contains(tag))
        })
    }

    /// Whether bookkeeping must be taken out of the matches of this item.
    pub(crate) fn hides_from(self, filter: &Filter, tags: &[Box<str>]) -> bool {
        self.hides_bookkeeping && is_wide(filter, tags)
    }

    /// Whether an atomic batch ends before its checkpoint, for the reader of this query.
    pub(crate) fn hides_checkpoints(self) -> bool {
        self.hides_bookkeeping && !self.names_type(CHECKPOINT_TYPE)
    }

    fn names_type(self, event_type: &str) -> bool {
        self.items().any(|(filter, _)| filter.event_types().len() > 0 && filter.selects_type(event_type))
    }

    pub(crate) fn has_tags(self) -> bool {
        self.items().any(|(_, tags)| !tags.is_empty())
    }

    /// Returns the number of tags, sources and types. An item without any counts as one.
    pub(crate) fn width(self) -> usize {
        let texts = self
            .items()
            .map(|(filter, tags)| tags.len() + filter.sources().len() + filter.event_types().len());
        texts.map(|texts| texts.max(1)).sum()
    }

    /// Iterates over the items, each as a separate query.
    pub(crate) fn each(self) -> impl Iterator<Item = Self> {
        self.items().map(move |first| Self { first, others: &[], ..self })
    }

    pub(crate) fn items(self) -> impl Iterator<Item = (&'a Filter, &'a [Box<str>])> {
        core::iter::once(self.first).chain(self.others.iter().map(|item| (&item.filter, &item.tags[..])))
    }
}

impl<'a> From<&'a Query> for Wanted<'a> {
    fn from(Query { first, others, hides_bookkeeping }: &'a Query) -> Self {
        Self { first: (&first.filter, &first.tags), others, hides_bookkeeping: *hides_bookkeeping }
    }
}

impl<'a> From<&'a Filter> for Wanted<'a> {
    fn from(filter: &'a Filter) -> Self {
        Self { first: (filter, &[]), others: &[], hides_bookkeeping: false }
    }
}
