//! `compact` drops what the request covers and nothing else, and refusals name a way that works.

use std::fs;

use strandline::Directory;
use strandline::bus::{BusSettings, EventBus, Retention};

use crate::program::{Place, let_events_age};

fn remove_oldest(place: &Place) {
    fs::remove_file(place.path(place.segments().keys().next().unwrap())).unwrap();
}

fn back_up(place: &Place) -> i32 {
    place.run("backup", &["--to", place.sibling("copy").to_str().unwrap()]).code
}

#[test]
fn missing_events_count_as_trimmed_only_if_a_later_event_is_dropped() {
    let place = Place::new();
    place.append(4_096, vec!["1".to_string(); 400]);
    assert_eq!(back_up(&place), 0);
    remove_oldest(&place);
    for flags in [["--through", "5"], ["--max-size", "9MiB"], ["--max-age", "1d"]] {
        assert!(!place.run("compact", &flags).err.contains("as dropped too"));
        assert_eq!((place.run("doctor", &[]).code, back_up(&place)), (1, 1));
    }
    let_events_age();
    assert!(
        place.run("compact", &["--max-age", "0ms", "--dry-run"]).err.contains("would count as dropped too")
    );
    assert_eq!(back_up(&place), 1);
    assert!(place.run("compact", &["--max-age", "0ms"]).err.contains("the missing events 1 to"));
    assert_eq!((place.run("doctor", &[]).code, back_up(&place)), (0, 0));
}

#[test]
fn an_age_does_not_cover_missing_events_that_may_be_younger() {
    let place = Place::new();
    let (directory, config) = (Directory::open(&place.journal).unwrap(), strandline::Config::default());
    let config = strandline::Config { segment_bytes: 4_096, ..config };
    let (journal, _) = strandline::EventJournal::open_with(&directory, "event-journal", config).unwrap();
    journal.append(strandline::EventDraft::new("t", "s", b"young")).unwrap();
    let old = strandline::Timestamp::from_millis(1_000);
    for _ in 0..200 {
        journal.append(strandline::EventDraft::new("t", "s", b"old").at(old)).unwrap();
    }
    drop((journal, directory));
    remove_oldest(&place);
    assert_eq!(place.run("compact", &["--max-age", "1d", "--json"]).json()[0]["dropped"], 0);
    assert_eq!(place.run("doctor", &[]).code, 1);
}

#[test]
fn a_bus_opens_after_the_command_that_its_refusal_names() {
    let place = Place::new();
    place.record(&format!("\"{}\"\n", "x".repeat(1_000)).repeat(4_000));
    let retention = Retention { age_ms_max: None, compact_above: 2 << 20, bytes_max: 2 << 20 };
    let open = || {
        EventBus::open_with(&Directory::open(&place.journal).unwrap(), BusSettings::with_retention(retention))
    };
    let refusal = open().map(drop).unwrap_err().to_string();
    let (_, flags) = refusal.trim_end_matches('`').split_once("`strandline compact DIR ").unwrap();
    let flags: Vec<_> = flags.split(' ').collect();

    place.run("compact", &["--through", "4001"]).fails(2, &["the newest one is 4000"]);
    place.run("compact", &[&flags[..], &["--dry-run"]].concat()).succeeds();
    assert_eq!(place.verdict()["first"], 1);
    place.run("compact", &flags).succeeds();
    assert_eq!(place.verdict()["first"], flags[1].parse::<u64>().unwrap() + 1);
    open().unwrap().0.close().unwrap();
    assert!(place.segments().values().map(Vec::len).sum::<usize>() < 5 << 19);
}

#[test]
fn a_restore_that_ends_before_the_first_event_can_be_repeated_with_a_later_one() {
    let place = Place::new();
    place.record(&"1\n".repeat(20));
    place.run("compact", &["--through", "10"]).succeeds();
    let to = place.sibling("new");
    let restore = |until| place.run("restore", &["--to", to.to_str().unwrap(), "--until", until]);
    restore("5").fails(2, &["begins with event 11"]);
    assert_eq!(restore("15").succeeds().json()[0]["last"], 15);
}
