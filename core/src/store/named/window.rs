//! The matches that a parallel holder has read, and that no checkpoint passes yet. Decides which of them may start, and
//! how many a checkpoint may pass.

use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;

use bytes::Bytes;

use super::checkpoint::Place;
use super::work::RETURNED_BYTES;
use crate::Seq;
use crate::base::Monotonic;
use crate::storage::OwnedDraft;

pub(super) struct Window {
    /// In the order of their numbers.
    pub(super) slots: VecDeque<Slot>,
    /// Each match up to this number is passed, or has a slot.
    pub(super) read_through: Seq,
}

pub(super) struct Slot {
    pub(super) seq: Seq,
    pub(super) frame: Bytes,
    /// The last number of its atomic batch.
    pub(super) batch_end: Seq,
    /// `None` if the key is unknown. The event is then handled alone, because it could have any key.
    pub(super) key: Option<u64>,
    /// The number of its failures.
    pub(super) attempts: u32,
    /// Whether its last result has come from the function that sets events aside.
    pub(super) is_set_aside: bool,
    pub(super) stage: Stage,
}

pub(super) enum Stage {
    Waiting,
    Running {
        /// Whether the event was erased after the call began.
        is_outdated: bool,
    },
    /// It has failed, and is tried again at this time.
    Pausing(Monotonic),
    Done {
        events: Arc<[OwnedDraft]>,
        bytes: usize,
    },
    /// Its call has had no result, and the run is ending.
    Abandoned,
}

impl Slot {
    /// Whether the next event of its key must wait.
    fn holds_its_key(&self) -> bool {
        !matches!(&self.stage, Stage::Done { events, .. } if events.is_empty())
    }

    fn is_ready(&self, now: Monotonic) -> bool {
        match self.stage {
            Stage::Waiting => true,
            Stage::Pausing(until) => until <= now,
            _ => false,
        }
    }

    /// Replaces the event after its erasure, and takes back any returned events, which may have a copy of its payload.
    pub(super) fn erase(&mut self, frame: Bytes) {
        self.frame = frame;
        match &mut self.stage {
            Stage::Running { is_outdated } => *is_outdated = true,
            Stage::Done { events, .. } if !events.is_empty() => self.stage = Stage::Waiting,
            _ => {}
        }
    }
}

impl Window {
    pub(super) const fn after(through: Seq) -> Self {
        Self { slots: VecDeque::new(), read_through: through }
    }

    pub(super) fn slot_mut(&mut self, index: usize) -> &mut Slot {
        self.slots.get_mut(index).expect("the index is from this window")
    }

    pub(super) fn index_of(&self, seq: Seq) -> Option<usize> {
        self.slots.binary_search_by_key(&seq, |slot| slot.seq).ok()
    }

    pub(super) fn running(&self) -> usize {
        self.slots.iter().filter(|slot| matches!(slot.stage, Stage::Running { .. })).count()
    }

    /// Returns the end of the earliest pause.
    pub(super) fn next_retry(&self) -> Option<Monotonic> {
        let pause_end = |slot: &Slot| match slot.stage {
            Stage::Pausing(until) => Some(until),
            _ => None,
        };
        self.slots.iter().filter_map(pause_end).min()
    }

    /// Returns up to `count_max` of the first `len` slots that may start now.
    pub(super) fn startable(&self, len: usize, count_max: usize, now: Monotonic) -> Vec<usize> {
        let mut found = Vec::new();
        let mut held_keys = BTreeSet::new();
        for (index, slot) in self.slots.iter().enumerate().take(len) {
            if found.len() == count_max {
                break;
            }
            if !slot.holds_its_key() {
                continue;
            }
            let is_first_of_key = match slot.key {
                Some(key) => held_keys.insert(key),
                None => held_keys.is_empty(),
            };
            if is_first_of_key && slot.is_ready(now) {
                found.push(index);
            }
            if slot.key.is_none() {
                break;
            }
        }
        found
    }

    /// Returns the number of slots that a close completes. A checkpoint can pass a started event only together with all
    /// earlier ones, and cannot pass a failed one.
    pub(super) fn len_at_close(&self) -> usize {
        let has_started = |slot: &Slot| !matches!(slot.stage, Stage::Waiting);
        let has_failed = |slot: &Slot| matches!(slot.stage, Stage::Pausing(_) | Stage::Abandoned);
        let last_started = self.slots.iter().rposition(has_started).unwrap_or(0);
        self.slots.iter().position(has_failed).unwrap_or(last_started)
    }

    /// Returns the number of slots that the next checkpoint passes, and their returned events.
    pub(super) fn completed(&self, count_max: usize) -> (usize, Vec<OwnedDraft>) {
        let mut count = 0;
        let mut returned = Vec::new();
        let mut size = 0;
        for slot in self.slots.iter().take(count_max) {
            let Stage::Done { events, bytes } = &slot.stage else { break };
            count += 1;
            returned.extend_from_slice(events);
            size += bytes;
            if size >= RETURNED_BYTES {
                break;
            }
        }
        (count, returned)
    }

    /// Returns the place after `count` slots, in a store that ends at `end`. `None` for 0.
    pub(super) fn place_after(&self, count: usize, end: Seq) -> Option<Place> {
        let last = self.slots.get(count.checked_sub(1)?)?;
        let next = self.slots.get(count).map_or(self.read_through.next(), |slot| slot.seq);
        if next <= last.batch_end {
            return Some(Place { through: last.seq, is_inside_batch: true });
        }
        Some(Place::after_batch(if next > end { end } else { last.batch_end }))
    }

    /// Drops the slots that a stored checkpoint has passed.
    pub(super) fn pass(&mut self, through: Seq) {
        let count = self.slots.partition_point(|slot| slot.seq <= through);
        self.slots.drain(..count);
        self.read_through = self.read_through.max(through);
    }
}
