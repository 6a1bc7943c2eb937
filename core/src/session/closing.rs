//! The record of a clean close, which states that all recorded commands have all their events.
//!
//! The record describes the ends of both journals, and counts only while they still end there. So nothing has
//! to remove it: a later command, a loss or a copy outdates it, even in a release that does not know the record.

use alloc::vec::Vec;

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::Seq;
use crate::storage::HistoryId;

const MAGIC: &[u8] = b"SLSC";
const VERSION: u16 = 1;

/// The end of one journal of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JournalEnd {
    /// The current history, which changes whenever numbers can be used twice.
    pub history: HistoryId,
    /// The number after the last record.
    pub end: Seq,
    /// The payload of the last record, or nothing if none is retained. It distinguishes files that were put
    /// back by hand and have grown to the same end.
    pub last: Bytes,
}

/// Returns the record of a close at these ends. A reader does not parse the stored record, but compares it
/// with that of the current ends.
#[must_use]
pub fn close_record(input: &JournalEnd, events: &JournalEnd) -> Vec<u8> {
    let mut digest = Sha256::new();
    for JournalEnd { history, end, last } in [input, events] {
        digest.update(history.0.to_le_bytes());
        digest.update(end.get().to_le_bytes());
        digest.update((last.len() as u64).to_le_bytes());
        digest.update(last);
    }
    let digest: [u8; 32] = digest.finalize().into();
    [MAGIC, &VERSION.to_le_bytes(), &digest].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn end(history: u64, end: u64, last: &'static [u8]) -> JournalEnd {
        JournalEnd { history: HistoryId(history), end: Seq::new(end), last: Bytes::from_static(last) }
    }

    #[test]
    fn the_golden_bytes_of_a_close_stay_the_same() {
        let described = [
            &b"\x01\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x04\0\0\0\0\0\0\0sell"[..],
            &b"\x03\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0ok"[..],
        ];
        let digest: [u8; 32] = Sha256::digest(described.concat()).into();
        let expected = [&b"SLSC\x01\0"[..], &digest].concat();
        assert_eq!(close_record(&end(1, 2, b"sell"), &end(3, 5, b"ok")), expected);
    }
}
