//! Finds out whether an append was stored, after the process that performed it has ended without an answer.
//!
//! The writer sends a [`Receipt`] before it can write the events. Without a receipt, nothing was stored. With one,
//! the journal itself is the evidence: other events can get the same numbers after a crash or a rollback, and they
//! can have the same contents, but a [pause](crate::Journal::take_reuse_pause) gives them a later time.

use core::time::Duration;

use crate::storage::OwnedDraft;
use crate::{Seq, Timestamp};

/// The pause before numbers are used again. Times have whole milliseconds. After 2 ms the time differs, even if the
/// clock stepped back 0.5 ms.
pub(crate) const REUSE_PAUSE: Duration = Duration::from_millis(2);
/// A caller must measure the difference of its two clocks at least this precisely.
pub const CLOCK_PRECISION: Duration = Duration::from_micros(100);
/// A smaller step back of the wall clock, in microseconds, cannot repeat a time.
const HARMLESS_STEP_US: i64 = 500;

/// The first number and the time of an accepted atomic batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Receipt {
    /// The number of the first event.
    pub first: Seq,
    /// The time of all events.
    pub time: Timestamp,
}

/// The outcome of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is durable, under the numbers of its receipt.
    Stored,
    /// It is not stored and never will be, so it can be repeated.
    NotStored,
    /// Its events are gone or erased, or the clock was set back.
    Unknown,
}

impl Receipt {
    /// Compares the contents of an append with the journal. `stored` has the events under the append's numbers, and the
    /// number of the last durable event. The writer must have finished the append, or have ended.
    ///
    /// `clock_step_us` is how far the wall clock has moved against the monotonic clock since before the append.
    #[must_use]
    pub fn judge(
        self,
        appended: &[OwnedDraft],
        (found, last): (&[(Timestamp, OwnedDraft)], Seq),
        clock_step_us: i64,
    ) -> Fate {
        // The other fields can still rule the append out, but an erased payload may have been another one.
        let has_erased = found.iter().any(|(_, event)| event.tags().is_erased());
        let mut pairs = found.iter().zip(appended);
        if self.first.until(last.next()) < appended.len() as u64 {
            Fate::NotStored
        } else if found.len() != appended.len() {
            Fate::Unknown
        } else if pairs.any(|((time, found), own)| *time != self.time || !may_be(found, own)) {
            Fate::NotStored
        } else if has_erased || clock_step_us < -HARMLESS_STEP_US {
            Fate::Unknown
        } else {
            Fate::Stored
        }
    }
}

/// Whether a stored event equals an appended one, apart from an erased payload.
fn may_be(stored: &OwnedDraft, appended: &OwnedDraft) -> bool {
    if stored.tags().is_erased() {
        *stored == appended.clone().erased(stored.tags().kept_identity())
    } else {
        stored == appended
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::ToString as _;
    use alloc::vec::Vec;

    use super::*;
    use crate::storage::side::Identity;

    #[test]
    fn only_equal_events_with_the_same_time_and_a_steady_clock_count_as_stored() {
        let [time, later] = [5, 6].map(Timestamp::from_millis);
        let event = |payload: char| OwnedDraft::new("t", "/s", payload.to_string());
        for (found, last, step, fate) in [
            (&[(time, 'a'), (time, 'b')][..], 4, -500, Fate::Stored),
            (&[(time, 'a'), (time, 'b')], 4, -501, Fate::Unknown),
            (&[(time, 'a'), (later, 'b')], 9, -501, Fate::NotStored),
            (&[(time, 'a'), (time, 'c')], 9, 0, Fate::NotStored),
            (&[(time, 'a')], 3, 0, Fate::NotStored),
            (&[(time, 'b')], 4, 0, Fate::Unknown),
            (&[], 0, 0, Fate::NotStored),
        ] {
            let receipt = Receipt { first: Seq::new(3), time };
            let found: Vec<_> = found.iter().map(|(time, payload)| (*time, event(*payload))).collect();
            assert_eq!(
                receipt.judge(&['a', 'b'].map(event), (&found, Seq::new(last)), step),
                fate,
                "{found:?}"
            );
        }
    }

    #[test]
    fn an_erased_event_is_unknown_unless_another_field_or_event_differs() {
        let [time, later] = [5, 6].map(Timestamp::from_millis);
        let event = |payload| OwnedDraft::new("t", "/s", payload);
        let erased = || event("").erased(None);
        for (found, fate) in [
            ([(time, event("a")), (time, event("b"))], Fate::Stored),
            ([(time, event("a")), (time, event(""))], Fate::NotStored),
            ([(time, event("a")), (time, erased())], Fate::Unknown),
            ([(time, erased()), (time, event("").erased(Some(Identity::default())))], Fate::Unknown),
            ([(time, erased()), (time, event("c"))], Fate::NotStored),
            ([(time, event("a")), (time, erased().tagged(["other"]))], Fate::NotStored),
            ([(later, erased()), (later, erased())], Fate::NotStored),
        ] {
            let receipt = Receipt { first: Seq::new(3), time };
            assert_eq!(receipt.judge(&[event("a"), event("b")], (&found, Seq::new(9)), 0), fate, "{found:?}");
        }
    }
}
