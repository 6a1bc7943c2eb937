//! The events of a directory, as the store of named followers.

use std::path::Path;

use strandline::bus::{EVENT_JOURNAL, EventBus};
use strandline::tools::{IndexedInspection, append_failure, faults_after};
use strandline::{AppendError, Config, Directory, EventJournal, OpenError, random_seed};
use strandline_core::base::Verify;
use strandline_core::directory::Accepts;
use strandline_core::storage::{Condition, History, OwnedDraft, Position, Query, Verdict};
use strandline_core::store::named::{Matches, Search, Store};
use strandline_core::store::{self, Cause, LookedUp, Place};
use strandline_core::{JournalName, Seq};

use crate::input::directory::open_disk;
use crate::input::offline_bus::{open_to_maintain, unless_full};
use crate::input::source::Source;
use crate::outcome::{Failure, problem};

/// The events at one moment. It takes no lock, and writes nothing.
pub(crate) struct InspectedStore {
    indexed: IndexedInspection,
    history: History,
}

impl InspectedStore {
    pub(crate) fn read(directory: &Path) -> Result<Self, Failure> {
        Source::events(directory)?;
        let name = JournalName::own(EVENT_JOURNAL);
        let scanned =
            IndexedInspection::new(open_disk(directory)?, name.clone(), Verify::Quick, random_seed());
        let mut indexed = scanned.map_err(|error| Failure::from(error).at(directory))?;
        if let Verdict::Refused(refusal) = &indexed.inspection.report.verdict {
            return Err(problem!("{}: {refusal}", directory.display()));
        }
        let mut faults = faults_after(&indexed.inspection).into_iter();
        if let Some(fault) = faults.find(|fault| fault.stops_reader_of(&name)) {
            return Err(Failure::from(OpenError::from(fault)).at(directory));
        }

        let manifest = indexed.manifest().cloned().unwrap_or_default();
        indexed.inspection.view.add_manifest(&manifest);
        // Nothing proves the newest commit durable until a later one follows, but a follower may have stored it.
        indexed.inspection.view = indexed.inspection.view.as_recovered();
        let mut history = manifest.history;
        if history.current().is_none() {
            // An old journal has no history, and these positions never leave the command.
            history.branch(random_seed(), Seq::ZERO);
        }
        Ok(Self { indexed, history })
    }

    /// The oldest retained event.
    pub(crate) fn first(&self) -> Seq {
        self.indexed.inspection.view.first()
    }
}

impl Store for InspectedStore {
    async fn search(&mut self, search: &Search) -> Result<Matches, store::Failure> {
        Ok(matches_in(self.indexed.look_up(&self.history, &search.request())?))
    }

    async fn append_if(
        &mut self,
        _: &Query,
        _: Position,
        _: Option<Seq>,
        _: &[OwnedDraft],
    ) -> Result<bool, store::Failure> {
        Err(store::Failure::new(Cause::Refused, "the directory is open only for reading"))
    }
}

fn matches_in(found: LookedUp) -> Matches {
    match found {
        LookedUp::Answer(answer) => answer.into(),
        LookedUp::Unmatched(_) => unreachable!("a search appends nothing"),
    }
}

/// The events of a directory that this command has locked. A bus keeps its limits, and drops nothing.
pub(crate) struct OpenStore {
    journal: EventJournal,
    bus: Option<EventBus>,
    /// Whether the last append has failed on a full disk.
    pub(crate) is_full: bool,
}

/// Opens a journal of events that belongs to no bus. Opening it as a bus would create the journal of subscriptions.
pub(crate) fn open_only_events(directory: &Directory) -> Result<EventJournal, Failure> {
    // A quick opening would write the missing side files, whose space a trim may need.
    let config = Config { preallocate_bytes: 0, verify: Verify::All, ..Config::default() };
    let (journal, _) = EventJournal::open_as_stored(directory, EVENT_JOURNAL, config, Accepts::Lasting)?;
    Ok(journal)
}

impl OpenStore {
    pub(crate) fn open(directory: &Directory, has_subscriptions: bool) -> Result<Self, Failure> {
        let bus = has_subscriptions.then(|| open_to_maintain(directory)).transpose()?;
        let journal = match &bus {
            Some(bus) => bus.events().clone(),
            None => open_only_events(directory)?,
        };
        Ok(Self { journal, bus, is_full: false })
    }

    /// The oldest retained event.
    pub(crate) fn first(&self) -> Seq {
        self.journal.first()
    }

    /// A full disk is not a failure, because each append was durable when it returned.
    pub(crate) fn close(self) -> Result<(), Failure> {
        match self.bus {
            Some(bus) => unless_full(bus.close()),
            None => self.journal.close().map_err(Failure::problem),
        }
    }
}

impl Store for OpenStore {
    async fn search(&mut self, search: &Search) -> Result<Matches, store::Failure> {
        Ok(matches_in(self.journal.look_up(Place::Directory, &search.request(), None)?))
    }

    async fn append_if(
        &mut self,
        unmatched: &Query,
        after: Position,
        _: Option<Seq>,
        events: &[OwnedDraft],
    ) -> Result<bool, store::Failure> {
        // The lock keeps every restore out, so the number is enough.
        let condition = Condition::unmatched(unmatched.clone(), after.seq());
        let stored = self.journal.append_tagged_async(Some(&condition), events).await;
        self.is_full = matches!(stored, Err(AppendError::NoSpace));
        match stored {
            Err(AppendError::Conflict { .. }) => Ok(false),
            stored => stored.map(|_| true).map_err(append_failure),
        }
    }
}
