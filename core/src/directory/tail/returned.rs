//! Remembers the last records that a follower has returned, so that an audit can compare them with the files.

use core::hash::Hasher as _;

use siphasher::sip::SipHasher13;

use super::walk::{WalkPlace, add_frame};
use crate::storage::Batch;
use crate::{Framing, Seq};

/// The last returned records, from `first` to the position.
#[derive(Clone, Copy, Debug)]
pub(super) struct Returned {
    pub(super) first: Seq,
    /// A place at or before `first`.
    pub(super) place: WalkPlace,
    /// Whether they were read after their proof. Otherwise, the next records join them.
    pub(super) is_proven: bool,
    /// Whether an erasure may have changed their payloads since.
    pub(super) may_be_erased: bool,
    digest: SipHasher13,
    /// The sum of the times of events. An erasure keeps it, whereas events that reuse the numbers are later.
    times: i64,
}

impl Returned {
    pub(super) fn new(first: Seq, place: WalkPlace) -> Self {
        Self { first, place, is_proven: true, may_be_erased: false, digest: SipHasher13::new(), times: 0 }
    }

    pub(super) fn add<F: Framing>(&mut self, batch: &Batch<F>, proven: Seq) {
        self.is_proven &= batch.end() <= proven;
        let mut records = batch.records();
        while let Some((frame, record)) = records.next_frame() {
            add_frame(&mut self.digest, frame);
            if let Some(event) = F::as_event(&record) {
                self.times = self.times.wrapping_add(event.timestamp.as_millis());
            }
        }
    }

    /// Whether an audit has found the same records.
    pub(super) fn is_confirmed_by(&self, audit: &Self) -> bool {
        if self.may_be_erased {
            self.times == audit.times
        } else {
            self.digest.finish() == audit.digest.finish()
        }
    }
}
