//! Selects events for a subscriber.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;

use crate::storage::Event;

/// Selects events by domain, source and type. A field with several values matches the events that have one of
/// them. An empty field matches every event.
///
/// ```
/// use strandline_core::storage::Filter;
///
/// let windows = Filter::all().source("compositor").event_type("window.opened").event_type("window.closed");
/// assert!(windows.selects(1, "compositor", "window.opened"));
/// assert!(!windows.selects(1, "audio", "window.opened"));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Filter {
    domains: BTreeSet<u8>,
    sources: BTreeSet<Box<str>>,
    event_types: BTreeSet<Box<str>>,
}

/// The filter that matches every event.
pub(crate) static ALL: Filter =
    Filter { domains: BTreeSet::new(), sources: BTreeSet::new(), event_types: BTreeSet::new() };

impl Filter {
    /// Creates a filter that matches every event.
    #[must_use]
    pub fn all() -> Self {
        Self::default()
    }

    /// Adds a domain to match.
    #[must_use]
    pub fn domain(mut self, domain: u8) -> Self {
        self.domains.insert(domain);
        self
    }

    /// Adds a source to match.
    #[must_use]
    pub fn source(mut self, source: &str) -> Self {
        self.sources.insert(source.into());
        self
    }

    /// Adds an event type to match.
    #[must_use]
    pub fn event_type(mut self, event_type: &str) -> Self {
        self.event_types.insert(event_type.into());
        self
    }

    /// Whether the filter matches every event.
    #[must_use]
    pub fn is_all(&self) -> bool {
        self.domains.is_empty() && self.sources.is_empty() && self.event_types.is_empty()
    }

    /// Whether the filter matches an event.
    #[must_use]
    pub fn matches(&self, event: &Event<'_>) -> bool {
        self.selects(event.domain, event.source, event.event_type)
    }

    /// Whether the filter matches events with this domain, source and type.
    #[must_use]
    pub fn selects(&self, domain: u8, source: &str, event_type: &str) -> bool {
        (self.domains.is_empty() || self.domains.contains(&domain))
            && (self.sources.is_empty() || self.sources.contains(source))
            && self.selects_type(event_type)
    }

    /// The domains to match, ascending. Empty if every domain matches.
    pub fn domains(&self) -> impl ExactSizeIterator<Item = u8> {
        self.domains.iter().copied()
    }

    /// The sources to match, in order. Empty if every source matches.
    pub fn sources(&self) -> impl ExactSizeIterator<Item = &str> {
        self.sources.iter().map(AsRef::as_ref)
    }

    /// The event types to match, in order. Empty if every type matches.
    pub fn event_types(&self) -> impl ExactSizeIterator<Item = &str> {
        self.event_types.iter().map(AsRef::as_ref)
    }

    /// Returns the filter of the events that both match. `None` if there can be none.
    pub(crate) fn and(&self, other: &Self) -> Option<Self> {
        fn both<T: Clone + Ord>(one: &BTreeSet<T>, other: &BTreeSet<T>) -> Option<BTreeSet<T>> {
            if one.is_empty() || other.is_empty() {
                return Some(one | other);
            }
            let common = one & other;
            if common.is_empty() { None } else { Some(common) }
        }

        let domains = both(&self.domains, &other.domains)?;
        let sources = both(&self.sources, &other.sources)?;
        let event_types = both(&self.event_types, &other.event_types)?;
        Some(Self { domains, sources, event_types })
    }

    /// The domains in the form that the event index uses.
    pub(crate) fn domain_bytes(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        self.domains.iter().map(core::slice::from_ref)
    }

    pub(crate) fn selects_type(&self, event_type: &str) -> bool {
        self.event_types.is_empty() || self.event_types.contains(event_type)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_field_matches_every_event() {
        assert!(Filter::all().is_all() && Filter::all().selects(0, "", ""));
        let filter = Filter::all().domain(1).domain(2).source("a").event_type("t");
        assert!(filter.selects(1, "a", "t") && filter.selects(2, "a", "t"));
        for (domain, source, event_type) in [(3, "a", "t"), (1, "b", "t"), (1, "a", "u")] {
            assert!(!filter.selects(domain, source, event_type), "{domain} {source} {event_type}");
        }
        assert!(Filter::all().domain(7).selects(7, "any", "any"), "empty fields match every event");
    }
}
