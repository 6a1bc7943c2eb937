//! The choices that a seed makes before anything is written.

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;

/// The source and tag of the events that are erased.
pub(super) const SUBJECT: &str = "ann";
/// The source and tag of the events of an earlier erasure.
pub(super) const EARLIER_SUBJECT: &str = "bob";
/// The payload of one retained event that is always erased. Torn and abandoned files have it too.
pub(super) const PASSWORD: &[u8] = b"id:open-sesame-7";

/// The way in which the operator chooses the events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChosenBy {
    Source,
    Tag,
    Numbers,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    /// The format version that the journal reaches: 3 has atomic batches, and 4 has tags.
    pub(super) version: u8,
    pub(super) chosen_by: ChosenBy,
    pub(super) is_bus: bool,
    /// Whether each payload is as long as its identity, so that erasing it moves no frame.
    pub(super) keeps_lengths: bool,
    pub(super) trims: bool,
    pub(super) keeps_old: bool,
    /// Whether the kept segments are deleted before the erasure, so that only the backup has them.
    pub(super) deletes_old: bool,
    pub(super) has_side_files: bool,
    pub(super) has_earlier_erasure: bool,
    pub(super) has_torn_copy: bool,
    pub(super) has_torn_tail: bool,
    pub(super) has_abandoned_files: bool,
}

impl Scenario {
    pub(super) fn from_seed(seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let version = random.random_range(2..=5).min(4);
        let chosen_by = match random.random_range(0..4) {
            0 => ChosenBy::Numbers,
            1 | 2 if version == 4 => ChosenBy::Tag,
            _ => ChosenBy::Source,
        };
        Self {
            seed,
            version,
            chosen_by,
            is_bus: random.random_ratio(1, 3),
            keeps_lengths: random.random_ratio(1, 3),
            trims: random.random_ratio(2, 3),
            keeps_old: random.random(),
            deletes_old: random.random_ratio(1, 3),
            has_side_files: random.random(),
            has_earlier_erasure: random.random_ratio(1, 3),
            has_torn_copy: random.random(),
            has_torn_tail: random.random(),
            has_abandoned_files: random.random(),
        }
    }
}
