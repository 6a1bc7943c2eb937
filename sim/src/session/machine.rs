//! A session on the simulated disk. One thread drives three journals, an engine, and a second engine that
//! makes snapshots. A seed decides whose turn is next.

use std::convert::Infallible;
use std::num::NonZeroU64;
use std::ops::Range;

use bytes::Bytes;
use rand::SeedableRng;
use rand::seq::IndexedRandom;
use rand_chacha::ChaCha8Rng;
use strandline::tools::open_request;
use strandline_core::session::{
    Answered, CheckStep, Checked, EventDigest, ExecutionError, OpenRefusal, OpenRequest, Opening, Origin,
    ReplayCheck, Restorer, SavedState, Session, SessionJournal, SessionStep, Setup, Snapshot, SnapshotMaker,
    SnapshotStep, StateRecord, StoredState, TrimLimit,
};
use strandline_core::{Config, Engine, Output, RecordFraming, Seq, Timestamp, View};

use super::scenario::{Limits, Teller, command, is_bad};
use crate::disk::SimDisk;
use crate::journal::driven::{Driven, Stopped, stopped};

/// The process that runs the session.
pub(crate) struct Machine<E = Teller> {
    /// The journal of the setup and the commands.
    input: Driven<RecordFraming>,
    /// The journal of the events.
    log: Driven<RecordFraming>,
    /// The journal of snapshots and skipped commands.
    pub(crate) state: Driven<RecordFraming>,
    /// The events that were recorded when the session was opened.
    recorded: View<RecordFraming>,
    session: Session<E>,
    /// The decisions of opening. `None` once the engine has applied all recorded commands.
    opening: Option<Opening>,
    /// The second engine, which makes the snapshots. `None` while the session opens, and after an error.
    maker: Option<SnapshotMaker<E>>,
    limits: Limits,
    /// Whether a salvage has lost commands, so that even the events of a correct engine can differ.
    has_lost_commands: bool,
    /// The maker or the session waits until all records of the journal `state` before this number are
    /// durable.
    state_needed: Seq,
    /// Whether the maker waits until a snapshot is durable.
    is_snapshot: bool,
    /// Whether the session waits until the record of a skipped command is durable.
    is_skipping: bool,
    /// The records that may be trimmed.
    trim_limit: TrimLimit,
    /// The last answered command.
    answered: Seq,
    /// Chooses whose turn is next.
    turns: ChaCha8Rng,
}

/// A participant that takes turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Turn {
    Input,
    Log,
    State,
    Engine,
    Maker,
}

/// The reason why a session stopped.
pub(crate) enum End {
    Stopped(String),
    /// The engine panicked at this command.
    Panicked(Seq),
}

impl From<Stopped> for End {
    fn from(Stopped(why): Stopped) -> Self {
        Self::Stopped(why)
    }
}

impl Machine {
    /// Opens the session on the disk, or creates it. The engines do not run yet. `skip` is a command at which
    /// the engine panicked. No engine gets this command from now on.
    pub(crate) fn open(disk: &SimDisk, limits: Limits, skip: Option<Seq>) -> Result<Self, Stopped> {
        Self::open_with(disk, limits, request(disk, skip)?)
    }
}

/// Returns the request to open the session in a directory that is not a copy.
pub(crate) fn request(disk: &SimDisk, skip: Option<Seq>) -> Result<OpenRequest, Stopped> {
    open_request(disk, false, skip).map_err(stopped)
}

impl<const OMITS_FEE: bool> Machine<Teller<OMITS_FEE>> {
    /// Works like [`Machine::open`], for any build and request.
    pub(crate) fn open_with(disk: &SimDisk, limits: Limits, request: OpenRequest) -> Result<Self, Stopped> {
        is_new(&request, None)?;
        let mut input = Driven::<RecordFraming>::open(disk, "input", limits.input())?;
        let is_new = is_new(&request, Some(retained(&input)))?;
        let mut state = Driven::<RecordFraming>::open(disk, "state", limits.state())?;
        let stored = stored_state(&state)?;
        let first_seq = Some(request.first_event(&stored, retained(&input).start));
        let log = Driven::<RecordFraming>::open(disk, "events", Config { first_seq, ..limits.log() })?;
        if is_new {
            request.check_create(None, Some(retained(&log).end))?;
            append_durably(&mut input, &[setup(limits)])?;
        }
        let has_lost_commands = !request.provenance.lost_commands.is_empty();
        let mut opening =
            Opening::new::<Infallible>(request, stored, retained(&input), retained(&log)).map_err(stopped)?;
        let restored = match restore(&state, opening.snapshot(), &[], opening.needs_same_pieces()) {
            Err(_) if opening.handle_not_restored() => None,
            origin => origin?.restored,
        };
        append_durably(&mut state, &opening.check_skip()?)?;
        opening.check_lost::<Infallible>().map_err(stopped)?;
        Ok(Self {
            recorded: log.journal.view().clone(),
            session: Session::start_from(
                Origin { restored, skipped: opening.skipped().to_vec() },
                opening.skip(),
            ),
            answered: opening.snapshot().map_or(Seq::ZERO, |snapshot| snapshot.position.command),
            opening: Some(opening),
            maker: None,
            limits,
            has_lost_commands,
            input,
            log,
            state,
            state_needed: Seq::ZERO,
            is_snapshot: false,
            is_skipping: false,
            trim_limit: TrimLimit::default(),
            turns: ChaCha8Rng::seed_from_u64(limits.turns),
        })
    }

    /// Starts again with the setup after an error of the execution, if the opening allows that.
    fn fall_back(&mut self, error: ExecutionError<Infallible>) -> Result<(), Stopped> {
        let Some(opening) = &mut self.opening else { return Err(stopped(error)) };
        if !matches!(error, ExecutionError::Differs(_)) || !opening.handle_difference() {
            return Err(stopped(opening.explain(error)?));
        }
        if !OMITS_FEE && !self.has_lost_commands {
            return Err(Stopped(format!("the snapshot of a correct engine proved wrong: {error}")));
        }
        let origin = Origin { restored: None, skipped: opening.skipped().to_vec() };
        (self.session, self.answered) = (Session::start_from(origin, opening.skip()), Seq::ZERO);
        Ok(())
    }

    /// Ends the opening, and starts the second engine. Returns false if that has happened before.
    fn finish_opening(&mut self) -> Result<bool, Stopped> {
        let Some(opening) = self.opening.take() else { return Ok(false) };
        let opened = opening.finish(retained(&self.state));
        append_durably(&mut self.state, &opened.records)?;
        self.state.journal.trim_to(opened.state_first);
        self.trim_limit = opened.limit;
        let every = NonZeroU64::new(self.limits.snapshot_every).unwrap_or(NonZeroU64::MIN);
        let origin = restore(&self.state, opened.start.snapshot.as_ref(), &opened.start.skipped, false)?;
        self.maker =
            Some(SnapshotMaker::new(every, setup(self.limits), origin).with_test_until(opened.test_until));
        Ok(true)
    }

    /// Submits the next command.
    pub(crate) fn submit(&mut self) -> Result<(), Stopped> {
        let next = self.input.journal.next_seq().get();
        self.input.journal.append(Timestamp::from_millis(1), &command(next)).map(drop).map_err(stopped)
    }

    /// Trims all commands and events up to the newest snapshot. Does nothing while the session opens.
    pub(crate) fn trim(&mut self) {
        if let Some((command, next_event)) = self.trim_limit.first_kept(Seq::LAST) {
            self.input.journal.trim_to(command);
            self.log.journal.trim_to(next_event);
        }
    }

    /// Lets the participants take turns until none of them has work, but at most `turns` times in total.
    /// Calls `answered` for each answered command.
    pub(crate) fn run(&mut self, turns: u32, mut answered: impl FnMut(Answered)) -> Result<(), End> {
        let all = [Turn::Input, Turn::Log, Turn::State, Turn::Engine, Turn::Maker];
        let mut awake = all.to_vec();
        for _ in 0..turns {
            let Some(turn) = awake.choose(&mut self.turns).copied() else { return Ok(()) };
            let did_something = match turn {
                Turn::Input => self.input.step()?.is_some(),
                Turn::Log => step_without_rollback(&mut self.log)?,
                Turn::State => step_without_rollback(&mut self.state)?,
                Turn::Engine => self.step_engine()?,
                Turn::Maker => self.step_maker()?,
            };
            while let Some(command) = self.session.poll_answered(self.log.journal.view().durable_end()) {
                self.answered = command.command;
                self.check_read()?;
                answered(command);
            }
            if did_something {
                awake = all.to_vec();
            } else {
                awake.retain(|other| *other != turn);
            }
        }
        Ok(())
    }

    /// Checks the invariant S10: the engine has applied all answered commands, and only durable ones.
    fn check_read(&self) -> Result<(), Stopped> {
        let Some(applied) = self.session.engine().map(|engine| Seq::new(engine.last)) else { return Ok(()) };
        let is_current = applied >= self.answered && applied < self.input.journal.view().durable_end();
        if is_current {
            Ok(())
        } else {
            Err(Stopped(format!("S10: a read after {} sees {applied}", self.answered)))
        }
    }

    fn step_engine(&mut self) -> Result<bool, End> {
        if self.is_skipping {
            if self.state.journal.view().durable_end() < self.state_needed {
                return Ok(false);
            }
            self.is_skipping = false;
            self.session.handle_skipped();
        }
        let step = match self.session.poll(self.input.journal.view(), &self.recorded) {
            Ok(step) => step,
            Err(error) => return Ok(self.fall_back(error).map(|()| true)?),
        };
        match step {
            SessionStep::CaughtUp => return Ok(self.finish_opening()?),
            SessionStep::Apply => {
                let next = self.session.command().unwrap_or_default();
                if is_bad(next.get()) {
                    return Err(End::Panicked(next));
                }
                self.session.apply();
            }
            SessionStep::Skip(command) => {
                self.append_state(&StateRecord::encode_skipped(command))?;
                self.is_skipping = true;
            }
            SessionStep::Append => {
                let Some((seq, event)) = self.session.event() else { return Ok(false) };
                let accepted = self.log.journal.append(Timestamp::from_millis(1), event).map_err(stopped)?;
                if accepted.seq != seq {
                    let got = accepted.seq;
                    return Err(Stopped(format!("the journal gave event {seq} the number {got}")).into());
                }
                self.session.handle_appended();
            }
            SessionStep::Read(side, request) => {
                let bytes = self.journal(side).read(request)?;
                self.session.handle_read(side, Ok(bytes)).map_err(stopped)?;
            }
        }
        Ok(true)
    }

    /// Performs the next step of the second engine, which makes the snapshots. After an error of a defective
    /// engine, there are no more snapshots.
    fn step_maker(&mut self) -> Result<bool, Stopped> {
        let Some(maker) = &mut self.maker else { return Ok(false) };
        if self.is_skipping || self.state.journal.view().durable_end() < self.state_needed {
            return Ok(false);
        }
        if std::mem::take(&mut self.is_snapshot) {
            self.trim_limit = TrimLimit::of(maker.snapshot().as_ref());
            if let Some(needed) = maker.handle_recorded() {
                self.state.journal.trim_to(needed);
            }
        }
        let (input, log) = (self.input.journal.view(), self.log.journal.view());
        let step = match maker.poll(input, log, self.answered) {
            Ok(step) => step,
            Err(error) if (OMITS_FEE || self.limits.forgets) && error.withdraws_snapshot() => {
                self.maker = None;
                if let Some(record) = self.trim_limit.withdraw(self.answered) {
                    self.append_state(&record)?;
                }
                return Ok(true);
            }
            Err(error) => return Err(Stopped(format!("S6: no snapshot can be made: {error}"))),
        };
        match step {
            SnapshotStep::Wait(_) | SnapshotStep::Unsupported => return Ok(false),
            SnapshotStep::Read(side, request) => {
                let bytes = match side {
                    SessionJournal::Input => self.input.read(request)?,
                    SessionJournal::Events => self.log.read(request)?,
                };
                maker.handle_read(side, Ok(bytes)).map_err(stopped)?;
            }
            SnapshotStep::Save => {
                let journal = &mut self.state.journal;
                maker.save(|record| {
                    let accepted = journal.append(Timestamp::from_millis(1), record).map_err(stopped)?;
                    Ok::<_, Stopped>(accepted.seq)
                })?;
                self.state_needed = self.state.journal.next_seq();
            }
            SnapshotStep::Restore(records) => {
                for record in read_records(&self.state, records.start, records.end)? {
                    maker.restore(&record).map_err(stopped)?;
                }
            }
            SnapshotStep::Record => {
                let snapshot = maker.snapshot().map(|snapshot| snapshot.encode()).unwrap_or_default();
                self.append_state(&snapshot)?;
                self.is_snapshot = true;
            }
        }
        Ok(true)
    }

    fn append_state(&mut self, record: &[u8]) -> Result<(), Stopped> {
        self.state.journal.append(Timestamp::from_millis(1), record).map_err(stopped)?;
        self.state_needed = self.state.journal.next_seq();
        Ok(())
    }

    fn journal(&self, side: SessionJournal) -> &Driven<RecordFraming> {
        match side {
            SessionJournal::Input => &self.input,
            SessionJournal::Events => &self.log,
        }
    }

    /// Returns the number of the last durable command.
    pub(crate) fn commands(&self) -> u64 {
        self.input.journal.view().durable_end().get().saturating_sub(1)
    }

    /// Returns the number of the oldest retained record of a journal, and all its durable records.
    pub(crate) fn records(&self, side: SessionJournal) -> Result<(u64, Vec<Bytes>), Stopped> {
        let journal = self.journal(side);
        let view = journal.journal.view();
        Ok((view.first().get(), read_records(journal, view.first(), view.durable_end())?))
    }

    /// Runs the replay check, starting with the newest snapshot.
    pub(crate) fn check(&self) -> Result<Checked, Stopped> {
        let saved = saved_state(&self.state)?;
        let origin = restore::<Teller>(&self.state, saved.snapshot.as_ref(), &saved.skipped, true)?;
        let digest = origin.restored.as_ref().map_or_else(EventDigest::default, |(_, at)| at.digest.clone());
        let mut check = ReplayCheck::start_from(origin, digest);
        loop {
            match check.poll(self.input.journal.view(), self.log.journal.view()).map_err(stopped)? {
                CheckStep::Same(checked) => return Ok(checked),
                CheckStep::Read(side, request) => {
                    let bytes = self.journal(side).read(request)?;
                    check.handle_read(side, Ok(bytes)).map_err(stopped)?;
                }
            }
        }
    }
}

/// Performs the next step of the journal `events` or `state`. The session cannot continue without the records
/// of these journals, so it stops if they are rolled back.
fn step_without_rollback(journal: &mut Driven<RecordFraming>) -> Result<bool, Stopped> {
    match journal.step()? {
        Some(Some(Output::RolledBack { .. })) => {
            Err(Stopped("there is no space for events or snapshots".into()))
        }
        output => Ok(output.is_some()),
    }
}

pub(crate) fn read_records(
    journal: &Driven<RecordFraming>,
    first: Seq,
    end: Seq,
) -> Result<Vec<Bytes>, Stopped> {
    let mut records = Vec::new();
    journal.each(first, |record| {
        if record.seq < end {
            records.push(Bytes::copy_from_slice(record.payload));
        }
        Ok(())
    })?;
    Ok(records)
}

pub(crate) fn saved_state(state: &Driven<RecordFraming>) -> Result<SavedState, Stopped> {
    Ok(stored_state(state)?.saved)
}

fn stored_state(state: &Driven<RecordFraming>) -> Result<StoredState, Stopped> {
    let mut stored = StoredState::default();
    state.each(retained(state).start, |record| {
        stored.add::<Infallible>(record.seq, record.payload).map_err(stopped)
    })?;
    Ok(stored)
}

impl From<OpenRefusal> for Stopped {
    fn from(refusal: OpenRefusal) -> Self {
        Self(format!("the session is refused: {refusal:?}"))
    }
}

/// Checks that the session can be opened or created. Returns whether it has to be created.
fn is_new(request: &OpenRequest, input: Option<Range<Seq>>) -> Result<bool, OpenRefusal> {
    match request.check_open(input.as_ref().map(|input| input.end)) {
        Err(OpenRefusal::NoSession) => request.check_create(input, None).map(|()| true),
        checked => checked.map(|()| false),
    }
}

fn setup(limits: Limits) -> Bytes {
    Setup { engine: <Teller>::ID, setup: limits.setup() }.encode()
}

fn retained(journal: &Driven<RecordFraming>) -> Range<Seq> {
    journal.journal.view().first()..journal.journal.view().durable_end()
}

fn append_durably(journal: &mut Driven<RecordFraming>, records: &[Bytes]) -> Result<(), Stopped> {
    for record in records {
        let accepted = journal.journal.append(Timestamp::from_millis(1), record).map_err(stopped)?;
        while retained(journal).end <= accepted.seq {
            journal.step()?.ok_or_else(|| Stopped("there is no space to open the session".into()))?;
        }
    }
    Ok(())
}

/// Restores the engine of a snapshot. Without a snapshot, the execution starts with the setup.
fn restore<E: Engine>(
    state: &Driven<RecordFraming>,
    snapshot: Option<&Snapshot>,
    skipped: &[Seq],
    needs_same_pieces: bool,
) -> Result<Origin<E>, Stopped> {
    let skipped = skipped.to_vec();
    let Some(snapshot) = snapshot else { return Ok(Origin { restored: None, skipped }) };
    let mut restorer = Restorer::new(snapshot.clone()).map_err(stopped)?.with_same_pieces(needs_same_pieces);
    let missing = restorer.missing();
    for record in read_records(state, missing.start, missing.end)? {
        restorer.add(&record).map_err(stopped)?;
    }
    Ok(Origin { restored: Some(restorer.finish().map_err(stopped)?), skipped })
}
