//! Whole calls of a store's client, against addresses that follow a script.

use std::time::Duration;

use strandline_core::Seq;
use strandline_core::base::Monotonic;
use strandline_core::remote::{
    AskedPause, BackgroundTask, CallTimeout, Check, ClientState, Exchange, Next, Reply, Statement,
    StoreIdentity, Traffic, Unanswered,
};
use strandline_core::storage::{CallId, OwnedDraft, Position, Query};
use strandline_core::store::{After, Append, Cause, Failure, Page, Read, Request, StoreAnswer, StoreId};

use Act::{Answers, Down, Loses, Mute, Refuses};

const TIMEOUT_MS: u64 = 60_000;
const SERVER: &str = "0000000000000001/0000000000000001/0000000000000003";
const NODE: &str = "0000000000000001/0000000000000001/0000000000000003/node/0000000000000004";

/// What an address does with one attempt.
#[derive(Clone, Copy, Debug)]
enum Act {
    /// After this many milliseconds.
    Answers(u64),
    Refuses(Cause),
    /// The connection breaks after the request.
    Loses,
    Down,
    Mute,
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Answered,
    Failed(Cause),
    Unconfirmed,
}

struct Client {
    state: ClientState,
    identity: StoreIdentity,
    call_timeout: CallTimeout,
    now_ms: u64,
    /// The status of a probe at each address. `None` is silence.
    readiness: Vec<Option<u16>>,
    /// The end and the address of each running probe.
    probes: Vec<(u64, usize)>,
    tasks: Vec<BackgroundTask>,
    /// The addresses and the length of the last call.
    asked: Vec<usize>,
    took_ms: u64,
    /// The bytes of an attempt after some milliseconds.
    traffic: fn(u64) -> Traffic,
}

fn append() -> Request {
    let append = Append::new(CallId(1), vec![OwnedDraft::new("t", "s", "")]).unwrap();
    Request { append: Some(append), ..Request::reading(Vec::new()) }
}

fn read_after(position: &str) -> Request {
    Request::reading(vec![Read::new(Query::tagged("a"), After::Position(position.parse().unwrap()))])
}

fn follow() -> Request {
    Request { wait_ms: 8_000, ..read_after("5@c0de111111111111") }
}

impl Client {
    /// Returns a client that has had no answer yet.
    fn new(identity: &str, addresses: usize) -> Self {
        Self {
            state: ClientState::new((0..addresses).map(|address| format!("n{address}")).collect()),
            identity: identity.parse::<Statement>().unwrap().identity,
            call_timeout: CallTimeout { timeout_ms: TIMEOUT_MS, waited_ms: 0 },
            now_ms: 0,
            readiness: vec![Some(200); addresses],
            probes: Vec::new(),
            tasks: Vec::new(),
            asked: Vec::new(),
            took_ms: 0,
            traffic: |_| Traffic { sent: 99, received: 0 },
        }
    }

    fn working(identity: &str, addresses: usize) -> Self {
        let mut client = Self::new(identity, addresses);
        assert_eq!(client.next_address(), 0);
        client
    }

    const fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.now_ms)
    }

    /// Makes a call that succeeds, and returns its address.
    fn next_address(&mut self) -> usize {
        let scripts = vec![&[Answers(2)][..]; self.readiness.len()];
        assert_eq!(self.call(&append(), &scripts), Outcome::Answered);
        self.asked[0]
    }

    /// Each address follows its script, and repeats the last act.
    fn call(&mut self, request: &Request, scripts: &[&[Act]]) -> Outcome {
        let began_ms = self.now_ms;
        let mut exchange = Exchange::new(&self.state, request, self.call_timeout, self.now());
        self.asked.clear();
        let outcome = loop {
            let now = self.now();
            match exchange.next(&mut self.state, now) {
                Next::End(Unanswered { may_be_stored: true, .. }) => break Outcome::Unconfirmed,
                Next::End(Unanswered { failure, .. }) => break Outcome::Failed(failure.cause),
                Next::Pause(ms) => self.pass(ms),
                Next::Send { address, nap_ms, .. } => {
                    let earlier = self.asked.iter().filter(|asked| **asked == address).count();
                    let script = scripts[address];
                    self.asked.push(address);
                    if self.attempt(&mut exchange, request, script[earlier.min(script.len() - 1)], nap_ms) {
                        break Outcome::Answered;
                    }
                }
            }
        };
        self.took_ms = self.now_ms - began_ms;
        outcome
    }

    /// Returns whether the attempt has got an answer.
    fn attempt(&mut self, exchange: &mut Exchange, request: &Request, act: Act, mut nap_ms: u64) -> bool {
        let delay_ms = match act {
            Answers(ms) => ms,
            Mute => u64::MAX,
            _ => 1,
        };
        let mut age_ms = 0;
        let reply = loop {
            if delay_ms - age_ms <= nap_ms {
                self.pass(delay_ms - age_ms);
                break self.reply(request, act);
            }
            self.pass(nap_ms);
            age_ms += nap_ms;
            let now = self.now();
            match exchange.check(&mut self.state, (self.traffic)(age_ms), now) {
                Check::Wait(ms) => nap_ms = ms,
                Check::End(_) => break self.reply(request, Loses),
            }
        };
        let now = self.now();
        exchange.hear(&mut self.state, request, reply, now, || 0).is_some()
    }

    fn reply(&self, request: &Request, act: Act) -> Reply {
        let page = |_| Page {
            frames: Vec::new(),
            positions: Vec::new(),
            position: Position::START,
            cursor: Position::START,
            has_more: false,
        };
        let is_node = self.identity.to_string() == NODE;
        let answer = match act {
            Down => return Failure::new(Cause::Temporary, "down").into(),
            Loses | Mute => return Failure::uncertain("lost").into(),
            Refuses(cause @ (Cause::Foreign | Cause::Untrusted)) => {
                return Failure::new(cause, "proxy").into();
            }
            Refuses(cause) => Err(Failure::new(cause, "refused")),
            Answers(_) => Ok(StoreAnswer {
                pages: request.reads.iter().map(page).collect(),
                cursor: Position::START,
                is_fresh: true,
                stored: request.append.as_ref().map(|_| Seq::new(1)),
                conflict: None,
                has_turn: false,
                store: if is_node { StoreId::Cluster } else { StoreId::Directory(self.identity.store) },
            }),
        };
        Reply { answer, statement: Some(self.identity.into()) }
    }

    /// Begins the background tasks, and lets time pass.
    fn pass(&mut self, ms: u64) {
        for task in self.state.routing.take_tasks() {
            if let BackgroundTask::Probe(address) = task {
                let delay_ms = if self.readiness[address].is_some() { 1 } else { 1_000 };
                self.probes.push((self.now_ms + delay_ms, address));
            }
            self.tasks.push(task);
        }
        self.now_ms += ms;
        for (end_ms, address) in self.probes.extract_if(.., |(end_ms, _)| *end_ms <= self.now_ms) {
            let end = Monotonic::from_millis(end_ms);
            self.state.note_probe(address, self.readiness[address], Some(self.identity), end);
        }
    }

    /// Returns the address of a call, after another one has had the chance to probe.
    fn address_after(&mut self, ms: u64) -> usize {
        self.pass(ms);
        self.next_address();
        self.next_address()
    }
}

#[test]
fn after_a_lost_answer_only_a_lasting_refusal_ends_an_append() {
    for (cause, outcome, waits) in [
        (Cause::Invalid, Outcome::Failed(Cause::Invalid), false),
        (Cause::StalePosition, Outcome::Failed(Cause::StalePosition), false),
        (Cause::MissingEvents, Outcome::Unconfirmed, false),
        (Cause::TooLong, Outcome::Unconfirmed, false),
        (Cause::Corrupt, Outcome::Unconfirmed, true),
        (Cause::Storage, Outcome::Unconfirmed, true),
        (Cause::Refused, Outcome::Unconfirmed, true),
        (Cause::Temporary, Outcome::Unconfirmed, true),
    ] {
        let mut client = Client::working(SERVER, 1);
        assert_eq!(client.call(&append(), &[&[Loses, Refuses(cause)]]), outcome);
        assert_eq!(client.took_ms >= TIMEOUT_MS, waits, "{cause:?}");
        assert_eq!(client.call(&append(), &[&[Refuses(cause)]]), Outcome::Failed(cause));
        assert_eq!(client.asked.len() == 1, cause != Cause::Temporary);
    }
    assert_eq!(Client::new(SERVER, 1).call(&follow(), &[&[Loses]]), Outcome::Failed(Cause::Temporary));
}

#[test]
fn only_the_server_that_got_an_attempt_can_deny_it() {
    for cause in [Cause::StalePosition, Cause::Invalid] {
        let denied = [Loses, Refuses(cause)];
        // One address can lead to any node, and a first request to any server.
        for mut client in [Client::working(NODE, 1), Client::new(SERVER, 1)] {
            assert_eq!(client.call(&append(), &[&denied]), Outcome::Unconfirmed);
            assert!(client.took_ms < TIMEOUT_MS);
        }
        let found_later = [Loses, Refuses(cause), Refuses(cause), Answers(1)];
        assert_eq!(Client::working(NODE, 1).call(&append(), &[&found_later]), Outcome::Answered);

        let mut client = Client::working(NODE, 2);
        assert_eq!(client.call(&append(), &[&[Loses, Down], &[Refuses(cause)]]), Outcome::Unconfirmed);
        assert!(client.took_ms >= TIMEOUT_MS);

        // The first refusal of a copy only moves the handle.
        let moved = Refuses(Cause::Refused);
        for at_copy in [&[Loses, moved, Refuses(cause)][..], &[Loses, moved, Loses, Refuses(cause)]] {
            let mut client = Client::working(SERVER, 1);
            client.identity.run += 1;
            assert_eq!(client.call(&append(), &[at_copy]), Outcome::Unconfirmed);
        }
    }
}

#[test]
fn a_refusal_of_a_node_stands_only_after_enough_tries_for_a_balancer() {
    for (cause, tries) in [
        (Cause::MissingEvents, 16),
        (Cause::Corrupt, 16),
        (Cause::Storage, 16),
        (Cause::Refused, 16),
        (Cause::StalePosition, 3),
        (Cause::Invalid, 1),
    ] {
        let mut client = Client::working(NODE, 3);
        assert_eq!(client.call(&append(), &[&[Refuses(cause)][..]; 3]), Outcome::Failed(cause));
        assert_eq!(client.asked, Vec::from_iter((0..3).cycle().take(tries)));
        assert_eq!(client.next_address(), 0, "a refusal by all nodes moves no client");
    }
    let mut client = Client::working(NODE, 1);
    assert_eq!(client.call(&append(), &[&[Refuses(Cause::Storage), Answers(1)]]), Outcome::Answered);
    assert_eq!(client.tasks, [BackgroundTask::Reconnect(0)]);
}

#[test]
fn a_call_waits_for_an_absent_node_only_if_that_one_may_do_better() {
    for (request, cause, waits) in [
        (append(), Cause::Storage, true),
        (read_after("5@1111111111111111"), Cause::StalePosition, true),
        (read_after("5@c0de111111111111"), Cause::StalePosition, false),
    ] {
        let mut client = Client::working(NODE, 3);
        let refusing = [Refuses(cause)];
        assert_eq!(client.call(&request, &[&[Down], &refusing, &refusing]), Outcome::Failed(cause));
        assert_eq!(client.took_ms >= TIMEOUT_MS, waits);
        let leaving = [Refuses(cause), Down];
        assert_eq!(client.call(&request, &[&leaving, &[Down], &[Down]]), Outcome::Failed(Cause::Temporary));
    }
}

#[test]
fn the_page_of_a_proxy_is_final_only_before_the_first_answer() {
    for cause in [Cause::Foreign, Cause::Untrusted] {
        let restart = [&[Refuses(cause); 30][..], &[Answers(1)]].concat();
        let mut client = Client::new(SERVER, 1);
        assert_eq!(client.call(&append(), &[&restart]), Outcome::Failed(cause));
        assert_eq!(client.asked, [0]);
        assert_eq!(Client::working(SERVER, 1).call(&append(), &[&restart]), Outcome::Answered);
    }
    let lasting = |request, cause| Client::working(SERVER, 1).call(&request, &[&[Refuses(cause)]]);
    assert_eq!(lasting(follow(), Cause::Foreign), Outcome::Failed(Cause::Temporary));
    assert_eq!(lasting(append(), Cause::Foreign), Outcome::Unconfirmed);
    assert_eq!(lasting(append(), Cause::Untrusted), Outcome::Failed(Cause::Untrusted));
}

#[test]
fn a_client_leaves_a_node_that_fails_its_probe_for_one_that_passes() {
    for (request, readiness, stall_ms) in
        [(append(), None, 1_500), (append(), Some(503), 600), (follow(), None, 2_500)]
    {
        let mut client = Client::working(NODE, 3);
        client.readiness = vec![readiness, None, Some(200)];
        assert_eq!(client.call(&request, &[&[Mute], &[Mute], &[Answers(1)]]), Outcome::Answered);
        assert_eq!(client.asked, [0, 2]);
        assert!(client.took_ms < stall_ms, "{}", client.took_ms);
        assert_eq!(client.next_address(), 2);
    }
}

#[test]
fn a_slow_answer_is_neither_repeated_nor_sought_elsewhere() {
    for (readiness, timeout_ms) in [(Some(200), 5_000), (Some(404), TIMEOUT_MS), (None, TIMEOUT_MS)] {
        let mut client = Client::working(NODE, 3);
        client.readiness.fill(readiness);
        client.call_timeout.timeout_ms = timeout_ms;
        assert_eq!(client.call(&append(), &[&[Answers(3_000)][..]; 3]), Outcome::Answered);
        assert_eq!(client.asked, [0]);
        assert_eq!(client.next_address(), 0);
    }
}

#[test]
fn a_ready_node_gets_a_new_connection_before_it_is_avoided() {
    let mut client = Client::working(NODE, 2);
    assert_eq!(client.call(&append(), &[&[Answers(8_000)], &[]]), Outcome::Answered);
    assert_eq!(client.asked, [0, 0]);
    assert!(client.tasks.contains(&BackgroundTask::Reconnect(0)));

    assert_eq!(client.call(&append(), &[&[Mute], &[Answers(1)]]), Outcome::Answered);
    assert_eq!(client.asked, [0, 0, 1]);
    assert_eq!(client.address_after(59_000), 1);
    assert_eq!(client.address_after(1_000), 0);
}

#[test]
fn a_client_returns_to_the_first_address_that_is_ready() {
    let mut client = Client::working(NODE, 3);
    client.readiness.fill(Some(503));
    client.call(&append(), &[&[Down], &[Down], &[Answers(1)]]);
    for address in [2, 1, 0] {
        client.readiness[address] = Some(200);
        assert_eq!(client.address_after(1_000), address);
    }
}

#[test]
fn a_repetition_prefers_an_address_that_has_never_failed() {
    let mut client = Client::working(NODE, 3);
    client.readiness[0] = Some(503);
    client.call(&append(), &[&[Down], &[Answers(1)]]);
    client.call(&append(), &[&[Answers(1)], &[Down], &[Answers(1)]]);
    assert_eq!(client.asked, [1, 2]);
}

#[test]
fn a_client_never_returns_to_another_copy_of_its_store() {
    let copy = SERVER.replace('3', "9").parse::<Statement>().unwrap().identity;
    for stated in [Some(copy), None] {
        let mut client = Client::working(SERVER, 2);
        client.readiness[0] = None;
        client.call(&append(), &[&[Down], &[Answers(1)]]);
        client.address_after(1_000);
        assert_eq!(client.probes.len(), 1);
        client.state.note_probe(0, Some(200), stated, client.now());
        assert_eq!(client.next_address(), 1);
    }
}

#[test]
fn a_follower_moves_with_its_handle_and_waits_only_for_the_rest() {
    let mut client = Client::working(NODE, 2);
    let began = client.now();
    let mut follower = Exchange::new(&client.state, &follow(), client.call_timeout, began);
    assert!(matches!(follower.next(&mut client.state, began), Next::Send { address: 0, wait_ms: 8_000, .. }));
    client.call(&append(), &[&[Down], &[Answers(1)]]);
    assert!(!client.attempt(&mut follower, &follow(), Mute, 250));
    let now = client.now();
    let next = follower.next(&mut client.state, now);
    assert!(matches!(next, Next::Send { address: 1, wait_ms: 7_700..7_750, .. }), "{next:?}");
}

#[test]
fn a_call_ends_at_its_timeout_after_an_attempt_at_each_address() {
    for (addresses, timeout_ms) in [(1, 1_000), (3, 2_000), (3, TIMEOUT_MS)] {
        for act in [Mute, Loses] {
            let mut client = Client::working(NODE, addresses);
            client.readiness.fill(None);
            client.call_timeout.timeout_ms = timeout_ms;
            assert_eq!(client.call(&append(), &[&[act][..]; 3]), Outcome::Unconfirmed);
            assert!((timeout_ms..=timeout_ms + 250).contains(&client.took_ms), "{}", client.took_ms);
            assert!(client.asked.len() > addresses);
            assert!((0..addresses).all(|address| client.asked.contains(&address)));
        }
    }
}

#[test]
fn a_wait_behind_others_counts_only_during_an_outage() {
    let mut client = Client::working(SERVER, 1);
    client.pass(TIMEOUT_MS);
    for (waited_ms, took_ms) in [(TIMEOUT_MS, TIMEOUT_MS), (50_000, 10_000), (TIMEOUT_MS, 0), (0, TIMEOUT_MS)]
    {
        client.call_timeout.waited_ms = waited_ms;
        assert_eq!(client.state.check_timeout(client.call_timeout, client.now()).is_err(), took_ms == 0);
        assert_eq!(client.call(&append(), &[&[Down]]), Outcome::Failed(Cause::Temporary));
        assert_eq!(client.took_ms, took_ms);
    }
}

#[test]
fn a_transfer_outlasts_the_timeout_but_a_trickle_does_not() {
    let mut client = Client::working(SERVER, 1);
    client.traffic = |age_ms| Traffic { sent: 250 * age_ms, received: 0 };
    assert_eq!(client.call(&append(), &[&[Answers(90_000)]]), Outcome::Answered);
    assert_eq!(client.asked, [0]);
    client.traffic = |age_ms| Traffic { sent: 99, received: age_ms };
    assert_eq!(client.call(&append(), &[&[Mute]]), Outcome::Unconfirmed);
    assert_eq!(client.took_ms, TIMEOUT_MS);
}

#[test]
fn a_suspended_client_does_not_blame_its_server() {
    let mut client = Client::working(NODE, 2);
    let began = client.now();
    let mut exchange = Exchange::new(&client.state, &append(), client.call_timeout, began);
    exchange.next(&mut client.state, began);
    client.pass(10 * TIMEOUT_MS);
    assert!(client.attempt(&mut exchange, &append(), Answers(300), 50));
}

#[test]
fn a_pause_that_a_proxy_asks_for_ends_with_the_timeout_or_a_close() {
    let asked = AskedPause::of_response(429, "text/html", Duration::from_secs(30)).unwrap();
    for (timeout_ms, is_closed, took_ms) in
        [(TIMEOUT_MS, false, 30_001), (2_000, false, 2_000), (2_000, true, 0)]
    {
        let mut client = Client::working(SERVER, 1);
        client.call_timeout.timeout_ms = timeout_ms;
        client.state.is_closed = is_closed;
        client.state.routing.note_pause(0, asked, client.now());
        client.call(&append(), &[&[Answers(1)]]);
        assert_eq!(client.took_ms, took_ms);
    }
}
