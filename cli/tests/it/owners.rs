//! The owner of a copy. Only root can give files away, so for any other user, the copy is that user's own.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::Path;

use crate::program::Place;

const NOBODY: u32 = 65_534;

fn owner_of(path: &Path) -> u32 {
    fs::metadata(path).unwrap().uid()
}

/// Returns a journal that belongs to another user than root.
fn journal_of_a_service() -> Place {
    let place = Place::new();
    place.record("1\n2\n");
    if owner_of(&place.journal) == 0 {
        chown(&place.journal, Some(NOBODY), Some(NOBODY)).unwrap();
    }
    place
}

#[test]
fn the_owner_of_the_original_owns_a_copy() {
    let place = journal_of_a_service();
    let service = owner_of(&place.journal);
    for command in ["backup", "restore", "salvage"] {
        let copy = place.sibling(command);
        place.run(command, &["--to", copy.to_str().unwrap()]).succeeds();

        let files = fs::read_dir(&copy).unwrap().map(|entry| entry.unwrap().path());
        for path in files.chain([copy]) {
            assert_eq!(owner_of(&path), service, "{}", path.display());
        }
    }
}

#[test]
fn an_existing_directory_keeps_its_owner() {
    let place = journal_of_a_service();
    let copy = place.sibling("copy");
    fs::create_dir(&copy).unwrap();
    let caller = owner_of(&copy);
    place.run("backup", &["--to", copy.to_str().unwrap()]).succeeds();
    assert_eq!(owner_of(&copy), caller);
}
