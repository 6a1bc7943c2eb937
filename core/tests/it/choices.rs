//! Seeded events and queries with few values, so that they often match.

use strandline_core::storage::{Filter, OwnedDraft, Query};

pub(crate) struct Choices(u64);

impl Choices {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(self.0 >> 33).unwrap() % end
    }

    /// All fields use the same names, so a test notices if two fields are confused.
    fn name(&mut self) -> &'static str {
        ["a", "b", "c", "d"][self.below(4)]
    }

    fn domain(&mut self) -> u8 {
        [1, b'a'][self.below(2)]
    }

    pub(crate) fn event(&mut self) -> OwnedDraft {
        let event = OwnedDraft::new(self.name(), self.name(), "").domain(self.domain());
        (0..self.below(4)).fold(event, |event, _| event.tag(self.name()))
    }

    pub(crate) fn query(&mut self) -> Query {
        let first = self.item();
        (0..self.below(2)).fold(first, |query, _| query.or(self.item()))
    }

    fn item(&mut self) -> Query {
        let filter = (0..self.below(5)).fold(Filter::all(), |filter, _| match self.below(3) {
            0 => filter.source(self.name()),
            1 => filter.event_type(self.name()),
            _ => filter.domain(self.domain()),
        });
        (0..self.below(4)).fold(filter.into(), |query, _| query.tag(self.name()))
    }
}

pub(crate) fn matches(query: &Query, event: &OwnedDraft) -> bool {
    let draft = event.as_draft();
    query.selects(draft.domain, draft.source, draft.event_type, draft.tags)
}

/// Returns queries that do not match an event with the type `t`, the source `s` and the tag `tenant:1`.
pub(crate) fn queries_of_user(number: usize) -> [Query; 10] {
    let user = &format!("user:{number}");
    let all = Filter::all;
    [
        Query::tagged(user),
        all().source(user).into(),
        all().event_type(user).source("s").into(),
        all().source("s").source(user).event_type("u").event_type("v").into(),
        Query::tagged("tenant:1").tag(user),
        Query::tagged(&format!("account:{number}")).tag("tenant:1"),
        Query::of(all().event_type("t").source("s").domain(1)).tag(user),
        Query::of(all().source(user)).tag("tenant:1"),
        Query::of(all().domain(2)).tag("tenant:1"),
        Query::tagged(user).or(all().source(user)).tag("tenant:1"),
    ]
}
