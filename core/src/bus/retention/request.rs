//! Trims that an operator requests.

use super::policy::{DiskUsage, Retention, TrimReason, newest_with_events};
use super::{EventBus, RetentionPlan};
use crate::{EventFraming, SegmentView, Seq, Timestamp, View};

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
        // Ignore the journal's own size limit and events that wait for space. Only the requested size counts.
        let mut occupied = DiskUsage { segments_max: u64::MAX, wanted: 0, ..occupied };
        // A bus with a far higher limit has large segments and spare files. Room for them would leave no
        // events.
        if occupied.segment > (bytes_max / 8).max(1 << 20) {
            (occupied.segment, occupied.others) = (bytes_max / 50, occupied.others.min(bytes_max / 50));
        }
        let retention = Retention { age_ms_max: None, compact_above: u64::MAX, bytes_max };
        let fits = retention.candidate(events, occupied, || None, Seq::ZERO);
        let whole = fits.map_or(events.first(), |(first, _)| first);
        // Of a large segment, drop only the excess.
        let room =
            bytes_max.saturating_sub(occupied.others).saturating_sub(occupied.segment.saturating_mul(2));
        let exact = events
            .first_that(|seq| events.bytes_with_side_files_since(seq) <= room)
            .min(newest_with_events(events).map_or(Seq::ZERO, SegmentView::first))
            .max(events.first());
        let is_large =
            events.segment_of(exact).is_some_and(|segment| segment.is_larger_than(occupied.segment));
        let fits = if is_large { exact } else { whole };
        let is_young = limits.age_ms_max.map(|age| {
            let age = i64::try_from(age).unwrap_or(i64::MAX);
            events.first_since(Timestamp::from_millis(wall.as_millis().saturating_sub(age)), wall)
        });
        let to = fits.max(is_young.unwrap_or(events.first()));
        let to = events.batch_start(to.min(events.durable_end())).max(events.first());
        let (dropped, losses) = (events.first().until(to), self.losses(to, events));
        RetentionPlan { to, events: dropped, reason: TrimReason::Requested, losses }
    }
}
