//! What all requests of a handle know about its addresses.
//!
//! A request begins at the first address that has not failed since its last success. A probe can be such a success. So
//! all clients with the same list meet at one node, whatever each of them has been through.

use alloc::string::String;
use alloc::vec;
use alloc::vec::Vec;
use core::cmp::Reverse;
use core::time::Duration;

use super::limits::{ASKED_PAUSE_MS_MAX, PROBE_MS};
use crate::base::Monotonic;
use crate::store::Cause;

/// The time between two probes of an address that the handle has left.
const RETURN_MS: u64 = 1_000;
/// An address that passes probes but fails requests is avoided this many times as long as it has held one up.
const AVOIDANCE: u64 = 6;
const AVOIDED_MS_MAX: u64 = 60_000;
/// A probe without a result counts as lost after this time, as in a fork.
const LOST_PROBE_MS: u64 = 2 * PROBE_MS;
/// A server asks for this pause with every temporary refusal.
const USUAL_PAUSE_MS: u64 = 1_000;

/// The state of the addresses of one handle. Other types name an address by its index.
#[derive(Debug)]
pub struct Routing {
    addresses: Vec<Record>,
    tasks: Vec<BackgroundTask>,
    has_worked: bool,
    is_cluster: bool,
}

/// The latest events at one address.
#[derive(Clone, Debug, Default)]
struct Record {
    /// `None` while the address works.
    failed_at: Option<Monotonic>,
    answered_at: Option<Monotonic>,
    /// The time at which an attempt was given up for its silence.
    silent_at: Option<Monotonic>,
    reconnected_at: Monotonic,
    paused_until: Monotonic,
    avoided_until: Monotonic,
    /// Whether only a probe has shown that the address works again.
    is_on_trial: bool,
    probing_since: Option<Monotonic>,
    probed: Option<(Probed, Monotonic)>,
}

/// Work that a client does without waiting for it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackgroundTask {
    /// Request `/readyz` at this address, and report to [`Routing::note_probe`] within [`PROBE_MS`].
    Probe(usize),
    /// Close the idle connections to this address, and begin with the next IP address of its name. They may be dead, or
    /// lead to the node that has failed.
    Reconnect(usize),
    /// Log a warning.
    Warn(String),
}

/// The result of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probed {
    /// The server is ready.
    Ready,
    /// The answer says nothing about the store, as that of a proxy which hides the route.
    Unclear,
    /// The server is not ready, or a proxy cannot reach it.
    NotReady,
    /// No answer has come.
    Silent,
}

impl Probed {
    /// Sorts the status of the answer, if there is one.
    #[must_use]
    pub const fn of_status(status: Option<u16>) -> Self {
        match status {
            None => Self::Silent,
            Some(200) => Self::Ready,
            Some(500 | 502..) => Self::NotReady,
            Some(_) => Self::Unclear,
        }
    }

    pub(super) const fn is_failure(self) -> bool {
        matches!(self, Self::NotReady | Self::Silent)
    }
}

/// The header `Retry-After` of a temporary refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AskedPause {
    ms: u64,
    is_from_server: bool,
}

impl AskedPause {
    /// Returns the pause that a response states, if its status asks to try again.
    #[must_use]
    pub fn of_response(status: u16, content_type: &str, pause: Duration) -> Option<Self> {
        let ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX).min(ASKED_PAUSE_MS_MAX);
        let is_from_server = content_type == "application/problem+json";
        (Cause::of_status(status) == Cause::Temporary).then_some(Self { ms, is_from_server })
    }

    pub(super) fn at_most(self, ms: u64) -> Self {
        Self { ms: self.ms.min(ms), ..self }
    }
}

impl Routing {
    /// Creates the state of this many addresses.
    #[must_use]
    pub fn new(addresses: usize) -> Self {
        assert!(addresses > 0, "a client has an address");
        Self {
            addresses: vec![Record::default(); addresses],
            tasks: Vec::new(),
            has_worked: false,
            is_cluster: false,
        }
    }

    /// Returns the address at which a request begins. If all have failed, it is the one that has answered last.
    #[must_use]
    pub fn preferred(&self, now: Monotonic) -> usize {
        let rank = |&address: &usize| {
            let record = &self.addresses[address];
            let failure = record.failed_at.map(|failed_at| (Reverse(record.answered_at), failed_at));
            (self.pause_ms(address, now), failure)
        };
        (0..self.count()).min_by_key(rank).expect("a client has an address")
    }

    /// Whether any request has succeeded, which shows that the addresses are right.
    #[must_use]
    pub const fn has_worked(&self) -> bool {
        self.has_worked
    }

    /// Whether a repetition may reach another node.
    #[must_use]
    pub const fn has_other_nodes(&self) -> bool {
        self.is_cluster || self.count() > 1
    }

    /// Notes that a node of a cluster has replied, so that even one address may lead to several nodes.
    pub const fn note_cluster(&mut self) {
        self.is_cluster = true;
    }

    /// Returns the rest of the pause that an address has asked for.
    #[must_use]
    pub fn pause_ms(&self, address: usize, now: Monotonic) -> u64 {
        self.addresses[address].paused_until.since(now)
    }

    /// Lets no request go to an address for a while.
    pub fn note_pause(&mut self, address: usize, asked: AskedPause, now: Monotonic) {
        let AskedPause { ms, is_from_server } = asked;
        // During an election, all nodes refuse. Their usual pause would only delay the failover.
        if self.has_other_nodes() && is_from_server && ms <= USUAL_PAUSE_MS {
            return;
        }
        if ms > self.pause_ms(address, now).saturating_add(USUAL_PAUSE_MS) {
            let seconds = ms / 1_000;
            self.warn(alloc::format!("the server asks for a pause; sending it no request for {seconds} s"));
        }
        let record = &mut self.addresses[address];
        record.paused_until = record.paused_until.max(now.after(ms));
    }

    /// Takes the result of a [`BackgroundTask::Probe`].
    pub fn note_probe(&mut self, address: usize, probed: Probed, now: Monotonic) {
        let record = &mut self.addresses[address];
        let Some(began) = record.probing_since.take() else { return };
        // A node that answers other requests is only busy.
        let is_busy = probed == Probed::Silent && record.answered_at > Some(began);
        let probed = if is_busy { Probed::Ready } else { probed };
        record.probed = Some((probed, now));

        if probed.is_failure() {
            record.failed_at.get_or_insert(now);
            self.reconnect(address, began, now);
        } else if probed == Probed::Ready && began >= record.avoided_until && record.failed_at.is_some() {
            record.failed_at = None;
            record.is_on_trial = true;
        }
    }

    /// Returns the background tasks that are due. A client asks before each attempt, and after each check.
    pub fn take_tasks(&mut self) -> Vec<BackgroundTask> {
        core::mem::take(&mut self.tasks)
    }

    pub(super) const fn count(&self) -> usize {
        self.addresses.len()
    }

    pub(super) fn warn(&mut self, warning: String) {
        self.tasks.push(BackgroundTask::Warn(warning));
    }

    pub(super) fn failed_at(&self, address: usize) -> Option<Monotonic> {
        self.addresses[address].failed_at
    }

    /// Notes the success of an attempt.
    pub(super) fn note_answer(&mut self, address: usize, began: Monotonic, now: Monotonic) {
        self.has_worked = true;
        let record = &mut self.addresses[address];
        record.answered_at = Some(now);
        // A late answer says nothing about a later failure.
        if record.failed_at <= Some(began) {
            record.failed_at = None;
            record.is_on_trial = false;
        }
    }

    pub(super) fn is_on_trial(&self, address: usize) -> bool {
        self.addresses[address].is_on_trial
    }

    /// Lets new requests begin elsewhere. The address has held one up for `lost_ms`, although it had passed a probe.
    pub(super) fn leave(&mut self, address: usize, lost_ms: u64, now: Monotonic) {
        let record = &mut self.addresses[address];
        let end = now.after(lost_ms.saturating_mul(AVOIDANCE).clamp(RETURN_MS, AVOIDED_MS_MAX));
        record.failed_at = Some(now);
        record.avoided_until = record.avoided_until.max(end);
    }

    /// Replaces the connections to an address, but only once for all attempts that have failed together.
    pub(super) fn reconnect(&mut self, address: usize, began: Monotonic, now: Monotonic) {
        let record = &mut self.addresses[address];
        if began >= record.reconnected_at {
            record.reconnected_at = now;
            self.tasks.push(BackgroundTask::Reconnect(address));
        }
    }

    pub(super) fn note_silence(&mut self, address: usize, now: Monotonic) {
        self.addresses[address].silent_at = Some(now);
    }

    /// Whether other requests have found, since `began`, that a connection to this address is not worth waiting on.
    pub(super) fn has_moved_from(&self, address: usize, began: Monotonic, now: Monotonic) -> bool {
        let preferred = self.preferred(now);
        let is_elsewhere = preferred != address && self.addresses[preferred].answered_at > Some(began);
        is_elsewhere || self.addresses[address].silent_at > Some(began)
    }

    /// Returns the result of the last probe, unless it is older than `since`.
    pub(super) fn probed(&self, address: usize, since: Monotonic) -> Option<Probed> {
        let (probed, at) = self.addresses[address].probed?;
        (at >= since).then_some(probed)
    }

    /// Begins a probe, unless one runs, or has ended in the last `interval_ms`.
    pub(super) fn probe(&mut self, address: usize, interval_ms: u64, now: Monotonic) {
        assert!(self.count() > 1, "a probe can only choose between several addresses");
        let record = &mut self.addresses[address];
        let is_running = record.probing_since.is_some_and(|began| now.since(began) < LOST_PROBE_MS);
        let is_recent = record.probed.is_some_and(|(_, at)| now.since(at) < interval_ms);
        if !is_running && !is_recent && now >= record.paused_until {
            record.probing_since = Some(now);
            self.tasks.push(BackgroundTask::Probe(address));
        }
    }

    /// Probes the addresses before the preferred one, so that the handle can return to them.
    pub(super) fn look_back(&mut self, now: Monotonic) {
        for address in 0..self.preferred(now) {
            if now >= self.addresses[address].avoided_until {
                self.probe(address, RETURN_MS, now);
            }
        }
    }

    /// Lets new requests pass over the addresses before `chosen` that still owe the answer to a probe.
    pub(super) fn pass_over_silent(&mut self, chosen: usize, now: Monotonic) {
        for record in &mut self.addresses[..chosen] {
            if record.probing_since.is_some() {
                record.failed_at.get_or_insert(now);
            }
        }
    }
}
