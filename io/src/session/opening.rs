//! The steps that create, open and resume a session, without threads. The simulator runs them too.

use std::ops::Range;

use bytes::Bytes;
use strandline_core::base::Verify;
use strandline_core::session::{
    ExecutionError, Handover, OpenRefusal, OpenRequest, Opened, Opening, Origin, Position, Recomputation,
    Resaved, Restorer, Setup, Snapshot, StoredState, setup_for,
};
use strandline_core::{Config, Engine, Report, Seq};

use super::error::guard;
use super::provenance::open_request;
use super::settings::{ENGINE_ID_BYTES_MAX, SessionSettings, session_config};
use super::{EVENTS, INPUT, STATE, SessionOpenError, SessionStopped};
use crate::directory::open::error::OpenError;
use crate::disk::Disk;
use crate::journal::error::AppendError;

/// A journal of a session, as opening uses it.
pub trait BlockingJournal: Sized {
    /// The directory of the session.
    type Directory;

    /// Returns the disk with the directory.
    fn disk(directory: &Self::Directory) -> &dyn Disk;
    /// Opens or creates a journal.
    fn open_in(directory: &Self::Directory, name: &str, config: Config) -> Result<(Self, Report), OpenError>;
    /// Returns the numbers of the durable records.
    fn retained(&self) -> Range<Seq>;
    /// Reads the durable records in a range.
    fn read_range(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), SessionStopped>>;
    /// Appends a record, and blocks until it is durable.
    fn append_durably(&mut self, record: &[u8]) -> Result<(), AppendError>;
    /// Begins to drop the records before `first`.
    fn begin_trim(&mut self, first: Seq);
}

/// The open journals of a session.
pub struct SessionJournals<J> {
    /// The setup and the commands.
    pub input: J,
    /// The events.
    pub events: J,
    /// The snapshots and skipped commands. `None` if the session has neither, and makes none.
    pub state: Option<J>,
    pub(super) input_report: Report,
    pub(super) events_report: Report,
    pub(super) request: OpenRequest,
    pub(super) stored: StoredState,
}

impl<J: BlockingJournal> SessionJournals<J> {
    /// Opens the journals, and creates the session if there is none. Also returns whether it existed.
    pub fn open_or_create<E: Engine>(
        directory: &J::Directory,
        setup: &[u8],
        settings: &SessionSettings,
    ) -> Result<(Self, bool), SessionOpenError<E::Error>> {
        match Self::open_with_setup::<E>(directory, setup, settings) {
            Err(SessionOpenError::NoSession) => Ok((Self::create::<E>(directory, setup, settings)?, false)),
            opened => Ok((opened?, true)),
        }
    }

    /// Opens the journals of a session that has this setup.
    pub(super) fn open_with_setup<E: Engine>(
        directory: &J::Directory,
        setup: &[u8],
        settings: &SessionSettings,
    ) -> Result<Self, SessionOpenError<E::Error>> {
        let journals = Self::open(directory, settings)?;
        let first = read_one(&journals.input, Seq::ZERO)?;
        match journals.stored.other_setup(first.as_deref(), Setup { engine: E::ID, setup }) {
            Some(recorded) => Err(SessionOpenError::OtherSetup { recorded }),
            None => Ok(journals),
        }
    }

    pub(super) fn create<E: Engine>(
        directory: &J::Directory,
        setup: &[u8],
        settings: &SessionSettings,
    ) -> Result<Self, SessionOpenError<E::Error>> {
        const { assert!(E::ID.len() <= ENGINE_ID_BYTES_MAX, "the ID of an engine has at most 255 bytes") };
        guard(Seq::ZERO, || E::start(setup))?.map_err(SessionOpenError::Start)?;
        let mut journals =
            Self::open_if(directory, settings, |request, input| request.check_create(input, None))?;
        journals.request.check_create(None, Some(journals.events_report.end))?;
        // The session exists once this record is durable.
        journals.input.append_durably(&Setup { engine: E::ID, setup }.encode())?;
        Ok(journals)
    }

    pub(super) fn open<X>(
        directory: &J::Directory,
        settings: &SessionSettings,
    ) -> Result<Self, SessionOpenError<X>> {
        Self::open_if(directory, settings, |request, input| request.check_open(input.map(|input| input.end)))
    }

    /// Calls `check` before and after it opens the journal `input`, so that a refusal creates no further journal.
    fn open_if<X>(
        directory: &J::Directory,
        settings: &SessionSettings,
        check: fn(&OpenRequest, Option<Range<Seq>>) -> Result<(), OpenRefusal>,
    ) -> Result<Self, SessionOpenError<X>> {
        let request = open_request(J::disk(directory), settings.rebuild_events, settings.skip)?;
        check(&request, None)?;
        let (input, input_report) = J::open_in(directory, INPUT, session_config(&settings.input, Seq::ZERO))?;
        let commands = input.retained();
        check(&request, Some(commands.clone()))?;
        let (state, stored) = open_state(directory, settings, request.has_state)?;
        let config = session_config(&settings.events, request.first_event(&stored, commands.start));
        let (events, events_report) = J::open_in(directory, EVENTS, config)?;
        Ok(Self { input, events, state, input_report, events_report, request, stored })
    }

    /// Resumes the session. Call this once. `execute` gets a start and a command to skip. It applies the recorded
    /// commands, and makes their missing events durable. Returns its result, the start and the record of the setup.
    pub fn resume<E: Engine, T>(
        &mut self,
        execute: impl FnMut(&mut Self, Origin<E>, Option<Seq>) -> Result<T, SessionOpenError<E::Error>>,
    ) -> Result<(T, Opened, Option<Bytes>), SessionOpenError<E::Error>> {
        let request = std::mem::take(&mut self.request);
        let stored = std::mem::take(&mut self.stored);
        stored.check_owner(E::ID).map_err(SessionOpenError::Execution)?;
        let mut opening = Opening::new(request, stored, self.input.retained(), self.events.retained())
            .map_err(SessionOpenError::Execution)?;
        let executed = self.start_engine(&mut opening, execute)?;
        let opened = opening.finish(self.state.as_ref().map(J::retained).unwrap_or_default());
        append_state(&mut self.state, &opened.records)?;
        if let Some(state) = &mut self.state {
            state.begin_trim(opened.state_first);
        }

        let setup = match &opened.start.snapshot {
            Some(snapshot) => Some(snapshot.setup.clone()),
            None if opened.handovers.is_empty() => read_one(&self.input, Seq::ZERO)?,
            None => read_one(&self.input, Seq::ZERO)?.map(|setup| setup_for(E::ID, &setup)),
        };
        Ok((executed, opened, setup))
    }

    /// Starts an engine where `opening` decides, and again with the setup if the snapshot is in doubt.
    fn start_engine<E: Engine, T>(
        &mut self,
        opening: &mut Opening,
        mut execute: impl FnMut(&mut Self, Origin<E>, Option<Seq>) -> Result<T, SessionOpenError<E::Error>>,
    ) -> Result<T, SessionOpenError<E::Error>> {
        let restored = restore_start(self.state.as_ref(), opening)?;
        append_state(&mut self.state, &opening.check_skip()?)?;
        opening.check_lost().map_err(SessionOpenError::Execution)?;

        let snapshot = opening.snapshot().map(|snapshot| snapshot.position.command);
        let skipped = opening.skipped().to_vec();
        let skip = opening.skip();
        let handover = opening.handover().cloned();
        let mut execute = |journals: &mut Self, origin, skip| {
            let origin = recompute(&journals.input, origin, handover.as_ref(), skip)?;
            execute(journals, origin, skip)
        };
        let mut error = match execute(self, Origin { restored, skipped: skipped.clone() }, skip) {
            Ok(executed) => return Ok(executed),
            Err(error) => error,
        };

        if let Some(command) = failed_command(&error)
            && opening.handle_difference()
        {
            tracing::warn!(
                "the restored engine fails at command {command}; all commands are applied again to test the snapshot"
            );
            match execute(self, Origin { restored: None, skipped }, skip) {
                Ok(executed) => return Ok(executed),
                // This build does not even reach the snapshot, so the first error is the one to resolve.
                Err(second) if failed_command(&second).is_some_and(|failed| Some(failed) <= snapshot) => {}
                Err(second) => error = second,
            }
        }
        Err(match error {
            SessionOpenError::Execution(error) => SessionOpenError::Execution(opening.explain(error)?),
            error => error,
        })
    }
}

/// Returns the payload of a record, if it is retained.
pub(super) fn read_one(journal: &impl BlockingJournal, seq: Seq) -> Result<Option<Bytes>, SessionStopped> {
    if !journal.retained().contains(&seq) {
        return Ok(None);
    }
    let record = journal.read_range(seq..seq.next()).next().transpose()?;
    Ok(record.map(|(_, payload)| payload))
}

/// Restores the engine of the snapshot that `opening` has chosen. Returns `None` to start with the setup.
pub(super) fn restore_start<E: Engine>(
    state: Option<&impl BlockingJournal>,
    opening: &mut Opening,
) -> Result<Option<(E, Position)>, SessionOpenError<E::Error>> {
    match restore_engine(state, opening.snapshot(), &[], Some(opening)) {
        Err(error @ SessionOpenError::NotRestored { .. }) if opening.handle_not_restored() => {
            tracing::warn!("{error}; all commands are applied again instead");
            Ok(None)
        }
        origin => Ok(origin?.restored),
    }
}

/// Moves a start that comes before the newest `handover` to its boundary. `skip` is a newly skipped command.
pub fn recompute<E: Engine>(
    input: &impl BlockingJournal,
    origin: Origin<E>,
    handover: Option<&Handover>,
    skip: Option<Seq>,
) -> Result<Origin<E>, SessionOpenError<E::Error>> {
    let recomputation = Recomputation::new(origin, handover).map_err(SessionOpenError::Execution)?;
    let mut recomputation = recomputation.without(skip);
    if !recomputation.missing().is_empty() {
        for record in input.read_range(recomputation.missing()) {
            let (seq, record) = record?;
            guard(seq, || recomputation.add(seq, &record))?.map_err(SessionOpenError::Execution)?;
        }
    }
    recomputation.finish().map_err(SessionOpenError::Execution)
}

/// Returns the command at which the engine panicked, or emitted other events than the recorded ones.
fn failed_command<X>(error: &SessionOpenError<X>) -> Option<Seq> {
    match error {
        SessionOpenError::Execution(ExecutionError::Differs(difference)) => difference.command,
        SessionOpenError::Panicked { command, .. } => Some(*command),
        _ => None,
    }
}

/// Opens the journal `state` if it `exists`, or if the settings need it.
pub(super) fn open_state<J: BlockingJournal, X>(
    directory: &J::Directory,
    settings: &SessionSettings,
    exists: bool,
) -> Result<(Option<J>, StoredState), SessionOpenError<X>> {
    let mut stored = StoredState::default();
    if !exists && settings.skip.is_none() && settings.snapshot_every.is_none() {
        return Ok((None, stored));
    }
    // Preallocating would write the space twice, because a snapshot fills it at once. The journal `state`
    // shares only `segment_bytes` with the journal `input`, not its limits.
    let segment_bytes = settings.input.segment_bytes;
    let config = Config { preallocate_bytes: 0, segment_bytes, verify: Verify::All, ..Config::default() };
    let (journal, _) = J::open_in(directory, STATE, session_config(&config, Seq::ZERO))?;
    for record in journal.read_range(journal.retained()) {
        let (record, payload) = record?;
        stored.add(record, &payload).map_err(SessionOpenError::Execution)?;
    }
    Ok((Some(journal), stored))
}

pub(super) fn append_state<X>(
    state: &mut Option<impl BlockingJournal>,
    records: &[Bytes],
) -> Result<(), SessionOpenError<X>> {
    for record in records {
        let journal = state.as_mut().ok_or(SessionOpenError::State(AppendError::Closed))?;
        journal.append_durably(record).map_err(SessionOpenError::State)?;
    }
    Ok(())
}

/// Restores the engine of a snapshot. Without one, the execution starts with the setup. `opening` judges the
/// pieces that the engine then saves.
pub fn restore_engine<E: Engine>(
    state: Option<&impl BlockingJournal>,
    snapshot: Option<&Snapshot>,
    skipped: &[Seq],
    opening: Option<&Opening>,
) -> Result<Origin<E>, SessionOpenError<E::Error>> {
    let skipped = skipped.to_vec();
    let Some((snapshot, state)) = snapshot.zip(state) else { return Ok(Origin { restored: None, skipped }) };
    let command = snapshot.position.command;
    let restored = guard(command, || -> Result<_, SessionOpenError<E::Error>> {
        let pieces = snapshot.pieces.clone();
        let mut restorer = Restorer::new(snapshot.clone()).map_err(SessionOpenError::Execution)?;
        for record in state.read_range(pieces) {
            let (_, piece) = record?;
            restorer.add(&piece).map_err(SessionOpenError::Execution)?;
        }

        let saved = if opening.is_some() { restorer.resave() } else { Resaved::Same };
        let restored = restorer.finish().map_err(SessionOpenError::Execution)?;
        if opening.is_some_and(|opening| !opening.accepts(saved)) {
            let message = match saved {
                Resaved::Converted => "it then saves the state in a newer format".to_string(),
                _ if snapshot.format > E::STATE_FORMAT => format!(
                    "a newer version has saved it in format {}, so a part of the state could be lost",
                    snapshot.format
                ),
                _ => format!(
                    "it then saves other pieces, so a part of the state could be lost (the snapshot has format {}; if only the format has changed, raise `Engine::STATE_FORMAT` above that number, and list the number in `OLDER_STATE_FORMATS`)",
                    snapshot.format
                ),
            };
            return Err(SessionOpenError::NotRestored { command, message: message.into() });
        }
        Ok(restored)
    });

    match restored {
        Ok(Err(SessionOpenError::Execution(ExecutionError::Restore { command, error }))) => {
            Err(SessionOpenError::NotRestored { command, message: error.to_string().into() })
        }
        Err(SessionStopped::Panicked { command, message }) => {
            Err(SessionOpenError::NotRestored { command, message })
        }
        restored => Ok(Origin { restored: Some(restored??), skipped }),
    }
}
