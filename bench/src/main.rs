//! Measures Strandline beside other stores. `bench/README.md` has the method.
//!
//! Run it in `bench/` with `cargo run --release -- [--chart FILE] [WORD]`. It runs the rows
//! whose names contain the word, or one of several with `|` between them, in the current directory.
//! It needs a C compiler, `openssl`, `redis-server`,
//! Debian's `postgresql` and `nats-server`.
//! `--growth`, `--starts MILLIONS`, `--writes MILLIONS`, `--sharing`, `--small-tasks [GB]`, `--erasure`,
//! `--index-memory` and `--opening-memory` measure instead how costs grow with use.

mod accounts;
mod appends;
mod backlog;
mod busy;
mod entities;
mod feeds;
mod floor;
mod growth;
mod network;
mod report;
mod rounds;
mod served;
mod stores;
mod subscribers;

use anyhow::{Result, bail, ensure};

use appends::child;
use entities::{opening, small_tasks};
use served::ages;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let (chart, word) = match &arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        &[appends::CRASH_FLAG, store, path] => return appends::load_and_exit(store, path.as_ref()),
        &[child::FLAG, store, count, path] => return child::print(store, count.parse()?, path.as_ref()),
        &[floor::FLAG, path, address] => return floor::serve(path, address),
        &["--growth"] => return growth::print(),
        &["--starts", millions] => return ages::print_starts(millions.parse()?),
        &["--writes", millions] => return ages::print_writes(millions.parse()?),
        &["--sharing"] => return ages::print_sharing(),
        &["--small-tasks"] => return small_tasks::print(&[1, 10]),
        &["--small-tasks", gigabytes] => return small_tasks::print(&[gigabytes.parse()?]),
        &["--erasure"] => return entities::erasure::print(),
        &["--index-memory"] => return small_tasks::print_memory(),
        &[small_tasks::DECIDER_FLAG, path, cache] => return small_tasks::decide(path, cache),
        &["--opening-memory"] => return opening::print(),
        &[opening::OPENER_FLAG, path, name] => return opening::open(path, name),
        &["--chart", file] => (Some(file), ""),
        &["--chart", file, word] => (Some(file), word),
        &[word] if !word.starts_with('-') => (None, word),
        [] => (None, ""),
        _ => bail!(
            "the arguments are [--chart FILE] [WORD], --growth, --starts MILLIONS, --writes MILLIONS, --sharing, \
             --small-tasks [GB], --erasure, --index-memory or --opening-memory"
        ),
    };
    let mut rows = [
        appends::rows(),
        child::rows(),
        accounts::rows(),
        busy::rows(),
        feeds::rows(),
        backlog::rows(),
        entities::rows(),
        network::rows(),
        subscribers::rows(),
        served::rows(),
        ages::rows(),
        growth::rows(),
    ]
    .into_iter()
    .flatten()
    .collect::<Vec<_>>();
    rows.retain(|row| word.split('|').any(|part| row.name.contains(part)));
    ensure!(!rows.is_empty(), "no row has {word:?} in its name");
    println!("{}", report::HEAD);
    let mut results = Vec::new();
    // A finished row is dropped, and so is a store that no later row needs.
    for row in rows {
        let samples = row.run(|samples| report::Summary::new(&row, samples).is_consistent())?;
        let result = report::Summary::new(&row, &samples);
        println!("{result}");
        // The entities and decisions have too many rows for the chart, and the others have no other store.
        let words = ["events by", "backlog", "baseline", "large bus", "subscribers"];
        let is_left_out = words.iter().any(|word| row.name.contains(word)) || row.unit == "decisions/s";
        results.extend((!is_left_out).then_some(result));
    }
    chart.map_or(Ok(()), |file| Ok(std::fs::write(file, report::chart(&results))?))
}
