//! The sizes by which a bus divides its size limit.

/// The fixed sizes of a bus, in bytes. Only simulations change them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeRules {
    /// The smallest size limit.
    pub bytes_min: u64,
    /// The smallest and the largest segment of events.
    pub event_segment: (u64, u64),
    /// The smallest and the largest segment of subscription records.
    pub record_segment: (u64, u64),
    /// The room that subscriptions may have under any size limit.
    pub subscriptions_min: u64,
    /// The most that an event with its own segment needs in addition to its payload: the header, the marks,
    /// the type and the source.
    pub event_overhead: u64,
}

impl Default for SizeRules {
    fn default() -> Self {
        Self {
            bytes_min: 1 << 20,
            event_segment: (64 << 10, 64 << 20),
            record_segment: (16 << 10, 256 << 10),
            subscriptions_min: 0,
            event_overhead: 4 << 10,
        }
    }
}

impl SizeRules {
    /// Returns the size of a segment of events. A lookup searches all segments, so they grow with the size limit.
    pub(crate) fn event_segment_for(self, bytes_max: u64) -> u64 {
        let (least, most) = self.event_segment;
        (bytes_max / 50).max(least).min(most)
    }
}
