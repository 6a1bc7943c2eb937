//! Durable decisions over the network: `strandline_http::connect` compared with PostgreSQL.
//!
//! Each client is a thread with its own connection and its own cache, like a separate process. It debits either one
//! account that all clients share, or accounts of its own. In the rows with one handle, the threads share both.

pub mod ages;
mod latency;
mod postgres;
pub mod servers;

use std::cell::OnceCell;
use std::path::Path;
use std::rc::Rc;
use std::sync::atomic::{AtomicI64, Ordering};

use anyhow::{Result, ensure};
use strandline::{OwnedDraft, Query, States};

use crate::rounds::{Row, Sample, in_threads};
use crate::stores::record;
use postgres::{Postgres, Way};
use servers::Servers;

const OPENING_BALANCE: i64 = 1_000_000_000;
/// The quiet accounts of each client.
const OWN_ACCOUNTS: i64 = 10;

/// The workload of a row.
#[derive(Clone, Copy)]
struct Load {
    clients: u64,
    is_busy: bool,
    setup: Setup,
    handles: Handles,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Handles {
    Separate,
    Shared,
    /// They are shared, and every fifth rule refuses.
    SharedWithRefusals,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Setup {
    Server,
    /// The server and its clients use TLS.
    Encrypted,
    /// Each round trip takes a millisecond longer.
    Distant,
    /// Three nodes and three NATS servers, compared with a PostgreSQL that has two standbys.
    Cluster,
}

pub fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    for setup in [Setup::Server, Setup::Distant, Setup::Cluster] {
        for (clients, is_busy) in [(1, false), (16, false), (1, true), (16, true)] {
            // With one client, a busy account differs from quiet ones only for PostgreSQL.
            if setup == Setup::Server || clients > 1 || !is_busy {
                rows.push(Load { clients, is_busy, setup, handles: Handles::Separate }.row());
            }
        }
        for handles in [Handles::Shared, Handles::SharedWithRefusals] {
            rows.push(Load { clients: 16, is_busy: true, setup, handles }.row());
        }
    }
    for is_busy in [false, true] {
        rows.push(Load { clients: 16, is_busy, setup: Setup::Encrypted, handles: Handles::Separate }.row());
    }
    rows
}

/// Returns the value of a cell. The servers of a row start in its first round, and end with it.
pub fn started<T>(cell: &OnceCell<T>, start: impl FnOnce() -> Result<T>) -> Result<&T> {
    match cell.get() {
        Some(value) => Ok(value),
        None => start().map(|value| cell.get_or_init(|| value)),
    }
}

impl Load {
    fn row(self) -> Row {
        let place = match self.setup {
            Setup::Server => "served",
            Setup::Encrypted => "served over TLS",
            Setup::Distant => "served with 1 ms",
            Setup::Cluster => "served by a cluster",
        };
        let accounts = if self.is_busy { "busy account" } else { "quiet accounts" };
        let callers = match self.handles {
            Handles::Separate => "clients",
            Handles::Shared => "threads on one handle",
            Handles::SharedWithRefusals => "a fifth refused, threads on one handle",
        };
        let row = Row::new(format!("{place}, {accounts}, {callers}: {}", self.clients), "decisions/s");
        let row = row.with("Strandline", self.on(self.setup));
        if self.setup == Setup::Encrypted {
            return row.with("Strandline without TLS", self.on(Setup::Server));
        }

        let database = Rc::new(OnceCell::new());
        let with_postgres = |way: Way| {
            let database = Rc::clone(&database);
            move |_: &_| started(&database, || Postgres::start(self.setup))?.measure(self, way)
        };
        row.with("PostgreSQL, transaction", with_postgres(Way::Transaction))
            .with("PostgreSQL, one statement", with_postgres(Way::Statement))
    }

    /// Returns the measurement of Strandline in a setup.
    fn on(self, setup: Setup) -> impl Fn(&Path) -> Result<Sample> {
        let servers = OnceCell::new();
        move |_| self.decide(started(&servers, || Servers::start(setup))?)
    }

    /// Returns the accounts of a client in the round whose accounts begin with `first`.
    fn accounts(self, first: i64, client: u64) -> Vec<i64> {
        if self.is_busy {
            return vec![first];
        }
        let own_first = first + OWN_ACCOUNTS * client.cast_signed();
        (own_first..own_first + OWN_ACCOUNTS).collect()
    }

    /// Returns the amount of a client's call with this number. No account has more than its opening balance.
    fn amount(self, call: u64) -> i64 {
        let is_refused = self.handles == Handles::SharedWithRefusals && call.is_multiple_of(5);
        if is_refused { OPENING_BALANCE + 1 } else { 1 }
    }

    /// Runs a round on accounts that no earlier round has used.
    fn decide(self, servers: &Servers) -> Result<Sample> {
        let first = new_accounts();
        let calls = &AtomicI64::new(0);
        let checker = servers.connect()?;
        let last_seq = || {
            anyhow::Ok(
                checker.select(strandline::Filter::all()).backwards().limit(0).load()?.position().seq(),
            )
        };
        let before = last_seq()?;
        let shared = (self.handles != Handles::Separate).then(|| (checker.clone(), balances()));
        let sample = in_threads(self.clients, |client| {
            let (store, balances) = match &shared {
                Some(shared) => shared.clone(),
                None => (servers.connect()?, balances()),
            };
            let tags: Vec<_> =
                self.accounts(first, client).iter().map(|id| format!("account:{id}")).collect();
            for tag in &tags {
                store.read_state(balances.of(Query::tagged(tag)))?;
            }
            let mut tags = tags.into_iter().cycle();
            let mut call = client;
            Ok(move || {
                let tag = tags.next().expect("a client has an account");
                call += 1;
                let amount = self.amount(call);
                let numbers = store.decide_on(balances.of(Query::tagged(&tag)), |balance| {
                    let debit = || OwnedDraft::new("debited", "/bank", record()).tag(&tag);
                    anyhow::Ok(Vec::from_iter((*balance >= amount).then(debit)))
                })?;
                ensure!(numbers.is_empty() == (amount > 1), "{tag} has a wrong balance");
                calls.fetch_add(i64::from(!numbers.is_empty()), Ordering::Relaxed);
                Ok(())
            })
        })?;
        let stored = before.until(last_seq()?).cast_signed();
        let calls = calls.load(Ordering::Relaxed);
        ensure!(stored == calls, "{calls} calls have stored {stored} events");
        Ok(sample)
    }
}

fn balances() -> States<i64> {
    States::new(1_000, OPENING_BALANCE, |balance, _debit| {
        *balance -= 1;
        Ok(())
    })
}

/// Returns the first of enough unused accounts for a round.
fn new_accounts() -> i64 {
    static NEXT: AtomicI64 = AtomicI64::new(0);
    NEXT.fetch_add(1_000, Ordering::Relaxed)
}
