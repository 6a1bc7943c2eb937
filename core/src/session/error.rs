//! The errors of executing a session, and the first difference from its recorded events.

use alloc::boxed::Box;
use alloc::string::String;
use core::fmt;

use bytes::Bytes;

use crate::base::sbe::SbeError;
use crate::{Engine, Part, Seq};

/// The journal of the commands or the journal of the events of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SessionJournal {
    /// The journal `input`, with the setup and the commands.
    Input,
    /// The journal `events`, also called the log.
    Events,
}

/// An error that ends an [`Execution`](super::Execution).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ExecutionError<E> {
    /// The recorded commands do not cause the recorded events.
    #[error("{0}")]
    Differs(Box<Difference>),
    /// Another engine recorded the session.
    #[error(
        "engine `{found}` recorded the session, but this program has `{expected}`; use the program that recorded it"
    )]
    ForeignEngine {
        /// The engine that the setup names.
        found: Box<str>,
        /// [`Engine::ID`](crate::Engine::ID).
        expected: &'static str,
    },
    /// The first record is not a setup.
    #[error(
        "journal `input`, record 0 is not the setup of a session: {0}; choose a directory that contains a session"
    )]
    Setup(SbeError),
    /// The engine rejected its setup.
    #[error("journal `input`, record 0: the engine refuses its setup: {0}")]
    Start(E),
    /// Records that the execution needs were removed from a journal.
    #[error(
        "journal `{side}` begins with record {first}, but the session needs record {needed}; restore the missing records, or the journal `state` with a newer snapshot"
    )]
    Trimmed {
        /// The journal.
        side: SessionJournal,
        /// The oldest record of the journal.
        first: Seq,
        /// The first record that is needed.
        needed: Seq,
    },
    /// A journal ends before the newest snapshot or handover, so durable records were lost.
    #[error(
        "journal `{side}` ends before record {end}, but the newest snapshot or handover contains all records before {needed}; restore the missing records"
    )]
    Ahead {
        /// The journal.
        side: SessionJournal,
        /// The exclusive end of the journal.
        end: Seq,
        /// The exclusive end of the records that the snapshot contains.
        needed: Seq,
    },
    /// A record of the journal `state` is invalid.
    #[error("journal `state`, record {record}: {error}; restore the journal")]
    State {
        /// The number of the record.
        record: Seq,
        /// The reason.
        error: SbeError,
    },
    /// The engine cannot restore its snapshot.
    #[error(
        "the engine cannot restore its snapshot after command {command}: {error}; use the earlier version of the program"
    )]
    Restore {
        /// The last command that the snapshot contains.
        command: Seq,
        /// The reason.
        error: E,
    },
    /// A journal begins with a number that a session does not use.
    #[error(
        "journal `{side}` begins with record {first}, which is not part of a session; restore the journal, because another program has written to it"
    )]
    BeginsEarly {
        /// The journal.
        side: SessionJournal,
        /// The oldest record of the journal.
        first: Seq,
    },
    /// The newest snapshot differs from the history, or this engine restores another state from it.
    #[error("the snapshot after command {command} differs: {why}")]
    WrongSnapshot {
        /// The last command that the snapshot contains.
        command: Seq,
        /// The difference, and what to do.
        why: &'static str,
    },
    /// A salvage could not recover commands that the engine needs.
    #[error(
        "journal `input`: command {first} was lost before a salvage; restore a backup, or set `SessionSettings::skip` to {last} to continue without all lost commands up to that one"
    )]
    CommandsLost {
        /// The first lost command that is not skipped.
        first: Seq,
        /// The last one.
        last: Seq,
    },
    /// A salvage could not recover the setup, and no snapshot replaces it.
    #[error(
        "journal `input`: the setup was lost before a salvage, and no snapshot replaces it; restore a backup"
    )]
    SetupLost,
    /// A salvage could not recover the snapshot of a trimmed session.
    #[error(
        "journal `state`: the snapshot was lost before a salvage, and the commands that it contained were trimmed; restore a backup"
    )]
    SnapshotLost,
    /// Events before a handover or before the snapshot of a trimmed session are missing. They cannot be rebuilt.
    #[error(
        "journal `events`: it ends before event {end}, and a session that was trimmed or handed over cannot rebuild the events before {needed}; restore a backup, or move the files of `events` away and set `rebuild_events` to continue with event {needed}"
    )]
    EventsLost {
        /// The exclusive end of the journal.
        end: Seq,
        /// The first event after the snapshot.
        needed: Seq,
    },
    /// The recorded events differ after a lost command was skipped.
    #[error(
        "{difference}; if the lost command {command} is the cause, restore a backup, or move the files of `events` away and set `rebuild_events`, which changes events that readers may have received"
    )]
    DiffersAfterLoss {
        /// The lost command.
        command: Seq,
        /// The first difference.
        difference: Box<Difference>,
    },
    /// A replay check has reached the placeholder of an event that a salvage could not recover.
    #[error(
        "journal `events`: event {event} was lost before a salvage, so the history cannot be compared from there on; check a backup that has this event"
    )]
    EventReplaced {
        /// The lost event.
        event: Seq,
    },
    /// This engine has handed the session over to another one.
    #[error("the session was handed over, so `{from}` no longer owns it; use the program that has `{owner}`")]
    #[non_exhaustive]
    HandedOver {
        /// [`Engine::ID`].
        from: &'static str,
        /// The engine that owns the session now.
        owner: Box<str>,
    },
    /// The engine does not repeat what it emitted for the commands before its handover.
    #[error(
        "up to command {command}, the engine emits other events than at its handover; use the version that got the session, or if a command was lost since, hand the session over again to a new ID"
    )]
    #[non_exhaustive]
    DiffersBeforeHandover {
        /// The last command before the boundary.
        command: Seq,
    },
    /// The recorded events before a handover are not those that it has accepted.
    #[error("journal `events`: the events up to {event} have changed since the handover; restore a backup")]
    ChangedBeforeHandover {
        /// The last event before the boundary.
        event: Seq,
    },
    /// The snapshot from which the engine has computed its state at the handover is lost.
    #[error(
        "journal `state`: the handover needs the snapshot after command {command}, which is lost; restore a backup, or hand the session over again"
    )]
    #[non_exhaustive]
    HandoverStartLost {
        /// The last command in the snapshot.
        command: Seq,
    },
}

/// The first difference between the recorded events and those that the engine emits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Difference {
    /// The number of the event.
    pub event: Seq,
    /// The command that causes the event. If no command causes it, the last command.
    pub command: Option<Seq>,
    /// The command's bytes.
    pub command_bytes: Bytes,
    /// The recorded event. `None` if the log ends before it.
    pub recorded: Option<Bytes>,
    /// The event that the engine emits now. `None` if it emits no event.
    pub replayed: Option<Bytes>,
    /// The engine's descriptions of the command and of both events.
    pub described: Described,
}

/// The texts with which the engine describes the parts of a difference.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Described {
    /// The command.
    pub command: Option<String>,
    /// The recorded event.
    pub recorded: Option<String>,
    /// The event that the engine emits now.
    pub replayed: Option<String>,
}

/// The largest number of payload bytes in an error message.
const SHOWN: usize = 64;

impl fmt::Display for SessionJournal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Input => "input",
            Self::Events => "events",
        })
    }
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = self.first_byte();
        match from {
            Some(from) => write!(f, "event {} differs at byte {from}: ", self.event)?,
            None => write!(f, "event {} differs: ", self.event)?,
        }

        let recorded =
            self.recorded.as_ref().map(|bytes| Shown { bytes, from, text: &self.described.recorded });
        let replayed =
            self.replayed.as_ref().map(|bytes| Shown { bytes, from, text: &self.described.replayed });
        match (recorded, replayed) {
            (Some(recorded), Some(replayed)) => {
                write!(f, "the log has {recorded}, the engine emits {replayed}")?;
            }
            (None, Some(replayed)) => {
                write!(f, "the log does not have it, the engine emits {replayed}")?;
                f.write_str(" (all earlier events are the same; if a crash stopped the session, opening it appends the missing events)")?;
            }
            (Some(recorded), None) => write!(f, "the log has {recorded}, but no command causes it")?,
            (None, None) => write!(f, "the log does not have it, and the engine does not emit it")?,
        }

        match self.command {
            Some(command) => {
                let role = if self.replayed.is_some() { "caused by command" } else { "the last command is" };
                let bytes = Shown { bytes: &self.command_bytes, from: None, text: &self.described.command };
                write!(f, "; {role} {command}, {bytes}")?;
            }
            None => write!(f, "; the session has no commands")?,
        }
        if self.recorded.is_some() && self.replayed.is_none() {
            f.write_str("; if `input` has lost its newest commands, restore a backup, or move the files of `events` away and set `rebuild_events`")?;
        }
        Ok(())
    }
}

impl Difference {
    /// Describes a difference at `event`. `command` has the number and the bytes of the last command.
    pub(super) fn of<E: Engine>(
        event: Seq,
        command: Option<(Seq, Bytes)>,
        recorded: Option<Bytes>,
        replayed: Option<&[u8]>,
    ) -> Self {
        let (command, command_bytes) = command.unzip();
        let described = Described {
            command: command_bytes.as_ref().and_then(|bytes| E::describe(Part::Command, bytes)),
            recorded: recorded.as_ref().and_then(|bytes| E::describe(Part::Event, bytes)),
            replayed: replayed.and_then(|bytes| E::describe(Part::Event, bytes)),
        };
        let command_bytes = command_bytes.unwrap_or_default();
        let replayed = replayed.map(Bytes::copy_from_slice);
        Self { event, command, command_bytes, recorded, replayed, described }
    }

    /// Returns the index of the first byte that differs, if both payloads exist.
    fn first_byte(&self) -> Option<usize> {
        let recorded = self.recorded.as_ref()?;
        let replayed = self.replayed.as_ref()?;
        Some(recorded.iter().zip(replayed).take_while(|(recorded, replayed)| recorded == replayed).count())
    }
}

/// Displays the engine's description of a payload. Without a description, displays plain text as it is, and
/// other bytes as hexadecimal digits. A long payload is then shortened to the bytes around `from`, followed by
/// its length.
pub(super) struct Shown<'a> {
    pub(super) bytes: &'a [u8],
    pub(super) from: Option<usize>,
    pub(super) text: &'a Option<String>,
}

impl fmt::Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(text) = self.text {
            return write!(f, "`{text}`");
        }
        let len = self.bytes.len();
        // In a long payload, skip everything up to 16 bytes before the first difference.
        let skipped = match self.from {
            Some(from) if len > SHOWN => from.saturating_sub(SHOWN / 4),
            _ => 0,
        };
        if skipped > 0 {
            f.write_str("...")?;
        }
        let shown = skipped..skipped + SHOWN;
        if let Some(text) = plain_text(self.bytes) {
            let characters = text.char_indices().filter(|(at, _)| shown.contains(at));
            let part: String = characters.map(|(_, character)| character).collect();
            write!(f, "`{part}`")?;
        } else {
            for byte in self.bytes.iter().take(shown.end).skip(shown.start) {
                write!(f, "{byte:02x}")?;
            }
        }
        match len {
            0 => f.write_str("nothing"),
            len if len > SHOWN => {
                let rest = if len - skipped.min(len) > SHOWN { "..." } else { "" };
                write!(f, "{rest} ({len} bytes)")
            }
            _ => Ok(()),
        }
    }
}

/// Returns the payload as text, if it is UTF-8 without control characters.
fn plain_text(bytes: &[u8]) -> Option<&str> {
    let text = core::str::from_utf8(bytes).ok()?;
    let is_plain = !text.is_empty() && !text.contains(char::is_control);
    is_plain.then_some(text)
}
