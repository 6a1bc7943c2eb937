//! The settings of a bus.

use strandline_core::Config;
use strandline_core::bus::{BusConfig, DiskUsage, Retention, SizeRules};
use strandline_core::directory::Budget;

use super::BusOpenError;

/// The settings of a bus.
///
/// The directory stores the limits on size, age and replays. A stored limit applies until other settings
/// replace it. A default value replaces it only if it retains more, or if `may_drop_at_open` is set. A default
/// value never limits a bus that keeps all events.
///
/// While only the default size limit applies, the bus refuses tags, conditions and decisions.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct BusSettings {
    /// The retention policy and the limits of replays and subscriptions.
    pub bus: BusConfig,
    /// The settings of the journal of events. The bus derives the sizes of its segments from the retention
    /// policy, and always indexes the events.
    pub events: Config,
    /// Whether opening may drop events if they exceed the size limit. Default no.
    pub may_drop_at_open: bool,
}

impl BusSettings {
    /// Returns settings without limits on size, age and replays. The bus then drops events only on request.
    #[must_use]
    pub fn keep_all() -> Self {
        let mut settings = Self::with_retention(Retention {
            age_ms_max: None,
            compact_above: u64::MAX,
            bytes_max: u64::MAX,
        });
        settings.bus.replay_events_max = u64::MAX;
        settings
    }

    /// Returns the default settings with this retention policy.
    #[must_use]
    pub fn with_retention(retention: Retention) -> Self {
        let settings = Self::default();
        Self { bus: BusConfig { retention, ..settings.bus }, ..settings }
    }

    /// Returns the disk usage from which retention decides what to drop. `others` is the size in bytes of the
    /// subscription records and of the spare files, which are prepared for the next segments. Copies that
    /// recovery made of truncated bytes do not count.
    ///
    /// # Errors
    /// Returns [`BusOpenError::TooSmall`] if the size limit is too small for a bus.
    pub fn occupied_beside(&self, others: u64) -> Result<DiskUsage, BusOpenError> {
        Ok(budget(self.bus, SizeRules::default())?.occupied(others, 0))
    }
}

pub(super) fn budget(config: BusConfig, rules: SizeRules) -> Result<Budget, BusOpenError> {
    Budget::new(config, rules)
        .ok_or(BusOpenError::TooSmall { bytes_max: config.retention.bytes_max, least: rules.bytes_min })
}
