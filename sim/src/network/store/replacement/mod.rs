//! An operator puts other servers behind the addresses of a running handle: empty ones, copies, and clusters. After each
//! change, a few calls run at once. They must all be refused, or all succeed, with a warning if the history has changed.

mod site;
mod warnings;

use std::time::Duration;

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use strandline::{EventStore, OwnedDraft, Query, States, StoreError};
use strandline_http::client::Client;
use tokio::task::spawn_local;

use super::ledger::SharedLedger;
use super::scenario::Scenario;
use super::world::restored;
use crate::bus::scenario::Limits;
use crate::disk::{DiskState, SimDisk};
use site::{Address, Role, Site};
use warnings::Warnings;

const CHANGES: usize = 16;

/// What the operator puts behind the addresses.
#[derive(Clone, Copy, Debug)]
enum Change {
    /// The same directory in a new process.
    Restart,
    Empty,
    /// A restored backup of the single server, as it was before its last event.
    Restored,
    /// A plain copy of the same files, which has the history of the original.
    OlderFiles,
    /// The same directory in a new log. A single server becomes a cluster.
    NewLog,
    /// Another cluster, which begins with a backup of the single server.
    SecondCluster,
    /// A server or a log that the handle has left.
    Earlier {
        restarts: bool,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expected {
    Silence,
    Warning,
    Refusal,
}

struct Operator {
    choice: ChaCha8Rng,
    limits: Limits,
    ledger: SharedLedger,
    warnings: Warnings,
    address: Address,
    /// How often each handle lists that address.
    addresses: usize,
    /// The server that the handle has used last.
    home: Site,
    /// The files of the last single server, before its last event.
    older: DiskState,
    left: Vec<Site>,
}

/// Returns the first violation.
pub(super) fn run(scenario: &Scenario, ledger: SharedLedger) -> Result<(), String> {
    let Scenario { seed, limits, .. } = *scenario;
    let warnings = Warnings::default();
    let _counting = tracing::subscriber::set_default(warnings.clone());
    let mut sim =
        turmoil::Builder::new().rng_seed(seed).simulation_duration(Duration::from_secs(600)).build();
    sim.client("operator", async move {
        let mut choice = ChaCha8Rng::seed_from_u64(seed);
        let home = Site::start(SimDisk::new(512), Role::Single, limits, choice.random()).await?;
        let address = Address::of(&home);
        let addresses = choice.random_range(1..3);
        let older = home.files();
        let operator =
            Operator { choice, limits, ledger, warnings, address, addresses, home, older, left: Vec::new() };
        Ok(operator.run().await?)
    });
    sim.run().map_err(|error| format!("R7: {error}"))
}

impl Operator {
    async fn run(mut self) -> Result<(), String> {
        let store_id = self.home.store_id();
        let handle = self.connect();
        self.check(&handle, &self.home.clone(), Expected::Silence).await?;

        for _ in 0..CHANGES {
            let change = self.draw();
            let (site, expected) = self.make(change).await?;
            self.ledger.lock().note(format_args!("{change:?}, expecting {expected:?}"));
            self.ledger.lock().statistics.replacements += 1;
            self.address.lead_to(&site);
            self.check(&handle, &site, expected).await.map_err(|why| format!("after {change:?}, {why}"))?;

            if expected == Expected::Warning && !matches!(change, Change::Restart) {
                self.left.push(self.home.clone());
            }
            if expected != Expected::Refusal {
                self.home = site.clone();
            }
            // A new process knows only the id.
            let of_new_process = match change {
                Change::Empty => Expected::Refusal,
                Change::NewLog => Expected::Silence,
                _ => continue,
            };
            let named = self.connect().expecting(&store_id).map_err(|error| error.to_string())?;
            self.check(&named, &site, of_new_process).await.map_err(|why| format!("with the id, {why}"))?;
        }
        Ok(())
    }

    fn connect(&mut self) -> EventStore {
        let addresses = vec![self.address.clone(); self.addresses];
        let client = Client::on_nodes(addresses, "localhost").with_seed(self.choice.random());
        client.store_on_this_runtime(Duration::from_secs(20), self.choice.random())
    }

    fn draw(&mut self) -> Change {
        match self.choice.random_range(0..10) {
            0 | 1 => Change::Restored,
            2 | 3 => Change::OlderFiles,
            4 => Change::NewLog,
            5 if self.home.is_node() => Change::SecondCluster,
            6 | 7 if !self.left.is_empty() => Change::Earlier { restarts: self.choice.random() },
            8 => Change::Restart,
            _ => Change::Empty,
        }
    }

    /// Starts the server of a change.
    async fn make(&mut self, change: Change) -> Result<(Site, Expected), String> {
        let older = SimDisk::from_state(self.older.clone());
        let same = SimDisk::from_state(self.home.files());
        let of_copy = if self.home.is_node() { Expected::Refusal } else { Expected::Warning };
        let (disk, role, expected) = match change {
            // A handle with several addresses cannot tell this from a copy at another one.
            Change::Restart if self.addresses > 1 && !self.home.is_node() => {
                (same, Role::Single, Expected::Warning)
            }
            Change::Restart => (same, self.home.role(), Expected::Silence),
            Change::Empty => (SimDisk::new(512), Role::Single, Expected::Refusal),
            Change::Restored => (restored(older)?, Role::Single, of_copy),
            Change::OlderFiles => (older, Role::Single, of_copy),
            Change::NewLog => match self.home.role() {
                Role::Node(lineage) => (same, Role::Founder(Some(lineage)), Expected::Warning),
                _ => (same, Role::Founder(None), Expected::Silence),
            },
            Change::SecondCluster => (restored(older)?, Role::Founder(None), Expected::Refusal),
            Change::Earlier { restarts } => {
                let earlier = &self.left[self.choice.random_range(0..self.left.len())];
                if !restarts {
                    return Ok((earlier.clone(), Expected::Refusal));
                }
                (SimDisk::from_state(earlier.files()), earlier.role(), Expected::Refusal)
            }
        };
        let site = Site::start(disk, role, self.limits, self.choice.random()).await?;
        Ok((site, expected))
    }

    /// Makes a few calls at once, and then an append.
    async fn check(&mut self, handle: &EventStore, site: &Site, expected: Expected) -> Result<(), String> {
        // The handle notices that its connections have closed, so that no outcome is uncertain.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let end = site.end();
        let mut calls = Vec::new();
        for _ in 0..self.choice.random_range(1..4) {
            let tag = format!("seat:{}", self.choice.random::<u64>());
            calls.push(spawn_local(call(handle.clone(), self.choice.random_range(0..4), tag)));
        }
        let mut results = Vec::new();
        for call in calls {
            results.push(call.await.map_err(|error| error.to_string())?);
        }
        if expected != Expected::Refusal && !site.is_node() {
            self.older = site.files();
        }
        results.push(call(handle.clone(), 0, "last".into()).await);

        if expected == Expected::Refusal && site.end() != end {
            return Err("a server that the handle must refuse has stored its events".into());
        }
        let has_warned = self.warnings.take() > 0;
        for result in results {
            let actual = match result {
                Ok(()) if has_warned => Expected::Warning,
                Ok(()) => Expected::Silence,
                Err(StoreError::Refused { .. }) => Expected::Refusal,
                Err(error) => return Err(format!("a call fails: {error}")),
            };
            if actual != expected {
                return Err(format!("a call ends with {actual:?} instead of {expected:?}"));
            }
        }
        Ok(())
    }
}

/// Makes one of four kinds of calls on a new entity, so that no cached state reveals a change of the server.
async fn call(store: EventStore, kind: u8, tag: String) -> Result<(), StoreError> {
    let events = [OwnedDraft::new("sold", "/shop", "").tag(&tag)];
    let query = Query::tagged(&tag);
    match kind {
        0 => store.append_async(&events).await.map(drop),
        1 => store.append_if_async(query, &events).await.map(drop),
        2 => store.select(query).load_async().await.map(drop),
        _ => {
            let state = States::new(0, (), |(), _| Ok(())).of(query);
            store.decide_on_async(state, |()| Ok(events.to_vec())).await.map(drop)
        }
    }
}
