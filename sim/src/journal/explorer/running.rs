//! A simulated machine with an open journal. It performs the operations of a script, and the disk operations
//! that the journal requests (effects). It reports the output of the journal to the oracle, which checks it.

use std::any::Any;

use rand::RngExt;
use strandline::Performer;
use strandline_core::base::{EffectId, IoFailure, Monotonic};
use strandline_core::storage::{Accepted, AppendError, Mark, OwnedDraft};
use strandline_core::{Completion, Effect, Journal, Output, ReadUpTo, Seq, Timestamp};

use super::machine::{Machine, describe, outcome};
use super::opening::is_clean;
use super::reading::read;
use super::{conditions, damage};
use crate::disk::{Call, DiskState, Fault, Survivors};
use crate::journal::workload::{Operation, SimFraming, Submitted, Tagged};
use crate::violation::{Broken, Check, Loss, Stop};

/// The maximum number of bytes that a payload repeats from the last segment.
const RECENT_BYTES_MAX: usize = 200;

/// A mark states how many records are durable. A forged mark claims this many more than there are.
const FORGED_RECORDS: u64 = 1_000;

/// The maximum number of deadlines that a close may wait for, such as the retry of a failed removal.
const CLOSE_DEADLINES_MAX: usize = 8;

/// A machine whose journal is open.
pub(crate) struct Running<'a, F: SimFraming> {
    pub(crate) machine: Machine<'a, F>,
    performer: Performer,
    journal: Box<Journal<F>>,
    outstanding: Vec<(EffectId, Effect)>,
    stopped: Option<Stopped>,
}

/// The reason why a journal produces no more output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stopped {
    Poisoned,
    Closed,
}

impl<'a, F: SimFraming> Running<'a, F> {
    pub(crate) fn new(machine: Machine<'a, F>, performer: Performer, journal: Box<Journal<F>>) -> Self {
        Self { machine, performer, journal, outstanding: Vec::new(), stopped: None }
    }

    /// Performs one operation of a script.
    ///
    /// # Errors
    /// Returns the first check that failed, or [`Stop::Refused`] if the journal correctly refused its files.
    pub(crate) fn execute(mut self, operation: &Operation) -> Result<Self, Stop> {
        match operation {
            Operation::Append(sizes) => self.append(sizes)?,
            Operation::Drain => self.drain()?,
            Operation::Step => self.step()?,
            Operation::Tick(ms) => self.tick(u64::from(*ms))?,
            Operation::Sync => self.flush()?,
            Operation::Trim(records) => self.trim(u64::from(*records)),
            Operation::Clock(ms) => self.move_clock(i64::from(*ms)),
            Operation::Read => self.read_everything()?,
            Operation::Reopen => return self.reopen(),
            Operation::Kill => return self.restart(Loss::Kill),
            Operation::PowerLoss(survivors) => return self.restart(Loss::Power(*survivors)),
            Operation::Rot(seed) => damage::rot(&self.machine, *seed)?,
            Operation::Forge(forgery) => damage::forge(&self.machine, *forgery)?,
            fault => self.break_disk(fault),
        }
        if self.stopped == Some(Stopped::Poisoned) {
            return self.restart(Loss::Kill);
        }
        Ok(self)
    }

    /// Closes the journal. Returns whether the close was clean. It is not clean if the journal was poisoned,
    /// which means that it stopped after a disk error.
    ///
    /// # Errors
    /// Returns the first check that failed, such as [`Check::CloseCompletes`].
    pub(crate) fn close(mut self) -> Result<(Machine<'a, F>, bool), Broken> {
        self.journal.close();
        let mut deadlines = 0;
        self.journal.tick(self.machine.world.now);
        self.pump()?;
        while self.stopped.is_none() {
            if !self.outstanding.is_empty() {
                self.step()?;
                continue;
            }
            deadlines += 1;
            match self.journal.next_deadline() {
                Some(deadline) if deadlines <= CLOSE_DEADLINES_MAX => {
                    self.machine.world.now = self.machine.world.now.max(deadline);
                    self.journal.tick(self.machine.world.now);
                    self.pump()?;
                }
                _ => {
                    return Err(
                        Check::CloseCompletes.broken("the close waits although no effect is outstanding")
                    );
                }
            }
        }
        let closed = self.stopped == Some(Stopped::Closed);
        if closed {
            let noted = self.performer.note_closed(self.journal.view());
            let was_space = self.trim_stored(noted)? && !self.machine.disk.state().is_limited();
            self.machine.world.oracle.closed(was_space)?;
        }
        Ok((self.machine, closed))
    }

    /// Ends the process without closing the journal.
    pub(crate) fn into_machine(self) -> Machine<'a, F> {
        self.machine
    }

    /// Reads all durable records as a subscriber does. From then on, the oracle requires that they survive.
    ///
    /// # Errors
    /// Returns the first check that failed.
    pub(crate) fn read_everything(&mut self) -> Result<(), Broken> {
        let view = self.journal.view();
        let end = read(&self.machine, &self.performer, view, ReadUpTo::Durable)?;
        let (durable, oracle) = (view.durable_end(), &mut self.machine.world.oracle);
        if end != durable || end.get() < oracle.durable_end() {
            let announced = oracle.durable_end();
            let detail =
                format!("read up to {end}, but the durable end is {durable}, and {announced} was announced");
            return Err(Check::ReadersSeeOnlyDurable.broken(detail));
        }
        oracle.shown(end);
        Ok(())
    }

    fn append(&mut self, sizes: &[u32]) -> Result<(), Broken> {
        let is_atomic = self.machine.settings.version == 3 && self.machine.world.submitted % 4 != 3;
        for sizes in sizes.chunks(if is_atomic { sizes.len().max(1) } else { 1 }) {
            let records: Vec<_> = sizes.iter().map(|size| self.submit(*size)).collect();
            let Some((first, _)) = records.first() else { continue };
            let journal: &mut dyn Any = &mut *self.journal;
            let accepted = match journal.downcast_mut() {
                Some(events) if is_atomic => {
                    conditions::append(events, &self.machine.world.oracle, &records)?
                }
                Some(events) => events
                    .append_atomic(first.at, conditions::drafts(&records).iter().map(OwnedDraft::as_draft)),
                None => {
                    self.journal.append_atomic(first.at, records.iter().map(|(record, _)| F::draft(record)))
                }
            };
            match accepted {
                Ok(Accepted { seq, commit }) => {
                    self.machine.log(|| format!("append {seq} of {sizes:?} bytes, commit {}", commit.get()));
                    self.machine.world.oracle.accepted_batch(seq, commit, records)?;
                }
                Err(error @ (AppendError::Full { .. } | AppendError::Poisoned(_))) => {
                    self.machine.log(|| format!("append of {sizes:?} bytes refused: {error}"));
                }
                Err(error) => return Err(Check::WorkCompletes.broken(format!("append: {error}"))),
            }
        }
        Ok(())
    }

    fn submit(&mut self, size: u32) -> Tagged {
        let (world, len) = (&mut self.machine.world, usize::try_from(size).unwrap_or(usize::MAX));
        // Every fifth record is earlier than the one before it.
        let set_back = if world.submitted % 5 == 4 { 50 } else { 0 };
        let at = Timestamp::from_millis(world.clock.as_millis() - set_back);
        let record = Submitted::new(world.submitted, at, len, &recent::<F>(&self.machine.disk.state()));
        world.submitted += 1;
        world.clock = Timestamp::from_millis(world.clock.as_millis() + 1);
        let tags = self.machine.settings.tags(record.id);
        (record, tags)
    }

    fn drain(&mut self) -> Result<(), Broken> {
        self.journal.tick(self.machine.world.now);
        self.pump()?;
        while !self.outstanding.is_empty() && self.stopped.is_none() {
            self.step()?;
        }
        Ok(())
    }

    /// Performs one randomly chosen outstanding effect.
    fn step(&mut self) -> Result<(), Broken> {
        self.journal.tick(self.machine.world.now);
        self.pump()?;
        if self.outstanding.is_empty() || self.stopped.is_some() {
            return Ok(());
        }
        let last = u32::try_from(self.outstanding.len() - 1).unwrap_or(u32::MAX);
        let chosen = usize::try_from(self.machine.order.random_range(0..=last)).unwrap_or(0);
        let (id, effect) = self.outstanding.swap_remove(chosen);
        let result = self.performer.perform(&effect);
        self.machine.record_moment();
        self.machine.log(|| format!("{}: {}", describe(&effect), outcome(result)));
        self.journal.handle_completion(Completion { id, result });
        if let (Effect::Remove { .. }, Ok(())) = (&effect, result) {
            let oldest = self.journal.view().segments().next().map(|segment| segment.id().0);
            oldest.into_iter().for_each(|first| self.machine.world.oracle.removed_before(first));
        }
        self.pump()
    }

    fn tick(&mut self, ms: u64) -> Result<(), Broken> {
        self.machine.world.now = Monotonic::from_millis(self.machine.world.now.as_millis() + ms);
        self.move_clock(i64::try_from(ms).unwrap_or(i64::MAX));
        self.journal.tick(self.machine.world.now);
        self.pump()
    }

    /// Requests a sync, and stores the trims in the manifest, as a flush does.
    fn flush(&mut self) -> Result<(), Broken> {
        self.journal.request_sync();
        // The oracle must know the trims before a crash can show them.
        self.pump()?;
        let noted = self.performer.note(|state| state.note_trim(self.journal.view().trimmed()));
        if !self.trim_stored(noted)? {
            self.stopped = Some(Stopped::Poisoned);
        }
        Ok(())
    }

    /// Takes the result of storing the trims in the manifest, and returns whether it succeeded. No crash may then
    /// undo them. The write needs no space, so only a planned fault explains a failure.
    fn trim_stored(&mut self, result: Result<(), IoFailure>) -> Result<bool, Broken> {
        self.machine.record_moment();
        self.machine.log(|| format!("store the manifest: {}", outcome(result)));
        match result {
            Ok(()) => self.machine.world.oracle.removed_before(self.journal.view().first()),
            Err(_) if self.machine.disk.has_failed() => {}
            Err(failure) => return Err(Check::WorkCompletes.broken(format!("the manifest: {failure}"))),
        }
        Ok(result.is_ok())
    }

    fn trim(&mut self, records: u64) {
        let first = self.journal.view().first().get();
        self.journal.trim_to(Seq::new(first + records));
    }

    fn move_clock(&mut self, ms: i64) {
        let clock = &mut self.machine.world.clock;
        *clock = Timestamp::from_millis(clock.as_millis() + ms);
    }

    /// Handles all output of the journal.
    fn pump(&mut self) -> Result<(), Broken> {
        while let Some(output) = self.journal.poll_output() {
            if !matches!(output, Output::Effect { .. }) {
                self.machine.log(|| format!("{output:?}"));
            }
            let oracle = &mut self.machine.world.oracle;
            match output {
                Output::Effect { id, effect } => self.take_effect(id, effect)?,
                Output::Written { end, commit } => oracle.written(end, commit)?,
                Output::Durable { end, commit } => oracle.durable(end, commit)?,
                Output::RolledBack { from, commit, .. } => oracle.rolled_back(from, commit)?,
                Output::Trimmed { first } => oracle.trimmed(first)?,
                Output::Poisoned(poison) => {
                    if !self.machine.disk.has_failed() {
                        return Err(Check::WorkCompletes
                            .broken(format!("the journal was poisoned without a planned fault: {poison}")));
                    }
                    self.stopped = Some(Stopped::Poisoned);
                }
                Output::Closed => self.stopped = Some(Stopped::Closed),
            }
        }
        Ok(())
    }

    fn take_effect(&mut self, id: EffectId, effect: Effect) -> Result<(), Broken> {
        let kind = |effect: &Effect| match effect {
            Effect::Preallocate { .. } => 0,
            Effect::Remove { .. } => 1,
            _ => 2,
        };
        if let Some((_, other)) = self.outstanding.iter().find(|(_, other)| kind(other) == kind(&effect)) {
            let detail =
                format!("{} and {} are outstanding at the same time", describe(&effect), describe(other));
            return Err(Check::EffectsAreBounded.broken(detail));
        }
        self.outstanding.push((id, effect));
        Ok(())
    }

    fn reopen(self) -> Result<Self, Stop> {
        let (machine, closed) = self.close()?;
        let (running, report) = machine.lose(Loss::Kill).open(Loss::Kill)?;
        if closed && !is_clean(&report) {
            let detail = format!("opening after a clean close: {:?}, {:?}", report.verdict, report.repair);
            return Err(Check::SecondOpenIsClean.broken(detail).into());
        }
        Ok(running)
    }

    /// Crashes the machine and opens the journal again. Outstanding effects are never performed.
    fn restart(self, loss: Loss) -> Result<Self, Stop> {
        let (running, _) = self.machine.lose(loss).open(loss)?;
        Ok(running)
    }

    fn break_disk(&self, fault: &Operation) {
        let disk = &self.machine.disk;
        let error = |survivors: &Survivors| Fault::Error(*survivors);
        match fault {
            Operation::Space(bytes) => {
                disk.set_capacity(Some(disk.state().allocated_bytes() + u64::from(*bytes)));
            }
            Operation::SpaceBack => disk.set_capacity(None),
            Operation::FailSync(survivors) => disk.plan_fault(Call::Sync, 0, false, error(survivors)),
            Operation::FailDirectorySync(survivors) => {
                disk.plan_fault(Call::SyncDirectory, 0, false, error(survivors));
            }
            Operation::FailWrite => disk.plan_fault(Call::Write, 0, false, error(&Survivors::None)),
            Operation::FailRead => disk.plan_fault(Call::Read, 0, false, error(&Survivors::None)),
            // The checksum of version 1 events covers only the payload. Lost or misdirected writes could
            // change the rest unnoticed, and would cause false violations.
            Operation::LoseWrite if self.machine.settings.notices_damage() => {
                disk.plan_fault(Call::Write, 0, false, Fault::LostWrite);
            }
            Operation::MisdirectWrite(sectors) if self.machine.settings.notices_damage() => {
                disk.plan_fault(Call::Write, 0, false, Fault::MisdirectedWrite(u64::from(*sectors)));
            }
            Operation::FailRemove => disk.plan_fault(Call::Remove, 0, false, error(&Survivors::None)),
            Operation::Short(bytes) => {
                let len = usize::try_from(*bytes).unwrap_or(usize::MAX);
                disk.plan_fault(Call::Write, 0, false, Fault::Interrupted);
                disk.plan_fault(Call::Write, 1, false, Fault::Short(len));
            }
            _ => {}
        }
    }
}

/// Returns bytes that payloads repeat to confuse a reader: the last bytes that the journal wrote, without
/// preallocated zeros, and a forged mark. The mark has the real salt of the segment, but states a wrong
/// offset and too many records.
fn recent<F: SimFraming>(state: &DiskState) -> Vec<u8> {
    let last = state.files().filter(|(name, _)| name.ends_with(".seg")).last();
    let bytes = last.map(|(_, bytes)| bytes).unwrap_or_default();
    let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let mut recent =
        bytes.get(written.saturating_sub(RECENT_BYTES_MAX)..written).unwrap_or_default().to_vec();
    if let Some(mark) = bytes.get(F::HEADER_LEN..).and_then(F::parse_mark) {
        let mut forged = vec![0; F::MARK_LEN];
        let durable_end = Seq::new(mark.durable_end.get() + FORGED_RECORDS);
        F::encode_mark(&Mark { durable_end, offset: 1, ..mark }, Timestamp::default(), &mut forged);
        recent.extend(forged);
    }
    recent
}
