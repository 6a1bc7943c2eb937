//! Decides whether a node is cut off from the servers of its log.
//!
//! The servers send each report of a node back to it, without using their disks. So a working connection is never
//! silent for long, however slow the log is.

use super::tail::STATUS_EVERY;
use crate::base::Monotonic;

/// The silence after which a node is cut off, in milliseconds. It exceeds the time between two reports plus the
/// longest supported round trip.
const SILENCE_MAX: u64 = 1_000;

/// The state of a node's connection to the servers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogConnection {
    /// The network does not report its state.
    #[default]
    Unknown,
    /// The node has no connection.
    Closed,
    /// The node has a connection.
    Open {
        /// The total of all connections. Unlike a count of messages, it also grows during a long one.
        received_bytes: u64,
    },
}

/// The time for which a connection has brought nothing.
#[derive(Debug, Default)]
pub(super) struct Silence {
    connection: LogConnection,
    observed: Monotonic,
    length_ms: u64,
    /// Whether the node has received a report of its own. An option of the connection can prevent that.
    has_echo: bool,
}

impl Silence {
    pub(super) fn handle_connection(&mut self, now: Monotonic, connection: LogConnection) {
        // A node that does not run sends no reports, so a pause of its own counts only as one of them.
        let passed_ms = now.since(self.observed).min(STATUS_EVERY);
        self.length_ms =
            if connection == self.connection { self.length_ms.saturating_add(passed_ms) } else { 0 };
        self.connection = connection;
        self.observed = now;
    }

    pub(super) const fn handle_echo(&mut self) {
        self.has_echo = true;
    }

    pub(super) const fn is_cut_off(&self) -> bool {
        match self.connection {
            LogConnection::Unknown => false,
            LogConnection::Closed => true,
            LogConnection::Open { .. } => self.has_echo && self.length_ms >= SILENCE_MAX,
        }
    }
}
