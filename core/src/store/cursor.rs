//! The digests of events. A *cursor* has one instead of a history, and a position of version 2 has both.
//!
//! Each node of a cluster has its own history, but all have the same events. So every node can check a digest, without
//! stored or shared state. A digest also detects a directory that was replaced by an older copy of its files.

use alloc::collections::BTreeMap;
use core::hash::Hasher as _;

use bytes::Bytes;
use siphasher::sip::SipHasher13;

use super::{Source, Stop};
use crate::storage::{Filter, HistoryId, LOST_TYPE, Position, SelectionCursor, SelectionEnd};
use crate::{Cursor, CursorStep, EventFraming, Framing as _, ReadError, ReadUpTo, Seq, View};

/// The highest 16 bits of each digest. They distinguish it from almost all histories.
const MARK: u64 = 0xc0de << 48;
const HASH_BITS: u64 = (1 << 48) - 1;

/// The cursor of a shorter event is quickly computed again.
const LONG_FRAME_BYTES: usize = 4096;
const KNOWN_MAX: usize = 1024;

/// The cursors of the newest event and of long ones. Most requests name the newest event, and must not read and hash it
/// again. A durable event never changes while its journal is open.
#[derive(Debug, Default)]
pub struct KnownCursors {
    newest: Option<Position>,
    long: BTreeMap<Seq, Position>,
}

impl KnownCursors {
    pub(super) fn get(&self, seq: Seq) -> Option<Position> {
        self.newest.filter(|newest| newest.seq() == seq).or_else(|| self.long.get(&seq).copied())
    }

    pub(super) fn offer(&mut self, cursor: Position, frame_bytes: usize) {
        if self.newest.is_none_or(|newest| newest.seq() < cursor.seq()) {
            self.newest = Some(cursor);
        }
        if frame_bytes >= LONG_FRAME_BYTES {
            if self.long.len() == KNOWN_MAX {
                self.long.pop_first();
            }
            self.long.insert(cursor.seq(), cursor);
        }
    }
}

/// Whether a position may have a digest instead of a history.
#[must_use]
pub fn is_cursor(position: Position) -> bool {
    position.digest().is_none() && position.history().0 & !HASH_BITS == MARK
}

/// Returns the number, the history and the digest of a position. A missing digest is 0.
#[must_use]
pub fn position_to_words(position: Position) -> [u64; 3] {
    [position.seq().get(), position.history().0, position.digest().map_or(0, |digest| digest.0)]
}

/// Reverses [`position_to_words`]. Returns `None` if no event can have the number.
#[must_use]
pub fn position_from_words([seq, history, digest]: [u64; 3]) -> Option<Position> {
    let position = Position::new(Seq::new(seq), Some(HistoryId(history)));
    (position.seq() <= Seq::LAST).then(|| position.with_digest(Some(HistoryId(digest))))
}

/// Returns the position of an event in the history of another position. It has no digest.
#[must_use]
pub const fn position_beside(other: Position, seq: Seq) -> Position {
    Position::new(seq, Some(other.history()))
}

impl Position {
    /// Adds the digest of the event at this position.
    #[must_use]
    pub fn with_event(self, frame: &[u8]) -> Self {
        if self.seq() == Seq::ZERO || is_placeholder(frame) {
            return self;
        }
        self.with_digest(cursor_of(frame).map(Self::history))
    }

    /// Whether the event with the number of this position is not the one that was read. A lost event cannot show that.
    /// Neither can an erased one, because keeping its digest would help to guess the payload.
    #[must_use]
    pub fn contradicts(self, frame: &[u8]) -> bool {
        let Some(digest) = self.digest() else { return false };
        let is_whole =
            !is_placeholder(frame) && !EventFraming::decode(frame).is_some_and(|event| event.is_erased());
        is_whole && cursor_of(frame).is_some_and(|cursor| cursor.history() != digest)
    }
}

fn is_placeholder(frame: &[u8]) -> bool {
    EventFraming::decode(frame).is_some_and(|event| event.event_type == LOST_TYPE)
}

/// Implements [`Source::add_digest`]. `frame` is the event at the position, if the caller has that.
pub(super) fn add_digest(
    source: &mut (impl Source + ?Sized),
    position: Position,
    frame: Option<&Bytes>,
) -> Result<Position, Stop> {
    let seq = position.seq();
    if seq == Seq::ZERO || source.history().current() != Some(position.history()) {
        return Ok(position);
    }
    if let Some(known) = source.with_cursors(|cursors| cursors.get(seq)) {
        return Ok(position.with_digest(Some(known.history())));
    }

    let found = match frame {
        Some(frame) => Ok(Some(frame.clone())),
        None => surviving_frame(source, seq),
    };
    let frame = match found {
        Ok(Some(frame)) => frame,
        Ok(None) | Err(Stop::Refused(_)) => return Ok(position),
        Err(Stop::NeedsDisk) => return Err(Stop::NeedsDisk),
    };
    let position = position.with_event(&frame);
    if let Some(digest) = position.digest() {
        source.with_cursors(|cursors| cursors.offer(Position::new(seq, Some(digest)), frame.len()));
    }
    Ok(position)
}

/// Implements [`Source::check_digest`].
pub(super) fn check_digest(
    source: &mut (impl Source + ?Sized),
    position: Position,
    last: Seq,
) -> Result<Position, Stop> {
    let Some(digest) = position.digest() else { return Ok(position) };
    let plain = position.with_digest(None);
    let seq = match source.history().resume(plain, last) {
        Err(ReadError::OtherHistory { .. }) => return Err(ReadError::OtherHistory { position }.into()),
        resumed => resumed?,
    };

    let known = source.with_cursors(|cursors| cursors.get(seq));
    let is_known = known.is_some_and(|known| known.history() == digest);
    if !is_known && surviving_frame(source, seq)?.is_some_and(|frame| position.contradicts(&frame)) {
        return Err(ReadError::OtherHistory { position }.into());
    }
    Ok(plain)
}

/// Returns the frame of a durable event, or `None` if it is trimmed, lost or corrupt. A reader that has already
/// processed the event does not need it.
fn surviving_frame(source: &mut (impl Source + ?Sized), seq: Seq) -> Result<Option<Bytes>, Stop> {
    let (is_retained, is_indexed, in_memory) = source.with_view(|view| {
        let is_retained = (view.first()..view.durable_end()).contains(&seq);
        (is_retained, view.is_indexed(), view.frame_in_memory(seq))
    });
    let read = match in_memory {
        _ if !is_retained => Ok(None),
        Some(frame) => Ok(Some(frame)),
        None if is_indexed => select_frame(source, seq),
        None => scan_frame(source, seq),
    };
    match read {
        Err(Stop::Refused(
            ReadError::Trimmed { .. } | ReadError::Lost { .. } | ReadError::Corrupt { .. },
        )) => Ok(None),
        read => read,
    }
}

fn select_frame(source: &mut (impl Source + ?Sized), seq: Seq) -> Result<Option<Bytes>, Stop> {
    let events = seq..seq.next();
    let mut selection = source.with_view(|view| SelectionCursor::written(Filter::all().into(), events, view));
    source.next_frame(&mut selection, SelectionEnd::Oldest)
}

/// Reads an event without an index, because building one would read the whole journal.
fn scan_frame(source: &mut (impl Source + ?Sized), seq: Seq) -> Result<Option<Bytes>, Stop> {
    let mut cursor = Cursor::<EventFraming>::new(seq, ReadUpTo::Durable);
    loop {
        match source.with_view(|view| cursor.poll_before(view, seq.next())) {
            CursorStep::Records(mut batch) => return Ok(batch.pop_frame()),
            CursorStep::Read(request) => {
                let read = cursor.handle_read(source.read(request).ok_or(Stop::NeedsDisk)?);
                source.with_view(|view| cursor.unless_trimmed(read, view))?;
            }
            CursorStep::Trimmed { .. } | CursorStep::CaughtUp | CursorStep::PastEnd { .. } => {
                return Ok(None);
            }
        }
    }
}

/// Returns the cursor of an event. Programs store it, so `FORMAT.md` fixes its bytes.
pub(super) fn cursor_of(frame: &[u8]) -> Option<Position> {
    let event = EventFraming::decode(frame)?;
    let mut hasher = SipHasher13::new();
    hasher.write(&event.seq.get().to_le_bytes());
    hasher.write(&event.timestamp.as_millis().to_le_bytes());
    hasher.write(&crc32c::crc32c(event.payload).to_le_bytes());
    hasher.write(&[event.domain]);
    for text in [event.event_type, event.source, event.tags.verbatim().as_stored()] {
        hasher.write(text.as_bytes());
        hasher.write(&[0]);
    }
    let digest = HistoryId(MARK | (hasher.finish() & HASH_BITS));
    Some(Position::new(event.seq, Some(digest)))
}

/// Returns the cursor of an event that is trimmed. A journal accepts any digest for its newest trimmed event.
pub(super) const fn blank_cursor(seq: Seq) -> Position {
    Position::new(seq, Some(HistoryId(MARK)))
}

/// Returns a hash of all that has changed stored events: the losses, and the newest erasure. It is 0 if nothing has.
pub(super) fn hash_of_changes(view: &View<EventFraming>) -> u64 {
    let lost = view.all_lost();
    if lost.is_empty() && view.erasure_id().is_none() {
        return 0;
    }
    let mut hasher = SipHasher13::new();
    for range in lost {
        hasher.write(&range.start.get().to_le_bytes());
        hasher.write(&range.end.get().to_le_bytes());
    }
    if let Some(id) = view.erasure_id() {
        hasher.write(&id.to_le_bytes());
    }
    hasher.finish() & HASH_BITS
}

/// Ties a cursor to the [changes](hash_of_changes) of a journal, or unties it again.
pub(super) fn toggle_changes(cursor: Position, changes: u64) -> Position {
    if !is_cursor(cursor) {
        return cursor;
    }
    Position::new(cursor.seq(), Some(HistoryId(cursor.history().0 ^ changes)))
}
