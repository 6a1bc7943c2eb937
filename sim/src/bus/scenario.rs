//! The scenario of a seed: the limits of the bus, and the steps of its users and its machine.

use std::fmt;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline::bus::BusSettings;
use strandline_core::base::Verify;
use strandline_core::bus::{BusConfig, Retention, SizeRules};
use strandline_core::directory::Budget;
use strandline_core::storage::Filter;
use strandline_core::{Config, Seq, Timestamp};

use super::machine::small_bus;

/// The names of the subscribers, which describe their filters.
pub(super) const NAMES: [&str; 3] = ["all", "only a", "only b"];

/// Returns the source of an event.
pub(super) const fn source(seq: u64) -> &'static str {
    if seq.is_multiple_of(3) { "b" } else { "a" }
}

/// Returns whether the filter of a subscriber matches an event.
pub(super) fn wants(who: usize, seq: u64) -> bool {
    who == 0 || source(seq) == ["a", "b"][(who - 1) % 2]
}

pub(super) fn filter(who: usize) -> Filter {
    if who == 0 { Filter::all() } else { Filter::all().source(["a", "b"][(who - 1) % 2]) }
}

/// Returns the payload of an event, which depends only on its number.
pub(super) fn payload(seq: u64) -> Vec<u8> {
    let len = usize::try_from(seq.wrapping_mul(7) % 23).unwrap_or_default();
    seq.to_le_bytes().iter().copied().cycle().take(len).collect()
}

/// The size limits of the files and of the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) sector_bytes: u64,
    pub(crate) event_segment: u64,
    pub(crate) record_segment: u64,
    pub(crate) preallocates: bool,
    /// Whether segments get side files, from which the bus then opens.
    pub(crate) has_side_files: bool,
    /// The maximum size of a commit, in bytes. The newest commits stay in memory for readers, up to half of
    /// this size.
    pub(crate) commit_bytes: usize,
    /// The seed that decides which participant works next: the bus, or one of its two journals.
    pub(crate) turns: u64,
    pub(crate) salt: u64,
    pub(crate) bus: BusConfig,
}

impl Limits {
    /// Returns the maximum size of all files together, in bytes.
    pub(crate) const fn bytes_max(&self) -> u64 {
        self.bus.retention.bytes_max
    }

    /// The limit of all segments of events, in bytes.
    pub(crate) fn segments_max(&self) -> u64 {
        Budget::new(self.bus, self.rules()).map_or(0, |budget| budget.events)
    }

    pub(crate) const fn rules(&self) -> SizeRules {
        SizeRules {
            bytes_min: if self.has_side_files { 0 } else { 4 * self.event_segment },
            event_segment: (self.event_segment, self.event_segment),
            record_segment: (self.record_segment, self.record_segment),
            subscriptions_min: u64::MAX,
            event_overhead: 300,
        }
    }

    pub(crate) fn settings(&self) -> BusSettings {
        let events = Config {
            preallocate_bytes: if self.preallocates { self.event_segment } else { 0 },
            tail_bytes_max: self.commit_bytes / 2,
            commit_bytes_max: self.commit_bytes,
            block_bytes: self.sector_bytes,
            verify: match self.turns % 3 {
                1 if self.has_side_files => Verify::Tail,
                2 if self.has_side_files => Verify::Quick,
                _ => Verify::All,
            },
            ..Config::new(self.salt, Timestamp::from_millis(0))
        };
        BusSettings { bus: self.bus, events, may_drop_at_open: false }
    }
}

/// One step of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Publish(u64),
    Subscribe {
        who: usize,
        /// The last processed event, if the subscriber reports one.
        says: Option<u64>,
    },
    Receive {
        who: usize,
    },
    Acknowledge {
        who: usize,
        /// The distance from the last received event back to the acknowledged one.
        back: u64,
    },
    /// The subscriber acknowledges an event that was never delivered, repeats an old acknowledgement, and
    /// acknowledges an event on a connection that a newer one has replaced.
    AcknowledgeWrongly {
        who: usize,
    },
    Leave {
        who: usize,
    },
    /// The process ends and starts again. Meanwhile, the wall clock changes by this many milliseconds.
    Restart {
        clock: i64,
    },
    /// A sync of either journal fails after this many successful ones.
    SyncFails(u64),
    Wait(u64),
    ClockSteps(i64),
    /// Whether new subscription records are held back from now on, as if another thread were about to append
    /// them.
    HoldRecords(bool),
    DiskFull(bool),
    /// A side file is damaged. The number decides which one, and how.
    DamageSideFile(u64),
}

/// A subscriber asks for a gap whose record is held back. Random steps almost never get there.
const UNRECORDED_GAP: [Step; 6] = [
    Step::Subscribe { who: 0, says: None },
    Step::Publish(9),
    Step::HoldRecords(true),
    Step::Subscribe { who: 0, says: None },
    Step::Receive { who: 0 },
    Step::HoldRecords(false),
];

/// A scenario of the event bus.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BusScenario {
    pub(crate) seed: u64,
    pub(super) limits: Limits,
    pub(super) steps: Vec<Step>,
}

impl BusScenario {
    /// Creates the scenario of a seed. Many short scenarios find more than a few long ones, so only every
    /// seventh is long, and none in a smoke run.
    #[must_use]
    pub fn from_seed(seed: u64, smoke: bool) -> Self {
        let mut choice = ChaCha8Rng::seed_from_u64(seed);
        let event_segment = choice.random_range(250..450);
        let record_segment = choice.random_range(700..1_100);
        let has_side_files = seed % 8 == 3;
        let least = 5 * record_segment + (if has_side_files { 14 } else { 9 }) * event_segment;
        let retention = Retention {
            age_ms_max: choice.random_bool(0.5).then_some(50_000),
            compact_above: least - choice.random_range(0..event_segment),
            bytes_max: least + choice.random_range(0..3) * event_segment,
        };
        let bus =
            BusConfig { replay_events_max: choice.random_range(2..9), retention, ..BusConfig::default() };
        let limits = Limits {
            sector_bytes: 64,
            event_segment,
            record_segment,
            preallocates: choice.random_bool(0.5),
            has_side_files,
            commit_bytes: 400,
            turns: choice.random(),
            salt: choice.random(),
            bus: small_bus(bus),
        };
        let len = choice.random_range(if smoke || seed % 7 != 6 { 8..20 } else { 20..60 });
        let mut steps: Vec<_> = (0..len).map(|_| step(&mut choice)).collect();
        for _ in (0..len / 4).filter(|_| has_side_files) {
            steps.insert(choice.random_range(len / 3..=steps.len()), Step::DamageSideFile(choice.random()));
        }
        if seed % 32 == 6 {
            steps.splice(..0, UNRECORDED_GAP);
        }
        Self { seed, limits, steps }
    }

    pub(super) const fn sector_bytes(&self) -> usize {
        64
    }
}

fn step(choice: &mut ChaCha8Rng) -> Step {
    let who = choice.random_range(0..NAMES.len());
    match choice.random_range(0..100) {
        0..29 => Step::Publish(choice.random_range(1..12)),
        29..43 => Step::Subscribe { who, says: choice.random_bool(0.2).then(|| choice.random_range(0..40)) },
        43..62 => Step::Receive { who },
        62..78 => Step::Acknowledge { who, back: choice.random_range(0..2) * choice.random_range(0..4) },
        78..82 => Step::AcknowledgeWrongly { who },
        82..84 => Step::Leave { who },
        84..87 => Step::Restart { clock: choice.random_range(-1..=1) * choice.random_range(0..10_000_000) },
        87..88 => Step::SyncFails(choice.random_range(0..4)),
        88..91 => Step::Wait(choice.random_range(1..40_000)),
        91..93 => Step::ClockSteps(choice.random_range(-100_000..100_000)),
        93..96 => Step::HoldRecords(choice.random_bool(0.5)),
        _ => Step::DiskFull(choice.random_bool(0.5)),
    }
}

impl fmt::Display for BusScenario {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Limits { sector_bytes, event_segment, record_segment, preallocates, turns, bus, .. } =
            &self.limits;
        writeln!(f, "seed              {}", self.seed)?;
        writeln!(f, "system            {}", crate::disk::system_of(self.seed))?;
        writeln!(f, "sector bytes      {sector_bytes}")?;
        writeln!(f, "segments          events {event_segment}, records {record_segment}")?;
        writeln!(f, "preallocation     {preallocates}")?;
        writeln!(f, "side files        {}", self.limits.has_side_files)?;
        writeln!(f, "turns             {turns:#018x}")?;
        writeln!(f, "retention         {:?}", bus.retention)?;
        writeln!(f, "replay            at most {} events", bus.replay_events_max)?;
        write!(f, "steps             {:?}", self.steps)
    }
}

/// Converts a number to a [`Seq`].
pub(super) const fn seq(value: u64) -> Seq {
    Seq::new(value)
}
