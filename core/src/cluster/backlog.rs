//! The records that a node of a bus has read but not recorded, and which of them share their syncs.
//!
//! A node records one *group* at a time. The records that arrive meanwhile form the next group, so a slower disk gets
//! larger groups instead of falling behind.
//!
//! A record with a change other than an acknowledgement begins a new group, because that change cannot be applied after
//! later events. A node answers only after its own sync, so that no new event is acknowledged while only the log has it.

use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::vec;
use alloc::vec::Vec;

use bytes::Bytes;

use super::bus_record::{EventBlock, SubscriptionChange, len_in_record};
use super::changes::ReadBlock;
use super::outbox::Token;
use super::tail::BLOCK_BYTES;
use crate::Seq;
use crate::base::Monotonic;

/// The node stops reading while this number of records waits for its disk.
const RECORDS_MAX: usize = 1_024;
/// The same limit for their size.
const BYTES_MAX: usize = 16 * BLOCK_BYTES;
/// The longest time for which a node that is catching up lets a group grow, in milliseconds.
const GATHER_FOR: u64 = 100;

/// A step in recording a group. It must be durable before the next one begins.
#[derive(Debug)]
pub enum GroupStep {
    /// [Apply](ReadBlock::apply) the changes of these records in order, and record them together.
    Changes(Vec<ReadBlock>),
    /// Record the events that the journal lacks, and [compare](super::compare) the others.
    Events(EventBlock),
}

/// The unapplied records, oldest first.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    records: VecDeque<Unapplied>,
    /// The number of records in the group that is being recorded.
    recording: usize,
    bytes: usize,
}

#[derive(Debug)]
pub(super) struct Unapplied {
    pub(super) read: ReadBlock,
    /// The token of each event. Empty if another process has appended the record.
    pub(super) publishers: Vec<Token>,
    removed: BTreeSet<Box<str>>,
    bytes: usize,
    read_at: Monotonic,
}

impl Backlog {
    pub(super) fn push(&mut self, now: Monotonic, read: ReadBlock, publishers: Vec<Token>) {
        let bytes = len_in_record(read.block.events.iter().chain(&read.block.changes));
        let removed = read.block.removed();
        self.bytes += bytes;
        self.records.push_back(Unapplied { read, publishers, removed, bytes, read_at: now });
    }

    /// Returns the steps of the next group, unless one is being recorded.
    pub(super) fn begin_group(&mut self) -> Option<Vec<GroupStep>> {
        if self.recording > 0 {
            return None;
        }
        let first = self.records.front()?;
        let mut events = EventBlock { changes: Vec::new(), ..first.read.block.clone() };
        let mut bytes = first.bytes;
        let mut later = Vec::new();
        for record in self.records.iter().skip(1) {
            let block = &record.read.block;
            bytes += record.bytes;
            // Retention sees no more new events without their acknowledgements than one record can have.
            if bytes > BLOCK_BYTES || !only_acknowledges(block) {
                break;
            }
            assert_eq!(block.first, events.end(), "a group renumbers no event");
            events.events.extend_from_slice(&block.events);
            later.push(record.read.clone());
        }

        self.recording = 1 + later.len();
        // A change needs all earlier events, so those of the later records follow the shared commit.
        let mut steps = vec![GroupStep::Changes(vec![first.read.clone()]), GroupStep::Events(events)];
        if !later.is_empty() {
            steps.push(GroupStep::Changes(later));
        }
        Some(steps)
    }

    /// Removes the records of the group, which is durable now.
    pub(super) fn end_group(&mut self) -> impl Iterator<Item = Unapplied> {
        let count = core::mem::take(&mut self.recording);
        self.bytes -= self.records.iter().take(count).map(|record| record.bytes).sum::<usize>();
        self.records.drain(..count)
    }

    /// Whether the next group may wait for records that are on their way.
    pub(super) fn may_gather(&self, now: Monotonic) -> bool {
        let is_young = self.records.front().is_some_and(|oldest| now < oldest.read_at.after(GATHER_FOR));
        is_young && self.bytes < BLOCK_BYTES && self.has_room()
    }

    pub(super) fn has_room(&self) -> bool {
        self.records.len() < RECORDS_MAX && self.bytes < BYTES_MAX
    }

    pub(super) fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// Whether a record removes the subscription with this name.
    pub(super) fn removes(&self, name: &str) -> bool {
        self.records.iter().any(|record| record.removed.contains(name))
    }

    /// Iterates over the events of all records, with their numbers.
    pub(super) fn events(&self) -> impl Iterator<Item = (Seq, &Bytes)> {
        let blocks = self.records.iter().map(|record| &record.read.block);
        blocks.flat_map(|block| (block.first.get()..).map(Seq::new).zip(&block.events))
    }
}

/// Whether the changes of a record may be applied after later events, and again after a crash. A barrier is an
/// acknowledgement too.
fn only_acknowledges(block: &EventBlock) -> bool {
    let mut changes = block.changes.iter().map(|change| SubscriptionChange::decode(change));
    changes.all(|change| matches!(change, Ok(SubscriptionChange::Acknowledged { .. })))
}

#[cfg(test)]
#[path = "backlog_tests.rs"]
mod tests;
