//! The records of the log, and the messages between nodes, in Simple Binary Encoding. Tests compare all
//! offsets, ids and lengths with the schema `core/schema/cluster.xml`.

use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::bus_record::{EVENTS, EventBlock};
use super::register::split_closing;
use crate::Seq;
use crate::base::sbe::{Fields, LEN_MAX, SbeError, Schema, Template, put_data, put_long_data};

pub(super) const SCHEMA: Schema = Schema { id: 7303, version: 0 };
pub(crate) const COMMAND: Template = Template { id: 1, block_len: 8 };
pub(crate) const START: Template = Template { id: 2, block_len: 8 };
pub(crate) const LEAD: Template = Template { id: 3, block_len: 28 };
pub(crate) const BLOCK: Template = Template { id: 4, block_len: 36 };
pub(crate) const STATUS: Template = Template { id: 5, block_len: 49 };

/// A command with the client that sent it, and the number that the client gave it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NumberedCommand<'a> {
    /// The name of the client.
    pub client: &'a str,
    /// The number. A client gives a new command a higher number than all earlier ones.
    pub number: u64,
    /// The bytes for the engine.
    pub command: &'a [u8],
}

impl<'a> NumberedCommand<'a> {
    /// Returns the bytes of the command in the journal `input` and in the log.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.client.len() + self.command.len() + 22);
        SCHEMA.put_header(COMMAND, &mut out);
        out.put_u64_le(self.number);
        put_data(self.client.as_bytes(), &mut out);
        put_long_data(self.command, &mut out);
        out.freeze()
    }

    /// Decodes a command.
    ///
    /// # Errors
    /// Returns an [`SbeError`] if the bytes are not a numbered command.
    pub fn decode(bytes: &'a [u8]) -> Result<Self, SbeError> {
        let (_, mut block, mut rest) = SCHEMA.open(bytes, &[COMMAND])?;
        let number = block.u64("number")?;
        Ok(Self { client: rest.text("client")?, number, command: rest.long_data("command")? })
    }
}

/// The digest of all events up to a command. Nodes compare it to detect engines that emit different events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Checked {
    /// The last command whose events the digest covers. 0 if there is no digest.
    pub command: Seq,
    /// The first 8 bytes of the SHA-256 digest that a replay check prints.
    pub digest: u64,
}

/// A record of the log of a session or of an event bus. Each one has the checksum of the record before it. So
/// a node notices if the log has lost a record that the node has read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogRecord<'a> {
    /// The first record of the log.
    Start {
        /// The number of the first command or event in the log. Earlier ones are only in the journals of the
        /// nodes.
        next_command: Seq,
        /// An encoded [`Setup`](crate::session::Setup). For a session, it is the first record of the journal
        /// `input`.
        setup: &'a [u8],
    },
    /// A node leads from here on.
    Lead {
        /// The [checksum](checksum()) of the record before this one.
        previous: u32,
        /// The number of the leader. Each leader has a higher one than those before it.
        epoch: u64,
        /// The number of the next command.
        next_command: Seq,
        /// The process of the node. A later one has a higher number.
        instance: u64,
        /// The name of the node.
        node: &'a str,
    },
    /// Commands of a session.
    Block(Block),
    /// Events of a bus.
    Events(EventBlock),
}

/// A record of the log with commands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Block {
    /// The [checksum](checksum()) of the record before this one.
    pub previous: u32,
    /// The epoch of the leader that appended the block.
    pub epoch: u64,
    /// The number of the first command.
    pub first: Seq,
    /// A digest of the events that the leader had computed when it appended the block.
    pub checked: Checked,
    /// The encoded [commands](NumberedCommand).
    pub commands: Vec<Bytes>,
}

impl<'a> LogRecord<'a> {
    /// Decodes a record. The commands share the memory of the record.
    ///
    /// # Errors
    /// Returns an [`SbeError`] if the bytes are not a record of a log.
    pub fn decode(record: &'a Bytes) -> Result<Self, SbeError> {
        // Once a closed log is open again, its closing record counts as the empty one inside it.
        let bytes = split_closing(record).map_or(&record[..], |(_, empty)| empty);
        let (template, mut block, mut rest) = SCHEMA.open(bytes, &[START, LEAD, BLOCK, EVENTS])?;
        Ok(match template {
            START => Self::Start {
                next_command: Seq::new(block.u64("next command")?),
                setup: rest.long_data("setup")?,
            },
            LEAD => Self::Lead {
                epoch: block.u64("epoch")?,
                next_command: Seq::new(block.u64("next command")?),
                instance: block.u64("instance")?,
                previous: block.u32("checksum")?,
                node: rest.text("node")?,
            },
            EVENTS => Self::Events(EventBlock::decode(record, &mut block, &mut rest)?),
            _ => {
                let epoch = block.u64("epoch")?;
                let first = Seq::new(block.u64("first command")?);
                let checked = Checked::decode(&mut block)?;
                let previous = block.u32("checksum")?;
                let (_, count) = rest.group("commands")?;
                let command = |_| Ok(record.slice_ref(rest.long_data("command")?));
                let commands = (0..count).map(command).collect::<Result<_, _>>()?;
                Self::Block(Block { previous, epoch, first, checked, commands })
            }
        })
    }

    /// Returns the bytes of the record.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Self::Start { next_command, setup } => {
                SCHEMA.put_header(START, &mut out);
                out.put_u64_le(next_command.get());
                put_long_data(setup, &mut out);
            }
            Self::Lead { previous, epoch, next_command, instance, node } => {
                SCHEMA.put_header(LEAD, &mut out);
                out.put_u64_le(*epoch);
                out.put_u64_le(next_command.get());
                out.put_u64_le(*instance);
                out.put_u32_le(*previous);
                put_data(node.as_bytes(), &mut out);
            }
            Self::Block(block) => block.encode(&mut out),
            Self::Events(block) => block.encode(&mut out),
        }
        out.freeze()
    }

    /// Returns the number of the next command or event after the record.
    #[must_use]
    pub fn next_number(&self) -> Seq {
        match self {
            Self::Start { next_command, .. } | Self::Lead { next_command, .. } => *next_command,
            Self::Block(block) => block.end(),
            Self::Events(block) => block.end(),
        }
    }

    /// Whether the record follows a record with this checksum.
    #[must_use]
    pub fn follows(&self, checksum: u32) -> bool {
        match self {
            Self::Start { .. } => false,
            Self::Lead { previous, .. }
            | Self::Block(Block { previous, .. })
            | Self::Events(EventBlock { previous, .. }) => *previous == checksum,
        }
    }
}

/// Returns the checksum of an encoded record, which the next record contains.
#[must_use]
pub fn checksum(record: &[u8]) -> u32 {
    crc32c::crc32c(record)
}

impl Block {
    /// The largest number of commands in a block.
    pub(super) const COMMANDS_MAX: usize = LEN_MAX as usize;

    /// The number after the last command.
    #[must_use]
    pub fn end(&self) -> Seq {
        Seq::new(self.first.get().saturating_add(self.commands.len() as u64))
    }

    fn encode(&self, out: &mut BytesMut) {
        out.reserve(self.commands.iter().map(|command| command.len() + 4).sum::<usize>() + 48);
        SCHEMA.put_header(BLOCK, out);
        out.put_u64_le(self.epoch);
        out.put_u64_le(self.first.get());
        self.checked.encode(out);
        out.put_u32_le(self.previous);
        out.put_u16_le(0);
        out.put_u16_le(u16::try_from(self.commands.len()).unwrap_or(LEN_MAX));
        for command in &self.commands {
            put_long_data(command, out);
        }
    }
}

impl Checked {
    fn encode(self, out: &mut BytesMut) {
        out.put_u64_le(self.command.get());
        out.put_u64_le(self.digest);
    }

    fn decode(block: &mut Fields<'_>) -> Result<Self, SbeError> {
        Ok(Self { command: Seq::new(block.u64("checked command")?), digest: block.u64("digest")? })
    }
}

/// The part that a node plays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node executes the commands of the log.
    Follower,
    /// The node also appends commands to the log.
    Leader,
    /// A node of an event bus. All of them append to the log.
    Peer,
    /// A node of an event bus whose events the log refused, because another node was faster.
    WaitingPeer,
}

impl Role {
    /// All roles, in the order of their values in messages.
    const ALL: [Self; 4] = [Self::Follower, Self::Leader, Self::Peer, Self::WaitingPeer];
}

/// A message that each node sends to all others several times a second. Nothing stores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The name of the node.
    pub node: alloc::boxed::Box<str>,
    /// The process of the node. A later one has a higher number.
    pub instance: u64,
    /// The newest epoch that the node has read.
    pub epoch: u64,
    /// The part that the node plays.
    pub role: Role,
    /// The last record of the log that the node has read.
    pub position: Seq,
    /// The end of the node's own journal `input`, or of its events for an event bus.
    pub journal_end: Seq,
    /// The newest digest of the node.
    pub checked: Checked,
}

impl Status {
    /// Returns the bytes of the message.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        SCHEMA.put_header(STATUS, &mut out);
        out.put_u64_le(self.instance);
        out.put_u64_le(self.epoch);
        out.put_u64_le(self.position.get());
        out.put_u64_le(self.journal_end.get());
        self.checked.encode(&mut out);
        out.put_u8(self.role as u8);
        put_data(self.node.as_bytes(), &mut out);
        out.freeze()
    }

    /// Decodes a message.
    ///
    /// # Errors
    /// Returns an [`SbeError`] if the bytes are not the status of a node.
    pub fn decode(bytes: &[u8]) -> Result<Self, SbeError> {
        let (_, mut block, mut rest) = SCHEMA.open(bytes, &[STATUS])?;
        let instance = block.u64("instance")?;
        let epoch = block.u64("epoch")?;
        let position = Seq::new(block.u64("position")?);
        let journal_end = Seq::new(block.u64("end of the journal")?);
        let checked = Checked::decode(&mut block)?;
        let value = block.u8("role")?;
        let role = *Role::ALL.get(usize::from(value)).ok_or(SbeError::Value { field: "role", value })?;
        let node = rest.text("node")?.into();
        Ok(Self { node, instance, epoch, role, position, journal_end, checked })
    }
}

#[cfg(test)]
#[path = "record_tests.rs"]
mod tests;
