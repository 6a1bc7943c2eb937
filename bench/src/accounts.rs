//! Measures durable appends of eight writers to eight accounts, and compares them with SQLite.
//!
//! Run it with `cargo run --release --manifest-path bench/Cargo.toml [DIRECTORY]`. It needs a C compiler.

use std::path::{Path, PathBuf};
use std::sync::{Barrier, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rusqlite::Connection;
use strandline::{Condition, EventDraft, EventJournal, Filter, Seq};

const WRITERS: u64 = 8;
const ROUNDS: usize = 21;
/// The time that each store runs in a round. The first third is not counted: it fills caches, and lets the
/// log of SQLite reach its final size.
const RUN: Duration = Duration::from_millis(600);
const PAYLOAD: &[u8] = &[b'x'; 256];

/// A way to append. Returns the rate in appends per second.
type Store = fn(&Path) -> Result<f64>;

const STORES: [(&str, Store); 5] = [
    ("`append_if`", conditional),
    ("`append_if` after a `select` of the last event", loading),
    ("`append`", unconditional),
    ("SQLite, a connection for each writer", sqlite_each),
    ("SQLite, one shared connection", sqlite_shared),
];

fn main() -> Result<()> {
    let root = std::env::args_os().nth(1).map_or_else(|| PathBuf::from("."), PathBuf::from);
    let mut rates = [[0.0; STORES.len()]; ROUNDS];
    for (round, rates) in rates.iter_mut().enumerate() {
        // Each round begins with another store.
        for store in (round..round + STORES.len()).map(|at| at % STORES.len()) {
            rates[store] = STORES[store].1(tempfile::tempdir_in(&root)?.path())?;
        }
    }
    println!("SQLite {}\n", rusqlite::version());
    println!("| Store | Appends/s | Lowest to highest | `append_if` in relation |\n|---|---|---|---|");
    for (store, (name, _)) in STORES.iter().enumerate() {
        let ratios = sorted(rates.map(|round| round[0] / round[store]));
        let own = sorted(rates.map(|round| round[store]));
        let (median, lowest, highest) = (own[ROUNDS / 2], own[0], own[ROUNDS - 1]);
        println!("| {name} | {median:.0} | {lowest:.0} to {highest:.0} | {:.2} |", ratios[ROUNDS / 2]);
    }
    Ok(())
}

fn sorted(mut values: [f64; ROUNDS]) -> [f64; ROUNDS] {
    values.sort_by(f64::total_cmp);
    values
}

/// Runs a writer for each account. `writer` returns the function that makes one durable append.
fn measure<A: FnMut() -> Result<()>>(writer: impl Fn(String) -> Result<A> + Sync) -> Result<f64> {
    let ready = Barrier::new(WRITERS as usize);
    let run = |account: u64| -> Result<u32> {
        let append = writer(format!("/accounts/{account}"));
        ready.wait();
        let (mut append, start, mut count) = (append?, Instant::now(), 0);
        while start.elapsed() < RUN {
            append()?;
            count += u32::from((RUN / 3..RUN).contains(&start.elapsed()));
        }
        Ok(count)
    };
    let count = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..WRITERS).map(|account| scope.spawn(move || run(account))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no writer panics")).sum::<Result<u32>>()
    })?;
    Ok(f64::from(count) / (RUN - RUN / 3).as_secs_f64())
}

fn unconditional(path: &Path) -> Result<f64> {
    let journal = &EventJournal::open(path)?;
    measure(|account| {
        Ok(move || Ok(journal.append(EventDraft::new("posted", &account, PAYLOAD)).map(drop)?))
    })
}

/// Like the writers of SQLite, each writer remembers the version of its account.
fn conditional(path: &Path) -> Result<f64> {
    let journal = &EventJournal::open(path)?;
    measure(|account| {
        let mut seen = Seq::ZERO;
        Ok(move || {
            let unchanged = Condition::unchanged(Filter::all().source(&account), seen);
            seen = journal.append_if(&unchanged, &[EventDraft::new("posted", &account, PAYLOAD)])?.start;
            Ok(())
        })
    })
}

fn loading(path: &Path) -> Result<f64> {
    let journal = &EventJournal::open(path)?;
    measure(|account| {
        Ok(move || {
            let filter = Filter::all().source(&account);
            let mut history = journal.select(filter.clone());
            history.next_back().transpose()?;
            let unchanged = Condition::unchanged(filter, history.last_seen());
            Ok(journal.append_if(&unchanged, &[EventDraft::new("posted", &account, PAYLOAD)]).map(drop)?)
        })
    })
}

fn connect(path: &Path) -> Result<Connection> {
    let connection = Connection::open(path.join("events.db"))?;
    connection.busy_timeout(Duration::from_secs(60))?;
    let mode: String = connection.query_row("PRAGMA journal_mode = WAL", [], |row| row.get(0))?;
    ensure!(mode == "wal", "SQLite uses the mode {mode} in {}; choose another directory", path.display());
    connection.execute_batch(
        "PRAGMA synchronous = FULL;
         CREATE TABLE IF NOT EXISTS events (
             seq INTEGER PRIMARY KEY, account TEXT, version INTEGER, payload BLOB, UNIQUE (account, version))",
    )?;
    Ok(connection)
}

fn insert(connection: &Connection, account: &str, version: &mut i64) -> Result<()> {
    *version += 1;
    let mut insert =
        connection.prepare_cached("INSERT INTO events (account, version, payload) VALUES (?, ?, ?)")?;
    Ok(insert.execute((account, *version, PAYLOAD)).map(drop)?)
}

fn sqlite_each(path: &Path) -> Result<f64> {
    let _first = connect(path)?;
    measure(|account| {
        let (connection, mut version) = (connect(path)?, 0);
        Ok(move || insert(&connection, &account, &mut version))
    })
}

fn sqlite_shared(path: &Path) -> Result<f64> {
    let connection = &Mutex::new(connect(path)?);
    measure(|account| {
        let mut version = 0;
        Ok(move || insert(&connection.lock().expect("no writer panics"), &account, &mut version))
    })
}
