//! The addresses of a handle, and what it knows about them. The rules are those of the Rust client.

use std::sync::Mutex;
use std::time::Instant;

use pyo3::prelude::*;
use strandline::core::base::Monotonic;
use strandline::core::remote::{self, BackgroundTask, CallTimeout, Endpoint, ServerAddress, Statement};

use crate::binding;
use crate::failure::{Failure, Kind};
use crate::journals::locked;

/// The last arguments of `_prepare` in `strandline/_server/addresses.py`.
#[derive(IntoPyObject)]
pub struct AddressFields(String, &'static str, String, u16, String, String, Option<Vec<u8>>);

/// Parses a list of addresses.
#[pyfunction]
pub fn parse_addresses(text: &str) -> Result<Vec<AddressFields>, Failure> {
    let list = ServerAddress::parse_list(text).map_err(|error| {
        Kind::ValueError.with(format!("path {error}, or, for a directory with this name, put `./` before it"))
    })?;
    if text.contains(",unix:") {
        return Err(Kind::ValueError.with("path names several sockets; pass a single unix:PATH"));
    }
    Ok(list.into_iter().map(fields_of).collect())
}

fn fields_of(address: ServerAddress) -> AddressFields {
    let ServerAddress { name, endpoint, authority, base, login } = address;
    let (scheme, host, port) = match endpoint {
        Endpoint::Tcp { host, port, has_tls: true } => ("https", host, port),
        Endpoint::Tcp { host, port, has_tls: false } => ("http", host, port),
        Endpoint::Unix(path) => ("unix", path, 0),
    };
    AddressFields(name, scheme, host, port, authority, base, login)
}

/// The outage of all handles with the same addresses. They share states and threads, so their calls wait for each other.
#[pyclass(frozen, weakref)]
pub struct Outage {
    state: Mutex<remote::Outage>,
    /// The origin of the clock of these handles.
    created: Instant,
}

#[pymethods]
impl Outage {
    #[new]
    fn new() -> Self {
        Self { state: Mutex::default(), created: Instant::now() }
    }
}

/// What the requests of a handle share. Only a holder of the GIL takes the lock, so a fork finds it free.
#[pyclass(frozen)]
pub struct ClientState {
    state: Mutex<remote::ClientState>,
    outage: Py<Outage>,
}

impl ClientState {
    /// Runs a step under the lock.
    pub fn step<R>(&self, step: impl FnOnce(&mut remote::ClientState, Monotonic) -> R) -> R {
        let shared = self.outage.get();
        let now = Monotonic::from_millis(shared.created.elapsed().as_millis() as u64);
        let mut client = locked(&self.state);
        let mut outage = locked(&shared.state);
        client.outage = *outage;
        let result = step(&mut client, now);
        *outage = client.outage;
        result
    }
}

#[pymethods]
impl ClientState {
    #[new]
    fn new(names: Vec<String>, store_id: Option<&str>, outage: Py<Outage>) -> Result<Self, Failure> {
        let mut client = remote::ClientState::new(names);
        if let Some(text) = store_id {
            let expected = client.binding.expect(binding::parse(text)?);
            expected.map_err(|refusal| Kind::Refused.with(refusal.message))?;
        }
        Ok(Self { state: Mutex::new(client), outage })
    }

    /// A number that tells the current server or log from all others. `None` before the first answer.
    #[getter]
    fn run(&self) -> Option<u64> {
        locked(&self.state).binding.current().map(|identity| identity.run)
    }

    /// Lets requests end soon, unless their events may be stored.
    fn close(&self) {
        locked(&self.state).is_closed = true;
    }

    /// Fails if an outage has used up the timeout of a call that waits behind others.
    fn check_timeout(&self, timeout: f64, waited: f64) -> Result<(), Failure> {
        let checked = self.step(|client, now| client.check_timeout(call_timeout_of(timeout, waited), now));
        checked.map_err(|failure| Kind::Unavailable.with(failure.message))
    }

    /// Returns how many of the last `waited` seconds count towards such a timeout.
    fn lost_of(&self, waited: f64) -> f64 {
        let lost_ms = self.step(|client, now| client.outage.part_of((1000.0 * waited) as u64, now));
        lost_ms as f64 / 1000.0
    }

    fn note_probe(&self, address: usize, status: Option<u16>, identity: &str) {
        let stated = identity.parse::<Statement>().ok().map(|statement| statement.identity);
        self.step(|client, now| client.note_probe(address, status, stated, now));
    }

    /// Returns the kind of each background task that is due, and its address or its warning.
    fn take_tasks(&self) -> Vec<(&'static str, usize, String)> {
        let tasks = locked(&self.state).routing.take_tasks();
        let fields_of = |task| match task {
            BackgroundTask::Probe(address) => ("probe", address, String::new()),
            BackgroundTask::Reconnect(address) => ("reconnect", address, String::new()),
            BackgroundTask::Warn(warning) => ("warn", 0, warning),
        };
        tasks.into_iter().map(fields_of).collect()
    }
}

/// Converts from seconds.
pub fn call_timeout_of(timeout: f64, waited: f64) -> CallTimeout {
    CallTimeout { timeout_ms: (1000.0 * timeout) as u64, waited_ms: (1000.0 * waited) as u64 }
}
