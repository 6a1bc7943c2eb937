//! Verifies an atomic batch as a whole, before the scan accepts any of its records.

use super::evidence::BadFrame;
use crate::base::PAYLOAD_BYTES_MAX;
use crate::storage::Layout;
use crate::storage::framing::{Frame, Front, front};
use crate::{Framing, ReadRequest, Seq};

/// The result of [`batch_end`]. Lengths and offsets count from the beginning of the batch.
pub(super) enum BatchEnd {
    /// All records are valid, and have this many bytes.
    Whole(usize),
    /// The scan must pass this many bytes, and the file contains them.
    Needs(usize),
    /// A record is invalid or missing.
    Bad(BadFrame),
}

/// Verifies the batch with which `bytes` begin. Its first record must be `first`, and the file has `left`
/// bytes from there.
pub(super) fn batch_end<F: Framing>(layout: Layout, first: Seq, bytes: &[u8], left: u64) -> BatchEnd {
    let mut at = 0;
    let mut expected = first;
    loop {
        let rest = bytes.get(at..).unwrap_or_default();
        let bad = BadFrame { offset: at as u64, len: None, cut_short: false, checksum_right: false };
        let (len, frame) = match front::<F>(layout, rest) {
            Front::Whole { len, frame } => (len, frame),
            Front::Unreadable => return BatchEnd::Bad(bad),
            Front::Incomplete { need } if (at + need) as u64 > left => {
                return BatchEnd::Bad(BadFrame { cut_short: true, ..bad });
            }
            Front::Incomplete { need } => return BatchEnd::Needs(next_read(at, need, left)),
        };

        let links = F::links(rest);
        let belongs = matches!(frame, Frame::Record(record, _) if F::seq(record) == expected)
            && expected <= Seq::LAST
            && links.previous == (at > 0)
            && at + len <= PAYLOAD_BYTES_MAX;
        if !belongs {
            let checksum_right = !matches!(frame, Frame::Corrupt);
            return BatchEnd::Bad(BadFrame { len: Some(len as u64), checksum_right, ..bad });
        }

        at += len;
        expected = expected.next();
        if !links.next {
            return BatchEnd::Whole(at);
        }
    }
}

/// Returns how many bytes to read if `verified` are valid, and the next frame needs `need` more. Each read of
/// a long batch doubles, because the scan verifies it from its beginning again.
fn next_read(verified: usize, need: usize, left: u64) -> usize {
    let exact = verified + need;
    if exact <= ReadRequest::LEN_MAX {
        return exact;
    }
    (exact + verified).min(usize::try_from(left).unwrap_or(usize::MAX))
}
