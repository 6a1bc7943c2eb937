//! A copy under new numbers never lets an erasure affect other events.

use serde_json::{Value, json};
use strandline::{EventDraft, EventStore, Filter, OwnedDraft, OwnedEvent, Query, States, StoreError};

use super::{append, erase, events, hotel, registered};
use crate::http::serve;
use crate::program::{Place, Ran, feed, program};

const EMPTIED: &str = "now name no events";
const UNMARKED: &str = "its copy would look like a live event";

fn erased_hotel() -> Place {
    let place = hotel();
    erase(&place, "bob").succeeds();
    place
}

/// Returns the numbers that a read model finds in the notices.
fn named(events: &[OwnedEvent]) -> Vec<Value> {
    let notices = events.iter().filter(|event| event.event_type() == "strandline-erasure");
    notices
        .map(|notice| serde_json::from_slice::<Value>(&notice.content()).unwrap()["events"].clone())
        .collect()
}

fn lines_of(values: &[Value]) -> Vec<u8> {
    values.iter().flat_map(|value| format!("{value}\n").into_bytes()).collect()
}

fn delivered(address: &str, filter: &[&str], count: usize) -> Vec<Value> {
    let limit = format!("--limit={count}");
    let lines = feed(program("sub").args([address, "--after=0", &limit]).args(filter), b"").json();
    lines.into_iter().map(|line| line["event"].clone()).collect()
}

fn publish(place: &Place, lines: &[u8]) -> Ran {
    let (server, address) = serve(place, "127.0.0.1:0", &["--max-size", "none"]);
    let ran = feed(program("pub").arg(address), lines);
    server.stop();
    ran
}

#[test]
fn an_import_recognises_a_notice_whatever_its_spacing() {
    let exported = erased_hotel().run("export", &["--after", "3"]);
    for payload in [r#""data":{ "events" : [ 2 ] }"#, r#""text":" {\"events\":\n[2]}""#] {
        let lines = exported.text().replace(r#""data":{"events":[2]}"#, payload);
        assert!(lines.contains(payload));
        let copy = Place::new();
        assert!(copy.feed("import", &["--renumber"], lines.as_bytes()).err.contains(EMPTIED));
        assert_eq!(named(&events(&copy)), [json!([])]);
    }
}

#[test]
fn a_notice_that_keeps_its_number_keeps_its_events_only_if_they_keep_theirs() {
    let place = Place::new();
    for guest in ["ann", "bob"] {
        append(&place, &[&[registered(guest)]]);
    }
    erase(&place, "bob").succeeds();
    let mut lines = place.run("export", &[]).json();
    let same = Place::new();
    same.feed("import", &["--renumber"], &lines_of(&lines)).succeeds();
    assert_eq!(named(&events(&same)), [json!([2])]);

    lines.swap(0, 1);
    let swapped = Place::new();
    assert!(swapped.feed("import", &["--renumber"], &lines_of(&lines)).err.contains(EMPTIED));
    assert_eq!(named(&events(&swapped)), [json!([])]);
}

#[test]
fn an_import_warns_of_a_notice_that_it_cannot_empty() {
    let exported = erased_hotel().run("export", &[]);
    let notice = exported.lines()[5];
    assert!(hotel().feed("import", &[], notice.as_bytes()).err.contains("an import erases nothing"));
    let later = Place::new();
    later.feed("import", &[], exported.lines()[3..].join("\n").as_bytes()).succeeds();
    let resumed = Place::new();
    resumed.feed("import", &[], exported.lines()[..4].join("\n").as_bytes()).succeeds();
    assert!(!resumed.feed("import", &[], &exported.out).err.contains("erases nothing"));

    let moved = notice.replace(r#""source":""#, r#""source":"old/"#);
    assert!(
        Place::new().feed("import", &["--renumber"], moved.as_bytes()).err.contains("names the wrong ones")
    );
}

#[test]
fn every_command_that_takes_delivered_events_empties_notices_and_warns() {
    let place = erased_hotel();
    let (_server, address) = serve(&place, "127.0.0.1:0", &["--max-size", "none"]);
    let mut all = delivered(&address, &[], 6);
    all.retain(|event| event.get("strandlineerased").is_none());
    let notice =
        json!({"specversion": "1.0", "source": "strandline", "type": "strandline-erasure", "id": "b"});
    all.push(notice.clone());
    all[5]["data_base64"] = "eyJldmVudHMiOlsxXX0=".into();
    let checkpoint = ("follower.checkpoint", "/strandline/follower/mailer");
    all.push(
        json!({"specversion": "1.0", "type": checkpoint.0, "source": checkpoint.1, "id": "c", "data": {}}),
    );

    for command in ["pub", "record", "import"] {
        let copy = Place::new();
        let ran = match command {
            "pub" => publish(&copy, &lines_of(&all)),
            _ => copy.feed(command, &[], &lines_of(&all)),
        };
        assert_eq!(ran.code, 0, "{ran:?}");
        let of_checkpoint = if command == "pub" { "followers are left out" } else { "may be wrong: mailer" };
        for warning in [EMPTIED, of_checkpoint] {
            assert_eq!(ran.err.matches(warning).count(), 1, "{command}: {ran:?}");
        }
        assert_eq!(named(&events(&copy)), [json!([]), json!([])], "{command}");
    }
}

#[test]
fn record_refuses_a_checkpoint_or_a_notice_that_is_no_copy() {
    let cloud_event =
        r#"{"specversion":"1.0","id":"1","source":"/a","type":"strandline-erasure","data":{"events":[1]}}"#;
    let forged: [(&[&str], &str); 3] = [
        (&["--type", "strandline-erasure", "--source", "strandline"], r#"{"events":[1]}"#),
        (&["--type", "follower.checkpoint", "--source", "/strandline/follower/a"], r#"{"through":5}"#),
        (&[], cloud_event),
    ];
    for (flags, line) in forged {
        let place = Place::new();
        place.feed("record", &[], b"1\n").succeeds();
        place.feed("record", flags, line.as_bytes()).fails(1, &["line 1", "reserved for"]);
        assert_eq!(place.run("export", &[]).lines().len(), 1);
    }
}

#[test]
fn a_store_empties_a_copied_notice_and_refuses_one_that_a_program_has_built() {
    let notice = events(&erased_hotel()).pop().unwrap();
    let copied = OwnedDraft::from(EventDraft::from(notice.as_event()));
    let built = OwnedDraft::new(notice.event_type(), notice.source(), notice.payload());
    let copy = Place::new();
    let store = EventStore::open(&copy.journal).unwrap();
    assert!(matches!(store.append(&[copied.clone(), built]), Err(StoreError::Invalid { .. })));
    store.append(std::slice::from_ref(&copied)).unwrap();
    store.append_if(Filter::all().event_type("other"), std::slice::from_ref(&copied)).unwrap();
    let state = States::new(1, (), |(), _| Ok(())).of(Query::tagged("other"));
    store.decide_on(state, |()| Ok::<_, StoreError>(vec![copied.clone()])).unwrap();
    let stored = Vec::from_iter(store.select(Filter::all()).map(Result::unwrap));
    assert_eq!(named(&stored), [json!([]), json!([]), json!([])]);
}

#[test]
fn an_erased_cloud_event_does_not_get_the_id_of_a_live_one() {
    let cloud_event =
        |id| json!({"specversion": "1.0", "id": id, "source": "/s", "type": "t", "strandlinetags": "a"});
    let place = Place::new();
    place.feed("record", &[], &lines_of(&["2", "1", "4"].map(cloud_event))).succeeds();
    append(&place, &[&[OwnedDraft::new("t", "/plain", "").tag("a")]]);
    place.run("erase", &["--event", "2, 4", "--yes"]).succeeds();
    let time = events(&place)[1].timestamp().as_millis();

    let (_server, address) = serve(&place, "127.0.0.1:0", &["--max-size", "none"]);
    for filter in ["--type=t", "--tag=a"] {
        let all = delivered(&address, &[filter], 4);
        let ids = Vec::from_iter(all.iter().map(|event| event["id"].as_str().unwrap()));
        assert_eq!(ids[..3], ["2", &format!("strandline.erased:2:{time}"), "4"]);
        assert_eq!(ids[3].split(':').nth(1), Some("4"));
    }
}

#[test]
fn the_copy_of_an_erased_event_is_refused_on_every_way_in() {
    let place = erased_hotel();
    let erased = events(&place).remove(1);
    let (_server, address) = serve(&place, "127.0.0.1:0", &["--max-size", "none"]);
    let line = lines_of(&delivered(&address, &[], 2)[1..]);
    let copy = Place::new();
    for ran in
        [publish(&Place::new(), &line), copy.feed("record", &[], &line), copy.feed("import", &[], &line)]
    {
        assert!(ran.code != 0 && ran.err.contains(UNMARKED), "{ran:?}");
    }

    let client = strandline_http::client::Client::new(&address).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let posted = runtime.block_on(client.publish(str::from_utf8(&line).unwrap()));
    assert!(posted.unwrap_err().to_string().contains(UNMARKED));

    let draft = EventDraft::from(erased.as_event());
    let plain = Place::new();
    let journal = strandline::EventJournal::open(&plain.journal).unwrap();
    assert!(journal.append(draft).unwrap_err().to_string().contains(UNMARKED));
    for store in [EventStore::open(&copy.journal).unwrap(), strandline_http::connect(&address).unwrap()] {
        let copied = OwnedDraft::from(EventDraft::from(erased.as_event()));
        assert!(store.append(&[copied]).unwrap_err().to_string().contains(UNMARKED));
        store.append(&[OwnedDraft::new(erased.event_type(), erased.source(), "")]).unwrap();
    }
}
