//! Divides the size limit of a bus between its files.

use crate::bus::{BusConfig, DiskUsage, SizeRules};
use crate::{Config, Seq};

/// The size limits of the files of a bus, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// The settings of the bus, with the share of its subscriptions.
    pub config: BusConfig,
    /// A segment of events. The spare file, which is prepared for the next segment, has the same size.
    pub event_segment: u64,
    /// All segments of events, with their side files.
    pub events: u64,
    /// Only larger segments get side files. None does in a small bus, which is read quickly and fits in memory.
    pub side_files_above: u64,
    record_segment: u64,
    payload: u64,
}

impl Budget {
    /// Divides the size limit of `config`. Returns `None` if it is too small.
    #[must_use]
    pub fn new(config: BusConfig, rules: SizeRules) -> Option<Self> {
        let bytes_max = config.retention.bytes_max;
        if bytes_max < rules.bytes_min {
            return None;
        }

        let within = |bytes: u64, (least, most)| bytes.max(least).min(most);
        let event_segment = rules.event_segment_for(bytes_max);
        let record_segment = within(bytes_max / 200, rules.record_segment);
        let subscriptions =
            within(bytes_max / 32, (rules.subscriptions_min, config.subscriptions_bytes_max as u64));
        // The journal `subscriptions` has two segments and a spare file, and is trimmed only when half of it
        // is outdated. The last term leaves room for a spare segment of events, and for one that is being
        // created.
        let events = bytes_max.checked_sub(3 * record_segment + 2 * subscriptions + 2 * event_segment)?;
        // Two events of this size and a spare segment must fit into the limit. No trim could make room for a
        // longer event.
        let payload = (events.checked_sub(event_segment)? / 2).checked_sub(rules.event_overhead)?;

        let subscriptions_bytes_max = usize::try_from(subscriptions).unwrap_or(usize::MAX);
        let config = BusConfig { subscriptions_bytes_max, ..config };
        // A full segment can be far shorter than its limit, because a commit is never divided.
        let side_files_above = if event_segment > rules.bytes_min { rules.bytes_min / 16 } else { u64::MAX };
        Some(Self { config, event_segment, events, side_files_above, record_segment, payload })
    }

    /// Returns the settings of the journal of events, from those that the caller has given.
    #[must_use]
    pub fn events_config(&self, given: &Config) -> Config {
        Config {
            first_seq: given.first_seq.max(Some(Seq::new(1))),
            segment_bytes: self.event_segment,
            preallocate_bytes: given.preallocate_bytes.min(self.event_segment),
            segments_bytes_max: self.events,
            payload_bytes_max: usize::try_from(self.payload)
                .unwrap_or(usize::MAX)
                .min(given.payload_bytes_max),
            waits_for_room: true,
            index_events: true,
            ..given.clone()
        }
    }

    /// Returns the settings of the journal `subscriptions`, from those of the events.
    #[must_use]
    pub fn records_config(&self, given: &Config) -> Config {
        Config {
            segment_bytes: self.record_segment,
            // Preallocated, so that acknowledgements can still be recorded on a full disk.
            preallocate_bytes: self.record_segment,
            block_bytes: given.block_bytes,
            recovery: given.recovery,
            first_seq: Some(Seq::ZERO),
            // The records are only read when a bus is opened, so none are kept in memory.
            tail_bytes_max: 0,
            ..Config::new(!given.salt_seed, given.opened_at)
        }
    }

    /// Returns the disk usage from which retention decides what to drop.
    #[must_use]
    pub const fn occupied(&self, others: u64, wanted: u64) -> DiskUsage {
        DiskUsage { others, segment: self.event_segment, segments_max: self.events, wanted }
    }
}
