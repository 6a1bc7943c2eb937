//! Followers race against a writer that meets full disks, kills and power losses.
//!
//! The writer runs first, and the disk records its states, also those inside a write. Each follower then
//! reads a disk that moves through these states at random, between any two of its calls.
//! `STRANDLINE_FOLLOWER_SEEDS` sets the number of seeds.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use strandline::disk::DiskLayer;
use strandline::maintenance::Target;
use strandline::tools::{Opened, open_journal};
use strandline::{Disk, FollowError, Follower, ReadStep};
use strandline_core::base::{Monotonic, SyncPolicy};
use strandline_core::directory::Intent;
use strandline_core::storage::{Batch, Bounds, EventDraft, Frame};
use strandline_core::{
    Completion, Config, EventFraming, Framing, JournalName, Output, ReadUpTo, RecordFraming, Seq, Timestamp,
};
use strandline_sim::disk::{Detail, DiskState, SimDisk, Survivors};

/// A follower assumes sectors of this size when it tells a torn write from corruption.
const SECTOR_BYTES: usize = 512;

/// The frames of records, by their numbers.
type Frames = BTreeMap<Seq, Vec<u8>>;

trait Payloads: Framing {
    fn draft(payload: &[u8]) -> Self::Draft<'_>;
}

impl Payloads for RecordFraming {
    fn draft(payload: &[u8]) -> &[u8] {
        payload
    }
}

impl Payloads for EventFraming {
    fn draft(payload: &[u8]) -> EventDraft<'_> {
        EventDraft::new("t", "/s", payload)
    }
}

fn name() -> JournalName {
    JournalName::parse("j").unwrap()
}

/// The states of the disk in their order. A power loss precedes each one that is marked `true`.
type Timeline = Vec<(DiskState, bool)>;

/// Runs several writers after each other. Each crashes, except the first and the last one.
fn write<F: Payloads>(choice: &mut ChaCha8Rng) -> (Timeline, Seq) {
    let mut config = Config {
        version: if choice.random_bool(0.15) { 1 } else { 2 },
        sync: [SyncPolicy::Always, SyncPolicy::Never][choice.random_range(0..2)],
        segment_bytes: choice.random_range(300..6_000),
        preallocate_bytes: choice.random_range(0..3) * 700,
        // The checks read the trimmed segments.
        keeps_old: true,
        ..Config::default()
    };
    let (mut timeline, mut trimmed) = (vec![(DiskState::new(SECTOR_BYTES), false)], Seq::ZERO);
    for writer in 0..7 {
        let disk = SimDisk::from_state(timeline.last().unwrap().0.clone());
        disk.set_capacity(None);
        disk.record(Detail::Landmarks);
        config.salt_seed = choice.random();
        let shared: Arc<dyn Disk> = Arc::new(disk.clone());
        let mut opened = open_journal::<F>(&shared, &name(), config.clone(), Intent::default()).unwrap();
        let crashes = (1..6).contains(&writer);
        for step in 0..if crashes { choice.random_range(1..25) } else { 0 } {
            work(&mut opened, &disk, choice, step);
            trimmed = trimmed.max(opened.core.view().first());
        }
        if !crashes {
            opened.core.close();
            perform(&mut opened);
            opened.performer.note_closed(opened.core.view()).unwrap();
        }
        let mut states: Vec<_> = disk.take_snapshots().into_iter().map(|snapshot| snapshot.state).collect();
        states.push(disk.state());
        match writer {
            0 => timeline = vec![(disk.state(), false)],
            _ => {
                let lost = if crashes { choice.random_range(0..states.len().min(20)) } else { 0 };
                timeline.extend(states.drain(..states.len() - lost).map(|state| (state, false)));
            }
        }
        if crashes && choice.random_bool(0.6) {
            let survivors = [Survivors::None, Survivors::Random(choice.random())][choice.random_range(0..2)];
            timeline.push((timeline.last().unwrap().0.power_loss(survivors), true));
        }
    }
    (timeline, trimmed)
}

fn work<F: Payloads>(opened: &mut Opened<F>, disk: &SimDisk, choice: &mut ChaCha8Rng, step: u64) {
    // Few lengths and contents, so that a replaced record often looks like the one before it.
    let payloads: Vec<_> = (0..choice.random_range(1..5))
        .map(|_| vec![choice.random_range(0..3); [8, 8, 8, 90, 700][choice.random_range(0..5)]])
        .collect();
    let drafts: Vec<_> = payloads.iter().map(|payload| F::draft(payload)).collect();
    let (journal, now) = (&mut opened.core, Timestamp::from_millis(1));
    match choice.random_range(0..16) {
        0..6 => drafts.iter().for_each(|draft| _ = journal.append(now, *draft).unwrap()),
        // Version 1 refuses the batch.
        6..9 => _ = journal.append_atomic(now, drafts.iter().copied()),
        9 => journal.request_sync(),
        10 | 11 => {
            for at in [2 * step, 2 * step + 1] {
                journal.tick(Monotonic::from_millis(at * 100));
            }
        }
        12 => journal.trim_to(Seq::new(journal.next_seq().get().saturating_sub(choice.random_range(0..12)))),
        13 => disk.set_capacity(Some(disk.state().allocated_bytes() + choice.random_range(0..400))),
        _ => disk.set_capacity(None),
    }
    perform(opened);
}

fn perform<F: Framing>(opened: &mut Opened<F>) {
    while let Some(output) = opened.core.poll_output() {
        if let Output::Effect { id, effect } = output {
            opened.core.handle_completion(Completion { id, result: opened.performer.perform(&effect) });
        }
    }
}

/// Returns the valid records of the files with this suffix. It shares no code with the follower but the
/// framing.
fn stored<F: Framing>(state: &DiskState, suffixes: &[&str]) -> Frames {
    let mut frames = Frames::new();
    for (_, bytes) in state.files().filter(|(name, _)| suffixes.iter().any(|suffix| name.ends_with(suffix))) {
        let Some(version) = F::stated_version(bytes) else { continue };
        let (layout, mut rest) = (F::layout(version.try_into().unwrap()), &bytes[F::HEADER_LEN..]);
        while let Bounds::Len(len) = F::bounds(rest)
            && let Some((frame, after)) = rest.split_at_checked(len)
        {
            match F::check(layout, frame) {
                Frame::Record(record, _) => _ = frames.insert(F::seq(record), frame.to_vec()),
                Frame::Mark(_) => {}
                _ => break,
            }
            rest = after;
        }
    }
    frames
}

const SEGMENTS: &[&str] = &[".seg"];
const ALL: &[&str] = &[".seg", ".old"];

/// A disk that moves through a timeline. It stops before a power loss, which no open file survives.
struct Moving {
    disks: Vec<(SimDisk, bool)>,
    at: AtomicUsize,
    /// The probability that the disk moves during a call.
    haste: f64,
    choice: Mutex<ChaCha8Rng>,
}

impl DiskLayer for Moving {
    fn below(&self) -> &dyn Disk {
        let (mut choice, at) = (self.choice.lock().unwrap(), self.at.load(Relaxed));
        let steps = if choice.random_bool(self.haste) { 1 << choice.random_range(0..6) } else { 0 };
        let steps = self.disks[at + 1..].iter().take(steps).take_while(|(_, is_loss)| !is_loss).count();
        self.at.store(at + steps, Relaxed);
        &self.disks[at + steps].0
    }
}

/// How often the interesting results occurred.
#[derive(Debug, Default)]
struct Counts {
    records: usize,
    batched: usize,
    trims: usize,
    replaced: usize,
}

/// One follower, and what it has returned.
struct Run<'a> {
    timeline: &'a Timeline,
    until: ReadUpTo,
    /// The highest trim of any writer.
    trimmed: Seq,
    returned: Frames,
    counts: &'a mut Counts,
}

impl Run<'_> {
    fn follow<F: Framing>(mut self, choice: &mut ChaCha8Rng) {
        let disk = Arc::new(Moving {
            disks: self
                .timeline
                .iter()
                .map(|(state, is_loss)| (SimDisk::from_state(state.clone()), *is_loss))
                .collect(),
            at: AtomicUsize::new(0),
            haste: [0.0, 0.02, 0.3][choice.random_range(0..3)],
            choice: Mutex::new(ChaCha8Rng::from_rng(choice)),
        });
        let (until, last) = (self.until, self.timeline.len() - 1);
        let open = |from| Follower::<F>::on(disk.clone(), Target::Journal(name()), from, until).unwrap();
        let from = Seq::new(choice.random_range(0..3) * choice.random_range(0..10)).max(F::FIRST_SEQ);
        let (mut follower, pause) = (open(from), 2 << choice.random_range(0..7));
        loop {
            let (next, began) = (follower.next_seq(), disk.at.load(Relaxed));
            let step = follower.next_batch(Some(Duration::ZERO));
            let ended = disk.at.load(Relaxed);
            match step {
                Ok(ReadStep::Records(batch)) => self.check_records(batch, next, ended),
                Ok(ReadStep::Trimmed { first }) => {
                    assert!(next < first && first <= self.trimmed, "{next}..{first} were not trimmed");
                    self.counts.trims += 1;
                }
                Ok(step) => {
                    assert!(matches!(step, ReadStep::TimedOut) || next == from, "{step:?} at {next}");
                    if began == last {
                        return self.check_end::<F>(next, from);
                    }
                }
                Err(FollowError::Replaced { .. }) if until == ReadUpTo::Written => {
                    let states = self.timeline[began..=ended].iter();
                    let lost =
                        states.filter_map(|(state, _)| self.first_lost(&stored::<F>(state, ALL))).min();
                    let lost = lost.expect("a follower reported a loss, but all its records exist");
                    self.returned.clear();
                    self.counts.replaced += 1;
                    follower = open(lost.min(from));
                }
                Err(error) => panic!("{error}"),
            }
            disk.at.store(last.min(disk.at.load(Relaxed) + choice.random_range(0..pause)), Relaxed);
        }
    }

    fn check_records<F: Framing>(&mut self, mut batch: Batch<F>, next: Seq, at: usize) {
        assert_eq!(batch.first(), next, "records were skipped or repeated");
        let frames: Vec<_> = std::iter::from_fn(|| batch.pop_frame()).collect();
        assert!(!F::continues(frames.last().unwrap()), "a part of an atomic batch");
        let durable = stored::<F>(&self.timeline[at].0.power_loss(Survivors::None), ALL);
        for (seq, frame) in (next.get()..).map(Seq::new).zip(frames) {
            let is_durable = durable.get(&seq).is_some_and(|stored| *stored == frame);
            assert!(is_durable || self.until == ReadUpTo::Written, "record {seq} is not durable");
            self.counts.records += 1;
            self.counts.batched += usize::from(F::continues(&frame));
            self.returned.insert(seq, frame.to_vec());
        }
    }

    fn first_lost(&self, stored: &Frames) -> Option<Seq> {
        self.returned.iter().find(|(seq, frame)| stored.get(seq) != Some(frame)).map(|(seq, _)| *seq)
    }

    fn check_end<F: Framing>(mut self, next: Seq, from: Seq) {
        let state = &self.timeline.last().unwrap().0;
        let (all, retained) = (stored::<F>(state, ALL), stored::<F>(state, SEGMENTS));
        let end = all.keys().last().map_or(F::FIRST_SEQ, |last| last.next());
        assert_eq!(next, end.max(from), "the follower has not reached the end");
        if self.until == ReadUpTo::Written {
            // A follower cannot check the records of a removed segment.
            self.returned.retain(|seq, _| retained.contains_key(seq) || *seq >= end);
        }
        assert_eq!(self.first_lost(&all), None, "a returned record was lost without a report");
    }
}

fn run<F: Payloads>(seed: u64, counts: &mut Counts) {
    let mut choice = ChaCha8Rng::seed_from_u64(seed);
    let (timeline, trimmed) = write::<F>(&mut choice);
    for until in [ReadUpTo::Durable, ReadUpTo::Written].repeat(2) {
        Run { timeline: &timeline, until, trimmed, returned: Frames::new(), counts }.follow::<F>(&mut choice);
    }
}

#[test]
fn followers_skip_nothing_repeat_nothing_and_notice_each_loss() {
    let usual = if crate::IS_FULL { 200 } else { 60 };
    let seeds = std::env::var("STRANDLINE_FOLLOWER_SEEDS").map_or(usual, |seeds| seeds.parse().unwrap());
    let mut counts = Counts::default();
    for seed in 0..seeds {
        let run = if seed % 2 == 0 { run::<RecordFraming> } else { run::<EventFraming> };
        let ran = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| run(seed, &mut counts)));
        assert!(ran.is_ok(), "seed {seed}");
    }
    println!("{counts:?}");
    assert!([counts.records, counts.batched, counts.trims, counts.replaced].iter().all(|count| *count > 20));
}
