//! No opening trusts an index file that was made from another copy of its segment, and each full read removes it.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use strandline::bus::EventBus;
use strandline::{Config, Directory, EventJournal, EventStore, OwnedDraft, Query, Timestamp, Verify};

use crate::program::{NO_IDLE_MARK, Place};

const SEGMENT: &str = "event-journal-00000000000000000001.seg";
const INDEX: &str = "event-journal-00000000000000000001.seg.index";

/// What follows the indexed events.
#[derive(Clone, Copy, Debug)]
enum Later {
    Nothing,
    Event,
    Segment,
}

fn append(place: &Place, tags: &[&str], bytes: usize) {
    // The fixed seed makes all directories copies of one journal.
    let time = Timestamp::from_millis(1);
    let config = Config {
        verify: Verify::Quick,
        segment_bytes: 1_300_000,
        idle_mark_ms: NO_IDLE_MARK,
        ..Config::new(7, time)
    };
    let store = EventStore::open_with(&Directory::open(&place.journal).unwrap(), config).unwrap();
    for tag in tags {
        store.append(&[OwnedDraft::new("sold", "/s", "1".repeat(bytes)).tag(tag).at(time)]).unwrap();
    }
    store.close().unwrap();
}

fn store_of(seat: &str, later: Later) -> Place {
    let place = Place::new();
    append(&place, &[seat, "other"], 600_000);
    match later {
        Later::Nothing => {}
        Later::Event => append(&place, &["other"], 1),
        Later::Segment => append(&place, &["other", "other"], 200_000),
    }
    place
}

fn is_sold(place: &Place) -> bool {
    let store = EventStore::open(&place.journal).unwrap();
    let sales = store.select(Query::tagged("seat:1")).load().unwrap();
    store.close().unwrap();
    !sales.is_empty()
}

fn with_wrong_index(later: Later) -> Place {
    let place = store_of("seat:1", later);
    fs::copy(store_of("seat:2", later).path(INDEX), place.path(INDEX)).unwrap();
    place
}

/// Copies a file with its time, like `cp -a`.
fn copy_with_time(from: &Path, to: &Path) {
    fs::copy(from, to).unwrap();
    set_time(to, time_of(from));
}

fn time_of(path: &Path) -> SystemTime {
    fs::metadata(path).unwrap().modified().unwrap()
}

fn set_time(path: &Path, time: SystemTime) {
    fs::File::options().write(true).open(path).unwrap().set_modified(time).unwrap();
}

#[test]
fn a_quick_opening_finds_the_event_after_either_file_was_replaced() {
    let copies: [fn(&Path, &Path); 2] = [copy_with_time, |from, to| _ = fs::copy(from, to).unwrap()];
    for later in [Later::Nothing, Later::Event, Later::Segment] {
        for copy in copies {
            for replaces_index in [true, false] {
                let [sold, other] = ["seat:1", "seat:2"].map(|seat| store_of(seat, later));
                // The other copy was written an hour earlier, and its index is bound too.
                for path in [other.path(SEGMENT), other.path(INDEX)] {
                    set_time(&path, time_of(&path) - Duration::from_secs(3_600));
                }
                let (from, place, file) =
                    if replaces_index { (&other, &sold, INDEX) } else { (&sold, &other, SEGMENT) };
                copy(&from.path(file), &place.path(file));

                let found = place.run("cat", &["--tag", "seat:1"]);
                assert_eq!(found.text().lines().count(), 1, "{later:?}, {file}");
                assert!(is_sold(place), "{later:?}, {file}");
                assert!(is_sold(place), "{later:?}, {file}, after a writer");
            }
        }
    }
}

#[test]
fn a_check_reports_and_removes_only_a_wrong_index() {
    for later in [Later::Nothing, Later::Event, Later::Segment] {
        for command in ["doctor", "verify"] {
            let right = store_of("seat:1", later);
            right.run(command, &[]).succeeds();
            assert!(right.path(INDEX).exists());

            let place = with_wrong_index(later);
            let mut others = place.files();
            others.remove(INDEX);
            let ran = place.run(command, &[]);
            assert!(ran.code == 1 && ran.text().contains(INDEX), "{later:?}: {ran:?}");
            assert!(place.files() == others);
            assert!(is_sold(&place), "{later:?}, {command}");
            place.run(command, &[]).succeeds();
        }
    }
}

#[test]
fn each_writer_removes_a_wrong_index() {
    let writers: [fn(&Place); 3] = [
        |place| EventJournal::open(&place.journal).unwrap().close().unwrap(),
        |place| EventBus::open(&place.journal).unwrap().close().unwrap(),
        |place| place.record("1\n"),
    ];
    for later in [Later::Nothing, Later::Event, Later::Segment] {
        for (number, write) in writers.iter().enumerate() {
            let place = with_wrong_index(later);
            let wrong = fs::read(place.path(INDEX)).ok();
            write(&place);
            assert!(fs::read(place.path(INDEX)).ok() != wrong, "{later:?}, writer {number}");
            assert!(is_sold(&place), "{later:?}, writer {number}");
        }
    }
}

#[test]
fn verifying_the_tail_removes_a_wrong_index_of_the_newest_segment() {
    let place = with_wrong_index(Later::Event);
    place.feed("record", &["--verify", "tail"], b"1\n");
    assert!(is_sold(&place));
}
