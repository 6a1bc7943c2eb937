//! The records that the simulated application submits. They are distinguishable, and some contain bytes that
//! could confuse a journal.

use strandline_core::storage::{Event, EventDraft, OpaqueRecord};
use strandline_core::{EventFraming, Framing, RecordFraming, Timestamp};

/// One record or event as it was submitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Submitted {
    /// The number of the submission in the run. Unlike a sequence number, it is never reused.
    pub id: u64,
    /// The time of the submission.
    pub at: Timestamp,
    /// The event domain. Unused by opaque records.
    pub domain: u8,
    /// The event type. Unused by opaque records.
    pub event_type: String,
    /// The event source. Unused by opaque records.
    pub source: String,
    /// The payload.
    pub payload: Vec<u8>,
}

/// A submission and its tags.
pub(crate) type Tagged = (Submitted, Vec<&'static str>);

impl Submitted {
    /// Creates the submission numbered `id`, with a payload of `len` bytes. Some payloads repeat `recent`,
    /// which are bytes that the journal wrote before. These bytes include real marks. A mark is a frame that
    /// states which records are durable. A reader must not accept a mark inside a payload.
    #[must_use]
    pub fn new(id: u64, at: Timestamp, len: usize, recent: &[u8]) -> Self {
        let mut payload: Vec<u8> = match id % 5 {
            // Zeros look like preallocated space.
            0 => vec![0; len],
            1 => recent.iter().rev().take(len).rev().copied().collect(),
            // A payload that ends in zeros looks like a torn write.
            2 => (0..len).map(|at| if at > len / 2 { 0 } else { filler(id, at) }).collect(),
            _ => (0..len).map(|at| filler(id, at)).collect(),
        };
        payload.resize(len, 0);
        // The id makes payloads of the same length different, if it fits.
        for (to, from) in payload.iter_mut().zip(id.to_le_bytes()) {
            *to = from;
        }
        Self {
            id,
            at,
            domain: u8::try_from(id % 255).map_or(1, |domain| domain + 1),
            event_type: format!("type-{}", id % 3),
            source: "s".repeat(1 + usize::try_from(id % 7).unwrap_or(0)),
            payload,
        }
    }

    /// Returns whether no other submission can have these bytes. This requires a payload that contains the
    /// whole id.
    #[must_use]
    pub fn is_unique(&self) -> bool {
        self.payload.len() >= 8
    }
}

/// A framing whose records the simulator can submit and compare.
pub trait SimFraming: Framing {
    /// Converts the submission to a draft of this framing.
    fn draft(record: &Submitted) -> Self::Draft<'_>;

    /// Returns whether a record from a reader equals the submission, byte for byte.
    fn matches(read: Self::Record<'_>, record: &Submitted) -> bool;

    /// Returns the payload of a record from a reader.
    fn payload(read: Self::Record<'_>) -> Vec<u8>;
}

impl SimFraming for RecordFraming {
    fn draft(record: &Submitted) -> &[u8] {
        &record.payload
    }

    fn matches(read: OpaqueRecord<'_>, record: &Submitted) -> bool {
        read.payload == record.payload
    }

    fn payload(read: OpaqueRecord<'_>) -> Vec<u8> {
        read.payload.to_vec()
    }
}

impl SimFraming for EventFraming {
    fn draft(record: &Submitted) -> EventDraft<'_> {
        EventDraft {
            domain: record.domain,
            ..EventDraft::new(&record.event_type, &record.source, &record.payload).at(record.at)
        }
    }

    fn matches(read: Event<'_>, record: &Submitted) -> bool {
        (read.timestamp, read.domain) == (record.at, record.domain)
            && (read.event_type, read.source) == (&*record.event_type, &*record.source)
            && read.payload == record.payload
    }

    fn payload(read: Event<'_>) -> Vec<u8> {
        read.payload.to_vec()
    }
}

/// Returns a byte that is never zero and depends on the record and the position.
fn filler(id: u64, at: usize) -> u8 {
    let mixed =
        (id + 1).wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ (at as u64 + 1).wrapping_mul(0xD6E8_FEB8_6659_FD93);
    mixed.wrapping_mul(0xBF58_476D_1CE4_E5B9).to_be_bytes()[0] | 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_have_the_requested_length_and_differ_if_the_id_fits() {
        let now = Timestamp::from_millis(7);
        let mut seen = std::collections::BTreeSet::new();
        for id in 0..40 {
            for len in [0, 1, 7, 8, 100] {
                let record = Submitted::new(id, now, len, b"recently written");
                assert_eq!(record.payload.len(), len);
                assert!(record.domain > 0);
                if record.is_unique() {
                    assert!(seen.insert(record.payload));
                }
            }
        }
    }

    #[test]
    fn a_difference_in_any_field_is_noticed() {
        let record = Submitted::new(3, Timestamp::from_millis(7), 20, b"");
        let read = Event {
            seq: strandline_core::Seq::new(9),
            timestamp: record.at,
            domain: record.domain,
            event_type: &record.event_type,
            source: &record.source,
            tags: strandline_core::storage::Tags::NONE,
            payload: &record.payload,
        };
        assert!(EventFraming::matches(read, &record));
        assert!(!EventFraming::matches(Event { timestamp: Timestamp::from_millis(8), ..read }, &record));
        assert!(!EventFraming::matches(Event { domain: record.domain + 1, ..read }, &record));
        assert!(!EventFraming::matches(Event { event_type: "x", ..read }, &record));
        assert!(!EventFraming::matches(Event { source: "x", ..read }, &record));
        assert!(!EventFraming::matches(Event { payload: b"x", ..read }, &record));
    }
}
