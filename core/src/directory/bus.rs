//! Decides which limits a bus has, whether it may open with them, and what they let it accept and drop.
//!
//! Tags, conditions and decisions rely on every old event. So only a size limit that a caller has chosen may drop
//! the events of a journal that has them. The directory stores no size limit while only the default one applies.

use super::{Accepts, Admits, Budget, EVENT_JOURNAL, Intent, SUBSCRIPTIONS, Survey};
use crate::bus::BusConfig;
use crate::storage::manifest::{BusLimits, Manifest};
use crate::{EventFraming, Framing, Seq, View};

/// The size limit of a bus that keeps all events.
const UNLIMITED: (u64, u64) = (u64::MAX, u64::MAX);

/// The refusal to drop the events of a store by their age or size.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "nothing was dropped: the journal has tags, and queries and decisions fail if they cover dropped events; archive the events as in docs/recipes.md#archive-old-events, which drops them with `compact --through NUMBER`. If no program decides on them, first choose a size limit with `serve --max-size`"
)]
#[non_exhaustive]
pub struct DropsTagged;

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
    /// it only replaces a stored limit, and only if it retains more or the caller `may_drop` events. It never
    /// replaces the stored absence of a limit.
    #[must_use]
    pub fn chosen(config: &BusConfig, stored: Self, may_drop: bool) -> Self {
        fn pick<T: Copy + Eq>(
            given: Option<T>,
            default: Option<T>,
            stored: Option<T>,
            replaces: impl Fn(T, T) -> bool,
        ) -> Option<T> {
            let value = given?;
            let is_chosen = given != default || stored.is_some_and(|stored| replaces(value, stored));
            is_chosen.then_some(value)
        }

        let given = Self::of(config);
        let default = Self::of(&BusConfig::default());
        let size = pick(given.size, default.size, stored.size, |(new_soft, new_max), (old_soft, old_max)| {
            let may_lower = may_drop && (old_soft, old_max) != UNLIMITED;
            may_lower || (new_soft >= old_soft && new_max >= old_max)
        });
        let age_ms_max = pick(given.age_ms_max, default.age_ms_max, stored.age_ms_max, |new, old| {
            (may_drop && old.is_some()) || new.unwrap_or(u64::MAX) >= old.unwrap_or(u64::MAX)
        });
        let replay_events_max =
            pick(given.replay_events_max, default.replay_events_max, stored.replay_events_max, |new, old| {
                (may_drop && old < u64::MAX) || new >= old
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

    /// Returns these limits, without a size limit unless they have one.
    #[must_use]
    pub fn or_unlimited(self) -> Self {
        Self { size: self.size.or(Some(UNLIMITED)), ..self }
    }

    /// Whether a caller has chosen a size above which the bus drops events.
    #[must_use]
    pub fn has_chosen_size(self) -> bool {
        self.size.is_some_and(|size| size != UNLIMITED)
    }

    /// Checks that a request by age or size may drop the events before `to`, in a directory with these stored limits.
    ///
    /// # Errors
    /// Returns [`DropsTagged`] if the journal has tags, and no caller has chosen a size limit.
    pub fn check_compaction(self, events: &View<EventFraming>, to: Seq) -> Result<(), DropsTagged> {
        let is_refused = to > events.first() && has_tags(events) && !self.has_chosen_size();
        if is_refused { Err(DropsTagged) } else { Ok(()) }
    }

    /// Returns `config` with these limits. Without a size limit, only a chosen limit applies to replays.
    #[must_use]
    pub fn apply(self, mut config: BusConfig) -> BusConfig {
        if let Some((compact_above, bytes_max)) = self.size {
            config.retention.compact_above = compact_above;
            config.retention.bytes_max = bytes_max;
        }
        config.retention.age_ms_max = self.age_ms_max.unwrap_or(config.retention.age_ms_max);
        let default_replay = if self.size == Some(UNLIMITED) { u64::MAX } else { config.replay_events_max };
        config.replay_events_max = self.replay_events_max.unwrap_or(default_replay);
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
    /// Like `Given`, but the bus keeps all events unless a size limit is given or stored.
    Server(BusLimits),
    /// The settings, for this opening only. The stored limits stay, and no loss is accepted.
    Maintenance,
}

impl LimitsFrom {
    /// Returns the limits in effect, and the intent with which the journals open. `manifests` are those of
    /// the events and of the subscriptions. Both have the limits, so that the loss of one does not lower
    /// them.
    #[must_use]
    pub fn resolve(self, config: &BusConfig, may_drop: bool, manifests: &[Manifest]) -> (BusLimits, Intent) {
        let stored = stored_limits(manifests.iter());
        let given = match self {
            Self::Settings => BusLimits::chosen(config, stored, may_drop),
            Self::Given(limits) => limits,
            Self::Server(limits) => limits.or(stored).or_unlimited(),
            Self::Maintenance => stored,
        };

        let is_maintenance = matches!(self, Self::Maintenance);
        let accepts = if is_maintenance { Accepts::Lasting } else { Accepts::LostEvents };
        let intent = Intent { limits: given.or(stored), ..Intent::new(accepts) };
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

/// Returns limits that keep all events, if the default size limit in `limits` must not apply to this directory:
///
/// - The events have tags.
/// - The stored limits are lost.
/// - A plain journal with events becomes a bus, and the caller has not set `may_drop`.
#[must_use]
pub fn keeps_all(
    events: &View<EventFraming>,
    [own, subscriptions]: [&Survey; 2],
    limits: BusLimits,
    may_drop: bool,
) -> Option<BusLimits> {
    let is_plain =
        subscriptions.files.is_empty() && subscriptions.manifest.is_none() && !own.has_subscriptions();
    let is_converted = is_plain && !may_drop && events.first() < events.written_end();
    let is_protected = limits.size.is_none() && (is_converted || outgrows_default(own, Some(subscriptions)));
    is_protected.then_some(limits.or_unlimited())
}

/// Returns the limits that the manifest of an opening journal stores, and the appends that they allow. This applies
/// to every opener, because a program can also open the events of a bus as a store.
pub(super) fn settle_limits(own: &Survey, others: &[&Survey], intent: Intent) -> (BusLimits, Admits) {
    let is_events = own.name.as_str() == EVENT_JOURNAL;
    let partner = Survey::find(others, if is_events { SUBSCRIPTIONS } else { EVENT_JOURNAL });
    let manifests = [Some(own), partner].into_iter().flatten().filter_map(Survey::manifest);
    let limits = intent.limits.or(stored_limits(manifests));

    let has_records = |survey: &Survey| {
        !survey.files.is_empty() && !survey.manifest().is_some_and(|manifest| manifest.has_events)
    };
    let is_bus =
        intent.accepts == Accepts::LostEvents || own.has_subscriptions() || partner.is_some_and(has_records);
    if !is_events || !is_bus || limits.size.is_some() {
        (limits, Admits::Everything)
    } else if outgrows_default(own, partner) {
        (limits.or_unlimited(), Admits::Everything)
    } else {
        (limits, Admits::Plain)
    }
}

/// Returns each limit from the first manifest that has it.
fn stored_limits<'a>(manifests: impl Iterator<Item = &'a Manifest>) -> BusLimits {
    manifests.fold(BusLimits::default(), |limits, manifest| limits.or(manifest.limits))
}

/// Whether a bus without a stored size limit must keep all events: they have tags, or both manifests are lost, and
/// may have stated that.
fn outgrows_default(events: &Survey, subscriptions: Option<&Survey>) -> bool {
    let are_limits_lost =
        events.manifest_error(&[events]).is_some() && subscriptions.and_then(Survey::manifest).is_none();
    are_limits_lost || events.extent.as_ref().is_some_and(|extent| extent.has_tags)
}

pub(super) fn has_tags<F: Framing>(view: &View<F>) -> bool {
    view.segments().any(|segment| segment.layout().has_tags())
}

/// Decides whether a bus may open with this budget.
///
/// # Errors
/// Returns a [`BusRefusal`] if the bus would lose all subscriptions, or drop events that no caller agreed to
/// drop.
pub fn check_bus(
    events: &View<EventFraming>,
    subscriptions: &Survey,
    budget: &Budget,
    may_drop: bool,
) -> Result<(), BusRefusal> {
    let limit = budget.config.retention.bytes_max;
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
            let size = BusLimits::chosen(&config, stored, false).or(stored).size;
            assert_eq!(size, Some((expected.0 * mib, expected.1 * mib)));
        }
    }
}
