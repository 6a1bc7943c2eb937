//! Runs `decide_on` and `read_state` of several callers, with a plain appender, full disks, failed syncs and
//! cancellations, and crashes them at every step.
//!
//! A state is a digest of the unique ids of its events. So a missing, doubled or discarded event changes it.
//!
//! | invariant | meaning |
//! |---|---|
//! | F1 | each stored decision has seen exactly the events before it |
//! | F2 | each other answer has seen the states of one moment, no earlier than its call, and a crash keeps that moment |
//! | F3 | an acknowledged decision is stored under its numbers, and a failed one is not stored |
//! | F4 | every call ends without an unexpected error, and leaves no turn behind |
//! | F5 | a receipt shows whether its append is stored, and leaves that open only if the clock was set back |
//! | F6 | each selection, feed and condition equals a full scan, whatever has happened to the index files and summaries |
//! | F7 | a journal that opens with index files has the start, the end and the batches that a full scan finds |
//! | F8 | every search ends, a close stores an index, and no sound index file or summary is rebuilt |
//! | F9 | a position covers exactly what its reader has taken, and fits a copy of the files only if that has its event |
//! | F10 | a pass of the scrubber reports a corrupt byte at any place of a segment, and nothing else, despite restarts |

mod answers;
mod callers;
mod copied_back;
mod index_files;
mod machine;
mod receipts;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline_core::base::{SyncPolicy, Verify};
use strandline_core::{Config, Timestamp};

use crate::disk::SimDisk;
use crate::journal::explorer::guarded;
use crate::{
    Application, Broken, BrokenPromise, Options, Promises, Statistics, Trace, explore_application_on,
};
use answers::{Answer, check_answers};
use callers::Callers;
use machine::Machine;

struct Scenario {
    seed: u64,
    steps: usize,
    config: Config,
}

/// Explores the run of one seed.
pub(crate) fn explore_decisions(
    (seed, is_smoke): (u64, bool),
    options: Options,
    trace: &mut Trace,
) -> Result<Statistics, BrokenPromise> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let mut config = Config {
        sync: pick(
            &mut random,
            &[SyncPolicy::Always, SyncPolicy::Always, SyncPolicy::Never, SyncPolicy::Interval { ms: 90 }],
        ),
        segment_bytes: pick(&mut random, &[1_200, 1 << 20]),
        commit_bytes_max: pick(&mut random, &[150, 1 << 20]),
        pending_bytes_max: pick(&mut random, &[250, 1 << 20, 1 << 20]),
        tail_bytes_max: pick(&mut random, &[0, 400, 1 << 20]),
        preallocate_bytes: pick(&mut random, &[0, 0, 256]),
        block_bytes: 64,
        index_events: true,
        ..Config::new(seed | 1, Timestamp::from_millis(1))
    };
    if seed % 3 == 1 {
        // The callers append few events, and only a sealed segment gets an index file here.
        config.segment_bytes = 400;
        config.verify = Verify::Quick;
    }
    trace.line(&format!("seed {seed}: {config:?}"));
    let scenario = Scenario { seed: random.random(), steps: if is_smoke { 150 } else { 200 }, config };
    // The simulation of the journal crashes recoveries.
    let explored = guarded(|| {
        receipts::check_receipts(seed, &scenario.config);
        copied_back::check_positions(seed, &scenario.config);
        let empty = SimDisk::like_ext4(64).state();
        let decided = explore_application_on(&scenario, empty, Options { deeper_every: 0, ..options });
        Ok(decided.and_then(|mut statistics| {
            statistics.add(&index_files::explore(seed, options, trace)?);
            Ok(statistics)
        }))
    });
    let statistics = explored.map_err(|Broken { detail, .. }| BrokenPromise {
        promised: 0,
        crashes: Vec::new(),
        detail,
    })??;
    trace.line(&statistics.to_string());
    Ok(statistics)
}

pub(crate) fn pick<T: Copy>(random: &mut ChaCha8Rng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}

impl Application for Scenario {
    type Promise = Answer;

    fn run(&self, disk: SimDisk, promises: &mut Promises<Answer>) {
        let mut random = ChaCha8Rng::seed_from_u64(self.seed);
        let (callers, mut answers) = (Callers::new(&mut random), Vec::new());
        // The caches and the saved states outlive the first journal.
        for life in 0..2 {
            let machine = Machine::open(&disk, &self.config, life, random.random());
            callers.run(&machine, self.steps, &mut |answer| {
                if self.config.sync == SyncPolicy::Always || answer.is_always_durable() {
                    promises.promise(answer.clone());
                }
                answers.push(answer);
            });
            // Under any sync policy, all answers survive the end of the process.
            self.check(SimDisk::from_state(disk.state()), &answers)
                .unwrap_or_else(|broken| panic!("{broken}"));
        }
    }

    fn check(&self, disk: SimDisk, promised: &[Answer]) -> Result<(), String> {
        disk.set_capacity(None);
        check_answers(&disk, &self.config, promised)
    }
}
