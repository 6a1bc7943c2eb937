//! Idle journals share one thread, and idle buses a second.
//!
//! This file has one test, because it counts the threads of the process.

// Only Linux lists the threads of a process in files.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::time::Instant;

use strandline::bus::{BusSettings, EventBus};
use strandline::{Config, Directory, EventDraft, RecordJournal, Seq};
use strandline_testkit::wait_until;

/// Few enough for a limit of 1,024 open files. `STRANDLINE_IDLE_JOURNALS` sets another number.
const JOURNALS: usize = 100;

/// Returns the number of threads. A listing of them could skip some while others end.
fn threads() -> usize {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    status.lines().find_map(|line| line.strip_prefix("Threads:")).unwrap().trim().parse().unwrap()
}

fn settle_at(count: usize, after: &str) {
    let (start, before) = (Instant::now(), threads());
    wait_until(&format!("{count} threads are left after {after}"), || threads() == count);
    println!("after {after}: from {before} to {count} threads in {:?}", start.elapsed());
}

#[test]
fn idle_journals_and_buses_share_their_threads() {
    let count = std::env::var("STRANDLINE_IDLE_JOURNALS").map_or(JOURNALS, |count| count.parse().unwrap());
    check_journals(count);
    check_buses(count / 2);
}

fn config() -> Config {
    Config { preallocate_bytes: 4_096, ..Config::default() }
}

fn check_buses(count: usize) {
    let (root, before) = (tempfile::tempdir().unwrap(), threads());
    let open = |n: usize| {
        let directory = Directory::open(root.path().join(n.to_string())).unwrap();
        let mut settings = BusSettings { events: config(), ..BusSettings::default() };
        // The bus notes the age of new events after a fraction of this time, and retires only then.
        settings.bus.retention.age_ms_max = Some(60_000);
        EventBus::open_with(&directory, settings).unwrap().0
    };
    let buses: Vec<_> = (0..count).map(open).collect();
    settle_at(before + 2, "opening buses");
    for bus in &buses {
        bus.publish(EventDraft::new("type", "source", b"payload")).unwrap();
    }
    settle_at(before + 2, "publish");
    drop(buses);
    settle_at(before, "closing buses");
}

fn check_journals(count: usize) {
    let (root, before) = (tempfile::tempdir().unwrap(), threads());
    let open = |n: usize| {
        let directory = Directory::open(root.path().join(n.to_string())).unwrap();
        RecordJournal::open_with(&directory, "a", config()).unwrap().0
    };
    let journals: Vec<_> = (0..count).map(open).collect();
    settle_at(before + 1, "opening");
    for journal in &journals {
        journal.append(b"waits").unwrap();
    }
    settle_at(before + 1, "append");
    for journal in &journals {
        drop(journal.append_nowait(b"does not wait").unwrap());
    }
    // Before this, the number of threads can be low because they have not started yet.
    wait_until("all are durable", || journals.iter().all(|journal| journal.durable_end() == Seq::new(2)));
    settle_at(before + 1, "append_nowait");
    drop(journals);
    settle_at(before, "closing");
}
