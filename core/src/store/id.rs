//! The id by which the body of a request names its store, and the ids that a store gives its events.

use alloc::format;
use alloc::string::{String, ToString as _};
use core::fmt;
use core::str::FromStr;

use super::erase::erased_id;
use crate::{Event, History, HistoryId, InvalidHistory, Tags};

/// Generates the CloudEvent `id` of events that have none. Receivers drop an event whose source and id they know, so
/// these ids differ between stores, and never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventIds {
    /// The beginning of each id. `None` in a store of an earlier release, whose ids are the sequence numbers.
    pub prefix: Option<HistoryId>,
}

impl EventIds {
    /// Takes the history of a journal, and the id of its store, which all nodes of a cluster share.
    #[must_use]
    pub fn of_store(history: &History, store: Option<HistoryId>) -> Self {
        let original = store.map(|store| history.original_of(store));
        Self { prefix: original.filter(|original| original.has_long_ids()) }
    }

    /// Returns the id of an event. Its time tells it from one that had its number before a restore, or has that
    /// number in a separate copy.
    #[must_use]
    pub fn id(self, event: &Event<'_>, tags: Tags<'_>) -> String {
        erased_id(event, tags).unwrap_or_else(|| match self.prefix {
            Some(prefix) => format!("{prefix}:{}:{}", event.seq, event.timestamp.as_millis()),
            None => event.seq.to_string(),
        })
    }
}

/// The member `store` of requests and answers. It protects clients and servers of releases without a
/// [`StoreIdentity`](crate::remote::StoreIdentity).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StoreId {
    /// The client has had no answer yet.
    #[default]
    Unknown,
    /// A directory with this first history. Its copies and restores have the same one.
    Directory(HistoryId),
    /// The nodes of a cluster.
    Cluster,
}

impl fmt::Display for StoreId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unknown => f.write_str("unknown"),
            Self::Directory(history) => history.fmt(f),
            Self::Cluster => f.write_str("cluster"),
        }
    }
}

impl FromStr for StoreId {
    type Err = InvalidHistory;

    fn from_str(text: &str) -> Result<Self, InvalidHistory> {
        match text {
            "unknown" => Ok(Self::Unknown),
            "cluster" => Ok(Self::Cluster),
            history => history.parse().map(Self::Directory),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Seq;

    #[test]
    fn separate_copies_of_any_node_keep_the_ids_of_their_store() {
        let [new, other_new] = [1 << 60, 2 << 60].map(HistoryId::of_new_store);
        let old = HistoryId(7);
        for (store, prefix) in [(new, Some(new)), (old, None)] {
            for first_of_node in [store, other_new, HistoryId(8)] {
                let mut history = History::default();
                history.branch(first_of_node.0, Seq::ZERO);
                let mut store = Some(store);
                for copy in 10..13 {
                    assert_eq!(EventIds::of_store(&history, store), EventIds { prefix });
                    history.separate_from(store, copy);
                    history.branch(copy + 10, Seq::new(5));
                    store = history.first();
                    assert!(history.fits(first_of_node, Seq::new(4)), "earlier positions still fit");
                }
            }
        }
    }
}
