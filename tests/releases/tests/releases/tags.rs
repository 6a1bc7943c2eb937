//! The stored index of a journal with tags is used.

use std::fs;

use strandline::{Config, Directory, EventJournal, OwnedDraft, Query, Verify};

use crate::place::Place;
use crate::stored::{WRITER_OF_BLOCKS, WRITER_OF_TAGS};

#[test]
fn the_stored_index_finds_tags_without_reading_other_events() {
    let place = Place::with_data(WRITER_OF_BLOCKS);
    let segment = place.path("version-4/event-journal-00000000000000000001.seg");
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(9).position(|window| window == b"event 100").unwrap();
    bytes[at] ^= 1;
    fs::write(segment, bytes).unwrap();
    assert_finds_old_and_new_tags(&place);
}

#[test]
fn a_journal_with_an_index_of_version_2_finds_its_tags() {
    for release in [WRITER_OF_TAGS, "fcdb7779"] {
        assert_finds_old_and_new_tags(&Place::with_data(release));
    }
}

fn assert_finds_old_and_new_tags(place: &Place) {
    let config = Config { index_events: true, verify: Verify::Tail, ..Config::default() };
    let directory = Directory::open(place.path("version-4")).unwrap();
    let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
    journal.append_tagged(None, &[OwnedDraft::new("t", "/s", "").tag("course:1")]).unwrap();
    let found = journal.matching(Query::tagged("course:1")).map(|event| event.unwrap().seq().get());
    assert_eq!(Vec::from_iter(found), Vec::from_iter((1..=211).filter(|n| n % 7 == 1 && n % 3 != 0)));
}
