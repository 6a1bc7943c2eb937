//! The same decisions in SQLite, with a balance row for each account, and in Tephra.

use std::path::Path;
use std::sync::{Mutex, mpsc};

use anyhow::{Result, ensure};
use rusqlite::Connection;
use tephra::{AppendCondition, Event, EventType, Position, QueryItem, SegmentConfig, SegmentSet, Tag, Tags};

use super::{BUSY, Load, OPENING_BALANCE, new_request};
use crate::rounds::Sample;
use crate::stores::{record, sqlite};

/// Makes one decision inside a transaction.
type Decide = fn(&Connection, Load) -> Result<()>;

pub(super) fn debit(database: &Connection, _: Load) -> Result<()> {
    post(database, BUSY, -1)
}

pub(super) fn transfer(database: &Connection, load: Load) -> Result<()> {
    let change = if fastrand::bool() { 1 } else { -1 };
    database.prepare_cached("INSERT INTO requests VALUES (?)")?.execute([new_request()])?;
    post(database, BUSY, change)?;
    post(database, &load.any_quiet(), -change)
}

fn post(database: &Connection, account: &str, change: i64) -> Result<()> {
    let update = "UPDATE balances SET amount = amount + ?2 WHERE account = ?1 AND amount + ?2 >= 0";
    ensure!(database.prepare_cached(update)?.execute((account, change))? == 1, "the account is empty");
    insert(database, account)
}

fn insert(database: &Connection, account: &str) -> Result<()> {
    Ok(database.prepare_cached("INSERT INTO events VALUES (?, ?)")?.execute((account, record())).map(drop)?)
}

fn filled(path: &Path, load: Load) -> Result<Connection> {
    let database = sqlite(path)?;
    database.execute_batch(
        "PRAGMA cache_size = -262144;
         CREATE TABLE events (account TEXT, payload BLOB);
         CREATE INDEX by_account ON events (account);
         CREATE TABLE balances (account TEXT PRIMARY KEY, amount INTEGER) WITHOUT ROWID;
         CREATE TABLE requests (id TEXT PRIMARY KEY) WITHOUT ROWID;
         BEGIN",
    )?;
    load.history().try_for_each(|account| insert(&database, &account))?;
    database.execute("INSERT INTO balances SELECT DISTINCT account, ? FROM events", [OPENING_BALANCE])?;
    database.execute_batch("COMMIT")?;
    Ok(database)
}

fn commit(database: &mut Connection, load: Load, decide: Decide, count: usize) -> Result<()> {
    let transaction = database.transaction()?;
    (0..count).try_for_each(|_| decide(&transaction, load))?;
    Ok(transaction.commit()?)
}

/// Each decision is a transaction on one shared connection.
pub(super) fn sqlite_each(path: &Path, load: Load, decide: Decide) -> Result<Sample> {
    let database = Mutex::new(filled(path, load)?);
    Ok(load.race((), |()| commit(&mut database.lock().expect("no writer panics"), load, decide, 1))?.0)
}

/// One thread makes the decisions of all waiting callers in one transaction.
pub(super) fn sqlite_batched(path: &Path, load: Load, decide: Decide) -> Result<Sample> {
    let mut database = filled(path, load)?;
    let (requests, waiting) = mpsc::channel::<mpsc::SyncSender<()>>();
    let writer = std::thread::spawn(move || {
        while let Ok(first) = waiting.recv() {
            let callers: Vec<_> = std::iter::once(first).chain(waiting.try_iter()).collect();
            commit(&mut database, load, decide, callers.len())?;
            callers.iter().try_for_each(|caller| caller.send(()))?;
        }
        anyhow::Ok(())
    });
    let raced = load.race(requests, |requests| {
        let (caller, answer) = mpsc::sync_channel(1);
        requests.send(caller)?;
        Ok(answer.recv()?)
    });
    writer.join().expect("the writer does not panic")?;
    Ok(raced?.0)
}

/// Each thread remembers its position, and reads only later events.
pub(super) fn tephra(path: &Path, load: Load) -> Result<Sample> {
    let segments = SegmentSet::open(path, SegmentConfig::new(256 << 20))?;
    let (writer, store) = tephra::WriteCoordinator::start(segments, Default::default())?;
    let tags = |account: &str| anyhow::Ok(Tags::new([Tag::new(account)?])?);
    let event = |account: &str| Ok(Event::new(&EventType::new("debited")?, &tags(account)?, record())?);
    for accounts in load.history().collect::<Vec<_>>().chunks(1_000) {
        store.append(accounts.iter().map(|account| event(account)).collect::<Result<_>>()?, None)?;
    }
    let query = tephra::Query::item(QueryItem::with_tags(tags(BUSY)?));
    let catch_up = |mut last| {
        let mut reads = store.read(&query, last, None);
        while let Some(read) = reads.next() {
            last = read?.position;
        }
        anyhow::Ok(last)
    };
    let raced = load.race(catch_up(Position::ZERO)?, |last| {
        loop {
            *last = catch_up(*last)?;
            match store.append(vec![event(BUSY)?], Some(AppendCondition::new(query.clone()).after(*last))) {
                Err(tephra::AppendError::Conflict { .. }) => {}
                appended => return Ok(appended.map(drop)?),
            }
        }
    });
    writer.shutdown();
    Ok(raced?.0)
}
