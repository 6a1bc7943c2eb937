//! Where and when a client sends a request, and what it reports in the end.

mod bus;
mod calls;
mod failures;
mod outages;
mod refusals;
mod routing;
mod silence;

use std::collections::BTreeMap;
use std::time::Duration;

use strandline_core::base::Monotonic;
use strandline_core::remote::{
    AskedPause, BackgroundTask, CallTimeout, Check, ClientState, Ending, Exchange, Next, PROBE_MS, Reply,
    StoreIdentity, TIMEOUT_MS, Traffic, Unanswered,
};
use strandline_core::store::{After, Cause, Failure, Read, Request, StoreAnswer};

use crate::messages::{answer, empty_page};
use crate::store::source;

const READY: Option<u16> = Some(200);
const HIDDEN: Option<u16> = Some(404);
const NOT_READY: Option<u16> = Some(503);
const FROZEN: Option<u16> = None;
/// A short request without an answer.
const SENT: Traffic = Traffic { sent: 1, received: 0 };

/// A client with a clock, and with servers that answer only its probes by themselves.
struct Handle {
    state: ClientState,
    ms: u64,
    timeout_ms: u64,
    /// The status with which each address answers a probe.
    statuses: Vec<Option<u16>>,
    /// The identity that the servers state.
    stated: Option<StoreIdentity>,
    /// The time at which the running probe of an address ends.
    probe_ends: BTreeMap<usize, u64>,
    tasks: Vec<(u64, BackgroundTask)>,
}

struct Call {
    request: Request,
    exchange: Exchange,
    nap_ms: u64,
}

impl Handle {
    fn new(statuses: &[Option<u16>]) -> Self {
        let names = (0..statuses.len()).map(|address| format!("node{address}"));
        Self {
            state: ClientState::new(names.collect()),
            ms: 0,
            timeout_ms: TIMEOUT_MS,
            statuses: statuses.into(),
            stated: None,
            probe_ends: BTreeMap::new(),
            tasks: Vec::new(),
        }
    }

    const fn now(&self) -> Monotonic {
        Monotonic::from_millis(self.ms)
    }

    fn call(&self, request: Request) -> Call {
        self.call_after(0, request)
    }

    fn call_after(&self, waited_ms: u64, request: Request) -> Call {
        let call_timeout = CallTimeout { timeout_ms: self.timeout_ms, waited_ms };
        let exchange = Exchange::new(&self.state, &request, call_timeout, self.now());
        Call { request, exchange, nap_ms: 0 }
    }

    /// Returns a call whose first attempt has begun.
    fn begin(&mut self, request: Request) -> Call {
        let mut call = self.call(request);
        self.send(&mut call).unwrap();
        call
    }

    fn next(&mut self, call: &mut Call) -> Next {
        let now = self.now();
        let next = call.exchange.next(&mut self.state, now);
        self.run_tasks();
        next
    }

    /// Waits for the next attempt, and returns its address.
    fn send(&mut self, call: &mut Call) -> Result<usize, Unanswered> {
        for _ in 0..1_000 {
            match self.next(call) {
                Next::Send { address, nap_ms, .. } => {
                    call.nap_ms = nap_ms;
                    return Ok(address);
                }
                Next::Pause(ms) => self.ms += ms,
                Next::End(unanswered) => return Err(unanswered),
            }
        }
        panic!("the pause does not end");
    }

    /// Naps once, and returns the reason to end the attempt, if there is one.
    fn check(&mut self, call: &mut Call, traffic: Traffic) -> Option<Ending> {
        self.ms += call.nap_ms;
        self.run_tasks();
        let now = self.now();
        let check = call.exchange.check(&mut self.state, traffic, now);
        self.run_tasks();
        match check {
            Check::Wait(ms) => call.nap_ms = ms,
            Check::End(ending) => return Some(ending),
        }
        None
    }

    /// Waits in vain for an answer. `traffic` returns the bytes that have moved up to a time.
    fn wait(&mut self, call: &mut Call, traffic: impl Fn(u64) -> Traffic) -> Ending {
        let ending = (0..10_000).find_map(|_| self.check(call, traffic(self.ms + call.nap_ms)));
        self.hear(call, Failure::uncertain("silent").into());
        ending.expect("the attempt ends")
    }

    /// Makes an attempt without an answer, and returns its address, its ending and its length.
    fn stall(&mut self, call: &mut Call) -> (usize, Ending, u64) {
        let address = self.send(call).unwrap();
        let began = self.ms;
        let ending = self.wait(call, |_| SENT);
        (address, ending, self.ms - began)
    }

    fn hear(&mut self, call: &mut Call, reply: Reply) -> Option<StoreAnswer> {
        let now = self.now();
        let answer = call.exchange.hear(&mut self.state, &call.request, reply, now, || 0);
        self.run_tasks();
        answer
    }

    fn reply(&self, answer: Result<StoreAnswer, Failure>) -> Reply {
        Reply { answer, statement: self.stated.map(Into::into) }
    }

    /// Makes an attempt that fails at once, and returns its address.
    fn fail(&mut self, call: &mut Call, cause: Cause) -> Result<usize, Unanswered> {
        let address = self.send(call)?;
        self.hear(call, self.reply(Err(Failure::new(cause, "failed"))));
        Ok(address)
    }

    /// Fails each attempt with the cause of its address. Returns the number of attempts, and the end of the call.
    fn fail_all(&mut self, call: &mut Call, causes: &[Cause]) -> (usize, Unanswered) {
        for attempts in 0..1_000 {
            match self.send(call) {
                Ok(address) => self.hear(call, self.reply(Err(Failure::new(causes[address], "failed")))),
                Err(unanswered) => return (attempts, unanswered),
            };
        }
        panic!("the call does not end");
    }

    fn answer(&mut self, call: &mut Call) {
        self.hear(call, self.reply(Ok(answer(vec![empty_page()])))).unwrap();
    }

    /// Makes a call that succeeds at once, and returns its address.
    fn succeed(&mut self) -> usize {
        let mut call = self.call(read());
        let address = self.send(&mut call).unwrap();
        self.answer(&mut call);
        address
    }

    /// Lets one attempt fail at the preferred address.
    fn fail_once(&mut self) {
        self.fail(&mut self.call(read()), Cause::Temporary).unwrap();
    }

    fn preferred(&self) -> usize {
        self.state.routing.preferred(self.now())
    }

    fn pause(&mut self, address: usize, ms: u64) {
        let now = self.now();
        self.state.routing.note_pause(address, proxy_pause(ms), now);
        self.run_tasks();
    }

    fn run_tasks(&mut self) {
        for task in self.state.routing.take_tasks() {
            if let BackgroundTask::Probe(address) = task {
                let length_ms = if self.statuses[address] == FROZEN { PROBE_MS } else { 0 };
                self.probe_ends.insert(address, self.ms + length_ms);
            }
            self.tasks.push((self.ms, task));
        }
        for (address, end) in self.probe_ends.clone() {
            if end <= self.ms {
                self.probe_ends.remove(&address);
                self.state.note_probe(address, self.statuses[address], self.stated, self.now());
            }
        }
    }

    fn times_of(&self, wanted: &BackgroundTask) -> Vec<u64> {
        self.tasks.iter().filter(|(_, task)| task == wanted).map(|(ms, _)| *ms).collect()
    }

    fn warnings(&self) -> Vec<&str> {
        let warnings = self.tasks.iter().filter_map(|(_, task)| match task {
            BackgroundTask::Warn(warning) => Some(warning.as_str()),
            _ => None,
        });
        warnings.collect()
    }
}

fn read() -> Request {
    Request::reading(vec![Read::new(source("a"), After::START)])
}

fn follow() -> Request {
    Request { wait_ms: 8_000, ..read() }
}

fn proxy_pause(ms: u64) -> AskedPause {
    AskedPause::of_response(503, "text/html", Duration::from_millis(ms)).unwrap()
}
