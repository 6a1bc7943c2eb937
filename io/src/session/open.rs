//! Creating and opening sessions. Before a session accepts new commands, it applies the recorded ones again,
//! starting with the newest snapshot if there is one.

use std::convert::Infallible;
use std::num::NonZeroU64;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::session::{FIRST_EVENT, Origin, TrimLimit};
use strandline_core::storage::ScanOptions;
use strandline_core::{Config, Engine, RecordFraming, Report, Seq};

use super::engine_thread::EngineThread;
use super::files::target;
use super::opening::{BlockingJournal, SessionJournals, append_state, open_state};
use super::provenance::open_request;
use super::settings::SessionSettings;
use super::shared_engine::SharedEngine;
use super::snapshots::make_snapshots;
use super::state::StateJournal;
use super::{CommandQueue, INPUT, Session, SessionCloser, SessionOpenError, SessionStopped, SharedSession};
use crate::directory::files::directory::Directory;
use crate::directory::inspect::inspect_within;
use crate::directory::open::error::OpenError;
use crate::disk::Disk;
use crate::journal::Journal;
use crate::journal::error::AppendError;
use crate::sync::{Condvar, Mutex, thread};

/// The result of opening a session.
#[derive(Clone, Debug)]
pub struct Resumed {
    /// The recovery report of the journal `input`.
    pub input: Report,
    /// The recovery report of the journal `events`.
    pub events_report: Report,
    /// The number of commands that were applied again, without those before a handover.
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

impl<E: Engine + Send + 'static> Session<E> {
    /// Opens the session in the directory `path` with the default settings, or creates one with this setup.
    /// An existing session must have the same setup; [`open`](Self::open) takes any. The directory stays locked
    /// while the session is open.
    ///
    /// # Errors
    /// Returns a [`SessionOpenError`] if the directory or a journal cannot be opened, the engine rejects the
    /// setup, the session has another setup, or the engine's events differ from the recorded ones.
    pub fn open_or_create(path: impl AsRef<Path>, setup: &[u8]) -> Result<Self, SessionOpenError<E::Error>> {
        let directory = Directory::open(path).map_err(OpenError::from)?;
        let settings = SessionSettings::default();
        let (session, _resumed) = Self::open_or_create_with(&directory, setup, settings)?;
        Ok(session)
    }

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
        let journals = SessionJournals::create::<E>(directory, setup, &settings)?;
        let (session, _resumed) = Self::start(journals, &settings)?;
        Ok(session)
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
        Self::start(SessionJournals::open(directory, &settings)?, &settings)
    }

    /// Opens a session like [`open_or_create`](Session::open_or_create), with your own directory and
    /// settings. Returns a [`Resumed`] only if the session existed.
    ///
    /// # Errors
    /// Returns a [`SessionOpenError`] if [`open`](Self::open) or [`create_new`](Self::create_new) fails, or if
    /// the session has another setup.
    pub fn open_or_create_with(
        directory: &Directory,
        setup: &[u8],
        settings: SessionSettings,
    ) -> Result<(Self, Option<Resumed>), SessionOpenError<E::Error>> {
        let (journals, existed) = SessionJournals::open_or_create::<E>(directory, setup, &settings)?;
        let (session, resumed) = Self::start(journals, &settings)?;
        Ok((session, existed.then_some(resumed)))
    }

    pub(super) fn start(
        mut journals: SessionJournals<Journal<RecordFraming>>,
        settings: &SessionSettings,
    ) -> Result<(Self, Resumed), SessionOpenError<E::Error>> {
        let inner = Arc::new(SharedSession {
            input: journals.input.clone(),
            events: journals.events.clone(),
            state: StateJournal::new(journals.state.clone()),
            queue: Mutex::default(),
            room: Condvar::new(),
            snapshot_due: Condvar::new(),
            unanswered_max: settings.unanswered_max.max(1),
            threads: Mutex::default(),
        });

        let (engine_thread, opened, setup) =
            journals.resume(|_, origin, skip| execute::<E>(&inner, origin, skip))?;
        let engine = engine_thread.engine().ok_or(SessionOpenError::NoSession)?;
        inner.state.set_limit(opened.limit);
        let resumed = Resumed {
            input: journals.input_report,
            events_report: journals.events_report,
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
        let closer = Arc::new(SessionCloser { inner: Arc::clone(&inner) });

        if let Some(every) = settings.snapshot_every.and_then(NonZeroU64::new)
            && let Some(setup) = setup
        {
            let maker = Arc::clone(&inner);
            let run = move || make_snapshots::<E>(&maker, every, setup, &opened);
            let thread = thread::spawn("strandline-snapshots".into(), run);
            inner.add_thread(thread.map_err(SessionOpenError::Thread)?);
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
    let request = open_request(&**directory.disk(), false, None)?;
    request.check_open(None)?;
    let input = target(INPUT);
    // Opening `input` could fail or remove trimmed segments, although only its end matters here.
    let found =
        inspect_within::<RecordFraming>(Arc::clone(directory.disk()), input, ScanOptions::default(), 1);
    let last = found.map_or(Seq::LAST, |found| found.report.end.previous());

    let (mut state, stored) = open_state(directory, &SessionSettings::default(), request.has_state)?;
    let snapshot = stored.saved.snapshot;
    let withdrawal = TrimLimit::of(snapshot.as_ref()).withdraw(last);
    append_state(&mut state, withdrawal.as_slice())?;
    StateJournal::new(state).close();
    Ok(snapshot.map(|snapshot| snapshot.position.command))
}

fn execute<E: Engine>(
    inner: &Arc<SharedSession>,
    origin: Origin<SharedEngine<E>>,
    skip: Option<Seq>,
) -> Result<EngineThread<E>, SessionOpenError<E::Error>> {
    let answered = origin.restored.as_ref().map_or(Seq::ZERO, |(_, position)| position.command);
    *inner.lock() = CommandQueue { answered, ..CommandQueue::default() };
    let mut thread = EngineThread::new(Arc::clone(inner), origin, skip);
    thread.resume()?;
    Ok(thread)
}

impl BlockingJournal for Journal<RecordFraming> {
    type Directory = Directory;

    fn disk(directory: &Directory) -> &dyn Disk {
        &**directory.disk()
    }

    fn open_in(directory: &Directory, name: &str, config: Config) -> Result<(Self, Report), OpenError> {
        Self::open_in_session(directory, name, config)
    }

    fn retained(&self) -> Range<Seq> {
        self.first()..self.durable_end()
    }

    fn read_range(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), SessionStopped>> {
        self.records(range).map(|record| record.map_err(SessionStopped::Read))
    }

    fn append_durably(&mut self, record: &[u8]) -> Result<(), AppendError> {
        self.append(record).map(drop)
    }

    fn begin_trim(&mut self, first: Seq) {
        // Ignore a failure, because the next trim removes the same records.
        let _ = self.trim_to(first);
    }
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
