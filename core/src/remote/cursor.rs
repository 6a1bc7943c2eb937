//! A position that names its event by a digest, instead of by the history of a directory.
//!
//! Each node of a cluster has its own history, but all have the same events. So every node can check a digest, without
//! stored or shared state. A digest also detects a directory that was replaced by an older copy of its files.

use core::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use crate::{EventFraming, Framing as _, HistoryId, Position};

/// The highest 16 bits of each digest. They distinguish it from almost all histories.
const MARK: u64 = 0xc0de << 48;
const HASH_BITS: u64 = (1 << 48) - 1;

/// Whether a position may have a digest.
pub(super) const fn is_cursor(position: Position) -> bool {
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
