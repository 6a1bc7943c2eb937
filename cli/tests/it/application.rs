//! Backs up, restores and moves a directory with several plain journals.

use std::fs;

use serde_json::{Value, json};
use strandline::tools::{CopyKind, CopyRequest};
use strandline::{Config, Directory, EventJournal, OwnedDraft, Timestamp};

use crate::program::{Place, Running, feed, program};

fn open(place: &Place, name: &str) -> Result<EventJournal, strandline::OpenError> {
    EventJournal::open_with(&Directory::open(&place.journal).unwrap(), name, Config::default()).map(|it| it.0)
}

/// Returns an application and its backup. Its events are from the first seconds of 1970.
fn application() -> (Place, Place) {
    let (live, backup) = (Place::new(), Place::new());
    for (name, second) in [("a", 1), ("b", 2), ("a", 3), ("c", 4), ("b", 5)] {
        let event = OwnedDraft::new("t", "/s", "1").tag("x").at(Timestamp::from_millis(second * 1_000));
        open(&live, name).unwrap().append_tagged(None, &[event]).unwrap();
    }
    live.run("backup", &["--to", backup.journal.to_str().unwrap()]).succeeds();
    (live, backup)
}

fn restore(backup: &Place, flags: &[&str]) -> (i32, Value) {
    let to = Place::new();
    let ran = backup.run("restore", &[&["--to", to.journal.to_str().unwrap()], flags].concat());
    (
        ran.code,
        ran.json().iter().map(|line| (line["journal"].as_str().unwrap(), line["last"].clone())).collect(),
    )
}

#[test]
fn a_backup_without_one_of_its_journals_is_refused_until_that_is_accepted() {
    let (_, backup) = application();
    backup
        .files()
        .keys()
        .filter(|file| file.starts_with('c'))
        .for_each(|file| fs::remove_file(backup.path(file)).unwrap());
    assert_eq!(
        [backup.run("verify", &[]).code, backup.run("doctor", &[]).code, restore(&backup, &[]).0],
        [1; 3]
    );
    assert_eq!(backup.run("export", &["--journal", "a"]).code, 1);
    for name in ["a", "c", "new"] {
        assert!(open(&backup, name).unwrap_err().to_string().contains("the journal `c`"));
    }
    backup.run("accept-loss", &[]).succeeds();
    assert_eq!(restore(&backup, &[]), (0, json!({"a": 2, "b": 2})));
}

#[test]
fn one_open_journal_can_still_update_its_own_part_of_a_backup() {
    let (live, backup) = application();
    let journal = open(&live, "c").unwrap();
    journal.append_tagged(None, &[OwnedDraft::new("t", "/s", "")]).unwrap();
    journal.backup(&backup.journal).unwrap();
    assert_eq!(restore(&backup, &[]), (0, json!({"a": 2, "b": 2, "c": 2})));
}

#[test]
fn a_time_cuts_every_journal_unless_that_needs_trimmed_events() {
    let (live, backup) = application();
    let until = |place, second| restore(place, &["--until", &format!("1970-01-01T00:00:0{second}Z")]);
    assert_eq!(until(&backup, 3), (0, json!({"a": 1, "b": 1, "c": 0})));
    assert_eq!(until(&backup, 9), (0, json!({"a": 2, "b": 2, "c": 1})));
    open(&live, "c").unwrap().trim_to(2.into()).unwrap();
    assert_eq!(restore(&live, &["--until", "2999-01-01"]).0, 0);
    open(&live, "b").unwrap().trim_to(2.into()).unwrap();
    assert_eq!([until(&backup, 1).0, until(&live, 2).0, restore(&backup, &["--until", "1"]).0], [2; 3]);
}

#[test]
fn a_restore_names_each_journal_whose_backup_may_not_reach_the_time() {
    let (live, backup) = application();
    let until =
        |time| backup.run("restore", &["--to", Place::new().journal.to_str().unwrap(), "--until", time]);
    until("1970-01-01T00:00:05Z").succeeds();
    let late = until("1970-01-01T00:00:06Z").err;
    assert_eq!(late.lines().count(), 3, "{late}");
    assert!(late.contains("journal a ends with event 2 at 1970-01-01T00:00:03.000Z"), "{late}");
    // An update of one journal proves nothing about the others.
    open(&live, "b").unwrap().backup(&backup.journal).unwrap();
    let mixed = until("1970-01-01T00:00:05Z").err;
    assert!(mixed.lines().count() == 2 && !mixed.contains("journal b"), "{mixed}");
}

#[test]
fn the_library_warns_of_a_restore_to_a_number_after_the_backup() {
    let place = Place::new();
    place.record("1\n2\n");
    let notes = |end: u64| {
        let request = CopyRequest::new(CopyKind::Restore(Some(end.into())));
        request.run_between(&place.journal, &Place::new().journal, &|disk| disk).unwrap().notes
    };
    assert!(notes(3).is_empty());
    assert!(notes(4)[0].contains("ends with event 2"));
}

#[test]
fn each_command_refuses_our_own_lines_as_payloads_unless_it_gets_a_type() {
    let ((live, _), served) = (application(), Place::new());
    let exported = live.run("export", &["--journal", "a"]);
    assert!(exported.err.contains("import --journal a"), "{}", exported.err);
    let server = Running::start(program("serve").arg(&served.journal).args(["--listen", "127.0.0.1:0"]));
    let url = format!("http://{}", server.line().split_once("http://").unwrap().1);
    let words = ["would lose its type, source and tags; to keep them", "add --type"];
    let publish = |flags: &[&str]| feed(program("pub").arg(&url).args(flags), exported.text().as_bytes());
    let refused = publish(&[]);
    assert!(refused.code == 1 && words.iter().all(|word| refused.err.contains(word)), "{}", refused.err);
    assert_eq!(served.run("cat", &[]).text(), "");
    publish(&["--type", "line"]).succeeds();

    let followed = feed(program("sub").args([&url, "--after", "0", "--limit", "2"]), b"");
    let printed = served.run("cat", &[]);
    let store = |command, flags, lines: &str| Place::new().feed(command, flags, lines.as_bytes());
    for (command, flags, lines) in [
        ("record", &[][..], exported.text()),
        ("record", &[], printed.text()),
        ("import", &["--type-field", "type"], exported.text()),
        ("import", &[], followed.text()),
    ] {
        store(command, flags, lines).fails(1, &words);
        let typed = [flags, &["--type", "line"]].concat();
        Place::new().feed(command, &typed, lines.as_bytes()).succeeds();
    }
    assert_eq!(store("record", &[], r#"{"sequence":1,"event":{}}"#).err, "");
}

#[test]
fn import_takes_the_source_and_the_tags_of_another_store() {
    let place = Place::new();
    let import = |line: &str| {
        place.feed("import", &["--source-field", "m.stream", "--tags-field", "tags"], line.as_bytes())
    };
    for tags in [r#"["a","b c"]"#, r#""one tag""#, r#""[]""#, "null"] {
        import(&format!(r#"{{"m":{{"stream":7}},"tags":{tags}}}"#)).succeeds();
    }
    import(r#"{"tags":[]}"#).fails(1, &["--source-field"]);
    import(r#"{"m":{"stream":7}}"#).fails(1, &["--tags-field"]);
    import(r#"{"m":{"stream":7},"tags":[{}]}"#).fails(1, &["a list of texts"]);
    let stored: Value =
        place.run("cat", &["--source", "7"]).json().iter().map(|it| it["tags"].clone()).collect();
    assert_eq!(stored, json!([["a", "b c"], ["one tag"], null, null]));
}
