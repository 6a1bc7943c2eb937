//! Creating and opening sessions. Before a session accepts new commands, it applies the recorded ones again,
//! starting with the newest snapshot if there is one.

use std::convert::Infallible;
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use strandline_core::session::{
    FIRST_EVENT, OpenRequest, Opening, Origin, Position, Setup, StoredState, TrimLimit,
};
use strandline_core::{Engine, JournalName, RecordFraming, Report, ScanOptions, Seq};

use super::engine_thread::{EngineThread, Stop};
use super::error::guard;
use super::files::target;
use super::provenance::open_request;
use super::settings::{ENGINE_ID_BYTES_MAX, SessionSettings, session_config};
use super::shared_engine::SharedEngine;
use super::snapshots::make_snapshots;
use super::state::State;
use super::{Closer, EVENTS, INPUT, Inner, Queue, Session, SessionOpenError, SessionStopped};
use crate::journal::Journal;
use crate::journal::error::AppendError;
use crate::store::files::directory::Directory;
use crate::store::files::manifest::manifest_of;
use crate::store::inspect::inspect_within;
use crate::store::open::error::OpenError;
use crate::sync::{Condvar, Mutex, thread};

/// The result of opening a session.
#[derive(Clone, Debug)]
pub struct Resumed {
    /// The recovery report of the journal `input`.
    pub input: Report,
    /// The recovery report of the journal `events`.
    pub events_report: Report,
    /// The number of commands that were applied again.
    pub commands: u64,
    /// The number of events in the journal `events`, including those that opening appended.
    pub events: u64,
    /// The number of missing events that opening appended.
    pub appended: u64,
    /// The last command in the snapshot with which the engine started. `None` if it started with the setup.
    pub snapshot: Option<Seq>,
    /// The skipped commands, which no engine gets. See [`SessionSettings::skip`].
    pub skipped: Vec<Seq>,
}

/// The open journals of a session.
struct Journals {
    input: Journal<RecordFraming>,
    input_report: Report,
    events: Journal<RecordFraming>,
    events_report: Report,
    state: State,
    stored: StoredState,
}

impl<E: Engine + Send + 'static> Session<E> {
    /// Opens the session in the directory `path` with the default settings, or creates one with this setup.
    /// An existing session keeps its own setup. The directory stays locked while the session is open.
    ///
    /// # Errors
    /// Returns a [`SessionOpenError`] if the directory or a journal cannot be opened, the engine rejects the
    /// setup, or the engine's events differ from the recorded ones.
    pub fn open_or_create(path: impl AsRef<Path>, setup: &[u8]) -> Result<Self, SessionOpenError<E::Error>> {
        let directory = Directory::open(path).map_err(OpenError::from)?;
        let mut settings = SessionSettings::default();
        for (name, config) in [(INPUT, &mut settings.input), (EVENTS, &mut settings.events)] {
            let manifest =
                manifest_of(&**directory.disk(), &JournalName::parse(name).map_err(OpenError::from)?);
            config.keeps_old = manifest.is_some_and(|manifest| manifest.keeps_old);
        }
        Ok(Self::open_or_create_with(&directory, setup, settings)?.0)
    }
}

impl<E: Engine + Send + 'static> Session<E> {
    /// Creates a session in a directory that has none.
    ///
    /// # Errors
    /// Returns a [`SessionOpenError`] if the directory has a session already, the engine rejects the setup,
    /// or a journal cannot be opened. If the engine rejects the setup, no session is created.
    pub fn create_new(
        directory: &Directory,
        setup: &[u8],
        settings: SessionSettings,
    ) -> Result<Self, SessionOpenError<E::Error>> {
        const { assert!(E::ID.len() <= ENGINE_ID_BYTES_MAX, "the ID of an engine has at most 255 bytes") };
        guard(Seq::ZERO, || E::start(setup))?.map_err(SessionOpenError::Start)?;
        let request = request(directory, &settings)?;
        request.check_create(None, None)?;
        let input = open_input(directory, &settings)?;
        request.check_create(Some(retained(&input.0)), None)?;
        let journals = open_others(directory, &settings, &request, input)?;
        request.check_create(None, Some(journals.events_report.end))?;
        // The session exists once this record is durable.
        journals.input.append(&Setup { engine: E::ID, setup }.encode())?;
        Self::start(journals, request, &settings).map(|(session, _)| session)
    }

    /// Opens a session and resumes it. The engine starts with the newest snapshot, or with the setup if there
    /// is none. It applies all later commands again, and its events are compared with the recorded ones.
    /// Events that are missing at the end are appended.
    ///
    /// If nothing was trimmed, the engine also starts with the setup if it cannot restore the snapshot
    /// exactly, or if the recorded events do not follow from it. The second case withdraws the snapshot.
    ///
    /// # Errors
    /// Returns a [`SessionOpenError`] if there is no session, a journal cannot be opened or read, or the
    /// events differ. If they differ, nothing is appended.
    pub fn open(
        directory: &Directory,
        settings: SessionSettings,
    ) -> Result<(Self, Resumed), SessionOpenError<E::Error>> {
        let request = request(directory, &settings)?;
        request.check_open(None)?;
        let input = open_input(directory, &settings)?;
        request.check_open(Some(input.1.end))?;
        Self::start(open_others(directory, &settings, &request, input)?, request, &settings)
    }

    /// Opens a session like [`open_or_create`](Session::open_or_create), with your own directory and
    /// settings. Returns a [`Resumed`] only if the session existed.
    ///
    /// # Errors
    /// Returns a [`SessionOpenError`] if [`open`](Self::open) or [`create_new`](Self::create_new) fails.
    pub fn open_or_create_with(
        directory: &Directory,
        setup: &[u8],
        settings: SessionSettings,
    ) -> Result<(Self, Option<Resumed>), SessionOpenError<E::Error>> {
        match Self::open(directory, settings.clone()) {
            Err(SessionOpenError::NoSession) => {
                Self::create_new(directory, setup, settings).map(|session| (session, None))
            }
            opened => opened.map(|(session, resumed)| (session, Some(resumed))),
        }
    }

    fn start(
        journals: Journals,
        request: OpenRequest,
        settings: &SessionSettings,
    ) -> Result<(Self, Resumed), SessionOpenError<E::Error>> {
        let Journals { input, input_report, events, events_report, state, stored } = journals;
        let mut opening = Opening::new(request, stored, retained(&input), retained(&events))
            .map_err(SessionOpenError::Execution)?;
        let inner = Arc::new(Inner {
            input,
            events,
            state,
            queue: Mutex::default(),
            room: Condvar::new(),
            snapshot_due: Condvar::new(),
            unanswered_max: settings.unanswered_max.max(1),
            threads: Mutex::default(),
        });
        let engine_thread = resume::<E>(&inner, &mut opening)?;
        let engine = engine_thread.engine().ok_or(SessionOpenError::NoSession)?;
        let opened = opening.finish(inner.state.retained());
        inner.state.append_all(&opened.records)?;
        inner.state.trim_to(opened.state_first);
        inner.state.set_limit(opened.limit);
        let setup = match &opened.start.snapshot {
            Some(snapshot) => Some(snapshot.setup.clone()),
            None => inner.input.records(..=Seq::ZERO).next().transpose()?.map(|(_, setup)| setup),
        };
        let resumed = Resumed {
            input: input_report,
            events_report,
            commands: engine_thread.commands,
            events: FIRST_EVENT.until(inner.events.durable_end()),
            appended: engine_thread.appended,
            snapshot: opened.start.snapshot.as_ref().map(|snapshot| snapshot.position.command),
            skipped: opened.start.skipped.clone(),
        };
        let thread = thread::spawn("strandline-engine".into(), move || engine_thread.run());
        let thread = thread.map_err(SessionOpenError::Thread)?;
        inner.lock().engine_thread = Some(thread.thread().id());
        inner.add_thread(thread);
        let closer = Arc::new(Closer { inner: Arc::clone(&inner) });
        if let (Some(every), Some(setup)) = (settings.snapshot_every.and_then(NonZeroU64::new), setup) {
            let maker = Arc::clone(&inner);
            let run = move || make_snapshots::<E>(&maker, every, setup, &opened);
            inner.add_thread(
                thread::spawn("strandline-snapshots".into(), run).map_err(SessionOpenError::Thread)?,
            );
        }
        Ok((Self { inner, _closer: closer, engine }, resumed))
    }
}

/// Withdraws the newest snapshot of a session that is not running, for example because a
/// [`replay_check`](super::replay_check) has found it wrong. Returns its last command, or `None` if there is
/// no snapshot to withdraw.
///
/// The next start applies all commands again. A session that was already trimmed still starts with this
/// snapshot, but only if the engine restores it exactly.
///
/// # Errors
/// Returns a [`SessionOpenError`] if there is no session, or a journal cannot be opened or written.
pub fn withdraw_snapshot(directory: &Directory) -> Result<Option<Seq>, SessionOpenError<Infallible>> {
    let settings = SessionSettings::default();
    let request = request(directory, &settings)?;
    request.check_open(None)?;
    let input = target(INPUT);
    // Opening `input` could remove trimmed segments, because the session's own settings are unknown here.
    let found =
        inspect_within::<RecordFraming>(Arc::clone(directory.disk()), input, ScanOptions::default(), 1);
    let last = found.map_or(Seq::LAST, |found| found.report.end.previous());
    let (state, stored) = State::open(directory, &settings, request.has_state)?;
    let snapshot = stored.saved.snapshot;
    state.append_all(TrimLimit::of(snapshot.as_ref()).withdraw(last).as_slice())?;
    state.close();
    Ok(snapshot.map(|snapshot| snapshot.position.command))
}

/// Starts an engine where `opening` decides, and applies the recorded commands.
fn resume<E: Engine>(
    inner: &Arc<Inner>,
    opening: &mut Opening,
) -> Result<EngineThread<E>, SessionOpenError<E::Error>> {
    let restored = match inner.state.restore(opening.snapshot(), &[], Some(opening)) {
        Err(error @ SessionOpenError::NotRestored { .. }) if opening.handle_not_restored() => {
            tracing::warn!("{error}; all commands are applied again instead");
            None
        }
        origin => origin?.restored,
    };
    inner.state.append_all(&opening.check_skip()?)?;
    opening.check_lost().map_err(SessionOpenError::Execution)?;
    let snapshot = opening.snapshot().map(|snapshot| snapshot.position.command);
    let mut stop = match execute(inner, opening, restored) {
        Ok(thread) => return Ok(thread),
        Err(stop) => stop,
    };
    if let Some(command) = stop.failed_command().filter(|_| opening.handle_difference()) {
        tracing::warn!(
            "the restored engine fails at command {command}; all commands are applied again to test the snapshot"
        );
        match execute(inner, opening, None) {
            Ok(thread) => return Ok(thread),
            // This build does not even reach the snapshot, so the first error is the one to resolve.
            Err(second) if second.failed_command().is_some_and(|failed| Some(failed) <= snapshot) => {}
            Err(second) => stop = second,
        }
    }
    Err(match stop {
        Stop::Execution(error) => SessionOpenError::Execution(opening.explain(error)?),
        Stop::Session(stopped) => stopped.into(),
    })
}

fn execute<E: Engine>(
    inner: &Arc<Inner>,
    opening: &Opening,
    restored: Option<(SharedEngine<E>, Position)>,
) -> Result<EngineThread<E>, Stop<E>> {
    let answered = restored.as_ref().map_or(Seq::ZERO, |(_, position)| position.command);
    *inner.lock() = Queue { answered, ..Queue::default() };
    let origin = Origin { restored, skipped: opening.skipped().to_vec() };
    let mut thread = EngineThread::new(Arc::clone(inner), origin, opening.skip());
    thread.resume().map(|()| thread)
}

fn request<X>(directory: &Directory, settings: &SessionSettings) -> Result<OpenRequest, SessionOpenError<X>> {
    Ok(open_request(&**directory.disk(), settings.rebuild_events, settings.skip)?)
}

fn retained(journal: &Journal<RecordFraming>) -> Range<Seq> {
    journal.first()..journal.durable_end()
}

type Input = (Journal<RecordFraming>, Report);

fn open_input(directory: &Directory, settings: &SessionSettings) -> Result<Input, OpenError> {
    Journal::open_in_session(directory, INPUT, session_config(&settings.input, Seq::ZERO))
}

fn open_others<X>(
    directory: &Directory,
    settings: &SessionSettings,
    request: &OpenRequest,
    (input, input_report): Input,
) -> Result<Journals, SessionOpenError<X>> {
    let (state, stored) = State::open(directory, settings, request.has_state)?;
    let config = session_config(&settings.events, request.first_event(&stored, input.first()));
    let (events, events_report) = Journal::open_in_session(directory, EVENTS, config)?;
    Ok(Journals { input, input_report, events, events_report, state, stored })
}

impl SessionStopped {
    /// Converts the error of an append to the journal `events`.
    pub(super) fn from_append(error: AppendError) -> Self {
        match error {
            AppendError::Poisoned(poisoned) => Self::Poisoned(poisoned),
            AppendError::Closed => Self::Closed,
            error => Self::Events(error),
        }
    }
}
