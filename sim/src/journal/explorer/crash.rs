//! Crashes the machine and checks the result: opens the journal, reads it, opens it again, writes to it,
//! closes it, and opens it once more.

use std::collections::HashSet;
use std::marker::PhantomData;

use strandline_core::storage::manifest::ManifestFile;

use super::machine::{Machine, Moment, SharedBuffer, World};
use super::opening::is_clean;
use super::{Options, Statistics, guarded};
use crate::disk::{Call, Detail, DiskState, Fault, SimDisk, Snapshot, Survivors};
use crate::journal::workload::{Operation, Settings, SimFraming};
use crate::violation::{Broken, Check, CrashPoint, Loss, Stop};

/// The payload sizes that are appended after a recovery. One fits within a sector, and one does not.
const SIZES_AFTER: [u32; 2] = [9, 70];

/// One in this many states is also tested with a temporarily full disk.
const FULL_EVERY: u64 = 8;

/// The free space of a full disk, in bytes. A commit of the test needs more, so only a part of it fits.
const FULL_BYTES: u32 = 130;

/// A pause that is long enough for an idle journal to write a mark, in milliseconds.
const IDLE_MS: u32 = 200;

/// The calls that fail inside a recovery. The most important ones are listed several times.
const FAULTY_CALLS: [Call; 10] = [
    Call::Sync,
    Call::Write,
    Call::Sync,
    Call::SyncDirectory,
    Call::SetLen,
    Call::Sync,
    Call::Read,
    Call::Create,
    Call::Rename,
    Call::Remove,
];

/// The crashes of one run and their results.
pub(crate) struct Crashes<'a, F> {
    pub(crate) settings: &'a Settings,
    pub(crate) buffer: SharedBuffer,
    pub(crate) statistics: Statistics,
    /// The crashes that led to the current state, or to the violation if there is one.
    pub(crate) path: Vec<CrashPoint>,
    pub(crate) options: Options,
    /// The only step and loss with which a recovery crashes. `None` for all of them.
    pub(crate) chosen_deeper: Option<[u16; 2]>,
    seen: HashSet<u64>,
    /// The states after an opening on which the journal was used further.
    continued: HashSet<u64>,
    kind: PhantomData<fn() -> F>,
}

impl<'a, F: SimFraming> Crashes<'a, F> {
    pub(crate) fn new(settings: &'a Settings, options: Options, buffer: SharedBuffer) -> Self {
        Self {
            settings,
            buffer,
            statistics: Statistics::default(),
            path: Vec::new(),
            options,
            chosen_deeper: None,
            seen: HashSet::new(),
            continued: HashSet::new(),
            kind: PhantomData,
        }
    }

    /// Crashes the machine at every snapshot of a moment: by a process kill, and by one power loss for each
    /// choice of survivors. Skips a snapshot that no opening can distinguish from the one before it.
    pub(crate) fn visit(&mut self, moment: &Moment) -> Result<(), Broken> {
        let mut previous = None;
        for snapshot in &moment.snapshots {
            let key = (snapshot.state.digest_with(Some(valid_slots)), snapshot.state.unsynced());
            if previous.replace(key) == Some(key) {
                continue;
            }
            self.statistics.steps += 1;
            self.crash(&moment.world, snapshot, Loss::Kill)?;
            for survivors in every_survivors(snapshot, self.options.random_subsets) {
                self.crash(&moment.world, snapshot, Loss::Power(survivors))?;
            }
        }
        Ok(())
    }

    /// Crashes the machine at one snapshot in one way. Any two numbers select such a crash.
    pub(crate) fn visit_one(&mut self, moments: &[Moment], [step, loss]: [u16; 2]) -> Result<(), Broken> {
        let steps = moments.iter().flat_map(|moment| moment.snapshots.iter().map(move |it| (moment, it)));
        let Some((moment, snapshot)) = pick(steps, step) else { return Ok(()) };
        let losses =
            every_survivors(snapshot, self.options.random_subsets).map(Loss::Power).chain([Loss::Kill]);
        pick(losses, loss).map_or(Ok(()), |loss| self.crash(&moment.world, snapshot, loss))
    }

    /// Crashes the machine at every snapshot that was recorded during a recovery.
    fn visit_deeper(&mut self, moments: &[Moment]) -> Result<(), Broken> {
        if let Some(choice) = self.chosen_deeper {
            return self.visit_one(moments, choice);
        }
        for moment in moments {
            for snapshot in &moment.snapshots {
                self.statistics.steps += 1;
                let random = Survivors::Random(snapshot.step);
                for loss in [Loss::Kill, Loss::Power(Survivors::None), Loss::Power(random)] {
                    self.crash(&moment.world, snapshot, loss)?;
                }
            }
        }
        Ok(())
    }

    fn crash(&mut self, world: &World, snapshot: &Snapshot, loss: Loss) -> Result<(), Broken> {
        self.statistics.crashes += 1;
        let state = match loss {
            Loss::Kill => snapshot.state.clone(),
            Loss::Power(survivors) => snapshot.state.power_loss(survivors),
        };
        let depth = self.path.len() as u64;
        let key = state.digest_with(Some(valid_slots))
            ^ world.oracle.digest(loss).rotate_left(1)
            ^ depth.rotate_left(60);
        if !self.seen.insert(key) {
            return Ok(());
        }
        self.statistics.states += 1;
        self.path.push(CrashPoint { step: snapshot.step, loss });
        match guarded(|| self.check(world, state, loss)) {
            Ok(()) | Err(Stop::Refused) => {}
            Err(Stop::Broken(broken)) => return Err(broken),
        }
        self.path.pop();
        Ok(())
    }

    fn check(&mut self, world: &World, state: DiskState, loss: Loss) -> Result<(), Stop> {
        let number = self.statistics.states;
        let deeper = self.path.len() < self.options.depth_max && is_turn(number, self.options.deeper_every);
        let mut machine = self.machine(world.clone(), state).recording(deeper.then_some(Detail::Landmarks));
        machine.world.oracle.lost(loss);
        if is_turn(number + 1, self.options.faults_every) {
            plan_fault(&machine.disk, number / self.options.faults_every);
        }
        let (mut running, _) = machine.open(loss)?;
        running.machine.disk.clear_faults();
        let faulted = running.machine.disk.take_failure();
        let moments = std::mem::take(&mut running.machine.moments);
        self.visit_deeper(&moments)?;
        let machine = running.into_machine().recording(None);
        self.check_second_loss(&machine)?;
        // An opening ignores failed removals, and the next opening retries them. So open the journal once
        // more after a fault, because the opening in `check_second_open` must change no file.
        let machine =
            if faulted { machine.lose(Loss::Kill).open(Loss::Kill)?.0.into_machine() } else { machine };
        // Recovery makes many states equal, except for the bytes in the copy of the torn tail.
        let visible = |name: &str, bytes: &[u8]| {
            name.contains(".torn").then(Vec::new).or_else(|| valid_slots(name, bytes))
        };
        let key = machine.disk.state().digest_with(Some(visible))
            ^ machine.world.oracle.digest(Loss::Kill).rotate_left(1);
        let continues = self.continued.insert(key) || is_turn(self.statistics.states, FULL_EVERY);
        let machine = if continues { self.check_second_open(machine)? } else { machine };
        self.statistics.openings += machine.world.openings - world.openings;
        Ok(())
    }

    /// Checks that a power loss after an opening loses nothing that the opening reported as durable.
    fn check_second_loss(&mut self, machine: &Machine<'a, F>) -> Result<(), Stop> {
        let state = machine.disk.state();
        if state.is_durable() {
            return Ok(());
        }
        let loss = Loss::Power(Survivors::None);
        let lost = self.machine(machine.world.clone(), state.power_loss(Survivors::None));
        lost.open(loss)?;
        self.statistics.openings += 1;
        Ok(())
    }

    /// Opens the journal again, which must change nothing. Then writes to it, closes it, and opens it once
    /// more.
    fn check_second_open(&mut self, machine: Machine<'a, F>) -> Result<Machine<'a, F>, Stop> {
        let before = machine.disk.state();
        let (mut running, report) = machine.lose(Loss::Kill).open(Loss::Kill)?;
        let after = running.machine.disk.state();
        if !is_clean(&report) || !same_frames(&before, &after) {
            let (was, is) = (lengths(&before), lengths(&after));
            let detail = format!(
                "the second opening reported {:?}, {:?}; the files were {was} and are {is}",
                report.verdict, report.repair
            );
            return Err(Check::SecondOpenIsClean.broken(detail).into());
        }
        // Remove the limit of the disk, because the remaining operations need space. For every eighth state,
        // first test a disk that is full for a while.
        running.machine.disk.set_capacity(None);
        let full = is_turn(self.statistics.states, FULL_EVERY).then(|| full_disk(self.statistics.states));
        let after = [
            Operation::Append(SIZES_AFTER.to_vec()),
            Operation::Drain,
            Operation::Tick(IDLE_MS),
            Operation::Trim(1),
        ];
        for operation in full.into_iter().flatten().chain(after) {
            running = running.execute(&operation)?;
        }
        let (machine, closed) = running.close()?;
        if !closed {
            return Err(Check::CloseCompletes.broken("the close failed on a disk without faults").into());
        }
        let lied = machine.disk.state().has_lied();
        let loss = Loss::Power(Survivors::None);
        let (running, report) = machine.lose(loss).open(loss)?;
        if !is_clean(&report) && !lied {
            let detail = format!("opening after a clean close: {:?}, {:?}", report.verdict, report.repair);
            return Err(Check::SecondOpenIsClean.broken(detail).into());
        }
        Ok(running.into_machine())
    }

    /// Creates a machine with an empty disk and a new journal.
    pub(crate) fn new_machine(&self) -> Machine<'a, F> {
        Machine { canary: self.options.canary, ..Machine::new(self.settings, self.buffer.clone()) }
    }

    fn machine(&self, world: World, state: DiskState) -> Machine<'a, F> {
        let machine = Machine::start(self.settings, state, world, self.buffer.clone());
        Machine { canary: self.options.canary, ..machine }
    }
}

fn pick<T>(items: impl Iterator<Item = T>, choice: u16) -> Option<T> {
    let mut items: Vec<_> = items.collect();
    usize::from(choice).checked_rem(items.len()).map(|at| items.swap_remove(at))
}

/// Returns the slots that a reader accepts, if the file is a manifest or will become one. An opening sees no other
/// bytes, so one state stands for all tears of a slot that the decoder refuses.
fn valid_slots(name: &str, bytes: &[u8]) -> Option<Vec<u8>> {
    let valid =
        |slot: &[u8]| if ManifestFile::decode(&slot.repeat(2)).is_ok() { slot.to_vec() } else { vec![0] };
    let (first, second) = bytes.split_at(bytes.len() / 2);
    name.contains(".manifest").then(|| [valid(first), valid(second)].concat())
}

/// Returns every choice of unsynced changes that a power loss keeps: none, all, each prefix, all but one, and
/// `random_subsets` random subsets.
pub(super) fn every_survivors(
    snapshot: &Snapshot,
    random_subsets: u64,
) -> impl Iterator<Item = Survivors> + use<> {
    let (ranks, step) = (snapshot.state.unsynced(), snapshot.step);
    let random = (0..random_subsets).map(move |n| Survivors::Random(step * random_subsets + n));
    [Survivors::None, Survivors::All]
        .into_iter()
        .chain((1..ranks).map(Survivors::Prefix))
        .chain((0..ranks).map(Survivors::AllBut))
        .chain(random.filter(move |_| ranks > 1))
}

/// Returns operations on a full disk. The first commit does not fit, so the journal rolls it back, and then
/// the power is lost. The second commit does not fit either. Then the disk has space again.
fn full_disk(number: u64) -> [Operation; 7] {
    let commit = || Operation::Append(vec![9, 300]);
    let lost = Operation::PowerLoss(Survivors::Random(number));
    [
        Operation::Space(FULL_BYTES),
        commit(),
        Operation::Drain,
        lost,
        commit(),
        Operation::Drain,
        Operation::SpaceBack,
    ]
}

/// Returns whether `number` is a multiple of `every`. Returns false if `every` is 0, which means never.
const fn is_turn(number: u64, every: u64) -> bool {
    every > 0 && number.is_multiple_of(every)
}

/// Plans a fault of the next recovery. `number` determines which call fails, how many calls of the same kind
/// succeed first, and which changes survive a failed sync.
fn plan_fault(disk: &SimDisk, number: u64) {
    let count = FAULTY_CALLS.len() as u64;
    let call = usize::try_from(number % count).ok().and_then(|at| FAULTY_CALLS.get(at));
    let survivors = match number / count % 3 {
        0 => Survivors::None,
        1 => Survivors::All,
        _ => Survivors::Random(number),
    };
    let after = number / (3 * count) % 5;
    call.into_iter().for_each(|call| disk.plan_fault(*call, after, false, Fault::Error(survivors)));
}

/// Returns whether both disks have the same files with the same bytes. Ignores preallocated zeros at the end
/// of a file. Every opening truncates them, because it cannot distinguish them from a torn write.
fn same_frames(one: &DiskState, other: &DiskState) -> bool {
    let frames = |bytes: &[u8]| bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let same = |(name, bytes): (&str, &[u8]), (other, others): (&str, &[u8])| {
        name == other && bytes.get(..frames(bytes)) == others.get(..frames(others))
    };
    let (mut files, mut others) = (one.files(), other.files());
    loop {
        match (files.next(), others.next()) {
            (None, None) => return true,
            (Some(file), Some(other)) if same(file, other) => {}
            _ => return false,
        }
    }
}

/// Lists the names and lengths of all files, for a message.
fn lengths(state: &DiskState) -> String {
    let files: Vec<String> = state.files().map(|(name, bytes)| format!("{name} {}", bytes.len())).collect();
    files.join(", ")
}
