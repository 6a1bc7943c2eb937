//! The text of a position that a release gave out still resumes, and only in its own history.

use std::fs;

use strandline::{EventDraft, EventJournal, Filter, Position, Query, ReadError};

use crate::place::Place;
use crate::stored::{RELEASES, WRITER_OF_IDS};

/// Returns the positions that the release has printed for a directory.
fn saved(place: &Place, directory: &str) -> Vec<Position> {
    let text = fs::read_to_string(place.path(&format!("{directory}.positions"))).unwrap();
    text.lines().map(|line| line.parse().unwrap()).collect()
}

#[test]
fn a_selection_continues_after_each_saved_position() {
    let place = Place::with_data("fcdb7779");
    for directory in ["bus", "restored-bus"] {
        let (journal, saved) = (EventJournal::open(place.path(directory)).unwrap(), saved(&place, directory));
        journal.append(EventDraft::new("t", "/shop", b"new")).unwrap();
        assert_eq!((saved[0], saved.len()), (Position::START, 15));
        for (seq, position) in (11..).zip(&saved[1..]) {
            let later = journal.matching(Query::of(Filter::all()).after(*position));
            assert_eq!(Vec::from_iter(later.map(|it| it.unwrap().seq().get())), Vec::from_iter(seq + 1..=25));
        }
    }
}

#[test]
fn a_restored_bus_refuses_only_the_positions_of_the_events_that_it_has_replaced() {
    let place = Place::with_data("fcdb7779");
    let restored = EventJournal::open(place.path("restored-bus")).unwrap();
    for position in saved(&place, "bus") {
        let resumed = restored.resume(position);
        match position.seq().get() {
            ..=20 => assert_eq!(resumed.unwrap(), position.seq()),
            _ => assert!(matches!(resumed, Err(ReadError::OtherHistory { .. })), "{resumed:?}"),
        }
    }
}

#[test]
fn rust_continues_after_a_position_that_python_saved() {
    for release in RELEASES.into_iter().skip_while(|release| *release != "fcdb7779") {
        let place = Place::with_data(release);
        let journal = EventJournal::open(place.path("python-shop")).unwrap();
        let after_milk = saved(&place, "python-shop")[1];
        let later = journal.matching(Query::tagged("tea").after(after_milk));
        assert_eq!(Vec::from_iter(later.map(|event| event.unwrap().seq().get())), [3], "{release}");
    }
}

#[test]
fn a_position_of_version_2_resumes_only_with_its_own_digest() {
    let place = Place::with_data(WRITER_OF_IDS);
    let journal = EventJournal::open(place.path("dropped-bus")).unwrap();
    let saved = saved(&place, "dropped-bus");
    let resumed = saved.iter().map(|position| journal.resume(*position).unwrap().get());
    assert_eq!(Vec::from_iter(resumed), [4, 5, 6]);

    let moved: Position = saved[0].to_string().replacen("4@", "5@", 1).parse().unwrap();
    assert!(journal.resume(moved).is_err());
}
