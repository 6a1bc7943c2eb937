//! Commands with the name of a client and a number. A command that a client repeats is applied once.

use alloc::collections::VecDeque;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use bytes::{BufMut, Bytes, BytesMut};

use super::by_client::ByClient;
use super::record::{NumberedCommand, SCHEMA};
use crate::base::sbe::{SbeError, Template, put_data};
use crate::session::{EventDigest, FIRST_EVENT};
use crate::{Engine, Events, Part, Seq};

pub(crate) const CLIENTS: Template = Template { id: 6, block_len: 48 };
/// The length of the fixed fields of a client, in bytes.
const CLIENT_LEN: u16 = 32;

/// The minimum number of clients whose last commands are remembered. If a command arrives again after more
/// other clients have sent one, it can be applied again.
pub const CLIENTS_MIN: usize = 50_000;
/// The number of clients at which the oldest ones are forgotten, until [`CLIENTS_MIN`] remain.
const CLIENTS_MAX: usize = 60_000;
/// The maximum length of a client's name, in bytes.
pub const CLIENT_BYTES_MAX: usize = 128;
/// The number of newest commands whose digests are remembered. A busy leader compares the digest after a
/// command that is some ten thousand commands old.
const NEWEST: usize = 65_536;

/// An engine whose commands are [`NumberedCommand`]s. It passes the bytes of each command to the engine `E`,
/// unless the client has already sent a command with this number or a higher one.
///
/// The events are those of `E`. A repeated command causes none. The numbers are part of the engine's state,
/// so they survive a restart, and every replay ignores the same commands.
pub struct Numbered<E> {
    engine: E,
    clients: ByClient<Applied>,
    next_event: Seq,
    events: EventDigest,
    /// The newest commands, in order.
    newest: VecDeque<RecentCommand>,
    /// Whether the first piece of a saved state was restored. It has the clients.
    is_restored: bool,
}

/// One of the newest commands.
struct RecentCommand {
    command: Seq,
    /// Whether it was repeated, and therefore not applied.
    is_repeated: bool,
    /// The digest of all events up to this command.
    digest: EventDigest,
}

/// The last command of a client that was applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Applied {
    /// The number that the client gave the command.
    pub number: u64,
    /// The number of the command in the journal `input`.
    pub command: Seq,
    /// The number of its first event, or of the next event if it caused none.
    pub first_event: Seq,
    /// The number of its events.
    pub events: u64,
}

/// The error of starting or restoring a [`Numbered`] engine.
#[derive(Debug, thiserror::Error)]
pub enum NumberedError<X> {
    /// The engine returned an error.
    #[error(transparent)]
    Engine(X),
    /// The saved clients are invalid.
    #[error("the saved clients are invalid: {0}")]
    Clients(SbeError),
}

impl<E> Numbered<E> {
    /// Returns the engine.
    pub const fn engine(&self) -> &E {
        &self.engine
    }

    /// Returns the last command of a client that was applied.
    #[must_use]
    pub fn last_of(&self, client: &str) -> Option<Applied> {
        self.clients.get(client).copied()
    }

    /// Returns the first 8 bytes of the digest of all events up to this command. Returns `None` if the
    /// command is too old, or was not applied yet.
    #[must_use]
    pub fn digest_after(&self, command: Seq) -> Option<u64> {
        self.newest(command).map(|newest| newest.digest.first_bytes())
    }

    /// Returns whether this command was applied, and not ignored because its client had repeated it. Returns
    /// `None` if the command is too old, or did not arrive yet.
    #[must_use]
    pub fn was_applied(&self, command: Seq) -> Option<bool> {
        self.newest(command).map(|newest| !newest.is_repeated)
    }

    fn newest(&self, command: Seq) -> Option<&RecentCommand> {
        let at = self.newest.binary_search_by_key(&command, |newest| newest.command).ok()?;
        self.newest.get(at)
    }

    /// Forgets the clients that have sent no command for the longest time, if there are too many.
    fn forget_oldest(&mut self) {
        if self.clients.len() < CLIENTS_MAX {
            return;
        }
        let mut commands: Vec<_> = self.clients.iter().map(|(_, last)| last.command).collect();
        let (_, first, _) = commands.select_nth_unstable(CLIENTS_MAX - CLIENTS_MIN);
        self.clients.retain(|last| last.command >= *first);
    }

    fn encode_clients(&self) -> Bytes {
        let mut out = BytesMut::new();
        SCHEMA.put_header(CLIENTS, &mut out);
        out.put_u64_le(self.next_event.get());
        self.events.put_fields(&mut out);

        out.put_u16_le(CLIENT_LEN);
        out.put_u16_le(u16::try_from(self.clients.len()).unwrap_or_default());
        let mut clients: Vec<_> = self.clients.iter().collect();
        clients.sort_unstable_by_key(|(_, last)| last.command);
        for (name, &Applied { number, command, first_event, events }) in clients {
            for number in [number, command.get(), first_event.get(), events] {
                out.put_u64_le(number);
            }
            put_data(name.as_bytes(), &mut out);
        }
        self.events.put_rest(&mut out);
        out.freeze()
    }

    fn restore_clients(&mut self, piece: &[u8]) -> Result<(), SbeError> {
        let (_, mut block, mut rest) = SCHEMA.open(piece, &[CLIENTS])?;
        self.next_event = Seq::new(block.u64("next event")?);
        let digest = EventDigest::from_fields(&mut block)?;

        let (entry_len, count) = rest.group("clients")?;
        for _ in 0..count {
            let mut entry = rest.entry(entry_len, "client")?;
            let number = entry.u64("number")?;
            let command = Seq::new(entry.u64("command")?);
            let first_event = Seq::new(entry.u64("first event")?);
            let events = entry.u64("events")?;
            self.clients.insert(rest.text("client")?, Applied { number, command, first_event, events });
        }
        self.events = digest.with_rest(&mut rest)?;
        Ok(())
    }
}

impl<E: Engine> Engine for Numbered<E> {
    const ID: &'static str = {
        const PREFIX: &str = crate::session::REPLICATED_PREFIX;
        let (bytes, len): &'static ([u8; 256], usize) = &join(PREFIX, E::ID);
        let (id, _) = bytes.split_at(*len);
        match core::str::from_utf8(id) {
            Ok(id) => id,
            Err(_) => PREFIX,
        }
    };
    const STATE_FORMAT: u32 = E::STATE_FORMAT;
    const OLDER_STATE_FORMATS: &'static [u32] = E::OLDER_STATE_FORMATS;
    type Error = NumberedError<E::Error>;

    fn start(setup: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self {
            engine: E::start(setup).map_err(NumberedError::Engine)?,
            clients: ByClient::default(),
            next_event: FIRST_EVENT,
            events: EventDigest::default(),
            newest: VecDeque::new(),
            is_restored: false,
        })
    }

    /// Applies a command, unless it is repeated.
    ///
    /// # Panics
    /// Panics if the command is not a [`NumberedCommand`].
    fn apply(&mut self, seq: Seq, command: &[u8], events: &mut Events) {
        let decoded = NumberedCommand::decode(command);
        assert!(decoded.is_ok(), "the command has no client and no number; encode it as a `NumberedCommand`");
        let Ok(NumberedCommand { client, number, command }) = decoded else { return };

        let last = self.clients.get_mut(client);
        let is_repeated = last.as_ref().is_some_and(|last| last.number >= number);
        if !is_repeated {
            let before = events.len();
            let first_event = self.next_event;
            self.engine.apply(seq, command, events);
            for event in events.iter().skip(before) {
                self.events.update(self.next_event, event);
                self.next_event = self.next_event.next();
            }
            let count = first_event.until(self.next_event);
            let applied = Applied { number, command: seq, first_event, events: count };
            // Most clients are known. Then there is no second search.
            match last {
                Some(last) => *last = applied,
                None => {
                    self.clients.insert(client, applied);
                    self.forget_oldest();
                }
            }
        }

        if self.newest.len() == NEWEST {
            self.newest.pop_front();
        }
        self.newest.push_back(RecentCommand { command: seq, is_repeated, digest: self.events.clone() });
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        let mut is_first = true;
        self.engine.save(&mut |piece| {
            // An engine that saves nothing must have no snapshots, so its clients are not saved either.
            if is_first {
                is_first = false;
                emit(&self.encode_clients());
            }
            emit(piece);
        });
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        if self.is_restored {
            self.engine.restore(piece).map_err(NumberedError::Engine)
        } else {
            self.is_restored = true;
            self.restore_clients(piece).map_err(NumberedError::Clients)
        }
    }

    fn describe(part: Part, bytes: &[u8]) -> Option<String> {
        let decoded = match part {
            Part::Command => NumberedCommand::decode(bytes),
            Part::Piece if SCHEMA.open(bytes, &[CLIENTS]).is_ok() => {
                return Some("the last commands of all clients".into());
            }
            Part::Event | Part::Piece => return E::describe(part, bytes),
        };
        let NumberedCommand { client, number, command } = decoded.ok()?;
        let described = E::describe(part, command)?;
        Some(format!("{described}, from client {client}, number {number}"))
    }
}

/// Joins two texts. Returns a buffer that begins with them, and their total length.
const fn join(first: &str, second: &str) -> ([u8; 256], usize) {
    let mut joined = [0; 256];
    let len = first.len() + second.len();
    assert!(len <= joined.len(), "the ID of the engine is too long");
    let (used, _) = joined.split_at_mut(len);
    let (start, end) = used.split_at_mut(first.len());
    start.copy_from_slice(first.as_bytes());
    end.copy_from_slice(second.as_bytes());
    (joined, len)
}

#[cfg(test)]
#[path = "numbered_tests.rs"]
mod tests;
