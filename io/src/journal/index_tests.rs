//! A store that searches its index in files.

mod bound;
mod scrubbed;
mod served;
mod summaries;

use std::fs;
use std::io;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use strandline_core::base::Verify;
use strandline_core::storage::{Condition, Filter, OwnedDraft, Query};
use strandline_core::{Config, Seq, Timestamp};
use tempfile::TempDir;

use crate::disk::{Disk, DiskFile, DiskLayer, StdDisk};
use crate::event_store::remote::link::block_on;
use crate::raw::DecideError;
use crate::{Directory, EventJournal, EventStore, OwnedEvent, States, StoreError};

const ACCOUNTS: u64 = 500;
/// These events fill two segments, and more than 1 MiB of a third one.
const EVENTS: u64 = 5_000;
const SEGMENT_BYTES: u64 = 2_000_000;
const BATCH: u64 = 50;

struct Counting {
    below: StdDisk,
    bytes: Arc<AtomicU64>,
}

impl DiskLayer for Counting {
    fn below(&self) -> &dyn Disk {
        &self.below
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.below.read_at(file, offset, buffer)?;
        self.bytes.fetch_add(len as u64, Ordering::Relaxed);
        Ok(len)
    }
}

/// A closed store with the events 1 to [`EVENTS`].
struct Bank {
    root: TempDir,
    bytes_read: Arc<AtomicU64>,
}

impl Bank {
    fn new() -> Self {
        let bank = Self { root: tempfile::tempdir().unwrap(), bytes_read: Arc::default() };
        let store = bank.open();
        fill(&store, 1..EVENTS + 1);
        store.close().unwrap();
        assert_eq!(bank.files("index").len(), 3);
        bank.take_bytes_read();
        bank
    }

    fn open(&self) -> EventStore {
        self.open_verifying(Verify::Quick).unwrap()
    }

    fn open_verifying(&self, verify: Verify) -> Result<EventStore, StoreError> {
        let config =
            Config { verify, segment_bytes: SEGMENT_BYTES, preallocate_bytes: 0, ..Config::default() };
        EventStore::open_with(&self.directory(), config)
    }

    fn directory(&self) -> Directory {
        let bytes = Arc::clone(&self.bytes_read);
        Directory::open_through(self.root.path(), |below| Counting { below, bytes }).unwrap()
    }

    fn take_bytes_read(&self) -> u64 {
        self.bytes_read.swap(0, Ordering::Relaxed)
    }

    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let all = fs::read_dir(self.root.path()).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> =
            all.filter(|path| path.extension().is_some_and(|it| it == extension)).collect();
        files.sort();
        files
    }

    /// Overwrites the blocks that opening does not read with zeros, which look like empty filters.
    fn corrupt_indexes(&self) {
        for path in self.files("index") {
            let mut bytes = fs::read(&path).unwrap();
            bytes[1_024..].fill(0);
            fs::write(path, bytes).unwrap();
        }
    }
}

fn event(seq: u64) -> OwnedDraft {
    let payload = format!("{:1000}", format!("<{seq}>"));
    let event_type = if seq.is_multiple_of(3) { "debited" } else { "credited" };
    let tags = [format!("account:{}", seq % ACCOUNTS), format!("request:{seq}")];
    OwnedDraft::new(event_type, "/bank", payload).tagged(tags)
}

fn fill(store: &EventStore, numbers: Range<u64>) {
    let events: Vec<_> = numbers.map(event).collect();
    for batch in events.chunks(usize::try_from(BATCH).unwrap()) {
        store.append(batch).unwrap();
    }
}

fn load(store: &EventStore, query: Query) -> Vec<u64> {
    store.select(query).load().unwrap().iter().map(|event| event.seq().get()).collect()
}

fn account() -> Query {
    Query::tagged("account:7")
}

fn events_of_account(last: u64) -> Vec<u64> {
    (1..=last).filter(|seq| seq % ACCOUNTS == 7).collect()
}

#[test]
fn opening_appending_and_loading_read_only_kilobytes() {
    let bank = Bank::new();
    for round in 1..4 {
        let store = bank.open();
        store.append_if(Query::tagged("free"), &[event(EVENTS + round)]).unwrap();
        assert_eq!(load(&store, account()), events_of_account(EVENTS));
        store.close().unwrap();
        let bytes = bank.take_bytes_read();
        assert!(bytes < 64_000, "{bytes} bytes in round {round}");
    }
}

#[test]
fn wide_queries_and_both_directions_find_all_events_in_the_files() {
    let bank = Bank::new();
    let store = bank.open();
    fill(&store, EVENTS + 1..EVENTS + 11);
    let debits = Query::of(Filter::all().event_type("debited"));
    for query in
        [Filter::all().into(), debits.clone(), debits.tag("account:7").or(Query::tagged("request:8"))]
    {
        let is_match = |seq: &u64| {
            let owned = event(*seq);
            let draft = owned.as_draft();
            query.selects(draft.domain, draft.source, draft.event_type, draft.tags)
        };
        let expected: Vec<_> = (1..EVENTS + 11).filter(is_match).collect();
        let backwards = store.select(&query).backwards().load().unwrap();
        assert!(backwards.iter().rev().map(|event| event.seq().get()).eq(expected.iter().copied()));
        assert_eq!(load(&store, query), expected);
    }
}

#[test]
fn a_bad_block_changes_no_answer_and_its_file_is_replaced() {
    // The filter of an absent tag can be in an intact block, so each query begins with one that all segments have.
    let taken = || account().tag("request:7");
    let is_conflict = |result| matches!(result, Err(StoreError::Conflict { .. }));
    let counts = States::new(1, 0, |count: &mut u64, _| {
        *count += 1;
        Ok(())
    });
    let checks: [&dyn Fn(&EventStore) -> bool; 7] = [
        &|store| load(store, account()) == events_of_account(EVENTS),
        &|store| block_on(store.select(account()).load_async()).unwrap().len() == 10,
        &|store| is_conflict(store.append_if(taken(), &[event(7)])),
        &|store| is_conflict(block_on(store.append_if_async(taken(), &[event(7)]))),
        &|store| store.read_state(counts.of(account())).unwrap().0 == 10,
        &|store| block_on(store.read_state_async(counts.of(account()))).unwrap().0 == 10,
        &|store| block_on(store.follow(account()).next_batch_async()).unwrap().unwrap().len() == 10,
    ];
    let bank = Bank::new();
    for (number, check) in checks.iter().enumerate() {
        bank.corrupt_indexes();
        assert!(check(&bank.open()), "check {number} with bad files");
        assert!(bank.take_bytes_read() > 2 * SEGMENT_BYTES);
        assert!(check(&bank.open()), "check {number} with new files");
        assert!(bank.take_bytes_read() < 64_000);
    }
}

#[test]
fn index_files_can_be_deleted_while_the_store_is_open() {
    let bank = Bank::new();
    let store = bank.open();
    for path in bank.files("index") {
        fs::remove_file(path).unwrap();
    }
    fill(&store, EVENTS + 1..6_001);
    assert_eq!(load(&store, account()), events_of_account(6_000));
}

#[test]
fn a_segment_that_is_sealed_after_its_index_was_stored_gets_a_whole_one() {
    let bank = Bank::new();
    // The first of these programs writes no index files.
    for (verify, numbers) in [(Verify::All, EVENTS + 1..6_801), (Verify::Quick, 6_801..8_801)] {
        let last = numbers.end - 1;
        fill(&bank.open_verifying(verify).unwrap(), numbers);
        assert_eq!(load(&bank.open(), account()), events_of_account(last));
        bank.take_bytes_read();
        assert_eq!(load(&bank.open(), account()), events_of_account(last));
        assert!(bank.take_bytes_read() < 100_000);
    }
}

#[test]
fn corruption_among_indexed_events_fails_their_read_and_a_verifying_opening() {
    let bank = Bank::new();
    let newest = bank.files("seg").pop().unwrap();
    let mut bytes = fs::read(&newest).unwrap();
    let at = bytes.windows(6).position(|window| window == b"<4507>").unwrap();
    bytes[at] ^= 1;
    fs::write(newest, bytes).unwrap();
    assert!(bank.open_verifying(Verify::Tail).is_err());
    assert!(bank.open_verifying(Verify::All).is_err());
    EventJournal::open(bank.root.path()).unwrap().close().unwrap();
    let store = EventStore::open(bank.root.path()).unwrap();
    assert!(store.select(account()).load().unwrap_err().to_string().contains("4507"));
    assert_eq!(load(&store, Query::tagged("account:8")).len(), 10);
    assert!(matches!(
        store.append_if(Query::tagged("request:4507"), &[event(1)]),
        Err(StoreError::Conflict { .. })
    ));
}

#[test]
fn a_trim_keeps_the_batches_of_a_segment_that_was_not_read() {
    let bank = Bank::new();
    let store = bank.open();
    let journal = store.journal().unwrap();
    journal.trim_to(Seq::new(2_020)).unwrap();
    assert_eq!(journal.view().first(), Seq::new(2_001));
    store.close().unwrap();
    drop(store);
    assert_eq!(bank.files("index").len(), 2);
    assert_eq!(bank.open().journal().unwrap().view().first(), Seq::new(2_001));
}

#[test]
fn a_busy_store_loads_its_index_only_as_far_as_the_cache_allows() {
    let bank = Bank::new();
    let store = bank.open();
    let journal = store.journal().unwrap();
    let bytes_of_warm_search = || {
        for _ in 0..5_000 {
            bank.take_bytes_read();
            assert!(load(&store, account().tag("request:8")).is_empty());
        }
        bank.take_bytes_read()
    };
    assert_eq!(bytes_of_warm_search(), 0);
    journal.set_index_cache_bytes(0);
    assert!(bytes_of_warm_search() >= 3 * 512);
}

/// Loads an account until the caches are warm. Returns the fewest bytes that one load has read.
fn bytes_of_warm_load(bank: &Bank, load: impl Fn() -> Vec<OwnedEvent>) -> u64 {
    let expected: Vec<_> = (0..EVENTS / ACCOUNTS).map(|round| event(7 + round * ACCOUNTS)).collect();
    let mut fewest = u64::MAX;
    for _ in 0..3_000 {
        bank.take_bytes_read();
        let events = load();
        let payloads = events.iter().map(OwnedEvent::payload);
        assert!(payloads.eq(expected.iter().map(|event| event.as_draft().payload)));
        fewest = fewest.min(bank.take_bytes_read());
    }
    fewest
}

#[test]
fn events_get_only_the_part_of_the_cache_that_the_index_leaves() {
    let bank = Bank::new();
    let store = bank.open();
    let journal = store.journal().unwrap();
    let select = || store.select(account()).map(Result::unwrap).collect();
    assert_eq!(bytes_of_warm_load(&bank, select), 0);

    // This leaves room for four of the ten events, which have a little more than 1,000 bytes.
    journal.set_index_cache_bytes(journal.view().index_file_bytes() + 5_000);
    assert_eq!(bytes_of_warm_load(&bank, select) / 1_000, 6);
}

#[test]
fn only_a_state_that_may_be_evicted_leaves_its_events_in_the_cache() {
    let bank = Bank::new();
    let store = bank.open();
    store.journal().unwrap().set_index_cache_bytes(1 << 20);
    let bytes_of_second_fold = |capacity| {
        for _ in 0..2 {
            bank.take_bytes_read();
            let counts = States::new(capacity, 0, |count, _| {
                *count += 1;
                Ok(())
            });
            let (count, _) = store.read_state(counts.of(account())).unwrap();
            assert_eq!(count, 10);
        }
        bank.take_bytes_read()
    };
    // Both read the same blocks of the index. The ten events have a little more than 1,000 bytes each.
    let with_room = bytes_of_second_fold(2);
    let without_room = bytes_of_second_fold(1);
    assert_eq!((with_room - without_room) / 1_000, 10);
}

#[test]
fn threads_and_tasks_load_the_right_events_while_the_cache_changes_its_size() {
    let bank = Bank::new();
    let store = bank.open();
    let journal = store.journal().unwrap();
    let index_bytes = journal.view().index_file_bytes();
    let as_task = || block_on(store.select(account()).load_async()).unwrap().to_vec();
    let resizing = || {
        journal.set_index_cache_bytes(index_bytes + 5_000);
        journal.set_index_cache_bytes(index_bytes + 50_000);
        store.select(account()).map(Result::unwrap).collect()
    };
    std::thread::scope(|scope| {
        scope.spawn(|| bytes_of_warm_load(&bank, as_task));
        scope.spawn(|| bytes_of_warm_load(&bank, resizing));
    });
    assert_eq!(bytes_of_warm_load(&bank, as_task), 0);
}

#[test]
fn cached_events_do_not_hide_a_trim() {
    let bank = Bank::new();
    let store = bank.open();
    let journal = store.journal().unwrap();
    let select = || journal.matching(account()).map(Result::unwrap).collect();
    assert_eq!(bytes_of_warm_load(&bank, select), 0);

    journal.trim_to(Seq::new(101)).unwrap();
    assert!(matches!(store.select(account()).load(), Err(StoreError::MissingEvents { .. })));
    assert_eq!(journal.matching(account()).skip_trimmed().count(), 9);
}

#[test]
fn a_searched_condition_stays_decidable_while_newer_indexes_move_into_files() {
    let bank = Bank::new();
    let store = bank.open();
    let journal = store.journal().unwrap();
    let in_files = || journal.view().segments().filter_map(|segment| segment.index_file()).count();
    let free = Condition::unmatched(Query::tagged("free"), Seq::ZERO);
    assert!(free.check(&journal.view()).is_err(), "an unsearched file must not count as no match");
    let searched = journal.search_sealed(Some(&free)).unwrap();
    let _kept_by_the_program = journal.view();
    fill(&store, EVENTS + 1..6_001);
    journal.shared().tend_indexes();
    assert_eq!(searched.condition.as_ref().unwrap().check(&journal.view()), Ok(()));
    assert_eq!(in_files(), 2);
    drop(searched);
    journal.set_index_cache_bytes(0);
    assert_eq!(in_files(), 3);
}

#[test]
fn a_rule_that_outlasts_a_segment_sees_the_events_of_other_writers() {
    let bank = Bank::new();
    let store = bank.open();
    let journal = store.journal().unwrap();
    let mut seen = Vec::new();
    let decided = journal.decide(Query::tagged("request:5001"), |events| {
        seen.push(events.len());
        if seen.len() == 1 {
            fill(&store, EVENTS + 1..6_001);
            journal.shared().tend_indexes();
        }
        Ok::<_, DecideError>(vec![event(6_001)])
    });
    assert_eq!(decided.unwrap().start, Seq::new(6_001));
    assert_eq!(seen, [0, 1]);
}

#[test]
fn the_latest_time_survives_an_opening_that_skips_its_event() {
    let bank = Bank::new();
    let future = Timestamp::from_millis(9_000_000_000_000);
    let store = bank.open();
    fill(&store, EVENTS + 1..6_001);
    store.append(&[event(6_001).at(future)]).unwrap();
    fill(&store, 6_002..7_000);
    drop(store);
    let config = Config { verify: Verify::Quick, ..Config::default() };
    let directory = Directory::open(bank.root.path()).unwrap();
    let (journal, report) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
    assert!(journal.view().segments().all(|segment| segment.has_stored_index()));
    assert_eq!(report.latest, Some(future));
}

#[test]
fn an_index_that_ends_with_a_long_event_is_used() {
    let bank = Bank::new();
    bank.open().append(&[OwnedDraft::new("scanned", "/bank", vec![7; 1_100_000])]).unwrap();
    let view = bank.open().journal().unwrap().view();
    assert!(view.segments().all(|segment| segment.has_stored_index()));
}

#[test]
fn an_index_stays_in_memory_only_if_its_new_file_is_bad_too() {
    let bank = Bank::new();
    let store = bank.open();
    for sealed_in_files in [2, 0] {
        bank.corrupt_indexes();
        assert_eq!(load(&store, account()), events_of_account(EVENTS));
        let view = store.journal().unwrap().view();
        assert_eq!(view.segments().filter_map(|segment| segment.index_file()).count(), sealed_in_files);
    }
}
