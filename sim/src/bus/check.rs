//! The promises that the bus made before a crash, and the checks that compare them with what is left.

use strandline_core::bus::{ConnectionId, GapReason, SubscribeRequest, SubscriptionGap};
use strandline_core::storage::EventDraft;

use super::machine::{Given, Machine};
use super::scenario::{NAMES, filter, payload, source, wants};
use crate::journal::driven::Stopped;

/// A promise of the bus, or an event that changes what a crash may leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusPromise {
    /// Every event before `end` is durable.
    Published {
        /// The exclusive end.
        end: u64,
    },
    /// A subscription is durable. It needs the events after `acknowledged`.
    Subscribed {
        /// The index of the subscriber.
        who: usize,
        /// The last event that it had processed.
        acknowledged: u64,
    },
    /// The subscriber is about to acknowledge an event. A crash may leave this acknowledgement recorded or
    /// not.
    AckRequested {
        /// The index of the subscriber.
        who: usize,
        /// The acknowledged event.
        sequence: u64,
    },
    /// The subscriber reported, when it connected, that it has processed everything up to an event. If a gap
    /// was reported to the subscriber, this acknowledges the gap too.
    PositionStated {
        /// The index of the subscriber.
        who: usize,
        /// The last processed event.
        sequence: u64,
    },
    /// An acknowledgement is durable.
    Acknowledged {
        /// The index of the subscriber.
        who: usize,
        /// The acknowledged event.
        sequence: u64,
    },
    /// The bus reported a gap to a subscriber.
    GapReported {
        /// The index of the subscriber.
        who: usize,
        /// The event to acknowledge, which is the last one of the gap.
        resume_after: u64,
    },
}

/// The possible state of a subscription at the time of the crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Known {
    /// The lowest possible acknowledged position. `None` if the subscription may be missing.
    acknowledged_min: Option<u64>,
    /// The highest possible acknowledged position.
    acknowledged_max: u64,
    /// The end of a gap that was reported and not acknowledged.
    gap: Option<u64>,
    /// Whether the subscriber has reported a position when it connected. The bus may then not know how many
    /// events are in its gap.
    has_stated_position: bool,
}

/// Derives the possible state of one subscription from all promises.
fn known(promised: &[BusPromise], of: usize) -> Known {
    let mut known = Known::default();
    for promise in promised {
        match *promise {
            BusPromise::Subscribed { who, acknowledged } if who == of => {
                known.acknowledged_min = known.acknowledged_min.max(Some(acknowledged));
                known.acknowledged_max = known.acknowledged_max.max(acknowledged);
            }
            BusPromise::AckRequested { who, sequence } if who == of => {
                known.acknowledged_max = known.acknowledged_max.max(sequence);
                known.gap = known.gap.filter(|end| sequence < *end);
            }
            BusPromise::PositionStated { who, sequence } if who == of => {
                known.acknowledged_max = known.acknowledged_max.max(sequence);
                (known.gap, known.has_stated_position) = (None, true);
            }
            BusPromise::Acknowledged { who, sequence } if who == of => {
                known.acknowledged_min = known.acknowledged_min.max(Some(sequence));
            }
            BusPromise::GapReported { who, resume_after } if who == of => known.gap = Some(resume_after),
            _ => {}
        }
    }
    known
}

/// Returns the end of the events that are known to be durable.
fn published(promised: &[BusPromise]) -> u64 {
    let ends = promised.iter().filter_map(|promise| match promise {
        BusPromise::Published { end } => Some(*end),
        _ => None,
    });
    ends.max().unwrap_or(1)
}

/// The checks after a crash.
pub(super) struct Check<'a> {
    pub(super) machine: Machine,
    pub(super) promised: &'a [BusPromise],
    /// Whether an earlier check has acknowledged events, which the promises do not contain.
    pub(super) has_acknowledged: bool,
}

impl Check<'_> {
    pub(super) fn events(&self) -> Result<(), String> {
        let events = self.machine.events().map_err(|Stopped(why)| why)?;
        let (first, end) = (self.machine.first(), self.machine.end());
        if end < published(self.promised) {
            return Err(format!(
                "B1: the events before {} were published, but the journal ends at {end}",
                published(self.promised)
            ));
        }
        for (number, (found, bytes)) in (first..end).zip(&events) {
            if number != *found || *bytes != payload(number) {
                return Err(format!("B1: event {found} is in the place of {number}, or its content differs"));
            }
        }
        let whole = events.len() as u64 == end - first;
        if whole { Ok(()) } else { Err(format!("B1: found {} events in {first}..{end}", events.len())) }
    }

    /// Reconnects a subscriber, and acknowledges all that it receives. Returns its acknowledged position at
    /// the end.
    pub(super) fn subscriber(&mut self, who: usize) -> Result<Option<u64>, String> {
        let (name, mut known) = (NAMES[who], known(self.promised, who));
        if self.has_acknowledged {
            known = Known { acknowledged_max: u64::MAX, gap: None, ..known };
        }
        let found = self.machine.acknowledged(name);
        let (Some(least), Some((acknowledged, has_gap))) = (known.acknowledged_min, found) else {
            let lost = known.acknowledged_min.is_some();
            return if lost { Err(format!("B7: the subscription {name} is missing")) } else { Ok(None) };
        };
        if acknowledged < least || acknowledged > known.acknowledged_max {
            return Err(format!(
                "B2: {name} has acknowledged {acknowledged}, which is not in {least}..={}",
                known.acknowledged_max
            ));
        }
        if known.gap.is_some() && !has_gap {
            return Err(format!("B4: the unacknowledged gap of {name} is missing"));
        }
        // If the subscriber has acknowledged some events of the gap, the others may fit into a replay.
        let is_shorter =
            |gap: SubscriptionGap| gap.reason == GapReason::TooMany && gap.from.get() <= acknowledged;
        if self.machine.status(name).and_then(|status| status.gap).is_some_and(is_shorter) {
            known.gap = None;
        }
        let request = SubscribeRequest::durable(name).filter(filter(who));
        let connection = self.machine.subscribe(request).map_err(|Stopped(why)| why)?;
        let mut position = acknowledged;
        let (mut gap_is_due, mut has_published) = (known, false);
        // A subscriber that needs more polls than this is in an endless loop.
        for _ in 0..200 {
            let given = self.machine.next(connection).map_err(|Stopped(why)| why)?;
            for one in given {
                match self.take(who, one, &mut position, &mut gap_is_due)? {
                    Next::More => {}
                    Next::Acknowledge(sequence) => {
                        // Publish an event while the bus awaits the acknowledgement. The bus must deliver
                        // this event live, after the replay.
                        if !std::mem::replace(&mut has_published, true) {
                            self.publish()?;
                        }
                        let taken = self.machine.acknowledge(connection, sequence);
                        if !taken.map_err(|Stopped(why)| why)? {
                            return Err(format!("B3: {name} cannot acknowledge {sequence}"));
                        }
                    }
                    Next::End => return self.finish(who, connection, position),
                }
            }
        }
        Err(format!("B3: {name} never catches up"))
    }

    fn publish(&mut self) -> Result<(), String> {
        let next = self.machine.end();
        let payload = payload(next);
        let draft = EventDraft::new("t", source(next), &payload);
        self.machine.publish(draft).map(drop).map_err(|Stopped(why)| why)
    }

    fn take(&self, who: usize, given: Given, position: &mut u64, known: &mut Known) -> Result<Next, String> {
        let end = self.machine.end();
        let next = (*position + 1..end).find(|number| wants(who, *number));
        match given {
            Given::Event(number, bytes) => {
                if known.gap.is_some() || Some(number) != next || bytes != payload(number) {
                    return Err(format!("B3: {} received {number} after {position}", NAMES[who]));
                }
                *position = number;
            }
            Given::Gap(gap) => {
                let (from, to) = (gap.from.get(), gap.to.get());
                if next.is_some_and(|next| from > next) || to + 1 != end {
                    return Err(format!("B3: {} has missed {next:?}, but the bus reports {gap}", NAMES[who]));
                }
                let wanted = (from..end).filter(|number| wants(who, *number)).count() as u64;
                if gap.reason == GapReason::Expired && gap.count.is_none() && !known.has_stated_position {
                    return Err(format!(
                        "B4: the number of events that {} lost is not recorded: {gap}",
                        NAMES[who]
                    ));
                }
                if gap.count.is_some_and(|count| count != wanted) {
                    return Err(format!(
                        "B3: {wanted} events match the filter of {}, but the bus reports {gap}",
                        NAMES[who]
                    ));
                }
                (*position, known.gap) = (to, None);
            }
            Given::Awaiting(sequence) if sequence <= *position => return Ok(Next::Acknowledge(sequence)),
            Given::Awaiting(sequence) => {
                return Err(format!(
                    "B5: the bus awaits the acknowledgement of {sequence}, but {} is only at {position}",
                    NAMES[who]
                ));
            }
            Given::Nothing if next.is_none() => return Ok(Next::End),
            Given::Nothing => return Err(format!("B3: {} did not receive {next:?}", NAMES[who])),
        }
        Ok(Next::More)
    }

    fn finish(&mut self, who: usize, connection: ConnectionId, position: u64) -> Result<Option<u64>, String> {
        self.machine.acknowledge(connection, position).map_err(|Stopped(why)| why)?;
        Ok(self.machine.acknowledged(NAMES[who]).map(|(acknowledged, _)| acknowledged))
    }
}

enum Next {
    More,
    Acknowledge(u64),
    End,
}
