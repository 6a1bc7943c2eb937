//! The stored side files are used. A bus rebuilds those that it cannot use, which no other test would notice.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use serde_json::Value;
use strandline::bus::{BusSettings, EventBus};
use strandline::{Directory, EventStore, Filter, Query, Verify};
use strandline_testkit::wait_until;

use crate::place::{Place, files, json_lines};
use crate::probe::Answer;
use crate::stored::{STORE_RELEASES, WRITER_OF_BLOCKS, WRITER_OF_TAGS};

const SEGMENT: &str = "indexed-bus/event-journal-00000000000000000001.seg";
const TAGGED_SEGMENT: &str = "version-4/event-journal-00000000000000000001.seg";
/// The number of events that `write/indexed.rs` appends.
const EVENTS: u64 = 330;

fn side_file(place: &Place, suffix: &str) -> File {
    File::options().write(true).open(place.path(&format!("{SEGMENT}.{suffix}"))).unwrap()
}

/// Publishes all stored events again, each in its domain, and then a new one. Returns their numbers, sorted.
fn publish_again(place: &Place, verify: &str) -> Vec<u64> {
    let (server, address) = place.serve(&format!("indexed-bus --verify {verify}"));
    let all = json_lines(&place.run("strandline cat indexed-bus --journal event-journal"));
    let payloads = json_lines(&place.run("strandline cat indexed-bus --journal event-journal -o payload"));
    let mut numbers = Vec::new();
    for domain in 1..=3 {
        let of_domain = all.iter().zip(&payloads).filter(|(event, _)| event["domain"] == domain);
        let batch = Value::from_iter(of_domain.map(|(_, payload)| payload.clone())).to_string();
        let line = format!("POST /v1/events?domain={domain}");
        let request = (&*line, "Content-Type: application/cloudevents-batch+json", &*batch);
        let answer: Value = serde_json::from_str(&Answer::request(&address, request).finish().1).unwrap();
        numbers.extend(answer["sequences"].as_array().unwrap().iter().filter_map(Value::as_u64));
    }
    let published = json_lines(&place.feed(&format!("strandline pub {address} --ack"), "\"new\"\n"));
    numbers.extend(published[0].as_u64());
    server.terminate();
    numbers.sort_unstable();
    numbers
}

/// Serves the bus with its stored size limit, and returns the body of its answer to an event.
fn answer_to(place: &Place, event: &str) -> Value {
    let (server, address) = place.serve("indexed-bus --verify tail");
    let request = ("POST /v1/events", "Content-Type: application/cloudevents+json", event);
    let (_, body) = Answer::request(&address, request).finish();
    server.terminate();
    serde_json::from_str(&body).unwrap()
}

/// Returns event 100, and changes its data in the sealed segment.
fn corrupt_event(place: &Place) -> String {
    let event =
        place.run("strandline cat indexed-bus --journal event-journal -o payload --after 99 --limit 1");
    let mut bytes = fs::read(place.path(SEGMENT)).unwrap();
    let at = bytes.windows(9).position(|window| window == b"event 100").unwrap();
    bytes[at] ^= 1;
    fs::write(place.path(SEGMENT), bytes).unwrap();
    event
}

fn open_unverified(place: &Place) -> Result<EventBus, strandline::bus::BusOpenError> {
    let mut settings = BusSettings::keep_all();
    settings.events.verify = Verify::Tail;
    Ok(EventBus::open_with(&Directory::open(place.path("indexed-bus")).unwrap(), settings)?.0)
}

/// Returns the data of 648618e7 after a server has replaced its index of version 1.
fn with_new_index() -> Place {
    with_replaced_index("648618e7", b"SLIX\x01")
}

fn with_replaced_index(release: &str, old_magic: &[u8]) -> Place {
    let place = Place::with_data(release);
    let read = |suffix| fs::read(place.path(&format!("{SEGMENT}.{suffix}"))).unwrap_or_default();
    let ids = read("ids");
    assert!(read("index").starts_with(old_magic));
    let (server, _) = place.serve("indexed-bus --verify tail");
    wait_until("the index is built again", || read("index").starts_with(b"SLIX\x03"));
    server.terminate();
    assert_eq!(read("ids"), ids);
    place
}

/// Returns the indexes that this code has built in place of those of versions 1 and 2.
fn with_usable_indexes() -> [Place; 2] {
    [with_new_index(), with_replaced_index("fcdb7779", b"SLIX\x02")]
}

#[test]
fn an_index_of_version_1_or_2_is_not_trusted() {
    for release in ["648618e7", "fcdb7779"] {
        let place = Place::with_data(release);
        corrupt_event(&place);
        assert!(open_unverified(&place).is_err(), "{release}");
    }
}

#[test]
fn a_server_recognises_every_event_and_writes_no_side_file_again() {
    let long_ago = SystemTime::UNIX_EPOCH + Duration::from_secs(1_000_000_000);
    for verify in ["all", "tail", "quick"] {
        for place in with_usable_indexes() {
            let files = || ["index", "ids"].map(|suffix| side_file(&place, suffix));
            let [index, ids] = files();
            ids.set_modified(long_ago).unwrap();
            assert_eq!(publish_again(&place, verify), Vec::from_iter(1..=EVENTS + 1));
            // The server sets the time of an index. This handle would not reach a file that it has written again.
            index.set_modified(long_ago).unwrap();
            assert_eq!(
                files().map(|file| file.metadata().unwrap().modified().unwrap()),
                [long_ago; 2],
                "{verify}"
            );
        }
    }
}

#[test]
fn the_stored_index_selects_what_a_full_scan_selects() {
    for place in [Place::with_data("648618e7"), with_new_index(), Place::with_data("fcdb7779")] {
        assert_selects_as_a_scan(&place);
    }
}

fn assert_selects_as_a_scan(place: &Place) {
    let all = json_lines(&place.run("strandline cat indexed-bus --journal event-journal"));
    let bus = open_unverified(place).unwrap();
    for (member, value, filter) in [
        ("source", "/accounts/3".into(), Filter::all().source("/accounts/3")),
        ("type", "t1".into(), Filter::all().event_type("t1")),
        ("domain", Value::from(2), Filter::all().domain(2)),
    ] {
        let scanned = all.iter().filter(|event| event[member] == value);
        let scanned = Vec::from_iter(scanned.map(|event| event["sequence"].as_u64().unwrap()));
        assert!(!scanned.is_empty(), "{member}");
        assert_eq!(Vec::from_iter(bus.events().select(filter).map(|it| it.unwrap().seq().get())), scanned);
    }
}

#[test]
fn only_the_stored_index_lets_a_bus_open_without_reading_its_segment() {
    for place in with_usable_indexes() {
        corrupt_event(&place);
        open_unverified(&place).unwrap().close().unwrap();
        side_file(&place, "index").set_len(0).unwrap();
        assert!(open_unverified(&place).is_err());
    }
}

#[test]
fn only_the_stored_ids_identify_an_event_that_cannot_be_read() {
    for place in with_usable_indexes() {
        let event = corrupt_event(&place);
        let refusal = answer_to(&place, &event);
        assert!(refusal.to_string().contains("event 100 has the same source and id"), "{refusal}");
        side_file(&place, "ids").set_len(0).unwrap();
        assert_eq!(answer_to(&place, &event)["sequence"], EVENTS + 1);
    }
}

/// Returns the numbers of the events that `write/tagged.rs` gives the tag `course:1`.
fn course_1() -> Vec<u64> {
    (1..=210).filter(|number| number % 7 == 1 && number % 3 != 0).collect()
}

fn select_course_1(store: &EventStore) -> Vec<u64> {
    let events = store.select(Query::tagged("course:1")).load().unwrap();
    events.iter().map(|event| event.seq().get()).collect()
}

#[test]
fn a_reader_ignores_an_index_of_version_2_and_a_store_replaces_it() {
    for writer in [WRITER_OF_TAGS, "fcdb7779"] {
        let place = Place::with_data(writer);
        let index = || fs::read(place.path(&format!("{TAGGED_SEGMENT}.index"))).unwrap_or_default();
        let stored = index();
        assert!(stored.starts_with(b"SLIX\x02"), "{writer}");

        let lines = json_lines(&place.run("strandline cat version-4 --journal event-journal --tag course:1"));
        let read = Vec::from_iter(lines.iter().map(|event| event["sequence"].as_u64().unwrap()));
        assert_eq!(read, course_1(), "{writer}");
        assert_eq!(index(), stored, "{writer}");

        let store = EventStore::open(place.path("version-4")).unwrap();
        assert_eq!(select_course_1(&store), course_1(), "{writer}");
        wait_until("the index is built again", || index().starts_with(b"SLIX\x03"));
    }
}

#[test]
fn a_store_uses_the_stored_index_of_version_3() {
    let place = Place::with_data(WRITER_OF_BLOCKS);
    let segment = place.path(TAGGED_SEGMENT);
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(9).position(|window| window == b"event 100").unwrap();
    bytes[at] ^= 1;
    fs::write(&segment, bytes).unwrap();

    let store = EventStore::open(place.path("version-4")).unwrap();
    assert_eq!(select_course_1(&store), course_1());
    drop(store);
    fs::remove_file(segment.with_extension("seg.index")).unwrap();
    assert!(EventStore::open(place.path("version-4")).is_err());
}

#[test]
fn a_store_uses_the_index_that_a_released_server_wrote() {
    for release in STORE_RELEASES {
        assert_index_is_used(&Place::with_data(release));
    }
}

fn assert_index_is_used(place: &Place) {
    let directory = place.path("indexed-store");
    let index = files(&directory).into_iter().find(|file| file.ends_with(".index")).unwrap();
    let index = directory.join(index);
    assert!(fs::read(&index).unwrap().starts_with(b"SLIX\x03"));
    let segment = index.with_extension("");
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(9).position(|window| window == br#"{"n":200}"#).unwrap();
    bytes[at] ^= 1;
    fs::write(&segment, bytes).unwrap();

    let store = EventStore::open(&directory).unwrap();
    let odd = store.select(Query::tagged("odd")).load().unwrap();
    assert!(odd.iter().map(|event| event.seq().get()).eq((1..600).step_by(2)));
    drop(store);
    fs::remove_file(index).unwrap();
    assert!(EventStore::open(&directory).is_err());
}
