//! The deterministic engine of a session, and the events that it emits.

use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;
use core::ops::Range;

use crate::Seq;

/// A deterministic state machine. The same setup and the same commands must produce the same events, byte for
/// byte.
///
/// An engine uses no clock, random numbers, threads or files. All its input comes from commands, including
/// the time. It must not iterate over maps in random order or print floats. A replay check finds violations:
/// it runs the recorded commands on a new engine and compares the events.
///
/// ```
/// use strandline_core::{Engine, Events, Seq};
///
/// /// Adds the lengths of its commands.
/// struct Counter {
///     total: u64,
/// }
///
/// impl Engine for Counter {
///     const ID: &'static str = "adder/1";
///     type Error = std::num::ParseIntError;
///
///     fn start(setup: &[u8]) -> Result<Self, Self::Error> {
///         Ok(Self { total: String::from_utf8_lossy(setup).parse()? })
///     }
///
///     fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
///         self.total += command.len() as u64;
///         events.push(&self.total.to_le_bytes());
///     }
/// }
///
/// let mut counter = Counter::start(b"40").unwrap();
/// let mut events = Events::default();
/// counter.apply(Seq::new(1), b"ab", &mut events);
/// assert_eq!(events.iter().collect::<Vec<_>>(), [42u64.to_le_bytes()]);
/// ```
pub trait Engine: Sized {
    /// The name of the engine, at most 255 bytes. Each session records it, and only an engine with the same
    /// ID can open the session. Keep the ID while the recorded commands still cause the recorded events, also
    /// when you add rules. Otherwise change it, and hand existing sessions over to the new ID with
    /// `strandline::session::hand_over`.
    const ID: &'static str;

    /// The number of the format in which [`save`](Self::save) emits the state. Each snapshot records it. Raise
    /// it if this version saves an unchanged state in other pieces than the previous one. Default 0.
    const STATE_FORMAT: u32 = 0;

    /// The lower formats that [`restore`](Self::restore) converts without losing anything that matters. With any
    /// other snapshot, a trimmed session opens only if the engine saves the restored pieces again. Default none.
    const OLDER_STATE_FORMATS: &'static [u32] = &[];

    /// The reason why the engine refuses a setup.
    type Error: core::error::Error + Send + Sync + 'static;

    /// Creates an engine from a setup, which is the first record of a session. The setup contains the whole
    /// configuration, so that a later change of the configuration does not affect a replay.
    ///
    /// # Errors
    /// Returns an error if the setup is invalid.
    fn start(setup: &[u8]) -> Result<Self, Self::Error>;

    /// Applies a command and emits any number of events. `seq` is the number of the command in the journal
    /// `input`, starting with 1. To reject an invalid command, emit an event that reports it.
    fn apply(&mut self, seq: Seq, command: &[u8], events: &mut Events);

    /// Saves the whole state in pieces of at most 15 MiB. Equal states must emit equal pieces, in the same
    /// order. A call that emits nothing makes no snapshot, and the session tries again after the next
    /// interval. The default never emits anything, so every start applies all commands again.
    ///
    /// Begin with `let Self { a, b } = self;`. If you add a field later and forget it here, the compiler then
    /// reports an error.
    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        let _ = emit;
    }

    /// Restores one piece of a saved state. A new engine gets all pieces in order. An earlier version of the
    /// program may have saved them.
    ///
    /// # Errors
    /// Returns an error if the piece is invalid.
    ///
    /// # Panics
    /// The default implementation panics at a piece that is not empty, because a session must not continue
    /// with an incomplete state.
    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        assert!(piece.is_empty(), "this version of the engine does not implement `Engine::restore`");
        Ok(())
    }

    /// Describes a command, an event or a piece of the state for people. The bytes may be corrupt. If this
    /// returns `None`, messages show plain text as it is, and other bytes as hexadecimal digits.
    #[must_use]
    fn describe(part: Part, bytes: &[u8]) -> Option<String> {
        let _ = (part, bytes);
        None
    }
}

/// The kind of bytes that an engine [describes](Engine::describe).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// A command.
    Command,
    /// An event.
    Event,
    /// A piece of the engine's state.
    Piece,
}

/// The events of one command, in order. The buffer is reused for all commands, so that events need no
/// allocations.
#[derive(Clone, Default)]
pub struct Events {
    bytes: Vec<u8>,
    /// The end of each event in `bytes`.
    ends: Vec<usize>,
}

impl fmt::Debug for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter()).finish()
    }
}

impl Events {
    /// Emits an event.
    ///
    /// # Panics
    /// Panics if the event is longer than [`PAYLOAD_BYTES_MAX`](Self::PAYLOAD_BYTES_MAX).
    pub fn push(&mut self, event: &[u8]) {
        self.push_with(|bytes| bytes.extend_from_slice(event));
    }

    /// Emits an event that `encode` appends to `bytes`. The existing bytes belong to earlier events.
    ///
    /// # Panics
    /// Panics if the event is longer than [`PAYLOAD_BYTES_MAX`](Self::PAYLOAD_BYTES_MAX), or if `encode`
    /// removes earlier bytes.
    pub fn push_with(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        encode(&mut self.bytes);
        let len = self.bytes.len().checked_sub(start);
        assert!(
            len.is_some_and(|len| len <= Self::PAYLOAD_BYTES_MAX),
            "an event has more than 16 MiB, or `encode` removed bytes of earlier events; length: {len:?}"
        );
        self.ends.push(self.bytes.len());
    }

    /// The maximum length of an event in bytes: 16 MiB, the limit of a journal.
    pub const PAYLOAD_BYTES_MAX: usize = crate::base::PAYLOAD_BYTES_MAX;

    /// The number of events.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are no events.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Returns an event by its position among the events of the command.
    #[must_use]
    pub fn get(&self, index: usize) -> Option<&[u8]> {
        let start = match index.checked_sub(1) {
            Some(before) => *self.ends.get(before)?,
            None => 0,
        };
        self.bytes.get(start..*self.ends.get(index)?)
    }

    /// Iterates over the events in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        (0..self.len()).map(|index| self.get(index).unwrap_or_default())
    }

    /// Returns a copy of some events. Positions without an event are ignored.
    #[must_use]
    pub fn copy(&self, positions: Range<usize>) -> Self {
        let end = positions.end.min(self.len());
        let start = positions.start.min(end);
        let offset = start.checked_sub(1).and_then(|before| self.ends.get(before)).map_or(0, |end| *end);
        let old_ends = self.ends.get(start..end).unwrap_or_default();
        let ends: Vec<_> = old_ends.iter().map(|end| end - offset).collect();
        let len = ends.last().map_or(0, |end| *end);
        let bytes = self.bytes.get(offset..offset + len).unwrap_or_default();
        Self { bytes: bytes.to_vec(), ends }
    }

    /// Removes all events and keeps the buffer.
    pub fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}
