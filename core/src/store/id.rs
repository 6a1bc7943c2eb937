//! The id by which the body of a request names its store.

use core::fmt;
use core::str::FromStr;

use crate::{HistoryId, InvalidHistory};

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
