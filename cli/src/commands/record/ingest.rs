//! Reads the input, and appends its events to the journal.

use std::path::Path;
use std::sync::mpsc::SyncSender;

use anyhow::anyhow;
use strandline::raw::Ticket;
use strandline::{AppendError, Journal};
use strandline_core::storage::{EventDraft, OwnedDraft};
use strandline_core::store::erase::Copies;
use strandline_core::{EventFraming, Seq};

use crate::input::event_lines::{Defaults, EventLine, parse_value};
use crate::input::values::explain::Bad;
use crate::input::values::place::InputPlace;
use crate::input::values::{Halt, Input, Step};
use crate::outcome::{Failure, warn};

/// A line that was appended to the journal and is not committed yet.
pub(super) struct AppendedLine {
    pub(super) place: InputPlace,
    /// Waits for the commit of the event.
    pub(super) ticket: Ticket<EventFraming>,
}

/// The result of reading the input.
#[derive(Debug, Default)]
pub(super) struct Ingested {
    /// The number of bad lines that were skipped.
    pub(super) skipped: u64,
    /// Whether a wrong comma or bracket was skipped.
    pub(super) has_faults: bool,
    /// The line at which reading stopped before the end of the input, if any.
    pub(super) stop: Option<Stop>,
}

/// The first line that is not known to be recorded. Only after `AppendError::Poisoned` can the journal still
/// contain it or later lines.
#[derive(Debug)]
pub(super) enum Stop {
    /// The line is not an event.
    Bad(InputPlace, Bad),
    Input(Halt),
    /// The journal did not accept the line, or its commit failed.
    Append(InputPlace, AppendError),
}

impl Stop {
    /// Returns the failure to report: the line, the reason, and how to continue.
    pub(super) fn into_failure(self, directory: &Path) -> Failure {
        const STORED: &str = "recorded";
        Failure::problem(anyhow!(match self {
            Self::Bad(place, bad) => {
                place.first_missing(STORED, &bad.or_advice("correct it, or skip it with --skip-bad"))
            }
            Self::Append(place, error) => place.not_appended(STORED, &error, directory),
            Self::Input(halt) => return halt.failure(|reason| halt.place.first_missing(STORED, reason)),
        }))
    }
}

/// Which lines are bad, and what happens to them.
pub(super) struct LineRules {
    pub(super) skip_bad: bool,
    /// Whether a line that one of our commands has printed is bad.
    pub(super) refuses_own_lines: bool,
}

/// Reads, checks and appends lines.
pub(super) struct Ingest {
    journal: Journal<EventFraming>,
    /// Whether to continue after a bad line.
    rules: LineRules,
    receipts: SyncSender<AppendedLine>,
    /// The sequence number that the next event must get. `None` before the first event. If a commit fails,
    /// its lines are lost, and the journal reuses their numbers. Because of this field, the journal then
    /// refuses the next event. Otherwise, that event would take the place of a lost line.
    next: Option<Seq>,
    ingested: Ingested,
}

impl Ingest {
    pub(super) fn new(
        journal: Journal<EventFraming>,
        rules: LineRules,
        receipts: SyncSender<AppendedLine>,
    ) -> Self {
        Self { journal, rules, receipts, next: None, ingested: Ingested::default() }
    }

    /// Reads the whole input.
    pub(super) fn run(mut self, mut input: Input, defaults: &Defaults) -> Ingested {
        self.ingested.stop = self.append_all(&mut input, defaults);
        self.ingested
    }

    fn check(&self, event: &EventLine<'_>) -> Result<(), Bad> {
        event.refuse_if_forged()?;
        if self.rules.refuses_own_lines { event.refuse_if_own() } else { Ok(()) }
    }

    /// Appends lines until the input ends. Returns the line at which it stopped earlier, if any.
    fn append_all(&mut self, input: &mut Input, defaults: &Defaults) -> Option<Stop> {
        let mut copies = Copies::default();
        loop {
            let (place, parsed) = match input.next() {
                Ok(Step::Value { place, text, is_first }) => (place, parse_value(text, is_first, defaults)),
                Ok(Step::Bad(place, bad)) => (place, Err(bad)),
                Ok(Step::Pause | Step::Unreadable { .. }) => continue,
                Ok(Step::End) => return None,
                Err(halt) => return Some(Stop::Input(halt)),
            };
            let parsed = match parsed {
                Ok(Some(event)) => {
                    self.check(&event).and_then(|()| event.tagged()).map(|tagged| (tagged, event))
                }
                Ok(None) => continue,
                Err(bad) => Err(bad),
            };
            let (tagged, event) = match parsed {
                Ok(valid) => valid,
                Err(bad) if self.rules.skip_bad && !bad.has_text => {
                    warn(format_args!("{place}: {bad}"));
                    self.ingested.has_faults = true;
                    continue;
                }
                Err(bad) if self.rules.skip_bad => {
                    warn(format_args!("{place} was not recorded: {bad}"));
                    self.ingested.skipped += 1;
                    continue;
                }
                Err(bad) => return Some(Stop::Bad(place, bad)),
            };

            let mut draft = tagged.as_ref().map_or_else(|| event.draft(), OwnedDraft::as_draft);
            let changed = event.renumber(&mut copies);
            if let Some(changed) = &changed {
                draft.payload = changed.as_bytes();
            }
            match self.append(draft) {
                Ok(ticket) => {
                    self.next = Some(ticket.seq().next());
                    // Sending fails only if the main thread has stopped, because an earlier line was lost.
                    self.receipts.send(AppendedLine { place, ticket }).ok()?;
                }
                // Earlier lines were lost. The main thread waits for these lines and reports their loss.
                Err(AppendError::NotNext { .. }) => return None,
                Err(error) => return Some(Stop::Append(place, error)),
            }
        }
    }

    fn append(&self, draft: EventDraft<'_>) -> Result<Ticket<EventFraming>, AppendError> {
        loop {
            let appended = match self.next {
                Some(next) => self.journal.append_nowait_if_next(next, draft),
                None => self.journal.append_nowait(draft),
            };
            match appended {
                // Too many records wait for a commit, so this commits them first. If that fails, the next
                // append returns the error.
                Err(AppendError::Full { .. }) => drop(self.journal.flush()),
                appended => return appended,
            }
        }
    }
}
