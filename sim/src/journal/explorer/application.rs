//! Crash tests for any code that uses a disk. The explorer runs the code on a simulated disk. The code
//! reports each promise that it makes, for example that a value is stored. The explorer then crashes the code
//! at every call to the disk and at every written byte. After each crash, the code checks that its promises
//! hold.

use std::collections::HashSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use super::crash::every_survivors;
use super::{Options, Statistics, guarded};
use crate::disk::{Detail, DiskState, SimDisk, Snapshot, Survivors};
use crate::violation::{Broken, Check, CrashPoint, Loss};

/// Code that makes promises about data on a disk.
///
/// Both functions access the disk through [`strandline::Disk`], whose calls are those of a file system.
/// Code that is generic over `Disk` also runs on a real disk ([`strandline::disk::StdDisk`]).
pub trait Application {
    /// A promise, usually a value that the application has stored.
    type Promise: Clone;

    /// Does the work of the application, and reports each promise as soon as it is made. Runs once, on an
    /// empty disk.
    fn run(&self, disk: SimDisk, promises: &mut Promises<Self::Promise>);

    /// Restarts the application on the disk that a crash left, and checks that its promises hold. `promised`
    /// contains all promises that were made before the crash.
    ///
    /// Runs once for each distinct state that the crashes leave. The explorer crashes some of these runs too.
    /// A panic counts as an error.
    ///
    /// # Errors
    /// Returns a description of the broken promise.
    fn check(&self, disk: SimDisk, promised: &[Self::Promise]) -> Result<(), String>;
}

/// The promises made so far, and the snapshots of the disk at which the explorer crashes the application.
#[derive(Debug)]
pub struct Promises<P> {
    disk: SimDisk,
    kept: Vec<P>,
    /// Groups of snapshots, each with the number of promises made before it. Each promise starts a new group.
    moments: Vec<(Vec<Snapshot>, usize)>,
}

impl<P: Clone> Promises<P> {
    pub(crate) fn new(disk: &SimDisk) -> Self {
        Self { disk: disk.clone(), kept: Vec::new(), moments: Vec::new() }
    }

    /// Makes a promise, which must hold after every later crash.
    pub fn promise(&mut self, promise: P) {
        self.note();
        self.kept.push(promise);
    }

    /// Stores the snapshots since the last promise. After a crash at one of these snapshots, only the
    /// promises made so far have to hold.
    fn note(&mut self) {
        self.moments.push((self.disk.take_snapshots(), self.kept.len()));
    }
}

/// The error of a crash that broke a promise.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("after {promised} promises{}: {detail}", crashes.iter().map(|crash| format!(", then a crash at step {} ({})", crash.step, crash.loss)).collect::<Vec<_>>().concat())]
pub struct BrokenPromise {
    /// The number of promises made before the crash.
    pub promised: usize,
    /// The crashes that led to the error, in order. The first one interrupted [`Application::run`]. Each
    /// later one interrupted the [`Application::check`] after the previous crash. Empty if the application
    /// failed without a crash.
    pub crashes: Vec<CrashPoint>,
    /// The error of [`Application::check`].
    pub detail: String,
}

impl BrokenPromise {
    /// Returns the text of the error before its first colon. For `S3: the events differ`, this is `S3`. An
    /// application can name the failed check in this way.
    #[must_use]
    pub fn check(&self) -> &str {
        self.detail.split(':').next().unwrap_or_default()
    }
}

/// Runs an application and crashes it at every step, on a disk with sectors of `sector_bytes` bytes. Ignores
/// [`Options::faults_every`] and [`Options::canary`].
///
/// An application without threads always crashes at the same steps. Threads may order the steps differently
/// in each run. Each crash is still checked against the promises that were made before it.
///
/// # Errors
/// Returns the first promise that a crash breaks.
///
/// # Panics
/// Panics if [`run`](Application::run) panics, or if `sector_bytes` is zero.
pub fn explore_application<A: Application>(
    application: &A,
    sector_bytes: usize,
    options: Options,
) -> Result<Statistics, BrokenPromise> {
    explore_application_on(application, DiskState::new(sector_bytes), options)
}

/// Works like [`explore_application`], but starts with the given disk, such as the state of
/// [`SimDisk::like_windows`].
///
/// # Errors
/// Returns the first promise that a crash breaks.
///
/// # Panics
/// Panics if [`run`](Application::run) panics.
pub fn explore_application_on<A: Application>(
    application: &A,
    start: DiskState,
    options: Options,
) -> Result<Statistics, BrokenPromise> {
    let disk = SimDisk::from_state(start);
    disk.record(options.detail);
    let mut promises = Promises::new(&disk);
    application.run(disk.clone(), &mut promises);
    promises.note();
    let Promises { kept, moments, .. } = promises;
    let end = Snapshot { step: disk.steps(), state: disk.state() };
    let mut exploration = Exploration {
        application,
        options,
        statistics: Statistics::default(),
        path: Vec::new(),
        seen: HashSet::new(),
    };
    for (snapshots, promised) in moments.iter().chain([&(vec![end], kept.len())]) {
        let promised = kept.get(..*promised).unwrap_or(&kept);
        for snapshot in snapshots {
            exploration.statistics.steps += 1;
            exploration.crash(snapshot, Loss::Kill, promised)?;
            for survivors in every_survivors(snapshot, options.random_subsets) {
                exploration.crash(snapshot, Loss::Power(survivors), promised)?;
            }
        }
    }
    Ok(exploration.statistics)
}

struct Exploration<'a, A> {
    application: &'a A,
    options: Options,
    statistics: Statistics,
    path: Vec<CrashPoint>,
    seen: HashSet<u64>,
}

impl<A: Application> Exploration<'_, A> {
    fn crash(
        &mut self,
        snapshot: &Snapshot,
        loss: Loss,
        promised: &[A::Promise],
    ) -> Result<(), BrokenPromise> {
        self.statistics.crashes += 1;
        let state = match loss {
            Loss::Kill => snapshot.state.clone(),
            Loss::Power(survivors) => snapshot.state.power_loss(survivors),
        };
        let mut hasher = DefaultHasher::new();
        (state.digest(), promised.len(), self.path.len()).hash(&mut hasher);
        if !self.seen.insert(hasher.finish()) {
            return Ok(());
        }
        self.statistics.states += 1;
        self.path.push(CrashPoint { step: snapshot.step, loss });
        self.check(state, promised)?;
        self.path.pop();
        Ok(())
    }

    fn check(&mut self, state: DiskState, promised: &[A::Promise]) -> Result<(), BrokenPromise> {
        self.statistics.openings += 1;
        let every = self.options.deeper_every;
        let deeper = self.path.len() < self.options.depth_max
            && every > 0
            && self.statistics.states.is_multiple_of(every);
        let disk = SimDisk::from_state(state);
        if deeper {
            disk.record(Detail::Landmarks);
        }
        let checked = guarded(|| {
            let checked = self.application.check(disk.clone(), promised);
            checked.map_err(|detail| Check::AcknowledgedIsRecovered.broken(detail))
        });
        checked.map_err(|Broken { detail, .. }| BrokenPromise {
            promised: promised.len(),
            crashes: self.path.clone(),
            detail,
        })?;
        for snapshot in disk.take_snapshots() {
            self.statistics.steps += 1;
            for loss in
                [Loss::Kill, Loss::Power(Survivors::None), Loss::Power(Survivors::Random(snapshot.step))]
            {
                self.crash(&snapshot, loss, promised)?;
            }
        }
        Ok(())
    }
}
