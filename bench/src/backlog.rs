//! The speed of a named follower on old events, compared with a plain feed.

use std::hint::black_box;
use std::path::Path;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use strandline::{EventStore, Filter, OwnedDraft, OwnedEvent, Query};

use crate::rounds::{Row, Sample};
use crate::served::Setup;
use crate::served::servers::Servers;
use crate::stores::record;

const EVENTS: usize = 500_000;
const BATCH_EVENTS: usize = 500;

type Reader = fn(&EventStore) -> Result<()>;

pub fn rows() -> Vec<Row> {
    let in_directory = |reader: Reader| move |path: &Path| measure(&EventStore::open(path)?, reader);
    let on_server = |reader: Reader| {
        move |_: &Path| {
            let servers = Servers::start(Setup::Server)?;
            measure(&servers.connect()?, reader)
        }
    };
    vec![
        Row::new("backlog of a named follower, directory", "events/s")
            .with("Strandline", in_directory(named))
            .with("plain follow", in_directory(plain)),
        Row::new("backlog of a named follower, server", "events/s")
            .with("Strandline", on_server(named))
            .with("plain follow", on_server(plain)),
    ]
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
