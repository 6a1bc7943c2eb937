//! Durable decisions on one busy account, and on many quiet ones.
//!
//! Every tenth earlier event belongs to the busy account. The others belong to quiet accounts with nine events each.

mod peers;

use std::path::Path;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use anyhow::{Result, ensure};
use strandline::{EventDraft, EventJournal, OwnedDraft, Query, States};

use crate::rounds::{RUN, Row, Sample};
use crate::stores::record;

const BUSY: &str = "account:busy";
const OPENING_BALANCE: i64 = 1_000_000_000;

/// The size of a workload.
#[derive(Clone, Copy)]
struct Load {
    threads: usize,
    /// The number of earlier events of the busy account, and the number of quiet accounts.
    past: usize,
}

pub fn rows() -> Vec<Row> {
    let mut rows = Vec::new();
    for threads in [1, 16, 64] {
        let load = Load { threads, past: 10_000 };
        let row = |name| Row::new(format!("{name}, threads: {threads}"), "decisions/s");
        rows.extend([
            row("busy account")
                .with("Strandline", move |path| debits(path, load, || BUSY.into()))
                .with("`decide`", move |path| reloading(path, load, || BUSY.into()))
                .with("`decide`, saved state", move |path| saved_by_hand(path, load))
                .with("Tephra, saved state", move |path| peers::tephra(path, load))
                .with("SQLite", move |path| peers::sqlite_each(path, load, peers::debit))
                .with("SQLite, batched", move |path| peers::sqlite_batched(path, load, peers::debit))
                .with("unchecked mutex", move |path| unchecked(path, load)),
            row("busy transfers")
                .with("Strandline", move |path| transfers(path, load))
                .with("SQLite", move |path| peers::sqlite_each(path, load, peers::transfer))
                .with("SQLite, batched", move |path| peers::sqlite_batched(path, load, peers::transfer)),
            row("quiet accounts")
                .with("Strandline", move |path| debits(path, load, || load.any_quiet()))
                .with("`decide`", move |path| reloading(path, load, || load.any_quiet())),
        ]);
    }
    let after = |past| move |path: &Path| debits(path, Load { threads: 64, past }, || BUSY.into());
    let long = Row::new("busy account with 100,000 events, threads: 64", "decisions/s");
    rows.push(long.with("Strandline", after(100_000)).with("10,000 events", after(10_000)));
    rows
}

impl Load {
    /// Returns the account of each earlier event.
    fn history(self) -> impl Iterator<Item = String> {
        let quiet = move |n: usize| format!("account:{}", (n - n / 10) % self.past);
        (0..self.past * 10).map(move |n| if n % 10 == 0 { BUSY.into() } else { quiet(n) })
    }

    fn any_quiet(self) -> String {
        format!("account:{}", fastrand::usize(..self.past))
    }

    /// Lets each thread repeat `call` with its own copy of `own`. Every call counts, because one call of a slow
    /// contender can take longer than the round. Returns the number of calls too.
    fn race<T: Clone + Send>(
        self,
        own: T,
        call: impl Fn(&mut T) -> Result<()> + Sync,
    ) -> Result<(Sample, usize)> {
        let start = Instant::now();
        let run = |mut own: T| {
            let mut times = Vec::new();
            while start.elapsed() < RUN {
                let begun = Instant::now();
                call(&mut own)?;
                times.push(begun.elapsed());
            }
            Ok(times)
        };
        let times = std::thread::scope(|scope| {
            let threads: Vec<_> =
                vec![own; self.threads].into_iter().map(|own| scope.spawn(|| run(own))).collect();
            threads
                .into_iter()
                .map(|thread| thread.join().expect("no writer panics"))
                .collect::<Result<Vec<_>>>()
        })?;
        let (elapsed, times) = (start.elapsed(), times.concat());
        let calls = times.len();
        Ok((Sample::new(calls as f64, elapsed, times), calls))
    }

    /// Returns a journal with the earlier events and their index.
    fn journal(self, path: &Path) -> Result<EventJournal> {
        let journal = EventJournal::open(path)?;
        let drafts: Vec<_> = self.history().map(|account| posting("debited", &account)).collect();
        drafts.chunks(1_000).try_for_each(|drafts| journal.append_tagged(None, drafts).map(drop))?;
        ensure!(journal.matching(Query::tagged(BUSY)).count() == self.past, "earlier events are missing");
        Ok(journal)
    }

    /// Checks that each call has stored `each` events.
    fn checked(
        self,
        journal: &EventJournal,
        each: usize,
        (sample, calls): (Sample, usize),
    ) -> Result<Sample> {
        let stored = usize::try_from(journal.durable_end().previous().get())? - self.past * 10;
        ensure!(stored == each * calls, "{calls} calls have stored {stored} events");
        Ok(sample)
    }
}

fn new_request() -> String {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    format!("request:{}", COUNT.fetch_add(1, Ordering::Relaxed))
}

fn posting(event_type: &str, account: &str) -> OwnedDraft {
    OwnedDraft::new(event_type, "/bank", record()).tag(account)
}

/// Returns a cache that has only the busy account so far.
fn balances(journal: &EventJournal) -> Result<States<i64>> {
    let balances = States::new(20_000, OPENING_BALANCE, |balance, event| {
        *balance += if event.event_type() == "debited" { -1 } else { 1 };
        Ok(())
    });
    journal.read_state(balances.of(Query::tagged(BUSY)))?;
    Ok(balances)
}

fn debits(path: &Path, load: Load, account: impl Fn() -> String + Sync) -> Result<Sample> {
    let journal = load.journal(path)?;
    let balances = balances(&journal)?;
    let raced = load.race((), |()| {
        let account = account();
        let stored = journal.decide_on(balances.of(Query::tagged(&account)), |balance| {
            ensure!(*balance > 0, "the account is empty");
            Ok(vec![posting("debited", &account)])
        });
        stored.map(drop)
    });
    load.checked(&journal, 1, raced?)
}

/// A quiet account pays the busy one, or the reverse. The rule gets both balances.
fn transfers(path: &Path, load: Load) -> Result<Sample> {
    let journal = load.journal(path)?;
    let balances = balances(&journal)?;
    let requests = States::new(0, false, |is_done, _| {
        *is_done = true;
        Ok(())
    });
    let raced = load.race((), |()| {
        let (quiet, request) = (load.any_quiet(), new_request());
        let [from, to] = if fastrand::bool() { [BUSY, &quiet] } else { [&quiet, BUSY] };
        let accounts = [from, to].map(|account| balances.of(Query::tagged(account)));
        let stored =
            journal.decide_on((accounts, requests.of(Query::tagged(&request))), |([payer, _], is_done)| {
                ensure!(*payer > 0 && !is_done, "the transfer is refused");
                Ok(vec![posting("debited", from).tag(&request), posting("credited", to)])
            });
        stored.map(drop)
    });
    load.checked(&journal, 2, raced?)
}

fn reloading(path: &Path, load: Load, account: impl Fn() -> String + Sync) -> Result<Sample> {
    let journal = load.journal(path)?;
    let raced = load.race((), |()| {
        let account = account();
        journal.decide(Query::tagged(&account), |_| Ok(vec![posting("debited", &account)])).map(drop)
    });
    load.checked(&journal, 1, raced?)
}

fn saved_by_hand(path: &Path, load: Load) -> Result<Sample> {
    let journal = load.journal(path)?;
    let raced = load.race(journal.position(journal.durable_end().previous()), |saved| {
        let later = Query::tagged(BUSY).after(*saved);
        let stored = journal.decide(later, |_| anyhow::Ok(vec![posting("debited", BUSY)]))?;
        *saved = journal.position(stored.start);
        Ok(())
    });
    load.checked(&journal, 1, raced?)
}

/// The limit for any design: a balance behind a mutex, which notices neither other writers nor rollbacks.
fn unchecked(path: &Path, load: Load) -> Result<Sample> {
    let (journal, balance) = (load.journal(path)?, Mutex::new(OPENING_BALANCE));
    let raced = load.race((), |()| {
        let mut balance = balance.lock().expect("no writer panics");
        let ticket = journal.append_nowait(EventDraft::new("debited", BUSY, record()))?;
        *balance -= 1;
        drop(balance);
        Ok(ticket.wait().map(drop)?)
    });
    load.checked(&journal, 1, raced?)
}
