use serde_json::json;
use strandline::bus::{BusSettings, EventBus, Retention};
use strandline::{Directory, EventDraft};
use strandline_core::Seq;

use crate::program::{Place, Ran};

/// Publishes this many events. The first one has number 1. Every third event has the source `third`.
fn publish(place: &Place, count: u64) -> EventBus {
    let directory = Directory::open(&place.journal).unwrap();
    let retention = Retention { age_ms_max: None, ..Retention::default() };
    let (bus, _) = EventBus::open_with(&directory, BusSettings::with_retention(retention)).unwrap();
    let payloads: Vec<_> = (1..=count).map(|n| n.to_string()).collect();
    let drafts = payloads.iter().enumerate().map(|(n, payload)| EventDraft {
        domain: if n < 2 { 7 } else { 1 },
        ..EventDraft::new("type", if (n + 1) % 3 == 0 { "third" } else { "other" }, payload.as_bytes())
    });
    bus.publish_all(drafts).unwrap();
    bus
}

fn sequences(ran: &Ran) -> Vec<u64> {
    ran.json().iter().map(|event| event["sequence"].as_u64().unwrap()).collect()
}

fn gap(ran: &Ran) -> serde_json::Value {
    assert_eq!((ran.code, &*ran.err, ran.lines().len()), (1, "", 1), "{ran:?}");
    ran.json().remove(0)
}

#[test]
fn up_to_the_limit_missed_events_are_printed_and_more_are_reported_as_a_gap() {
    let place = Place::new();
    publish(&place, 1_500).close().unwrap();
    for (after, count) in [(501, 999), (500, 1_000)] {
        let ran = place.run("replay", &["--after", &after.to_string(), "--limit", "1000"]);
        assert_eq!(sequences(ran.succeeds()), (after + 1..=1_500).collect::<Vec<_>>());
        assert_eq!(ran.lines().len(), count);
    }
    let too_many =
        json!({"gap": {"from": 500, "to": 1500, "count": 1001, "reason": "too_many", "resume_after": 1500}});
    assert_eq!(gap(&place.run("replay", &["--after", "499", "--limit", "1000"])), too_many);
    assert_eq!(gap(&place.run("replay", &["--after", "499"])), too_many, "the default limit is a thousand");
    assert_eq!(place.run("replay", &["--after", "499", "--limit", "1001"]).succeeds().lines().len(), 1_001);
    assert_eq!(place.run("replay", &["--after", "1500", "--limit", "0"]).succeeds().text(), "");

    crate::http::serve(&place, "127.0.0.1:0", &[]).0.stop();
    assert_eq!(place.run("replay", &["--after", "1"]).succeeds().lines().len(), 1_499);
}

#[test]
fn only_matching_events_are_counted_and_printed() {
    let place = Place::new();
    publish(&place, 1_500).close().unwrap();
    let third = place.run("replay", &["--after", "0", "--source", "third", "--limit", "500"]);
    assert_eq!(sequences(third.succeeds()), (1..=500).map(|n| n * 3).collect::<Vec<_>>());
    let ran = place.run("replay", &["--after", "0", "--source", "third", "--limit", "499"]);
    let too_many = json!({"from": 1, "to": 1500, "count": 500, "reason": "too_many", "resume_after": 1500});
    assert_eq!(gap(&ran)["gap"], too_many);
    let both = place.run("replay", &["--after", "1490", "--source", "third", "--source", "other"]);
    assert_eq!(sequences(both.succeeds()), (1_491..=1_500).collect::<Vec<_>>());
    let domain = place.run("replay", &["--after", "1", "--domain", "7", "-o", "payload"]);
    assert_eq!(domain.succeeds().text(), "2\n");
    assert_eq!(place.run("replay", &["--after", "0", "--type", "none"]).succeeds().text(), "");
    assert_eq!(place.run("replay", &["--after", "0", "--domain", "0"]).code, 2);
}

#[test]
fn removed_events_are_a_gap() {
    let place = Place::new();
    let bus = publish(&place, 20);
    bus.events().trim_to(Seq::new(11)).unwrap();
    bus.close().unwrap();
    assert_eq!(sequences(place.run("replay", &["--after", "10"]).succeeds()), (11..=20).collect::<Vec<_>>());
    let expired =
        |from: u64| json!({"from": from, "to": 20, "count": null, "reason": "expired", "resume_after": 20});
    assert_eq!(gap(&place.run("replay", &["--after", "9"]))["gap"], expired(10));
    assert_eq!(gap(&place.run("replay", &["--after", "1"]))["gap"], expired(2));

    let all = place.run("replay", &["--after", "0"]);
    let dropped = json!({"from": 1, "to": 10, "count": null, "reason": "expired", "resume_after": 10});
    assert_eq!((all.code, &all.json()[0]["gap"]), (1, &dropped));
    assert_eq!(all.json()[1..], place.run("replay", &["--after", "10"]).json());
}

#[test]
fn a_position_past_the_end_is_a_gap() {
    let place = Place::new();
    publish(&place, 3).close().unwrap();
    assert_eq!(sequences(place.run("replay", &["--after", "0"]).succeeds()), [1, 2, 3]);
    assert_eq!(place.run("replay", &["--after", "3"]).succeeds().text(), "");
    for after in ["4", "18446744073709551615"] {
        let beyond = json!({"from": 1, "to": 3, "count": null, "reason": "past_end", "resume_after": 3});
        assert_eq!(gap(&place.run("replay", &["--after", after]))["gap"], beyond);
    }
    let empty = Place::new();
    publish(&empty, 0).close().unwrap();
    assert_eq!(empty.run("replay", &["--after", "0"]).succeeds().text(), "");
    let beyond = json!({"from": 1, "to": 0, "count": null, "reason": "past_end", "resume_after": 0});
    assert_eq!(gap(&empty.run("replay", &["--after", "1"]))["gap"], beyond);
}

#[test]
fn replay_works_while_the_bus_is_open() {
    let place = Place::new();
    let bus = publish(&place, 5);
    // The events are printed even if the newest ones are not proven durable yet.
    let ran = place.run("replay", &["--after", "3"]);
    assert_eq!((ran.code, sequences(&ran)), (0, vec![4, 5]), "{ran:?}");
    let beyond = place.run("replay", &["--after", "6"]);
    assert_eq!((beyond.code, &beyond.json()[0]["gap"]["reason"]), (1, &json!("past_end")));
    bus.close().unwrap();
}

#[test]
fn replay_reports_a_corrupt_journal_as_cat_does() {
    let place = Place::new();
    place.run("replay", &["--after", "0"]).fails(2, &["no such file"]);
    std::fs::create_dir(&place.journal).unwrap();
    place.run("replay", &["--after", "0"]).fails(2, &["no journal event-journal"]);
    // One commit. With several, a mark between them would make the later events readable.
    let journal = strandline::EventJournal::open(&place.journal).unwrap();
    let events = [b"1", b"2", b"3"].map(|payload| EventDraft::new("event", "stdin", payload));
    journal.append_all(events).unwrap();
    journal.close().unwrap();
    let mut bytes = std::fs::read(place.segment()).unwrap();
    let at = bytes.windows(5).position(|window| window == b"stdin").unwrap();
    bytes[at] ^= 1;
    std::fs::write(place.segment(), bytes).unwrap();
    let (replay, cat) = (place.run("replay", &["--after", "0"]), place.run("cat", &[]));
    assert_eq!((replay.code, &replay.err, &replay.out), (1, &cat.err, &cat.out));
    let beyond = place.run("replay", &["--after", "2"]);
    assert_eq!(
        (beyond.code, &beyond.err, beyond.text()),
        (1, &cat.err, ""),
        "the corruption must be reported, not a gap with the reason past_end"
    );
    let file = crate::program::feed(
        crate::program::program("replay").arg(place.segment()).args(["--after", "0"]),
        b"",
    );
    file.fails(2, &["is a file"]);
}
