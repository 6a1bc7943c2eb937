//! The identity of a store, and the header in which a client and a server exchange it.
//!
//! A server only compares: it executes a request if it has exactly the expected identity. Otherwise, it states its own,
//! and the client's [`Binding`](super::Binding) decides whether to continue there.

use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;

use crate::storage::{HistoryId, Position};

/// The name of the header, in requests and in answers.
pub const STORE_HEADER: &str = "strandline-store";

/// The most cursors in a header.
pub(super) const CURSORS_MAX: usize = 16;

/// Tells a store from all others, and each of its copies from the original.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreIdentity {
    /// The id that programs name: the first history of the directory in which the store began.
    pub store: HistoryId,
    /// The current history of the directory. For a node, that of the directory which began the log.
    pub history: HistoryId,
    /// A random number for each start of a single server, because a copy of its files has the same history. For a
    /// node, a number that is higher for each new log of its cluster.
    pub run: u64,
    /// Who stores the events.
    pub host: StoreHost,
}

/// The kind of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StoreHost {
    /// A server whose directory belongs to no cluster.
    Single,
    /// A node of the cluster with this id.
    Node(u64),
    /// A server with a directory of this cluster, which runs without it.
    Alone(u64),
}

/// The header of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Expectation {
    /// Any server of this store may answer.
    Store(HistoryId),
    /// Only this server or cluster may answer.
    Exactly {
        /// Its identity.
        identity: StoreIdentity,
        /// Events that any other server of the store looks for.
        cursors: Vec<Position>,
    },
}

/// The header of an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Statement {
    /// The identity of the server.
    pub identity: StoreIdentity,
    /// The cursors of an unmet expectation whose events the server has.
    pub has: Vec<Position>,
    /// Those whose events it has never had. A trimmed event is in neither list.
    pub lacks: Vec<Position>,
}

/// A text that is not the identity of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the id of a store has 16 hexadecimal digits; use the value that `strandline stat` prints")]
pub struct InvalidIdentity;

impl Expectation {
    /// Whether a server with this identity may execute the request.
    #[must_use]
    pub fn is_met_by(&self, server: &StoreIdentity) -> bool {
        match self {
            Self::Store(store) => *store == server.store,
            Self::Exactly { identity, .. } => identity == server,
        }
    }

    /// Returns the events that a server looks for if it has another identity.
    #[must_use]
    pub fn cursors(&self) -> &[Position] {
        match self {
            Self::Store(_) => &[],
            Self::Exactly { cursors, .. } => cursors,
        }
    }
}

impl From<StoreIdentity> for Statement {
    fn from(identity: StoreIdentity) -> Self {
        Self { identity, has: Vec::new(), lacks: Vec::new() }
    }
}

/// Parses the id of a store.
///
/// # Errors
/// Fails if the text has another form.
pub fn parse_store_id(text: &str) -> Result<HistoryId, InvalidIdentity> {
    text.parse().map_err(|_| InvalidIdentity)
}

fn parse_number(text: &str) -> Result<u64, InvalidIdentity> {
    parse_store_id(text).map(|id| id.0)
}

fn parse_cursor(text: &str) -> Result<Position, InvalidIdentity> {
    text.parse().map_err(|_| InvalidIdentity)
}

/// Splits a header into its identity and the words after it.
fn split_header(text: &str) -> Result<(StoreIdentity, Vec<&str>), InvalidIdentity> {
    let mut words = text.split(' ');
    let identity = words.next().unwrap_or_default().parse()?;
    let cursors = words.by_ref().take(CURSORS_MAX).collect();
    match words.next() {
        None => Ok((identity, cursors)),
        Some(_) => Err(InvalidIdentity),
    }
}

impl fmt::Display for StoreIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{:016x}", self.store, self.history, self.run)?;
        match self.host {
            StoreHost::Single => Ok(()),
            StoreHost::Node(cluster) => write!(f, "/node/{cluster:016x}"),
            StoreHost::Alone(cluster) => write!(f, "/alone/{cluster:016x}"),
        }
    }
}

impl FromStr for StoreIdentity {
    type Err = InvalidIdentity;

    fn from_str(text: &str) -> Result<Self, InvalidIdentity> {
        let mut parts = text.splitn(5, '/');
        let store = parse_store_id(parts.next().unwrap_or_default())?;
        let history = parse_store_id(parts.next().unwrap_or_default())?;
        let run = parse_number(parts.next().unwrap_or_default())?;
        let kind = parts.next();
        let cluster = parse_number(parts.next().unwrap_or_default());
        let host = match kind {
            None => StoreHost::Single,
            Some("node") => StoreHost::Node(cluster?),
            Some("alone") => StoreHost::Alone(cluster?),
            Some(_) => return Err(InvalidIdentity),
        };
        Ok(Self { store, history, run, host })
    }
}

impl fmt::Display for Expectation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Store(store) => store.fmt(f)?,
            Self::Exactly { identity, .. } => identity.fmt(f)?,
        }
        self.cursors().iter().try_for_each(|cursor| write!(f, " {cursor}"))
    }
}

impl FromStr for Expectation {
    type Err = InvalidIdentity;

    fn from_str(text: &str) -> Result<Self, InvalidIdentity> {
        if let Ok(store) = parse_store_id(text) {
            return Ok(Self::Store(store));
        }
        let (identity, words) = split_header(text)?;
        let cursors = words.into_iter().map(parse_cursor).collect::<Result<_, _>>()?;
        Ok(Self::Exactly { identity, cursors })
    }
}

impl fmt::Display for Statement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.identity.fmt(f)?;
        self.has.iter().try_for_each(|cursor| write!(f, " {cursor}"))?;
        self.lacks.iter().try_for_each(|cursor| write!(f, " !{cursor}"))
    }
}

impl FromStr for Statement {
    type Err = InvalidIdentity;

    fn from_str(text: &str) -> Result<Self, InvalidIdentity> {
        let (identity, words) = split_header(text)?;
        let mut statement = Self::from(identity);
        for word in words {
            match word.strip_prefix('!') {
                Some(cursor) => statement.lacks.push(parse_cursor(cursor)?),
                None => statement.has.push(parse_cursor(word)?),
            }
        }
        Ok(statement)
    }
}
