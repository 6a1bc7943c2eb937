//! Trims that an operator requests.

use alloc::format;
use alloc::string::String;

use super::policy::{DiskUsage, Retention, TrimReason, newest_with_events};
use super::{EventBus, RetentionPlan};
use crate::bus::SizeRules;
use crate::storage::SegmentView;
use crate::{EventFraming, Seq, Timestamp, View};

/// Which events an operator wants to retain.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TrimLimits {
    /// The maximum size of all files in bytes. The bus drops whole segments until all files fit into this
    /// size, with space left for a new segment. It keeps the newest segment that has events. Of a
    /// segment that is much larger than new ones, it drops only the excess. `None` for no limit.
    pub bytes_max: Option<u64>,
    /// The maximum age of events in milliseconds, according to their timestamps. `None` for no limit.
    pub age_ms_max: Option<u64>,
}

impl EventBus {
    /// Returns whether a trim of [`trim_to`](Self::trim_to) is still pending.
    #[must_use]
    pub fn has_requested_trim(&self) -> bool {
        self.trim.is_some_and(|trim| trim.reason == TrimReason::Requested)
    }

    /// Returns the events that exceed `limits`, and the subscriptions that would lose some. To drop these
    /// events, pass [`to`](RetentionPlan::to) to [`trim_to`](Self::trim_to).
    ///
    /// # Panics
    /// Panics if the view has no index of events.
    #[must_use]
    pub fn plan_trim(
        &self,
        limits: TrimLimits,
        wall: Timestamp,
        events: &View<EventFraming>,
        occupied: DiskUsage,
    ) -> RetentionPlan {
        let bytes_max = limits.bytes_max.unwrap_or(u64::MAX);
        // The plan ignores the limits and the spare files of a running bus, so that a stopped bus gets the same plan.
        let segment = occupied.segment.min(SizeRules::default().event_segment_for(bytes_max));
        let occupied =
            DiskUsage { others: 2 * self.recorded_bytes as u64, segment, segments_max: u64::MAX, wanted: 0 };
        let retention = Retention { age_ms_max: None, compact_above: u64::MAX, bytes_max };
        let candidate = retention.candidate(events, occupied, || None, Seq::ZERO);
        let whole = candidate.map_or(events.first(), |(first, _)| first);

        // `whole` drops whole segments. If a segment is much larger than new ones, drop only the excess.
        let room =
            bytes_max.saturating_sub(occupied.others).saturating_sub(occupied.segment.saturating_mul(2));
        let first_in_room = events.first_that(|seq| events.bytes_with_side_files_since(seq) <= room);
        let newest_first = newest_with_events(events).map_or(Seq::ZERO, SegmentView::first);
        let exact = first_in_room.min(newest_first).max(events.first());
        let is_large =
            events.segment_of(exact).is_some_and(|segment| segment.is_larger_than(occupied.segment));
        let fits = if is_large { exact } else { whole };

        let to = fits.max(limits.first_young(wall, events));
        let to = events.batch_start(to.min(events.durable_end())).max(events.first());
        let dropped = events.first().until(to);
        let losses = self.losses(to, events);
        RetentionPlan { to, events: dropped, reason: TrimReason::Requested, losses }
    }
}

/// The refusal of a request that would drop events, but remove no file. It names the requests that would.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "nothing was dropped: this frees no space unless the oldest segment is split, which needs a stopped bus and free space{0}"
)]
pub struct FreesNothing(String);

impl TrimLimits {
    /// Returns the oldest event that the age limit keeps.
    fn first_young(self, wall: Timestamp, events: &View<EventFraming>) -> Seq {
        let Some(age) = self.age_ms_max else { return events.first() };
        let age = i64::try_from(age).unwrap_or(i64::MAX);
        let oldest_time = Timestamp::from_millis(wall.as_millis().saturating_sub(age));
        events.first_since(oldest_time, wall)
    }

    /// Checks that the planned trim `to` removes at least one whole segment. A trim that drops only events above
    /// the age limit always passes.
    ///
    /// # Errors
    /// Returns the requests that would free space.
    pub fn check_frees_file(
        self,
        to: Seq,
        wall: Timestamp,
        events: &View<EventFraming>,
    ) -> Result<(), FreesNothing> {
        // The newest segment always stays.
        let next = events.segments().map(|segment| segment.id().0).find(|next| *next > events.first());
        let drops_only_old = to <= self.first_young(wall, events).max(events.first());
        let removes_segment = next.is_some_and(|next| next <= to);
        if drops_only_old || removes_segment {
            return Ok(());
        }

        let Some(next) = next else { return Err(FreesNothing(String::new())) };
        let bytes = events.bytes_since(next);
        let advice = if bytes >= SizeRules::default().bytes_min {
            format!("; if no decision needs its events, a size of {bytes} bytes drops that whole segment")
        } else {
            format!(
                "; if no decision needs its events, then on the stopped bus, `compact --through {}` drops that whole segment",
                next.previous()
            )
        };
        Err(FreesNothing(advice))
    }
}
