//! Durable writers in a child process, which can have a slow disk, or be another build of this benchmark.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::OnceLock;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use super::{store_named, writers};
use crate::rounds::{Row, Sample};
use crate::stores::STORES;

/// The first argument of the child process.
pub const FLAG: &str = "--writers";
/// The most appends per second of a writer that waits for a slow sync each time.
const SLOW_RATE_MAX: f64 = 1_000.0;

pub fn rows() -> Vec<Row> {
    let slow = |count: u64| {
        let row = Row::new(format!("{count} writers on a slow disk"), "appends/s");
        STORES.iter().fold(row, |row, &(name, _)| row.with(name, move |path| on_slow_disk(name, count, path)))
    };
    let baseline = env::var_os("BASELINE").map(|program| {
        let (name, _) = STORES[0];
        Row::new("16 durable writers, compared with the baseline", "appends/s")
            .with(name, move |path| measure(Command::new(env::current_exe()?), name, 16, path))
            .with("baseline", move |path| measure(Command::new(&program), name, 16, path))
    });
    [16, 64].map(slow).into_iter().chain(baseline).collect()
}

/// Runs one round as the child process, and prints its rate and its p99 in nanoseconds.
pub fn print(store: &str, count: u64, path: &Path) -> Result<()> {
    let Sample { rate, p99 } = writers(count, store_named(store)?, path)?;
    println!("{rate} {}", p99.context("no append has finished")?.as_nanos());
    Ok(())
}

fn measure(mut child: Command, store: &str, count: u64, path: &Path) -> Result<Sample> {
    let output = child.args([FLAG, store, &count.to_string()]).arg(path).stderr(Stdio::inherit()).output()?;
    ensure!(output.status.success(), "{child:?} has failed");
    let line = String::from_utf8(output.stdout)?;
    let (rate, p99) = line.trim().split_once(' ').context("the child has printed no result")?;
    Ok(Sample { rate: rate.parse()?, p99: Some(Duration::from_nanos(p99.parse()?)) })
}

fn on_slow_disk(store: &str, count: u64, path: &Path) -> Result<Sample> {
    let mut child = Command::new(env::current_exe()?);
    child.env("LD_PRELOAD", slow_sync()?);
    let sample = measure(child, store, count, path)?;
    ensure!(sample.rate <= count as f64 * SLOW_RATE_MAX, "the preloaded library does not delay these syncs");
    Ok(sample)
}

/// Returns the library that delays syncs, which the first call compiles.
fn slow_sync() -> Result<&'static Path> {
    static LIBRARY: OnceLock<PathBuf> = OnceLock::new();
    if let Some(library) = LIBRARY.get() {
        return Ok(library);
    }
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/src/appends/slow_sync.c");
    let library = env::current_exe()?.with_file_name("slow_sync.so");
    let status = Command::new("cc").args(["-shared", "-fPIC", "-O2", source, "-o"]).arg(&library).status();
    ensure!(status.context("install a C compiler")?.success(), "{source} cannot be compiled");
    Ok(LIBRARY.get_or_init(|| library))
}
