//! Decides how long one attempt waits for its answer.
//!
//! Silence alone cannot tell a slow node from a frozen one, so a client probes its node after a short silence. It leaves
//! early only if that probe fails, and if another node passes one. A passed probe says nothing about the connection of
//! the attempt, so each attempt also has a limit.

use super::limits::{Choice, Limits, PROBE_MS, doubled};
use super::{Probed, Routing};
use crate::base::Monotonic;

/// How closely an attempt is watched.
#[derive(Clone, Copy, Debug)]
struct Pace {
    /// The silence before each probe.
    quiet_ms: u64,
    /// The time between two checks.
    nap_ms: u64,
}

impl Pace {
    const OF_CALL: Self = Self { quiet_ms: 400, nap_ms: 50 };
    const OF_FOLLOWER: Self = Self { quiet_ms: 1_000, nap_ms: 250 };

    /// The longest stay at a frozen node. Checks begin its probe, begin the other probes, and end the attempt.
    const fn stall_ms(self) -> u64 {
        self.quiet_ms + PROBE_MS + 3 * self.nap_ms
    }
}

const _: () = assert!(Pace::OF_CALL.stall_ms() < 2_000 && Pace::OF_FOLLOWER.stall_ms() < 3_000);

/// The time that an attempt gets even if it begins just before the deadline. Ending it sooner would turn the clear
/// refusal of a working server into an unknown outcome.
const GRACE_MS: u64 = 250;
/// Sent bytes can wait in buffers, where a client cannot see them move. They are taken to leave at this rate.
const UPLOAD_BYTES_PER_MS: u64 = 100;
/// A transfer continues after the deadline while it has this mean rate, and no longer break than [`BREAK_MS_MAX`].
const FLOW_BYTES_PER_MS: u64 = 10;
const BREAK_MS_MAX: u64 = 1_000;

/// The bytes of an attempt so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// The bytes that the system has accepted. Without any, the attempt can have no effect.
    pub sent: u64,
    /// The bytes of the response.
    pub received: u64,
}

/// What a client does with an attempt that has no answer yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Check {
    /// It waits for at most this many milliseconds, and checks again.
    Wait(u64),
    /// It closes the connection, and notes a temporary failure.
    End(Ending),
}

/// The reason to wait no longer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The request has timed out.
    Deadline,
    /// The attempt has used up its time.
    Overdue,
    /// The node has failed a probe, and another one has passed.
    Unready,
    /// The request of a feed starts again where its handle is now.
    HandleMoved,
}

/// The wait of one attempt.
#[derive(Debug)]
pub(super) struct Silence {
    pub(super) began: Monotonic,
    /// How long the server may keep the request.
    wait_ms: u64,
    /// How often the time for an answer has not sufficed at this address.
    doublings: usize,
    /// The earliest time at which the last bytes can have moved.
    since: Monotonic,
    checked_at: Monotonic,
    traffic: Traffic,
    pub(super) ending: Option<Ending>,
}

impl Silence {
    pub(super) fn new(began: Monotonic, wait_ms: u64, doublings: usize) -> Self {
        let traffic = Traffic::default();
        Self { began, wait_ms, doublings, since: began, checked_at: began, traffic, ending: None }
    }

    pub(super) const fn nap_ms(&self) -> u64 {
        self.pace().nap_ms
    }

    /// Leaves out a time in which the client has not run.
    pub(super) const fn skip(&mut self, ms: u64) {
        self.since = self.since.after(ms);
        self.checked_at = self.checked_at.after(ms);
    }

    /// Returns how long the answer has been due.
    pub(super) const fn late_ms(&self, now: Monotonic) -> u64 {
        now.since(self.began.after(self.wait_ms))
    }

    pub(super) fn note_traffic(&mut self, traffic: Traffic, now: Monotonic) {
        // A caller that interrupts its wait sends the same bytes again, which is no progress.
        if traffic.sent > self.traffic.sent || traffic.received > self.traffic.received {
            self.traffic = traffic;
            self.since = self.checked_at;
        }
        self.checked_at = self.checked_at.max(now);
    }

    /// Whether the attempt may continue after the deadline.
    pub(super) const fn may_overrun(&self, now: Monotonic) -> bool {
        let age_ms = now.since(self.began);
        let bytes = self.traffic.sent.saturating_add(self.traffic.received);
        let is_flowing = bytes / FLOW_BYTES_PER_MS >= age_ms && now.since(self.since) < BREAK_MS_MAX;
        age_ms < GRACE_MS || is_flowing
    }

    /// Whether the node has passed a probe during this silence.
    pub(super) fn is_ready(&self, routing: &Routing, address: usize) -> bool {
        routing.probed(address, self.since) == Some(Probed::Ready)
    }

    /// Begins the probes that are due, and returns the reason to end the attempt, if there is one.
    pub(super) fn judge(
        &self,
        routing: &mut Routing,
        address: usize,
        limits: &Limits,
        now: Monotonic,
    ) -> Option<Ending> {
        let is_follower = limits.choice == Choice::First && self.is_waiting();
        if is_follower && routing.has_moved_from(address, self.began, now) {
            return Some(Ending::HandleMoved);
        }

        let mut answer_ms = limits.answer_ms;
        if limits.choice != Choice::Same && routing.count() > 1 {
            // With a short timeout, each node still gets an attempt, and the first one gets another.
            let share_ms = limits.timeout_ms / (routing.count() as u64 + 1);
            let quiet_ms = self.pace().quiet_ms.min(share_ms / 2);
            if now.since(self.since) >= quiet_ms && self.finds_better(routing, address, now) {
                return Some(Ending::Unready);
            }
            if !self.is_ready(routing, address) {
                answer_ms = answer_ms.min(share_ms);
            }
        }
        (now.since(self.since) >= self.limit_ms(answer_ms, limits)).then_some(Ending::Overdue)
    }

    /// Probes the node, and all others once it has failed. Returns whether one of them has passed.
    fn finds_better(&self, routing: &mut Routing, address: usize, now: Monotonic) -> bool {
        let interval_ms = self.pace().quiet_ms;
        routing.probe(address, interval_ms, now);
        if !routing.probed(address, self.since).is_some_and(Probed::is_failure) {
            return false;
        }

        let mut has_better = false;
        for other in 0..routing.count() {
            routing.probe(other, interval_ms, now);
            has_better |= routing.probed(other, self.since).is_some_and(|probed| !probed.is_failure());
        }
        has_better
    }

    /// Returns the longest silence.
    fn limit_ms(&self, first_ms: u64, limits: &Limits) -> u64 {
        let answer_ms = doubled(first_ms, self.doublings).min(limits.answer_ms_max);
        if self.traffic.received > 0 || self.traffic.sent == 0 {
            return answer_ms;
        }
        let upload_ms = (self.traffic.sent / UPLOAD_BYTES_PER_MS).min(limits.timeout_ms / 4);
        answer_ms.saturating_add(upload_ms).saturating_add(self.wait_ms)
    }

    const fn is_waiting(&self) -> bool {
        self.wait_ms > 0 && self.traffic.received == 0
    }

    const fn pace(&self) -> Pace {
        if self.is_waiting() { Pace::OF_FOLLOWER } else { Pace::OF_CALL }
    }
}
