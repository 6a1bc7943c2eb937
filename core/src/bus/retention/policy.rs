//! Decides which events a bus retains. A journal only carries out the decision, with [`Journal::trim_to`].
//!
//! [`Journal::trim_to`]: crate::Journal::trim_to

use crate::storage::SegmentView;
use crate::{Framing, Seq, View};

/// How many events a bus retains. Opening a bus trims no events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// The maximum age of events in milliseconds. If the directory is larger than `compact_above`, older
    /// events are trimmed even if a subscription needs them. The age counts from when the running process
    /// first saw the event, so a wrong clock cannot trim events. `None` for no limit. Default one hour.
    pub age_ms_max: Option<u64>,
    /// If the directory is larger than this size in bytes, the oldest events are trimmed, unless a durable
    /// subscription needs them. Default 40 MiB.
    pub compact_above: u64,
    /// The maximum size of the directory in bytes. The copies that recovery makes of invalid bytes before it
    /// truncates them do not count. At the limit, the oldest events are trimmed even if a subscription needs
    /// them. Default 50 MiB.
    pub bytes_max: u64,
}

impl Default for Retention {
    fn default() -> Self {
        Self { age_ms_max: Some(60 * 60 * 1_000), compact_above: 40 << 20, bytes_max: 50 << 20 }
    }
}

/// Why events are trimmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum TrimReason {
    /// No durable subscription needed the events, and the journal was larger than
    /// [`Retention::compact_above`].
    Unneeded,
    /// The events were older than [`Retention::age_ms_max`], and the journal was larger than
    /// [`Retention::compact_above`].
    Age,
    /// The directory reached [`Retention::bytes_max`].
    Size,
    /// The program or an operator requested the trim.
    Requested,
}

impl TrimReason {
    /// Returns the reason as one word, for logs and metrics.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Unneeded => "unneeded",
            Self::Age => "age",
            Self::Size => "size",
            Self::Requested => "requested",
        }
    }
}

/// The disk usage of a bus, and the limits of its event journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    /// Bytes of all files except event segments, their side files, and the copies of truncated bytes.
    pub others: u64,
    /// The maximum size of the newest segment and of each later one, in bytes.
    pub segment: u64,
    /// The maximum size of all event segments in bytes: `segments_bytes_max` of their journal.
    pub segments_max: u64,
    /// If a commit waits for room, the size in bytes of a new segment for it. Otherwise 0.
    /// [`Journal::bytes_needed`](crate::Journal::bytes_needed) returns this number.
    pub wanted: u64,
}

impl Retention {
    /// Returns the first event to retain and the reason, if events must be trimmed. `pinned` returns the
    /// first event that a durable subscription needs. `young` is the first event within the maximum age.
    ///
    /// The limit on the size leaves room for one more segment, so that a new segment fits when it is created.
    /// The newest segment that has events is dropped only if a new event waits for its space.
    #[must_use]
    pub fn candidate<F: Framing>(
        &self,
        view: &View<F>,
        occupied: DiskUsage,
        pinned: impl FnOnce() -> Option<Seq>,
        young: Seq,
    ) -> Option<(Seq, TrimReason)> {
        let end = view.durable_end();
        let bytes = occupied.with_segments(view);

        let soft_limit = self.compact_above.saturating_sub(occupied.others);
        // Call `pinned` only if necessary, because it searches the index for each subscription.
        let unneeded = if bytes > soft_limit {
            trim_to_limit(view, bytes, soft_limit, pinned().unwrap_or(end))
        } else {
            Seq::ZERO
        };
        let old =
            if self.age_ms_max.is_some() { trim_to_limit(view, bytes, soft_limit, young) } else { Seq::ZERO };

        let hard_limit = self.bytes_max.saturating_sub(occupied.others).min(occupied.segments_max);
        let next = occupied.segment.max(occupied.wanted);
        let mut too_many = trim_to_limit(view, bytes.saturating_add(next), hard_limit, end);
        // The newest segment can be too large by itself, if it was created with a larger limit. If a new
        // event waits for space, all events of this segment are then dropped.
        let newest = newest_with_events(view).map_or(0, SegmentView::bytes);
        let is_too_large =
            newest > occupied.segment.saturating_mul(2) && newest.saturating_add(next) > hard_limit;
        if is_too_large && occupied.wanted > 0 {
            too_many = end;
        }

        // If several reasons require the same trim, `max_by_key` returns the last one. So the mildest reason
        // is last.
        let candidates =
            [(too_many, TrimReason::Size), (old, TrimReason::Age), (unneeded, TrimReason::Unneeded)];
        let (first, reason) = candidates.into_iter().max_by_key(|(first, _)| *first)?;
        assert!(
            occupied.wanted > 0 || newest_with_events(view).is_none_or(|newest| first <= newest.first()),
            "the newest events stay unless an event waits for their space"
        );
        if first > view.first() { Some((first.min(end), reason)) } else { None }
    }

    /// Whether the journal is large enough to trim unneeded and old events.
    pub(crate) fn is_compacting<F: Framing>(&self, view: &View<F>, occupied: DiskUsage) -> bool {
        occupied.with_segments(view) > self.compact_above.saturating_sub(occupied.others)
    }
}

impl DiskUsage {
    /// Bytes of all event segments and their side files when the newest one is full.
    fn with_segments<F: Framing>(&self, view: &View<F>) -> u64 {
        let newest = view.segments().next_back().map_or(0, SegmentView::bytes);
        view.bytes()
            .saturating_add(view.side_bytes())
            .saturating_sub(newest)
            .saturating_add(self.segment.max(newest))
    }
}

/// Returns the newest segment that has events. After a rotation or a crash, an empty one can follow it.
pub(super) fn newest_with_events<F: Framing>(view: &View<F>) -> Option<&SegmentView> {
    view.segments().rfind(|segment| !segment.is_empty())
}

/// Selects the oldest segments whose removal reduces `bytes` to at most `limit`. Returns the end of the last
/// selected segment, or 0 if there is none.
///
/// Selects only segments that end at or before `before`, and never the newest one with events.
fn trim_to_limit<F: Framing>(view: &View<F>, mut bytes: u64, limit: u64, before: Seq) -> Seq {
    let mut first = Seq::ZERO;
    let before = newest_with_events(view).map_or(Seq::ZERO, SegmentView::first).min(before);
    for segment in view.segments() {
        if bytes <= limit || segment.end() > before {
            break;
        }
        bytes = bytes.saturating_sub(segment.bytes_with_side_files());
        first = segment.end();
    }
    first
}
