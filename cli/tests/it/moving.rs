//! The commands `export` and `import`: events keep all their fields, and JSON Lines of other programs become
//! events.

use std::fs;
use std::path::Path;

use serde_json::Value;
use strandline::{EventDraft, EventJournal, OwnedEvent, Timestamp};

use crate::program::{Place, files_of, webhooks};

/// Returns the events as `export` prints them.
fn exported(place: &Place) -> String {
    place.run("export", &[]).succeeds().text().to_string()
}

#[test]
fn an_import_of_an_export_gives_back_the_same_events_numbers_and_times() {
    let lines = "{\"a\" : 1.50}\nnull\n\"\\ud83e\"\n{\"specversion\":\"1.0\",\"id\":\"1\",\"type\":\"t\",\"source\":\"/ä\"}\n";
    let (from, to) = (Place::new(), Place::new());
    for (n, flags) in [["--type", "a"], ["--source", "\"b\""], ["--domain", "255"]].iter().enumerate() {
        from.feed("record", flags, lines.as_bytes()).succeeds();
        assert_eq!(exported(&from).lines().count(), 4 * (n + 1));
    }
    let events = exported(&from);
    let imported = to.feed("import", &[], events.as_bytes());
    assert_eq!(imported.succeeds().text(), "{\"first\":1,\"last\":12,\"count\":12}\n");
    assert_eq!(exported(&to), events);
    assert_eq!(to.run("cat", &[]).succeeds().text(), from.run("cat", &[]).succeeds().text());
}

/// Returns all fields of all events in a journal.
fn events(directory: &Path) -> Vec<OwnedEvent> {
    let journal = EventJournal::open(directory).unwrap();
    journal.events(..).collect::<Result<_, _>>().unwrap()
}

#[test]
fn random_events_survive_an_export_and_an_import() {
    let (from, to) = (Place::new(), Place::new());
    let mut random = fastrand::Rng::with_seed(7);
    let journal = EventJournal::open(&from.journal).unwrap();
    for _ in 0..500 {
        let mut text = |len| -> String {
            let chars = std::iter::repeat_with(|| random.char(..)).filter(|char| !char.is_control());
            chars.take(len).collect()
        };
        let (event_type, source, text) = (text(5), text(9), text(20));
        let bytes: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(20).collect();
        let number = format!("[{}.{}0, null]", random.i64(..), random.u32(..));
        let payload = [text.as_bytes(), &bytes, number.as_bytes(), b""][random.usize(..4)];
        let draft = EventDraft { domain: random.u8(1..), ..EventDraft::new(&event_type, &source, payload) };
        journal.append(draft.at(Timestamp::from_millis(random.i64(..)))).unwrap();
    }
    journal.close().unwrap();
    drop(journal);
    to.feed("import", &[], exported(&from).as_bytes()).succeeds();
    let expected = events(&from.journal);
    assert_eq!(expected.len(), 500);
    assert_eq!(events(&to.journal), expected);
}

#[test]
fn real_webhooks_survive_an_export_and_keep_their_own_times() {
    let lines = webhooks().into_bytes();
    let (place, copy) = (Place::new(), Place::new());
    place.feed("import", &[], &lines).succeeds();
    assert_eq!(place.run("cat", &["-o", "payload"]).succeeds().out, lines);
    let events = exported(&place);
    for (line, original) in events.lines().zip(lines.split(|byte| *byte == b'\n')) {
        let [line, original]: [Value; 2] =
            [line.as_bytes(), original].map(|l| serde_json::from_slice(l).unwrap());
        let seconds = |value: &Value| value.as_str().unwrap()[..19].to_string();
        assert_eq!(seconds(&line["time"]), seconds(&original["time"]));
    }
    copy.feed("import", &[], events.as_bytes()).succeeds();
    assert_eq!(exported(&copy), events);
}

#[test]
fn an_interrupted_import_can_be_repeated() {
    let (from, to) = (Place::new(), Place::new());
    from.record(&"{}\n".repeat(10));
    let events = exported(&from);
    let half: String = events.split_inclusive('\n').skip(2).take(3).collect();
    assert_eq!(to.feed("import", &[], half.as_bytes()).text(), "{\"first\":3,\"last\":5,\"count\":3}\n");
    let rest: String = events.split_inclusive('\n').skip(2).collect();
    let repeated = to.feed("import", &[], rest.as_bytes());
    assert_eq!((repeated.code, repeated.text()), (0, "{\"first\":6,\"last\":10,\"count\":5}\n"));
    assert!(repeated.err.contains("the journal already had 3 of the events"), "{repeated:?}");
    assert_eq!(exported(&to), rest);

    let before = files_of(&to.journal);
    let changed = rest.replacen("{}", "{ }", 1);
    to.feed("import", &[], changed.as_bytes()).fails(1, &["line 1", "another event with the number 3"]);
    let gap: String = events.split_inclusive('\n').skip(3).chain(["{\"sequence\":12}"]).collect();
    let gap = gap.replace("{\"sequence\":12}", &events.lines().last().unwrap().replace(":10,", ":12,"));
    to.feed("import", &[], gap.as_bytes()).fails(1, &["line 8", "event 12 cannot follow event 10"]);
    assert_eq!(exported(&to), rest);
    assert_eq!(before.len(), files_of(&to.journal).len());
    assert_eq!(
        to.feed("import", &["--renumber"], half.as_bytes()).text(),
        "{\"first\":11,\"last\":13,\"count\":3}\n"
    );
}

#[test]
fn named_members_set_the_type_and_the_time_of_events() {
    let place = Place::new();
    let lines =
        "{\"kind\":\"order\",\"ts\":1767355200.5}\n{\"kind\":\"payment\",\"ts\":\"2026-01-02 12:00:01\"}\n";
    let flags = ["--type-field", "kind", "--time-field", "ts", "--source", "/shop", "--time-zone", "UTC"];
    place.feed("import", &flags, lines.as_bytes()).succeeds();
    let found: Vec<_> = place
        .run("cat", &[])
        .json()
        .iter()
        .map(|event| {
            ["time", "type", "source"].map(|name| event[name].as_str().unwrap().to_string()).join(" ")
        })
        .collect();
    assert_eq!(found, ["2026-01-02T12:00:00.500Z order /shop", "2026-01-02T12:00:01.000Z payment /shop"]);
    place.feed("import", &flags, b"{\"kind\":\"order\"}").fails(1, &["line 1", "has no member \"ts\""]);
    let soon = b"{\"kind\":\"order\",\"ts\":\"soon\"}";
    place.feed("import", &flags, soon).fails(1, &["line 1", "\"ts\" is not a time"]);
    place.feed("import", &flags, b"{\"ts\":1}").fails(1, &["line 1", "has no member \"kind\""]);
}

#[test]
fn a_damaged_log_file_is_imported_and_its_invalid_parts_are_saved() {
    let place = Place::new();
    let damaged = b"{\"n\":1}\n{\"n\":2,\"b\":{\"x\":{\"n\":3}\n\0\0\0\0{\"n\":4}{\"n\":5}\n\xff\n";
    place
        .feed("import", &[], damaged)
        .fails(1, &["line 2 is the first that was not imported", "--salvage", "`--from-line 2`"]);
    let place = Place::new();
    let rest = place.sibling("rest");
    let imported = place.feed("import", &["--salvage", rest.to_str().unwrap()], damaged);
    assert_eq!((imported.code, imported.text()), (1, "{\"first\":1,\"last\":4,\"count\":4}\n"));
    let payloads = place.run("cat", &["-o", "payload"]);
    assert_eq!(payloads.text(), "{\"n\":1}\n{\"n\":3}\n{\"n\":4}\n{\"n\":5}\n");
    assert_eq!(fs::read(&rest).unwrap(), b"{\"n\":2,\"b\":{\"x\":\n\xff\n");
    place
        .feed("import", &["--salvage", rest.to_str().unwrap()], damaged)
        .fails(2, &["--salvage", "exists already"]);
}

#[test]
fn events_are_selected_by_their_time() {
    let place = Place::new();
    let lines: String =
        (0..100).map(|n| format!("{{\"n\":{n},\"ts\":{}}}\n", 1_767_355_200 + n * 60)).collect();
    place.feed("import", &["--time-field", "ts"], lines.as_bytes()).succeeds();
    // Returns the numbers of the first and the last selected event, or zeros if there is none.
    let count = |flags: &[&str]| {
        let found = place.run("cat", flags).json();
        let sequence = |event: Option<&Value>| event.map_or(0, |event| event["sequence"].as_u64().unwrap());
        (sequence(found.first()), sequence(found.last()))
    };
    assert_eq!(count(&["--since", "2026-01-02T12:10:00Z"]), (11, 100));
    assert_eq!(count(&["--until", "2026-01-02T12:10:00Z"]), (1, 10));
    assert_eq!(count(&["--since", "2026-01-02 12:10", "--until", "2026-01-02T12:20:00Z"]), (11, 20));
    assert_eq!(count(&["--since", "2026-01-03"]), (0, 0));
    assert_eq!(count(&["--since", "2026-01-02T12:10:00Z", "--after", "50", "--limit", "2"]), (51, 52));
    let replayed =
        place.run("replay", &["--since", "2026-01-02T12:10:00Z", "--until", "2026-01-02T12:12:00Z"]);
    assert_eq!(
        replayed.succeeds().json().iter().map(|event| &event["sequence"]).collect::<Vec<_>>(),
        [11, 12]
    );
    let refused = place.run("cat", &["--since", "soon"]);
    assert!(refused.code == 2 && refused.err.contains("2026-12-31T12:00:00Z"), "{refused:?}");
}
