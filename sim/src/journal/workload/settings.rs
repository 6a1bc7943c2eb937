//! The parameters that a seed decides.

use std::fmt;

use rand::RngExt;
use strandline_core::base::{RecoveryPolicy, SyncPolicy};
use strandline_core::storage::FramingKind;
use strandline_core::{Config, Seq, Timestamp};

use super::SimRng;

/// The parameters of one run. The seed determines all others, but tests can set them individually.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The seed.
    pub seed: u64,
    /// The framing of the journal.
    pub framing: FramingKind,
    /// The format version of new segments. With version 3, most appends are atomic batches, and those of
    /// events have conditions.
    pub version: u8,
    /// The sync policy, which decides when appends are acknowledged.
    pub sync: SyncPolicy,
    /// The recovery policy, which decides whether the journal refuses invalid bytes that may be a torn write
    /// or corruption.
    pub recovery: RecoveryPolicy,
    /// The size of the disk's sectors, in bytes. The journal assumes that a torn write leaves each sector
    /// either complete or full of zeros.
    pub sector_bytes: usize,
    /// The size at which the journal starts a new segment, in bytes.
    pub segment_bytes: u64,
    /// The number of zeros that the journal writes in one step after the end of its records (preallocation).
    pub reserve_bytes: u64,
    /// The maximum size of a commit, in bytes.
    pub commit_bytes_max: usize,
    /// The maximum size of the newest commits that stay in memory for readers, in bytes.
    pub tail_bytes_max: usize,
    /// The number of the first record.
    pub first_seq: Seq,
    /// The longest payload that scripts use, in bytes.
    pub payload_bytes_max: u32,
    /// The number of operations in the script.
    pub operations: usize,
    /// The kinds of faults that the script may contain.
    pub faults: SwarmFaults,
}

/// The kinds of faults that a run may contain. A seed disables some of them, so that the journal is also
/// tested without each kind of fault.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SwarmFaults {
    /// Crashes in the middle of the script, in addition to those of the explorer.
    pub crashes: bool,
    /// The disk fills up.
    pub space: bool,
    /// Syncs fail.
    pub syncs: bool,
    /// Writes and removals fail.
    pub errors: bool,
    /// Writes are interrupted or come out short.
    pub short: bool,
    /// The wall clock jumps.
    pub clock: bool,
    /// Reads fail.
    pub reads: bool,
    /// Writes report success, but are lost or misdirected.
    pub lies: bool,
    /// Copies of the disk contain flipped bits or forged marks.
    pub damage: bool,
}

/// The start of the simulated wall clock, a time in 2023, in milliseconds.
pub(crate) const EPOCH_MS: i64 = 1_700_000_000_000;

impl Settings {
    /// Returns the parameters of a seed. A smoke run has a shorter script.
    #[must_use]
    pub fn from_seed(seed: u64, smoke: bool) -> Self {
        let rng = &mut super::rng(seed, super::Stream::Settings);
        let framing = if rng.random_bool(0.5) { FramingKind::Record } else { FramingKind::Event };
        let has_batches = super::rng(seed, super::Stream::Batches).random_bool(0.5);
        let version = if rng.random_bool(0.25) { 1 } else { 2 + u8::from(has_batches) };
        let sync = match rng.random_range(0..4u32) {
            0 => SyncPolicy::Interval { ms: rng.random_range(1..100u64) },
            1 => SyncPolicy::Never,
            _ => SyncPolicy::Always,
        };
        let recovery = if rng.random_bool(0.25) { RecoveryPolicy::Strict } else { RecoveryPolicy::Standard };
        let segment_bytes = pick(rng, &[160, 256, 384, 512, 1_024, 4_096]);
        let reserve_bytes = pick(rng, &[0, 64, 96, 128, 256, 512]);
        let commit_bytes_max = usize::try_from(pick(rng, &[1, 64, 200, 1_000])).unwrap_or(1);
        let tail_bytes_max = usize::try_from(pick(rng, &[0, 100, 10_000])).unwrap_or(0);
        let first_seq = Seq::new(pick(rng, &[0, 1, 1_000]));
        let payload_bytes_max = u32::try_from(pick(rng, &[8, 40, 150, 600])).unwrap_or(8);
        let faults = SwarmFaults::draw(rng, &mut super::rng(seed, super::Stream::Additions));
        // This draw is the last one, so that all other parameters are the same in a smoke run and in a full
        // run.
        let operations = if smoke { rng.random_range(2..=6u32) } else { rng.random_range(4..=24u32) };
        Self {
            seed,
            framing,
            version,
            sync,
            recovery,
            sector_bytes: 64,
            segment_bytes,
            reserve_bytes,
            commit_bytes_max,
            tail_bytes_max,
            first_seq,
            payload_bytes_max,
            operations: usize::try_from(operations).unwrap_or(2),
            faults,
        }
    }

    /// Returns whether the format detects every changed byte of a record. The checksum of version 1 events
    /// covers only the payload.
    #[must_use]
    pub fn notices_damage(&self) -> bool {
        self.version >= 2 || self.framing == FramingKind::Record
    }

    /// Returns the number of the first submission that can have tags. Events of half of the seeds get them,
    /// unless the format version is 1.
    pub(crate) fn tags_from(&self) -> Option<u64> {
        let rng = &mut super::rng(self.seed, super::Stream::Tags);
        let has_tags = rng.random_bool(0.5) && self.framing == FramingKind::Event && self.version > 1;
        has_tags.then(|| rng.random_range(0..5))
    }

    /// Returns the tags of a submission: none, or up to three in any order.
    pub(crate) fn tags(&self, id: u64) -> Vec<&'static str> {
        if self.tags_from().is_none_or(|from| id < from) {
            return Vec::new();
        }
        let rng = &mut super::rng(self.seed ^ (id + 1).rotate_right(16), super::Stream::Tags);
        let mut tags = vec!["a", "b", "ä:1 2"];
        tags.rotate_left(usize::from(rng.random_range(0..3_u8)));
        tags.retain(|_| rng.random_bool(0.5));
        tags
    }

    /// Returns the configuration for the given opening. Each opening has its own seed for salts, the random
    /// numbers that distinguish a real mark from a copy.
    #[must_use]
    pub fn config(&self, opening: u64, opened_at: Timestamp) -> Config {
        let mut config =
            Config::new(self.seed.rotate_left(17) ^ opening.wrapping_mul(0x9E37_79B9), opened_at);
        // Most journals reach version 3 through their first batch.
        config.version = if self.seed % 4 == 3 { self.version } else { self.version.min(2) };
        config.index_events = self.version == 3 && self.framing == FramingKind::Event;
        config.first_seq = Some(self.first_seq);
        config.sync = self.sync;
        config.recovery = self.recovery;
        config.segment_bytes = self.segment_bytes;
        config.preallocate_bytes = self.reserve_bytes;
        config.commit_bytes_max = self.commit_bytes_max;
        config.tail_bytes_max = self.tail_bytes_max;
        config.block_bytes = self.sector_bytes as u64;
        config
    }
}

impl SwarmFaults {
    fn draw(rng: &mut SimRng, additions: &mut SimRng) -> Self {
        let mut draw = |probability| rng.random_bool(probability);
        let mut add = |probability| additions.random_bool(probability);
        Self {
            crashes: draw(0.5),
            space: draw(0.3),
            syncs: draw(0.3),
            errors: draw(0.2),
            short: draw(0.3),
            clock: draw(0.3),
            reads: add(0.2),
            lies: add(0.2),
            damage: add(0.4),
        }
    }
}

impl fmt::Display for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "seed              {}", self.seed)?;
        if crate::disk::system_of(self.seed) == crate::disk::WINDOWS {
            writeln!(f, "system            Windows")?;
        }
        writeln!(f, "framing           {}", self.framing.label())?;
        writeln!(f, "version           {}", self.version)?;
        if let Some(from) = self.tags_from() {
            writeln!(f, "tags              from submission {from} on")?;
        }
        writeln!(f, "sync              {:?}", self.sync)?;
        writeln!(f, "recovery          {:?}", self.recovery)?;
        writeln!(f, "sector_bytes      {}", self.sector_bytes)?;
        writeln!(f, "segment_bytes     {}", self.segment_bytes)?;
        writeln!(f, "reserve_bytes     {}", self.reserve_bytes)?;
        writeln!(f, "commit_bytes_max  {}", self.commit_bytes_max)?;
        writeln!(f, "tail_bytes_max    {}", self.tail_bytes_max)?;
        writeln!(f, "first_seq         {}", self.first_seq)?;
        writeln!(f, "payload_bytes_max {}", self.payload_bytes_max)?;
        writeln!(f, "operations        {}", self.operations)?;
        write!(f, "faults            {}", self.faults)
    }
}

impl fmt::Display for SwarmFaults {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds = [
            (self.crashes, "crashes"),
            (self.space, "space"),
            (self.syncs, "syncs"),
            (self.errors, "errors"),
            (self.short, "short"),
            (self.clock, "clock"),
            (self.reads, "reads"),
            (self.lies, "lies"),
            (self.damage, "damage"),
        ];
        let drawn: Vec<&str> = kinds.iter().filter(|(drawn, _)| *drawn).map(|(_, name)| *name).collect();
        f.write_str(if drawn.is_empty() { "none" } else { "" })?;
        f.write_str(&drawn.join(" "))
    }
}

fn pick(rng: &mut SimRng, choices: &[u64]) -> u64 {
    let last = u32::try_from(choices.len()).unwrap_or(u32::MAX).saturating_sub(1);
    let index = usize::try_from(rng.random_range(0..=last)).unwrap_or(0);
    choices.get(index).copied().unwrap_or_default()
}
