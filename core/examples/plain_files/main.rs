//! Drives the core with plain `std::fs`, on Unix. Appends the words after the directory, and prints all records:
//!
//! ```sh
//! cargo run -p strandline-core --example plain_files -- ./notes hello world
//! ```

mod driver;

use std::fs;
use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use strandline_core::{Config, Timestamp};

fn main() {
    if let Err(error) = run() {
        eprintln!("plain_files: {error}");
        std::process::exit(1);
    }
}

fn run() -> driver::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let directory = PathBuf::from(arguments.next().ok_or("usage: plain_files DIRECTORY [WORD...]")?);
    if !directory.exists() {
        fs::create_dir(&directory)?;
    }
    fs::File::open(directory.join(".."))?.sync_all()?;

    // The core expects to be the only writer.
    let lock = fs::File::create(directory.join(".lock"))?;
    lock.try_lock().map_err(|error| format!("cannot lock the directory: {error}"))?;

    // It has no clock and no random numbers either, so it gets both from its driver.
    let now = Timestamp::from_millis(UNIX_EPOCH.elapsed()?.as_millis().try_into()?);
    let seed = RandomState::new().hash_one(0);
    let config = Config { preallocate_bytes: 0, ..Config::new(seed, now) };

    let (mut driver, mut journal) = driver::Driver::open(directory, config)?;
    for word in arguments {
        println!("record {} is durable", driver.append(&mut journal, now, word.as_bytes())?);
    }
    for (seq, payload) in driver.read(&journal)? {
        println!("{seq} {}", String::from_utf8_lossy(&payload));
    }
    driver.close(journal)
}
