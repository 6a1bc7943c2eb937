//! Sessions and event buses on several machines. An ordered log, which all nodes share, decides the order of
//! the commands or events.
//!
//! The log is a service such as NATS JetStream. [`SharedLog`] is its interface: append after a given record,
//! read, and find the last record. Nothing reaches the journals of a node before the log has it.
//!
//! In a session, one node leads: it collects commands into blocks and appends them. Every node reads the
//! blocks and gives their commands to its own session, so all nodes have the same journals. If the leader is
//! silent, another node appends a [`Lead`](LogRecord::Lead) record and leads from there.
//!
//! An event bus has no leader. Every node appends the events of its clients, and tries again if another one
//! was faster.
//!
//! | file | contents |
//! |---|---|
//! | `log.rs` | the interface of the log |
//! | `record.rs`, `bus_record.rs` | the records of the log, and the messages between nodes |
//! | `tail.rs` | the end of the log as a node knows it, and the record that it appends there |
//! | `peers.rs` | the newest report of each other node |
//! | `position.rs` | where a node that starts must begin to read |
//! | `replica.rs` | the decisions of a node of a session: when to lead, what to append, what to execute |
//! | `numbered.rs` | commands with the name of a client and a number, so that a repeated one is applied once |
//! | `by_client.rs` | a map by the names of clients |
//! | `bus_replica.rs` | the decisions of a node of an event bus |
//! | `outbox.rs` | what a node of an event bus has to append, and which events were published before |
//! | `judge.rs`, `support.rs` | whether it may append an atomic batch or tags: the condition, and the releases of the others |
//! | `join.rs`, `member.rs` | whether a bus belongs to a log, and how its node joins |
//! | `join_session.rs` | whether a session belongs to a log |
//! | `backlog.rs` | which records of the log share the syncs of a node |
//! | `changes.rs` | what a record does to the subscriptions |
//! | `health.rs`, `monitor.rs` | the health of a node, and which node begins an empty log |
//! | `contact.rs` | whether a node is cut off from the servers of the log |
//! | `membership.rs`, `reports.rs` | whether a directory may be written without its cluster |
//! | `lineage.rs` | which store a log has, and whether joining it would undo a restore |

mod backlog;
mod bus_record;
mod bus_replica;
mod by_client;
mod changes;
mod contact;
mod health;
mod join;
mod join_session;
mod judge;
mod lineage;
mod log;
mod member;
mod membership;
mod monitor;
mod numbered;
mod outbox;
mod peers;
mod position;
mod record;
#[doc(hidden)]
pub mod relay;
mod replica;
mod reports;
mod support;
mod tail;

pub use bus_record::{EventBlock, SubscriptionChange, decode_event, encode_event};
pub use bus_replica::{BusReplica, BusStep};
pub use health::{Condition, Health};
pub use log::{AppendFailure, LogReader, LogState, LogUnavailable, RecordId, SharedLog};

pub use crate::storage::index::identities::{Identify, Identity};
pub use numbered::{Applied, CLIENT_BYTES_MAX, CLIENTS_MIN, Numbered, NumberedError};
pub use outbox::{Token, Tokens};
pub use position::{LogEnd, PositionError, find_bus_position, find_position};
pub use record::{Block, Checked, LogRecord, NumberedCommand, Role, Status, checksum};
pub use replica::{Replica, ReplicaStep};
pub use tail::ReplicaError;

// The parts that the nodes share with the simulator.
#[doc(hidden)]
pub use {
    crate::bus::record::LogPlace,
    crate::bus::shared::ChangeRefused,
    backlog::GroupStep,
    bus_record::{batches, continues, decode_tagged, encode_batch, encode_in_batch},
    changes::{AppliedChanges, ReadBlock},
    contact::Contact,
    join::{JoinError, Joining, OwnBus, compare, join_bus, recall},
    join_session::{OwnCommands, begin_session_log, compare_commands, join_session, recall_commands},
    judge::BatchRefused,
    lineage::{Applicant, Lineage, LogLabel, OtherLog, Past},
    member::{BusMember, MemberStep},
    membership::{ClusterAddress, Membership},
    monitor::{Activity, Monitor},
    outbox::Lookup,
    position::{begin_log, reread},
    support::Features,
};
