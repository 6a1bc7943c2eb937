//! Chooses the node for each connection to one address.

use std::ops::Range;

use rand::SeedableRng;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;

/// How long a node gets no new connections after one has failed, in milliseconds.
const AVOIDED_MS: u64 = 2_000;

/// The ways behind one address. It sends no probes, so a frozen node keeps its share.
#[derive(Debug)]
pub(super) struct Balancer {
    ways: Range<usize>,
    avoided_until: Vec<u64>,
    choice: ChaCha8Rng,
}

impl Balancer {
    pub(super) fn new(ways: Range<usize>, seed: u64) -> Self {
        Self { avoided_until: vec![0; ways.end], ways, choice: ChaCha8Rng::seed_from_u64(seed) }
    }

    /// Returns a random way that has not failed lately, or else the one that has failed first.
    pub(super) fn choose(&mut self, now: u64) -> usize {
        let usable_at = |way: usize| self.avoided_until[way].max(now);
        let soonest = self.ways.clone().map(usable_at).min();
        let best: Vec<_> = self.ways.clone().filter(|way| Some(usable_at(*way)) == soonest).collect();
        *best.choose(&mut self.choice).expect("an address has a way")
    }

    pub(super) fn note_failure(&mut self, way: usize, now: u64) {
        self.avoided_until[way] = now + AVOIDED_MS;
    }
}
