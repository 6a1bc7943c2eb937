//! Decides whether a client repeats a request, where, and what it reports if it does not.
//!
//! A client asks for a [`Verdict`], begins an attempt, checks it until it ends, notes its result, and starts again.

use alloc::vec;
use alloc::vec::Vec;

use super::limits::{ANSWER_MS, Choice};
use super::silence::Silence;
use super::{Check, Ending, Limits, Routing, Traffic};
use crate::base::Monotonic;
use crate::store::{Cause, Failure};

/// An address can be that of a balancer. So a refusal that may differ between nodes stands only after this many tries.
const BALANCER_TRIES: usize = 16;
/// An attempt at a silent address is costly, so it waits for this many rounds at the other ones.
const SILENT_ROUNDS: usize = 8;
/// A client that is this much later than it was told has been suspended. That time does not count against a server.
const SUSPENSION_MS: u64 = 1_000;
/// A client that is late more often is merely busy, and its timeout must still end.
const SUSPENSIONS_MAX: usize = 1;

/// What a client does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// It begins an attempt.
    Send,
    /// It waits for at most this many milliseconds, and asks again.
    Pause(u64),
    /// It reports the failure. No attempt has stored the events, and none will.
    Fail,
    /// It reports that the events may be stored.
    Unconfirmed,
}

/// The properties of a request on which its repetitions depend.
#[derive(Clone, Copy, Debug, Default)]
pub struct Purpose {
    /// Whether it changes anything.
    pub has_effect: bool,
    /// Whether it has a position that only some nodes may know.
    pub has_history: bool,
    /// How long the server may keep it. This adds to the timeout.
    pub wait_ms: u64,
    /// The part of the timeout that has already passed.
    pub spent_ms: u64,
}

/// What is known about the other side of a failed attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Peer {
    /// The run of the single server that the request has named. No other process can have executed it.
    pub pinned_run: Option<u64>,
    /// Whether a single server has stated the identity that the request has expected.
    pub is_single: bool,
}

/// Where an attempt may have stored the events, or may still do so.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Doubt {
    #[default]
    Nowhere,
    /// At this run of a single server, which can deny it. Another run may be that of a copy.
    AtServer(u64),
    /// At any node behind an address. A lost answer does not say which one, so no refusal can deny it.
    AtAnyNode,
}

/// The attempts of a request at one address.
#[derive(Clone, Copy, Debug, Default)]
struct Tried {
    failures: usize,
    /// The attempts that have used up their time. Only they suggest that a server needs longer.
    overdue: usize,
    was_silent: bool,
    last_cause: Option<Cause>,
}

impl Tried {
    fn has_refused(&self) -> bool {
        self.last_cause.is_some_and(|cause| cause != Cause::Temporary)
    }
}

/// The attempts of one request.
#[derive(Debug)]
pub struct Attempts {
    limits: Limits,
    purpose: Purpose,
    /// The start of the timeout. For a feed, that is the end of its wait.
    start: Monotonic,
    /// The latest time at which a running client calls again.
    due: Monotonic,
    suspensions: usize,
    address: usize,
    /// The attempt in progress.
    silence: Option<Silence>,
    resume_at: Monotonic,
    tried: Vec<Tried>,
    doubt: Doubt,
    failures: usize,
    pauses: usize,
    asked_ms: u64,
    /// The failures since the first refusal, including it.
    since_refusal: usize,
    /// The refusals since the last failure that is worth waiting out.
    refusals_in_a_row: usize,
    is_over: bool,
}

impl Attempts {
    /// Begins a request at an address.
    #[must_use]
    pub fn new(routing: &Routing, address: usize, limits: Limits, purpose: Purpose, now: Monotonic) -> Self {
        assert!(address < routing.count(), "a request begins at an address of its client");
        Self {
            limits,
            purpose,
            start: now.after(purpose.wait_ms),
            due: now,
            suspensions: 0,
            address,
            silence: None,
            resume_at: now,
            tried: vec![Tried::default(); routing.count()],
            doubt: Doubt::Nowhere,
            failures: 0,
            pauses: 0,
            asked_ms: 0,
            since_refusal: 0,
            refusals_in_a_row: 0,
            is_over: false,
        }
    }

    /// Returns the address of the current or the next attempt.
    #[must_use]
    pub const fn address(&self) -> usize {
        self.address
    }

    /// Whether a failed attempt may have taken effect, or still can.
    #[must_use]
    pub fn is_uncertain(&self) -> bool {
        self.doubt != Doubt::Nowhere
    }

    /// Whether no attempt at the current address has failed yet.
    #[must_use]
    pub fn is_first_round(&self) -> bool {
        self.tried[self.address].failures == 0
    }

    /// Returns what the client does between two attempts.
    pub fn verdict(&mut self, routing: &Routing, now: Monotonic) -> Verdict {
        self.wake(now);
        let left_ms = self.left_ms(now);
        if self.is_over || left_ms == 0 {
            return if self.is_uncertain() { Verdict::Unconfirmed } else { Verdict::Fail };
        }

        let asked_ms = routing.pause_ms(self.address, now);
        let pause_ms = self.resume_at.since(now).max(asked_ms).min(left_ms);
        self.due = now.after(pause_ms);
        if pause_ms == 0 { Verdict::Send } else { Verdict::Pause(pause_ms) }
    }

    /// Begins an attempt that the server may keep for `wait_ms`. Returns the milliseconds until its first check.
    pub fn begin(&mut self, routing: &mut Routing, wait_ms: u64, now: Monotonic) -> u64 {
        if self.limits.choice == Choice::First {
            routing.look_back(now);
        }
        let sent_at = now.after(routing.pause_ms(self.address, now));
        let silence = Silence::new(sent_at, wait_ms, self.tried[self.address].overdue);
        self.due = sent_at.after(silence.nap_ms());
        self.silence = Some(silence);
        self.due.since(now)
    }

    /// Returns whether the current attempt continues.
    pub fn check(&mut self, routing: &mut Routing, traffic: Traffic, now: Monotonic) -> Check {
        self.wake(now);
        let has_timed_out = self.has_timed_out(now);
        let silence = self.silence.as_mut().expect("a client checks only an attempt that it has begun");
        silence.note_traffic(traffic, now);

        silence.ending = if has_timed_out && !silence.may_overrun(now) {
            Some(Ending::Deadline)
        } else {
            silence.judge(routing, self.address, &self.limits, now)
        };
        self.due = now.after(silence.nap_ms());
        silence.ending.map_or(Check::Wait(silence.nap_ms()), Check::End)
    }

    /// Notes the success of the current attempt.
    pub fn note_answer(&mut self, routing: &mut Routing, now: Monotonic) {
        let silence = self.silence.take().expect("only an attempt gets an answer");
        routing.note_answer(self.address, silence.began, now);
        // Only this answer shows that earlier refusals were due to their nodes, and not to the request.
        for (address, tried) in self.tried.iter().enumerate() {
            if tried.has_refused() && address != self.address {
                routing.leave(address, 0, now);
            }
        }
    }

    /// Notes the failure of the current attempt, or of a stream. `random` spreads the retries of many clients.
    pub fn note(
        &mut self,
        routing: &mut Routing,
        failure: &Failure,
        peer: Peer,
        now: Monotonic,
        random: u64,
    ) {
        assert!(!self.is_over, "a request that has ended makes no attempt");
        self.wake(now);
        let silence = self.silence.take().unwrap_or_else(|| Silence::new(now, 0, 0));
        self.note_doubt(failure.may_take_effect, peer);
        if silence.ending == Some(Ending::HandleMoved) {
            self.address = routing.preferred(now);
            return;
        }

        // An address that has worked is right, so its proxy only lacks the server for now.
        let is_detour = matches!(failure.cause, Cause::Foreign | Cause::Untrusted) && routing.has_worked();
        // A proxy can show such a page in the place of a 502.
        self.note_doubt(is_detour && failure.cause == Cause::Foreign, peer);
        let cause = if is_detour { Cause::Temporary } else { failure.cause };
        self.count(cause, peer, silence.ending);

        let tries = self.tries_for(cause, peer, routing);
        self.is_over = self.is_final(cause, tries);
        self.reroute(routing, cause, &silence, now);

        // Waiting cannot change these refusals, so the other nodes are asked at once.
        let is_lasting = matches!(cause, Cause::StalePosition | Cause::MissingEvents | Cause::Refused);
        if !is_lasting || self.since_refusal >= tries {
            let rounds = self.pauses / self.tried.len();
            self.resume_at = now.after(self.limits.pauses.draw_ms(rounds, random));
            self.pauses = self.pauses.saturating_add(1);
        }
        self.asked_ms = self.asked_ms.saturating_add(routing.pause_ms(self.address, now));
        self.is_over |= self.failures >= self.limits.failures_max || self.asked_ms > self.limits.asked_ms_max;
    }

    /// Notes whether an attempt may have stored the events.
    pub(super) fn note_doubt(&mut self, may_take_effect: bool, peer: Peer) {
        if may_take_effect && self.purpose.has_effect {
            // From now on, some of the earlier refusals are worth waiting out.
            if !self.is_uncertain() {
                self.refusals_in_a_row = 0;
            }
            let doubt = peer.pinned_run.map_or(Doubt::AtAnyNode, Doubt::AtServer);
            let is_only_place = self.doubt == Doubt::Nowhere || self.doubt == doubt;
            self.doubt = if is_only_place { doubt } else { Doubt::AtAnyNode };
        }
    }

    /// Ends the request of a closed store after one repetition for each address. If the events may be stored, the caller
    /// still needs to know.
    pub(super) fn hurry(&mut self, routing: &Routing, now: Monotonic) {
        let has_tried_all = self.failures > self.tried.len();
        let is_paused = routing.pause_ms(self.address, now) > 0;
        self.is_over |= (has_tried_all || is_paused) && !self.is_uncertain();
    }

    /// Lets the timeout of a feed begin earlier.
    pub(super) const fn shorten_wait(&mut self, ms: u64) {
        self.start = Monotonic::from_millis(self.start.as_millis().saturating_sub(ms));
    }

    pub(super) fn ending(&self) -> Option<Ending> {
        self.silence.as_ref()?.ending
    }

    /// Whether the last word of any address was a refusal.
    pub(super) fn is_refused_somewhere(&self) -> bool {
        self.tried.iter().any(Tried::has_refused)
    }

    pub(super) const fn has_timed_out(&self, now: Monotonic) -> bool {
        self.left_ms(now) == 0
    }

    const fn left_ms(&self, now: Monotonic) -> u64 {
        let timeout_ms = self.limits.timeout_ms.saturating_sub(self.purpose.spent_ms);
        self.start.after(timeout_ms).since(now)
    }

    fn wake(&mut self, now: Monotonic) {
        let late_ms = now.since(self.due);
        self.due = now;
        if late_ms >= SUSPENSION_MS && self.suspensions < SUSPENSIONS_MAX {
            self.suspensions += 1;
            self.start = self.start.after(late_ms);
            if let Some(silence) = &mut self.silence {
                silence.skip(late_ms);
            }
        }
    }

    fn count(&mut self, cause: Cause, peer: Peer, ending: Option<Ending>) {
        let is_refusal = cause != Cause::Temporary;
        let tried = &mut self.tried[self.address];
        tried.failures = tried.failures.saturating_add(1);
        tried.overdue += usize::from(ending == Some(Ending::Overdue));
        tried.was_silent = ending.is_some();
        tried.last_cause = Some(cause);
        // The server has not found an earlier attempt, and it will refuse a late one for the same reason.
        let is_denial = matches!(cause, Cause::Invalid | Cause::StalePosition);
        let has_got_attempts = peer.is_single && peer.pinned_run.map(Doubt::AtServer) == Some(self.doubt);
        if is_denial && has_got_attempts {
            self.doubt = Doubt::Nowhere;
        }

        self.failures = self.failures.saturating_add(1);
        self.refusals_in_a_row =
            if self.is_worth_waiting(cause) { 0 } else { self.refusals_in_a_row.saturating_add(1) };
        if is_refusal || self.since_refusal > 0 {
            self.since_refusal = self.since_refusal.saturating_add(1);
        }
        assert!(self.refusals_in_a_row <= self.since_refusal && self.since_refusal <= self.failures);
    }

    /// Whether the request waits for a failure to pass, even if other nodes refuse it for good.
    fn is_worth_waiting(&self, cause: Cause) -> bool {
        match cause {
            Cause::Temporary => true,
            // A late attempt can still succeed, for example once the disk has space.
            Cause::Storage | Cause::Corrupt | Cause::Refused => self.is_uncertain(),
            _ => false,
        }
    }

    /// Returns the number of tries after which a refusal stands. Nodes differ in their disks, their retention and their
    /// history, so each of them is asked.
    fn tries_for(&self, cause: Cause, peer: Peer, routing: &Routing) -> usize {
        let addresses = self.tried.len();
        let may_differ = match cause {
            // Every node can check a digest.
            Cause::StalePosition => self.purpose.has_history || self.is_uncertain(),
            // A wrong address or token must fail at once.
            Cause::Foreign | Cause::Untrusted => false,
            Cause::Refused => routing.has_worked(),
            _ => true,
        };
        if may_differ && !peer.is_single { addresses.max(BALANCER_TRIES) } else { addresses }
    }

    fn is_final(&self, cause: Cause, tries: usize) -> bool {
        let has_asked_all = self.since_refusal >= tries && self.tried.iter().all(|tried| tried.failures > 0);
        let is_hopeless = |tried: &Tried| tried.last_cause.is_some_and(|last| !self.is_worth_waiting(last));
        let do_all_refuse = self.refusals_in_a_row >= tries && self.tried.iter().all(is_hopeless);
        if self.is_uncertain() {
            return match cause {
                Cause::MissingEvents | Cause::TooLong => has_asked_all,
                _ => do_all_refuse,
            };
        }
        match cause {
            Cause::Temporary => false,
            Cause::Invalid | Cause::TooLong => true,
            // The disk or the history of one node must not fail a call while another node is about to return.
            Cause::Storage | Cause::Corrupt => do_all_refuse,
            Cause::StalePosition if self.purpose.has_history => do_all_refuse,
            _ => has_asked_all,
        }
    }

    /// Tells the handle about a failure, and chooses the address of the next attempt.
    fn reroute(&mut self, routing: &mut Routing, cause: Cause, silence: &Silence, now: Monotonic) {
        // Another IP address of the name may lead to the server, so the next request must not begin with this one.
        if !self.is_over || cause == Cause::Foreign {
            routing.reconnect(self.address, silence.began, now);
        }
        if self.limits.choice == Choice::Same {
            return;
        }
        let is_overdue = silence.ending == Some(Ending::Overdue);
        if is_overdue {
            routing.note_silence(self.address, now);
        }

        // The node is ready, so either it is slow, or the connection was dead.
        let is_mute = is_overdue && silence.is_ready(routing, self.address);
        if is_mute && self.may_stay(now) {
            return;
        }
        let lost_ms = if silence.ending == Some(Ending::Unready) { 0 } else { silence.late_ms(now) };
        if cause == Cause::Temporary && silence.ending != Some(Ending::Deadline) {
            // A short timeout can end an attempt at a healthy node, to which the handle must return soon.
            let is_stuck = is_mute && lost_ms >= ANSWER_MS;
            let do_probes_mislead = is_stuck || routing.is_on_trial(self.address);
            routing.leave(self.address, if do_probes_mislead { lost_ms } else { 0 }, now);
        }
        self.address = self.next_address(routing, silence.began, now);
        if silence.ending == Some(Ending::Unready) {
            routing.pass_over_silent(self.address, now);
        }
    }

    /// Whether a ready node gets a second, longer attempt. Half of a usual attempt must remain for another node.
    fn may_stay(&self, now: Monotonic) -> bool {
        let needed_ms = 2 * self.limits.answer_ms + self.limits.answer_ms / 2;
        let is_first = self.tried[self.address].overdue == 1;
        self.limits.choice == Choice::First && is_first && self.left_ms(now) >= needed_ms
    }

    /// Returns the address that has been tried least. Among equals, the order of the handle decides.
    fn next_address(&self, routing: &Routing, since: Monotonic, now: Monotonic) -> usize {
        let rank = |&address: &usize| {
            let tried = self.tried[address];
            let failed_at = routing.failed_at(address);
            let is_silent = tried.was_silent && failed_at.is_some();
            let rounds = tried.failures.saturating_mul(if is_silent { SILENT_ROUNDS } else { 1 });
            let has_passed = routing.probed(address, since).is_some_and(|probed| !probed.is_failure());
            (routing.pause_ms(address, now), rounds, !has_passed, failed_at)
        };
        (0..self.tried.len()).min_by_key(rank).expect("a client has an address")
    }
}
