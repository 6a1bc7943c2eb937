//! The workloads of a plain journal.

pub mod child;

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use crate::rounds::{Row, Sample, in_threads};
use crate::stores::{Mode, Open, RECORD_BYTES, STORES, Store, minimal};

/// The first argument of the process that leaves a store without closing it.
pub const CRASH_FLAG: &str = "--load-and-exit";
const BATCH: u64 = 1_000;
/// These batches almost fill a segment.
const SYNCED_BATCHES: u64 = 240;
const BULK_BATCHES: u64 = 1_000;
const BULK_MB: f64 = (BULK_BATCHES * BATCH) as f64 * RECORD_BYTES as f64 / 1e6;

type Work = fn(&'static str, Open, &Path) -> Result<Sample>;

pub fn rows() -> Vec<Row> {
    let beside = |stores: &[(&'static str, Open)], name, unit, work: Work| {
        let add = |row: Row, &(name, open)| row.with(name, move |path| work(name, open, path));
        stores.iter().fold(Row::new(name, unit), add)
    };
    let bound = [STORES[0], ("minimal log", minimal)];
    vec![
        beside(&STORES, "1 durable writer", "appends/s", |_, open, path| writers(1, open, path)),
        beside(&STORES, "16 durable writers", "appends/s", |_, open, path| writers(16, open, path)),
        beside(&STORES, "1,000 records a sync", "records/s", |_, open, path| batches(open, path, false)),
        beside(&bound, "1,000 records a sync, with opening", "records/s", |_, open, path| {
            batches(open, path, true)
        }),
        beside(&STORES, "bulk load", "MB/s", |_, open, path| {
            let (store, start) = (open(path, Mode::Bulk)?, Instant::now());
            load(&*store).map(|()| Sample::new(BULK_MB, start.elapsed(), Vec::new()))
        }),
        // The two databases do not read their old records when they open.
        beside(&STORES[..4], "open after a crash", "MB/s", open_after_crash),
    ]
}

fn writers(count: u64, open: Open, path: &Path) -> Result<Sample> {
    let store = &*open(path, Mode::Durable)?;
    in_threads(count, |writer| {
        let mut last = 0;
        Ok(move || {
            last += 1;
            store.append(writer, last..last + 1)
        })
    })
}

fn append_batch(store: &dyn Store, number: u64) -> Result<()> {
    store.append(0, number * BATCH + 1..(number + 1) * BATCH + 1)
}

fn batches(open: Open, path: &Path, counts_opening: bool) -> Result<Sample> {
    let before_opening = Instant::now();
    let store = open(path, Mode::Durable)?;
    let start = if counts_opening { before_opening } else { Instant::now() };
    let timed = |number| {
        let before = Instant::now();
        append_batch(&*store, number).map(|()| before.elapsed())
    };
    let times = (0..SYNCED_BATCHES).map(timed).collect::<Result<_>>()?;
    Ok(Sample::new((SYNCED_BATCHES * BATCH) as f64, start.elapsed(), times))
}

fn load(store: &dyn Store) -> Result<()> {
    (0..BULK_BATCHES).try_for_each(|number| append_batch(store, number))?;
    store.finish()
}

fn store_named(name: &str) -> Result<Open> {
    let (_, open) = STORES.iter().find(|(known, _)| *known == name).context("no such store")?;
    Ok(*open)
}

pub fn load_and_exit(name: &str, path: &Path) -> Result<()> {
    let store = store_named(name)?(path, Mode::Durable)?;
    (0..BULK_BATCHES).try_for_each(|number| append_batch(&*store, number))?;
    std::process::exit(0)
}

fn open_after_crash(name: &str, open: Open, path: &Path) -> Result<Sample> {
    let status = Command::new(std::env::current_exe()?).args([CRASH_FLAG, name]).arg(path).status()?;
    ensure!(status.success(), "the load has failed");
    let start = Instant::now();
    let store = open(path, Mode::Durable)?;
    let (elapsed, found) = (start.elapsed(), store.found()?);
    ensure!(found == BULK_BATCHES * BATCH, "only {found} records are left");
    Ok(Sample::new(BULK_MB, elapsed, Vec::new()))
}
