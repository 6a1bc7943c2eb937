//! The commands keep atomic batches whole.

use std::fs;

use serde_json::{Value, json};
use strandline::{Config, Directory, EventDraft, EventJournal};

use crate::program::{Place, Ran, feed, program};

/// Writes event 1 alone, and the batches 2 to 4, 5 to 7 and 8 to 10. Each batch has the sources /0 to /2.
fn ledger() -> Place {
    let place = Place::new();
    let config = Config { preallocate_bytes: 0, ..Config::default() };
    let (journal, _) =
        EventJournal::open_with(&Directory::open(&place.journal).unwrap(), "event-journal", config).unwrap();
    journal.append(EventDraft::new("t", "/0", b"\"event 01\"")).unwrap();
    for first in [2, 5, 8] {
        let texts = [0, 1, 2].map(|at| (format!("/{at}"), format!("\"event {:02}\"", first + at)));
        let drafts =
            texts.each_ref().map(|(source, payload)| EventDraft::new("t", source, payload.as_bytes()));
        journal.append_atomic(&drafts).unwrap();
    }
    journal.close().unwrap();
    place
}

fn member(ran: &Ran, name: &str) -> Value {
    ran.json().iter().map(|line| line[name].clone()).collect()
}

fn complains(ran: &Ran, words: &[&str]) {
    assert!(ran.code == 1 && words.iter().all(|word| ran.err.contains(word)), "{ran:?}");
}

fn export(place: &Place, name: &str) -> Ran {
    feed(program("export").arg(place.sibling(name)), b"")
}

/// Changes the file with the batches at the payload of an event.
fn damage(place: &Place, event: &str, change: impl FnOnce(&mut Vec<u8>, usize)) {
    let (name, mut bytes) = place.segments().pop_last().unwrap();
    let at = bytes.windows(event.len()).position(|window| window == event.as_bytes()).unwrap();
    change(&mut bytes, at);
    fs::write(place.path(&name), bytes).unwrap();
}

#[test]
fn export_and_import_keep_batches() {
    let (place, other) = (ledger(), Place::new());
    let exported = place.run("export", &[]);
    let places = json!([null, [1, 3], [2, 3], [3, 3], [1, 3], [2, 3], [3, 3], [1, 3], [2, 3], [3, 3]]);
    assert_eq!(member(exported.succeeds(), "batch"), places);
    for count in [10, 0] {
        let imported = other.feed("import", &[], exported.text().as_bytes());
        assert_eq!((imported.code, member(&imported, "count")), (0, json!([count])));
        assert_eq!(other.run("export", &[]).text(), exported.text());
    }
    assert_eq!(member(&place.run("export", &["--limit", "2"]), "sequence"), json!([1, 2, 3, 4]));
    assert_eq!(member(&place.run("cat", &["--limit", "2"]), "sequence"), json!([1, 2]));
}

#[test]
fn export_says_if_it_divides_a_batch() {
    let place = ledger();
    for (flags, places) in [
        (&["--after", "8"][..], json!([[1, 2], [2, 2]])),
        (&["--after", "7", "--source", "/1"], json!([null])),
    ] {
        let exported = place.run("export", flags);
        assert_eq!(member(&exported, "batch"), places);
        assert!(exported.err.contains("only a part: 1"), "{}", exported.err);
    }
}

#[test]
fn import_takes_no_part_of_a_batch() {
    let exported = ledger().run("export", &[]);
    let lines = exported.lines();
    let with =
        |line: usize, text: &'static str| [&lines[..line], &[text], &lines[line + 1..]].concat().join("\n");
    for input in
        [lines[..6].join("\n"), with(4, ""), with(5, ""), with(6, ""), with(5, "{\"torn"), with(5, "{}")]
    {
        let place = Place::new();
        place.feed("import", &["--renumber"], input.as_bytes()).fails(1, &["atomic batch"]);
        assert_eq!(member(&place.run("cat", &[]), "sequence"), json!([1, 2, 3, 4]), "{input}");
    }
    let place = Place::new();
    let rejected = place.sibling("rejected");
    let flags = ["--renumber", "--salvage", rejected.to_str().unwrap()];
    complains(&place.feed("import", &flags, with(5, "").as_bytes()), &["2 pieces"]);
    assert_eq!(fs::read_to_string(rejected).unwrap(), format!("{}\n{}\n", lines[4], lines[6]));
    assert_eq!(member(&place.run("export", &[]), "batch").as_array().unwrap().len(), 7);
}

#[test]
fn restore_and_compact_stop_before_a_batch() {
    let place = ledger();
    let restored = place.run("restore", &["--until", "6", "--to", place.sibling("new").to_str().unwrap()]);
    assert!(restored.err.contains("ends before event 5"), "{}", restored.err);
    assert_eq!(member(export(&place, "new").succeeds(), "sequence"), json!([1, 2, 3, 4]));
    let compacted = place.run("compact", &["--through", "6"]);
    assert!(compacted.err.contains("from 5 on stay"), "{}", compacted.err);
    assert_eq!(member(&place.run("cat", &[]), "sequence"), json!([5, 6, 7, 8, 9, 10]));
}

#[test]
fn salvage_loses_a_whole_batch_with_any_of_its_events() {
    for event in ["event 05", "event 06", "event 07"] {
        let place = ledger();
        damage(&place, event, |bytes, at| bytes[at..at + 5].fill(b'x'));
        let to = |name| place.sibling(name).to_str().unwrap().to_owned();
        complains(
            &place.run("salvage", &["--to", &to("new")]),
            &["lost records 5 to 7", "--partial-batches"],
        );
        let places = json!([null, [1, 3], [2, 3], [3, 3], null, null, null, [1, 3], [2, 3], [3, 3]]);
        assert_eq!(member(&export(&place, "new"), "batch"), places);
        for command in [&["export"][..], &["cat"], &["tail"], &["replay", "--after", "0"]] {
            let filtered =
                feed(program(command[0]).arg(to("new")).args(&command[1..]).args(["--source", "/9"]), b"");
            filtered.fails(1, &["event 5 is lost"]);
        }
        assert_eq!(
            member(&place.run("salvage", &["--to", &to("all"), "--partial-batches"]), "records"),
            json!([9])
        );
    }
}

#[test]
fn salvage_brings_back_no_part_of_a_torn_batch() {
    let place = ledger();
    damage(&place, "event 10", |bytes, at| bytes.truncate(at));
    let to = |name| place.sibling(name).to_str().unwrap().to_owned();
    // The manifest of the closed journal proves that the batch was durable.
    complains(&place.run("salvage", &["--to", &to("closed")]), &["lost records 8 to 10"]);
    place.forget_end();
    let salvaged = place.run("salvage", &["--to", &to("crashed")]);
    assert_eq!((salvaged.code, member(&salvaged, "last")), (0, json!([7])), "{}", salvaged.err);
    assert!(salvaged.err.contains("left out records 8 to 9"), "{}", salvaged.err);
}

#[test]
fn import_joins_no_parts_of_two_batches() {
    let place = ledger();
    for (flags, missing, left) in [(&[][..], 2..5, 4), (&["--source", "/0", "--source", "/2"], 2..4, 3)] {
        let (exported, other) = (place.run("export", flags), Place::new());
        let mut lines = exported.lines();
        lines.drain(missing);
        let rejected = other.sibling("rejected");
        let flags = ["--renumber", "--salvage", rejected.to_str().unwrap()];
        let imported = other.feed("import", &flags, lines.join("\n").as_bytes());
        assert_eq!((imported.code, member(&imported, "count")), (1, json!([left])), "{imported:?}");
    }
}

#[test]
fn doctor_names_the_whole_batch() {
    let place = ledger();
    damage(&place, "event 06", |bytes, at| bytes[at..at + 5].fill(b'x'));
    let found = place.run("doctor", &[]);
    assert!(found.text().contains("records 5 to 7"), "{}", found.text());
    let place = ledger();
    damage(&place, "event 08", |bytes, at| bytes[at..at + 5].fill(b'x'));
    damage(&place, "event 09", |bytes, at| bytes[at] ^= 1);
    let found = place.run("doctor", &[]);
    assert_eq!(found.text().matches("affects").count(), 1, "{}", found.text());
    assert!(found.text().contains("records 8 to 10"), "{}", found.text());
    // The file ends exactly after event 9, with or without preallocated zeros.
    for zeros in [0, 1_000] {
        let place = ledger();
        damage(&place, "event 09", |bytes, at| {
            bytes.truncate(at + "event 09\"".len());
            bytes.resize(bytes.len() + zeros, 0);
        });
        fs::remove_file(place.path("event-journal.manifest")).unwrap();
        let found = place.run("doctor", &[]);
        assert!(found.text().contains("a crash interrupted a write"), "{}", found.text());
    }
}
