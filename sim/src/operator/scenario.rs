//! The scenario of a seed: what the directory contains, and what the operator does to it.

use std::fmt;

use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

use crate::session::SessionScenario;
use crate::session::scenario::Limits;

/// The steps of one operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OperatorScenario {
    pub(super) seed: u64,
    /// The settings of the session. `None` if the directory has events, as a journal or as a bus.
    pub(super) session: Option<Limits>,
    pub(super) keeps_old: bool,
    pub(super) steps: Vec<Step>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Work(Work),
    /// With `during`, the program writes and trims after the backup has opened this number of files.
    Backup {
        during: Option<u32>,
    },
    /// Replaces the live directory with a restored one.
    Restore {
        is_partial: bool,
    },
    Accident(Accident, WayOut),
    DamageBackup(Accident),
    /// Moves the trimmed segments that were kept out of the directory.
    Archive,
    /// Replaces the live directory with one from a release without manifests.
    OlderRelease {
        is_single_file: bool,
    },
    ClockSteps(i64),
    /// Leaves this number of free bytes for the next step.
    DiskFills(u64),
}

/// One run of a program on the live directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// Appends to the plain journal or submits to the session, and may trim.
    Write { count: u64, has_large_segments: bool, trims: bool },
    /// Opens the directory as a bus with this size limit or with none, and publishes.
    Serve { limit: Option<u64>, count: u64 },
    /// Drops the events of the bus that exceed this size.
    Compact(u64),
    /// Lets the durable subscriber catch up.
    Subscribe,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Accident {
    LoseOldest,
    LoseNewest,
    EmptyNewest,
    ShortenNewest,
    Corrupt,
    /// The directory is emptied or swapped, and the program runs on.
    Replace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WayOut {
    Accept,
    Salvage,
    Restore,
    /// Continues if the program starts.
    Ignore,
}

impl OperatorScenario {
    /// Generates the scenario of a seed. With `smoke`, it has fewer steps.
    #[must_use]
    pub fn from_seed(seed: u64, smoke: bool) -> Self {
        let mut choice = ChaCha8Rng::seed_from_u64(seed);
        let (is_bus, keeps_old) = (seed % 3 == 1, choice.random_bool(0.25));
        let session = (seed % 3 == 2).then(|| {
            let mut limits = SessionScenario::from_seed(seed, true).limits;
            (limits.forgets, limits.keeps_old) = (false, keeps_old);
            limits
        });
        let mut steps = match session.is_none() && choice.random_bool(0.3) {
            true => vec![Step::OlderRelease { is_single_file: choice.random() }],
            false => vec![Step::Work(write(&mut choice))],
        };
        if seed % 60 == 57 {
            // Another journal at the same path trims past a short backup. Random steps rarely get there.
            let short = Work::Write { count: 4, has_large_segments: false, trims: false };
            steps = vec![Step::Work(short), Step::Backup { during: None }, Step::Backup { during: None }];
            steps.extend([Step::Accident(Accident::Replace, WayOut::Ignore); 4]);
        }
        for _ in 0..if smoke { 16 } else { 40 } {
            match step(&mut choice, is_bus, session.is_none()) {
                // The subscriber is ahead of the backup, and returns only after new events.
                restore @ Step::Restore { .. } if is_bus && choice.random() => {
                    let subscribe = Step::Work(Work::Subscribe);
                    steps.extend([subscribe, restore, Step::Work(write(&mut choice)), subscribe]);
                }
                // The size ends inside the oldest segment, and there may be no space to split it.
                compact @ Step::Work(Work::Compact(_)) if choice.random() => {
                    let writes = [(4, false, true), (80, true, false), (8, false, false)];
                    let write =
                        |(count, has_large_segments, trims)| Work::Write { count, has_large_segments, trims };
                    steps.extend(writes.map(write).map(Step::Work));
                    steps.extend([Step::DiskFills(choice.random_range(1..4) * 4_000), compact]);
                }
                step => steps.push(step),
            }
        }
        Self { seed, session, keeps_old, steps }
    }

    pub(super) const fn has_side_files(&self) -> bool {
        self.seed % 12 == 4
    }
}

fn write(choice: &mut ChaCha8Rng) -> Work {
    let has_large_segments = choice.random_bool(0.3);
    let count = choice.random_range(1..if has_large_segments { 60 } else { 16 });
    Work::Write { count, has_large_segments, trims: choice.random_bool(0.3) }
}

fn step(choice: &mut ChaCha8Rng, is_bus: bool, has_events: bool) -> Step {
    fn any<T: Copy>(all: &[T], choice: &mut ChaCha8Rng) -> T {
        *all.choose(choice).expect("there is a choice")
    }
    let accidents = [
        Accident::LoseOldest,
        Accident::LoseNewest,
        Accident::EmptyNewest,
        Accident::ShortenNewest,
        Accident::Corrupt,
        Accident::Replace,
    ];
    let accident = any(&accidents, choice);
    match choice.random_range(0..if is_bus { 160 } else { 100 }) {
        0..35 => Step::Work(write(choice)),
        35..60 => Step::Backup { during: choice.random_bool(0.3).then(|| choice.random_range(0..60)) },
        60..69 => Step::Restore { is_partial: has_events && choice.random() },
        69..83 => Step::Accident(
            accident,
            any(&[WayOut::Accept, WayOut::Salvage, WayOut::Restore, WayOut::Ignore], choice),
        ),
        83..87 => Step::DamageBackup(accident),
        87..89 => Step::Archive,
        89..95 => Step::ClockSteps(choice.random_range(-1_000..500)),
        95..100 => Step::DiskFills(choice.random_range(0..4) * 700),
        100..128 => {
            let limit = any(&[None, None, None, Some(8_000), Some(12_000), Some(u64::MAX)], choice);
            Step::Work(Work::Serve { limit, count: choice.random_range(1..16) })
        }
        128..133 => Step::Work(Work::Compact(choice.random_range(4_000..7_000))),
        _ => Step::Work(Work::Subscribe),
    }
}

impl fmt::Display for OperatorScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let contents = if self.session.is_some() { "a session" } else { "events" };
        let system = crate::disk::system_of(self.seed);
        write!(f, "seed {}: {contents} on {system}, keeps trimmed segments: {}", self.seed, self.keeps_old)
    }
}
