//! Lets the disk work during a bulk load. Otherwise, it would be idle until a segment is full, and the
//! writer would then wait for all of it.

use std::ops::Range;
use std::sync::Mutex;

use crate::sync::Locked;

/// A bulk load writes at least this many bytes at once.
const WRITE_BYTES_MIN: usize = 64 << 10;
/// The number of bytes that are passed to the disk at once.
const STEP_BYTES: u64 = 4 << 20;

/// The latest long and adjacent writes to a file, which nothing has passed to the disk yet.
#[derive(Debug, Default)]
pub(super) struct Backlog(Mutex<Range<u64>>);

impl Backlog {
    /// Adds a write. Returns a range if it is time to store it. The range has no synced bytes
    /// and no preallocated zeros, because these have to stay in the page cache.
    pub(super) fn add(&self, offset: u64, data: &[u8]) -> Option<Range<u64>> {
        if data.len() < WRITE_BYTES_MIN || data.starts_with(&[0; 64]) {
            return None;
        }
        let mut range = self.0.locked();
        let start = if range.end == offset { range.start } else { offset };
        *range = start..offset + data.len() as u64;
        if range.end - start < STEP_BYTES {
            return None;
        }
        Some(std::mem::take(&mut *range))
    }

    /// Call this for each sync.
    pub(super) fn clear(&self) {
        *self.0.locked() = 0..0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// Writes a mebibyte at each offset, which is also in mebibytes. Returns the ranges to store.
    fn write(backlog: &Backlog, offsets: Range<u64>, byte: u8) -> Vec<(u64, u64)> {
        let ranges = offsets.filter_map(|at| backlog.add(at * MIB, &vec![byte; 1 << 20]));
        ranges.map(|range| (range.start / MIB, range.end / MIB)).collect()
    }

    #[test]
    fn adjacent_long_writes_are_stored_in_steps() {
        let backlog = Backlog::default();
        assert_eq!(write(&backlog, 1..11, 7), [(1, 5), (5, 9)]);
        assert_eq!(write(&backlog, 20..24, 7), [(20, 24)], "a gap is not a part of a range");
    }

    #[test]
    fn synced_bytes_zeros_and_short_writes_are_left_alone() {
        let backlog = Backlog::default();
        assert_eq!(write(&backlog, 0..3, 7), []);
        backlog.clear();
        assert_eq!(write(&backlog, 3..6, 7), []);
        assert_eq!(write(&backlog, 10..20, 0), []);
        assert_eq!(write(&backlog, 6..7, 7), [(3, 7)]);
        assert!((0..2_000).all(|at| backlog.add(7 * MIB + at * 4096, &[7; 4096]).is_none()));
    }
}
