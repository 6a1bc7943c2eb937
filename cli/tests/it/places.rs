use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

use strandline::{Config, RecordJournal};
use strandline_core::Seq;

use crate::program::{Place, Running, feed, program};

#[test]
fn a_directory_with_several_journals_needs_a_journal_flag() {
    let place = Place::new();
    place.record("1\n");
    place.feed("record", &["--journal", "audit"], b"2\n").succeeds();
    for command in ["cat", "tail"] {
        place.run(command, &[]).fails(2, &["several journals: audit, event-journal", "--journal"]);
    }
    let verified = place.run("verify", &["--json"]).succeeds().json();
    assert_eq!(verified.iter().map(|found| &found["name"]).collect::<Vec<_>>(), ["audit", "event-journal"]);
    assert_eq!(place.run("cat", &["--journal", "audit", "-o", "payload"]).succeeds().text(), "2\n");
    place.run("verify", &["--journal", "audit"]).succeeds();
    place.run("cat", &["--journal", "nothing"]).fails(2, &["no journal nothing"]);
    place.run("stat", &["--journal", "Bad Name"]).fails(2, &["not a journal name"]);
}

#[test]
fn missing_directories_and_journals_are_reported() {
    let place = Place::new();
    for command in ["cat", "tail", "stat", "verify"] {
        place.run(command, &[]).fails(2, &["journal", "no such file"]);
        assert!(!place.journal.exists(), "{command} created the directory");
    }
    fs::create_dir(&place.journal).unwrap();
    fs::write(place.path("notes.txt"), "mine").unwrap();
    for command in ["cat", "tail", "stat", "verify"] {
        place.run(command, &[]).fails(2, &["there is no journal in"]);
    }
    let missing = feed(program("cat").arg(place.path("nothing.seg")), b"");
    missing.fails(2, &["nothing.seg", "no such file"]);
    feed(program("cat").arg(if cfg!(windows) { "NUL" } else { "/dev/null" }), b"")
        .fails(2, &["cannot be inspected"]);
}

#[test]
fn a_single_segment_can_be_read_on_its_own() {
    let place = Place::new();
    let lines: String = (0..200).map(|n| format!("\"{n:0100}\"\n")).collect();
    place.feed("record", &["--segment-size", "8KiB"], lines.as_bytes()).succeeds();
    let names: Vec<_> = place.segments().into_keys().collect();
    assert!(names.len() >= 3, "{names:?}");
    let mut payloads = String::new();
    for name in &names {
        let file = place.path(name);
        feed(program("verify").arg(&file), b"").succeeds();
        let cat = feed(program("cat").arg(&file).args(["-o", "payload"]), b"");
        // Without the next segment, nothing proves that the last records of a segment are durable. That is
        // not an error.
        assert_eq!(cat.code, 0, "{cat:?}");
        payloads += cat.text();
    }
    assert_eq!(payloads, lines);
    let file = place.path(&names[1]);
    feed(program("cat").arg(&file).args(["--journal", "event-journal"]), b"").fails(2, &["is a file"]);
    let stat = feed(program("stat").arg(&file).arg("--json"), b"");
    assert_eq!(stat.succeeds().json()[0]["journals"][0]["name"], *names[1]);
    // The file name contains the number of the first record, so a renamed segment is refused.
    let renamed = place.path("event-journal-00000000000000000500.seg");
    fs::rename(&file, &renamed).unwrap();
    let ran = feed(program("verify").arg(&renamed), b"");
    assert_eq!(ran.code, 1, "{ran:?}");
    assert!(ran.text().contains("does not match the file name"), "{ran:?}");
}

#[test]
fn a_trimmed_journal_is_read_from_its_oldest_record() {
    let place = Place::new();
    let directory = strandline::Directory::open(&place.journal).unwrap();
    let (journal, _) = RecordJournal::open_with(&directory, "input", Config::default()).unwrap();
    for n in 0..10u8 {
        journal.append(&[b'0' + n]).unwrap();
    }
    journal.trim_to(Seq::new(4)).unwrap();
    journal.close().unwrap();
    drop((journal, directory));
    assert_eq!(place.run("cat", &["-o", "payload"]).succeeds().text(), "4\n5\n6\n7\n8\n9\n");
    assert_eq!(place.run("cat", &["-o", "payload", "--after", "3"]).succeeds().text(), "4\n5\n6\n7\n8\n9\n");
    assert_eq!(place.run("tail", &["-o", "payload"]).succeeds().text(), "4\n5\n6\n7\n8\n9\n");
    let gap = place.run("cat", &["-o", "payload", "--after", "0", "--limit", "1"]);
    assert_eq!((gap.code, gap.text()), (1, "4\n"));
    assert_eq!(gap.err, "strandline: input: records 1 to 3 are no longer retained\n");
    assert_eq!(place.run("stat", &["--json"]).succeeds().json()[0]["journals"][0]["first"], 4);
}

/// `record` reports the error although the lines are recorded, because the user did not get their numbers.
#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs /dev/full of Linux")]
fn output_that_cannot_be_written_is_an_error() {
    let place = Place::new();
    let full = || Stdio::from(fs::File::options().write(true).open("/dev/full").unwrap());
    for (command, flags) in [("record", &[][..]), ("record", &["--ack"]), ("cat", &[]), ("verify", &[])] {
        let mut child = program(command)
            .arg(&place.journal)
            .args(flags)
            .stdin(Stdio::piped())
            .stdout(full())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        if command == "record" {
            child.stdin.take().unwrap().write_all(b"1\n2\n").unwrap();
        }
        let ended = child.wait_with_output().unwrap();
        let err = String::from_utf8(ended.stderr).unwrap();
        assert_eq!(ended.status.code(), Some(2), "{command} {flags:?}: {err}");
        assert!(err.contains("standard output cannot be written"), "{command} {flags:?}: {err}");
    }
    assert_eq!(place.run("cat", &[]).lines().len(), 4);
}

/// A write past the limit raises the signal SIGXFSZ. The signal must not kill the command, which then reports
/// a full disk.
#[test]
#[cfg_attr(windows, ignore = "needs `ulimit`")]
fn the_file_size_limit_is_reported() {
    let place = Place::new();
    place.record("1\n");
    let limited = |command: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", "ulimit -f 100; exec \"$0\" \"$@\""]).arg(env!("CARGO_BIN_EXE_strandline"));
        shell.arg(command).arg(&place.journal);
        shell
    };
    let lines = format!("\"{}\"\n", "x".repeat(1_000)).repeat(1_000);
    let ran = feed(&mut limited("record"), lines.as_bytes());
    ran.fails(1, &["not recorded", "no space"]);
    let recorded: u64 = ran.json().last().unwrap()["count"].as_u64().unwrap();
    assert_eq!(place.verdict()["count"], recorded + 1);
    assert_eq!(place.run("verify", &[]).code, 0);
    place.feed("record", &[], b"2\n").succeeds();
}

#[test]
fn reading_after_the_end_is_an_error() {
    let place = Place::new();
    place.record("1\n2\n");
    place.run("cat", &["--after", "2"]).succeeds();
    for beyond in ["3", "1000000", "18446744073709551615"] {
        let message = format!("record {beyond} does not exist: the last record is 2");
        place.run("cat", &["--after", beyond]).fails(1, &[&message]);
    }
}

#[test]
fn a_file_of_events_without_a_number_in_its_name_can_be_read() {
    let place = Place::new();
    place.record("1\n2\n3\n");
    let events = place.run("cat", &[]).succeeds().text().to_string();
    fs::remove_file(place.path("event-journal.manifest")).unwrap();
    fs::rename(place.segment(), place.path("event-journal.bin")).unwrap();
    assert_eq!(place.run("cat", &[]).succeeds().text(), events);
    assert_eq!(place.run("replay", &["--after", "0"]).succeeds().text(), events);
    assert_eq!(place.run("doctor", &[]).succeeds().text(), "event-journal: sound\n");
    for command in ["backup", "salvage"] {
        let copy = place.sibling(command);
        place.run(command, &["--to", copy.to_str().unwrap()]).succeeds();
        assert_eq!(feed(program("cat").arg(&copy), b"").succeeds().text(), events, "{command}");
    }
    assert_eq!(place.files().into_keys().collect::<Vec<_>>(), ["event-journal.bin"], "nothing was changed");

    let mut bytes = fs::read(place.path("event-journal.bin")).unwrap();
    bytes[100] ^= 1;
    fs::write(place.path("event-journal.bin"), bytes).unwrap();
    for command in ["doctor", "verify"] {
        let ran = place.run(command, &[]);
        let is_named = ran.text().contains("event-journal.bin") && !ran.text().contains(".seg");
        assert!(ran.code == 1 && is_named, "{command} names the file that exists: {ran:?}");
    }
}

#[test]
fn doctor_names_a_file_or_directory_that_prevents_opening() {
    let place = Place::new();
    place.record("1\n");
    let in_the_way = place.path("event-journal-00000000000000000007.seg");
    fs::create_dir(&in_the_way).unwrap();
    let found = place.run("doctor", &["--json"]).json();
    let journal = &found[0]["journals"][0];
    assert_eq!(journal["problems"][0]["cause"], "obstacle", "{found:?}");
    let action = "move event-journal-00000000000000000007.seg out of the directory";
    assert_eq!(journal["ways_out"][0]["action"], action);
    fs::remove_dir(&in_the_way).unwrap();
    fs::copy(place.segment(), place.path("event-journal.bin")).unwrap();
    let ran = place.run("doctor", &[]);
    assert!(ran.code == 1 && ran.text().contains("event-journal.bin"), "{ran:?}");
}

#[test]
#[cfg(unix)] // On Windows, a symbolic link needs a privilege.
fn a_dangling_link_is_reported_and_not_changed() {
    let place = Place::new();
    std::os::unix::fs::symlink("missing", &place.journal).unwrap();
    place.feed("record", &[], b"1\n").fails(2, &["symbolic link to a missing directory"]);
    assert!(place.journal.is_symlink() && !place.sibling("missing").exists());
}

#[test]
fn serve_refuses_a_directory_with_only_other_journals_and_leaves_it_unchanged() {
    let place = Place::new();
    place.feed("record", &["--journal", "audit"], b"1\n").succeeds();
    RecordJournal::open(&place.journal).unwrap().close().unwrap();
    fs::remove_file(place.path(".lock")).unwrap();
    let before = place.files();
    let server = Running::start(program("serve").arg(&place.journal).args(["--listen", "127.0.0.1:0"]));
    let (code, _, error) = server.finish();
    assert_eq!(code, 2);
    assert!(error.contains("only others: audit, records;") && error.contains("--journal NAME"), "{error}");
    assert_eq!(place.files(), before);
    assert!(!place.path(".lock").exists());
}

#[test]
fn serve_accepts_a_bus_beside_other_journals() {
    let place = Place::new();
    place.feed("record", &["--journal", "audit"], b"1\n").succeeds();
    strandline::bus::EventBus::open(&place.journal).unwrap().close().unwrap();
    let (_server, address) = crate::http::serve(&place, "127.0.0.1:0", &[]);
    feed(program("pub").args([&address, "--type", "t"]), b"1\n").succeeds();
}
