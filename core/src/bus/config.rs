//! The settings and limits of a bus.

use crate::bus::Retention;

/// The settings of a bus.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BusConfig {
    /// The largest number of missed events that a subscriber still gets when it connects. If it missed more,
    /// the bus delivers none of them and reports them as a gap. Default 1,000. A bus without a size limit
    /// takes that value as no limit, unless its directory stores it.
    pub replay_events_max: u64,
    /// The policy that drops old events.
    pub retention: Retention,
    /// The maximum size in bytes of all durable subscriptions, each counted as one full record of the journal
    /// `subscriptions`. Default 512 KiB, which is enough for about 5,000 subscriptions with short names.
    pub subscriptions_bytes_max: usize,
    /// If no caller waits for an acknowledgement, the bus records it after at most this many milliseconds.
    /// Default 100.
    pub acknowledge_ms: u64,
}

impl Default for BusConfig {
    fn default() -> Self {
        Self {
            replay_events_max: 1_000,
            retention: Retention::default(),
            subscriptions_bytes_max: 512 * 1024,
            acknowledge_ms: 100,
        }
    }
}
