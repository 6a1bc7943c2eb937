//! Keeps a client with several addresses on one store.
//!
//! A client cannot tell a restore from a server that has other events, so it would continue there after a failover. Two
//! servers would then both accept a decision. So the client names its store, and any other server refuses it.

use core::fmt;
use core::str::FromStr;

use super::{Cause, Failure, Place};
use crate::{HistoryId, InvalidHistory};

/// The store that a server has, or that a client expects.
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

/// What a server knows about its store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The first history of its directory.
    pub first_history: Option<HistoryId>,
    /// Whether the directory has ever belonged to a node, or is a copy of one.
    pub was_node: bool,
}

impl Identity {
    /// Returns the id for the answers of a server.
    #[must_use]
    pub fn id(self, place: Place) -> StoreId {
        if place == Place::Node { StoreId::Cluster } else { self.of_directory() }
    }

    /// Checks the id that a client with several addresses has sent.
    ///
    /// # Errors
    /// Fails if the other addresses may lead to other events.
    pub fn check(self, place: Place, expected: StoreId) -> Result<(), Failure> {
        if place != Place::Node && (self.was_node || expected == StoreId::Cluster) {
            let message = "this server is not a node of the cluster; start it with `--servers`, or, if it replaces the cluster, connect only to its address";
            return Err(Failure::new(Cause::Refused, message));
        }
        // A server can become a node while its clients run.
        if [StoreId::Unknown, self.id(place), self.of_directory()].contains(&expected) {
            return Ok(());
        }
        let message = "this server has another store than the one that has answered this client before; list only the addresses of one store";
        Err(Failure::new(Cause::Refused, message))
    }

    fn of_directory(self) -> StoreId {
        self.first_history.map_or(StoreId::Unknown, StoreId::Directory)
    }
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
