//! The record of a handover, which gives a session to an engine with another ID.
//!
//! The events up to the [`Boundary`] of a handover stand as they were recorded, whatever the new engine emits
//! for their commands. The new engine still applies these commands to get its state, which is a
//! [`Recomputation`]. After the boundary, the session is executed and compared like any other.

use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use super::SETUP;
use super::digest::EventDigest;
use super::error::{ExecutionError, SessionJournal};
use super::restore::{Origin, start_engine};
use super::setup::Setup;
use super::state::{Position, SCHEMA};
use crate::base::sbe::{Fields, LEN_MAX, SbeError, Schema, Template, put_data};
use crate::{Engine, Events, Seq};

/// Version 3 adds this message.
pub(super) const SCHEMA_3: Schema = Schema { version: 3, ..SCHEMA };
pub(super) const HANDOVERS: Template = Template { id: 6, block_len: 0 };
/// The length of the fixed fields of one handover.
pub(super) const ENTRY_LEN: u16 = 104;

/// A place between two commands of a session. It needs both numbers, because events do not name their commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Boundary {
    /// The last command before the boundary. 0 if there is none.
    pub command: Seq,
    /// The last event that the commands before the boundary have caused. 0 if there is none.
    pub event: Seq,
}

/// One change of the engine that owns a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    /// The ID of the earlier engine.
    pub previous: String,
    /// The ID of the new engine.
    pub engine: String,
    /// The last command in the snapshot from which the new engine computes its state. 0 for the setup.
    pub from: Seq,
    /// The boundary, with the digest of the recorded events before it.
    pub position: Position,
    /// The number of commands for which the new engine emits other events than the recorded ones.
    pub differing: u64,
    /// The digest of the events that the new engine emits between `from` and the boundary.
    pub(super) computed: [u8; 32],
}

impl Handover {
    /// Returns the boundary.
    #[must_use]
    pub const fn boundary(&self) -> Boundary {
        Boundary { command: self.position.command, event: self.position.next_event.previous() }
    }

    /// Returns the record of the journal `state` that lists all handovers of a session, or `None` if it has
    /// none.
    #[must_use]
    pub fn encode(all: &[Self]) -> Option<Bytes> {
        if all.is_empty() {
            return None;
        }
        let mut out = BytesMut::new();
        SCHEMA_3.put_header(HANDOVERS, &mut out);
        out.put_u16_le(ENTRY_LEN);
        out.put_u16_le(u16::try_from(all.len()).unwrap_or(LEN_MAX));
        for handover in all {
            handover.put_entry(&mut out);
        }
        Some(out.freeze())
    }

    fn put_entry(&self, out: &mut BytesMut) {
        let Position { command, next_event, digest } = &self.position;
        for number in [command.get(), next_event.get(), self.from.get(), self.differing] {
            out.put_u64_le(number);
        }
        digest.put_fields(out);
        out.put_slice(&self.computed);

        digest.put_rest(out);
        put_data(self.previous.as_bytes(), out);
        put_data(self.engine.as_bytes(), out);
    }

    /// Decodes a list of handovers.
    ///
    /// # Errors
    /// Returns an [`SbeError`] if the payload is another record, or is invalid.
    pub fn decode(payload: &[u8]) -> Result<Vec<Self>, SbeError> {
        let (_, _, mut rest) = SCHEMA_3.open(payload, &[HANDOVERS])?;
        // No older version has this message, so none of its fields may be missing.
        rest.is_older = false;
        let (entry_len, count) = rest.group("handovers")?;
        if count == 0 {
            return Err(SbeError::Short("handovers"));
        }
        (0..count).map(|_| Self::decode_entry(entry_len, &mut rest)).collect()
    }

    /// Returns whether the payload has the header of a list of handovers.
    pub(super) fn is_record(payload: &[u8]) -> bool {
        SCHEMA_3.open(payload, &[HANDOVERS]).is_ok()
    }

    fn decode_entry(entry_len: u16, rest: &mut Fields<'_>) -> Result<Self, SbeError> {
        let mut entry = rest.entry(entry_len, "handover")?;
        let command = Seq::new(entry.u64("command")?);
        let next_event = Seq::new(entry.u64("next event")?);
        let from = Seq::new(entry.u64("start")?);
        let differing = entry.u64("differing commands")?;
        let digest = EventDigest::from_fields(&mut entry)?;
        let computed = entry.array("digest of the computed events")?;
        if from > command {
            return Err(SbeError::TooHigh("start of a handover"));
        }
        if command.max(next_event) > Seq::LAST {
            return Err(SbeError::TooHigh("boundary of a handover"));
        }

        let digest = digest.with_rest(rest)?;
        let previous = rest.text("earlier engine")?.into();
        let engine = rest.text("engine")?.into();
        let position = Position { command, next_event, digest };
        Ok(Self { previous, engine, from, position, differing, computed })
    }
}

/// Returns the record of a setup with another engine in it. Returns an invalid record unchanged, so that its
/// reader reports it.
#[must_use]
pub fn setup_for(engine: &str, record: &[u8]) -> Bytes {
    match Setup::decode(record) {
        Ok(setup) => Setup { engine, ..setup }.encode(),
        Err(_) => Bytes::copy_from_slice(record),
    }
}

/// Brings an engine to the boundary of a handover, without comparing its events with the recorded ones. The
/// caller reads the commands.
#[derive(Debug)]
pub struct Recomputation<E> {
    /// `None` until the setup was added.
    engine: Option<E>,
    /// The position at which the engine was restored.
    start: Option<Position>,
    skipped: Vec<Seq>,
    skip: Option<Seq>,
    /// The next record of the journal `input`.
    next: Seq,
    /// The handover, unless the engine starts after it.
    until: Option<Handover>,
    emitted: Events,
    /// Covers the setup and the emitted events. Each event has the number of its command.
    computed: EventDigest,
}

impl<E: Engine> Recomputation<E> {
    /// Begins at `origin`. There is nothing to compute if the newest `handover` is `None`, or comes before the
    /// snapshot of `origin`.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if the handover has computed its state from another start.
    pub fn new(origin: Origin<E>, handover: Option<&Handover>) -> Result<Self, ExecutionError<E::Error>> {
        let (engine, start) = origin.restored.unzip();
        let from = start.as_ref().map_or(SETUP, |start| start.command);
        let until = handover.filter(|handover| from <= handover.position.command);
        if let Some(handover) = until.filter(|handover| handover.from != from) {
            return Err(ExecutionError::HandoverStartLost { command: handover.from });
        }
        Ok(Self {
            next: if engine.is_some() { from.next() } else { SETUP },
            engine,
            start,
            skipped: origin.skipped,
            skip: None,
            until: until.cloned(),
            emitted: Events::default(),
            computed: EventDigest::default(),
        })
    }

    /// Leaves out a command that is not recorded as skipped yet, for example because a salvage has lost that
    /// record. The digest of the handover refuses a wrong one.
    #[must_use]
    pub fn without(self, skip: Option<Seq>) -> Self {
        Self { skip, ..self }
    }

    /// Returns the records of the journal `input` that have to be passed to [`add`](Self::add), in order.
    #[must_use]
    pub fn missing(&self) -> Range<Seq> {
        let end = self.until.as_ref().map_or(self.next, |handover| handover.position.command.next());
        self.next..end
    }

    /// Starts the engine with the setup, or applies the next command.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if earlier records are missing, or if the engine rejects the setup.
    pub fn add(&mut self, seq: Seq, record: &[u8]) -> Result<(), ExecutionError<E::Error>> {
        if seq != self.next {
            return Err(ExecutionError::Trimmed {
                side: SessionJournal::Input,
                first: seq,
                needed: self.next,
            });
        }
        self.next = seq.next();
        self.emitted.clear();
        let is_skipped = self.is_skipped(seq);
        match &mut self.engine {
            Some(_) if is_skipped => {}
            Some(engine) => engine.apply(seq, record, &mut self.emitted),
            None => {
                self.engine = Some(start_engine(&setup_for(E::ID, record))?);
                self.computed.update(seq, record);
            }
        }
        for event in self.emitted.iter() {
            self.computed.update(seq, event);
        }
        Ok(())
    }

    /// The next record that the engine needs.
    pub(super) const fn next(&self) -> Seq {
        self.next
    }

    /// The engine, once it has started.
    pub(super) const fn engine(&self) -> Option<&E> {
        self.engine.as_ref()
    }

    pub(super) fn is_skipped(&self, command: Seq) -> bool {
        self.skip == Some(command) || self.skipped.binary_search(&command).is_ok()
    }

    /// The events of the last command.
    pub(super) const fn emitted(&self) -> &Events {
        &self.emitted
    }

    /// Returns the digest of everything that the engine has emitted so far.
    pub(super) fn computed(&self) -> [u8; 32] {
        self.computed.clone().finish()
    }

    /// Returns the start of the execution that compares events.
    ///
    /// # Errors
    /// Returns an [`ExecutionError`] if commands are missing, or if the engine has not repeated what it
    /// emitted at the handover.
    pub fn finish(self) -> Result<Origin<E>, ExecutionError<E::Error>> {
        let Range { start: end, end: needed } = self.missing();
        if end < needed {
            return Err(ExecutionError::Ahead { side: SessionJournal::Input, end, needed });
        }
        if let Some(handover) = &self.until
            && handover.computed != self.computed()
        {
            return Err(ExecutionError::DiffersBeforeHandover { command: handover.position.command });
        }
        let position = self.until.map(|handover| handover.position).or(self.start);
        Ok(Origin { restored: self.engine.zip(position), skipped: self.skipped })
    }
}

#[cfg(test)]
#[path = "handover_tests.rs"]
mod tests;
