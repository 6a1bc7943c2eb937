//! A position that names its event by a digest, instead of by the history of a directory.
//!
//! Each node of a cluster has its own history, but all have the same events. So every node can check a digest, without
//! stored or shared state. A digest also detects a directory that was replaced by an older copy of its files.

use alloc::collections::BTreeMap;
use core::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use crate::{EventFraming, Framing as _, HistoryId, Position, Seq, View};

/// The highest 16 bits of each digest. They distinguish it from almost all histories.
const MARK: u64 = 0xc0de << 48;
const HASH_BITS: u64 = (1 << 48) - 1;

/// The cursor of a shorter event is quickly computed again.
const LONG_FRAME_BYTES: usize = 4096;
const KNOWN_MAX: usize = 1024;

/// The cursors of long events. Most requests name the newest event, and must not read and hash it again. A durable
/// event never changes while its journal is open.
#[derive(Debug, Default)]
pub struct KnownCursors(BTreeMap<Seq, Position>);

impl KnownCursors {
    pub(super) fn get(&self, seq: Seq) -> Option<Position> {
        self.0.get(&seq).copied()
    }

    pub(super) fn offer(&mut self, cursor: Position, frame_bytes: usize) {
        if frame_bytes >= LONG_FRAME_BYTES {
            if self.0.len() == KNOWN_MAX {
                self.0.pop_first();
            }
            self.0.insert(cursor.seq(), cursor);
        }
    }
}

/// Whether a position may have a digest.
#[must_use]
pub const fn is_cursor(position: Position) -> bool {
    position.history().0 & !HASH_BITS == MARK
}

/// Returns the cursor of an event. Programs store it, so `FORMAT.md` fixes its bytes.
pub(super) fn cursor_of(frame: &[u8]) -> Option<Position> {
    let event = EventFraming::decode(frame)?;
    let mut hasher = SipHasher13::new();
    hasher.write(&event.seq.get().to_le_bytes());
    hasher.write(&event.timestamp.as_millis().to_le_bytes());
    hasher.write(&crc32c::crc32c(event.payload).to_le_bytes());
    hasher.write(&[event.domain]);
    for text in [event.event_type, event.source, EventFraming::tags(frame).as_stored()] {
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
pub(super) const fn toggle_changes(cursor: Position, changes: u64) -> Position {
    if !is_cursor(cursor) {
        return cursor;
    }
    Position::new(cursor.seq(), Some(HistoryId(cursor.history().0 ^ changes)))
}
