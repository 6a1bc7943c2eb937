//! Opening a bus: starts its state machine and its threads.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use strandline_core::base::SyncPolicy;
use strandline_core::bus::SizeRules;
use strandline_core::directory::LimitsFrom;
use strandline_core::storage::manifest::BusLimits;
use strandline_core::{JournalName, Report};

use super::opening::{OpenedBus, index_policy, open_bus};
use super::recording::Records;
use super::{BusCloser, BusOpenError, BusSettings, BusState, EventBus, SharedBus};
use crate::clock::{seeded, timestamp};
use crate::directory::files::directory::Directory;
use crate::directory::files::listing::ListingError;
use crate::directory::open::error::OpenError;
use crate::directory::open::scan_files::IndexPolicy;
use crate::journal::{EVENT_JOURNAL, Journal};
use crate::poisoned::Poisoned;
use crate::sync::{Locked, Mutex, thread};
use crate::threads::shifts::{Duty, Shifts};
use crate::threads::standby::{FOR_BUSES, Standby};

/// The name of the journal that holds the durable subscriptions.
pub const SUBSCRIPTIONS: &str = strandline_core::directory::SUBSCRIPTIONS;

/// The recovery reports of both journals.
#[derive(Clone, Debug)]
pub struct BusReport {
    /// The report of the journal `event-journal`.
    pub events: Report,
    /// The report of the journal `subscriptions`.
    pub subscriptions: Report,
}

impl EventBus {
    /// Opens the bus in the directory `path` with its stored limits, or creates one. The directory stays
    /// locked while the bus is open. Use [`open_with`](Self::open_with) to change the settings, or to get the
    /// recovery reports.
    ///
    /// A new bus stays within 50 MiB by dropping old events, so it refuses tags, conditions and decisions. For
    /// those, open it with [`BusSettings::keep_all`].
    ///
    /// # Errors
    /// Returns a [`BusOpenError`] if the directory or a journal cannot be opened, or the events exceed the
    /// size limit. A failed open loses no events and no acknowledgements.
    pub fn open(path: impl AsRef<Path>) -> Result<Self, BusOpenError> {
        let directory = Directory::open(path).map_err(OpenError::from)?;
        let limits = LimitsFrom::Given(BusLimits::default());
        let (bus, _report) = Self::start(&directory, BusSettings::default(), limits)?;
        Ok(bus)
    }

    /// Opens the bus of a directory, or creates one.
    ///
    /// # Errors
    /// Returns a [`BusOpenError`] if a journal cannot be opened or its events exceed the size limit. A failed
    /// open loses no events and no acknowledgements.
    pub fn open_with(
        directory: &Directory,
        settings: BusSettings,
    ) -> Result<(Self, BusReport), BusOpenError> {
        Self::start(directory, settings, LimitsFrom::Settings)
    }

    /// Works like [`open_with`](Self::open_with), with a choice of where the limits come from.
    pub(super) fn start(
        directory: &Directory,
        settings: BusSettings,
        limits: LimitsFrom,
    ) -> Result<(Self, BusReport), BusOpenError> {
        let settings = BusSettings { events: seeded(settings.events), ..settings };
        let lease = |name| Ok::<_, OpenError>(directory.lease(&JournalName::parse(name)?)?);
        let records_lease = lease(SUBSCRIPTIONS)?;
        let events_lease = lease(EVENT_JOURNAL)?;
        let OpenedBus { events, records, restore, budget, limits } =
            open_bus(directory.disk(), &settings, limits, SizeRules::default())?;

        let records_config = budget.records_config(&settings.events);
        let no_files = IndexPolicy::without_writes(&records_config);
        let (records, subscriptions) = Journal::start(records, records_lease, &records_config, no_files)?;
        let (events, report) = Journal::start(
            events,
            events_lease,
            &budget.events_config(&settings.events),
            index_policy(&budget),
        )?;

        let config = budget.config;
        events.shared().has_unreported_limit.store(limits.has_chosen_size(), Ordering::Relaxed);

        let mut core = events.with_view(|view| restore.start(config, events.monotonic(), timestamp(), view));
        if settings.may_drop_at_open {
            core.allow_retention();
        }
        let served = Mutex::new(super::node::served_store(&events, &core));
        let state = Mutex::new(BusState {
            core,
            records: Records::default(),
            retention_thread: None,
            closing: false,
            dropped: BTreeMap::new(),
            ended: None,
        });
        let inner = Arc::new(SharedBus {
            events,
            records,
            budget,
            limits,
            served,
            state,
            retention_thread: Mutex::new(None),
        });

        inner.connect_journals();
        inner.record_opening_gaps()?;
        inner.apply_retention()?;
        inner.start_retention_thread()?;
        warn_if_never_synced(settings.events.sync);

        let closer = Arc::new(BusCloser { inner: Arc::clone(&inner) });
        let report = BusReport { events: report, subscriptions };
        Ok((Self { inner, _closer: closer }, report))
    }
}

/// Subscribers receive only durable events. If nothing syncs regularly, they seem to hang.
fn warn_if_never_synced(sync: SyncPolicy) {
    let is_never_synced = matches!(sync, SyncPolicy::Never | SyncPolicy::Interval { ms: u64::MAX });
    if is_never_synced {
        tracing::warn!(
            "{EVENT_JOURNAL}: the bus delivers events only after a sync, and `SyncPolicy::{sync:?}` does not sync regularly; call `bus.events().flush()` after publishing, or use `SyncPolicy::Always` or a short `SyncPolicy::Interval`"
        );
    }
}

impl SharedBus {
    /// Lets the bus react when one of its journals stops, or is trimmed directly.
    fn connect_journals(self: &Arc<Self>) {
        // If the journal `subscriptions` stops after a failure, stop the journal of events too.
        // Without the journal `subscriptions`, a bus can neither deliver gaps nor drop events.
        let stops = Arc::downgrade(self.events.shared());
        self.records.on_stop(move |poisoned| {
            if let Some(events) = stops.upgrade() {
                events.stop(match poisoned {
                    Poisoned::Disk(poison) => Poisoned::Subscriptions(poison),
                    other => other,
                });
            }
        });

        let bus = Arc::downgrade(self);
        let prepare = move |to| bus.upgrade().map_or(to, |bus| bus.prepare_trim(to));
        self.events.shared().before_trim.get_or_init(|| Box::new(prepare));
    }

    /// If event files were lost, subscribers get gaps. This records these gaps before the first new event.
    fn record_opening_gaps(&self) -> Result<(), BusOpenError> {
        self.record(self.lock(), None)?;
        // A restore of the backup must record the gaps again, because these records are only in memory.
        if self.events.is_backup() {
            return Ok(());
        }
        let noted = self.events.shared().performer.note_gaps_recorded();
        noted.map_err(ListingError::Io).map_err(OpenError::from)?;
        Ok(())
    }

    fn start_retention_thread(self: &Arc<Self>) -> Result<(), BusOpenError> {
        let standby = Standby::get(&FOR_BUSES).map_err(BusOpenError::Thread)?;
        self.events.shared().lock().retention.shifts = Some(Shifts::new(standby));

        let for_thread = Arc::clone(self);
        let thread = thread::spawn("strandline-bus".into(), move || for_thread.run());
        let thread = thread.map_err(BusOpenError::Thread)?;
        *self.retention_thread.locked() = Some(thread);
        Ok(())
    }
}
