//! The commands `backup` and `restore`, also while a server writes.

use std::process::Command;

use serde_json::{Value, json};
use strandline::Directory;
use strandline::bus::{BusSettings, EventBus, SubscribeRequest};

use crate::program::{Place, Running, feed, program};

fn backup(from: &Place, to: &Place) -> Vec<Value> {
    feed(program("backup").arg(&from.journal).arg("--to").arg(&to.journal), b"").succeeds().json()
}

fn restore(from: &Place, to: &Place, until: &[&str]) -> Vec<Value> {
    feed(program("restore").arg(&from.journal).arg("--to").arg(&to.journal).args(until), b"")
        .succeeds()
        .json()
}

#[test]
fn a_second_backup_copies_only_what_has_changed() {
    let (place, copy) = (Place::new(), Place::new());
    let record = || place.append(4 << 10, (0..100).map(|n| format!("{n:0200}")));
    record();
    let first = &backup(&place, &copy)[0];
    assert_eq!(
        (&first["journal"], &first["last"], &first["removed"]),
        (&json!("event-journal"), &json!(100), &json!(0))
    );
    assert_eq!(first["bytes"], first["copied_bytes"]);
    let unchanged = &backup(&place, &copy)[0];
    assert!(unchanged["copied_bytes"].as_u64().unwrap() < 4_200, "copied unchanged segments: {unchanged}");
    record();
    let second = &backup(&place, &copy)[0];
    assert_eq!(second["last"], 200);
    assert!(second["copied_bytes"].as_u64().unwrap() * 3 < second["bytes"].as_u64().unwrap() * 2, "{second}");
    let events = |place: &Place| place.run("export", &[]).succeeds().text().to_string();
    assert_eq!(events(&copy), events(&place));

    // Without this file, the copy opens for writing, as it did in earlier releases.
    std::fs::remove_file(copy.path("backup-source")).unwrap();
    copy.record("1\n");
    let diverged = feed(program("backup").arg(&place.journal).arg("--to").arg(&copy.journal), b"");
    diverged.fails(
        2,
        &[
            "a different history of the journal event-journal",
            "opened it for writing",
            "choose a new directory",
        ],
    );
    assert_eq!(copy.run("verify", &["--json"]).json()[0]["last"], 201);
}

#[test]
fn a_backup_of_a_running_server_is_sound_and_can_be_restored_up_to_an_event() {
    let (bus, copy) = (Place::new(), Place::new());
    let server = Running::start(program("serve").arg(&bus.journal).args(["--listen", "127.0.0.1:0"]));
    let url = server.line().strip_prefix("listening on ").unwrap().to_string();
    let client = |command: &str| {
        let mut program = Command::new(env!("CARGO_BIN_EXE_strandline"));
        program.args([command, &url]);
        program
    };
    let publish = |lines: &str| {
        feed(&mut client("pub"), lines.as_bytes()).succeeds();
    };
    publish(&"{}\n".repeat(10));
    let subscribe =
        |last: &str| feed(client("sub").args(["--durable", "billing", "--after", "0", "--limit", last]), b"");
    assert_eq!(subscribe("10").succeeds().lines().len(), 10);
    for round in 1..=5 {
        publish(&"{}\n".repeat(4));
        let copies = backup(&bus, &copy);
        let names: Vec<_> = copies.iter().map(|copy| copy["journal"].as_str().unwrap()).collect();
        assert_eq!(names, ["event-journal", "subscriptions"]);
        assert_eq!(copies[0]["last"], 10 + round * 4);
        copy.run("verify", &[]).succeeds();
    }
    drop(server);

    let earlier = Place::new();
    let restored = restore(&copy, &earlier, &["--until", "7"]);
    assert_eq!(restored[0]["last"], 7);
    earlier.run("verify", &[]).succeeds();
    let server = Running::start(program("serve").arg(&earlier.journal).args(["--listen", "127.0.0.1:0"]));
    let url = server.line().strip_prefix("listening on ").unwrap().to_string();
    let client = Running::start(program("sub").arg(&url).args(["--durable", "billing"]));
    // The subscriber has acknowledged event 10, but the restored journal ends at 7. Its numbers can now
    // belong to other events, so the gap covers the whole journal.
    assert_eq!(
        client.line(),
        "{\"gap\":{\"from\":1,\"to\":7,\"count\":null,\"reason\":\"past_end\",\"resume_after\":7}}"
    );
}

#[test]
fn a_restore_can_end_at_a_time_and_never_replaces_a_journal() {
    let (place, new) = (Place::new(), Place::new());
    let lines: String = (0..100).map(|n| format!("{{\"ts\":{}}}\n", 1_767_355_200 + n * 60)).collect();
    place.feed("import", &["--time-field", "ts"], lines.as_bytes()).succeeds();
    assert_eq!(restore(&place, &new, &["--until", "2026-01-02T12:30:00Z"])[0]["last"], 30);
    assert_eq!(new.run("cat", &[]).succeeds().lines().len(), 30);
    new.record("1\n");
    assert_eq!(new.verdict()["last"], 31);
    let again = feed(program("restore").arg(&place.journal).arg("--to").arg(&new.journal), b"");
    again.fails(2, &["already contains the journal event-journal", "restore to a new directory"]);
    let itself = feed(program("backup").arg(&place.journal).arg("--to").arg(&place.journal), b"");
    itself.fails(2, &["is the directory to copy"]);
    let inside = feed(program("backup").arg(&place.journal).arg("--to").arg(place.path("a/b")), b"");
    inside.fails(2, &["is the directory to copy, or inside it"]);
    assert!(!place.path("a").exists());
    let early = feed(
        program("restore").arg(&place.journal).arg("--to").arg(new.sibling("x")).args(["--until", "0"]),
        b"",
    );
    early.fails(2, &["no event before 1"]);
    assert_eq!(new.verdict()["last"], 31);
}

#[test]
fn a_restore_to_a_time_after_the_backup_states_the_real_end() {
    let place = Place::new();
    place.feed("import", &["--time-field", "at"], b"{\"at\":\"2001-03-02T09:00:00Z\"}\n").succeeds();
    let assert_warns = || {
        for until in ["2001-03-02T09:00:00.001Z", "1h"] {
            let new = Place::new();
            let ran = place.run("restore", &["--to", new.journal.to_str().unwrap(), "--until", until]);
            ran.fails(0, &["ends with event 1 at 2001-03-02T09:00:00.000Z", "a newer backup"]);
            assert_eq!(new.run("cat", &[]).succeeds().lines().len(), 1);
        }
    };
    assert_warns();
    let directory = Directory::open(&place.journal).unwrap();
    let (bus, _) = EventBus::open_with(&directory, BusSettings::default()).unwrap();
    drop(bus.subscribe(SubscribeRequest::durable("a")).unwrap());
    assert_warns();
}

#[test]
fn a_restore_to_a_late_time_reports_a_lost_or_corrupt_end() {
    let live = Place::new();
    live.append(4 << 10, (0..100).map(|n| format!("{n:0200}")));
    let copy = Place::new();
    backup(&live, &copy);
    let paths = copy.files().into_keys().map(|name| copy.path(&name));
    let newest = paths.filter(|path| path.extension().is_some_and(|it| it == "seg")).max().unwrap();
    let new = copy.sibling("new");
    let restore = || copy.run("restore", &["--to", new.to_str().unwrap(), "--until", "2999-01-01"]);
    let mut bytes = std::fs::read(&newest).unwrap();
    bytes[200] ^= 1;
    std::fs::write(&newest, bytes).unwrap();
    restore().fails(1, &["corrupt"]);
    std::fs::remove_file(newest).unwrap();
    assert_eq!(restore().code, 1);
}

#[test]
fn a_restore_refuses_a_number_or_a_time_outside_the_backup() {
    let place = Place::new();
    place.record(&"1\n".repeat(99));
    let until = |until: &str| {
        let new = place.sibling("new");
        feed(program("restore").arg(&place.journal).arg("--to").arg(&new).args(["--until", until]), b"")
    };
    until("2026").fails(2, &["--until 2026", "the last event is 99", "2026-01-01"]);
    until("100").fails(2, &["the last event is 99"]);
    until("1h").fails(2, &["--until 1h", "no event is older than 20", "a later time"]);
    assert!(!place.sibling("new").exists());
    assert_eq!(until("99").succeeds().json()[0]["last"], 99);
}

#[test]
#[cfg(unix)] // Windows has no permission bits.
fn a_missing_permission_is_not_reported_as_corruption() {
    let place = Place::new();
    place.append(4 << 10, (0..100).map(|n| format!("{n:0200}")));
    crate::program::set_mode(&place.segment(), 0o000);
    strandline_testkit::with_file_permissions(|| {
        let copy = place.sibling("copy");
        for (command, flags) in [
            ("backup", &["--to", copy.to_str().unwrap()][..]),
            ("verify", &[]),
            ("cat", &[]),
            ("doctor", &[]),
        ] {
            place.run(command, flags).fails(2, &["permission denied", "check the permissions"]);
        }
        place.feed("record", &[], b"1\n").fails(2, &["permission denied", "check the permissions"]);
        assert_eq!(place.run("tail", &[]).succeeds().lines().len(), 10, "newer segments are readable");
    });
}

#[test]
fn a_program_that_expects_a_missing_store_learns_to_delete_the_empty_one() {
    let place = Place::new();
    let open = || strandline::EventStore::open(&place.journal).unwrap();
    let refusal = || open().expecting("9f3b5c0d12e4a678").unwrap_err().to_string();
    assert!(refusal().contains("delete it before you restore"));
    open().append(&[strandline::OwnedDraft::new("t", "/s", "")]).unwrap();
    assert!(refusal().contains("another store") && !refusal().contains("delete"));
}

#[test]
fn a_time_that_would_leave_out_older_events_is_refused() {
    for journals in [&["orders"][..], &["orders", "invoices"]] {
        let place = Place::new();
        let directory = Directory::open(&place.journal).unwrap();
        for name in journals {
            let config = strandline::Config::default();
            let (journal, _) = strandline::EventJournal::open_with(&directory, name, config).unwrap();
            for second in [1, 2, 50, 4, 5, 9] {
                let time = strandline::Timestamp::from_millis(second * 1_000);
                journal.append(strandline::EventDraft::new("t", "/s", b"").at(time)).unwrap();
            }
        }
        drop(directory);

        let new = place.sibling("new");
        let until = |time| place.run("restore", &["--to", new.to_str().unwrap(), "--until", time]);
        until("1970-01-01T00:00:08Z")
            .fails(2, &["event 3 is the first", "event 5 is older", "such as 2 or 5"]);
        assert_eq!(until("1970-01-01T00:00:03Z").succeeds().json()[0]["last"], 2);
    }
}
