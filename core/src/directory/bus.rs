//! Decides which limits a bus has, and whether it may open with them.

use super::{Accepts, Budget, Intent, Survey};
use crate::bus::BusConfig;
use crate::storage::manifest::{BusLimits, Manifest};
use crate::{EventFraming, Seq, View};

impl BusLimits {
    /// Returns all limits of `config`.
    #[must_use]
    pub const fn of(config: &BusConfig) -> Self {
        Self {
            size: Some((config.retention.compact_above, config.retention.bytes_max)),
            age_ms_max: Some(config.retention.age_ms_max),
            replay_events_max: Some(config.replay_events_max),
        }
    }

    /// Returns the limits that the caller has chosen in `config`. A default value may be a choice or not. So
    /// it replaces a stored limit only if it retains more.
    #[must_use]
    pub fn chosen(config: &BusConfig, stored: Self) -> Self {
        fn pick<T: Copy + Eq>(
            given: Option<T>,
            default: Option<T>,
            stored: Option<T>,
            retains_all: fn(T, T) -> bool,
        ) -> Option<T> {
            let value = given?;
            let is_chosen = given != default || stored.is_some_and(|stored| retains_all(value, stored));
            is_chosen.then_some(value)
        }

        let given = Self::of(config);
        let default = Self::of(&BusConfig::default());
        let size = pick(given.size, default.size, stored.size, |(new_soft, new_max), (old_soft, old_max)| {
            new_soft >= old_soft && new_max >= old_max
        });
        let age_ms_max = pick(given.age_ms_max, default.age_ms_max, stored.age_ms_max, |new, old| {
            new.unwrap_or(u64::MAX) >= old.unwrap_or(u64::MAX)
        });
        let replay_events_max =
            pick(given.replay_events_max, default.replay_events_max, stored.replay_events_max, |new, old| {
                new >= old
            });
        Self { size, age_ms_max, replay_events_max }
    }

    /// Returns these limits, with the missing ones from `stored`.
    #[must_use]
    pub fn or(self, stored: Self) -> Self {
        Self {
            size: self.size.or(stored.size),
            age_ms_max: self.age_ms_max.or(stored.age_ms_max),
            replay_events_max: self.replay_events_max.or(stored.replay_events_max),
        }
    }

    /// Returns `config` with these limits.
    #[must_use]
    pub fn apply(self, mut config: BusConfig) -> BusConfig {
        if let Some((compact_above, bytes_max)) = self.size {
            config.retention.compact_above = compact_above;
            config.retention.bytes_max = bytes_max;
        }
        config.retention.age_ms_max = self.age_ms_max.unwrap_or(config.retention.age_ms_max);
        config.replay_events_max = self.replay_events_max.unwrap_or(config.replay_events_max);
        config
    }
}

/// The source of the limits of a bus.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum LimitsFrom {
    /// The values of the settings that the caller has chosen, and otherwise the stored ones.
    Settings,
    /// These limits, and otherwise the stored ones.
    Given(BusLimits),
    /// The settings, for this opening only. The stored limits stay, and no loss is accepted.
    Maintenance,
}

impl LimitsFrom {
    /// Returns the limits in effect, and the intent with which the journals open. `manifests` are those of
    /// the events and of the subscriptions. Both have the limits, so that the loss of one does not lower
    /// them.
    #[must_use]
    pub fn resolve(self, config: &BusConfig, may_drop: bool, manifests: &[Manifest]) -> (BusLimits, Intent) {
        let stored =
            manifests.iter().fold(BusLimits::default(), |limits, manifest| limits.or(manifest.limits));
        let given = match self {
            Self::Settings if may_drop => BusLimits::of(config),
            Self::Settings => BusLimits::chosen(config, stored),
            Self::Given(limits) => limits,
            Self::Maintenance => stored,
        };

        let is_maintenance = matches!(self, Self::Maintenance);
        let accepts = if is_maintenance { Accepts::Lasting } else { Accepts::LostEvents };
        let uses_stored = !matches!(self, Self::Settings);
        let intent = Intent { limits: given.or(stored), ..Intent::new(accepts, uses_stored) };
        let in_effect = if is_maintenance { BusLimits::of(config) } else { intent.limits };
        (in_effect, intent)
    }
}

/// The reason why a bus must not open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BusRefusal {
    /// All files of the subscriptions are empty, although there are events.
    Emptied,
    /// The bus would drop the events before `to`.
    WouldDrop {
        /// The size of the retained events, in bytes.
        bytes: u64,
        /// The size above which the bus drops events, in bytes.
        limit: u64,
        /// The first event that would remain.
        to: Seq,
    },
}

/// Returns the limits with which a plain journal becomes a bus, unless a size limit is given. It then drops
/// nothing until a size limit is set.
#[must_use]
pub fn keeps_all(
    events: &View<EventFraming>,
    [own, subscriptions]: [&Survey; 2],
    limits: BusLimits,
) -> Option<BusLimits> {
    let is_plain =
        subscriptions.files.is_empty() && subscriptions.manifest.is_none() && !own.has_subscriptions();
    let is_protected = is_plain && limits.size.is_none() && events.first() < events.written_end();
    is_protected.then_some(BusLimits { size: Some((u64::MAX, u64::MAX)), ..limits })
}

/// Decides whether a bus may open. `sizes` has its budget, and the given and stored limits.
///
/// # Errors
/// Returns a [`BusRefusal`] if the bus would lose all subscriptions, or drop events that no caller agreed to
/// drop.
pub fn check_bus(
    events: &View<EventFraming>,
    subscriptions: &Survey,
    (budget, limits): (&Budget, BusLimits),
    may_drop: bool,
) -> Result<(), BusRefusal> {
    let is_plain = subscriptions.files.is_empty() && subscriptions.manifest.is_none();
    let retention = budget.config.retention;
    // A plain journal has no limit, so a default must not take effect with the next event.
    let limit = if is_plain && limits.size.is_none() {
        let soft = retention.compact_above.saturating_sub(retention.bytes_max - budget.events);
        soft.min(budget.events.saturating_sub(3 * budget.event_segment))
    } else {
        retention.bytes_max
    };
    let bytes = events.bytes_since(events.first());
    if bytes > limit && !may_drop {
        return Err(BusRefusal::WouldDrop {
            bytes,
            limit,
            to: events.first_within(limit.min(budget.events)),
        });
    }

    let is_emptied = !subscriptions.files.is_empty() && subscriptions.is_empty();
    if is_emptied && events.bytes() > 0 { Err(BusRefusal::Emptied) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_sizes_replace_stored_ones_only_if_neither_is_lower() {
        let (config, mib) = (BusConfig::default(), 1 << 20);
        for (stored, expected) in [((48, 48), (48, 48)), ((8, 60), (8, 60)), ((8, 10), (40, 50))] {
            let stored = BusLimits { size: Some((stored.0 * mib, stored.1 * mib)), ..BusLimits::default() };
            let size = BusLimits::chosen(&config, stored).or(stored).size;
            assert_eq!(size, Some((expected.0 * mib, expected.1 * mib)));
        }
    }
}
