//! Tests of queries on real files: side files, and the files that stay open.

use std::fs;
use std::path::PathBuf;

use crate::disk::test_disk::{EIO, EMFILE, Fault, TestDisk};
use crate::{Config, Directory, EventJournal, OwnedDraft, Query, Seq, Verify};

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
