//! Reads the state that an event bus would have after opening it. Takes no lock and changes nothing. A bus
//! has two journals: one with its events, and one with its subscriptions.

use std::path::Path;

use strandline::bus::{BusConfig, BusOpenError, BusSettings, EventBusError, SubscriptionStatus};
use strandline::maintenance::Inspection;
use strandline::tools::{LimitsFrom, faults_of, open_to_read, read_subscriptions, reread};
use strandline::{Directory, OpenError, random_seed, timestamp};
use strandline_core::base::{Monotonic, Verify};
use strandline_core::bus::{EventBus, Restore};
use strandline_core::directory::{EVENT_JOURNAL, Fault, FaultKind, SUBSCRIPTIONS};
use strandline_core::storage::manifest::BusLimits;
use strandline_core::storage::{ScanOptions, Verdict};
use strandline_core::{EventFraming, Framing, ReadUpTo, RecordFraming, Seq, View};

use crate::input::source::Source;
use crate::outcome::{Failure, Outcome, cannot_run, problem, warn};
use crate::output::verdict::Finding;

/// The number of attempts to read both journals in a consistent state. A running writer can change one
/// journal while the other is read. After the last attempt, the states of the two journals may be from
/// slightly different times.
const TRIES: usize = 5;

/// Opens a bus to change its subscriptions or to trim it. Retention drops nothing, and the stored limits
/// stay.
pub(crate) fn open_to_maintain(directory: &Directory) -> Result<strandline::bus::EventBus, Failure> {
    let mut settings = BusSettings::keep_all();
    // A journal writes zeros in advance to make syncs of new events faster. No event is published here.
    settings.events.preallocate_bytes = 0;
    match strandline::bus::EventBus::open_limited(directory, settings, LimitsFrom::Maintenance) {
        Err(BusOpenError::Journal(OpenError::Incomplete(fault))) => Err(refusal(&fault)),
        Err(error) => Err(error.into()),
        Ok((bus, _report)) => Ok(bus),
    }
}

/// Returns the failure of a step of maintenance, unless its cause is a full disk.
pub(crate) fn unless_full(result: Result<(), EventBusError>) -> Result<(), Failure> {
    match result {
        Err(EventBusError::NoSpace) => Ok(()),
        other => other.map_err(Failure::problem),
    }
}

/// Returns the faults of the journals of a bus.
fn faults_in(directory: &Path) -> Result<Vec<Fault>, Failure> {
    let mut faults = faults_of(&open_to_read(directory)?)?;
    faults.retain(|fault| [EVENT_JOURNAL, SUBSCRIPTIONS].contains(&fault.journal.as_str()));
    Ok(faults)
}

fn refusal(Fault { journal, kind, .. }: &Fault) -> Failure {
    problem!(
        "journal `{journal}`: {kind}; the command is refused, because it would hide this; run `strandline doctor`, then restore the files or run `strandline accept-loss`"
    )
}

/// Returns the size of all files of both journals.
fn bytes_of(events: &Source, records: Option<&Source>) -> Result<u64, Failure> {
    let mut bytes = events.side_files().iter().map(|(_, _, len)| len).sum();
    for source in [Some(events), records].into_iter().flatten() {
        let files = source.files()?;
        bytes += files.listing.bytes()
            + files.other_bytes
            + files.torn_bytes
            + source.manifest().map_or(0, |manifest| manifest.encode_file().len() as u64);
    }
    Ok(bytes)
}

/// What a bus retains.
pub(crate) struct Retained {
    /// The oldest event.
    pub(crate) first: Seq,
    /// The size of all files.
    pub(crate) bytes: u64,
}

/// The contents of both journals.
pub(crate) struct OfflineBus {
    /// The events that would remain after opening the bus.
    pub(crate) events: View<EventFraming>,
    /// The size of all files of the bus.
    pub(crate) bytes: u64,
    /// The limits that the directory stores.
    pub(crate) limits: BusLimits,
    /// Whether the directory has a journal of subscriptions. A plain journal of events has none.
    pub(crate) has_subscriptions: bool,
    /// [`Outcome::Problem`] if a journal has a fault, or a torn tail: an incomplete write at its end.
    pub(crate) outcome: Outcome,
    /// The outcome without torn tails, which a running server has while its disk is full.
    pub(crate) of_faults: Outcome,
    subscriptions: Restore,
}

impl OfflineBus {
    /// Checks that the directory contains a bus.
    pub(crate) fn check_exists(directory: &Path) -> Result<(), Failure> {
        Self::sources(directory).map(drop)
    }

    /// Returns the journal of events, and the journal of subscriptions. The latter is `None` if the directory
    /// was never opened as a bus.
    fn sources(directory: &Path) -> Result<(Source, Option<Source>), Failure> {
        let place = directory.display();
        match Source::bus(directory)? {
            (Some(events), records) => Ok((events, records)),
            (None, Some(_)) => Err(cannot_run!(
                "{place} holds subscriptions but no events: the files of event-journal were removed. Restore them, or open the bus, which then reports a gap to every subscriber"
            )),
            (None, None) => Err(cannot_run!(
                "there is no event bus in {place}: the directory has no journal named event-journal or subscriptions"
            )),
        }
    }

    /// Reads the bus of a directory, and warns about its faults.
    pub(crate) fn read(directory: &Path) -> Result<Self, Failure> {
        let bus = Self::read_unjudged(directory)?;
        let mut faults = faults_in(directory)?;
        // The gaps of these subscribers show this fault.
        faults.retain(|fault| !matches!(fault.kind, FaultKind::SubscribersAhead(_)));
        Ok(bus.warn_about(&faults))
    }

    /// Works like [`read`](Self::read), but fails if the directory must not be maintained.
    pub(crate) fn read_to_maintain(directory: &Path) -> Result<Self, Failure> {
        Self::check_exists(directory)?;
        let faults = faults_in(directory)?;
        match faults.iter().find(|fault| fault.stops_maintenance()) {
            Some(fault) => Err(refusal(fault)),
            None => Ok(Self::read_unjudged(directory)?.warn_about(&faults)),
        }
    }

    fn warn_about(self, faults: &[Fault]) -> Self {
        let of_faults = Outcome::lacking(None, faults.to_vec());
        Self { outcome: self.outcome.and(of_faults), of_faults, ..self }
    }

    /// Returns what the bus of a directory retains, without building its index.
    pub(crate) fn measure(directory: &Path) -> Result<Retained, Failure> {
        let (events, records) = Self::sources(directory)?;
        let options = ScanOptions { verify: Verify::Quick, ..ScanOptions::default() };
        let first = events.inspect_with::<EventFraming>(options)?.view.as_recovered().first();
        Ok(Retained { first, bytes: bytes_of(&events, records.as_ref())? })
    }

    /// Reads the bus of a directory, without looking for lost files.
    fn read_unjudged(directory: &Path) -> Result<Self, Failure> {
        let (events, records) = Self::sources(directory)?;
        let records = records.as_ref();
        let mut subscriptions = StoredSubscriptions::read(records)?;
        let mut tries_left = TRIES;
        let (mut view, torn_tail) = loop {
            // This reads the newest segment, and those without an index file.
            let options = ScanOptions {
                verify: Verify::Tail,
                index_events: Some(random_seed()),
                ..ScanOptions::default()
            };
            let inspection = events.inspect_with::<EventFraming>(options)?;
            let torn_tail = describe_torn_tail(&events, &inspection)?;
            let earlier_end = subscriptions.end;
            tries_left -= 1;
            if tries_left > 0 {
                subscriptions = StoredSubscriptions::read(records)?;
            }
            if subscriptions.end == earlier_end {
                break (inspection.view.as_recovered(), torn_tail);
            }
        };

        let bytes = bytes_of(&events, records)?;
        let mut limits = BusLimits::default();
        for source in [Some(&events), records].into_iter().flatten() {
            limits = limits.or(source.manifest().map(|manifest| manifest.limits).unwrap_or_default());
        }
        for (segment, kind, len) in events.side_files() {
            view.note_side_file(segment, kind, len);
        }

        if let Some(manifest) = events.manifest() {
            subscriptions.restore.set_history(manifest.history, manifest.reused_from);
        }

        let mut outcome = Outcome::Sound;
        for torn_tail in [torn_tail, subscriptions.torn_tail].into_iter().flatten() {
            warn(torn_tail);
            outcome = Outcome::Problem;
        }
        Ok(Self {
            events: view,
            bytes,
            limits,
            has_subscriptions: records.is_some(),
            outcome,
            of_faults: Outcome::Sound,
            subscriptions: subscriptions.restore,
        })
    }

    /// Restores the state of the bus in memory.
    pub(crate) fn start(self, config: BusConfig) -> StartedBus {
        let bus = self.subscriptions.start(config, Monotonic::from_millis(0), timestamp(), &self.events);
        StartedBus { bus, events: self.events }
    }
}

/// The state of a bus in memory. Changes to it are not written.
pub(crate) struct StartedBus {
    pub(crate) bus: EventBus,
    pub(crate) events: View<EventFraming>,
}

impl StartedBus {
    /// Returns the status of every subscription.
    pub(crate) fn statuses(&self) -> Vec<SubscriptionStatus> {
        self.bus.statuses(&self.events).collect()
    }

    /// Returns the durable subscription of this name. `directory` is only for the error message.
    pub(crate) fn status_of(&self, directory: &Path, name: &str) -> Result<SubscriptionStatus, Failure> {
        let status = self.statuses().into_iter().find(|status| status.name.as_deref() == Some(name));
        status.ok_or_else(|| {
            cannot_run!(
                "{} has no durable subscription {name:?}; `strandline subscriptions` lists them",
                directory.display()
            )
        })
    }
}

/// The recorded state of all subscriptions.
struct StoredSubscriptions {
    restore: Restore,
    end: Seq,
    torn_tail: Option<String>,
}

impl StoredSubscriptions {
    fn read(source: Option<&Source>) -> Result<Self, Failure> {
        let Some(source) = source else {
            return Ok(Self { restore: Restore::new(), end: Seq::ZERO, torn_tail: None });
        };
        // A running bus replaces these segments often, so one can be gone between the scan and the read.
        reread(source.disk(), || {
            let inspection = source.inspect::<RecordFraming>()?;
            let end = inspection.report.end;
            let torn_tail = describe_torn_tail(source, &inspection)?;
            let restore = read_subscriptions(inspection.reader(inspection.view.first(), ReadUpTo::Written))
                .map_err(|error| Failure::problem(error).context(source.name().to_string()))?;
            Ok::<_, Failure>(restore.map(|restore| Self { restore, end, torn_tail }))
        })?
        .map_err(Failure::problem)
    }
}

/// Describes a torn tail, if there is one. Returns an error for corruption, because records after it may be
/// missing. The positions of subscribers are then unknown.
fn describe_torn_tail<F: Framing>(
    source: &Source,
    inspection: &Inspection<F>,
) -> Result<Option<String>, Failure> {
    let finding = Finding::new(source, inspection);
    let end = inspection.report.end;
    let message =
        finding.message.map(|message| format!("{}: stopped before record {end}: {message}", source.name()));
    match (&inspection.report.verdict, message) {
        (Verdict::Refused(_), Some(message)) => Err(problem!("{message}")),
        (_, message) => Ok(message),
    }
}
