//! Tests of an open journal whose directory is moved, replaced, deleted or linked.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use strandline_core::base::IoCause;
use strandline_core::storage::ScanOptions;
use strandline_core::{Config, JournalName, RecordFraming, Seq};
use strandline_testkit::wait_until;

use crate::disk::StdDisk;
use crate::journal::shared::Parked;
use crate::{AppendError, Directory, Disk as _, Journal, OpenError, Poisoned, inspect};

fn open(path: &Path) -> Result<Journal<RecordFraming>, OpenError> {
    // The segments are small, so that the journal gets several files. There are no idle marks, which
    // would change a file during a test.
    let config =
        Config { segment_bytes: 4096, preallocate_bytes: 2048, idle_mark_ms: u64::MAX, ..Config::default() };
    Ok(Journal::open_with(&Directory::open(path).unwrap(), "a", config)?.0)
}

/// Appends records, and waits for the zeros that the journal preallocates after them.
fn append(journal: &Journal<RecordFraming>, count: u64) {
    for _ in 0..count {
        journal.append(&[7; 500]).unwrap();
    }
    wait_until("the housekeeping is done", || journal.shared().lock().parked != Parked::No);
}

fn records(path: &Path) -> u64 {
    let inspection =
        inspect::<RecordFraming>(path, &JournalName::parse("a").unwrap(), ScanOptions::default()).unwrap();
    assert!(inspection.is_sound(), "{}", inspection.report.verdict);
    inspection.report.records()
}

fn files(path: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries =
        fs::read_dir(path).unwrap().map(Result::unwrap).filter(|entry| entry.file_name() != ".lock");
    entries.map(|entry| (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())).collect()
}

/// Appends a record to a journal whose files were deleted or moved. Returns the cause and the message of the
/// failure.
fn stopped(journal: &Journal<RecordFraming>) -> (IoCause, String) {
    match journal.append(b"nowhere") {
        Err(AppendError::Poisoned(Poisoned::Disk(poison))) => (poison.failure.cause, poison.to_string()),
        other => panic!("{other:?}"),
    }
}

/// Creates the directory `to`, and links or moves all files of `from` into it.
fn link_files(from: &Path, to: &Path, link: impl Fn(PathBuf, PathBuf) -> std::io::Result<()>) {
    fs::create_dir(to).unwrap();
    for name in files(from).keys() {
        link(from.join(name), to.join(name)).unwrap();
    }
}

#[test]
#[cfg_attr(windows, ignore = "Windows does not move or delete an open directory")]
fn a_writer_continues_in_a_moved_directory() {
    let root = tempfile::tempdir().unwrap();
    let (path, moved) = (root.path().join("journal"), root.path().join("moved"));
    let journal = open(&path).unwrap();
    append(&journal, 20);
    fs::rename(&path, &moved).unwrap();
    fs::create_dir(&path).unwrap();
    for (name, bytes) in files(&moved) {
        fs::write(path.join(name), bytes).unwrap();
    }
    let theirs = files(&path);
    append(&journal, 20);
    journal.trim_to(Seq::new(30)).unwrap();
    append(&journal, 20);
    journal.backup(root.path().join("backup")).unwrap();
    journal.close().unwrap();
    assert_eq!(records(&moved), 30);
    assert_eq!(records(&root.path().join("backup")), 30);
    assert_eq!(files(&path), theirs);
}

/// Deletes a directory. Tries again if the journal's thread has created a file meanwhile.
fn delete(path: &Path) {
    while path.exists() {
        let _ = fs::remove_dir_all(path);
    }
}

#[test]
#[cfg_attr(windows, ignore = "Windows does not move or delete an open directory")]
#[cfg_attr(target_os = "macos", ignore = "APFS does not show that an open directory was deleted")]
fn a_deleted_directory_stops_the_writer_and_is_reported() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("journal");
    let journal = open(&path).unwrap();
    append(&journal, 3);
    delete(&path);
    let (cause, message) = stopped(&journal);
    assert_eq!(cause, IoCause::DirectoryRemoved);
    assert!(
        message.contains("the directory was deleted while it was open. Acknowledged records may be missing"),
        "{message}"
    );
    assert!(!path.exists());
}

/// Before each write, a journal checks that its file is still in its directory. Otherwise, two journals would
/// write to the same file.
#[test]
fn moved_files_belong_to_the_journal_in_their_new_directory() {
    let root = tempfile::tempdir().unwrap();
    let (path, other) = (root.path().join("journal"), root.path().join("other"));
    let journal = open(&path).unwrap();
    append(&journal, 3);
    link_files(&path, &other, fs::rename);
    let there = open(&other).unwrap();
    append(&there, 2);
    assert_eq!(stopped(&journal).0, IoCause::FileRemoved);
    append(&there, 2);
    there.close().unwrap();
    assert_eq!(records(&other), 7);
}

#[test]
#[cfg_attr(strandline_wine, ignore = "Wine creates no symbolic links")]
fn writes_to_a_copy_of_symbolic_links_do_not_change_the_journal() {
    let root = tempfile::tempdir().unwrap();
    let (path, copy) = (root.path().join("journal"), root.path().join("copy"));
    let journal = open(&path).unwrap();
    append(&journal, 20);
    link_files(&path, &copy, crate::disk::test_disk::symlink);
    let other = open(&copy).unwrap();
    append(&other, 5);
    append(&journal, 1);
    assert_eq!((records(&copy), records(&path)), (25, 21));
}

/// Windows may keep the name of this file until the journal closes it.
#[test]
#[cfg_attr(strandline_wine, ignore = "Wine keeps a deleted open file as if nothing had happened")]
fn a_segment_that_another_program_deletes_stops_the_writer() {
    let root = tempfile::tempdir().unwrap();
    let journal = open(root.path()).unwrap();
    append(&journal, 3);
    fs::remove_file(root.path().join("a-00000000000000000000.seg")).unwrap();
    assert_eq!(stopped(&journal).0, IoCause::FileRemoved);
}

#[test]
fn a_deleted_or_replaced_segment_stops_the_writer() {
    for replaces in [false, true] {
        let root = tempfile::tempdir().unwrap();
        let journal = open(root.path()).unwrap();
        append(&journal, 3);
        let (name, bytes) = files(root.path()).pop_first().unwrap();
        // Wine would keep the name of a file that is only deleted, and not tell.
        StdDisk::open(root.path()).unwrap().remove(&name).unwrap();
        if replaces {
            fs::write(root.path().join(&name), &bytes).unwrap();
        }
        assert_eq!(stopped(&journal).0, IoCause::FileRemoved);
        // A listing could show the removed file under another name, until the writer has closed it.
        let found = fs::read(root.path().join(&name)).map_err(|error| error.kind());
        assert_eq!(found, replaces.then_some(bytes).ok_or(std::io::ErrorKind::NotFound));
    }
}

#[test]
#[cfg_attr(windows, ignore = "Windows does not move or delete an open directory")]
#[cfg_attr(target_os = "macos", ignore = "APFS does not show that an open directory was deleted")]
fn a_removal_in_a_deleted_directory_stops_the_writer() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("journal");
    let journal = open(&path).unwrap();
    append(&journal, 20);
    delete(&path);
    journal.trim_to(Seq::new(15)).unwrap();
    wait_until("the journal stops", || journal.poisoned().is_some());
    assert_eq!(stopped(&journal).0, IoCause::DirectoryRemoved);
}

#[test]
#[cfg_attr(strandline_wine, ignore = "Wine does not replace a file that the other journal has open")]
fn a_journal_and_its_hard_linked_copy_do_not_change_each_other() {
    let root = tempfile::tempdir().unwrap();
    let (path, copy) = (root.path().join("journal"), root.path().join("copy"));
    let journal = open(&path).unwrap();
    append(&journal, 20);
    link_files(&path, &copy, fs::hard_link);
    let other = open(&copy).unwrap();
    append(&other, 5);
    append(&journal, 1);
    assert_eq!((records(&copy), records(&path)), (25, 21));
    journal.close().unwrap();
    other.close().unwrap();
}

#[test]
fn a_journal_can_be_opened_while_a_copy_shares_its_files_and_its_lock_through_hard_links() {
    let root = tempfile::tempdir().unwrap();
    let (path, copy) = (root.path().join("journal"), root.path().join("copy"));
    append(&open(&path).unwrap(), 21);
    link_files(&path, &copy, fs::hard_link);
    fs::hard_link(path.join(".lock"), copy.join(".lock")).unwrap();
    let before = files(&copy);
    append(&open(&path).unwrap(), 5);
    assert_eq!((records(&path), files(&copy)), (26, before));
    let both = [&copy, &path].map(|path| open(path).unwrap());
    both.iter().for_each(|journal| append(journal, 1));
    assert_eq!((records(&copy), records(&path)), (22, 27));
}
