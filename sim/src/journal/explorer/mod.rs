//! The explorer runs a script, crashes it at every step, and opens the journal that each crash leaves.
//!
//! Every call to the disk is a step, and so is every byte of a write. At each step, the explorer kills the
//! process, and tries power losses in which different unsynced changes survive. [`Options`] select the steps
//! and the number of power losses.
//!
//! The journal keeps its manifest with the production code, so these steps include the writes of the manifest.
//!
//! After each crash, the explorer opens the journal and checks it. See [`crash`](self::crash). If several
//! crashes leave states that no reader can distinguish, the explorer checks only one of them.

mod application;
mod chosen;
mod conditions;
mod crash;
mod damage;
mod exhaustive;
mod machine;
mod opening;
mod progress;
mod reading;
mod running;
mod shrink;

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use strandline_core::storage::FramingKind;
use strandline_core::{EventFraming, RecordFraming};

pub use application::{Application, BrokenPromise, Promises, explore_application, explore_application_on};
pub use chosen::explore_chosen;
use crash::Crashes;
pub use exhaustive::{exhaust, small_scopes};
use machine::{Machine, shared_buffer};
pub use shrink::shrink;

use crate::disk::Detail;
use crate::journal::workload::{Script, Settings, SimFraming};
use crate::trace::Trace;
use crate::violation::{Broken, Check, Loss, Stop, Violation};

/// The thoroughness of an exploration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The steps of the script at which the machine crashes. Crashes inside a recovery always use
    /// [`Detail::Landmarks`]: every call, and the first, middle and last byte of every write.
    pub detail: Detail,
    /// The number of power losses at each step that keep a random subset of the unsynced changes. Further
    /// power losses keep none, all, each prefix, and all but one.
    pub random_subsets: u64,
    /// How often the explorer also crashes the recovery: 16 means in every 16th state, and 0 means never.
    pub deeper_every: u64,
    /// The maximum number of crashes in a row. Each one after the first interrupts the recovery from the
    /// crash before it.
    pub depth_max: usize,
    /// How often a call to the disk fails during the recovery: 4 means in every 4th state, and 0 means never.
    pub faults_every: u64,
    /// Whether file syncs do nothing. Such a run must find a violation.
    pub canary: bool,
}

impl Options {
    /// Returns options for a quick run, which crashes only at [`Detail::Landmarks`].
    #[must_use]
    pub const fn smoke() -> Self {
        Self {
            detail: Detail::Landmarks,
            random_subsets: 1,
            deeper_every: 16,
            depth_max: 3,
            faults_every: 4,
            canary: false,
        }
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            detail: Detail::EveryStep,
            random_subsets: 3,
            deeper_every: 16,
            depth_max: 3,
            faults_every: 4,
            canary: false,
        }
    }
}

/// The counts of an exploration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The steps at which the machine crashed.
    pub steps: u64,
    /// The crashes. The machine crashes in several ways at each step.
    pub crashes: u64,
    /// The distinct states that the crashes left. The explorer opened and checked each of them.
    pub states: u64,
    /// The openings of the journal, by the script and by the checks.
    pub openings: u64,
}

impl Statistics {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.steps += other.steps;
        self.crashes += other.crashes;
        self.states += other.states;
        self.openings += other.openings;
    }
}

impl fmt::Display for Statistics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { steps, crashes, states, openings } = self;
        write!(f, "{steps} steps, {crashes} crashes, {states} distinct states, {openings} openings")
    }
}

/// Runs a script and crashes it at every step. The same arguments give the same trace and the same result.
///
/// # Errors
/// Returns the first violation.
pub fn explore(
    settings: &Settings,
    script: &Script,
    options: Options,
    trace: &mut Trace,
) -> Result<Statistics, Box<Violation>> {
    match settings.framing {
        FramingKind::Record => explore_as::<RecordFraming>(settings, script, options, trace),
        FramingKind::Event => explore_as::<EventFraming>(settings, script, options, trace),
    }
}

fn explore_as<F: SimFraming>(
    settings: &Settings,
    script: &Script,
    options: Options,
    trace: &mut Trace,
) -> Result<Statistics, Box<Violation>> {
    let mut crashes = Crashes::<F>::new(settings, options, shared_buffer());
    run_script(&mut crashes, script, 0, trace)?;
    guarded(|| progress::check_progress::<F>(settings)).map_err(|broken| {
        let (settings, script, operation) = (settings.clone(), script.clone(), script.operations.len());
        Box::new(Violation { settings, script, operation, crashes: Vec::new(), broken })
    })?;
    Ok(crashes.statistics)
}

/// Runs a script, and crashes it at every step of the operation `from` and of all later ones.
fn run_script<F: SimFraming>(
    crashes: &mut Crashes<'_, F>,
    script: &Script,
    from: usize,
    trace: &mut Trace,
) -> Result<(), Box<Violation>> {
    let mut run = Run { crashes, trace, from, operation: 0 };
    match run.script(script) {
        Ok(()) | Err(Stop::Refused) => Ok(()),
        Err(Stop::Broken(broken)) => Err(Box::new(Violation {
            settings: run.crashes.settings.clone(),
            script: script.clone(),
            operation: run.operation,
            crashes: run.crashes.path.clone(),
            broken,
        })),
    }
}

/// The run of one script.
struct Run<'a, 'r, F: SimFraming> {
    crashes: &'r mut Crashes<'a, F>,
    trace: &'r mut Trace,
    /// The index of the first operation that the explorer crashes.
    from: usize,
    /// The index of the current operation.
    operation: usize,
}

impl<'a, F: SimFraming> Run<'a, '_, F> {
    /// Runs the script to its end. Stops early if the journal correctly refuses its files
    /// ([`Stop::Refused`]).
    fn script(&mut self, script: &Script) -> Result<(), Stop> {
        let mut machine = self.crashes.new_machine();
        machine.log = Some(Vec::new());
        let detail = self.crashes.options.detail;
        let opened = guarded(|| machine.recording((self.from == 0).then_some(detail)).open(Loss::Kill));
        let (mut running, _) = opened?;
        self.visit(&mut running.machine)?;
        for (index, operation) in script.operations.iter().enumerate() {
            self.operation = index;
            if index > 0 && index == self.from {
                running.machine.start_recording(detail);
            }
            self.trace.line(&format!("operation {index} {operation}"));
            running = guarded(|| running.execute(operation))?;
            self.visit(&mut running.machine)?;
        }
        self.operation = script.operations.len();
        self.trace.line("final close");
        let (mut machine, closed) = guarded(|| running.close())?;
        self.visit(&mut machine)?;
        let mut running = guarded(|| machine.open_after_close(closed))?;
        self.visit(&mut running.machine)?;
        self.crashes.statistics.openings += running.machine.world.openings;
        Ok(())
    }

    /// Explores the crashes at the steps since the last call.
    fn visit(&mut self, machine: &mut Machine<'a, F>) -> Result<(), Broken> {
        machine.log.iter_mut().flat_map(|log| log.drain(..)).for_each(|line| self.trace.line(&line));
        for moment in std::mem::take(&mut machine.moments) {
            self.crashes.visit(&moment)?;
        }
        let statistics = self.crashes.statistics;
        self.trace.line(&format!("crashes {} states {}", statistics.crashes, statistics.states));
        Ok(())
    }
}

/// Runs `work`, and reports a panic as a violation of [`Check::NeverPanics`].
pub(crate) fn guarded<T, E: From<Broken>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    match catch_unwind(AssertUnwindSafe(work)) {
        Ok(result) => result,
        Err(payload) => {
            let text = payload.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| payload.downcast_ref::<&str>().copied());
            Err(Check::NeverPanics.broken(text.unwrap_or("a panic without a message")).into())
        }
    }
}
