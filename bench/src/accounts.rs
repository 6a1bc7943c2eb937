//! Conditional appends of eight writers to eight accounts, beside SQLite.

use std::path::Path;
use std::sync::Mutex;

use anyhow::Result;
use rusqlite::Connection;
use strandline::{Condition, EventDraft, EventJournal, Filter, OwnedDraft, Seq};

use crate::rounds::{Row, Sample, in_threads};
use crate::stores::{record, sqlite};

pub fn rows() -> Vec<Row> {
    let name = "8 accounts, `append_if`";
    vec![
        Row::new(name, "appends/s")
            .with("Strandline", conditional)
            .with("SQLite", sqlite_each)
            .with("SQLite, one connection", sqlite_shared),
        Row::new(name, "appends/s").with("Strandline", conditional).with("`append`", unconditional),
        Row::new(format!("{name} after a `select`"), "appends/s")
            .with("Strandline", loading)
            .with("`append`", unconditional),
    ]
}

/// Runs a writer for each account. `writer` returns the function that makes one durable append.
fn measure<A: FnMut() -> Result<()>>(writer: impl Fn(String) -> Result<A> + Sync) -> Result<Sample> {
    in_threads(8, |account| writer(format!("/accounts/{account}")))
}

fn unconditional(path: &Path) -> Result<Sample> {
    let journal = &EventJournal::open(path)?;
    measure(|account| {
        Ok(move || Ok(journal.append(EventDraft::new("posted", &account, record())).map(drop)?))
    })
}

/// Like the writers of SQLite, each writer remembers the version of its account.
fn conditional(path: &Path) -> Result<Sample> {
    let journal = &EventJournal::open(path)?;
    measure(|account| {
        let mut seen = Seq::ZERO;
        Ok(move || {
            let unchanged = Condition::unchanged(Filter::all().source(&account), seen);
            seen = journal
                .append_tagged(Some(&unchanged), &[OwnedDraft::new("posted", &account, record())])?
                .start;
            Ok(())
        })
    })
}

fn loading(path: &Path) -> Result<Sample> {
    let journal = &EventJournal::open(path)?;
    measure(|account| {
        Ok(move || {
            let filter = Filter::all().source(&account);
            let mut history = journal.select(filter.clone());
            history.next_back().transpose()?;
            let unchanged = Condition::unchanged(filter, history.last_seen());
            Ok(journal
                .append_tagged(Some(&unchanged), &[OwnedDraft::new("posted", &account, record())])
                .map(drop)?)
        })
    })
}

fn connect(path: &Path) -> Result<Connection> {
    let connection = sqlite(path)?;
    connection.execute_batch(
        "CREATE TABLE IF NOT EXISTS events (
             seq INTEGER PRIMARY KEY, account TEXT, version INTEGER, payload BLOB, UNIQUE (account, version))",
    )?;
    Ok(connection)
}

fn insert(connection: &Connection, account: &str, version: &mut i64) -> Result<()> {
    *version += 1;
    let mut insert =
        connection.prepare_cached("INSERT INTO events (account, version, payload) VALUES (?, ?, ?)")?;
    Ok(insert.execute((account, *version, record())).map(drop)?)
}

fn sqlite_each(path: &Path) -> Result<Sample> {
    let _first = connect(path)?;
    measure(|account| {
        let (connection, mut version) = (connect(path)?, 0);
        Ok(move || insert(&connection, &account, &mut version))
    })
}

fn sqlite_shared(path: &Path) -> Result<Sample> {
    let connection = &Mutex::new(connect(path)?);
    measure(|account| {
        let mut version = 0;
        Ok(move || insert(&connection.lock().expect("no writer panics"), &account, &mut version))
    })
}
