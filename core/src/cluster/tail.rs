//! The end of the log as one node knows it, and the records that the node appends there.
//!
//! Only a prompt confirmation of an append replaces a read of its records. After a failure of the log, the nodes wait
//! briefly for reports of lost records, and then reuse their numbers. A node that acted on a later confirmation would
//! acknowledge the same numbers. This repair is a best effort, because the log must not lose records at all. If a node
//! receives or writes a lost record only after that wait, it is refused like a node that was down.

use alloc::boxed::Box;
use alloc::vec::Vec;

use bytes::Bytes;

use super::log::{AppendFailure, RecordId};
use super::position::LogEnd;
use super::record::{LogRecord, Status, checksum};
use crate::Seq;
use crate::base::Monotonic;
use crate::base::sbe::SbeError;

/// The length at which a record takes no more commands or events, in bytes. Only a single long one exceeds it.
/// A log such as JetStream accepts records of 1 MiB by default.
pub(super) const BLOCK_BYTES: usize = 900 << 10;
/// The number of records that a node appends at once.
pub(super) const RECORDS_MAX: usize = 4;
/// The time between two messages to the other nodes, in milliseconds.
pub(super) const STATUS_EVERY: u64 = 200;
/// If the log or another node reports another end, the time until this node checks that the log still has its
/// last record, in milliseconds.
pub(super) const CHECK_AFTER: u64 = 1_000;

/// The time after a failed append before the next attempt, in milliseconds.
const RETRY_AFTER: u64 = 100;
/// The time after which a record is appended again if the log confirmed it, but the node has not read it, in
/// milliseconds. Also the time between two checks that the log still has the last record.
const REPEAT_AFTER: u64 = 1_000;
/// For this time after an append was sent, its confirmation counts as a read of its records, in milliseconds. If the
/// log loses them, this leaves time to record them, and to report that while the other nodes still listen.
const CONFIRM_WITHIN: u64 = 300;

/// The reason why a node cannot continue.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaError {
    /// A record of the log is invalid.
    #[error(
        "record {position} of the log is invalid: {error}; use the newest version of the program on all nodes"
    )]
    Invalid {
        /// The number of the record.
        position: Seq,
        /// The reason.
        error: SbeError,
    },
    /// Records are missing in the log.
    #[error(
        "the log continues with record {found} instead of {needed}; copy the directory of another node (`strandline backup`)"
    )]
    Missing {
        /// The record that the node needs next.
        needed: Seq,
        /// The first record that the log still has.
        found: Seq,
    },
    /// A record follows the last one, but has the wrong epoch, the wrong number or the wrong type.
    #[error(
        "record {0} of the log does not continue it; another program has written to the log, so stop that program and delete the stream"
    )]
    WrongOrder(Seq),
    /// The log has lost records that this node has read. To continue, find the position in the log again.
    /// Then create a new [`Replica`](super::Replica), or call
    /// [`BusReplica::restart`](super::BusReplica::restart).
    #[error("the log has lost record {0}, which this node has read")]
    Lost(Seq),
    /// Another node with the same name has started later.
    #[error("another node with the name `{0}` has started since; give each node its own name")]
    SameName(Box<str>),
    /// A takeover has closed the log with this record. The node may continue only if it can join again.
    #[error("a takeover has closed the log with record {0}")]
    Closed(Seq),
    /// The log was created again, perhaps from a backup. The node may continue only if it can join again.
    #[error("the log was created again")]
    Replaced,
}

impl ReplicaError {
    /// Whether the node may continue after it has found its position in the log again.
    #[must_use]
    pub const fn needs_search(&self) -> bool {
        matches!(self, Self::Lost(_) | Self::Closed(_) | Self::Replaced)
    }
}

impl Status {
    /// Returns whether another node sent the message. `node` and `instance` are those of the receiver.
    pub(super) fn is_from_other(&self, node: &str, instance: u64) -> Result<bool, ReplicaError> {
        if *self.node != *node {
            return Ok(true);
        }
        if self.instance > instance {
            return Err(ReplicaError::SameName(node.into()));
        }
        // A message of an earlier process of this node can be late.
        Ok(false)
    }
}

/// The end of the log, and the records that this node appends after it. The node appends the same records
/// until the log has them, or has another one in their place.
#[derive(Debug)]
pub(super) struct LogTail {
    pub(super) end: LogEnd,
    outgoing: Option<Outgoing>,
    /// When to check that the log still has the last record that this node has read. If it lost that record,
    /// it may have another one at the same position.
    check_due: Option<Monotonic>,
    /// The last record, as the log has reported it.
    reported: Seq,
}

#[derive(Debug)]
struct Outgoing {
    /// The last record before them.
    after: RecordId,
    records: Vec<Bytes>,
    /// How many of them this node has read in the log since.
    read: usize,
    /// When to append them. `None` while an append is outstanding.
    due: Option<Monotonic>,
    /// When the first attempt was sent.
    first_sent: Option<Monotonic>,
    /// Whether an append has ended, so that the log may have the records.
    was_tried: bool,
}

impl Outgoing {
    /// Whether these are the records of an append after the record `after`.
    fn matches(&self, after: RecordId, records: &[Bytes]) -> bool {
        after == self.after
            && records.len() == self.records.len()
            && self.records.iter().zip(records).all(|(one, other)| are_equal(one, other))
    }

    /// Whether the node has read all records.
    fn is_read(&self) -> bool {
        self.read == self.records.len()
    }
}

/// Returns whether two records are equal. Compares their bytes only if they are at different addresses.
fn are_equal(one: &Bytes, other: &Bytes) -> bool {
    let is_same_memory = one.as_ptr() == other.as_ptr() && one.len() == other.len();
    is_same_memory || one == other
}

/// A record that follows the end of the log.
pub(super) struct Next<'a> {
    pub(super) record: LogRecord<'a>,
    /// Whether it is the next record that this node appends. `None` if the node appends none.
    pub(super) is_own: Option<bool>,
}

impl LogTail {
    pub(super) const fn new(end: LogEnd) -> Self {
        Self { end, outgoing: None, check_due: None, reported: Seq::ZERO }
    }

    /// Whether this node has records to append.
    pub(super) const fn appends(&self) -> bool {
        self.outgoing.is_some()
    }

    /// Whether the log may have the records, because an append of them has ended.
    pub(super) fn may_be_appended(&self) -> bool {
        self.outgoing.as_ref().is_some_and(|outgoing| outgoing.was_tried)
    }

    /// Appends records after the last one. There must be no others to append.
    pub(super) fn append(&mut self, now: Monotonic, records: Vec<Bytes>) {
        debug_assert!(!self.appends(), "a node waits for the outcome of an append before the next one");
        self.outgoing = Some(Outgoing {
            after: self.end.id(),
            records,
            read: 0,
            due: Some(now),
            first_sent: None,
            was_tried: false,
        });
    }

    /// Checks at `due`, or earlier, that the log still has the last record.
    pub(super) fn check_soon(&mut self, due: Monotonic) {
        self.check_due = Some(self.check_due.map_or(due, |known| known.min(due)));
    }

    pub(super) fn handle_last(&mut self, now: Monotonic, last: Seq) {
        self.reported = last;
        if last != self.end.position {
            self.check_soon(now.after(CHECK_AFTER));
        }
    }

    /// Whether the log has reported records that this node has not read.
    pub(super) fn is_outrun(&self) -> bool {
        self.reported > self.end.position
    }

    pub(super) fn handle_reread(
        &mut self,
        position: Seq,
        record: Option<&Bytes>,
    ) -> Result<(), ReplicaError> {
        if position != self.end.position {
            return Ok(()); // The node has read on since.
        }
        if record.is_none_or(|record| checksum(record) != self.end.checksum) {
            return Err(ReplicaError::Lost(position));
        }
        self.check_due = None;
        Ok(())
    }

    /// Takes the outcome of an append. Returns whether it belongs to records that this node still appends.
    pub(super) fn handle_appended(
        &mut self,
        now: Monotonic,
        after: RecordId,
        records: &[Bytes],
        outcome: &Result<(), AppendFailure>,
    ) -> bool {
        let Some(outgoing) = &mut self.outgoing else { return false };
        if !outgoing.matches(after, records) {
            return false;
        }

        // The log may have the records already, get them later, or lose them before this node reads them. So
        // append the same records again, unless the log turns out to have another one in their place.
        let wait = if outcome.is_ok() { REPEAT_AFTER } else { RETRY_AFTER };
        outgoing.due = Some(now.after(wait));
        outgoing.was_tried = true;
        if matches!(outcome, Err(AppendFailure::NotNext)) {
            // Usually, this node has not read the newest records yet.
            self.check_soon(now.after(RETRY_AFTER));
        }
        true
    }

    /// Whether a confirmation of the current append can replace a read of its records. Before a late one, the log
    /// may have lost them, and the other nodes may have reused their numbers.
    pub(super) fn trusts_confirmation(&self, now: Monotonic) -> bool {
        let first_sent = self.outgoing.as_ref().and_then(|outgoing| outgoing.first_sent);
        first_sent.is_some_and(|sent| now <= sent.after(CONFIRM_WITHIN))
    }

    /// Takes the next record of the log. Returns `None` if the node has read it already.
    pub(super) fn handle_record<'a>(
        &mut self,
        position: Seq,
        record: &'a Bytes,
    ) -> Result<Option<Next<'a>>, ReplicaError> {
        let needed = self.end.position.next();
        if position < needed {
            return Ok(None);
        }
        if position > needed {
            return Err(ReplicaError::Missing { needed, found: position });
        }
        let decoded = LogRecord::decode(record).map_err(|error| ReplicaError::Invalid { position, error })?;
        if !decoded.follows(self.end.checksum) {
            return Err(ReplicaError::Lost(self.end.position));
        }

        self.end.position = position;
        self.end.checksum = checksum(record);
        // This record follows the last one, so the log still had it.
        self.check_due = None;
        let is_own = self.advance_outgoing(record);
        Ok(Some(Next { record: decoded, is_own }))
    }

    /// Returns whether `record` is the next one that this node appends, or `None` if it appends none. The append
    /// ends once the log has all its records, or another one in their place.
    fn advance_outgoing(&mut self, record: &Bytes) -> Option<bool> {
        let outgoing = self.outgoing.as_mut()?;
        let is_own = outgoing.records.get(outgoing.read).is_some_and(|next| are_equal(next, record));
        if is_own {
            outgoing.read += 1;
        }
        if !is_own || outgoing.is_read() {
            self.outgoing = None;
        }
        Some(is_own)
    }

    /// Returns the last record if it is time to check that the log still has it.
    pub(super) fn poll_check(&mut self, now: Monotonic) -> Option<Seq> {
        if now < self.check_due? {
            return None;
        }
        self.check_due = Some(now.after(REPEAT_AFTER));
        Some(self.end.position)
    }

    /// Returns the records to append now, with the one before them.
    pub(super) fn poll_append(&mut self, now: Monotonic) -> Option<(RecordId, Vec<Bytes>)> {
        let outgoing = self.outgoing.as_mut()?;
        if now < outgoing.due? {
            return None;
        }

        outgoing.due = None;
        outgoing.first_sent.get_or_insert(now);
        // If the log has lost only the last records, the others are not appended again.
        outgoing.records.drain(..outgoing.read);
        outgoing.read = 0;
        outgoing.after = self.end.id();
        Some((outgoing.after, outgoing.records.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_records_that_the_log_has_lost_are_appended_again() {
        let now = Monotonic::from_millis(0);
        let mut tail = LogTail::new(LogEnd::default());
        let mut records = Vec::<Bytes>::new();
        for number in 0..3_usize {
            let previous = number.checked_sub(1).map_or(0, |before| checksum(&records[before]));
            let lead =
                LogRecord::Lead { previous, epoch: 1, next_command: Seq::ZERO, instance: 1, node: "a" };
            records.push(lead.encode());
        }
        tail.append(now, records.clone());
        let (after, appended) = tail.poll_append(now).unwrap();
        assert_eq!((after, &appended), (RecordId::default(), &records));
        tail.handle_appended(now, after, &appended, &Err(AppendFailure::NotNext));

        let next = tail.handle_record(Seq::new(1), &records[0]).unwrap().unwrap();
        assert_eq!(next.is_own, Some(true));
        assert_eq!(tail.poll_append(now), None);
        // The node must read the log, even during the next attempt.
        let (after, appended) = tail.poll_append(now.after(RETRY_AFTER)).unwrap();
        assert_eq!((after, &appended[..]), (tail.end.id(), &records[1..]));
        assert_eq!((after.number, tail.may_be_appended()), (Seq::new(1), true));
    }
}
