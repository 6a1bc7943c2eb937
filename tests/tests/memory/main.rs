//! Checks how much memory Strandline allocates. Appending, scanning and reading allocate nothing per record,
//! and a bus does not grow over time.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use dhat::{HeapStats, Profiler};
use strandline::bus::{BusSettings, EVENT_JOURNAL, EventBus, Received, Retention, SubscribeRequest};
use strandline::core::JournalName;
use strandline::disk::{DiskFile, DiskLayer, StdDisk};
use strandline::session::{EVENTS, FIRST_EVENT, INPUT, Setup, replay_check};
use strandline::{
    Config, Directory, Disk, Engine, EventDraft, EventJournal, Events, ReadStep, ReadUpTo, RecordFraming,
    RecordJournal, Seq, inspect,
};
use strandline_testkit::wait_until;
use tempfile::TempDir;

#[global_allocator]
static ALLOCATOR: dhat::Alloc = dhat::Alloc;

/// The counts include all threads of the process, so only one test may run at a time.
static COUNTING: Mutex<()> = Mutex::new(());

/// Counts allocations until it is dropped.
struct Counting {
    _profiler: Profiler,
    _alone: MutexGuard<'static, ()>,
}

impl Counting {
    fn start() -> Self {
        let alone = COUNTING.lock().unwrap_or_else(PoisonError::into_inner);
        Self { _profiler: Profiler::builder().testing().trim_backtraces(Some(1)).build(), _alone: alone }
    }

    /// Returns the number of allocations during `action`, and the result of `action`.
    fn allocations<T>(&self, action: impl FnOnce() -> T) -> (u64, T) {
        let before = HeapStats::get().total_blocks;
        let result = action();
        (HeapStats::get().total_blocks - before, result)
    }
}

const RECORDS: u64 = 20_000;
/// The maximum number of allocations for [`RECORDS`] records. The limit allows some allocations for each
/// commit and each read, but not one for each record.
const FEW: u64 = RECORDS / 50;

/// Returns settings that give the housekeeping thread nothing to do.
fn quiet() -> Config {
    Config { idle_mark_ms: u64::MAX, ..Config::default() }
}

fn recorded(root: &TempDir) {
    let directory = Directory::open(root.path()).unwrap();
    let (journal, _) = RecordJournal::open_with(&directory, "records", quiet()).unwrap();
    journal.append_all((0..RECORDS).map(|_| &[7; 200][..])).unwrap();
    journal.close().unwrap();
}

/// A disk whose syncs wait for a lock.
struct Gated(StdDisk, Arc<Mutex<()>>);

impl DiskLayer for Gated {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn sync(&self, file: &DiskFile) -> std::io::Result<()> {
        drop(self.1.lock());
        self.0.sync(file)
    }
}

#[test]
fn appending_allocates_per_commit_and_not_per_record() {
    let counting = Counting::start();
    let (root, gate) = (TempDir::new().unwrap(), Arc::new(Mutex::new(())));
    let directory = Directory::open_through(root.path(), |disk| Gated(disk, Arc::clone(&gate))).unwrap();
    let (journal, _) = RecordJournal::open_with(&directory, "records", quiet()).unwrap();
    let (allocations, ()) = counting.allocations(|| {
        // Otherwise, a slow thread or a fast disk would make many small commits.
        let held_syncs = gate.lock().unwrap();
        for _ in 0..RECORDS {
            drop(journal.append_nowait(&[7; 200]).unwrap());
        }
        drop(held_syncs);
        journal.flush().unwrap();
    });
    assert!(allocations < FEW, "{allocations} allocations for {RECORDS} records");
    let (allocations, end) =
        counting.allocations(|| journal.append_all((0..RECORDS).map(|_| &[7; 200][..])).unwrap());
    assert!(allocations < FEW, "{allocations} allocations for {RECORDS} records: {end:?}");
    assert_eq!(journal.durable_end(), Seq::new(2 * RECORDS));
}

#[test]
fn opening_and_reading_allocate_per_read_and_not_per_record() {
    let counting = Counting::start();
    let root = TempDir::new().unwrap();
    recorded(&root);
    let directory = Directory::open(root.path()).unwrap();
    let (allocations, (journal, report)) =
        counting.allocations(|| RecordJournal::open_with(&directory, "records", quiet()).unwrap());
    assert_eq!(report.end, Seq::new(RECORDS));
    assert!(allocations < FEW, "opening: {allocations} allocations for {RECORDS} records");
    let (allocations, read) = counting.allocations(|| {
        let mut reader = journal.reader(Seq::ZERO, ReadUpTo::Durable);
        let mut read = 0;
        while read < RECORDS {
            let ReadStep::Records(batch) = reader.next_batch(None).unwrap() else {
                panic!("only {read} records were read")
            };
            read += batch.records().filter(|record| record.payload == [7; 200]).count() as u64;
        }
        read
    });
    assert_eq!(read, RECORDS);
    assert!(allocations < FEW, "reading: {allocations} allocations for {RECORDS} records");
}

#[test]
fn verifying_allocates_per_read_and_not_per_record() {
    let counting = Counting::start();
    let root = TempDir::new().unwrap();
    recorded(&root);
    let name = JournalName::parse("records").unwrap();
    let (allocations, inspection) =
        counting.allocations(|| inspect::<RecordFraming>(root.path(), &name, Default::default()).unwrap());
    assert!(inspection.is_sound());
    assert!(allocations < FEW, "{allocations} allocations for {RECORDS} records");
}

/// Opens a bus of 2 MiB with durable subscribers. Half of them are disconnected. The others are connected but
/// never receive.
fn bus(directory: &Directory, subscribers: usize) -> (EventBus, Vec<strandline::bus::Subscriber>) {
    let bytes_max = 2 << 20;
    let retention = Retention { bytes_max, compact_above: bytes_max / 2, ..Retention::default() };
    let (bus, _) = EventBus::open_with(directory, BusSettings::with_retention(retention)).unwrap();
    let mut stalled = Vec::new();
    for n in 0..subscribers {
        let subscription = bus.subscribe(SubscribeRequest::durable(&format!("subscriber {n}"))).unwrap();
        if n % 2 == 0 {
            stalled.push(subscription);
        } else {
            subscription.disconnect();
        }
    }
    (bus, stalled)
}

fn publish(bus: &EventBus, events: u64) {
    let draft = EventDraft::new("t", "s", &[7; 166]);
    for _ in 0..events / 100 {
        bus.publish_all(std::iter::repeat_n(draft, 100)).unwrap();
    }
}

/// Publishes 30,000 events, and returns the lowest of ten samples of the memory in use. The buffers of background
/// threads raise only some samples, whereas a leak raises all of them.
fn publish_and_measure(bus: &EventBus) -> usize {
    let mut lowest = usize::MAX;
    for _ in 0..10 {
        publish(bus, 3_000);
        // A segment takes memory until it is removed in the background.
        bus.compact().unwrap();
        wait_until("the dropped segments are removed", || {
            let view = bus.events().view();
            view.segments().next().is_some_and(|oldest| oldest.end() > view.first())
        });
        lowest = lowest.min(HeapStats::get().curr_bytes);
    }
    lowest
}

#[test]
fn missed_events_do_not_increase_the_memory_of_a_bus() {
    let _counting = Counting::start();
    let root = TempDir::new().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let (bus, mut stalled) = bus(&directory, 40);
    // Fill the bus and its memory of recent commits.
    publish(&bus, 6_000);
    let before = publish_and_measure(&bus);
    let after = publish_and_measure(&bus);
    assert!(after < before + before / 50, "{before} bytes at first, and {after} after 30,000 more events");
    let Received::Gap(gap) = stalled[0].recv(None).unwrap() else { panic!("a gap was expected") };
    assert_eq!((gap.to, gap.count), (Seq::new(66_000), Some(66_000)));
    drop(stalled);
    bus.close().unwrap();
}

/// The memory that the index may take for an event, in bytes, without the text of its source.
const INDEX_BYTES_MAX: usize = 64;

#[test]
fn an_event_with_a_unique_source_takes_little_more_memory_than_the_source() {
    const EVENTS: usize = 50_000;
    let _counting = Counting::start();
    let root = TempDir::new().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let sources: Vec<_> = (0..EVENTS).map(|n| format!("/users/{n:07}")).collect();
    let draft = |source| EventDraft::new("t", source, b"{}");
    let (bus, _) = EventBus::open_with(&directory, BusSettings::default()).unwrap();
    // Small commits fill each segment. With large ones, the sizes of the indexes would depend on timing.
    for some in sources.chunks(100) {
        bus.publish_all(some.iter().map(|source| draft(source))).unwrap();
    }
    bus.close().unwrap();
    drop(bus);
    let open = |index_events| {
        let config =
            Config { index_events, verify: strandline::Verify::All, preallocate_bytes: 0, ..quiet() };
        let before = HeapStats::get().curr_bytes;
        let journal = EventJournal::open_with(&directory, EVENT_JOURNAL, config).unwrap().0;
        let taken = HeapStats::get().curr_bytes - before;
        journal.close().unwrap();
        taken
    };
    let (plain, indexed) = (open(false), open(true));
    let texts: usize = sources.iter().map(String::len).sum();
    let each = (indexed - plain - texts) / EVENTS;
    assert!(each <= INDEX_BYTES_MAX, "{each} bytes for each event, without its source");
}

/// An engine that answers each command with a copy of it.
struct Echo;

impl Engine for Echo {
    const ID: &'static str = "echo/1";
    type Error = std::convert::Infallible;

    fn start(_: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self)
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        events.push(command);
    }
}

/// Records a session of this many commands, each with an event.
fn session(events: u64) -> TempDir {
    let root = TempDir::new().unwrap();
    let directory = Directory::open(root.path()).unwrap();
    let setup = Setup { engine: Echo::ID, setup: b"" }.encode();
    let commands = || (0..events).map(|_| &[7; 100][..]);
    let record = |name, first, records: &mut dyn Iterator<Item = &[u8]>| {
        let config = Config { first_seq: Some(first), ..quiet() };
        let (journal, _) = RecordJournal::open_with(&directory, name, config).unwrap();
        journal.append_all(records).unwrap();
        journal.close().unwrap();
    };
    record(INPUT, Seq::ZERO, &mut std::iter::once(&setup[..]).chain(commands()));
    record(EVENTS, FIRST_EVENT, &mut commands());
    root
}

#[test]
fn a_replay_check_of_a_longer_session_takes_no_more_memory() {
    let [(short, _), (long, allocations)] = [RECORDS, 10 * RECORDS].map(|events| {
        let root = {
            let _alone = Counting::start();
            session(events)
        };
        let counting = Counting::start();
        let (allocations, checked) =
            counting.allocations(|| replay_check::<Echo>(root.path(), |_, _| {}).unwrap());
        assert_eq!(checked.events, events);
        (HeapStats::get().max_bytes, allocations)
    });
    // A longer session may only need more memory for the sparse index of a scan: 16 bytes for each 64 KiB.
    assert!(long < short + short / 50, "{short} bytes for {RECORDS} events, {long} for ten times as many");
    assert!(allocations < 10 * FEW, "{allocations} allocations for {} events", 10 * RECORDS);
}

#[test]
fn loaded_events_keep_no_events_of_other_entities() {
    let _counting = Counting::start();
    // The events come from the files, or from the commits in memory.
    for tail_bytes_max in [0, 8 << 20] {
        let before = HeapStats::get().curr_bytes;
        let config = Config { tail_bytes_max, ..quiet() };
        let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "a", config).unwrap();
        let draft = |n| EventDraft::new("t", if n % 6 == 0 { "own" } else { "other" }, &[7; 1_000]);
        journal.append_all((0..3_000).map(draft)).unwrap();
        let events: Vec<_> = journal.select(strandline::Filter::all().source("own")).flatten().collect();
        drop(journal);
        let held = HeapStats::get().curr_bytes - before;
        assert!(events.len() == 500 && held < 750_000, "{} events keep {held} bytes", events.len());
    }
}
