//! Tests of queries on real files: side files, and the files that stay open.

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::JournalName;
use strandline_core::storage::{SelectionCursor, SelectionEnd};
use strandline_core::store::{After, Cause, Failure, LookedUp, Place, Read, Request};

use crate::directory::inspect::indexed::IndexedInspection;
use crate::disk::test_disk::{EIO, EMFILE, Fault, TestDisk};
use crate::event_store::remote::link::block_on;
use crate::{Config, Directory, EventJournal, Loaded, OwnedDraft, OwnedEvent, Query, ReadError, Seq, Verify};

const EVENTS: u64 = 2_000;

fn config(index_events: bool) -> Config {
    Config {
        segment_bytes: 80_000,
        preallocate_bytes: 0,
        verify: Verify::Tail,
        index_events,
        ..Config::default()
    }
}

fn open(disk: &TestDisk, config: Config) -> EventJournal {
    EventJournal::open_with(&Directory::on(disk.clone()), "a", config).unwrap().0
}

fn draft(n: u64) -> OwnedDraft {
    OwnedDraft::new("t", "/s", [b'x'; 150]).tagged([format!("a:{}", n % 7), format!("b:{}", n % 90)])
}

fn filled(index_events: bool) -> TestDisk {
    let disk = TestDisk::new();
    let (journal, drafts) = (open(&disk, config(index_events)), (1..=EVENTS).map(draft).collect::<Vec<_>>());
    drafts.chunks(20).for_each(|batch| _ = journal.append_tagged(None, batch).unwrap());
    check(&journal);
    journal.close().unwrap();
    disk
}

fn check(journal: &EventJournal) {
    let query = Query::tagged("a:3").tag("b:10").or(Query::tagged("b:89"));
    let expected: Vec<_> = (1..=EVENTS).filter(|n| n % 7 == 3 && n % 90 == 10 || n % 90 == 89).collect();
    let found: Vec<_> = journal.matching(query).map(|event| event.unwrap().seq().get()).collect();
    assert_eq!(found, expected);
}

fn side_files(disk: &TestDisk) -> Vec<PathBuf> {
    let paths = fs::read_dir(disk.path()).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = paths.filter(|path| path.extension().is_some_and(|it| it == "index")).collect();
    files.sort();
    files
}

fn stored_indexes(journal: &EventJournal) -> usize {
    journal.view().segments().filter(|segment| segment.has_stored_index()).count()
}

#[test]
fn only_a_journal_that_asks_for_an_index_gets_side_files_and_opens_from_them() {
    assert_eq!(side_files(&filled(false)), [] as [PathBuf; 0]);
    let disk = filled(true);
    assert_eq!(side_files(&disk).len(), 5);
    let journal = open(&disk, config(true));
    assert_eq!((stored_indexes(&journal), journal.view().segments().len()), (5, 6));
    check(&journal);
    journal.trim_to(Seq::new(900)).unwrap();
    journal.close().unwrap();
    assert_eq!(side_files(&disk).len(), 3);
}

#[test]
fn corrupt_swapped_and_missing_side_files_change_no_result_and_are_built_again() {
    let disk = filled(true);
    let files = side_files(&disk);
    let mut flipped = fs::read(&files[0]).unwrap();
    let middle = flipped.len() / 2;
    flipped[middle] ^= 4;
    fs::copy(&files[0], &files[1]).unwrap();
    fs::write(&files[2], &flipped[..middle]).unwrap();
    fs::write(&files[0], flipped).unwrap();
    fs::remove_file(&files[3]).unwrap();
    for stored in [1, 5] {
        let journal = open(&disk, config(true));
        assert_eq!(stored_indexes(&journal), stored);
        check(&journal);
    }
}

#[test]
fn selections_share_open_files_until_a_trim_or_a_lack_of_files() {
    let disk = filled(true);
    let journal = open(&disk, config(true));
    let reads = || journal.matching(Query::tagged("b:1")).skip_trimmed().all(|event| event.is_ok());
    assert!(reads());
    disk.inject("open a-00000000000000000001.seg", Fault::Error(EIO), 1);
    assert!(reads(), "no file is opened again");

    // The next segment lacks a file descriptor, until the files of the selections are closed.
    disk.inject("create", Fault::Error(EMFILE), 1);
    journal.append_tagged(None, &[OwnedDraft::new("t", "/s", vec![0; 70_000]).tag("c")]).unwrap();
    assert_eq!([reads(), reads()], [false, true]);

    journal.trim_to(Seq::new(900)).unwrap();
    while journal.view().segments().len() > 5 {
        std::thread::yield_now();
    }
    assert_eq!(journal.shared().performer.close_read_files(), 4);
    journal.close().unwrap();
    assert!(reads());
    assert_eq!(journal.shared().performer.close_read_files(), 0);
}

#[test]
#[cfg(unix)]
fn a_selection_reads_a_file_that_has_replaced_a_corrupt_one() {
    let disk = filled(true);
    let (journal, name) = (open(&disk, config(true)), "a-00000000000000000001.seg");
    let sound = disk.read(name);
    disk.put(name, b"");
    assert!(journal.matching(Query::tagged("a:1")).next().unwrap().is_err());
    fs::remove_file(disk.path().join(name)).unwrap();
    disk.put(name, sound);
    check(&journal);
}

/// Returns the numbers of some frames, or the cause of the first error.
fn outcome<E: Into<Failure>>(frames: impl IntoIterator<Item = Result<Bytes, E>>) -> Result<Vec<Seq>, Cause> {
    let number = |frame| OwnedEvent::new(frame).seq();
    frames.into_iter().map(|frame| frame.map(number).map_err(|error| error.into().cause)).collect()
}

/// Returns the matches of a feed up to the last event.
fn followed(mut next_batch: impl FnMut() -> Result<Option<Loaded>, ReadError>) -> Result<Vec<Seq>, Cause> {
    let mut numbers = Vec::new();
    loop {
        let batch = next_batch().map_err(|error| Failure::from(error).cause)?.unwrap();
        numbers.extend(batch.iter().map(OwnedEvent::seq));
        if batch.position().seq() == Seq::new(EVENTS) {
            return Ok(numbers);
        }
    }
}

/// Checks that each way to read the matches of a query has the same outcome, and returns their number.
fn read_in_every_way(journal: &EventJournal, inspection: &mut IndexedInspection) -> Result<usize, Cause> {
    let query = || Query::tagged("a:1");
    let selected = outcome(journal.matching(query()).map(|event| event.map(|event| event.frame)));

    let mut feeds = [(); 2].map(|()| journal.follow(query()));
    assert_eq!(followed(|| feeds[0].next_batch(None)), selected);
    assert_eq!(followed(|| block_on(feeds[1].next_batch_async())), selected);

    for limit in [None, Some(usize::MAX)] {
        let request = Request::reading(vec![Read { limit, ..Read::new(query(), After::START) }]);
        let found = match journal.look_up(Place::Directory, &request, None) {
            Ok(LookedUp::Answer(mut answer)) => {
                outcome(answer.pages.remove(0).frames.into_iter().map(Ok::<_, Failure>))
            }
            other => Err(other.unwrap_err().cause),
        };
        assert_eq!(found, selected);
    }

    let cursor = SelectionCursor::new(query(), &inspection.inspection.view);
    assert_eq!(outcome(inspection.select(cursor, SelectionEnd::Oldest)), selected);
    selected.map(|numbers| numbers.len())
}

#[test]
fn selections_feeds_lookups_and_inspections_agree() {
    for verify in [Verify::Tail, Verify::Quick] {
        let disk = filled(true);
        let journal = open(&disk, Config { verify, ..config(true) });
        let name = JournalName::parse("a").unwrap();
        let mut inspection = IndexedInspection::new(Arc::new(disk.clone()), name, verify, 1).unwrap();
        assert_eq!(read_in_every_way(&journal, &mut inspection), Ok(286));

        for file in side_files(&disk) {
            fs::write(file, b"").unwrap();
        }
        assert_eq!(read_in_every_way(&journal, &mut inspection), Ok(286));
    }
}

#[test]
fn every_reader_reports_a_truncated_segment_and_then_finds_its_replacement() {
    let disk = filled(true);
    let journal = open(&disk, config(true));
    let name = JournalName::parse("a").unwrap();
    let mut inspection = IndexedInspection::new(Arc::new(disk.clone()), name, Verify::Tail, 1).unwrap();

    let segment = "a-00000000000000000001.seg";
    let sound = disk.read(segment);
    disk.put(segment, b"");
    assert_eq!(read_in_every_way(&journal, &mut inspection), Err(Cause::Corrupt));
    fs::remove_file(disk.path().join(segment)).unwrap();
    disk.put(segment, sound);
    assert_eq!(read_in_every_way(&journal, &mut inspection), Ok(286));
}
