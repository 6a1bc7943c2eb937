//! The errors of an event bus.

use strandline_core::bus::{AcknowledgeError, RestoreError, SubscribeError};
use strandline_core::storage::{RecoveryError, Refusal};
use strandline_core::{ReadError, Seq};

use crate::directory::open::error::OpenError;
use crate::journal::error::{AppendError, FlushError};
use crate::poisoned::Poisoned;

/// The error of an operation on an open bus.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EventBusError {
    /// The request to subscribe was refused.
    #[error(transparent)]
    Subscribe(#[from] SubscribeError),
    /// The acknowledgement was refused.
    #[error(transparent)]
    Acknowledge(#[from] AcknowledgeError),
    /// There is no durable subscription of this name.
    #[error("there is no durable subscription `{name}`; check the name in the list of subscriptions")]
    UnknownName {
        /// The requested name.
        name: Box<str>,
    },
    /// A change of a subscription could not be recorded, because the disk was full or too many files were
    /// open. While the bus is open, the change is in effect, and the bus keeps trying to record it. A change
    /// that is not recorded when the bus closes is lost.
    #[error(
        "a change of a subscription could not be recorded, because the disk was full or too many files were open; free some space, or raise the limit of open files (ulimit -n); while the bus is open, the change is in effect, and the bus tries again to record it"
    )]
    NoSpace,
    /// One of the two journals stopped.
    #[error(transparent)]
    Poisoned(#[from] Poisoned),
    /// The bus was closed.
    #[error("the bus is closed; open it again")]
    Closed,
    /// A node of a cluster got no confirmation in time, for this reason. A change may still take effect.
    #[error("the cluster has not confirmed the request, so send it again, to any node: {0}")]
    Unconfirmed(Box<str>),
    /// A size limit would drop events, but free no space. Nothing was dropped.
    #[error(transparent)]
    FreesNothing(#[from] strandline_core::bus::FreesNothing),
    /// A limit on the age or size would drop events of a store. Nothing was dropped.
    #[error(transparent)]
    DropsTagged(#[from] strandline_core::directory::DropsTagged),
    /// The directory is a backup, which stores neither a subscription nor a trim.
    #[error("{}", strandline_core::storage::DraftError::Backup)]
    Backup,
}

impl EventBusError {
    /// Converts the error of making a change durable.
    pub(super) fn from_flush(error: FlushError) -> Self {
        match error {
            FlushError::Poisoned(poisoned) => Self::Poisoned(poisoned),
            _ => Self::NoSpace,
        }
    }

    /// Converts the error of an append to the journal `subscriptions`.
    pub(super) fn from_append(error: AppendError) -> Self {
        match error {
            AppendError::Poisoned(poisoned) => Self::Poisoned(poisoned),
            AppendError::Closed => Self::Closed,
            _ => Self::NoSpace,
        }
    }
}

/// The error of opening a bus.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BusOpenError {
    /// A journal cannot be opened.
    #[error(transparent)]
    Journal(#[from] OpenError),
    /// The journal `subscriptions` is corrupt.
    #[error(
        "{0}. If nothing else helps, move all files of the journal `subscriptions` out of the directory: the bus then opens with its events, but without its durable subscriptions"
    )]
    Subscriptions(#[source] OpenError),
    /// All files of the journal `subscriptions` are empty.
    #[error(
        "journal `subscriptions`: all files are empty, although there are events; restore them from a copy, or remove them to open the bus without its durable subscriptions"
    )]
    Emptied,
    /// The journal `subscriptions` cannot be read.
    #[error("journal `subscriptions`: {0}")]
    Read(#[from] ReadError),
    /// The journal `subscriptions` has an invalid record.
    #[error(transparent)]
    Restore(#[from] RestoreError),
    /// The size limit is too small for a bus.
    #[error(
        "the size limit of {bytes_max} bytes is too small for a bus; allow at least {least}, or no limit for a store"
    )]
    TooSmall {
        /// The limit, in bytes.
        bytes_max: u64,
        /// The smallest possible limit, in bytes.
        least: u64,
    },
    /// Opening the bus would drop events, because they exceed the size limit.
    #[error(
        "journal `event-journal`: it has {bytes} bytes, but the limit of the bus leaves room for {bytes_max}, so events {first} to {last} would be dropped; remove the limit (`--max-size none`, `BusSettings::keep_all`), or, if no query or decision needs old events, raise the limit or drop them first with `strandline compact DIR --through {last}`"
    )]
    WouldDrop {
        /// The size of all events, in bytes.
        bytes: u64,
        /// The limit, in bytes.
        bytes_max: u64,
        /// The first event that would be dropped.
        first: Seq,
        /// The last event that would be dropped.
        last: Seq,
    },
    /// A journal stopped, or a change of a subscription could not be recorded. Opening changes subscriptions
    /// if, for example, it adds gaps for lost events.
    #[error(transparent)]
    Bus(#[from] EventBusError),
    /// The operating system could not start a thread.
    #[error("no thread could be started for the bus: {0}")]
    Thread(std::io::Error),
    /// A segment is much larger than the size limit allows, and cannot be split. No event is lost.
    #[error("journal `event-journal`: a large segment cannot be split: {0}; {next}, or remove the size limit", next = .0.remedy())]
    Split(strandline_core::base::IoFailure),
}

impl BusOpenError {
    /// Converts the error of opening the journal `subscriptions`. If the journal is corrupt, the message adds
    /// how to open the bus without it.
    pub(super) fn from_subscriptions(error: OpenError) -> Self {
        match &error {
            OpenError::Recovery { source: RecoveryError::Refused { refusal, .. }, .. }
                if !matches!(refusal, Refusal::Unreadable { .. }) =>
            {
                Self::Subscriptions(error)
            }
            _ => Self::Journal(error),
        }
    }
}
