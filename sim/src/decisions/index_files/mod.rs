//! Runs a journal that searches its index in files through several lives, and checks F6 to F8 and F10.

mod corruption;
mod scan;
mod scrubbing;
mod searches;
mod writer;

use std::collections::HashSet;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline::Disk as _;
use strandline_core::base::Verify;
use strandline_core::storage::side::SideFile;
use strandline_core::{Config, Timestamp};

use super::pick;
use crate::disk::{Detail, DiskState, SimDisk, Snapshot, Survivors};
use crate::journal::explorer::guarded;
use crate::{Broken, BrokenPromise, CrashPoint, Loss, Options, Statistics, Trace};
pub(super) use corruption::Corrupter;
use corruption::{replace, side_files};
use writer::Writer;
pub(super) use writer::open;

const LIVES: usize = 4;
const STEPS_OF_A_LIFE: usize = 5;
/// One in this many steps that store an index is crashed at its landmarks.
const CRASHED_EVERY: u32 = 4;
/// Each index file is longer. So a step with fewer moments has written none.
const INDEX_BYTES_MIN: usize = 300;

struct Run {
    disk: SimDisk,
    config: Config,
    random: ChaCha8Rng,
    corrupter: Corrupter,
    /// The steps to skip before the one write that is crashed at every byte. `None` if no such write follows.
    steps_before_bytes: Option<u64>,
    /// The moments at which the machine is still to crash.
    snapshots: Vec<Snapshot>,
}

/// Explores the run of one seed.
///
/// # Panics
/// Panics if an invariant is broken without a crash.
pub(super) fn explore(seed: u64, options: Options, trace: &mut Trace) -> Result<Statistics, BrokenPromise> {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    let config = Config {
        segment_bytes: pick(&mut random, &[900, 2_000, 5_000, 1 << 20]),
        commit_bytes_max: pick(&mut random, &[700, 1 << 20]),
        tail_bytes_max: pick(&mut random, &[0, 1 << 20]),
        preallocate_bytes: pick(&mut random, &[0, 0, 512]),
        block_bytes: 256,
        index_events: true,
        verify: Verify::Quick,
        ..Config::new(seed | 1, Timestamp::from_millis(1))
    };
    let disk = SimDisk::from_state(DiskState::of_seed(seed, 256));
    let corrupter = Corrupter::new(random.random_ratio(3, 4));
    let steps_before_bytes = (options.detail == Detail::EveryStep).then_some(seed % 13);
    let mut run = Run { disk, config, random, corrupter, steps_before_bytes, snapshots: Vec::new() };
    let mut statistics = Statistics::default();
    for _ in 0..LIVES {
        if run.corrupter.is_active && run.random.random_ratio(1, 3) {
            run.truncate_and_continue();
        }
        if run.corrupter.is_active && run.random.random_ratio(1, 4) {
            run.leave_stale_summaries();
        }
        run.live(trace);
        run.crash(&mut statistics)?;
    }
    scrubbing::check(&run.disk, &run.config, &mut run.random, options.detail);
    Ok(statistics)
}

impl Run {
    /// Opens and uses the journal, until a close, a kill or a power loss.
    fn live(&mut self, trace: &mut Trace) {
        if self.random.random() {
            self.corrupter.corrupt(&self.disk, &mut self.random);
        }
        self.config.salt_seed = self.random.random();
        let mut config = self.config.clone();
        if self.random.random_ratio(1, 5) {
            config.verify = pick(&mut self.random, &[Verify::Tail, Verify::All]);
        }
        let mut writer = Writer::open(&self.disk, &config, self.random.random(), self.corrupter.clone());
        self.record(|| writer.adopt_side_files());
        for _ in 0..STEPS_OF_A_LIFE {
            writer.check_searches();
            writer.append_some();
            if self.random.random() {
                self.record(|| writer.store_index());
                self.record(|| writer.store_summaries());
            }
            writer.disturb();
        }
        if self.random.random_ratio(2, 3) {
            writer.close();
            self.record(|| writer.store_last_index());
        }
        trace.line(&format!("index files: {} reads, {} rebuilds", writer.reads, writer.rebuilds));
        self.corrupter = writer.corrupter;
        let mut state = self.disk.state();
        if self.random.random() {
            state = state.power_loss(Survivors::Random(self.random.random()));
        }
        self.disk = SimDisk::from_state(state);
    }

    /// Indexes some events, takes them out of the segments again, and appends others with the same lengths.
    fn truncate_and_continue(&mut self) {
        let seed = self.random.random();
        // If even the last events are equal, only the times of the files tell that the index is not theirs.
        let has_equal_end = self.random.random_ratio(1, 3);
        let write = |disk: &SimDisk, contents: u64| {
            let mut writer = Writer::open(disk, &self.config, seed, self.corrupter.clone());
            writer.adopt_side_files();
            writer.append(12, contents);
            writer.append(1, if has_equal_end { seed } else { contents });
            writer.close();
            writer
        };
        let earlier = SimDisk::from_state(self.disk.state());
        write(&earlier, self.random.random()).store_last_index();
        let (name, stale) = side_files(&earlier, |kind| kind == SideFile::Index)
            .pop()
            .expect("F8: a close has stored no index");
        replace(&self.disk, &name, &stale).expect("the disk works");
        drop(write(&self.disk, self.random.random()));
        replace(&self.disk, &name, &stale).expect("the disk works");
        if self.random.random() {
            // The copy keeps the time, as with `cp -a`.
            let time = earlier.modified(&name).expect("the file exists");
            self.disk.set_modified(&name, time).expect("the disk works");
        }
    }

    /// Continues the journal and a copy with different events of the same lengths. The journal gets the summaries of
    /// the copy.
    fn leave_stale_summaries(&mut self) {
        let seed = self.random.random();
        let copy = SimDisk::from_state(self.disk.state());
        for disk in [&copy, &self.disk] {
            let mut writer = Writer::open(disk, &self.config, seed, self.corrupter.clone());
            writer.adopt_side_files();
            writer.append(20, self.random.random());
            writer.store_summaries();
            writer.close();
        }
        for (name, stale) in side_files(&copy, |kind| matches!(kind, SideFile::Summary(_))) {
            replace(&self.disk, &name, &stale).expect("the disk works");
        }
    }

    /// Runs a step that writes index files, and sometimes notes its moments for crashes.
    fn record(&mut self, step: impl FnOnce()) {
        if self.steps_before_bytes == Some(0) {
            self.disk.record(Detail::EveryStep);
        } else if self.random.random_ratio(1, CRASHED_EVERY) {
            self.disk.record(Detail::Landmarks);
        }
        step();
        let snapshots = self.disk.take_snapshots();
        self.disk.stop_recording();
        self.steps_before_bytes = match self.steps_before_bytes {
            Some(0) if snapshots.len() >= INDEX_BYTES_MIN => None,
            steps => steps.map(|steps| steps.saturating_sub(1)),
        };
        self.snapshots.extend(snapshots);
    }

    /// Searches the journal after a kill and after a power loss at each noted moment.
    fn crash(&mut self, statistics: &mut Statistics) -> Result<(), BrokenPromise> {
        let mut seen = HashSet::new();
        for Snapshot { step, state } in std::mem::take(&mut self.snapshots) {
            statistics.steps += 1;
            let seed = self.random.random();
            let survivors = Survivors::Random(seed);
            for (loss, state) in [(Loss::Power(survivors), state.power_loss(survivors)), (Loss::Kill, state)]
            {
                statistics.crashes += 1;
                if !seen.insert(state.digest()) {
                    continue;
                }
                statistics.states += 1;
                statistics.openings += 1;
                self.restart(state, seed).map_err(|Broken { detail, .. }| BrokenPromise {
                    promised: 0,
                    crashes: vec![CrashPoint { step, loss }],
                    detail,
                })?;
            }
        }
        Ok(())
    }

    fn restart(&self, state: DiskState, seed: u64) -> Result<(), Broken> {
        guarded(|| {
            let disk = SimDisk::from_state(state);
            let mut writer = Writer::open(&disk, &self.config, seed, Corrupter::new(true));
            writer.is_disturbed = false;
            writer.adopt_side_files();
            writer.check_searches();
            Ok(())
        })
    }
}
