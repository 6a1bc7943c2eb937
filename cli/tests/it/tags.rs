//! The commands print tags, select by them, and keep them in every kind of copy.

use std::fs;

use serde_json::{Value, json};
use strandline::{Config, Directory, EventJournal, OwnedDraft};

use crate::program::{Place, Ran};

/// Returns the tags of an event. They are not sorted, and some need escapes.
fn tags_of(number: u64) -> Vec<String> {
    match number % 4 {
        _ if number == 1 => vec![],
        0 => vec![],
        1 => vec!["z".into()],
        2 => vec!["z".into(), format!("n:{number}"), "a".into()],
        _ => vec!["a".into(), "ä \"1\", 2%".into()],
    }
}

/// Appends events with these padded payloads, as one atomic batch if there are several.
fn append(place: &Place, batches: &[&[u64]], width: usize) {
    let config = Config { preallocate_bytes: 0, ..Config::default() };
    let directory = Directory::open(&place.journal).unwrap();
    let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
    for batch in batches {
        let draft = |number: &u64| {
            let payload = format!("\"event {number:02}{}\"", " ".repeat(width));
            OwnedDraft::new("t", format!("/{}", number % 2), payload).tagged(tags_of(*number))
        };
        journal.append_tagged(None, &Vec::from_iter(batch.iter().map(draft))).unwrap();
    }
    journal.close().unwrap();
}

/// Writes the events 1 to 10. Event 1 has a segment without tags, and 5 to 7 are a batch.
fn school() -> Place {
    let place = Place::new();
    append(&place, &[&[1], &[2], &[3], &[4], &[5, 6, 7], &[8], &[9], &[10]], 0);
    place
}

fn numbers(ran: &Ran) -> Vec<u64> {
    ran.json().iter().map(|line| line["sequence"].as_u64().unwrap()).collect()
}

/// Asserts that the journal has exactly these events besides the lost ones, each with its source and tags.
#[track_caller]
fn assert_has(place: &Place, wanted: impl IntoIterator<Item = u64>) {
    let lines = place.run("cat", &[]).json().into_iter().filter(|line| line["type"] != "strandline.lost");
    let found = lines.map(|line| json!([line["sequence"], line["source"], line["tags"]]));
    let tags = |number| Some(tags_of(number)).filter(|tags| !tags.is_empty());
    let wanted = wanted.into_iter().map(|number| json!([number, format!("/{}", number % 2), tags(number)]));
    assert_eq!(Vec::from_iter(found), Vec::from_iter(wanted));
}

#[track_caller]
fn copy(from: &Place, command: &str, flags: &[&str], code: i32) -> Place {
    let to = Place::new();
    let ran = from.run(command, &[&["--to", to.journal.to_str().unwrap()], flags].concat());
    assert_eq!(ran.code, code, "{ran:?}");
    to
}

/// Changes the last segment at the payload of an event.
fn corrupt(place: &Place, event: &str, change: impl FnOnce(&mut [u8], usize)) {
    let (name, mut bytes) = place.segments().pop_last().unwrap();
    let at = bytes.windows(event.len()).position(|window| window == event.as_bytes()).unwrap();
    change(&mut bytes, at);
    fs::write(place.path(&name), bytes).unwrap();
}

#[test]
fn every_kind_of_copy_keeps_the_tags_in_their_order() {
    let place = school();
    let backup = copy(&place, "backup", &[], 0);
    assert_has(&backup, 1..=10);
    append(&place, &[&[11], &[12, 13, 14]], 0);
    place.run("backup", &["--to", backup.journal.to_str().unwrap()]).succeeds();
    assert_has(&backup, 1..=14);
    assert_has(&copy(&backup, "restore", &["--until", "9"], 0), 1..=9);
    assert_has(&copy(&backup, "restore", &["--until", "6"], 0), 1..=4);
    let restored = copy(&backup, "restore", &[], 0);
    assert_has(&restored, 1..=14);

    let (exported, imported) = (restored.run("export", &[]), Place::new());
    imported.feed("import", &[], &exported.succeeds().out).succeeds();
    assert_has(&imported, 1..=14);
    let salvaged = copy(&imported, "salvage", &[], 0);
    assert_eq!(salvaged.run("export", &[]).text(), exported.text());
    // The bit belongs to the last tag of event 10.
    corrupt(&salvaged, "\"event 10", |bytes, at| bytes[at - 1] ^= 1);
    assert_has(&copy(&salvaged, "salvage", &[], 0), 1..=14);
    corrupt(&salvaged, "event 02", |bytes, at| bytes[at..at + 5].fill(b'x'));
    corrupt(&salvaged, "event 06", |bytes, at| bytes[at..at + 5].fill(b'x'));
    assert_has(&copy(&salvaged, "salvage", &[], 1), [1, 3, 4].into_iter().chain(8..=14));
    assert_has(
        &copy(&salvaged, "salvage", &["--partial-batches"], 1),
        [1, 3, 4, 5].into_iter().chain(7..=14),
    );

    append(&restored, &[&[15], &[16], &[17, 18, 19], &[20], &[21], &[22], &[23]], 600_000);
    let before = restored.segments();
    restored.run("compact", &["--through", "2"]).succeeds();
    assert!(restored.segments().len() > before.len(), "no segment was split");
    assert_has(&restored, 3..=23);
    restored.run("verify", &[]).succeeds();
}

const READERS: [(&str, &[&str]); 4] =
    [("cat", &[]), ("export", &[]), ("tail", &[]), ("replay", &["--after", "0"])];

#[test]
fn a_reader_prints_tags_and_selects_the_events_that_have_all_of_them() {
    let place = school();
    for (command, flags) in READERS {
        let run = |more: &[&str]| place.run(command, &[flags, more].concat());
        let all = run(&[]);
        assert!(all.lines()[0].ends_with(r#""source":"/1","data":"event 01"}"#), "{all:?}");
        assert!(all.lines()[1].ends_with(r#""source":"/0","tags":["z","n:2","a"],"data":"event 02"}"#));
        assert_eq!(numbers(&run(&["--tag", "z"])), [2, 5, 6, 9, 10], "{command}");
        assert_eq!(numbers(&run(&["--tag", "a", "--tag", "z"])), [2, 6, 10], "{command}");
        assert_eq!(numbers(&run(&["--tag", "a", "--source", "/1"])), [3, 7], "{command}");
        assert_eq!(run(&["--tag", "n"]).succeeds().text(), "");
        let refused = run(&["--tag", ""]);
        assert!(refused.code == 2 && refused.err.contains("--tag"), "{refused:?}");
    }
    assert_eq!(numbers(place.run("tail", &["-n", "2", "--tag", "a"]).succeeds()), [7, 10]);
}

#[test]
fn only_events_with_the_tag_count_towards_the_limit_of_a_replay() {
    let place = school();
    let replay = |limit| place.run("replay", &["--after", "2", "--tag", "a", "--limit", limit]);
    assert_eq!(numbers(replay("4").succeeds()), [3, 6, 7, 10]);
    let gap = json!({"gap": {"from": 3, "to": 10, "count": 4, "reason": "too_many", "resume_after": 10}});
    let refused = replay("3");
    assert_eq!((refused.code, refused.json()), (1, vec![gap]));
}

#[test]
fn a_lost_event_may_have_any_tag() {
    let place = school();
    corrupt(&place, "event 04", |bytes, at| bytes[at..at + 5].fill(b'x'));
    let salvaged = copy(&place, "salvage", &[], 1);
    for (command, flags) in READERS {
        let ran = salvaged.run(command, &[flags, &["--tag", "n:10"]].concat());
        ran.fails(1, &["event 4 is lost"]);
        assert_eq!(numbers(&ran), [10]);
    }
    let refused = salvaged.run("replay", &["--after", "0", "--tag", "a", "--limit", "1"]);
    assert_eq!(refused.json()[0]["gap"]["count"], Value::Null);
}

#[test]
fn a_repeated_import_compares_the_tags() {
    let (exported, place) = (school().run("export", &[]), Place::new());
    place.feed("import", &[], exported.lines()[..3].join("\n").as_bytes()).succeeds();
    for other in [r#""tags":["a","n:2","z"],"#, r#""tags":["z","n:2"],"#, ""] {
        let changed = exported.text().replace(r#""tags":["z","n:2","a"],"#, other);
        place
            .feed("import", &[], changed.as_bytes())
            .fails(1, &["line 2", "another event with the number 2"]);
    }
    place.feed("import", &[], &exported.out).fails(0, &["already had 3"]);
    assert_has(&place, 1..=10);
    let shown = Place::new().feed("import", &["--dry-run"], &exported.out);
    assert_eq!(shown.json()[1]["tags"], json!(tags_of(2)));
}

#[test]
fn import_refuses_invalid_tags_with_their_line_and_stores_nothing_of_their_batch() {
    let exported = school().run("export", &[]);
    for (tags, words) in [
        (json!([""]), "tag"),
        (json!(["a\u{1f}b"]), "control"),
        (json!(["x".repeat(256)]), "255"),
        (json!(Vec::from_iter((0..129).map(|tag| tag.to_string()))), "128"),
        (json!("a"), "not valid"),
        (json!([1]), "not valid"),
    ] {
        let (place, input) = (Place::new(), exported.text().replace(r#"["z","n:6","a"]"#, &tags.to_string()));
        place.feed("import", &[], input.as_bytes()).fails(1, &["line 6", words]);
        assert_has(&place, 1..=4);
    }
}

#[test]
fn a_member_of_a_payload_is_not_a_tag() {
    let line = r#"{"sequence":1,"tags":["a",""]}"#;
    for command in ["record", "import"] {
        let place = Place::new();
        place.feed(command, &[], line.as_bytes()).succeeds();
        let event = place.run("export", &[]).json().remove(0);
        assert_eq!((event.get("tags"), event["data"].to_string()), (None, line.into()));
        assert_eq!(fs::read(place.segment()).unwrap()[4], 2);
    }
}

#[test]
fn a_cloud_event_states_its_tags_as_for_a_server() {
    let line =
        |tags| format!(r#"{{"specversion":"1.0","id":"1","type":"t","source":"s","strandlinetags":{tags}}}"#);
    let input = [line(r#""z a~20b""#), line("null"), line(r#"["a"]"#)].join("\n");
    for command in ["record", "import"] {
        let place = Place::new();
        place.feed(command, &[], input.as_bytes()).fails(1, &["line 3", "strandlinetags"]);
        let tags = place.run("cat", &[]).json().into_iter().map(|event| event["tags"].clone());
        assert_eq!(Value::from_iter(tags), json!([["z", "a b"], null]));
    }
}

const CALL: &str = "strandline.call:0123456789abcdef0123456789abcdef";

#[test]
fn the_tag_of_a_request_is_not_printed_but_every_copy_keeps_it() {
    let place = Place::new();
    let journal = EventJournal::open(&place.journal).unwrap();
    journal.append_tagged(None, &[OwnedDraft::new("t", "/s", "1").tagged(["a", CALL])]).unwrap();
    journal.close().unwrap();
    for (command, flags) in READERS.into_iter().filter(|(command, _)| *command != "export") {
        let flags = [flags, &["--tag", CALL]].concat();
        assert_eq!(place.run(command, &flags).json()[0]["tags"], json!(["a"]), "{command}");
    }
    let exported = place.run("export", &[]);
    assert_eq!(exported.json()[0]["tags"], json!(["a", CALL]));
    let imported = Place::new();
    imported.feed("import", &[], &exported.out).succeeds();
    let repeated = imported.feed("import", &[], &exported.out);
    assert_eq!(repeated.code, 0, "{repeated:?}");
    let backup = copy(&imported, "backup", &[], 0);
    let restored = copy(&backup, "restore", &[], 0);
    let salvaged = copy(&restored, "salvage", &[], 0);
    assert_eq!(salvaged.run("export", &[]).text(), exported.text());
}
