//! The speed of a named follower on old events, compared with a plain feed and with a worker on SQLite.

use std::cell::OnceCell;
use std::hint::black_box;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use strandline::{EventStore, Filter, OwnedDraft, OwnedEvent, Query};

use crate::rounds::{Row, Sample};
use crate::served::servers::Servers;
use crate::served::{Setup, started};
use crate::stores::{record, sqlite};

const EVENTS: usize = 500_000;
const BATCH_EVENTS: usize = 500;
/// The backlog of a handler that returns events.
const REACTIONS: usize = 3_000;
/// The backlog of a slow handler, the time of each call, and the most calls at once.
const SLOW_CALLS: usize = 100;
const SLOW_CALL: Duration = Duration::from_millis(200);
const LIMIT: usize = 32;

type Reader = fn(&EventStore) -> Result<()>;

pub fn rows() -> Vec<Row> {
    let in_directory = |reader: Reader| move |path: &Path| measure(&EventStore::open(path)?, reader);
    let on_server = |reader: Reader| {
        move |_: &Path| {
            let servers = Servers::start(Setup::Server)?;
            measure(&servers.connect()?, reader)
        }
    };
    let reactions = |at_once: u32| {
        Row::new(format!("reactions to a backlog, {at_once} for each commit"), "events/s")
            .with("Strandline", move |path: &Path| react(path, at_once))
            .with("SQLite", move |path: &Path| react_in_sqlite(path, at_once))
    };
    vec![
        Row::new("backlog of a named follower, directory", "events/s")
            .with("Strandline", in_directory(named))
            .with("plain follow", in_directory(plain)),
        Row::new("backlog of a named follower, server", "events/s")
            .with("Strandline", on_server(named))
            .with("plain follow", on_server(plain)),
        reactions(1),
        reactions(100),
        slow_calls("directory", None),
        slow_calls("server", Some(Setup::Server)),
        slow_calls("cluster", Some(Setup::Cluster)),
    ]
}

fn slow_calls(place: &str, setup: Option<Setup>) -> Row {
    let servers = OnceCell::new();
    let open = move |path: &Path| match setup {
        Some(setup) => started(&servers, || Servers::start(setup))?.connect(),
        None => Ok(EventStore::open(path)?),
    };
    let ideal = SLOW_CALL.mul_f64(SLOW_CALLS.div_ceil(LIMIT) as f64);
    Row::new(format!("slow calls for a backlog, {place}"), "events/s")
        .with("Strandline", move |path| call_slowly(&open(path)?))
        .with("the ideal", move |_| Ok(Sample::new(SLOW_CALLS as f64, ideal, Vec::new())))
}

/// Runs until the events that all calls have returned are stored. Includes the claim and the release.
fn call_slowly(store: &EventStore) -> Result<Sample> {
    let before = store.select(Filter::all()).backwards().limit(0).load()?.position();
    for _ in 0..SLOW_CALLS {
        store.append(&[OwnedDraft::new("invoice", "/billing", record())])?;
    }
    let follower = store.named_follower(&format!("payer-{}", before.seq()), invoices().after(before));
    let calls = AtomicUsize::new(0);
    let start = Instant::now();
    let pay = |_: &OwnedEvent| {
        if calls.fetch_add(1, Ordering::Relaxed) + 1 == SLOW_CALLS {
            follower.close();
        }
        thread::sleep(SLOW_CALL);
        Ok(vec![OwnedDraft::new("paid", "/payer", "")])
    };
    follower.run_parallel(LIMIT, |event| Ok(event.seq()), pay)?;
    let sample = Sample::new(SLOW_CALLS as f64, start.elapsed(), Vec::new());
    let stored = store.select(Query::of(Filter::all().event_type("paid")).after(before)).count();
    ensure!(stored == SLOW_CALLS, "the follower has not stored each payment once");
    store.close()?;
    Ok(sample)
}

fn measure(store: &EventStore, reader: Reader) -> Result<Sample> {
    let batch = vec![OwnedDraft::new("invoice", "/billing", record()).tag("shop:1"); BATCH_EVENTS];
    for _ in 0..EVENTS / BATCH_EVENTS {
        store.append(&batch)?;
    }
    let start = Instant::now();
    reader(store)?;
    let sample = Sample::new(EVENTS as f64, start.elapsed(), Vec::new());
    store.close()?;
    Ok(sample)
}

fn invoices() -> Query {
    Filter::all().event_type("invoice").into()
}

/// Does as little as a handler can, so that the rows show the cost of the follower.
fn handle(event: &OwnedEvent, count: &mut usize) {
    black_box(event.payload());
    *count += 1;
}

/// Includes the claim, all checkpoints, and the release.
fn named(store: &EventStore) -> Result<()> {
    let follower = store.named_follower("mailer", invoices());
    let mut count = 0;
    follower.run(|event| {
        handle(event, &mut count);
        if count == EVENTS {
            follower.close();
        }
        Ok(Vec::new())
    })?;
    ensure!(count == EVENTS, "the follower has not got each event once");
    Ok(())
}

fn plain(store: &EventStore) -> Result<()> {
    let mut feed = store.follow(invoices());
    let mut count = 0;
    while count < EVENTS {
        let batch = feed.next_batch(None)?.context("the feed has ended")?;
        batch.iter().for_each(|event| handle(event, &mut count));
    }
    Ok(())
}

/// Returns an event for each match. Each match is its own atomic batch.
fn react(path: &Path, at_once: u32) -> Result<Sample> {
    let store = EventStore::open(path)?;
    for _ in 0..REACTIONS {
        store.append(&[OwnedDraft::new("invoice", "/billing", record()).tag("shop:1")])?;
    }
    let follower = store.named_follower("mailer", invoices()).checkpoint_every(at_once.into());
    let mut count = 0;
    let start = Instant::now();
    follower.run(|event| {
        handle(event, &mut count);
        if count == REACTIONS {
            follower.close();
        }
        Ok(vec![OwnedDraft::new("sent", "/mailer", "").tag("shop:1")])
    })?;
    let sample = Sample::new(REACTIONS as f64, start.elapsed(), Vec::new());
    let stored = store.select(Filter::all().event_type("sent")).count();
    ensure!(stored == REACTIONS, "the follower has not stored each reaction once");
    store.close()?;
    Ok(sample)
}

/// Stores the reactions to some rows in one transaction with the new position.
fn react_in_sqlite(path: &Path, at_once: u32) -> Result<Sample> {
    const INSERT: &str = "INSERT INTO events VALUES (NULL, ?, ?, 'shop:1', ?)";
    const PENDING: &str =
        "SELECT seq, data FROM events WHERE type = 'invoice' AND seq > ? ORDER BY seq LIMIT ?";

    let mut database = sqlite(path)?;
    database.execute_batch(
        "CREATE TABLE events (seq INTEGER PRIMARY KEY, type, source, tag, data);
         CREATE INDEX by_type ON events (type);
         CREATE TABLE positions (name PRIMARY KEY, seq)",
    )?;
    for _ in 0..REACTIONS {
        database.execute(INSERT, ("invoice", "/billing", record()))?;
    }

    let (mut position, mut count) = (0_i64, 0);
    let start = Instant::now();
    while count < REACTIONS {
        let transaction = database.transaction()?;
        let rows: Vec<(i64, Vec<u8>)> = transaction
            .prepare_cached(PENDING)?
            .query_map((position, at_once), |row| Ok((row.get(0)?, row.get(1)?)))?
            .collect::<rusqlite::Result<_>>()?;
        position = rows.last().context("the backlog has ended early")?.0;
        for (_, data) in &rows {
            black_box(data);
            count += transaction.prepare_cached(INSERT)?.execute(("sent", "/mailer", ""))?;
        }
        transaction.prepare_cached("REPLACE INTO positions VALUES ('mailer', ?)")?.execute([position])?;
        transaction.commit()?;
    }
    Ok(Sample::new(REACTIONS as f64, start.elapsed(), Vec::new()))
}
