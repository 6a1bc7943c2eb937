//! The cost of small tasks in large stores, and the memory of the index. This reads `/proc`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use strandline::{Config, Directory, EventStore, OwnedDraft, Query, States, Verify};

use super::stores::{Kind, Setup, entity_name};
use super::{EVENTS_EACH, Fact, any, expect, facts, fill_cache};
use crate::growth::status;
use crate::network::strandline;
use crate::stores::record;

/// The flag with which the benchmark starts itself, to measure the memory of one process.
pub const DECIDER_FLAG: &str = "--decider";

/// The events of 1 GB.
pub(super) const EVENTS: usize = 3_000_000;
const ROUNDS: usize = 5;
/// The entities of the store with request tags.
const ENTITIES: u32 = 1_000_000;

/// Measures a store of each size, in GB.
pub fn print(sizes: &[usize]) -> Result<()> {
    println!("| Size | Task | Time | Read |\n|---|---|--:|--:|");
    for &gigabytes in sizes {
        let facts = facts(gigabytes * EVENTS);
        for (name, kind) in [("Strandline", Kind::Quick), ("SQLite", Kind::Sqlite), ("Tephra", Kind::Tephra)]
        {
            let root = tempfile::tempdir_in(".")?;
            let setup = Setup { kind, by_tag: true };
            setup.open(root.path())?.fill_all(&facts)?;
            let cost = median(|| measure(|| small_task(setup, root.path(), any(&facts))))?;
            println!("| {gigabytes} GB | {name}: open, append, load and close | {cost} |");
            if kind == Kind::Quick {
                print_commands(gigabytes, setup, root.path())?;
            }
        }
    }
    Ok(())
}

fn small_task(setup: Setup, path: &Path, fact: Fact) -> Result<()> {
    let (entity, _) = fact;
    let store = setup.open(path)?;
    store.fill(&[fact])?;
    expect(store.load(entity, None)?, EVENTS_EACH + 1..)
}

fn print_commands(gigabytes: usize, setup: Setup, path: &Path) -> Result<()> {
    let program = strandline()?;
    let run = |command: &str, flags: &[&str]| {
        let output = Command::new(program).arg(command).arg(path).args(flags).output()?;
        ensure!(output.status.success() && !output.stdout.is_empty(), "{output:?}");
        Ok(())
    };
    let cost = median(|| measure(|| run("stat", &[])))?;
    println!("| {gigabytes} GB | `stat` | {cost} |");
    let cost = median(|| measure(|| run("cat", &["--tag", "account:7"])))?;
    println!("| {gigabytes} GB | `cat --tag` | {cost} |");

    let input = tempfile::NamedTempFile::new_in(".")?;
    fs::write(input.path(), "{\"n\":0}\n")?;
    let cost = median(|| measure(|| run("record", &[&input.path().to_string_lossy()])))?;
    println!("| {gigabytes} GB | `record` of one line | {cost} |");

    let copy = tempfile::tempdir_in(".")?;
    let backup = || run("backup", &["--verify=quick", "--to", &copy.path().to_string_lossy()]);
    backup()?;
    let cost = median(|| measure(backup))?;
    println!("| {gigabytes} GB | `backup --verify quick` without a change | {cost} |");
    let cost = median(|| {
        small_task(setup, path, (7, 0))?;
        measure(backup)
    })?;
    let newest = newest_segment_bytes(path)? / 1_000_000;
    println!(
        "| {gigabytes} GB | `backup --verify quick` of one new event in a segment of {newest} MB | {cost} |"
    );
    Ok(())
}

fn newest_segment_bytes(path: &Path) -> Result<u64> {
    let files = fs::read_dir(path)?.flatten().map(|entry| entry.path());
    let newest = files.filter(|file| file.extension().is_some_and(|it| it == "seg")).max();
    Ok(newest.context("no segment")?.metadata()?.len())
}

struct Cost {
    time: Duration,
    bytes_read: u64,
}

fn measure(task: impl FnOnce() -> Result<()>) -> Result<Cost> {
    let before = bytes_read()?;
    let start = Instant::now();
    task()?;
    Ok(Cost { time: start.elapsed(), bytes_read: bytes_read()? - before })
}

/// Returns the cells of the round with the median time.
fn median(round: impl Fn() -> Result<Cost>) -> Result<String> {
    let mut costs = (0..ROUNDS).map(|_| round()).collect::<Result<Vec<_>>>()?;
    costs.sort_by_key(|cost| cost.time);
    let Cost { time, bytes_read } = costs[ROUNDS / 2];
    Ok(format!("{:.1} ms | {:.2} MB", time.as_secs_f64() * 1e3, bytes_read as f64 / 1e6))
}

/// The bytes that this process and its finished children have read.
fn bytes_read() -> Result<u64> {
    let counters = fs::read_to_string("/proc/self/io")?;
    let value = counters.lines().find_map(|line| line.strip_prefix("rchar: "));
    Ok(value.context("no rchar")?.parse()?)
}

/// Runs a process for each size of the cache on ten million events with unique request tags.
pub fn print_memory() -> Result<()> {
    let root = tempfile::tempdir_in(".")?;
    let store = EventStore::open(root.path())?;
    for facts in facts(ENTITIES as usize * EVENTS_EACH).chunks(10_000) {
        let events: Vec<_> =
            facts.iter().map(|(entity, _)| posting(&entity_name(*entity), &new_request())).collect();
        store.append(&events)?;
    }
    drop(store);
    println!(
        "| Cache in MiB | Loads/s | Decisions/s, 1 thread | 16 threads | Peak memory |\n|---|--:|--:|--:|--:|"
    );
    for cache in ["default", "1024", "tail"] {
        fill_cache(root.path())?;
        let mut decider = Command::new(std::env::current_exe()?);
        decider.arg(DECIDER_FLAG).arg(root.path()).arg(cache);
        ensure!(decider.status()?.success(), "the decider fails");
    }
    Ok(())
}

fn new_request() -> String {
    format!("request:{:016x}", fastrand::u64(..))
}

fn posting(account: &str, request: &str) -> OwnedDraft {
    OwnedDraft::new("posted", "/bank", record()).tag(account).tag(request)
}

/// Loads and decides, and prints a row. `cache` is a number of MiB, `default`, or `tail` for an index in memory.
pub fn decide(path: &str, cache: &str) -> Result<()> {
    let config = match cache {
        "tail" => Config { verify: Verify::Tail, index_events: true, ..Config::default() },
        _ => Config::default(),
    };
    let store = EventStore::open_with(&Directory::open(path)?, config)?;
    if let Ok(mebibytes) = cache.parse::<usize>() {
        store.journal().context("no journal")?.set_index_cache_bytes(mebibytes << 20);
    }
    let counts = States::new(1_000, 0, |count: &mut usize, _| {
        *count += 1;
        Ok(())
    });
    let any_account = || entity_name(fastrand::u32(..ENTITIES));
    let load = || expect(store.select(Query::tagged(&any_account())).load()?.len(), EVENTS_EACH..);
    let decide = || {
        let account = any_account();
        let request = new_request();
        let states = (counts.of(Query::tagged(&account)), counts.of(Query::tagged(&request)));
        let decided = store.decide_on(states, |(events, attempts)| {
            ensure!(*events >= EVENTS_EACH && *attempts == 0, "a state is wrong");
            Ok(vec![posting(&account, &request)])
        });
        decided.map(drop)
    };
    let _warm_up = rate(1, 20_000, load)?;
    let loads = rate(1, 20_000, load)?;
    let alone = rate(1, 4_000, decide)?;
    // The memory is highest when a segment is sealed, so the default cache runs for more than a whole one.
    let calls = if cache == "default" { 13_000 } else { 2_000 };
    let together = rate(16, calls, decide)?;
    store.close()?;
    let memory = status(std::process::id(), "VmHWM:")? / 1024;
    println!("| {cache} | {loads:.0} | {alone:.0} | {together:.0} | {memory} MiB |");
    Ok(())
}

/// Makes this many calls in each thread, and returns the calls per second.
fn rate(threads: u32, calls: u32, call: impl Fn() -> Result<()> + Sync) -> Result<f64> {
    let start = Instant::now();
    std::thread::scope(|scope| {
        let run = || (0..calls).try_for_each(|_| call());
        let running: Vec<_> = (0..threads).map(|_| scope.spawn(run)).collect();
        running.into_iter().try_for_each(|thread| thread.join().expect("no call panics"))
    })?;
    Ok(f64::from(threads * calls) / start.elapsed().as_secs_f64())
}
