//! The id by which the body of a request names its store, and the ids that a store gives its events.

use alloc::format;
use alloc::string::{String, ToString as _};
use core::fmt;
use core::str::FromStr;

use super::erase::erased_id;
use crate::storage::{Event, HistoryId, InvalidHistory};

/// Generates the CloudEvent `id` of events that have none. Receivers drop an event whose source and id they know, so
/// these ids differ between stores, and never change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EventIds {
    /// The beginning of each id. `None` in a store of an earlier release, whose ids are the sequence numbers.
    pub prefix: Option<HistoryId>,
}

impl EventIds {
    /// Takes the id of a store, which all nodes of a cluster share.
    #[must_use]
    pub fn of_store(store: Option<HistoryId>) -> Self {
        Self { prefix: store.filter(|store| store.has_long_ids()) }
    }

    /// Returns the id of an event. Its time tells it from one that had its number before a restore.
    #[must_use]
    pub fn id(self, event: &Event<'_>) -> String {
        erased_id(event).unwrap_or_else(|| match self.prefix {
            Some(prefix) => format!("{prefix}:{}:{}", event.seq, event.timestamp.as_millis()),
            None => event.seq.to_string(),
        })
    }
}

/// The member `store` of requests and answers. It tells a cluster from a single server, even without a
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
