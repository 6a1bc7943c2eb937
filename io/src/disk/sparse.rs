//! The bytes of a file in memory, without its long runs of zeros.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

const PAGE_BYTES: usize = 16 * 1024;
static ZEROS: [u8; PAGE_BYTES] = [0; PAGE_BYTES];

/// Bytes that take up memory only where they are not zero. Clones share all pages but the first.
///
/// Equal bytes have equal fields, so comparisons and hashes do not depend on how the bytes were written.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SparseBytes {
    len: usize,
    /// The first page. It ends with the file, so that a small file is a plain vector.
    head: Vec<u8>,
    /// The later pages that are not all zeros, by their offset. They are zero after `len`.
    pages: BTreeMap<usize, Arc<Vec<u8>>>,
}

// The simulator is optimised in debug builds, and this crate is not. So its frequent calls are inlined.
impl SparseBytes {
    /// Returns whether all bytes are zero.
    #[must_use]
    pub fn are_zeros(bytes: &[u8]) -> bool {
        bytes.chunks(PAGE_BYTES).all(|chunk| ZEROS.starts_with(chunk))
    }

    /// The number of bytes.
    #[inline]
    #[must_use]
    pub const fn size(&self) -> usize {
        self.len
    }

    /// Returns all bytes, if they are in one piece.
    #[inline]
    #[must_use]
    pub fn as_slice(&self) -> Option<&[u8]> {
        (self.len == self.head.len()).then_some(&self.head)
    }

    /// Returns a copy of a range, as far as it exists.
    #[inline]
    #[must_use]
    pub fn copy(&self, range: Range<usize>) -> Vec<u8> {
        let mut bytes = vec![0; range.end.min(self.len).saturating_sub(range.start)];
        self.read(range.start, &mut bytes);
        bytes
    }

    /// Sets the length. New bytes are zeros.
    #[inline]
    pub fn resize(&mut self, len: usize) {
        if len < self.len && !self.pages.is_empty() {
            self.erase(len..self.len);
        }
        self.head.resize(len.min(PAGE_BYTES), 0);
        self.len = len;
    }

    /// Reads at an offset, and returns the number of bytes.
    #[inline]
    pub fn read(&self, at: usize, buffer: &mut [u8]) -> usize {
        let len = buffer.len().min(self.len.saturating_sub(at));
        for PagePiece { page, within, part } in pieces(at, len) {
            let bytes: &[u8] = match page {
                0 => &self.head,
                _ => self.pages.get(&page).map_or(&ZEROS, |page| page.as_slice()),
            };
            buffer[part].copy_from_slice(&bytes[within]);
        }
        len
    }

    /// Writes at an offset, and grows if necessary.
    #[inline]
    pub fn write(&mut self, at: usize, data: &[u8]) {
        if !data.is_empty() && at + data.len() > self.len {
            self.resize(at + data.len());
        }
        for PagePiece { page, within, part } in pieces(at, data.len()) {
            match page {
                0 => self.head[within].copy_from_slice(&data[part]),
                _ => self.write_page(page, within, &data[part]),
            }
        }
    }

    /// Sets the existing bytes of a range to zero.
    pub fn erase(&mut self, range: Range<usize>) {
        let first = range.start - range.start % PAGE_BYTES;
        let stored = self.pages.range(first..range.end.max(first)).map(|(page, _)| *page);
        for page in [0].into_iter().chain(stored).collect::<Vec<_>>() {
            let start = range.start.max(page);
            let end = range.end.min(page + PAGE_BYTES).min(self.len);
            self.write(start, &ZEROS[..end.saturating_sub(start)]);
        }
    }

    fn write_page(&mut self, page: usize, within: Range<usize>, data: &[u8]) {
        let is_zero = Self::are_zeros(data);
        if is_zero && !self.pages.contains_key(&page) {
            return;
        }
        let bytes = Arc::make_mut(self.pages.entry(page).or_insert_with(|| Arc::new(ZEROS.to_vec())));
        bytes[within].copy_from_slice(data);
        if is_zero && Self::are_zeros(bytes) {
            self.pages.remove(&page);
        }
    }
}

/// The part of a read or a write that falls into one page.
struct PagePiece {
    /// The offset of the page.
    page: usize,
    /// The range within the page.
    within: Range<usize>,
    /// The range within the caller's bytes.
    part: Range<usize>,
}

/// Divides `len` bytes at `at` among pages.
#[inline]
fn pieces(at: usize, len: usize) -> impl Iterator<Item = PagePiece> {
    let mut done = 0;
    std::iter::from_fn(move || {
        let from = done;
        let within = (at + done) % PAGE_BYTES;
        let count = (len - done).min(PAGE_BYTES - within);
        if count == 0 {
            return None;
        }
        done += count;
        Some(PagePiece { page: at + from - within, within: within..within + count, part: from..done })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sparse_bytes_behave_like_a_vector() {
        let (mut sparse, mut plain, mut state) = (SparseBytes::default(), Vec::new(), 1_usize);
        let mut next = |below: usize| {
            state = (state * 1_103 + 12_345) % 1_000_003;
            state % below
        };
        for _ in 0..2_000 {
            let mut place = || (next(5) * PAGE_BYTES + next(5)).saturating_sub(2);
            let (at, len) = (place(), place() / 2);
            match next(4) {
                0 => {
                    sparse.resize(at);
                    plain.resize(at, 0);
                }
                1 => {
                    sparse.erase(at..at + len);
                    let end = plain.len();
                    plain[at.min(end)..(at + len).min(end)].fill(0);
                }
                _ => {
                    let data = vec![u8::try_from(next(3)).unwrap(); len + 1];
                    sparse.write(at, &data);
                    plain.resize(plain.len().max(at + data.len()), 0);
                    plain[at..=at + len].copy_from_slice(&data);
                }
            }
            assert!(sparse.copy(0..usize::MAX) == plain);
            let mut fresh = SparseBytes::default();
            fresh.write(0, &plain);
            assert!(fresh == sparse, "equal bytes must have equal fields");
        }
    }

    #[test]
    fn zeros_take_no_pages() {
        let mut bytes = SparseBytes::default();
        bytes.write(5, &vec![0; 4 << 20]);
        bytes.write(1 << 20, b"x");
        assert_eq!((bytes.size(), bytes.pages.len()), ((4 << 20) + 5, 1));
    }
}
