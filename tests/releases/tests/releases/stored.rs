//! The directories that releases wrote open whole, and continue.

use std::fs;

use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use strandline::session::{Session, SessionSettings};
use strandline::{Config, Directory, RecordJournal, Seq, Verdict};
use strandline_exchange::Exchange;

use crate::place::{Place, files, json_lines, source};

/// The commits whose data is tested.
const WRITERS: [&str; 5] = ["249e39d", "25d379c", "6e8fa46", "648618e7", "fcdb7779"];
/// The commit that wrote only the directories with atomic batches.
pub(crate) const WRITER_OF_BATCHES: &str = "9a7a4a9";
/// The commit that wrote only the directory with tags.
pub(crate) const WRITER_OF_TAGS: &str = "2e68b999";
/// The commit that wrote only the directory with tags, with an index of version 3.
pub(crate) const WRITER_OF_BLOCKS: &str = "cd2277cc";
/// The commit that wrote only manifests of versions 3 and 4.
pub(crate) const WRITER_OF_TIES: &str = "6e3c7d69";
/// The release that wrote only a bus, a session, their backups, an accepted loss, and the directories of Python.
pub(crate) const WRITER_OF_DISORDER: &str = "994045b2";
/// The release that wrote the same, and the stores of a server and of a cluster.
pub(crate) const WRITER_OF_CALLS: &str = "504553d9";
/// The commit that wrote only erased directories.
pub(crate) const WRITER_OF_ERASURES: &str = "36b2672a";
/// The release that wrote what [`WRITER_OF_CALLS`] and [`WRITER_OF_ERASURES`] wrote, and a summary, checkpoints and an
/// erased cluster.
pub(crate) const WRITER_OF_FOLLOWERS: &str = "328475e2";
/// The commit that wrote only sessions that were handed over.
pub(crate) const WRITER_OF_HANDOVERS: &str = "0bab9b5c";
/// The release that wrote what [`WRITER_OF_FOLLOWERS`] and [`WRITER_OF_HANDOVERS`] wrote, and rosters, a closed log
/// and a checkpoint of version 2.
pub(crate) const WRITER_OF_ROSTERS: &str = "d448f9c3";
/// The commit that wrote only a trimmed bus, with generated ids, positions of version 2 and a pending gap after 0.
pub(crate) const WRITER_OF_IDS: &str = "04373632";
/// The commit that wrote only a request id, a checkpoint of version 3 and a count of attempts.
const WRITER_OF_DELAYS: &str = "a0acdf4d";
/// All releases.
pub(crate) const RELEASES: [&str; 8] = [
    "249e39d",
    "25d379c",
    "648618e7",
    "fcdb7779",
    WRITER_OF_DISORDER,
    WRITER_OF_CALLS,
    WRITER_OF_FOLLOWERS,
    WRITER_OF_ROSTERS,
];
/// The releases whose bus and session were written by the commands alone.
const COMMAND_RELEASES: [&str; 4] =
    [WRITER_OF_DISORDER, WRITER_OF_CALLS, WRITER_OF_FOLLOWERS, WRITER_OF_ROSTERS];
/// The releases with the store protocol.
pub(crate) const STORE_RELEASES: [&str; 3] = [WRITER_OF_CALLS, WRITER_OF_FOLLOWERS, WRITER_OF_ROSTERS];
/// The releases with named followers, erasures and summaries.
pub(crate) const FOLLOWER_RELEASES: [&str; 2] = [WRITER_OF_FOLLOWERS, WRITER_OF_ROSTERS];

/// Returns whether `found` is `expected`, perhaps with more members.
pub(crate) fn extends(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) => {
            expected.iter().all(|(name, value)| found.get(name).is_some_and(|found| extends(found, value)))
        }
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len() && found.iter().zip(expected).all(|(a, b)| extends(a, b))
        }
        _ => found == expected,
    }
}

/// Repeats the commands with which the release read a directory, and compares their output.
fn assert_whole(place: &Place, directory: &str) {
    let transcript = format!("\n{}", fs::read_to_string(place.path(&format!("{directory}.txt"))).unwrap());
    let runs: Vec<_> = transcript.split("\n$ ").skip(1).collect();
    assert!(!runs.is_empty(), "{directory}");
    for run in runs {
        let (command, printed) = run.split_once('\n').unwrap();
        let (found, mut expected) = (json_lines(&place.run(command)), json_lines(printed));
        // `since` is never later than the clock, and `lag_bytes` includes the mark that a restore adds.
        for subscription in
            expected[0].get_mut("subscriptions").and_then(Value::as_array_mut).into_iter().flatten()
        {
            let members = subscription.as_object_mut().unwrap();
            members.retain(|name, _| name != "since" && name != "lag_bytes");
            if let Some(number) = members.remove("pointer") {
                members.insert("acknowledged".into(), number);
            }
        }
        assert_eq!(found.len(), expected.len(), "{command}");
        for (found, expected) in found.iter().zip(&expected) {
            assert!(extends(found, expected), "{command}\n   found {found}\nexpected {expected}");
        }
    }
    place.run(&format!("strandline verify {directory}"));
}

/// Returns the directories of a release.
fn directories(release: &str) -> Vec<String> {
    let all = files(&source("data").join(release));
    all.iter().filter_map(|file| Some(file.strip_suffix(".txt")?.to_string())).collect()
}

#[test]
fn no_byte_that_a_release_wrote_has_changed() {
    let others = [
        WRITER_OF_BATCHES,
        WRITER_OF_TAGS,
        WRITER_OF_TIES,
        WRITER_OF_DISORDER,
        WRITER_OF_BLOCKS,
        WRITER_OF_CALLS,
        WRITER_OF_ERASURES,
        WRITER_OF_FOLLOWERS,
        WRITER_OF_HANDOVERS,
        WRITER_OF_ROSTERS,
        WRITER_OF_IDS,
        WRITER_OF_DELAYS,
    ];
    for release in WRITERS.into_iter().chain(others) {
        let data = source("data").join(release);
        let sums = fs::read_to_string(data.join("SHA256SUMS")).unwrap();
        assert_eq!(sums.lines().count() + 1, files(&data).len());
        for (sum, file) in sums.lines().map(|line| line.split_once("  ").unwrap()) {
            let digest = Sha256::digest(fs::read(data.join(file)).unwrap());
            let digest: String = digest.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(digest, sum, "{release}/{file} has changed; restore it from the history");
        }
    }
}

#[test]
fn every_directory_has_the_contents_that_its_release_read() {
    let others = [
        (WRITER_OF_BATCHES, 2),
        (WRITER_OF_TAGS, 1),
        (WRITER_OF_DISORDER, 8),
        (WRITER_OF_BLOCKS, 1),
        (WRITER_OF_CALLS, 15),
        (WRITER_OF_ERASURES, 3),
        (WRITER_OF_FOLLOWERS, 24),
        (WRITER_OF_HANDOVERS, 2),
        (WRITER_OF_ROSTERS, 31),
        (WRITER_OF_IDS, 1),
        (WRITER_OF_DELAYS, 1),
    ];
    for (release, count) in WRITERS.into_iter().zip([7, 11, 12, 17, 20]).chain(others) {
        let (place, directories) = (Place::with_data(release), directories(release));
        assert_eq!(directories.len(), count);
        directories.iter().for_each(|directory| assert_whole(&place, directory));
    }
}

#[test]
fn journals_of_both_framings_and_versions_continue() {
    for place in WRITERS.map(Place::with_data) {
        for (directory, next) in [("version-1", 41), ("version-2", 41), ("recorded", 61)] {
            let before = place.run(&format!("strandline cat {directory} --journal event-journal"));
            place.feed(&format!("strandline record {directory}"), "\"new\"\n");
            let after = place.run(&format!("strandline cat {directory} --journal event-journal"));
            let added = json_lines(after.strip_prefix(&before).unwrap()).into();
            assert!(extends(&added, &json!([{"sequence": next, "data": "new"}])), "{added}");
        }
        for name in ["version-1", "version-2"] {
            let cat = format!("strandline cat {name} --journal records");
            let (before, directory) = (place.run(&cat), Directory::open(place.path(name)).unwrap());
            let (journal, report) =
                RecordJournal::open_with(&directory, "records", Config::default()).unwrap();
            assert_eq!((report.verdict, journal.append(b"new").unwrap()), (Verdict::Sound, Seq::new(40)));
            journal.close().unwrap();
            let added = json_lines(place.run(&cat).strip_prefix(&before).unwrap()).into();
            assert!(extends(&added, &json!([{"seq": 40, "payload_utf8": "new"}])), "{added}");
        }
    }
}

#[test]
fn a_search_by_time_finds_what_a_full_scan_finds() {
    for place in WRITERS.map(Place::with_data) {
        for directory in ["version-1", "version-2", "version-2-backup"] {
            let cat = format!("strandline cat {directory} --journal event-journal");
            let all = json_lines(&place.run(&cat));
            let time = |event: &Value| event["time"].as_str().unwrap().trim_end_matches('Z').to_string();
            for since in all.iter().step_by(4).map(time) {
                let expected: Vec<_> = all.iter().filter(|event| time(event) >= since).cloned().collect();
                assert_eq!(json_lines(&place.run(&format!("{cat} --since {since}Z"))), expected, "{since}");
            }
        }
    }
}

/// Serves a bus whose last event is `last`, and lets its three subscribers continue.
fn assert_bus_continues(place: &Place, directory: &str, last: u64) {
    let (server, address) = place.serve(directory);
    let sub = |flags: &str| place.start(&format!("strandline sub {address} --durable {flags}"));
    let late = sub("late --limit 1");
    let (gap, expected) =
        (late.json(), json!({"gap": {"from": 3, "to": last, "count": last - 2, "reason": "expired"}}));
    assert!(extends(&gap, &expected), "{gap}");
    let repeated = r#"{"specversion":"1.0","id":"12","source":"/shop","type":"t0","data":{"n":12}}"#;
    let published = place.feed(&format!("strandline pub {address} --ack"), &format!("{repeated}\n\"new\"\n"));
    assert_eq!(json_lines(&published)[..2], [12, last + 1]);
    assert_eq!(late.sequences(), [last + 1]);
    assert_eq!(sub(&format!("billing --limit {}", last - 14)).sequences(), Vec::from_iter(16..=last + 1));
    assert_eq!(sub("even --type t0 --limit 2").sequences(), [12, 14]);
    server.terminate();
    place.run(&format!("strandline verify {directory}"));
}

#[test]
fn a_killed_bus_continues_with_its_positions_and_its_gap() {
    for release in WRITERS.into_iter().chain(COMMAND_RELEASES) {
        assert_bus_continues(&Place::with_data(release), "bus", 24);
    }
}

#[test]
fn every_backup_is_restored_whole() {
    for release in WRITERS.into_iter().chain(COMMAND_RELEASES) {
        let place = Place::with_data(release);
        // `erasure.rs` restores the erased backup, which has a file that its erasure has not reached.
        let is_backup = |name: &&String| name.ends_with("-backup") && *name != "version-6-bus-backup";
        for backup in directories(release).iter().filter(is_backup) {
            fs::rename(place.path(backup), place.path("moved")).unwrap();
            place.run(&format!("strandline restore moved --to {backup}"));
            fs::remove_dir_all(place.path("moved")).unwrap();
            assert_whole(&place, backup);
            match &**backup {
                "bus-backup" => assert_bus_continues(&place, backup, 20),
                "session-backup" => continue_session(&place, backup, true),
                _ => assert_eq!(
                    json_lines(&place.feed(&format!("strandline record {backup}"), "1\n"))[0]["first"],
                    41
                ),
            }
        }
    }
}

/// A backup without manifests cannot show whether a writer has continued it.
#[test]
fn a_backup_refuses_writes_unless_its_release_had_no_manifests() {
    for release in WRITERS.into_iter().chain(COMMAND_RELEASES) {
        let place = Place::with_data(release);
        for backup in directories(release) {
            let has_manifest = files(&place.path(&backup)).iter().any(|file| file.ends_with(".manifest"));
            match &*backup {
                "bus-backup" | "session-backup" if has_manifest => {
                    let refused = place.output(&format!("strandline record {backup}"), "1\n");
                    assert!(String::from_utf8_lossy(&refused.stderr).contains("is a backup"), "{refused:?}");
                    assert_whole(&place, &backup);
                }
                "bus-backup" => assert_bus_continues(&place, &backup, 20),
                "session-backup" => continue_session(&place, &backup, true),
                _ => {}
            }
        }
    }
}

#[test]
fn a_backup_is_updated_with_new_events() {
    for (release, directory) in [
        ("249e39d", "version-2"),
        ("25d379c", "version-2"),
        ("25d379c", "bus"),
        ("6e8fa46", "bus"),
        ("648618e7", "version-2"),
        ("648618e7", "bus"),
        ("fcdb7779", "version-2"),
        ("fcdb7779", "bus"),
        (WRITER_OF_DISORDER, "bus"),
        (WRITER_OF_CALLS, "bus"),
        (WRITER_OF_FOLLOWERS, "bus"),
        (WRITER_OF_ROSTERS, "bus"),
    ] {
        let place = Place::with_data(release);
        place.feed(&format!("strandline record {directory}"), "\"new\"\n");
        place.run(&format!("strandline backup {directory} --to {directory}-backup"));
        let cat = |suffix| place.run(&format!("strandline cat {directory}{suffix} --journal event-journal"));
        assert_eq!(cat("-backup"), cat(""));
    }
}

fn continue_session(place: &Place, directory: &str, has_snapshot: bool) {
    let directory = Directory::open(place.path(directory)).unwrap();
    let (session, resumed) = Session::<Exchange>::open(&directory, SessionSettings::default()).unwrap();
    assert_eq!(resumed.snapshot.is_some(), has_snapshot);
    assert_eq!(session.submit(b"not an order").unwrap().wait().unwrap().command, Seq::new(251));
    session.close().unwrap();
}

#[test]
fn a_session_continues_from_its_snapshot_as_from_its_whole_history() {
    let archive = " --archive session";
    let [whole, archived @ ..] =
        [("249e39d", ""), ("25d379c", archive), ("648618e7", archive), ("fcdb7779", archive)].map(
            |(release, archive)| {
                let place = Place::with_data(release);
                continue_session(&place, "session", !archive.is_empty());
                json_lines(&place.run(&format!("strandline replay-check session --json{archive}")))
            },
        );
    assert_eq!((&whole[0]["verdict"], &whole[0]["commands"]), (&json!("same"), &json!(251)));
    assert_eq!(archived, [whole.clone(), whole.clone(), whole]);
}

#[test]
fn a_session_does_not_use_its_withdrawn_snapshot() {
    for release in ["648618e7", "fcdb7779"] {
        continue_session(&Place::with_data(release), "session-withdrawn", false);
    }
}

#[test]
fn a_session_with_its_whole_history_continues_from_its_snapshot() {
    for place in COMMAND_RELEASES.map(Place::with_data) {
        continue_session(&place, "session", true);
        let checked = json_lines(&place.run("strandline replay-check session --json"));
        assert!(extends(&checked[0], &json!({"verdict": "same", "commands": 251})), "{checked:?}");
    }
}
