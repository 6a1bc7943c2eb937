//! The errors of a session on several machines.

use std::error::Error;
use std::sync::Arc;

use strandline_core::Seq;
use strandline_core::cluster::{JoinError, PositionError};
use strandline_core::sbe::SbeError;

/// The reason why a session of a cluster cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterOpenError {
    /// The session in the directory cannot be opened or created.
    #[error(transparent)]
    Session(Box<dyn Error + Send + Sync>),
    /// The position in the log cannot be found.
    #[error(transparent)]
    Position(#[from] PositionError),
    /// The log belongs to another session.
    #[error(
        "the log has another session than the directory: {0}; choose another directory, or another name for the cluster"
    )]
    OtherSession(Box<str>),
    /// The session of the directory or of the log has another setup than the one that was passed.
    #[error(
        "the session was created with another setup, which it keeps for good; pass the setup of the first node, which this error has in `recorded`, and change the configuration with a command"
    )]
    OtherSetup {
        /// The setup of the session.
        recorded: bytes::Bytes,
    },
    /// The log of an event bus was requested, but it belongs to a session.
    #[error("the log belongs to a session, not to an event bus; choose another name for the cluster")]
    NoBus,
    /// The first record of the log is invalid.
    #[error("the first record of the log is invalid: {0}; choose another name for the cluster")]
    Start(SbeError),
    /// The journal of this node has other commands or events than the log.
    #[error(
        "{what} {number} in the journal differs from the one in the log, or is the first that may differ. First save the {what}s of this directory, because clients may have answers for them: `strandline backup DIR --to SAVED`. Then give the node a copy of the directory of another node, and send the saved {what}s again, unless a restore of the cluster has removed them on purpose. The cause is a wrong directory, a run without the cluster, or a log that has lost records"
    )]
    Differs {
        /// `command` for a session, `event` for an event bus.
        what: &'static str,
        /// The number of the first one that may differ.
        number: Seq,
    },
    /// No thread could be started.
    #[error("no thread could be started for the node: {0}")]
    Thread(std::io::Error),
    /// The cluster was closed.
    #[error("the cluster was closed")]
    Closed,
    /// The directory may not use this log, or the file with its cluster cannot be used.
    #[error("{0}")]
    Membership(Box<str>),
    /// A takeover has not found the log of the directory. The text describes where it was.
    #[error(
        "the stream of the directory is not on these servers; connect to {0}. If those servers are lost for good, run `strandline cluster takeover DIR --force --servers-lost`"
    )]
    OtherServers(Box<str>),
    /// The journal is longer than the log, and the log cannot get the rest.
    #[error(
        "the log lacks number {number}, and this node cannot append it: {why}; stop all nodes, and delete the stream with `nats stream rm`. Then start all nodes, and give those that are refused copies of this directory (`strandline backup`)"
    )]
    #[non_exhaustive]
    CannotAppend {
        /// The number of the command or event.
        number: Seq,
        /// The reason.
        why: Box<str>,
    },
    /// The log no longer has changes of subscriptions that this node has missed.
    #[error(
        "the log no longer has the changes of subscriptions that this node has missed; copy the directory of another node (`strandline backup`)"
    )]
    ChangesTrimmed,
    /// A salvage has lost an event that the cluster still has.
    #[error(
        "a salvage has lost event {number}, which the cluster still has; move this directory aside, and start the node with an empty one or with a copy of another node (`strandline backup`)"
    )]
    #[non_exhaustive]
    Salvaged {
        /// The number of the event.
        number: Seq,
    },
}

pub(crate) fn unusable(error: impl Error + Send + Sync + 'static) -> ClusterOpenError {
    ClusterOpenError::Session(Box::new(error))
}

pub(crate) fn refused(why: String) -> ClusterOpenError {
    ClusterOpenError::Membership(why.into())
}

impl From<JoinError> for ClusterOpenError {
    fn from(error: JoinError) -> Self {
        match error {
            JoinError::Position(error) => Self::Position(error),
            JoinError::NoBus => Self::NoBus,
            JoinError::Start(error) => Self::Start(error),
            JoinError::Differs(number) => Self::Differs { what: "event", number },
            JoinError::CannotAppend(number, why) => Self::CannotAppend { number, why },
            JoinError::Salvaged(number) => Self::Salvaged { number },
            JoinError::ChangesTrimmed => Self::ChangesTrimmed,
            JoinError::Refused(why) => Self::Membership(why.into()),
            JoinError::Read(error) => Self::Session(Box::new(error)),
        }
    }
}

/// The reason why a command has no answer.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The node stopped. Other nodes may execute the command. Submit it again there, with the same client and
    /// number.
    #[error("the node stopped: {0}")]
    Stopped(Arc<str>),
    /// The client has already sent a command with a higher number, so this one is not executed anymore.
    #[error("the client has already sent command {newer}; give each new command a higher number")]
    Outdated {
        /// The number that the client gave its newest command.
        newer: u64,
    },
    /// The client submitted another command before this one was answered, or the same one again.
    #[error("the client has submitted a command again, and only the newest submission gets an answer")]
    Replaced,
    /// The command was executed earlier, but its events were trimmed since.
    #[error("the command was executed as command {command}, but its events are no longer in the journal")]
    Trimmed {
        /// The number of the command in the journal `input`.
        command: Seq,
    },
    /// The command or the client's name is too long.
    #[error("the {what} has {found} bytes, but at most {max} are allowed")]
    TooLong {
        /// The value that is too long.
        what: &'static str,
        /// Its length.
        found: usize,
        /// The limit.
        max: usize,
    },
    /// The cluster has not confirmed the command in time, for this reason. It may still be executed.
    #[error(
        "the cluster has not confirmed the command, so submit it again with the same number, to any node: {0}"
    )]
    Unconfirmed(Box<str>),
    /// Too many commands wait for answers, for this reason. This one was not sent.
    #[error("too many commands wait for answers, so this one was not sent; submit it again later: {0}")]
    NoRoom(Box<str>),
}
