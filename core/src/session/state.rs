//! The records of the journal `state`, in Simple Binary Encoding. They contain snapshots of the engine, and
//! the numbers of skipped commands. No engine gets a skipped command, for example because an earlier engine
//! panicked at it. Tests compare all offsets, ids and lengths with the schema `core/schema/session.xml`.

use alloc::vec::Vec;
use core::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use super::digest::EventDigest;
use crate::Seq;
use crate::base::sbe::{Fields, LEN_MAX, SbeError, Schema, Template, put_long_data};

/// The messages of the journal `state` exist since version 1. The [`Setup`](super::Setup) has not changed, so
/// its records still state version 0.
pub(crate) const SCHEMA: Schema = Schema { id: 7302, version: 1 };
pub(crate) const PIECES: Template = Template { id: 2, block_len: 0 };
pub(crate) const SNAPSHOT: Template = Template { id: 3, block_len: 72 };
pub(crate) const SKIPPED: Template = Template { id: 4, block_len: 8 };
/// Version 2 adds one message. The others still state version 1.
const SCHEMA_2: Schema = Schema { version: 2, ..SCHEMA };
const WITHDRAWAL: Template = Template { id: 5, block_len: 8 };
/// Version 4 adds the format to a snapshot. One of format 0 omits it, and still states version 1.
pub(super) const SCHEMA_4: Schema = Schema { version: 4, ..SCHEMA };
const SNAPSHOT_4: Template = Template { block_len: 76, ..SNAPSHOT };
/// The length of a skipped command's number, the only field of its entry in a snapshot.
const SKIPPED_ENTRY_LEN: u16 = 8;

/// The maximum length in bytes of one piece of an engine's state: 15 MiB.
pub const PIECE_BYTES_MAX: usize = 15 << 20;
/// Pieces are collected in one record until it has this length in bytes.
const PACK_BYTES: usize = 1 << 20;

/// A record of the journal `state`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateRecord<'a> {
    /// Pieces of an engine's state. They count only if a later [`Snapshot`] names this record.
    Pieces(Pieces<'a>),
    /// A verified snapshot.
    Snapshot(Snapshot),
    /// The number of a skipped command.
    Skipped(Seq),
}

/// A record of the journal `state` that withdraws all earlier snapshots.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Withdrawal {
    /// The command up to which the session had run when a snapshot proved wrong.
    pub(super) command: Seq,
}

impl Withdrawal {
    pub(super) fn encode(self) -> Bytes {
        let mut out = BytesMut::new();
        SCHEMA_2.put_header(WITHDRAWAL, &mut out);
        out.put_u64_le(self.command.get());
        out.freeze()
    }

    /// Returns `None` for any other payload.
    pub(super) fn decode(payload: &[u8]) -> Option<Self> {
        let (_, mut block, _) = SCHEMA_2.open(payload, &[WITHDRAWAL]).ok()?;
        Some(Self { command: Seq::new(block.u64("command").ok()?) })
    }
}

/// The position of an engine in its session, after it has applied a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    /// The last command that was applied or skipped.
    pub command: Seq,
    /// The number of the next event.
    pub next_event: Seq,
    /// The digest of all events before `next_event`.
    pub digest: EventDigest,
}

/// A snapshot: the position of an engine, and the records that contain the pieces of its state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The records of the journal `state` that contain the pieces.
    pub pieces: Range<Seq>,
    /// The position of the engine.
    pub position: Position,
    /// All commands that were skipped so far.
    pub skipped: Vec<Seq>,
    /// The first record of the journal `input`, a [`Setup`](super::Setup). The snapshot has a copy, because
    /// trimming the journal `input` removes the original.
    pub setup: Bytes,
    /// The [format](crate::Engine::STATE_FORMAT) of the pieces.
    pub format: u32,
}

/// The pieces in one record. Iterates over them in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pieces<'a> {
    rest: Fields<'a>,
    count: u16,
}

impl<'a> StateRecord<'a> {
    /// Decodes the payload of a record.
    ///
    /// # Errors
    /// Returns an [`SbeError`] if the payload is none of these records. [`StoredState`](super::StoredState)
    /// also reads the record that withdraws a snapshot.
    pub fn decode(payload: &'a [u8]) -> Result<Self, SbeError> {
        let (template, mut block, mut rest) = SCHEMA.open(payload, &[PIECES, SNAPSHOT, SKIPPED])?;
        Ok(match template {
            PIECES => {
                let (_, count) = rest.group("pieces")?;
                Self::Pieces(Pieces { rest, count })
            }
            SNAPSHOT => Self::Snapshot(Snapshot::decode(block, rest)?),
            _ => Self::Skipped(Seq::new(block.u64("command")?)),
        })
    }

    /// Returns the payload of a record that skips a command.
    #[must_use]
    pub fn encode_skipped(command: Seq) -> Bytes {
        let mut out = BytesMut::new();
        SCHEMA.put_header(SKIPPED, &mut out);
        out.put_u64_le(command.get());
        out.freeze()
    }
}

impl Snapshot {
    /// Returns the payload of the record.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        let Position { command, next_event, digest } = &self.position;
        let mut out = BytesMut::new();
        match self.format {
            0 => SCHEMA.put_header(SNAPSHOT, &mut out),
            _ => SCHEMA_4.put_header(SNAPSHOT_4, &mut out),
        }
        for number in [self.pieces.start, self.pieces.end, *command, *next_event] {
            out.put_u64_le(number.get());
        }
        digest.put_fields(&mut out);
        if self.format != 0 {
            out.put_u32_le(self.format);
        }

        let skipped = self.skipped.get(..usize::from(LEN_MAX)).unwrap_or(&self.skipped);
        out.put_u16_le(SKIPPED_ENTRY_LEN);
        out.put_u16_le(u16::try_from(skipped.len()).unwrap_or(LEN_MAX));
        for command in skipped {
            out.put_u64_le(command.get());
        }

        digest.put_rest(&mut out);
        put_long_data(&self.setup, &mut out);
        out.freeze()
    }

    fn decode(mut block: Fields<'_>, mut rest: Fields<'_>) -> Result<Self, SbeError> {
        let mut number = |field| block.u64(field).map(Seq::new);
        let pieces = number("first piece")?..number("end of the pieces")?;
        let command = number("command")?;
        let next_event = number("next event")?;
        let digest = EventDigest::from_fields(&mut block)?;
        let format = if block.rest.is_empty() { 0 } else { block.u32("format")? };

        let (entry_len, count) = rest.group("skipped commands")?;
        let mut skipped = Vec::new();
        for _ in 0..count {
            let mut entry = rest.entry(entry_len, "skipped command")?;
            // Every version has this field, so an empty entry must not read as null.
            if entry.is_missing() {
                return Err(SbeError::Short("skipped command"));
            }
            skipped.push(Seq::new(entry.u64("skipped command")?));
        }

        let digest = digest.with_rest(&mut rest)?;
        let setup = Bytes::copy_from_slice(rest.long_data("setup")?);
        Ok(Self { pieces, position: Position { command, next_event, digest }, skipped, setup, format })
    }
}

impl<'a> Iterator for Pieces<'a> {
    type Item = Result<&'a [u8], SbeError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.count = self.count.checked_sub(1)?;
        Some(self.rest.long_data("piece"))
    }
}

/// Packs the pieces of a state into records.
pub(super) struct Packer {
    out: BytesMut,
    count: u16,
}

/// The position of the number of pieces in a record: after the header and the length of an entry.
const COUNT_AT: Range<usize> = 10..12;

impl Packer {
    pub(super) fn new() -> Self {
        Self { out: BytesMut::new(), count: 0 }
    }

    /// Adds a piece to the current record. If the piece does not fit, returns the full record, which must be
    /// written first, and begins a new one.
    ///
    /// # Panics
    /// Panics if the piece is longer than [`PIECE_BYTES_MAX`].
    pub(super) fn add(&mut self, piece: &[u8]) -> Option<Bytes> {
        assert!(
            piece.len() <= PIECE_BYTES_MAX,
            "`Engine::save` emitted a piece of {} bytes; split the state into pieces of at most 15 MiB",
            piece.len()
        );
        let is_full = self.out.len() + piece.len() > PACK_BYTES || self.count == LEN_MAX;
        let full = if is_full { self.finish() } else { None };
        if self.count == 0 {
            SCHEMA.put_header(PIECES, &mut self.out);
            self.out.put_u16_le(0);
            self.out.put_u16_le(0);
        }
        put_long_data(piece, &mut self.out);
        self.count += 1;
        full
    }

    /// Returns the last record. `None` if no piece is left.
    pub(super) fn finish(&mut self) -> Option<Bytes> {
        let count = core::mem::take(&mut self.count);
        let mut record = core::mem::take(&mut self.out);
        record.get_mut(COUNT_AT)?.copy_from_slice(&count.to_le_bytes());
        Some(record.freeze())
    }
}

#[cfg(test)]
#[path = "state_tests.rs"]
mod tests;
