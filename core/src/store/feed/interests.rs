//! Finds the queries that match an event, without visiting the other queries.
//!
//! Each item of a query is a path in a tree: its tags in ascending order, then its source, its type and its domain.
//! A search follows only the branches that the event has. So a common tag costs one step, however many queries have it.

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use crate::storage::{Filter, Query, TAGS_MAX, Tags};

/// A filter has a path for each combination of its sources, types and domains, but at most this many for each of
/// these values. A field that would exceed the limit is left out of the paths.
const PATHS_PER_VALUE_MAX: usize = 16;

/// Queries, each with an id.
#[derive(Debug)]
pub struct Interests<Id> {
    queries: BTreeMap<Id, Query>,
    root: Node<Id>,
}

#[derive(Debug)]
struct Node<Id> {
    /// The queries with a path that ends here.
    ids: BTreeSet<Id>,
    branches: BTreeMap<Field, BTreeMap<Box<[u8]>, Box<Self>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    Tag,
    Source,
    Type,
    Domain,
}

/// One step of the paths of an item. An event must have one of the values.
struct PathStep<'a> {
    field: Field,
    values: Vec<&'a [u8]>,
}

/// One value of an event.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Label<'a> {
    field: Field,
    value: &'a [u8],
}

impl<Id> Default for Interests<Id> {
    fn default() -> Self {
        Self { queries: BTreeMap::new(), root: Node::default() }
    }
}

impl<Id> Default for Node<Id> {
    fn default() -> Self {
        Self { ids: BTreeSet::new(), branches: BTreeMap::new() }
    }
}

impl<Id: Ord + Copy> Interests<Id> {
    /// Adds a query. It replaces an earlier query with this id.
    pub fn insert(&mut self, id: Id, query: &Query) {
        self.remove(id);
        for (filter, tags) in query.items() {
            self.root.insert(id, &steps(filter, tags));
        }
        self.queries.insert(id, query.clone());
    }

    /// Removes the query with this id, if there is one.
    pub fn remove(&mut self, id: Id) {
        let Some(query) = self.queries.remove(&id) else { return };
        for (filter, tags) in query.items() {
            self.root.remove(id, &steps(filter, tags));
        }
    }

    /// Returns the ids of the queries that match an event with these fields.
    #[must_use]
    pub fn matching(&self, domain: u8, source: &str, event_type: &str, tags: Tags<'_>) -> BTreeSet<Id> {
        let domain_bytes = [domain];
        let mut labels = Vec::from([
            Label { field: Field::Source, value: source.as_bytes() },
            Label { field: Field::Type, value: event_type.as_bytes() },
            Label { field: Field::Domain, value: &domain_bytes },
        ]);
        labels.extend(tags.verbatim().iter().map(|tag| Label { field: Field::Tag, value: tag.as_bytes() }));
        labels.sort_unstable();
        labels.dedup();

        let mut found = BTreeSet::new();
        self.root.collect(&labels, &mut found);

        // The paths of a very large query leave out some of its values, so each query is checked again.
        let is_match = |query: &Query| query.selects(domain, source, event_type, tags);
        found.retain(|id| self.queries.get(id).is_some_and(is_match));
        found
    }

    pub(super) fn ids(&self) -> impl ExactSizeIterator<Item = Id> {
        self.queries.keys().copied()
    }
}

impl<Id: Ord + Copy> Node<Id> {
    fn insert(&mut self, id: Id, steps: &[PathStep<'_>]) {
        let Some((step, later)) = steps.split_first() else {
            self.ids.insert(id);
            return;
        };
        let children = self.branches.entry(step.field).or_default();
        for value in &step.values {
            let child = children.entry((*value).into()).or_default();
            child.insert(id, later);
        }
    }

    fn remove(&mut self, id: Id, steps: &[PathStep<'_>]) {
        let Some((step, later)) = steps.split_first() else {
            self.ids.remove(&id);
            return;
        };
        let Some(children) = self.branches.get_mut(&step.field) else { return };
        for value in &step.values {
            let Some(child) = children.get_mut(*value) else { continue };
            child.remove(id, later);
            if child.ids.is_empty() && child.branches.is_empty() {
                children.remove(*value);
            }
        }
        if children.is_empty() {
            self.branches.remove(&step.field);
        }
    }

    /// Collects the ids on all paths that consist of some of the labels. The labels must be sorted.
    fn collect(&self, mut labels: &[Label<'_>], found: &mut BTreeSet<Id>) {
        found.extend(&self.ids);
        while let Some((label, later)) = labels.split_first() {
            if let Some(children) = self.branches.get(&label.field)
                && let Some(child) = children.get(label.value)
            {
                child.collect(later, found);
            }
            labels = later;
        }
    }
}

/// Returns the steps of an item, in the order of the labels of an event.
fn steps<'a>(filter: &'a Filter, tags: &'a [Box<str>]) -> Vec<PathStep<'a>> {
    let tags: BTreeSet<_> = tags.iter().map(|tag| tag.as_bytes()).collect();
    // The limit bounds the depth of the recursion.
    let tags = tags.into_iter().take(TAGS_MAX);
    let mut steps: Vec<_> = tags.map(|tag| PathStep { field: Field::Tag, values: [tag].into() }).collect();

    let fields = [
        PathStep { field: Field::Source, values: filter.sources().map(str::as_bytes).collect() },
        PathStep { field: Field::Type, values: filter.event_types().map(str::as_bytes).collect() },
        PathStep { field: Field::Domain, values: filter.domain_bytes().collect() },
    ];
    let values: usize = fields.iter().map(|step| step.values.len()).sum();
    let mut paths = 1;
    for step in fields {
        let combined = step.values.len().saturating_mul(paths);
        if (1..=values.saturating_mul(PATHS_PER_VALUE_MAX)).contains(&combined) {
            paths = combined;
            steps.push(step);
        }
    }
    steps
}
