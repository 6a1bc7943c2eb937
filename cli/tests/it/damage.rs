use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::thread;

use serde_json::Value;

use crate::program::{Place, Ran, Running, feed, program};

/// The size of a mark in a journal of events, in bytes. A mark states which events are durable. A closed
/// journal ends with a mark.
const MARK: usize = 58;

fn three_events() -> (Place, Vec<u8>) {
    let place = Place::new();
    place.record("{\"n\":1}\n");
    place.record("{\"n\":2}\n");
    place.record("{\"n\":3}\n");
    let bytes = fs::read(place.segment()).unwrap();
    (place, bytes)
}

/// Runs a command on a corrupt copy of a segment, and asserts that it changes nothing.
fn on_copy(directory: &Path, bytes: &[u8], command: &str, flags: &[&str]) -> Ran {
    fs::create_dir_all(directory).unwrap();
    let file = directory.join("event-journal-00000000000000000001.seg");
    fs::write(&file, bytes).unwrap();
    let ran = feed(program(command).arg(directory).args(flags), b"");
    assert_eq!(fs::read(&file).unwrap(), bytes, "{command} changed the file");
    assert_eq!(fs::read_dir(directory).unwrap().count(), 1, "{command} made a file");
    ran
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_flipped_bit_is_found_at_every_byte() {
    let (place, bytes) = three_events();
    let whole = place.run("cat", &["-o", "payload"]);
    let (whole, bytes) = (whole.lines(), &bytes);
    // Each command waits for a moment to detect a running writer. To save time, several commands run at once.
    thread::scope(|scope| {
        for worker in 0..8 {
            let (directory, whole) = (place.path(&format!("copy-{worker}")), &whole);
            scope.spawn(move || {
                for at in (worker..bytes.len()).step_by(8) {
                    let mut flipped = bytes.clone();
                    flipped[at] ^= 1 << (at * 5 % 8);
                    let verify = on_copy(&directory, &flipped, "verify", &["--json"]);
                    assert_eq!((verify.code, &*verify.err), (1, ""), "byte {at}");
                    let verdict = &verify.json()[0]["verdict"];
                    assert!(
                        matches!(verdict["state"].as_str(), Some("torn" | "refused")),
                        "byte {at}: {verdict}"
                    );

                    let cat = on_copy(&directory, &flipped, "cat", &["-o", "payload"]);
                    assert_eq!(cat.code, 1, "byte {at}");
                    let lines = cat.lines();
                    assert_eq!(lines, whole[..lines.len()], "byte {at}: not an unchanged prefix");
                    let tail = on_copy(&directory, &flipped, "tail", &["-o", "payload"]);
                    assert_eq!((tail.code, tail.lines()), (1, lines), "byte {at}");
                    // All commands report the same verdict.
                    for ran in [cat, tail] {
                        assert!(ran.err.contains(verdict["message"].as_str().unwrap()), "byte {at}: {ran:?}");
                    }
                }
            });
        }
    });
}

#[test]
fn a_truncated_segment_is_read_up_to_its_end() {
    let (place, bytes) = three_events();
    let directory = place.path("copy");
    let mut counts = Vec::new();
    for len in (0..bytes.len()).rev().step_by(7) {
        let cat = on_copy(&directory, &bytes[..len], "cat", &["-o", "payload"]);
        assert!(cat.code <= 1, "{len}: {cat:?}");
        assert_eq!(cat.code == 1, cat.err.contains("torn tail"), "{len}: {cat:?}");
        counts.push(cat.lines().len());
    }
    assert!(counts.is_sorted_by(|a, b| a >= b), "{counts:?}");
    assert_eq!(counts.last(), Some(&0));
}

#[test]
fn a_torn_tail_is_reported_and_record_truncates_it() {
    let (place, bytes) = three_events();
    // The manifest of a closed journal would show that this is a loss, and no torn write.
    fs::remove_file(place.path("event-journal.manifest")).unwrap();
    fs::write(place.segment(), &bytes[..bytes.len() - MARK - 1]).unwrap();
    let before = place.files();
    let cat = place.run("cat", &["-o", "payload"]);
    cat.fails(1, &["event-journal: stopped before record 3", "torn tail (a torn write"]);
    assert_eq!(cat.lines(), ["{\"n\":1}", "{\"n\":2}"]);
    assert_eq!(place.run("tail", &["-n", "1", "-o", "payload"]).lines(), ["{\"n\":2}"]);
    assert_eq!(place.run("verify", &[]).code, 1);
    assert_eq!(place.run("stat", &[]).code, 1);
    assert_eq!(place.verdict()["verdict"]["diagnosis"], "torn_write");
    assert_eq!(place.files(), before);

    let recorded = place.feed("record", &[], b"{\"n\":4}\n");
    recorded.fails(0, &["recovered", "torn tail", "kept in event-journal-00000000000000000001.seg.torn-"]);
    assert_eq!(
        place.run("cat", &["-o", "payload"]).succeeds().lines(),
        ["{\"n\":1}", "{\"n\":2}", "{\"n\":4}"]
    );
    let stat = &place.run("stat", &["--json"]).succeeds().json()[0]["journals"][0];
    assert!(stat["other_bytes"].as_u64() > Some(0), "the copy of the torn tail is not counted: {stat}");
}

#[test]
fn records_without_a_mark_are_printed_and_reported() {
    let (place, bytes) = three_events();
    fs::write(place.segment(), &bytes[..bytes.len() - MARK]).unwrap();
    let cat = place.run("cat", &["-o", "payload"]);
    cat.fails(0, &["event-journal: 1 record is not proven durable yet"]);
    assert_eq!(cat.lines().len(), 3);
    assert_eq!(place.verdict()["unproven"], 1);
}

/// The last record is complete, but invalid and not proven durable. Only the strict policy refuses it.
#[test]
fn the_strict_policy_refuses_an_unproven_tail() {
    let (place, mut bytes) = three_events();
    let at = bytes.len() - MARK - 2;
    bytes.truncate(bytes.len() - MARK);
    bytes[at] ^= 1;
    fs::write(place.segment(), &bytes).unwrap();
    let state = |flags: &[&str]| {
        let ran = place.run("verify", flags);
        assert_eq!(ran.code, 1);
        let document: Value = serde_json::from_slice(&ran.out).unwrap();
        (document["verdict"]["state"].clone(), document["verdict"]["diagnosis"].clone())
    };
    assert_eq!(state(&["--json"]), ("torn".into(), "unproven".into()));
    assert_eq!(state(&["--json", "--strict"]), ("refused".into(), "unproven".into()));
}

#[test]
fn corrupt_and_foreign_files_are_refused_and_not_changed() {
    let (sound, bytes) = three_events();
    let mut newer = bytes.clone();
    newer[4] = 7;
    let mut proven = bytes.clone();
    proven[MARK + 40] ^= 1; // in the first event, which later marks prove durable
    drop(sound);
    let foreign = b"These are my notes, and nobody shall touch them.".repeat(5);
    let cases: [(&[u8], &str); 4] = [
        (&newer, "format version 7 is not supported"),
        (&foreign, "does not begin with PCPJ"),
        (&proven, "a later mark proves"),
        (b"no", "does not begin with PCPJ"),
    ];
    for (bytes, words) in cases {
        let place = Place::new();
        fs::create_dir(&place.journal).unwrap();
        fs::write(place.segment(), bytes).unwrap();
        let before = place.files();
        place.feed("record", &[], b"1\n").fails(1, &[words]);
        place.run("cat", &[]).fails(1, &[words]);
        place.run("tail", &[]).fails(1, &[words]);
        place.run("tail", &["-f"]).fails(1, &[words]);
        for command in ["verify", "stat"] {
            let ran = place.run(command, &[]);
            assert_eq!((ran.code, &*ran.err), (1, ""));
            assert!(ran.text().contains(words), "{ran:?}");
        }
        assert_eq!(place.files(), before);
    }
}

#[test]
fn a_file_that_looks_like_a_segment_is_reported() {
    let (place, _) = three_events();
    fs::write(place.path("event-journal-7.seg"), "?").unwrap();
    let before = place.files();
    for command in ["cat", "verify", "stat", "tail"] {
        place.run(command, &[]).fails(1, &["\"event-journal-7.seg\" looks like a segment"]);
    }
    place.feed("record", &[], b"1\n").fails(1, &["\"event-journal-7.seg\" looks like a segment"]);
    assert_eq!(place.files(), before);
}

#[test]
fn a_missing_segment_is_reported() {
    let place = Place::new();
    let lines: String = (0..200).map(|n| format!("\"{n:0100}\"\n")).collect();
    place.feed("record", &["--segment-size", "8KiB"], lines.as_bytes()).succeeds();
    let names: Vec<_> = place.segments().into_keys().collect();
    fs::remove_file(place.path(&names[1])).unwrap();
    let cat = place.run("cat", &["-o", "payload"]);
    let verdict = place.verdict();
    assert_eq!(verdict["segments"].as_array().unwrap().len(), 1, "{verdict}");
    assert_eq!(verdict["not_verified"], names.len() - 2, "{verdict}");
    cat.fails(1, &["are missing", "restore the missing segment"]);
    assert!(lines.starts_with(cat.text()) && !cat.out.is_empty());
    place.feed("record", &[], b"1\n").fails(1, &["are missing"]);
}

/// Creates five or more segments with 200 events, of which event 3 is corrupt.
fn corrupt_beginning() -> Place {
    let place = Place::new();
    place.append(8 << 10, (1..=200).map(|n| format!("\"{n:0200}\"")));
    let mut bytes = fs::read(place.segment()).unwrap();
    let third = format!("{:0200}", 3);
    let at = bytes.windows(200).position(|window| window == third.as_bytes()).unwrap();
    bytes[at] ^= 1;
    fs::write(place.segment(), bytes).unwrap();
    assert!(place.segments().len() >= 5);
    place
}

fn sequences(ran: &Ran) -> Vec<u64> {
    ran.json().iter().map(|event| event["sequence"].as_u64().unwrap()).collect()
}

#[test]
fn tail_and_replay_print_the_newest_events_after_corruption() {
    let place = corrupt_beginning();
    let newest: Vec<u64> = (191..=200).collect();
    let filter = ["--type", "event"];
    assert_eq!(sequences(place.run("tail", &[]).succeeds()), newest);
    assert_eq!(sequences(place.run("tail", &filter).succeeds()), newest);
    assert_eq!(sequences(place.run("replay", &["--after", "190"]).succeeds()), newest);
    assert_eq!(place.run("replay", &["--after", "200"]).succeeds().text(), "");
    let too_many = place.run("replay", &["--after", "190", "--limit", "9"]).json().remove(0);
    assert_eq!(too_many["gap"]["count"], 10);
    let past_end = place.run("replay", &["--after", "201"]).json().remove(0);
    assert_eq!((&past_end["gap"]["reason"], &past_end["gap"]["from"]), (&"past_end".into(), &1.into()));
    let follower = Running::start(program("tail").arg(&place.journal).args(["-f", "-n", "1"]));
    assert!(follower.line().contains("\"sequence\":200"));

    // These commands also need events before the corruption. They print these events and stop at the
    // corruption.
    for flags in [&["tail", "-n", "200"][..], &["replay", "--after", "0"]] {
        let ran = place.run(flags[0], &flags[1..]);
        assert_eq!((ran.code, sequences(&ran)), (1, vec![1, 2]), "{ran:?}");
    }
}

#[test]
fn tail_prints_the_last_matches_of_a_long_journal() {
    let place = Place::new();
    let record = |source, count| {
        place.feed("record", &["--source", source], "1\n".repeat(count).as_bytes()).succeeds();
    };
    record("a", 3);
    record("b", 5_000);
    assert_eq!(sequences(place.run("tail", &["-n", "2", "--source", "a"]).succeeds()), [2, 3]);
    assert_eq!(sequences(place.run("tail", &["--source", "a"]).succeeds()), [1, 2, 3]);
    assert_eq!(sequences(place.run("tail", &["--source", "c"]).succeeds()), [0; 0]);
}

/// The exit code of these commands is a verdict, so it must not depend on the reader of the output.
#[test]
fn a_verdict_does_not_depend_on_whether_the_output_is_read() {
    let place = corrupt_beginning();
    let copy = place.sibling("copy");
    let salvage = ["salvage", "--to", copy.to_str().unwrap()];
    for flags in [&["verify"][..], &["stat"], &["doctor"], &["doctor", "--json"], &salvage] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let mut command = program(flags[0]);
        let status = command
            .arg(&place.journal)
            .args(&flags[1..])
            .stdout(writer)
            .stderr(Stdio::null())
            .status()
            .unwrap();
        // `salvage` corrects the flipped bit.
        assert_eq!(status.code(), Some(i32::from(flags[0] != "salvage")), "{flags:?}");
    }
    assert_eq!(feed(program("cat").arg(&copy), b"").succeeds().lines().len(), 200);
}
