//! A session on the simulated disk. One thread drives three journals, an engine, and a second engine that
//! makes snapshots. A seed decides whose turn is next.

use std::convert::Infallible;
use std::num::NonZeroU64;
use std::ops::Range;

use bytes::Bytes;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline::session::{
    HandoverOptions, HandoverRefusal, OnDoubt, SessionOpenError, SessionSettings, SessionStopped,
};
use strandline::tools::{
    BlockingJournal, SessionJournals, is_closed, provenance, recompute, record_close, restore_engine,
};
use strandline::{AppendError, Disk, OpenError, Poisoned};
use strandline_core::session::{
    Answered, CheckStep, Checked, EventDigest, Origin, ReplayCheck, Resaved, Restorer, SavedState, Session,
    SessionJournal, SessionStep, SnapshotMaker, SnapshotStep, StateRecord, StoredState, TrimLimit,
};
use strandline_core::{Config, Output, RecordFraming, Report, Seq, Timestamp, View};

use super::scenario::{Limits, Successor, Teller, command, is_bad};
use crate::disk::SimDisk;
use crate::journal::driven::{Driven, Stopped, stopped};

pub(crate) type Journals = SessionJournals<Driven<RecordFraming>>;

/// The reason why a session did not open, or stopped.
pub(crate) type End = SessionOpenError<Infallible>;

const HAS_STATE: &str = "a session that makes snapshots has the journal `state`";

/// The process that runs the session.
pub(crate) struct Machine<E = Teller> {
    pub(crate) journals: Journals,
    engine: Runner<E>,
    /// The second engine, which makes the snapshots. `None` after an error.
    maker: Option<SnapshotMaker<E>>,
    limits: Limits,
    /// The maker waits until all records of the journal `state` before this number are durable.
    state_needed: Seq,
    /// Whether the maker waits until a snapshot is durable.
    is_snapshot: bool,
    /// The records that may be trimmed.
    trim_limit: TrimLimit,
    /// Chooses whose turn is next.
    turns: ChaCha8Rng,
}

/// The engine that answers commands.
struct Runner<E> {
    session: Session<E>,
    /// The events that were recorded when the engine started.
    recorded: View<RecordFraming>,
    /// The last answered command.
    answered: Seq,
}

/// A participant that takes turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SessionParticipant {
    Input,
    Log,
    State,
    Engine,
    Maker,
}

impl From<Stopped> for End {
    fn from(Stopped(why): Stopped) -> Self {
        SessionStopped::Execution(why.into()).into()
    }
}

/// Opens the journals of the session on the disk, or creates the session.
pub(crate) fn open_journals(
    disk: &SimDisk,
    limits: Limits,
    settings: &SessionSettings,
) -> Result<Journals, End> {
    Ok(Journals::open_or_create::<Teller>(&(disk.clone(), limits), limits.setup(), settings)?.0)
}

/// Hands the session over as an operator does after a crash: the first engine plans the boundary. Returns the
/// last command before it, or `None` if the log ends inside a command for which the engines differ.
pub(crate) fn hand_over(disk: &SimDisk, limits: Limits) -> Result<Option<Seq>, End> {
    let settings = limits.settings();
    let mut journals = open_journals(disk, limits, &settings)?;
    let directory = (disk.clone(), limits);
    let options = HandoverOptions::default();
    let plan = journals.plan_handover::<Teller>(&directory, None, options)?;
    let boundary = plan.boundary;
    let on_doubt = if plan.is_closed { OnDoubt::Refuse } else { OnDoubt::Accept };
    let decided = match journals.decide_handover::<Successor>(&directory, boundary, on_doubt, options) {
        Err(End::Handover(HandoverRefusal::LaterEventsDiffer | HandoverRefusal::Panics(_))) => {
            return Ok(None);
        }
        decided => decided?,
    };
    journals.record_handover(&directory, &settings, &decided)?;
    Ok(Some(boundary.command))
}

impl<const OMITS_FEE: bool, const SUCCESSOR: bool> Machine<Teller<OMITS_FEE, SUCCESSOR>> {
    /// Opens and resumes the session. `skip` is a command at which the engine panicked.
    pub(crate) fn open(disk: &SimDisk, limits: Limits, skip: Option<Seq>) -> Result<Self, End> {
        let settings = SessionSettings { skip, ..limits.settings() };
        Self::resume(disk, limits, open_journals(disk, limits, &settings)?, skip)
    }

    /// Resumes the session. If the engine panics at a command after `skip`, opens it again without that one.
    pub(crate) fn resume(
        disk: &SimDisk,
        limits: Limits,
        mut journals: Journals,
        skip: Option<Seq>,
    ) -> Result<Self, End> {
        // After a salvage has lost commands, even the events of a correct engine can differ.
        let may_differ = OMITS_FEE || !provenance(disk)?.lost_commands.is_empty();
        let (mut turns, mut difference) = (ChaCha8Rng::seed_from_u64(limits.turns), None);
        let resumed = journals.resume(|journals, origin, skip| {
            if let Some(error) = difference.take().filter(|_| !may_differ) {
                return Err(Stopped(format!("the snapshot of a correct engine proved wrong: {error}")).into());
            }
            Runner::catch_up(journals, origin, skip, &mut turns)
                .inspect_err(|end| difference = matches!(end, End::Execution(_)).then(|| end.to_string()))
        });
        let (engine, opened, setup) = match resumed {
            Err(End::Panicked { command, .. }) if Some(command) > skip => {
                drop(journals);
                return Self::open(disk, limits, Some(command));
            }
            resumed => resumed?,
        };
        let SavedState { snapshot, skipped } = &opened.start;
        let origin = restore_engine(journals.state.as_ref(), snapshot.as_ref(), skipped, None)?;
        let origin = recompute(&journals.input, origin, opened.handovers.last(), None)?;
        let every = NonZeroU64::new(limits.snapshot_every).unwrap_or(NonZeroU64::MIN);
        let maker =
            SnapshotMaker::new(every, setup.ok_or(End::NoSession)?, origin).with_handovers(&opened.handovers);
        let (maker, trim_limit) = (Some(maker.with_test_until(opened.test_until)), opened.limit);
        Ok(Self {
            journals,
            engine,
            maker,
            limits,
            state_needed: Seq::ZERO,
            is_snapshot: false,
            trim_limit,
            turns,
        })
    }

    /// Submits the next command.
    pub(crate) fn submit(&mut self) -> Result<(), Stopped> {
        let next = self.journals.input.journal.next_seq().get();
        self.journals
            .input
            .journal
            .append(Timestamp::from_millis(1), &command(next))
            .map(drop)
            .map_err(stopped)
    }

    /// Records the close if the core allows it. A full disk prevents the record, but not the close.
    pub(crate) fn close(&self, disk: &SimDisk) {
        let SessionJournals { input, events, .. } = &self.journals;
        if self.engine.session.records_close(input.retained().end, events.retained().end)
            && record_close(disk, input, events).is_ok()
        {
            assert!(is_closed(disk, input, events), "S13: the recorded close does not count");
        }
    }

    /// Trims all commands and events up to the newest snapshot.
    pub(crate) fn trim(&mut self) {
        if let Some((command, next_event)) = self.trim_limit.first_kept(Seq::LAST) {
            self.journals.input.journal.trim_to(command);
            self.journals.events.journal.trim_to(next_event);
        }
    }

    /// Lets the participants take turns until none of them has work, but at most `turns` times in total.
    /// Calls `answered` for each answered command.
    pub(crate) fn run(&mut self, turns: u32, mut answered: impl FnMut(Answered)) -> Result<(), End> {
        let all = [
            SessionParticipant::Input,
            SessionParticipant::Log,
            SessionParticipant::State,
            SessionParticipant::Engine,
            SessionParticipant::Maker,
        ];
        let mut awake = all.to_vec();
        for _ in 0..turns {
            let Some(turn) = awake.choose(&mut self.turns).copied() else { return Ok(()) };
            let did_something = match turn {
                SessionParticipant::Input => self.journals.input.step()?.is_some(),
                SessionParticipant::Log => step_without_rollback(&mut self.journals.events)?,
                SessionParticipant::State => {
                    step_without_rollback(self.journals.state.as_mut().expect(HAS_STATE))?
                }
                SessionParticipant::Engine => self.engine.step(&mut self.journals)?,
                SessionParticipant::Maker => self.step_maker()?,
            };
            self.engine.answer(&self.journals, &mut answered)?;
            if did_something {
                awake = all.to_vec();
            } else {
                awake.retain(|other| *other != turn);
            }
        }
        Ok(())
    }

    /// Performs the next step of the second engine, which makes the snapshots. After an error of a defective
    /// engine, there are no more snapshots.
    fn step_maker(&mut self) -> Result<bool, Stopped> {
        let Some(maker) = &mut self.maker else { return Ok(false) };
        let state = self.journals.state.as_mut().expect(HAS_STATE);
        if state.journal.view().durable_end() < self.state_needed {
            return Ok(false);
        }
        if std::mem::take(&mut self.is_snapshot) {
            self.trim_limit = TrimLimit::of(maker.snapshot().as_ref());
            if let Some(needed) = maker.handle_recorded() {
                state.journal.trim_to(needed);
            }
        }
        let (input, log) = (self.journals.input.journal.view(), self.journals.events.journal.view());
        let step = match maker.poll(input, log, self.engine.answered) {
            Ok(step) => step,
            Err(error) if (OMITS_FEE || self.limits.forgets) && error.withdraws_snapshot() => {
                self.maker = None;
                if let Some(record) = self.trim_limit.withdraw(self.engine.answered) {
                    self.append_state(&record)?;
                }
                return Ok(true);
            }
            Err(error) => return Err(Stopped(format!("S6: no snapshot can be made: {error}"))),
        };
        match step {
            SnapshotStep::Wait(_) | SnapshotStep::Unsupported => return Ok(false),
            SnapshotStep::Read(side, request) => {
                let bytes = journal(&self.journals, side).read(request)?;
                maker.handle_read(side, Ok(bytes)).map_err(stopped)?;
            }
            SnapshotStep::Save => {
                let journal = &mut state.journal;
                maker.save(|record| {
                    let accepted = journal.append(Timestamp::from_millis(1), record).map_err(stopped)?;
                    Ok::<_, Stopped>(accepted.seq)
                })?;
                self.state_needed = state.journal.next_seq();
            }
            SnapshotStep::Restore(records) => {
                for record in read_records(state, records)? {
                    maker.restore(&record).map_err(stopped)?;
                }
            }
            SnapshotStep::Record => {
                for record in maker.records() {
                    self.append_state(&record)?;
                }
                self.is_snapshot = true;
            }
        }
        Ok(true)
    }

    fn append_state(&mut self, record: &[u8]) -> Result<(), Stopped> {
        let state = self.journals.state.as_mut().expect(HAS_STATE);
        state.journal.append(Timestamp::from_millis(1), record).map_err(stopped)?;
        self.state_needed = state.journal.next_seq();
        Ok(())
    }

    /// Runs the replay check, starting with the newest snapshot.
    pub(crate) fn check(&self) -> Result<Checked, Stopped> {
        let stored = stored_state(&self.journals)?;
        let SavedState { snapshot, skipped } = stored.saved;
        let mut origin = Origin::<Teller<false, SUCCESSOR>> { restored: None, skipped };
        if let Some(snapshot) = snapshot {
            let mut restorer = Restorer::new(snapshot).map_err(stopped)?.tolerating(Resaved::Same);
            for record in read_records(state(&self.journals), restorer.missing())? {
                restorer.add(&record).map_err(stopped)?;
            }
            origin.restored = Some(restorer.finish().map_err(stopped)?);
        }
        let origin =
            recompute(&self.journals.input, origin, stored.handovers.last(), None).map_err(stopped)?;
        let digest = origin.restored.as_ref().map_or_else(EventDigest::default, |(_, at)| at.digest.clone());
        let mut check = ReplayCheck::start_from(origin, digest);
        loop {
            match check
                .poll(self.journals.input.journal.view(), self.journals.events.journal.view())
                .map_err(stopped)?
            {
                CheckStep::Same(checked) => return Ok(checked),
                CheckStep::Read(side, request) => {
                    let bytes = journal(&self.journals, side).read(request)?;
                    check.handle_read(side, Ok(bytes)).map_err(stopped)?;
                }
            }
        }
    }
}

impl<const OMITS_FEE: bool, const SUCCESSOR: bool> Runner<Teller<OMITS_FEE, SUCCESSOR>> {
    /// Starts an engine, which takes turns with the journal `events` until all recorded commands are answered.
    fn catch_up(
        journals: &mut Journals,
        origin: Origin<Teller<OMITS_FEE, SUCCESSOR>>,
        skip: Option<Seq>,
        turns: &mut ChaCha8Rng,
    ) -> Result<Self, End> {
        let answered = origin.restored.as_ref().map_or(Seq::ZERO, |(_, position)| position.command);
        let recorded = journals.events.journal.view().clone();
        let mut runner = Self { session: Session::start_from(origin, skip), recorded, answered };
        loop {
            let stepped = runner.step(journals);
            // Like the engine's thread, it commits the earlier events even after a panic.
            let is_last = !matches!(stepped, Ok(true));
            while (is_last || turns.random()) && step_without_rollback(&mut journals.events)? {}
            runner.answer(journals, drop)?;
            if is_last {
                return stepped.map(|_| runner);
            }
        }
    }

    fn step(&mut self, journals: &mut Journals) -> Result<bool, End> {
        match self.session.poll(journals.input.journal.view(), &self.recorded).map_err(End::Execution)? {
            SessionStep::CaughtUp => return Ok(false),
            SessionStep::Apply => {
                let command = self.session.command().unwrap_or_default();
                if is_bad(command.get()) {
                    return Err(End::Panicked { command, message: "a bad command".into() });
                }
                self.session.apply();
            }
            SessionStep::Skip(command) => {
                let state = journals.state.as_mut().expect(HAS_STATE);
                state.append_durably(&StateRecord::encode_skipped(command)).map_err(End::State)?;
                self.session.handle_skipped();
            }
            SessionStep::Append => {
                let Some((seq, event)) = self.session.event() else { return Ok(false) };
                let got =
                    journals.events.journal.append(Timestamp::from_millis(1), event).map_err(stopped)?.seq;
                if got != seq {
                    return Err(Stopped(format!("the journal gave event {seq} the number {got}")).into());
                }
                self.session.handle_appended();
            }
            SessionStep::Read(side, request) => {
                self.session.handle_read(side, Ok(journal(journals, side).read(request)?))?;
            }
        }
        Ok(true)
    }

    /// Answers commands, and checks S10: the engine has applied all answered commands, and only durable ones.
    fn answer(&mut self, journals: &Journals, mut answered: impl FnMut(Answered)) -> Result<(), Stopped> {
        while let Some(answer) = self.session.poll_answered(journals.events.retained().end) {
            self.answered = answer.command;
            let applied = Seq::new(self.session.engine().map_or(0, |engine| engine.last));
            if !(self.answered..journals.input.retained().end).contains(&applied) {
                return Err(Stopped(format!("S10: a read after {} sees {applied}", self.answered)));
            }
            answered(answer);
        }
        Ok(())
    }
}

impl BlockingJournal for Driven<RecordFraming> {
    type Directory = (SimDisk, Limits);

    fn disk((disk, _): &Self::Directory) -> &dyn Disk {
        disk
    }

    fn open_in(
        (disk, limits): &Self::Directory,
        name: &str,
        config: Config,
    ) -> Result<(Self, Report), OpenError> {
        let journal = Self::open(disk, name, limits.adapt(config, disk))?;
        let report = journal.report.clone();
        Ok((journal, report))
    }

    fn retained(&self) -> Range<Seq> {
        self.journal.view().first()..self.journal.view().durable_end()
    }

    fn read_range(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), SessionStopped>> {
        let mut records = Vec::new();
        let read = self.each(range.start, |record| {
            if record.seq < range.end {
                records.push(Ok((record.seq, Bytes::copy_from_slice(record.payload))));
            }
            Ok(())
        });
        records.into_iter().chain(read.err().map(|Stopped(why)| Err(SessionStopped::Execution(why.into()))))
    }

    fn append_durably(&mut self, record: &[u8]) -> Result<(), AppendError> {
        let accepted = self.journal.append(Timestamp::from_millis(1), record)?;
        while self.retained().end <= accepted.seq {
            self.step().map_err(|_| Poisoned::Panicked)?.ok_or(AppendError::NoSpace)?;
        }
        Ok(())
    }

    fn begin_trim(&mut self, first: Seq) {
        self.journal.trim_to(first);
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

const fn journal(journals: &Journals, side: SessionJournal) -> &Driven<RecordFraming> {
    match side {
        SessionJournal::Input => &journals.input,
        SessionJournal::Events => &journals.events,
    }
}

pub(crate) fn state(journals: &Journals) -> &Driven<RecordFraming> {
    journals.state.as_ref().expect(HAS_STATE)
}

/// Returns the number of the last durable command.
pub(crate) fn last_command(journals: &Journals) -> u64 {
    journals.input.retained().end.get().saturating_sub(1)
}

/// Returns the number of the oldest retained record of a journal, and all its durable records.
pub(crate) fn all_records(journal: &Driven<RecordFraming>) -> Result<(u64, Vec<Bytes>), Stopped> {
    Ok((journal.retained().start.get(), read_records(journal, journal.retained())?))
}

pub(crate) fn read_records(
    journal: &Driven<RecordFraming>,
    range: Range<Seq>,
) -> Result<Vec<Bytes>, Stopped> {
    journal.read_range(range).map(|record| Ok(record.map_err(stopped)?.1)).collect()
}

pub(crate) fn stored_state(journals: &Journals) -> Result<StoredState, Stopped> {
    let (state, mut stored) = (state(journals), StoredState::default());
    state.each(state.retained().start, |record| {
        stored.add::<Infallible>(record.seq, record.payload).map_err(stopped)
    })?;
    Ok(stored)
}
