//! The steps that open both journals of a bus, without threads. The simulator runs them too.

use std::sync::Arc;

use strandline_core::base::Verify;
use strandline_core::bus::{Restore, SizeRules};
use strandline_core::directory::copy::Split;
use strandline_core::directory::{
    Accepts, Budget, BusRefusal, EVENT_JOURNAL, Intent, LimitsFrom, ManifestState, SUBSCRIPTIONS, check_bus,
    keeps_all,
};
use strandline_core::storage::manifest::BusLimits;
use strandline_core::storage::side::IndexHome;
use strandline_core::{Config, EventFraming, JournalName, RecordFraming, SegmentId, Seq};

use super::settings::budget;
use super::{BusOpenError, BusSettings};
use crate::directory::copy::split::split_segments;
use crate::directory::files::listing::ListingError;
use crate::directory::files::manifest::{read_manifest, unless_short};
use crate::directory::files::switch::finish_switch;
use crate::directory::inspect::offline::OfflineReader;
use crate::directory::inspect::positions::read_subscriptions;
use crate::directory::open::error::OpenError;
use crate::directory::open::scan_files::IndexPolicy;
use crate::directory::open::{Examined, Opened, open_journal, step_failed};
use crate::disk::Disk;
use crate::disk::memory::InMemory;
use crate::journal::side_files::adopt_side_files;

/// The open journals of a bus. The caller starts the bus, records its gaps, and then calls
/// [`note_gaps_recorded`](crate::Performer::note_gaps_recorded).
#[non_exhaustive]
pub struct OpenedBus {
    /// The journal of the events.
    pub events: Opened<EventFraming>,
    /// The journal of the subscriptions.
    pub records: Opened<RecordFraming>,
    /// The subscriptions.
    pub restore: Restore,
    /// The limits in effect.
    pub budget: Budget,
    /// The limits that the directory stores.
    pub limits: BusLimits,
}

/// Opens or creates the journals of a bus. It uses the seed and the time in the settings unchanged.
///
/// # Errors
/// Returns a [`BusOpenError`] if the bus is refused or the disk fails.
pub fn open_bus(
    disk: &Arc<dyn Disk>,
    settings: &BusSettings,
    from: LimitsFrom,
    rules: SizeRules,
) -> Result<OpenedBus, BusOpenError> {
    let name = JournalName::own(EVENT_JOURNAL);
    let records_name = JournalName::own(SUBSCRIPTIONS);
    finish_switch(&**disk).map_err(OpenError::from)?;

    let mut manifests = Vec::new();
    for journal in [&name, &records_name] {
        let manifest = read_manifest(&**disk, journal).map_err(ListingError::Io).map_err(OpenError::from)?;
        manifests.extend(manifest.and_then(Result::ok));
    }
    let (limits, intent) = from.resolve(&settings.bus, settings.may_drop_at_open, &manifests);
    let mut budget = budget(limits.apply(settings.bus), rules)?;
    if matches!(from, LimitsFrom::Maintenance) {
        // The stored size limit is not in effect, so new files could exceed it.
        budget.side_files_above = u64::MAX;
    }
    let config = budget.events_config(&settings.events);

    let records =
        Examined::<RecordFraming>::new(disk, &records_name, budget.records_config(&settings.events))
            .map_err(BusOpenError::from_subscriptions)?;
    let reader = OfflineReader::of(disk, &records_name, &records.view, records.view.first());
    let mut restore = read_subscriptions(reader)??;
    let examine = |config| Examined::<EventFraming>::with_policy(disk, &name, config, index_policy(&budget));
    let events = examine(config.clone())?;
    if events.survey.is_in_backup() {
        events.survey.check_backup(intent).map_err(OpenError::from)?;
        return open_backup(events, restore, settings, rules);
    }
    let surveys = [&events.survey, &records.survey];
    if let Some(limits) = keeps_all(&events.view, surveys, limits, settings.may_drop_at_open) {
        tracing::info!(
            "{EVENT_JOURNAL}: the default size limit could drop events that a program needs, so the bus keeps all events until you set a size limit"
        );
        drop((events, records));
        return open_bus(disk, settings, LimitsFrom::Given(limits), rules);
    }
    check_bus(&events.view, &records.survey, &budget, settings.may_drop_at_open)
        .map_err(|refusal| refused(refusal, events.view.first()))?;
    // Without a manifest, missing subscriptions get only a warning. With one, their loss is a fault.
    if records.survey.files.is_empty() && events.view.bytes() > 0 && events.survey.manifest.is_none() {
        tracing::warn!(
            "{SUBSCRIPTIONS}: the files are missing, although there are events; the bus opens without durable subscriptions. If it had any, restore the files from a copy"
        );
    }

    // The limits are stored before the subscriptions turn a plain journal into a bus.
    let opening = events.decide(intent)?;
    let records_opening = records.decide(intent)?;
    restore.set_own_manifest(&records_opening.manifest);
    let records = records.recover(records_opening)?;
    let mut events = events.recover(opening)?;
    let noted = unless_short(events.performer.note(ManifestState::note_subscriptions));
    noted.map_err(step_failed(&name, "write the manifest for", SegmentId(events.report.end)))?;

    let splits = Split::for_bus(events.core.view(), &budget);
    if !splits.is_empty() && config.verify != Verify::All {
        // A split reads all events, and could not report corruption as precisely.
        examine(Config { verify: Verify::All, ..config.clone() })?;
    }
    split_segments(&events, &splits, config.salt_seed).map_err(BusOpenError::Split)?;
    if !splits.is_empty() {
        events = Opened { report: events.report, faults: events.faults, ..examine(config)?.open(intent)? };
    }

    adopt_side_files(&mut events, budget.side_files_above);
    if let Some(manifest) = events.performer.stored_manifest() {
        restore.set_history(manifest.history, manifest.reused_from);
    }
    Ok(OpenedBus { events, records, restore, budget, limits: intent.limits })
}

/// Opens the events of a backup for reading. No limit applies, and the bus records its subscriptions only in memory.
fn open_backup(
    events: Examined<EventFraming>,
    mut restore: Restore,
    settings: &BusSettings,
    rules: SizeRules,
) -> Result<OpenedBus, BusOpenError> {
    let limits = BusLimits::default().or_unlimited();
    let mut budget = budget(limits.apply(settings.bus), rules)?;
    budget.side_files_above = u64::MAX;

    // A bus that continued after a loss would have to store that.
    let events = events.open(Intent::new(Accepts::Nothing))?;
    if let Some(manifest) = events.performer.stored_manifest() {
        restore.set_history(manifest.history, manifest.reused_from);
    }

    let memory: Arc<dyn Disk> = Arc::new(InMemory::default());
    let config = budget.records_config(&settings.events);
    let records = open_journal(&memory, &JournalName::own(SUBSCRIPTIONS), config, Intent::default())?;
    Ok(OpenedBus { events, records, restore, budget, limits })
}

pub(super) const fn index_policy(budget: &Budget) -> IndexPolicy {
    IndexPolicy { home: IndexHome::TagsInFiles, above: budget.side_files_above }
}

const fn refused(refusal: BusRefusal, first: Seq) -> BusOpenError {
    match refusal {
        BusRefusal::Emptied => BusOpenError::Emptied,
        BusRefusal::WouldDrop { bytes, limit, to } => {
            BusOpenError::WouldDrop { bytes, bytes_max: limit, first, last: to.previous() }
        }
    }
}
