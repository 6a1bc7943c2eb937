//! `compact` drops what the request covers and nothing else, and refusals name a way that works.

use std::fs;
use std::process::Command;

use strandline::Directory;
use strandline::bus::{BusSettings, EventBus, Retention};

use crate::http::serve;
use crate::program::{Place, feed, let_events_age};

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
    assert_eq!((place.run("doctor", &[]).code, back_up(&place)), (1, 1));
    place.run("accept-loss", &[]).succeeds();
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

fn publish_large(bus: &EventBus, count: usize) {
    (0..count)
        .for_each(|_| _ = bus.publish(strandline::EventDraft::new("t", "s", &[b'1'; 100_000])).unwrap());
}

#[test]
fn a_plain_journal_keeps_all_events_until_it_gets_a_limit() {
    let place = Place::new();
    place.record("1\n");
    EventBus::open(&place.journal).unwrap().close().unwrap();
    let bus = EventBus::open(&place.journal).unwrap();
    publish_large(&bus, 550);
    bus.compact().unwrap();
    assert_eq!(bus.events().first().get(), 1);
}

#[test]
fn a_running_bus_has_the_plan_of_the_stopped_one() {
    let place = Place::new();
    let retention = Retention { age_ms_max: None, compact_above: 40 << 20, bytes_max: 40 << 20 };
    let directory = Directory::open(&place.journal).unwrap();
    publish_large(&EventBus::open_with(&directory, BusSettings::with_retention(retention)).unwrap().0, 120);
    drop(directory);
    let plans = || {
        let plan = |size| {
            place.run("compact", &["--max-size", size, "--dry-run", "--json"]).json()[0]["first"].clone()
        };
        ["2MiB", "5MiB", "7MiB", "9MiB"].map(plan)
    };
    let stopped = plans();
    let _server = serve(&place, "127.0.0.1:0", &[]);
    assert_eq!(plans(), stopped);
}

#[test]
fn a_server_drops_nothing_unless_that_frees_a_file() {
    let place = Place::new();
    place.append(2 << 20, vec!["x".repeat(100_000); 50]);
    let _server = serve(&place, "127.0.0.1:0", &[]);
    place.run("compact", &["--max-size", "4MiB", "--max-age", "30d"]).fails(2, &["nothing was dropped"]);
    let refused = place.run("compact", &["--max-size", "4MiB"]);
    refused.fails(2, &["nothing was dropped"]);
    assert_eq!(place.run("export", &["--limit", "1"]).json()[0]["sequence"], 1);
    let size = refused.err.split("a size of ").nth(1).unwrap().split(' ').next().unwrap();
    assert_eq!(place.run("compact", &["--max-size", size]).code, 0);
    strandline_testkit::wait_until("the oldest segment is removed", || !place.segment().exists());
}

#[test]
fn each_drop_from_a_stopped_journal_frees_its_space() {
    for flags in [["--through", "45"], ["--through", "50"], ["--max-age", "0ms"]] {
        let place = Place::new();
        place.append(64 << 20, vec!["x".repeat(100_000); 50]);
        let_events_age();
        place.run("compact", &flags).succeeds();
        assert!(place.segments().values().map(Vec::len).sum::<usize>() < 2 << 20, "{flags:?}");
    }
}

#[test]
#[cfg_attr(windows, ignore = "needs `ulimit`")]
fn a_full_disk_keeps_the_events_whose_space_cannot_be_freed() {
    for flags in [["--through", "45"], ["--through", "50"], ["--max-age", "0ms"]] {
        let place = Place::new();
        place.append(64 << 20, vec!["x".repeat(100_000); 50]);
        let_events_age();
        let mut limited = Command::new("sh");
        limited.args(["-c", "ulimit -f 2; exec \"$0\" compact \"$@\"", env!("CARGO_BIN_EXE_strandline")]);
        feed(limited.arg(&place.journal).args(flags), b"").fails(1, &["nothing was dropped"]);
        assert_eq!(place.verdict()["first"], 1);
    }
}
