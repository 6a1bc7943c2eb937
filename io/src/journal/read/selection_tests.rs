//! Tests of selections and queries on real files: how much they read, and how they build the index.

use std::io;
use std::ops::ControlFlow;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use crate::bus::{BusSettings, EventBus, EventQuery, Received, Retention, SubscribeRequest};
use crate::disk::test_disk::{EMFILE, Fault, TestDisk};
use crate::disk::{DiskFile, DiskLayer};
use crate::{
    AppendError, Condition, Config, Directory, Disk, EventDraft, EventJournal, Filter, OwnedDraft,
    OwnedEvent, ReadError, RecordJournal, Selection, Seq, Verify,
};

/// The number and the bytes of reads.
type Reads = Arc<Mutex<(usize, usize)>>;

struct Counting(TestDisk, Reads);

impl DiskLayer for Counting {
    fn below(&self) -> &dyn Disk {
        &self.0
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let mut reads = self.1.lock().unwrap();
        *reads = (reads.0 + 1, reads.1 + buffer.len());
        self.0.read_at(file, offset, buffer)
    }
}

pub(super) fn counting(disk: &TestDisk) -> (Directory, impl Fn() -> (usize, usize) + use<>) {
    let reads = Reads::default();
    (Directory::on(Counting(disk.clone(), reads.clone())), move || {
        std::mem::take(&mut *reads.lock().unwrap())
    })
}

fn config() -> Config {
    Config { segment_bytes: 300_000, preallocate_bytes: 0, ..Config::default() }
}

fn open(disk: &TestDisk, config: Config) -> EventJournal {
    EventJournal::open_with(&Directory::on(disk.clone()), "a", config).unwrap().0
}

const PAYLOAD: [u8; 64] = [b'x'; 64];
/// The bytes of an event with a source of one letter.
const EVENT_BYTES: usize = 100;

/// Returns events of the source `b`, but every `period`th one has the source `a`.
fn drafts(events: usize, period: usize) -> impl Iterator<Item = EventDraft<'static>> {
    (1..=events).map(move |n| EventDraft::new("t", if n % period == 0 { "a" } else { "b" }, &PAYLOAD))
}

fn source(source: &str) -> Filter {
    Filter::all().source(source)
}

fn numbers(events: impl Iterator<Item = Result<OwnedEvent, ReadError>>) -> Vec<u64> {
    events.map(|event| event.unwrap().seq().get()).collect()
}

#[test]
fn loading_100_events_among_a_million_reads_at_most_ten_times_their_bytes() {
    let (directory, reads) = counting(&TestDisk::new());
    let retention = Retention { bytes_max: 1 << 30, compact_above: 1 << 29, ..Retention::default() };
    let (bus, _) = EventBus::open_with(&directory, BusSettings::with_retention(retention)).unwrap();
    // Only whole commits stay in memory, so the last events must not share a large one.
    let mut events = drafts(1_000_000, 10_000);
    bus.publish_all(events.by_ref().take(995_000)).unwrap();
    bus.publish_all(events).unwrap();
    let expected: Vec<u64> = (1..=100).map(|n| n * 10_000).collect();
    let check = |events: usize, what: &str| {
        let (_, bytes) = reads();
        assert!((1..=10 * events * EVENT_BYTES).contains(&bytes), "{what} has read {bytes} bytes");
    };
    reads();
    assert_eq!(numbers(bus.events().select(source("a"))), expected);
    check(100, "a selection");
    assert!(numbers(bus.events().select(source("a")).rev()).iter().eq(expected.iter().rev()));
    check(100, "a reversed selection");
    let query = |filter, mut left: usize| {
        let each = |_: crate::bus::Found<'_>| {
            left -= 1;
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        bus.query(EventQuery { filter, ..EventQuery::default() }, each).unwrap();
        assert_eq!(left, 0);
    };
    query(source("a"), 100);
    check(100, "a query");
    query(Filter::all(), 10);
    check(10, "a query that stops early");
    let mut subscriber = bus.subscribe(SubscribeRequest::default().filter(source("a")).after(0)).unwrap();
    let mut replayed = Vec::new();
    while let Received::Events(batch) = subscriber.recv(Some(Duration::ZERO)).unwrap() {
        replayed.extend(batch.events().map(|event| event.seq.get()));
    }
    assert_eq!(replayed, expected);
    check(100, "a replay");
    assert_eq!(numbers(bus.events().events(Seq::new(777)..=Seq::new(777))), [777]);
    check(1, "a range of one event");
    assert_eq!(numbers(bus.events().select(source("b")).before(Seq::new(900)).rev().take(2)), [899, 898]);
    check(2, "the last two events");

    assert_eq!(bus.events().select(source("b")).before(Seq::new(50_000)).count(), 49_995);
    assert!(reads().0 < 50, "a dense selection has large reads");
    query(source("b"), 50_000);
    assert!(reads().0 < 50, "a dense query has large reads");
    assert_eq!(bus.events().select(source("b")).after(Seq::new(999_000)).count(), 999);
    assert_eq!(reads(), (0, 0), "recent events are in memory");
}

#[test]
fn a_selection_of_any_density_reads_at_most_eight_times_its_bytes() {
    for period in [2, 7, 9, 15, 40] {
        let (directory, reads) = counting(&TestDisk::new());
        let config = Config { tail_bytes_max: 0, index_events: true, ..config() };
        let (journal, _) = EventJournal::open_with(&directory, "a", config).unwrap();
        journal.append_all(drafts(2_000, period)).unwrap();
        reads();
        let events = journal.select(source("a")).map(Result::unwrap).count();
        assert_eq!(events, 2_000 / period);
        assert!(reads().1 <= 8 * (events + 1) * EVENT_BYTES, "one event in {period}");
    }
}

#[test]
fn without_an_index_one_event_costs_one_step_of_the_sparse_index() {
    let (directory, reads) = counting(&TestDisk::new());
    let config = Config { tail_bytes_max: 0, ..config() };
    let (journal, _) = EventJournal::open_with(&directory, "a", config).unwrap();
    journal.append_all(drafts(2_900, 2)).unwrap();
    reads();
    assert_eq!(numbers(journal.events(Seq::new(7)..=Seq::new(7))), [7]);
    assert!(reads().1 < 66_000);
}

#[test]
fn the_first_selection_builds_the_index_while_a_writer_appends() {
    for verify in [Verify::All, Verify::Tail] {
        let disk = TestDisk::new();
        open(&disk, config()).append_all(drafts(10_000, 100)).unwrap();
        let journal = open(&disk, Config { verify, tail_bytes_max: 0, ..config() });
        let mut selection = journal.select(source("a"));
        // This would never return if the build had the journal's lock. It also fills the segment that is read.
        let writer = journal.clone();
        disk.before_next("open a-0", move || _ = writer.append_all(drafts(4_000, 100)).unwrap());
        assert_eq!(selection.by_ref().map(Result::unwrap).count(), 100);
        assert_eq!((selection.last_seen(), journal.durable_end()), (Seq::new(10_000), Seq::new(14_001)));
        journal.append_all(drafts(4_000, 100)).unwrap();
        assert_eq!(numbers(journal.select(source("a"))), (1..=180).map(|n| n * 100).collect::<Vec<_>>());
    }
}

#[test]
fn threads_share_one_build_and_a_failed_build_is_continued() {
    let disk = TestDisk::new();
    let unindexed = Config { verify: Verify::All, ..config() };
    open(&disk, unindexed.clone()).append_all(drafts(10_000, 100)).unwrap();
    let (directory, reads) = counting(&disk);
    let (journal, _) = EventJournal::open_with(&directory, "a", unindexed).unwrap();
    reads();
    disk.inject("open a-00000000000000000001", Fault::Error(EMFILE), 1);
    let failures = AtomicUsize::new(0);
    let load = || {
        let mut selection = journal.select(source("nobody"));
        failures.fetch_add(selection.by_ref().map(Result::unwrap_err).count(), Ordering::Relaxed);
    };
    thread::scope(|scope| (0..4).for_each(|_| _ = scope.spawn(load)));
    assert_eq!(failures.into_inner(), 1);
    let bytes = reads().1;
    assert!((1_000_000..1_010_000).contains(&bytes), "{bytes} bytes were read");
}

#[test]
fn a_condition_is_refused_if_its_range_was_corrupt_during_the_build() {
    let disk = TestDisk::new();
    open(&disk, config()).append_all(drafts(10_000, 1_500)).unwrap();
    let name = "a-00000000000000000001.seg";
    let mut bytes = disk.read(name);
    bytes[100_000] ^= 1;
    disk.put(name, bytes);
    let journal = open(&disk, Config { verify: Verify::Tail, ..config() });
    let append = |after| {
        let condition = Condition::unchanged(source("c"), Seq::new(after));
        journal.append_tagged(Some(&condition), &[OwnedDraft::new("t", "c", "")])
    };
    assert!(matches!(append(0), Err(AppendError::Undecidable(_))));
    assert!(matches!(journal.select(source("a")).next(), Some(Err(ReadError::Lost { .. }))));
    assert_eq!(numbers(journal.select(source("a")).after(Seq::new(7_000))), [7_500, 9_000]);
    assert_eq!(append(7_000), Ok(Seq::new(10_001)..Seq::new(10_002)));
}

#[test]
fn numbers_before_the_configured_start_are_not_trimmed_history() {
    let disk = TestDisk::new();
    let starting = |first| Config { first_seq: Some(Seq::new(first)), ..config() };
    let load = |journal: &EventJournal| {
        journal.select(source("a")).collect::<Result<Vec<_>, _>>().map(|all| all.len())
    };
    let journal = open(&disk, starting(500));
    let empty = journal.select(source("a"));
    let unchanged = Condition::unchanged(source("a"), empty.last_seen());
    journal.append_tagged(Some(&unchanged), &drafts(3, 1).map(OwnedDraft::from).collect::<Vec<_>>()).unwrap();
    assert_eq!((empty.count(), load(&journal)), (0, Ok(3)));
    drop(journal);
    let trimmed = |first| Err(ReadError::Trimmed { first: Seq::new(first) });
    assert_eq!(load(&open(&disk, config())), trimmed(500), "an import can begin with any number");
    let journal = open(&disk, starting(500));
    assert_eq!(load(&journal), Ok(3));
    let is_new = Condition::unchanged(source("new"), Seq::ZERO);
    assert_eq!(is_new.check(&journal.view()), Ok(()));
    journal.trim_to(Seq::new(503)).unwrap();
    assert_eq!(load(&journal), trimmed(503));
    drop(journal);
    let journal = open(&disk, starting(503));
    assert_eq!(load(&journal), trimmed(503), "a new setting hides no trim");
    assert_eq!(journal.select(source("a")).skip_trimmed().count(), 0);
}

#[test]
fn events_and_records_tell_whether_their_batch_continues() {
    let disk = TestDisk::new();
    let journal = open(&disk, config());
    journal.append_all(drafts(1, 1)).unwrap();
    journal.append_atomic(&drafts(3, 1).collect::<Vec<_>>()).unwrap();
    let selection: Selection = journal.select(Filter::all());
    drop(journal);
    let continues =
        thread::spawn(|| selection.map(|event| event.unwrap().continues_batch()).collect::<Vec<_>>());
    assert_eq!(continues.join().unwrap(), [false, true, true, false]);

    let root = tempfile::tempdir().unwrap();
    let journal = RecordJournal::open(root.path()).unwrap();
    journal.append_atomic(&[b"a", b"b"]).unwrap();
    let mut records = journal.records(..);
    let continues: Vec<_> =
        std::iter::from_fn(|| records.next().map(|_| records.continues_batch())).collect();
    assert_eq!(continues, [true, false]);
}

#[test]
fn a_condition_covers_event_0() {
    let config = Config { first_seq: Some(Seq::ZERO), ..Default::default() };
    let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "names", config).unwrap();
    let is_free = Condition::unchanged(Filter::all().source("source"), Seq::ZERO);
    assert_eq!(
        [b"1", b"2"].map(|claim| journal
            .append_tagged(Some(&is_free), &[EventDraft::new("claimed", "source", claim).into()])
            .is_ok()),
        [true, false]
    );
}

#[test]
fn a_trimmed_event_0_counts_as_unknown() {
    let config = Config { first_seq: Some(Seq::ZERO), ..Default::default() };
    let (journal, _) = EventJournal::open_with(&Directory::in_memory(), "names", config).unwrap();
    let claim = EventDraft::new("claimed", "source", b"");
    journal.append(claim).unwrap();
    journal.trim_to(Seq::new(1)).unwrap();
    let appended =
        journal.append_tagged(Some(&Condition::unchanged(Filter::all(), Seq::ZERO)), &[claim.into()]);
    assert!(appended.unwrap_err().to_string().contains("events up to 0 were trimmed"));
    assert!(matches!(journal.select(Filter::all()).next(), Some(Err(ReadError::Trimmed { .. }))));
}

#[test]
fn only_a_quick_opening_builds_an_index_without_being_asked() {
    let disk = TestDisk::new();
    for verify in [Verify::All, Verify::Tail] {
        let journal = open(&disk, Config { verify, ..config() });
        journal.append_all(drafts(10_000, 10)).unwrap();
        assert!(!journal.view().is_indexed());
    }
    let has_index_files = || disk.names().iter().any(|name| name.ends_with(".index"));
    assert!(!has_index_files());
    let journal = open(&disk, config());
    assert!(journal.view().is_indexed());
    journal.close().unwrap();
    assert!(has_index_files());
}
