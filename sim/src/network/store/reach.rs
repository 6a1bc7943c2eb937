//! Tracks how long each client could have used a server without any fault.

use super::scenario::Scenario;

/// The ways from one client to each node, or to the single server.
pub(super) struct Reach {
    /// The time of the last fault on each way, in milliseconds.
    troubled_at: Vec<u64>,
    /// The last time at which one of the ways had been free of faults for `enough_ms`.
    served_at: Option<u64>,
    enough_ms: u64,
    has_balancer: bool,
}

impl Reach {
    /// A client must get an answer if a way is free of faults for `enough_ms`.
    pub(super) fn new(scenario: &Scenario) -> Self {
        Self {
            troubled_at: vec![0; scenario.ways()],
            served_at: None,
            enough_ms: scenario.enough_ms(),
            has_balancer: scenario.has_balancer,
        }
    }

    pub(super) fn note_trouble(&mut self, way: usize, now: u64) {
        if self.has_balancer {
            // A client cannot choose its node.
            self.troubled_at.fill(now);
        } else {
            self.troubled_at[way] = now;
        }
    }

    pub(super) fn has_trouble_since(&self, way: usize, since: u64) -> bool {
        self.troubled_at[way] >= since
    }

    pub(super) fn tick(&mut self, now: u64) {
        if self.calm_ms(now) >= self.enough_ms {
            self.served_at = Some(now);
        }
    }

    /// Returns how long the best way has been free of faults.
    pub(super) fn calm_ms(&self, now: u64) -> u64 {
        self.troubled_at.iter().map(|at| now - at).max().unwrap_or(0)
    }

    /// Whether a request that has begun at this time or earlier must have had its answer.
    pub(super) fn has_served_since(&self, since: u64) -> bool {
        self.served_at.is_some_and(|at| at >= since + self.enough_ms)
    }
}
