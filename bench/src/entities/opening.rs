//! The memory of an index that is not in files, right after its store was opened. This reads `/proc`.

use std::process::Command;

use anyhow::{Result, ensure};
use strandline::{Config, Directory, EventStore, OwnedDraft, Query, Verify};

use super::GROUPS;
use crate::growth::status;
use crate::stores::record;

/// The flag with which the benchmark starts itself, to measure the memory of one process.
pub const OPENER_FLAG: &str = "--opener";

const EVENTS: usize = 10_000_000;
const BATCH_EVENTS: usize = 10_000;

type Tagger = fn(OwnedDraft) -> OwnedDraft;

/// Fills a store for each kind of tag, and opens it in a new process.
pub fn print() -> Result<()> {
    let kinds: [(&str, Tagger); 3] = [
        ("none", |event| event),
        ("one of 1,000", |event| event.tag(&format!("group:{}", fastrand::u32(..GROUPS)))),
        ("20 bytes, unique", |event| event.tag(&format!("req:{:016x}", fastrand::u64(..)))),
    ];
    println!("| The tag of each event | Memory after opening |\n|---|--:|");
    for (name, add_tag) in kinds {
        let root = tempfile::tempdir_in(".")?;
        let store = EventStore::open(root.path())?;
        let event = |_| add_tag(OwnedDraft::new("posted", "/bank", record()));
        for _ in 0..EVENTS / BATCH_EVENTS {
            let batch = Vec::from_iter((0..BATCH_EVENTS).map(event));
            store.append(&batch)?;
        }
        store.close()?;
        drop(store);

        let mut opener = Command::new(std::env::current_exe()?);
        opener.arg(OPENER_FLAG).arg(root.path()).arg(name);
        ensure!(opener.status()?.success(), "the opener fails");
    }
    Ok(())
}

/// Opens a store with its whole index in memory, and prints a row.
pub fn open(path: &str, name: &str) -> Result<()> {
    let config = Config { verify: Verify::Tail, index_events: true, ..Config::default() };
    let store = EventStore::open_with(&Directory::open(path)?, config)?;
    // A search needs the complete index.
    store.select(Query::tagged("absent")).load()?;
    let memory = status(std::process::id(), "VmRSS:")? / 1024;
    println!("| {name} | {memory} MiB |");
    Ok(store.close()?)
}
