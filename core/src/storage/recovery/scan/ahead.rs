//! Verifies one segment apart from a scan. Several threads can thus share the work of a scan, and a running journal can
//! [scrub](crate::storage::scrub) its files.
//!
//! Such a check only finds the valid frames with which a file begins. A scan continues after them, and judges
//! everything else as always.

use alloc::boxed::Box;
use core::marker::PhantomData;

use super::Scan;
use super::carry::Carry;
use super::segment::{MarkTimes, SegmentWalk, ValidHead, Walked, head_len};
use crate::storage::files::Naming;
use crate::storage::index::{IndexedPrefix, StoredIndex};
use crate::{Framing, ReadRequest, SegmentFile, Seq};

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

/// The valid frames that a check has found.
#[derive(Clone, Copy)]
pub(crate) struct ValidStart {
    /// The offset after them.
    pub(crate) bytes: u64,
    /// The exclusive end of their records.
    pub(crate) end: Seq,
    pub(crate) digest: u64,
}

impl<F: Framing> Ahead<F> {
    /// Returns a check of the first bytes of a segment, which builds no index.
    pub(crate) fn of(file: SegmentFile) -> Self {
        Self {
            file,
            index_seed: None,
            has_successor: false,
            carry: Some(Carry::default()),
            walk: None,
            framing: PhantomData,
        }
    }

    /// Returns a check of the events that an index describes, for [`contradicts`](Self::contradicts).
    #[must_use]
    pub fn of_index(index: &IndexedPrefix) -> Self {
        Self::of(SegmentFile { id: index.segment(), len: index.bytes() })
    }

    /// Whether the check has read other events than the index was made from. Corrupt events contradict no index, so
    /// that they fail only the reads that need them.
    #[must_use]
    pub fn contradicts(&self, index: &IndexedPrefix) -> bool {
        let valid = self.valid_start();
        valid.end >= index.end() && valid.digest != index.digest()
    }

    pub(crate) fn valid_start(&self) -> ValidStart {
        let Some(walk) = &self.walk else { return ValidStart { bytes: 0, end: self.file.id.0, digest: 0 } };
        ValidStart { bytes: walk.position(), end: walk.expected(), digest: walk.digest().unwrap_or(0) }
    }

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
            && let Some(held) = bytes.get(..head_len::<F>().min(request.len))
            && let Some(head) = ValidHead::of::<F>(held, self.file.id, Naming::Numbered)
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
            index_seed: self.index_seed_of(file.id),
            has_successor: at + 1 < self.files.len(),
            ..Ahead::of(*file)
        })
    }

    /// Takes a check. The scan then skips its frames, so it does not return their records.
    pub fn add_ahead(&mut self, ahead: Ahead<F>) {
        if let Some(walk) = ahead.walk {
            self.checked.insert(ahead.file.id, walk);
        }
    }
}
