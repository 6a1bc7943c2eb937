//! Finding the queries that match an event.

use std::cell::Cell;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use strandline_core::storage::{Filter, OwnedDraft, Query};
use strandline_core::store::feed::Interests;

use crate::choices::{Choices, matches, queries_of_user};

fn matching<Id: Ord + Copy>(interests: &Interests<Id>, event: &OwnedDraft) -> BTreeSet<Id> {
    let draft = event.as_draft();
    interests.matching(draft.domain, draft.source, draft.event_type, draft.tags)
}

#[test]
fn exactly_the_matching_queries_are_found_and_a_removal_leaves_nothing_behind() {
    for seed in 0..20 {
        let mut choices = Choices::new(seed);
        let mut interests = Interests::default();
        let mut model = BTreeMap::new();
        for _ in 0..200 {
            let id = choices.below(30);
            if choices.below(4) == 0 {
                interests.remove(id);
                model.remove(&id);
            } else {
                let query = choices.query();
                interests.insert(id, &query);
                model.insert(id, query);
            }
            let event = choices.event();
            let expected = model.iter().filter(|(_, query)| matches(query, &event)).map(|(id, _)| *id);
            assert_eq!(matching(&interests, &event), expected.collect(), "seed {seed}");
        }
        model.keys().for_each(|id| interests.remove(*id));
        assert_eq!(format!("{interests:?}"), format!("{:?}", Interests::<usize>::default()));
    }
}

thread_local!(static COMPARISONS: Cell<usize> = const { Cell::new(0) });

/// An id that counts its comparisons.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Counted(usize);

impl Ord for Counted {
    fn cmp(&self, other: &Self) -> Ordering {
        COMPARISONS.set(COMPARISONS.get() + 1);
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for Counted {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[test]
fn a_search_touches_no_query_that_shares_only_some_values_with_the_event() {
    let mut interests = Interests::default();
    for (id, query) in (0..100).flat_map(queries_of_user).enumerate() {
        interests.insert(Counted(id), &query);
    }
    COMPARISONS.set(0);
    assert!(matching(&interests, &OwnedDraft::new("t", "s", "").tag("tenant:1")).is_empty());
    assert_eq!(COMPARISONS.get(), 0);
}

#[test]
fn a_very_large_query_is_found_only_by_its_matches() {
    let names = || (0..5_000).map(|n| n.to_string());
    let wide = names().fold(Filter::all(), |filter, name| filter.source(&name).event_type(&name));
    let deep = names().fold(Query::of(Filter::all()), |query, name| query.tag(&name));
    let mut interests = Interests::default();
    interests.insert('w', &wide.into());
    interests.insert('d', &deep);
    assert_eq!(matching(&interests, &OwnedDraft::new("7", "8", "")), ['w'].into());
    assert_eq!(matching(&interests, &OwnedDraft::new("t", "8", "").tag("0")), [].into());
}
