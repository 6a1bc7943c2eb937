//! The replay check in one pass: it executes the records of both journals while scans verify them.

use bytes::Bytes;

use super::check::{CheckError, CheckScope, CheckStep, Checked, ReplayCheck};
use super::digest::Digester;
use super::error::SessionJournal;
use super::execution::{Execution, FirstRecords};
use super::restore::Origin;
use super::source::FromScan;
use crate::base::IoFailure;
use crate::{Engine, Listing, ReadRequest, RecordFraming, Report, View};

/// A replay check that gets its records from scans of both journals. Each byte is read and verified once.
/// Both scans run to the end even if the check fails, so the verdict on each journal does not depend on the
/// check. Apart from the sparse indexes of the scans, the memory use does not grow with the length of the
/// session.
///
/// A [`Cursor`](crate::Cursor) also reads records, but could not replace a scan. It does not compare marks
/// with the records, and reads nothing after the last record.
#[derive(Debug)]
pub struct ScanningCheck<E: Engine, D> {
    check: ReplayCheck<E, D, FromScan>,
    is_running: bool,
    /// `None` while the check is running, and after it was given up.
    result: Option<Result<Checked, CheckError<E::Error>>>,
}

/// The result of a [`ScanningCheck`].
#[derive(Debug)]
pub struct Found<X> {
    /// The result of scanning the journal `input`.
    pub input: (View<RecordFraming>, Report),
    /// The result of scanning the journal `events`.
    pub events: (View<RecordFraming>, Report),
    /// The result of checking all records that the scans verified. It is valid only if both verdicts confirm
    /// that no records are missing. `None` after [`ScanningCheck::give_up`].
    pub checked: Option<Result<Checked, CheckError<X>>>,
}

impl<E: Engine, D: Digester> ScanningCheck<E, D> {
    /// Creates a check of the journals in these files. `digest` must already contain the events before
    /// `origin`.
    #[must_use]
    pub fn new(origin: Origin<E>, input: Listing, events: Listing, digest: D) -> Self {
        let needs = FirstRecords::of(&origin);
        let commands = FromScan::new(input, needs.input);
        let execution = Execution::of(origin, commands, FromScan::new(events, needs.log));
        Self { check: ReplayCheck::of(execution, digest), is_running: true, result: None }
    }

    /// Extends the check. Call this before the first poll.
    #[must_use]
    pub fn with_scope(self, scope: CheckScope<E>) -> Self {
        Self { check: self.check.with_scope(scope), ..self }
    }

    /// Returns the next read. Pass its result to [`handle_read`](Self::handle_read). Returns `None` at the
    /// end of both journals; then call [`finish`](Self::finish).
    ///
    /// # Panics
    /// Panics if the engine panics.
    pub fn poll(&mut self) -> Option<(SessionJournal, ReadRequest)> {
        if self.is_running {
            self.result =
                match self.check.poll_step(|execution| execution.poll_from(|source, _| Ok(source.poll()))) {
                    Ok(CheckStep::Read(side, request)) => return Some((side, request)),
                    Ok(CheckStep::Same(checked)) => Some(Ok(checked)),
                    Err(error) => Some(Err(error)),
                };
            self.is_running = false;
        }
        let next_read = |side| Some((side, self.check.execution.source(side).next_read()?));
        next_read(SessionJournal::Events).or_else(|| next_read(SessionJournal::Input))
    }

    /// Takes the result of a read. If the read failed, the verdict of the scan reports it.
    ///
    /// # Panics
    /// Panics if no read of this journal was requested.
    pub fn handle_read(&mut self, side: SessionJournal, answer: Result<Bytes, IoFailure>) {
        self.check.execution.source_mut(side).handle_read(answer);
    }

    /// Stops the check after a panic of the engine. The scans continue.
    pub fn give_up(&mut self) {
        self.is_running = false;
        self.result = None;
    }

    /// Returns the number of applied commands and the number of all commands. The latter is an estimate until
    /// the scan of the input ends.
    #[must_use]
    pub fn progress(&self) -> (u64, u64) {
        let records = self.check.execution.source(SessionJournal::Input).records();
        // The first record is the setup.
        (self.check.commands(), records.saturating_sub(1))
    }

    /// Returns the result, or `None` before the end of both journals.
    #[must_use]
    pub fn finish(self) -> Option<Found<E::Error>> {
        let needs = self.check.execution.needs();
        let [input, events] = self.check.execution.into_sources();
        let (input, input_report) = input.finish()?;
        let (events, events_report) = events.finish()?;
        // A scan returns all records that are in the files, even if they were trimmed.
        let input = input.with_trimmed();
        let events = events.with_trimmed();

        let checked =
            self.result.map(|result| needs.check(&input, &events).map_err(CheckError::from).and(result));
        let found = Found { input: (input, input_report), events: (events, events_report), checked };
        (!self.is_running).then_some(found)
    }
}
