use std::path::Path;

use serde_json::{Value, json};
use strandline::bus::{BusSettings, EventBus, Filter, Received, Retention, SubscribeRequest};
use strandline::{Directory, EventDraft};
use strandline_core::Seq;

use crate::program::{NO_IDLE_MARK, Place, feed, let_events_age, program};

/// Opens a bus whose newest events get no mark while it is idle.
fn open(path: &Path, bytes_max: u64) -> EventBus {
    let retention = Retention { age_ms_max: None, compact_above: bytes_max, bytes_max };
    let mut settings = BusSettings::with_retention(retention);
    settings.events.idle_mark_ms = NO_IDLE_MARK;
    EventBus::open_with(&Directory::open(path).unwrap(), settings).unwrap().0
}

fn draft(payload: &[u8]) -> EventDraft<'_> {
    EventDraft::new("type", "source", payload)
}

/// Creates a bus with this many events of a thousand bytes. The subscriber `context` has acknowledged 3 of
/// them. The filter of `audit` matches no event.
fn bus(place: &Place, events: usize) -> EventBus {
    let bus = open(&place.journal, 1 << 20);
    let mut context = bus.subscribe(SubscribeRequest::durable("context")).unwrap();
    let nothing = Filter::all().source("nobody").event_type("a").event_type("b").domain(9);
    bus.subscribe(SubscribeRequest::durable("audit").filter(nothing)).unwrap();
    bus.publish_all(std::iter::repeat_n(draft(&[b'7'; 1_000]), events)).unwrap();
    while let Received::Events(_) = context.recv(Some(std::time::Duration::ZERO)).unwrap() {}
    context.acknowledge(Seq::new(3)).unwrap();
    bus
}

fn subscriptions(place: &Place) -> Vec<Value> {
    let ran = place.run("subscriptions", &["--json"]);
    assert_eq!((ran.code, ran.lines().len()), (0, 1), "{ran:?}");
    ran.json()[0]["subscriptions"].as_array().unwrap().clone()
}

#[test]
fn every_subscription_is_listed_with_its_position() {
    let place = Place::new();
    bus(&place, 10).close().unwrap();
    let listed = subscriptions(&place);
    assert_eq!(listed.len(), 2);
    let context = &listed[0];
    assert_eq!((&context["name"], &context["state"]), (&json!("context"), &json!("SUSPENDED")));
    assert_eq!(
        (&context["acknowledged"], &context["pins"], &context["gap"]),
        (&json!(3), &json!(4), &Value::Null)
    );
    assert_eq!((&context["lag_events"], &context["filter"]), (&json!(7), &json!({})));
    assert!(context["lag_bytes"].as_u64().unwrap() > 7_000, "{context}");
    assert!(context["since"].as_str().unwrap().ends_with('Z'), "{context}");
    let wanted = json!({"domains": [9], "sources": ["nobody"], "types": ["a", "b"]});
    assert_eq!(
        (&listed[1]["filter"], &listed[1]["lag_events"], &listed[1]["pins"]),
        (&wanted, &json!(0), &Value::Null)
    );

    let table = place.run("subscriptions", &[]);
    let lines = table.succeeds().lines();
    assert_eq!(lines.len(), 3);
    assert!(lines[0].starts_with("name     state      since"), "{table:?}");
    assert!(lines[1].starts_with("context  SUSPENDED  ") && lines[1].contains("  all"), "{table:?}");
    assert!(lines[2].contains("domain 9, source nobody, type a|b"), "{table:?}");
}

#[test]
fn an_acknowledged_event_without_a_mark_is_not_reported_as_a_gap() {
    let place = Place::new();
    let bus = bus(&place, 10);
    for n in 11..=30 {
        bus.publish(draft(b"x")).unwrap();
        bus.force_acknowledge("context", Seq::new(n)).unwrap();
        // No mark proves this event durable yet. A mark is a part of the journal that states which events are
        // durable.
        let context = &subscriptions(&place)[0];
        assert_eq!((&context["acknowledged"], &context["gap"]), (&json!(n), &Value::Null));
        assert_eq!((&context["lag_events"], &context["pins"]), (&json!(0), &Value::Null));
    }
    bus.close().unwrap();
}

#[test]
fn a_bus_without_its_old_events_reports_a_gap() {
    let place = Place::new();
    bus(&place, 10).close().unwrap();
    std::fs::remove_file(place.segment()).unwrap();
    place.run("subscriptions", &[]).fails(2, &["holds subscriptions but no events"]);
    place.feed("record", &[], b"1\n").fails(1, &["the newest files are missing"]);
    // An older copy of the events takes their place.
    let older = Place::new();
    older.record("1\n2\n");
    std::fs::copy(older.segment(), place.segment()).unwrap();
    std::fs::remove_file(place.path("event-journal.manifest")).unwrap();
    let beyond = json!({"from": 1, "to": 2, "count": null, "reason": "past_end", "resume_after": 2});
    assert_eq!(subscriptions(&place)[0]["gap"], beyond);
    let table = place.run("subscriptions", &[]);
    assert!(table.succeeds().text().contains("1 to 2 (unknown, past_end)"), "{table:?}");
}

#[test]
fn a_missing_bus_and_a_bus_without_subscriptions_are_reported() {
    let place = Place::new();
    place.run("subscriptions", &[]).fails(2, &["no such file"]);
    std::fs::create_dir(&place.journal).unwrap();
    for command in ["subscriptions", "compact", "ack"] {
        let flags: &[&str] = match command {
            "compact" => &["--max-size", "1MiB"],
            "ack" => &["context", "1", "--force"],
            _ => &[],
        };
        place.run(command, flags).fails(2, &["there is no event bus in"]);
    }
    assert!(place.files().is_empty());
    place.record("1\n");
    let ran = place.run("subscriptions", &[]);
    assert_eq!((ran.code, ran.text()), (0, ""));
    assert!(ran.err.contains("there is no durable subscription"), "{ran:?}");
    let ran = place.run("subscriptions", &["--json"]);
    assert_eq!((ran.code, ran.text()), (0, "{\"subscriptions\":[]}\n"));
}

#[test]
fn corrupt_journals_are_reported_by_name() {
    let place = Place::new();
    bus(&place, 10).close().unwrap();
    let sound = place.files();
    for (name, what) in [("event-journal", "source"), ("subscriptions", "context")] {
        let file = place.path(sound.keys().find(|file| file.starts_with(name)).unwrap());
        let mut bytes = std::fs::read(&file).unwrap();
        let at = bytes.windows(what.len()).position(|window| window == what.as_bytes()).unwrap();
        bytes[at] ^= 1;
        std::fs::write(&file, bytes).unwrap();
        let damaged = place.files();
        place.run("subscriptions", &[]).fails(1, &[name, "stopped before record"]);
        place.run("compact", &["--max-size", "1MiB"]).fails(1, &[name]);
        place.run("ack", &["context", "5", "--force"]).fails(1, &[name]);
        assert_eq!(place.files(), damaged);
        std::fs::write(&file, &sound[&*file.file_name().unwrap().to_string_lossy()]).unwrap();
    }
}

#[test]
fn ack_skips_events_for_a_disconnected_subscriber() {
    let place = Place::new();
    bus(&place, 10).close().unwrap();
    let before = place.files();
    place
        .run("ack", &["context", "7"])
        .fails(2, &["up to 3", "skip events 4 to 7. Of these, the journal still has 4", "--force"]);
    place
        .run("ack", &["context", "2"])
        .fails(2, &["already acknowledged up to 3", "nothing would be skipped"]);
    place.run("ack", &["context", "11", "--force"]).fails(2, &["the next event will be 11"]);
    place.run("ack", &["nobody", "7", "--force"]).fails(2, &["no durable subscription \"nobody\""]);
    assert_eq!(place.files(), before);
    let done = place.run("ack", &["context", "7", "--force"]);
    assert_eq!(done.succeeds().text(), "{\"name\":\"context\",\"acknowledged\":7,\"skipped\":4}\n");
    assert_eq!(
        (&subscriptions(&place)[0]["acknowledged"], &subscriptions(&place)[0]["pins"]),
        (&json!(7), &json!(8))
    );
    let back = place.run("ack", &["context", "5", "--force"]);
    assert_eq!(
        back.succeeds().text(),
        "{\"name\":\"context\",\"acknowledged\":7,\"skipped\":0}\n",
        "the position never moves back"
    );
}

#[test]
fn a_subscription_can_be_removed() {
    let place = Place::new();
    let open = bus(&place, 10);
    place.run("subscriptions", &["--remove", "context"]).fails(2, &["already open for writing"]);
    open.close().unwrap();
    place.run("subscriptions", &["--remove", "nobody"]).fails(2, &["no durable subscription \"nobody\""]);
    let removed = place.run("subscriptions", &["--remove", "context"]);
    assert_eq!(removed.succeeds().text(), "{\"removed\":\"context\",\"lag_events\":7}\n");
    let names: Vec<_> = subscriptions(&place).iter().map(|status| status["name"].clone()).collect();
    assert_eq!(names, ["audit"]);
    for command in ["cat", "tail"] {
        assert_eq!(
            place.run(command, &[]).succeeds().lines().len(),
            10,
            "the default journal of a bus has the events"
        );
    }
    assert!(place.run("verify", &[]).succeeds().text().contains("event-journal (PCPJ): 10 records"));
}

#[test]
fn ack_drops_no_event() {
    let place = Place::new();
    // Fills a bus up to its limit of 1 MiB. The subscriber needs all retained events.
    let full = open(&place.journal, 1 << 20);
    full.publish_all(std::iter::repeat_n(draft(&[b'7'; 1_000]), 2_000)).unwrap();
    // Applies retention now, so that it drops nothing after the subscriber connects.
    full.compact().unwrap();
    let first = full.events().first();
    drop(full.subscribe(SubscribeRequest::durable("context").after(first.get() - 1)).unwrap());
    full.close().unwrap();
    drop(full);
    assert!(first > Seq::new(1), "retention has dropped events");
    assert_eq!(subscriptions(&place)[0]["pins"], json!(first.get()));
    let acknowledged = first.get() + 20;
    place.run("ack", &["context", &acknowledged.to_string(), "--force"]).succeeds();
    let again = open(&place.journal, 1 << 20);
    assert_eq!(again.events().first(), first);
    assert_eq!(again.subscriptions()[0].acknowledged, Seq::new(acknowledged));
    again.close().unwrap();
}

#[test]
fn ack_and_compact_refuse_an_open_bus() {
    let place = Place::new();
    let bus = bus(&place, 10);
    place.run("ack", &["context", "7", "--force"]).fails(2, &["already open for writing"]);
    place.run("compact", &["--max-size", "1MiB"]).fails(2, &["already open for writing"]);
    assert_eq!(bus.subscriptions()[0].acknowledged, Seq::new(3));
    bus.close().unwrap();
}

#[test]
fn a_dry_run_reports_what_compact_drops_and_changes_nothing() {
    let place = Place::new();
    let large = open(&place.journal, 64 << 20);
    drop(large.subscribe(SubscribeRequest::durable("context").after(0)).unwrap());
    large.publish_all(std::iter::repeat_n(draft(&[b'7'; 100_000]), 60)).unwrap();
    large.close().unwrap();
    drop(large);
    let before = place.files();
    let bytes: u64 = before.values().map(|file| file.len() as u64).sum();
    let dry =
        place.run("compact", &["--max-size", "4MiB", "--dry-run", "--json"]).succeeds().json().remove(0);
    assert!(place.files() == before, "the files were changed");
    assert_eq!((&dry["dry_run"], &dry["bytes"]), (&json!(true), &json!({"before": bytes, "after": null})));
    let dropped = dry["dropped"].as_u64().unwrap();
    assert!((10..60).contains(&dropped), "{dry}");
    assert_eq!(dry["losses"], json!([{"name": "context", "events": dropped}]));
    assert_eq!(dry["events"], json!({"before": 60, "after": 60 - dropped}));

    let done = place.run("compact", &["--max-size", "4MiB", "--json"]).succeeds().json().remove(0);
    for same in ["first", "dropped", "events", "losses"] {
        assert_eq!(done[same], dry[same], "{same}");
    }
    let after: u64 = place.files().values().map(|file| file.len() as u64).sum();
    assert_eq!(done["bytes"], json!({"before": bytes, "after": after}));
    assert!(after <= 4 << 20, "{after}");
    let context = &subscriptions(&place)[0];
    let first = dropped + 1;
    let gap = json!({"from": 1, "to": 60, "count": 60, "reason": "expired", "resume_after": 60});
    assert_eq!((&context["state"], &context["gap"]), (&json!("EXPIRED"), &gap));
    assert_eq!(
        place.run("stat", &["--journal", "event-journal", "--json"]).json()[0]["journals"][0]["first"],
        first
    );
    let more = place.run("compact", &["--through", "60", "--dry-run", "--json"]).succeeds().json().remove(0);
    assert_eq!(more["losses"], json!([{"name": "context", "events": 60 - dropped}]), "it can fetch its gap");
    let removed = "That also removes its gap, 1 to 60 (60, expired), without";
    place.run("ack", &["context", "60"]).fails(2, &[removed]);
    let skipped = place.run("ack", &["context", "60", "--force"]).succeeds().json().remove(0);
    assert_eq!(skipped["removed_gap"], gap);
    assert_eq!(subscriptions(&place)[0]["gap"], Value::Null);
    // The bus is now small enough, so a second run drops nothing.
    let again = place.run("compact", &["--max-size", "4MiB"]);
    assert!(again.succeeds().text().starts_with("dropped  0 events;"), "{again:?}");
}

#[test]
fn continuing_without_subscriptions_names_the_next_step() {
    for (journal, warns) in [("subscriptions-", true), ("event-journal-", false)] {
        let place = Place::new();
        bus(&place, 10).close().unwrap();
        for name in place.files().into_keys().filter(|name| name.starts_with(journal)) {
            std::fs::remove_file(place.path(&name)).unwrap();
        }
        let ran = place.run("salvage", &["--to", place.sibling("new").to_str().unwrap()]);
        assert_eq!(ran.err.contains("state its position"), warns, "{ran:?}");
        let ran = place.run("accept-loss", &[]);
        assert_eq!(ran.succeeds().text().contains("state its position"), warns, "{ran:?}");
    }
}

#[test]
fn compact_drops_old_events_and_refuses_invalid_limits() {
    let place = Place::new();
    bus(&place, 10).close().unwrap();
    let unbounded = feed(program("compact").arg(&place.journal), b"");
    assert_eq!(unbounded.code, 2, "{unbounded:?}");
    place.run("compact", &["--max-size", "100KiB"]).fails(2, &["at least 1048576"]);
    let kept = place.run("compact", &["--max-age", "1h", "--json"]).succeeds().json().remove(0);
    assert_eq!((&kept["dropped"], &kept["losses"]), (&json!(0), &json!([])));
    let_events_age();
    let all = place.run("compact", &["--max-age", "0ms", "--json"]).succeeds().json().remove(0);
    assert_eq!((&all["dropped"], &all["first"]), (&json!(10), &json!(11)), "{all}");
    assert_eq!(all["losses"], json!([{"name": "context", "events": 7}]));
    assert_eq!(subscriptions(&place)[0]["gap"]["reason"], "expired");
}

#[test]
fn a_size_limit_keeps_the_newest_segment_and_creates_no_subscriptions() {
    let place = Place::new();
    let lines = format!("\"{}\"\n", "x".repeat(1_000)).repeat(3_000);
    place.record(&lines);
    let names = || place.segments().into_keys().collect::<Vec<_>>();
    let before = names();
    for flags in [&["--max-size", "1MiB", "--dry-run"][..], &["--max-size", "1MiB"]] {
        let kept = place.run("compact", flags);
        let text = kept.succeeds().text();
        assert!(text.contains(" 0 events") && text.contains("smaller than one segment"), "{text}");
        assert_eq!(names(), before);
    }
    assert_eq!(place.verdict()["count"], 3_000);
    let_events_age();
    let dropped = place.run("compact", &["--max-age", "0ms", "--json"]).succeeds().json().remove(0);
    assert_eq!((&dropped["dropped"], &dropped["first"]), (&json!(3_000), &json!(3_001)));
    assert_eq!(names(), ["event-journal-00000000000000003001.seg"]);
    place.record("1\n");
    assert_eq!(place.verdict()["first"], 3_001);
}

#[test]
fn a_size_limit_drops_the_oldest_segments_of_a_plain_journal() {
    let place = Place::new();
    let lines = format!("\"{}\"\n", "x".repeat(1_000)).repeat(3_000);
    place.feed("record", &["--segment-size", "256KiB"], lines.as_bytes()).succeeds();
    let dropped = place.run("compact", &["--max-size", "1MiB", "--json"]).succeeds().json().remove(0);
    let first = dropped["first"].as_u64().unwrap();
    assert!((2_000..2_900).contains(&first), "{dropped}");
    assert_eq!(place.verdict()["first"], first);
    assert!(place.files().keys().all(|name| name.starts_with("event-journal")));
}
