//! One request of a store, from its first attempt to its result. Rust and Python only add the I/O.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

use super::{
    AskedPause, Attempts, Binding, Check, Ending, Expectation, Limits, Outage, Peer, Probed, Purpose, Reply,
    ReplyOutcome, Routing, StoreHost, StoreIdentity, Traffic, Verdict,
};
use crate::Seq;
use crate::base::Monotonic;
use crate::store::{After, Cause, Failure, Read, Request, StoreAnswer, StoreId, is_cursor};

/// The longest pause without a look at whether the handle is closed.
const PAUSE_MS_MAX: u64 = 500;
/// A failure cuts the wait of a feed to this length. Its timeout then begins, and its next attempt succeeds even if
/// a proxy ends all long requests. Without any wait, such a proxy could cause a busy loop.
const FAILED_WAIT_MS: u64 = 500;
/// A call that has lost all but this much of its timeout behind others makes no attempt of its own.
const USEFUL_MS_MIN: u64 = 50;

/// What the requests of one handle share.
#[derive(Debug)]
pub struct ClientState {
    /// The store that has answered so far.
    pub binding: Binding,
    /// The state of the addresses, and the background tasks.
    pub routing: Routing,
    /// The time for which no request has got an answer.
    pub outage: Outage,
    /// Whether requests should end soon.
    pub is_closed: bool,
    /// The addresses for messages.
    names: Vec<String>,
    is_failing: bool,
}

/// How long a call may take.
#[derive(Clone, Copy, Debug)]
pub struct CallTimeout {
    /// The longest time without an answer.
    pub timeout_ms: u64,
    /// How long the call has waited behind others. That counts towards the timeout if they have had no answer either.
    pub waited_ms: u64,
}

/// The end of a request without an answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unanswered {
    /// The failure to report. The refusal of a wrong store has the cause [`Foreign`](Cause::Foreign).
    pub failure: Failure,
    /// Whether an attempt may have stored the events, or may still do so.
    pub may_be_stored: bool,
}

impl Unanswered {
    /// Returns the cause, if no attempt has had an effect.
    #[must_use]
    pub const fn certain_cause(&self) -> Option<Cause> {
        if self.may_be_stored { None } else { Some(self.failure.cause) }
    }
}

/// The next step of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Make an attempt.
    Send {
        /// The index of the address.
        address: usize,
        /// The header of the attempt.
        expectation: Option<Expectation>,
        /// The rest of the request's wait.
        wait_ms: u64,
        /// The time until the first [check](Exchange::check).
        nap_ms: u64,
    },
    /// Wait for this many milliseconds.
    Pause(u64),
    /// Report the failure.
    End(Unanswered),
}

impl ClientState {
    /// Creates the state of a handle with these addresses, which must have no secrets.
    #[must_use]
    pub fn new(names: Vec<String>) -> Self {
        let binding = Binding::new(names.len());
        let routing = Routing::new(names.len());
        Self { binding, routing, outage: Outage::default(), is_closed: false, names, is_failing: false }
    }

    /// Whether the last attempt of any caller has reached no working server.
    #[must_use]
    pub const fn is_failing(&self) -> bool {
        self.is_failing
    }

    /// Checks a call that waits behind others.
    ///
    /// # Errors
    /// Fails if an outage has used up its timeout.
    pub fn check_timeout(&self, call_timeout: CallTimeout, now: Monotonic) -> Result<(), Failure> {
        let spent_ms = self.spent_ms(call_timeout, now);
        if spent_ms < call_timeout.timeout_ms {
            return Ok(());
        }
        Err(gave_up(spent_ms, &self.nothing_sent()))
    }

    /// Takes the answer to a probe. A handle that works never goes to another copy of its store unasked.
    pub fn note_probe(
        &mut self,
        address: usize,
        status: Option<u16>,
        stated: Option<StoreIdentity>,
        now: Monotonic,
    ) {
        let is_left = self.routing.failed_at(address).is_some();
        let probed = match Probed::of_status(status) {
            Probed::Ready if is_left && !self.binding.is_current(stated) => Probed::Unclear,
            probed => probed,
        };
        self.routing.note_probe(address, probed, now);
    }

    fn spent_ms(&self, call_timeout: CallTimeout, now: Monotonic) -> u64 {
        let lost_ms = self.outage.part_of(call_timeout.waited_ms, now);
        let is_used_up = lost_ms > 0 && call_timeout.timeout_ms.saturating_sub(lost_ms) < USEFUL_MS_MIN;
        if is_used_up { call_timeout.timeout_ms } else { lost_ms }
    }

    fn nothing_sent(&self) -> Failure {
        let message = "earlier requests have had no answer, or were asked to pause; check the servers";
        Failure::new(Cause::Temporary, message).at(&self.names.join(","))
    }
}

/// A request in progress.
#[derive(Debug)]
pub struct Exchange {
    attempts: Attempts,
    began: Monotonic,
    purpose: Purpose,
    timeout_ms: u64,
    /// The bytes of the response at the last check.
    received: u64,
    /// The expectation of the current attempt.
    sent: Option<Expectation>,
    reported: Option<Failure>,
    /// Whether that failure is the refusal of a store, a history or a cluster that the handle must not use.
    is_wrong_store: bool,
    /// Whether a server may have refused the version of a position.
    needs_version_1: bool,
}

impl Exchange {
    /// Begins a request.
    #[must_use]
    pub fn new(client: &ClientState, request: &Request, call_timeout: CallTimeout, now: Monotonic) -> Self {
        let only_ends_turn = request.turn.is_some() && request.append.is_none() && request.reads.is_empty();
        let limits =
            if only_ends_turn { Limits::END_OF_TURN } else { Limits::of_store(call_timeout.timeout_ms) };
        let purpose = Purpose {
            has_effect: request.append.is_some(),
            has_history: request.reads.iter().any(has_history),
            wait_ms: request.wait_ms,
            spent_ms: client.spent_ms(call_timeout, now),
        };
        let address = client.routing.preferred(now);
        let attempts = Attempts::new(&client.routing, address, limits, purpose, now);
        Self {
            attempts,
            began: now,
            purpose,
            timeout_ms: call_timeout.timeout_ms,
            received: 0,
            sent: None,
            reported: None,
            is_wrong_store: false,
            needs_version_1: false,
        }
    }

    /// Returns the next step.
    pub fn next(&mut self, client: &mut ClientState, now: Monotonic) -> Next {
        if client.is_closed {
            self.attempts.hurry(&client.routing, now);
        }
        let may_be_stored = match self.attempts.verdict(&client.routing, now) {
            Verdict::Send => return self.begin_attempt(client, now),
            Verdict::Pause(ms) => {
                client.outage.note_waiting(self.due(), now);
                return Next::Pause(ms.min(PAUSE_MS_MAX));
            }
            Verdict::Fail => false,
            Verdict::Unconfirmed => true,
        };
        assert!(self.purpose.has_effect || !may_be_stored, "a read stores nothing");

        let mut failure = self.reported.take().unwrap_or_else(|| client.nothing_sent());
        if is_outage(&failure, client) {
            client.outage.note_waiting(self.due(), now);
            failure = gave_up(now.since(self.due()).saturating_add(self.purpose.spent_ms), &failure);
        } else if !self.attempts.has_timed_out(now) {
            client.outage.note_answer(now);
        }
        if self.is_wrong_store {
            failure.cause = Cause::Foreign;
        }
        Next::End(Unanswered { failure, may_be_stored })
    }

    /// Prepares the request for a [`Next::Send`] with this wait.
    pub fn prepare(&self, request: &mut Request, wait_ms: u64) {
        request.wait_ms = wait_ms;
        if !self.needs_version_1 {
            return;
        }
        for read in &mut request.reads {
            if let After::Position(position) = &mut read.after {
                *position = position.with_digest(None);
            }
        }
    }

    /// Returns whether the current attempt continues.
    pub fn check(&mut self, client: &mut ClientState, traffic: Traffic, now: Monotonic) -> Check {
        let is_arriving = (1..traffic.received).contains(&self.received);
        self.received = traffic.received;
        if is_arriving {
            client.outage.note_answer(now);
        } else {
            client.outage.note_waiting(self.due(), now);
        }
        self.attempts.check(&mut client.routing, traffic, now)
    }

    /// Takes the pause that the current attempt was asked for, before its reply.
    pub fn note_pause(&self, client: &mut ClientState, asked: AskedPause, now: Monotonic) {
        // The page of a proxy often asks for much longer than its server is away.
        let asked = asked.at_most(self.timeout_ms / 2);
        client.routing.note_pause(self.attempts.address(), asked, now);
    }

    /// Takes the result of the current attempt. Without an answer, the request has a [next](Self::next) step.
    pub fn hear(
        &mut self,
        client: &mut ClientState,
        request: &Request,
        mut reply: Reply,
        now: Monotonic,
        random: impl FnOnce() -> u64,
    ) -> Option<StoreAnswer> {
        if reply.answer.as_ref().is_ok_and(|answer| !answer.fits(request)) {
            let message = "the answer does not fit the request; check the address".into();
            reply = Failure { cause: Cause::Foreign, message, may_take_effect: true }.into();
        }
        let peer = self.peer_of(&reply);
        let is_unexpected = self.is_unexpected(&reply);
        let name = &client.names[self.attempts.address()];
        match client.binding.hear(self.sent.as_ref(), reply) {
            ReplyOutcome::Answer(answer) => {
                if answer.store == StoreId::Cluster {
                    client.routing.note_cluster();
                }
                client.is_failing = false;
                client.outage.note_answer(now);
                self.attempts.note_answer(&mut client.routing, now);
                return Some(answer);
            }
            ReplyOutcome::Moved { warning, may_take_effect } => {
                self.attempts.note_doubt(may_take_effect, peer);
                if let Some(warning) = warning {
                    client.routing.warn(format!("{name}: {warning}"));
                }
            }
            // A server of 0.7.0 cannot parse a position of version 2, but can still check its history.
            ReplyOutcome::Failure(Failure { cause: Cause::Invalid, may_take_effect, .. })
                if !self.needs_version_1 && request.reads.iter().any(has_digest) =>
            {
                self.needs_version_1 = true;
                self.attempts.note_doubt(may_take_effect, peer);
            }
            ReplyOutcome::Failure(failure) => {
                let failure = failure.at(name);
                let has_moved = self.attempts.ending() == Some(Ending::HandleMoved);
                self.attempts.note(&mut client.routing, &failure, peer, now, random());
                if !has_moved {
                    self.cut_wait(now);
                    self.report(client, failure, is_unexpected);
                }
            }
        }
        None
    }

    /// The time from which an answer is expected.
    const fn due(&self) -> Monotonic {
        self.began.after(self.purpose.wait_ms)
    }

    fn cut_wait(&mut self, now: Monotonic) {
        let wait_ms = now.since(self.began).max(FAILED_WAIT_MS);
        let saved_ms = self.purpose.wait_ms.saturating_sub(wait_ms);
        self.purpose.wait_ms -= saved_ms;
        self.attempts.shorten_wait(saved_ms);
    }

    fn begin_attempt(&mut self, client: &mut ClientState, now: Monotonic) -> Next {
        self.received = 0;
        self.sent = client.binding.expectation();
        // The clock can have ticked within less than a millisecond.
        let passed_ms = now.since(self.began).saturating_sub(1);
        let wait_ms = self.purpose.wait_ms.saturating_sub(passed_ms);
        let nap_ms = self.attempts.begin(&mut client.routing, wait_ms, now);
        Next::Send { address: self.attempts.address(), expectation: self.sent.clone(), wait_ms, nap_ms }
    }

    /// Whether a refusal of this reply can only concern the identity of the server.
    fn is_unexpected(&self, reply: &Reply) -> bool {
        let compared = self.sent.as_ref().zip(reply.statement.as_ref());
        reply.answer.is_ok() || compared.is_some_and(|(sent, stated)| !sent.is_met_by(&stated.identity))
    }

    fn peer_of(&self, reply: &Reply) -> Peer {
        let is_single = |identity: &StoreIdentity| !matches!(identity.host, StoreHost::Node(_));
        let is_expected = |identity| self.sent.as_ref().is_none_or(|sent| sent.is_met_by(identity));
        let stated = reply.statement.as_ref().map(|statement| &statement.identity);
        let pinned_run = match &self.sent {
            Some(Expectation::Exactly { identity, .. }) if is_single(identity) => Some(identity.run),
            _ => None,
        };
        Peer {
            pinned_run,
            is_single: stated.is_some_and(|identity| is_single(identity) && is_expected(identity)),
        }
    }

    /// Logs the first failure of an outage, and keeps the failure that says most.
    fn report(&mut self, client: &mut ClientState, failure: Failure, is_unexpected: bool) {
        let is_outage = is_outage(&failure, client);
        if is_outage && !client.is_failing {
            client.routing.warn(format!("{}; trying again", failure.message));
        }
        client.is_failing = is_outage;
        if !is_outage || !self.attempts.is_refused_somewhere() {
            self.is_wrong_store = is_unexpected && failure.cause == Cause::Refused;
            self.reported = Some(failure);
        }
    }
}

/// Whether the caller should take a failure for an absent server.
fn is_outage(failure: &Failure, client: &ClientState) -> bool {
    failure.cause == Cause::Temporary || (failure.cause == Cause::Foreign && client.routing.has_worked())
}

fn gave_up(waited_ms: u64, last: &Failure) -> Failure {
    let waited = Duration::from_millis(waited_ms);
    let message =
        format_args!("gave up after {waited:.0?}, because no server could answer: {}", last.message);
    Failure::new(Cause::Temporary, message)
}

fn has_digest(read: &Read) -> bool {
    matches!(read.after, After::Position(position) if position.digest().is_some())
}

/// Whether a read continues a position of a directory. A node that began empty does not know that history.
fn has_history(read: &Read) -> bool {
    matches!(read.after, After::Position(position) if position.seq() > Seq::ZERO && !is_cursor(position))
}
