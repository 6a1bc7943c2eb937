//! Verifies segments before the scan reaches them, so that several threads can share the work.
//!
//! Such a check only finds the valid frames with which a file begins. The scan continues after them, and judges
//! everything else as always.

use alloc::boxed::Box;
use core::marker::PhantomData;

use super::Scan;
use super::carry::Carry;
use super::segment::{MarkTimes, SegmentHead, SegmentWalk, Walked, head_len, read_head};
use crate::storage::files::Naming;
use crate::storage::index::StoredIndex;
use crate::{Framing, ReadRequest, SegmentFile};

/// The check of one segment. It needs no access to its scan.
#[derive(Debug)]
pub struct Ahead<F: Framing> {
    file: SegmentFile,
    index_seed: Option<u64>,
    has_successor: bool,
    /// The bytes that the next read continues. `None` at the end of the valid frames.
    carry: Option<Carry>,
    walk: Option<Box<SegmentWalk>>,
    framing: PhantomData<fn() -> F>,
}

impl<F: Framing> Ahead<F> {
    /// The length of the file in bytes.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.file.len
    }

    /// Returns the bytes to pass to [`handle_read`](Self::handle_read). `None` if the check is finished.
    #[must_use]
    pub fn next_read(&self) -> Option<ReadRequest> {
        let offset = self.carry.as_ref()?.end();
        let left = usize::try_from(self.file.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        Some(ReadRequest { segment: self.file.id, offset, len: left.min(ReadRequest::LEN_MAX) })
    }

    /// Takes the result of [`next_read`](Self::next_read). Fewer bytes than requested end the check.
    pub fn handle_read(&mut self, bytes: &[u8]) {
        let Some(request) = self.next_read() else { return };
        let Some(mut carry) = self.carry.take() else { return };
        let Some(piece) = bytes.get(..request.len) else { return };
        let Some(bytes) = carry.add(piece) else {
            self.carry = Some(carry);
            return;
        };

        if self.walk.is_none()
            && let Some(held) = bytes.get(..head_len::<F>())
            && let Ok(SegmentHead::Valid(head)) = read_head::<F>(held, self.file.id, Naming::Numbered, None)
        {
            let walk = SegmentWalk::new(self.file, head, self.index_seed, MarkTimes::default());
            self.walk = Some(Box::new(walk));
        }

        let Some(walk) = &mut self.walk else { return };
        match walk.walk::<F>(&bytes, carry.offset) {
            Walked::Needs { offset, need } => {
                self.carry = Some(Carry::new(offset, need, &bytes, carry.offset));
            }
            _ if self.has_successor => walk.pack(),
            _ => {}
        }
    }

    /// Returns the index of a sealed segment whose frames are all valid.
    #[must_use]
    pub fn index(&self) -> Option<StoredIndex> {
        let walk =
            self.walk.as_ref().filter(|walk| self.has_successor && walk.position() == self.file.len)?;
        walk.index()
    }

    /// Frees that index, because the caller will [add its file](crate::View::add_verified_file).
    pub fn leave_unindexed(&mut self) {
        if let Some(walk) = &mut self.walk {
            walk.events = None;
        }
    }
}

impl<F: Framing> Scan<F> {
    /// Returns checks for the segments that the scan would read completely. Call this before the first read.
    pub fn ahead(&self) -> impl Iterator<Item = Ahead<F>> {
        let is_plain = self.naming == Naming::Numbered && self.start.is_none();
        let files = self.files.iter().enumerate().filter(move |(at, _)| is_plain && !self.is_skipped(*at));
        files.map(|(at, file)| Ahead {
            file: *file,
            index_seed: self.index_seed_of(file.id),
            has_successor: at + 1 < self.files.len(),
            carry: Some(Carry::default()),
            walk: None,
            framing: PhantomData,
        })
    }

    /// Takes a check. The scan then skips its frames, so it does not return their records.
    pub fn add_ahead(&mut self, ahead: Ahead<F>) {
        if let Some(walk) = ahead.walk {
            self.checked.insert(ahead.file.id, walk);
        }
    }
}
