//! The command `erase`, and what the other commands and the clients do afterwards.

mod copies; // Backups, restores, salvages and exports.
mod erasing; // The changes of the directory.
mod readers; // Servers, cached states and followers.
mod refusals;
mod renumbering; // Copies under new numbers.

use std::fs;

use strandline::{Config, Directory, EventJournal, OwnedDraft, OwnedEvent, Seq};

use crate::program::{NO_IDLE_MARK, Place, Ran};

const SECRET: &str = "ann@example.org";
const FIRST_SEGMENT: &str = "event-journal-00000000000000000001.seg";
const FIRST_KEPT: &str = "event-journal-00000000000000000001.seg.old";

fn registered(guest: &str) -> OwnedDraft {
    OwnedDraft::new("registered", "/hotel", format!("{guest}@example.org")).tag(guest)
}

fn open(place: &Place) -> EventJournal {
    let config = Config {
        segment_bytes: 1_000,
        preallocate_bytes: 0,
        idle_mark_ms: NO_IDLE_MARK,
        keeps_old: true,
        ..Config::default()
    };
    let directory = Directory::open(&place.journal).unwrap();
    EventJournal::open_with(&directory, "event-journal", config).unwrap().0
}

fn append(place: &Place, batches: &[&[OwnedDraft]]) {
    let journal = open(place);
    for batch in batches {
        journal.append_tagged(None, batch).unwrap();
    }
    journal.close().unwrap();
}

/// Returns a store with segments from the events 1, 4 and 5 on. The events 1 and 3 have the secret.
fn hotel() -> Place {
    let place = Place::new();
    let moved = OwnedDraft::new("moved", "/hotel", SECRET).tag("ann").tag("room:1");
    let long = [OwnedDraft::new("cleaned", "/hotel", [b'x'; 600])];
    append(&place, &[&[registered("ann"), registered("bob"), moved], &long, &long]);
    assert_eq!(place.segments().len(), 3);
    place
}

fn trim_to(place: &Place, first: u64) {
    let journal = open(place);
    journal.trim_to(Seq::new(first)).unwrap();
    journal.close().unwrap();
}

fn erase(place: &Place, tag: &str) -> Ran {
    place.run("erase", &["--tag", tag, "--yes"])
}

fn events(place: &Place) -> Vec<OwnedEvent> {
    open(place).events(..).map(Result::unwrap).collect()
}

fn files_with_secret(place: &Place) -> Vec<String> {
    let has_secret = |bytes: &[u8]| memchr::memmem::find(bytes, SECRET.as_bytes()).is_some();
    place.files().into_iter().filter(|(_, bytes)| has_secret(bytes)).map(|(name, _)| name).collect()
}

#[track_caller]
fn assert_clean(place: &Place) {
    assert_eq!(files_with_secret(place), [""; 0]);
    assert_eq!(place.run("verify", &[]).code, 0);
}

fn change_file(place: &Place, name: &str, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(place.path(name)).unwrap();
    change(&mut bytes);
    fs::write(place.path(name), bytes).unwrap();
}

/// Runs `COMMAND FROM --to TO FLAGS`.
fn copy(command: &str, from: &Place, to: &Place, flags: &[&str]) -> Ran {
    from.run(command, &[&["--to", to.journal.to_str().unwrap()], flags].concat())
}
