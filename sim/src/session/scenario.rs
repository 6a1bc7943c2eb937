//! The scenario of a seed: the sizes of files, and the steps of a session.

use std::fmt;
use std::ops::Range;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline::session::SessionSettings;
use strandline_core::{Config, Engine, Events, Seq};

use crate::bus::machine::bytes;
use crate::disk::SimDisk;

/// An engine whose state depends on all previous commands. It emits up to three events for each command.
///
/// The build with `OMITS_FEE` does not save the fee. Its snapshots pass their tests until the fee is charged.
/// The `SUCCESSOR` has another ID and the same state, but emits other events for every third command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Teller<const OMITS_FEE: bool = false, const SUCCESSOR: bool = false> {
    /// The amount that is due from command `FEE_DUE.start` on, until command `FEE_DUE.end` charges it.
    fee: u8,
    value: u64,
    /// The last command that was applied.
    pub(crate) last: u64,
    /// Whether `restore` forgets a part of the state. No snapshot of such an engine may be recorded.
    forgets: bool,
}

/// The setup of an engine that restores its whole state, and of one that forgets a part of it.
const SETUPS: [&[u8]; 2] = [b"setup", b"forgets"];

/// The commands after which the fee is a part of the state.
const FEE_DUE: Range<u64> = 8..18;

pub(crate) type Successor = Teller<false, true>;

impl<const OMITS_FEE: bool, const SUCCESSOR: bool> Engine for Teller<OMITS_FEE, SUCCESSOR> {
    const ID: &'static str = if SUCCESSOR { "teller/2" } else { "teller/1" };
    type Error = std::convert::Infallible;

    fn start(setup: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self { fee: 0, value: setup.len() as u64, last: 0, forgets: setup == SETUPS[1] })
    }

    fn apply(&mut self, seq: Seq, command: &[u8], events: &mut Events) {
        if is_bad(seq.get()) {
            // This prints nothing, because the plan of a handover may reach such a command.
            std::panic::resume_unwind(Box::new(format!("S9: command {seq} must be skipped")));
        }
        self.last = seq.get();
        if self.last == FEE_DUE.start {
            self.fee = 5;
        } else if self.last == FEE_DUE.end {
            events.push(&[std::mem::take(&mut self.fee)]);
        }
        for byte in command {
            self.value = self.value.wrapping_mul(31).wrapping_add(u64::from(*byte));
        }
        let differs = SUCCESSOR && seq.get().is_multiple_of(3);
        let count = if differs { self.value / 4 % 4 } else { self.value % 4 };
        for n in 0..count {
            let event = [self.value.to_le_bytes(), seq.get().to_le_bytes()].concat();
            let len = usize::try_from(self.value >> 8 & 15).unwrap_or_default()
                + usize::try_from(n).unwrap_or_default();
            let len = if differs { len / 2 + 1 } else { len };
            events.push(event.get(..len).unwrap_or_default());
        }
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        emit(&self.value.to_le_bytes());
        emit(&self.last.to_le_bytes());
        if !OMITS_FEE && FEE_DUE.contains(&self.last) {
            emit(&[self.fee]);
        }
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        if let [fee] = piece {
            self.fee = *fee;
            return Ok(());
        }
        let number = u64::from_le_bytes(piece.try_into().unwrap_or_default());
        // The first piece is `value`, and the second one is `last`. Between them, `last` is `u64::MAX`.
        (self.value, self.last) = if self.last == 0 { (number, u64::MAX) } else { (self.value, number) };
        if self.forgets && self.last != u64::MAX {
            self.value &= !0xff;
        }
        Ok(())
    }
}

/// Returns the command with this number.
pub(crate) fn command(seq: u64) -> Vec<u8> {
    let len = usize::try_from(seq.wrapping_mul(13) % 29).unwrap_or_default();
    seq.to_le_bytes().iter().copied().cycle().take(len).collect()
}

/// Whether the engine panics at the command with this number, so that it has to be skipped.
pub(crate) const fn is_bad(seq: u64) -> bool {
    seq % 19 == 7
}

/// Returns the engine and the events of a session that never crashes, after this many commands.
pub(crate) fn reference(setup: &[u8], commands: u64) -> (Teller, Vec<Vec<u8>>) {
    run_engine(setup, commands)
}

fn run_engine<E: Engine<Error = std::convert::Infallible>>(setup: &[u8], commands: u64) -> (E, Vec<Vec<u8>>) {
    let Ok(mut engine) = E::start(setup);
    let (mut emitted, mut events) = (Events::default(), Vec::new());
    for seq in (1..=commands).filter(|seq| !is_bad(*seq)) {
        emitted.clear();
        engine.apply(Seq::new(seq), &command(seq), &mut emitted);
        events.extend(emitted.iter().map(<[u8]>::to_vec));
    }
    (engine, events)
}

/// The parameters of a scenario: sizes in bytes, intervals and seeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    input_segment: u64,
    log_segment: u64,
    preallocates: bool,
    /// The number of commands between two snapshots.
    pub(crate) snapshot_every: u64,
    /// Whether trimmed segments are kept, so that the whole history can be checked.
    pub(crate) keeps_old: bool,
    /// Whether the engine forgets a part of its state when it is restored.
    pub(crate) forgets: bool,
    /// The seed that decides whose turn is next.
    pub(crate) turns: u64,
    pub(crate) salt: u64,
    /// The last command of the first engine, once a check has found a handover.
    pub(crate) handed_over: Option<u64>,
}

impl Limits {
    pub(crate) const SECTOR_BYTES: usize = 64;

    pub(crate) fn settings(&self) -> SessionSettings {
        let [input, events] = [self.input_segment, self.log_segment].map(|segment_bytes| Config {
            segment_bytes,
            preallocate_bytes: if self.preallocates { segment_bytes } else { 0 },
            keeps_old: self.keeps_old,
            ..Config::new(0, strandline_core::Timestamp::from_millis(0))
        });
        SessionSettings {
            input,
            events,
            snapshot_every: Some(self.snapshot_every),
            ..SessionSettings::default()
        }
    }

    /// Adapts the settings of a journal to the seed and to the small simulated disk.
    pub(crate) fn adapt(&self, config: Config, disk: &SimDisk) -> Config {
        // As in production, each opening has its own seed. Otherwise, two segments would get the same salt.
        let salt_seed = self.salt ^ disk.steps() ^ bytes(disk).rotate_left(32);
        let block_bytes = Self::SECTOR_BYTES as u64;
        Config { salt_seed, block_bytes, tail_bytes_max: 150, commit_bytes_max: 300, ..config }
    }

    /// Returns the events that this many commands cause, each with the engine that owns the command.
    pub(crate) fn events(&self, commands: u64) -> Vec<Vec<u8>> {
        let last_of_first = self.handed_over.unwrap_or(commands).min(commands);
        let (_, mut events) = reference(self.setup(), last_of_first);
        let (_, replaced) = run_engine::<Successor>(self.setup(), last_of_first);
        let (_, of_successor) = run_engine::<Successor>(self.setup(), commands);
        events.extend(of_successor.into_iter().skip(replaced.len()));
        events
    }

    pub(crate) const fn setup(&self) -> &'static [u8] {
        SETUPS[self.forgets as usize]
    }
}

/// One step of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// The program submits this many commands.
    Submit(u64),
    /// The journals and the engine take up to this many turns in total. The seed decides whose turn is next.
    Turns(u32),
    /// The journals and the engine take turns until every submitted command is answered.
    Settle,
    /// The program trims all commands and events up to the newest snapshot.
    Trim,
    Restart,
    /// The program closes the session after up to this many turns, and opens it again.
    Close(u32),
    /// The process is killed, and an operator hands the session over to the successor.
    HandOver,
    /// Whether the disk is full from now on.
    DiskFull(bool),
}

/// A scenario of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionScenario {
    pub(crate) seed: u64,
    pub(crate) limits: Limits,
    pub(crate) steps: Vec<Step>,
    /// Whether a build that omits the fee runs the steps. The checks always use the correct build.
    pub(crate) omits_fee: bool,
}

impl SessionScenario {
    /// Creates the scenario of a seed. If `smoke` is true, the scenario is shorter, for a quick run.
    #[must_use]
    pub fn from_seed(seed: u64, smoke: bool) -> Self {
        let mut choice = ChaCha8Rng::seed_from_u64(seed);
        let mut limits = Limits {
            input_segment: choice.random_range(200..500),
            log_segment: choice.random_range(200..500),
            preallocates: choice.random_bool(0.5),
            snapshot_every: if smoke { choice.random_range(1..6) } else { choice.random_range(6..20) },
            keeps_old: choice.random_bool(0.5),
            forgets: choice.random_bool(0.1),
            turns: choice.random(),
            salt: choice.random(),
            handed_over: None,
        };
        let len: usize = if smoke { choice.random_range(6..14) } else { choice.random_range(12..24) };
        let mut steps: Vec<_> = (0..len).map(|_| step(&mut choice)).collect();
        let omits_fee = !limits.forgets && choice.random_bool(0.15);
        if omits_fee {
            limits.snapshot_every = choice.random_range(2..4);
            steps.splice(..len - 3, steps_until_fee_shows(choice.random_bool(0.3)));
        }
        if !omits_fee && choice.random_bool(0.4) {
            let at = choice.random_range(1..len - 1);
            steps.splice(at..at, steps_until_handover(&mut choice, limits.snapshot_every));
        }
        if !omits_fee && choice.random_bool(0.7) {
            let handover = steps.iter().position(|step| *step == Step::HandOver);
            let at = handover.filter(|_| choice.random_bool(0.4));
            let at = at.unwrap_or_else(|| choice.random_range(1..steps.len()));
            // With few turns, commands lack their events, as after a failure of the engine's thread.
            let turns = if choice.random_bool(0.8) { super::ALL } else { choice.random_range(1..60) };
            steps.insert(at, Step::Close(turns));
        }
        Self { seed, limits, steps, omits_fee }
    }
}

/// Returns steps after which a session has found that its snapshot omits the fee, and is then trimmed. They
/// neither trim nor restart while the fee is due, because nothing can show the mistake then.
fn steps_until_fee_shows(restarts: bool) -> [Step; 11] {
    [
        // The engine panics at the last of these commands, so the session settles twice.
        Step::Submit(FEE_DUE.start - 1),
        Step::Settle,
        Step::Settle,
        Step::Submit(FEE_DUE.end - FEE_DUE.start),
        Step::Settle,
        Step::Submit(1),
        Step::Settle,
        // Either opening or the second engine finds the difference.
        if restarts { Step::Restart } else { Step::Submit(6) },
        Step::Settle,
        Step::Trim,
        Step::Settle,
    ]
}

/// Returns steps that end with a handover, often after a snapshot and with unanswered commands.
fn steps_until_handover(choice: &mut ChaCha8Rng, snapshot_every: u64) -> Vec<Step> {
    let mut steps = Vec::new();
    if choice.random_bool(0.6) {
        // The engine may panic at one of these commands, so the session settles twice.
        steps.extend([
            Step::DiskFull(false),
            Step::Submit(2 * snapshot_every + 1),
            Step::Settle,
            Step::Settle,
        ]);
        steps.extend(choice.random_bool(0.5).then_some(Step::Trim));
    }
    steps.extend([
        Step::Submit(choice.random_range(1..6)),
        Step::Turns(choice.random_range(1..60)),
        Step::HandOver,
    ]);
    steps
}

fn step(choice: &mut ChaCha8Rng) -> Step {
    match choice.random_range(0..100) {
        0..40 => Step::Submit(choice.random_range(1..12)),
        40..60 => Step::Turns(choice.random_range(1..60)),
        60..80 => Step::Settle,
        80..88 => Step::Trim,
        88..94 => Step::Restart,
        _ => Step::DiskFull(choice.random_bool(0.5)),
    }
}

impl fmt::Display for SessionScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Limits { input_segment, log_segment, preallocates, snapshot_every, .. } = &self.limits;
        let Limits { keeps_old, forgets, turns, .. } = &self.limits;
        writeln!(f, "seed              {}", self.seed)?;
        writeln!(f, "system            {}", crate::disk::system_of(self.seed))?;
        writeln!(f, "sector bytes      {}", Limits::SECTOR_BYTES)?;
        writeln!(f, "segments          input {input_segment}, events {log_segment}")?;
        writeln!(f, "preallocation     {preallocates}")?;
        writeln!(
            f,
            "snapshots         every {snapshot_every} commands, by an engine that forgets: {forgets}"
        )?;
        writeln!(f, "omits the fee     {}", self.omits_fee)?;
        writeln!(f, "old segments kept {keeps_old}")?;
        writeln!(f, "turns             {turns:#018x}")?;
        write!(f, "steps             {:?}", self.steps)
    }
}
