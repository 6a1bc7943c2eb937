//! Plays the operator of a journal, a bus or a session. A seed mixes ordinary work with backups, restores,
//! salvages, new limits and accidents, and each of these steps is crashed at every call to its disk. The
//! script sometimes continues from one of the crashes. All steps run the production code.
//!
//! | invariant | |
//! |---|---|
//! | D1 | a record disappears only by a limit or a trim that someone asked for, or its loss is reported; a reported trim is durable |
//! | D2 | after the first backup, a restorable one exists at every moment; it loses only what was trimmed |
//! | D3 | a destination is untouched, complete or refused; success means durable, and that the copy opens |
//! | D4 | a durable subscriber gets each event or a gap, also when numbers were used twice |
//! | D5 | a search by time or number equals a full scan |
//! | D6 | each way out works, and loses only what it has stated; `doctor` predicts whether a salvaged session has a start |
//! | D7 | a requested drop equals its plan and frees space, or drops nothing |
//! | D8 | half a backup, and a salvage beside a writer, report that they are incomplete |
//! | D9 | a read model that resumes from its saved position equals a full scan, or gets an error |
//! | D10 | a backup of several busy journals, and its restore up to a time, has each event with its cause |
//! | D11 | any subset of such a backup's files is refused, or is a state that existed |
//! | D12 | without a chosen limit, no opener and no repair drops an event of a server, or one with a tag or a condition |
//! | D13 | a backup accepts no append, and can be updated after it was read |

mod accidents;
mod application;
pub(crate) mod copies;
pub(crate) mod files;
mod limits;
mod read_model;
mod reports;
mod scenario;
mod work;

use std::collections::{BTreeSet, HashSet};

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::disk::{DiskState, SimDisk, Snapshot, Survivors};
use crate::journal::explorer::{BrokenPromise, Options, Statistics, guarded};
use crate::{Broken, CrashPoint, Loss, Trace};
use files::Records;
pub use scenario::OperatorScenario;
use scenario::Step;

const SECTOR_BYTES: usize = 512;

/// The result of a check. The text of a failure begins with the invariant.
pub(crate) type Checked<T = ()> = Result<T, String>;

/// The directories of the operator, and what must be true of them.
struct World<'a> {
    scenario: &'a OperatorScenario,
    options: Options,
    choice: ChaCha8Rng,
    live: DiskState,
    backup: DiskState,
    /// The records of the last complete backup.
    saved: Option<Records>,
    /// Whether the backup is undamaged.
    is_backup_sound: bool,
    /// Whether nothing has happened for which the next backup may be refused.
    backup_fits: bool,
    /// Whether the live directory continues the journal of the backup, so that its trims apply to the backup.
    is_same_history: bool,
    /// Every record that a limit or a trim was allowed to drop, in any history.
    trimmed: BTreeSet<(u64, Vec<u8>)>,
    /// The size limit that the bus of the live directory was last given, if that is certain.
    limit: Option<u64>,
    subscriber: work::Subscriber,
    read_model: read_model::ReadModel,
    /// The wall clock, in milliseconds.
    clock: i64,
    /// The free bytes of the disk during the next step. `None` for no limit.
    free: Option<u64>,
    statistics: Statistics,
    /// The crash that is being checked.
    crash: Option<CrashPoint>,
}

/// Runs a scenario with all its crashes. The trace gets each step, and a digest of the disks after it.
///
/// # Errors
/// Returns the first broken invariant. `promised` is the number of the step.
pub fn explore_operator(
    scenario: &OperatorScenario,
    options: Options,
    trace: &mut Trace,
) -> Result<Statistics, BrokenPromise> {
    let mut world = World {
        scenario,
        options,
        choice: ChaCha8Rng::seed_from_u64(!scenario.seed),
        live: DiskState::of_seed(scenario.seed, SECTOR_BYTES),
        backup: DiskState::of_seed(scenario.seed, SECTOR_BYTES),
        saved: None,
        is_backup_sound: true,
        backup_fits: true,
        is_same_history: true,
        trimmed: BTreeSet::new(),
        limit: None,
        subscriber: work::Subscriber::default(),
        read_model: read_model::ReadModel::new(),
        clock: 1_000_000,
        free: None,
        statistics: Statistics::default(),
        crash: None,
    };
    trace.line(&scenario.to_string());
    for (promised, step) in scenario.steps.iter().enumerate() {
        let taken = guarded(|| Ok(world.take(*step))).unwrap_or_else(|Broken { detail, .. }| Err(detail));
        let crashes = world.crash.into_iter().collect();
        taken.map_err(|detail| BrokenPromise {
            promised,
            crashes,
            detail: format!("{detail}; in {step:?}"),
        })?;
        trace.line(&format!(
            "{step:?}: live {}; backup {}",
            files::describe(&world.live),
            files::describe(&world.backup)
        ));
    }
    let check = |seed| limits::check_limits(seed).and_then(|()| application::check_application(seed));
    let checked = guarded(|| Ok(check(scenario.seed))).unwrap_or_else(|it: Broken| Err(it.detail));
    checked.map_err(|detail| BrokenPromise {
        promised: scenario.steps.len(),
        crashes: Vec::new(),
        detail,
    })?;
    Ok(world.statistics)
}

impl World<'_> {
    fn take(&mut self, step: Step) -> Checked {
        match step {
            Step::Work(work) => self.work(work)?,
            Step::Backup { during } => {
                self.back_up(during)?;
                if during.is_some() { self.salvage_beside_writer() } else { self.transfer_half() }?;
            }
            Step::Restore { is_partial } => _ = self.restore(is_partial)?,
            Step::Accident(accident, way) => self.suffer(accident, way)?,
            Step::DamageBackup(accident) => self.damage_backup(accident),
            Step::Archive => self.live = files::without(&self.live, |name| name.ends_with(".old")),
            Step::OlderRelease { is_single_file } => self.inherit(is_single_file)?,
            Step::ClockSteps(by) => self.clock += by,
            Step::DiskFills(free) => self.free = Some(free),
        }
        if self.scenario.session.is_none() {
            files::check_searches(&self.live)?;
            self.read_model.resume(&self.live)?;
        }
        Ok(())
    }

    fn empty(&self) -> DiskState {
        DiskState::of_seed(self.scenario.seed, SECTOR_BYTES)
    }

    /// Returns a disk that records its states for the crashes, and whether it is nearly full.
    fn recording(&mut self, state: DiskState) -> (SimDisk, bool) {
        let capacity = self.free.take().map(|free| state.allocated_bytes() + free);
        let disk = SimDisk::from_state(state);
        disk.set_capacity(capacity);
        disk.record(self.options.detail);
        (disk, capacity.is_some())
    }

    /// Checks each state that a crash can leave, with the step of the crash. Returns the state from which the
    /// script continues, and whether the step was completed in it.
    fn crash(
        &mut self,
        disk: &SimDisk,
        check: impl Fn(&Self, &DiskState, u64) -> Checked,
    ) -> Checked<(DiskState, bool)> {
        disk.set_capacity(None);
        let mut snapshots = disk.take_snapshots();
        snapshots.push(Snapshot { step: u64::MAX, state: disk.state() });
        let (mut seen, mut chosen) = (HashSet::new(), None);
        // The later a state occurs, the more was promised.
        for Snapshot { step, mut state } in snapshots.into_iter().rev() {
            self.statistics.steps += 1;
            state.lift_limit();
            let subsets =
                [Survivors::None, Survivors::AllBut(0), Survivors::Random(step), Survivors::Random(!step)];
            for loss in [Loss::Kill].into_iter().chain(subsets.map(Loss::Power)) {
                self.statistics.crashes += 1;
                let state = if let Loss::Power(survivors) = loss {
                    state.power_loss(survivors)
                } else {
                    state.clone()
                };
                if seen.insert(state.digest()) {
                    self.statistics.states += 1;
                    self.statistics.openings += 1;
                    self.crash = Some(CrashPoint { step, loss });
                    check(self, &state, step)?;
                    if self.choice.random_range(0..seen.len()) == 0 {
                        chosen = Some(state);
                    }
                }
            }
        }
        self.crash = None;
        Ok(chosen
            .filter(|_| self.choice.random_bool(0.2))
            .map_or_else(|| (disk.state(), true), |state| (state, false)))
    }

    /// Returns the retained events, or the commands of a session.
    fn records(&self, state: &DiskState) -> Checked<Records> {
        files::records(state, self.scenario.session.is_some())
    }

    /// Starts the program on a directory, and returns its records.
    fn start(&self, state: &DiskState) -> Checked<Records> {
        let disk = SimDisk::from_state(state.clone());
        work::start(&disk, self.scenario)?;
        self.records(&disk.state())
    }
}

/// Returns the number of the first expected record that is absent or different, and has no excuse.
fn first_lost(expected: &Records, found: &Records, is_excused: impl Fn(u64, &[u8]) -> bool) -> Option<u64> {
    let is_lost =
        |(seq, payload): &(&u64, &Vec<u8>)| found.get(seq) != Some(payload) && !is_excused(**seq, payload);
    expected.iter().find(is_lost).map(|(seq, _)| *seq)
}
