//! Appends imported events to the journal. If the journal already has an event with the same number, compares
//! the two.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use strandline::EventJournal;
use strandline::raw::RecordIter;
use strandline_core::base::Verify;
use strandline_core::directory::Accepts;
use strandline_core::storage::{EventDraft, OwnedDraft};
use strandline_core::{Config, EventFraming, JournalName, Seq};

use super::Flags;
use super::imported::Imported;
use super::renumbered::Renumbered;
use crate::input::lock_flags::LockFlags;
use crate::input::membership::check_writable;
use crate::input::values::place::InputPlace;
use crate::outcome::{Failure, problem};
use crate::output::extent::Extent;
use crate::signals;

/// The approximate size of the events that are appended together, in bytes.
const BATCH_BYTES: usize = 4 << 20;
/// The time after which an event is appended, even if slow input keeps arriving.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// Writes to a journal. Opens the journal when the first event arrives, because a new journal begins with the
/// number of this event.
pub(super) struct Writer {
    directory: PathBuf,
    lock: LockFlags,
    verify: Verify,
    name: JournalName,
    /// Whether exported events get new numbers.
    renumber: bool,
    journal: Option<EventJournal>,
    /// The number that the next appended event gets.
    next: Seq,
    pub(super) waiting: Waiting,
    /// Reads the events that the journal already has, to compare them with the input.
    existing: Option<RecordIter<EventFraming>>,
    /// The number of input events that the journal already had.
    pub(super) repeated: u64,
    pub(super) summary: Extent,
    renumbered: Renumbered,
}

/// The events that are added, but not appended yet.
#[derive(Default)]
pub(super) struct Waiting {
    pub(super) events: Vec<Imported>,
    /// The lengths of their atomic batches.
    batches: Vec<usize>,
    pub(super) bytes: usize,
    since: Option<Instant>,
}

impl Writer {
    pub(super) fn new(flags: &Flags, name: JournalName) -> Self {
        Self {
            directory: flags.directory.clone(),
            verify: flags.verify.into(),
            lock: flags.lock,
            name,
            renumber: flags.renumber,
            journal: None,
            next: Seq::ZERO,
            waiting: Waiting::default(),
            existing: None,
            repeated: 0,
            summary: Extent::default(),
            renumbered: Renumbered::new(flags.renumber),
        }
    }

    /// Adds the events of an atomic batch, or none of them. They are durable after [`append`](Self::append).
    pub(super) fn add(&mut self, events: Vec<Imported>) -> Result<(), Failure> {
        let Some(first) = events.first().map(|first| first.place) else { return Ok(()) };
        let mut new = Vec::new();
        for mut event in events {
            if self.is_new(&event, new.len(), first)? {
                let number = self.next.get().saturating_add(new.len() as u64);
                self.renumbered.prepare(&mut event, number);
                new.push(event);
            }
        }

        self.next = Seq::new(self.next.get().saturating_add(new.len() as u64));
        self.waiting.bytes += new.iter().map(|event| weight(&event.event)).sum::<usize>();
        if !new.is_empty() {
            self.waiting.batches.push(new.len());
        }
        self.waiting.events.append(&mut new);
        Ok(())
    }

    /// Appends the added events if they are many, or have waited long.
    pub(super) fn append_if_due(&mut self) -> Result<(), Failure> {
        if self.waiting.bytes >= BATCH_BYTES {
            return self.append();
        }
        if self.waiting.bytes == 0 {
            return Ok(());
        }
        let since = self.waiting.since.get_or_insert_with(Instant::now);
        if since.elapsed() >= WAIT_MAX { self.append() } else { Ok(()) }
    }

    /// Checks the number of an event that follows `earlier` new events of its batch, which begins at
    /// `first`. Returns false if the journal already has the event.
    fn is_new(&mut self, event: &Imported, earlier: usize, first: InputPlace) -> Result<bool, Failure> {
        let refused = |reason: String| problem!("{}", first.first_missing("imported", &reason));
        let number = if self.renumber { None } else { event.sequence.map(Seq::new) };
        if number.is_some_and(|number| number == Seq::ZERO || number > Seq::LAST) {
            return Err(refused(format!("`sequence` must be a number from 1 to {}", Seq::LAST)));
        }
        if self.journal.is_none() {
            self.open(number)?;
        }

        let next = Seq::new(self.next.get().saturating_add(earlier as u64));
        match number {
            Some(number) if number < next && self.has(event, number)? => Ok(false),
            Some(number) if number < next && event.event.tags().is_erased() => Err(refused(format!(
                "event {number} is erased in the input, but the journal has another event or a payload there; import everything into a new directory"
            ))),
            Some(number) if number < next => Err(refused(format!(
                "the journal has another event with the number {number}, or begins after event {number}; import everything into a new directory, or add --renumber"
            ))),
            Some(number) if number > next => Err(refused(format!(
                "event {number} cannot follow event {}, because the events between them are missing; import a complete export, or add --renumber",
                next.previous()
            ))),
            _ => Ok(true),
        }
    }

    /// Whether any event of the input has been appended.
    pub(super) const fn has_appended(&self) -> bool {
        self.summary.count > 0
    }

    pub(super) fn close(&mut self) -> Result<(), Failure> {
        let Some(journal) = self.journal.take() else { return Ok(()) };
        journal.close().map_err(Failure::problem)
    }

    pub(super) fn warn_of_new_numbers(&mut self) {
        if self.has_appended() {
            self.renumbered.warn(&self.directory);
        }
    }

    /// Opens the journal. If the journal is new, its first event gets the number `first_seq`.
    fn open(&mut self, first_seq: Option<Seq>) -> Result<(), Failure> {
        let directory = match LockFlags::default().open(&self.directory) {
            Ok(directory) => directory,
            Err(_) => signals::undeferred(|| self.lock.open(&self.directory))?,
        };
        let config = Config { first_seq, preallocate_bytes: 0, verify: self.verify, ..Config::default() };
        let (journal, _) =
            EventJournal::open_as_stored(&directory, self.name.as_str(), config, Accepts::Nothing)
                .map_err(|error| Failure::from(error).at(&self.directory))?;
        check_writable(&directory, &self.directory, &journal)?;
        self.next = journal.durable_end();
        if first_seq == Some(self.next) && journal.events(..).next().is_none() {
            self.renumbered.begin_at(self.next.get());
        }
        self.journal = Some(journal);
        Ok(())
    }

    /// Appends the added events, and makes them durable.
    pub(super) fn append(&mut self) -> Result<(), Failure> {
        let Waiting { events: waiting, batches, .. } = std::mem::take(&mut self.waiting);
        let Some(journal) = &self.journal else { return Ok(()) };
        if waiting.is_empty() {
            return Ok(());
        }

        let first = journal.durable_end();
        let drafts: Vec<_> = waiting.iter().map(|imported| imported.event.as_draft()).collect();
        let mut rest = drafts.as_slice();
        let batches = batches.into_iter().filter_map(|len| rest.split_off(..len));
        let appended = journal.append_batches(batches.map(|batch| batch.iter().copied()));

        let count = match &appended {
            Ok(_) => waiting.len() as u64,
            Err(error) => error.appended,
        };
        self.summary.add(Extent::of(first..Seq::new(first.get() + count)));
        appended.map(drop).map_err(|error| {
            let event = usize::try_from(count).ok().and_then(|count| waiting.get(count));
            let place = event.map_or(InputPlace::FIRST, |event| event.place);
            problem!("{}", place.not_appended("imported", &error.source, &self.directory))
        })
    }

    /// Returns whether the journal has this event with this number.
    fn has(&mut self, event: &Imported, number: Seq) -> Result<bool, Failure> {
        self.append()?;
        let Some(journal) = &self.journal else { return Ok(false) };
        let mut next = self.existing.as_mut().and_then(Iterator::next);
        if !matches!(&next, Some(Ok(found)) if found.seq() == number) {
            next = self.existing.insert(journal.events(number..)).next();
        }
        let found = next.transpose().map_err(Failure::problem)?;

        let is_same = found.is_some_and(|found| {
            let line = event.event.as_draft();
            // An export from before an erasure still has the payload, which must not come back as a new event.
            let line = if found.is_erased() { EventDraft { payload: &[], ..line } } else { line };
            found.seq() == number && line == found.as_event().verbatim().into()
        });
        if is_same {
            self.repeated += 1;
            self.renumbered.note_repeated(number.get());
        }
        Ok(is_same)
    }
}

/// Returns the approximate memory that an event needs.
fn weight(event: &OwnedDraft) -> usize {
    event.as_draft().payload.len() + event.tags().iter().map(str::len).sum::<usize>() + 256
}
