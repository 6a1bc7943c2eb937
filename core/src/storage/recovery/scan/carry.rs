//! Collects a frame or an atomic batch that spans several reads, so that its bytes are read only once.

use alloc::borrow::Cow;
use alloc::vec::Vec;

use crate::ReadRequest;

/// Reading this many bytes again costs less than copying the whole next read behind them.
const REREAD_MAX: usize = 4096;

/// The bytes that were read, but could not be verified yet.
#[derive(Debug, Default)]
pub(super) struct Carry {
    /// The offset of `bytes` in the file.
    pub(super) offset: u64,
    /// The length at which the walk can continue. The walk has checked it against the file and the limit for
    /// payloads.
    need: usize,
    bytes: Vec<u8>,
}

impl Carry {
    /// Starts to collect `need` bytes from `offset`. Takes the first ones from `held`, which begins at `base`.
    pub(super) fn new(offset: u64, need: usize, held: &[u8], base: u64) -> Self {
        let verified = usize::try_from(offset - base).unwrap_or(usize::MAX);
        let rest = held.get(verified..).unwrap_or_default();
        let bytes = if rest.len() > REREAD_MAX { rest.to_vec() } else { Vec::new() };
        Self { offset, need, bytes }
    }

    /// The offset of the next read.
    pub(super) const fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    /// Takes the next read. Returns all bytes from `offset` once they are enough.
    pub(super) fn add<'a>(&mut self, piece: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        if self.bytes.is_empty() && piece.len() >= self.need {
            return Some(Cow::Borrowed(piece));
        }
        // A vector that grows by itself would take up to twice the memory.
        let missing = self.need.saturating_sub(self.bytes.len());
        self.bytes.reserve_exact(missing.next_multiple_of(ReadRequest::LEN_MAX));
        self.bytes.extend_from_slice(piece);
        if self.bytes.len() < self.need {
            return None;
        }
        Some(Cow::Owned(core::mem::take(&mut self.bytes)))
    }
}
