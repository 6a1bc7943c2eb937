//! A trimmed session that has lost files: the ways out work, and its backup keeps the history.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use strandline::maintenance::BackupError;
use strandline::session::{CheckOptions, Resumed, Session, SessionSettings, replay_check, replay_check_with};
use strandline::{Config, Directory, Engine, Events, Seq, backup_directory};
use tempfile::TempDir;

use crate::snapshots::wait_for_snapshots;

/// Counts its commands, and emits the count.
struct Counter(u64);

impl Engine for Counter {
    const ID: &'static str = "counter/1";
    type Error = std::array::TryFromSliceError;

    fn start(_: &[u8]) -> Result<Self, Self::Error> {
        Ok(Self(0))
    }

    fn apply(&mut self, _: Seq, _: &[u8], events: &mut Events) {
        self.0 += 1;
        events.push(&self.0.to_le_bytes());
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        emit(&self.0.to_le_bytes().repeat(100));
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        self.0 = u64::from_le_bytes(piece[..8].try_into()?);
        Ok(())
    }
}

/// The size of segments of which a trim removes some, and of those of which it removes none.
const SMALL: u64 = 4_096;
const LARGE: u64 = 1 << 20;

fn settings(segment_bytes: u64) -> SessionSettings {
    let journal = || Config { keeps_old: true, segment_bytes, preallocate_bytes: 0, ..Config::default() };
    SessionSettings { input: journal(), events: journal(), snapshot_every: Some(100), ..Default::default() }
}

/// Adds 550 commands, and trims.
fn work(path: &Path, segment_bytes: u64) {
    let directory = Directory::open(path).unwrap();
    let (session, _) =
        Session::<Counter>::open_or_create_with(&directory, b"", settings(segment_bytes)).unwrap();
    for _ in 0..550 {
        let answer = session.submit(b"a command").unwrap().wait().unwrap();
        wait_for_snapshots(&session, 100, answer.command.get());
    }
    session.trim(Seq::LAST).unwrap();
    session.close().unwrap();
}

fn trimmed(segment_bytes: u64) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    work(root.path(), segment_bytes);
    root
}

/// Opens the session like a program that only repairs it, and so does not set `keeps_old`.
fn start(path: &Path, rebuild_events: bool) -> Option<Resumed> {
    let settings = SessionSettings { rebuild_events, ..SessionSettings::default() };
    let (session, resumed) = Session::<Counter>::open(&Directory::open(path).unwrap(), settings).ok()?;
    session.close().unwrap();
    Some(resumed)
}

fn files(path: &Path, prefix: &str, suffix: &str) -> Vec<PathBuf> {
    let names = fs::read_dir(path).unwrap().map(|file| file.unwrap().file_name().into_string().unwrap());
    let names = names.filter(|name| name.starts_with(prefix) && name.ends_with(suffix));
    let mut files: Vec<_> = names.map(|name| path.join(name)).collect();
    files.sort();
    files
}

fn remove(path: &Path, prefix: &str, suffix: &str) {
    files(path, prefix, suffix).iter().for_each(|file| fs::remove_file(file).unwrap());
}

fn strandline(command: &str, path: &Path) -> Command {
    let mut program = Command::new(env!("CARGO_BIN_EXE_strandline-for-tests"));
    program.arg(command).arg(path);
    program
}

/// Returns the ways out that `doctor` names, each with what it loses.
fn ways_out(path: &Path) -> Vec<String> {
    let output = strandline("doctor", path).arg("--json").output().unwrap();
    let document: Value = serde_json::from_slice(&output.stdout).unwrap();
    let journals = document["journals"].as_array().unwrap();
    let ways = journals.iter().flat_map(|journal| journal["ways_out"].as_array().unwrap());
    ways.map(|way| format!("{} loses {}", way["action"], way["loses"])).collect()
}

fn names_way(path: &Path, words: &[&str]) -> bool {
    ways_out(path).iter().any(|way| words.iter().all(|word| way.contains(word)))
}

/// Overwrites some bytes of each piece of a snapshot.
fn damage_snapshots(path: &Path) {
    for file in files(path, "state", ".seg") {
        let mut bytes = fs::read(&file).unwrap();
        let is_piece = |at: &usize| bytes[*at] != 0 && bytes[*at..*at + 8].repeat(4) == bytes[*at..*at + 32];
        let pieces: Vec<_> = (0..bytes.len().saturating_sub(32)).filter(is_piece).collect();
        pieces.into_iter().for_each(|at| bytes[at] = !bytes[at]);
        fs::write(file, bytes).unwrap();
    }
}

fn put_back(path: &Path) {
    files(path, "", ".old").iter().for_each(|file| fs::rename(file, file.with_extension("")).unwrap());
}

fn archive_in(path: &Path) -> CheckOptions {
    let mut options = CheckOptions::default();
    options.archive = Some(path.into());
    options
}

#[track_caller]
fn assert_whole(path: &Path, commands: u64) {
    assert_eq!(ways_out(path), [""; 0]);
    assert_eq!(replay_check_with::<Counter>(path, &archive_in(path), |_, _| {}).unwrap().commands, commands);
}

#[test]
fn a_backup_keeps_the_kept_history_that_rebuilt_events_lack() {
    for (segment_bytes, forgets_keeps_old) in [(SMALL, false), (SMALL, true), (LARGE, false)] {
        let (session, backup) = (trimmed(segment_bytes), tempfile::tempdir().unwrap());
        if forgets_keeps_old {
            start(session.path(), false).unwrap();
        }
        backup_directory(&session, &backup).unwrap();
        remove(session.path(), "events", ".seg");
        start(session.path(), true).unwrap();
        let refused = backup_directory(&session, &backup);
        assert!(matches!(refused, Err(BackupError::LastCopy { .. })), "{refused:?}");
        assert_whole(backup.path(), 550);
        backup_directory(&session, tempfile::tempdir().unwrap()).unwrap();
    }
}

#[test]
fn a_backup_keeps_trimmed_segments_although_one_start_did_not_ask_for_that() {
    let (session, backup) = (trimmed(SMALL), tempfile::tempdir().unwrap());
    backup_directory(&session, &backup).unwrap();
    let segments = files(backup.path(), "input", ".seg");
    work(session.path(), SMALL);
    remove(session.path(), "", ".old");
    start(session.path(), false).unwrap();
    backup_directory(&session, &backup).unwrap();
    assert!(segments[0].with_extension("seg.old").exists());
}

#[test]
#[cfg_attr(not(feature = "slow"), ignore = "needs the feature `slow`")]
fn a_session_without_its_snapshot_starts_with_the_trimmed_records_that_it_still_has() {
    for (prefix, suffix, rebuilds) in [("state", "", false), ("state", ".seg", false), ("state", "", true)] {
        let session = trimmed(LARGE);
        remove(session.path(), prefix, suffix);
        if rebuilds {
            remove(session.path(), "events", ".seg");
        } else {
            replay_check::<Counter>(&session, |_, _| {}).unwrap();
        }
        for rebuilds in [rebuilds, false] {
            let resumed = start(session.path(), rebuilds).unwrap();
            assert_eq!((resumed.snapshot, resumed.commands, resumed.events), (None, 550, 550));
        }
        work(session.path(), LARGE);
        assert!(start(session.path(), false).unwrap().input.first > Seq::new(550));
        assert_whole(session.path(), 1_100);
    }
}

#[test]
fn a_session_starts_with_a_snapshot_that_is_older_than_its_trim_if_it_has_the_records() {
    let (session, backup) = (trimmed(LARGE), tempfile::tempdir().unwrap());
    backup_directory(&session, &backup).unwrap();
    work(session.path(), LARGE);
    remove(session.path(), "state", "");
    for file in files(backup.path(), "state", "") {
        fs::copy(&file, session.path().join(file.file_name().unwrap())).unwrap();
    }
    assert_whole(session.path(), 1_100);
    assert!(start(session.path(), false).unwrap().snapshot.is_some_and(|last| last <= Seq::new(550)));
}

#[test]
fn a_check_with_the_archive_fails_until_the_session_can_start() {
    let session = trimmed(SMALL);
    remove(session.path(), "state", "");
    assert!(start(session.path(), false).is_none());
    let refused = replay_check_with::<Counter>(&session, &archive_in(session.path()), |_, _| {}).unwrap_err();
    assert!(refused.to_string().contains("cannot start"), "{refused}");
    assert!(names_way(session.path(), &["rename any *.seg.old", "no command and no event"]));
    remove(session.path(), "state", "");
    put_back(session.path());
    start(session.path(), false).unwrap();
    assert_whole(session.path(), 550);
}

#[test]
fn doctor_names_the_way_from_the_setup_if_a_salvage_would_lose_the_snapshot() {
    for has_events in [true, false] {
        let (session, salvaged) = (trimmed(SMALL), tempfile::tempdir().unwrap());
        damage_snapshots(session.path());
        assert!(names_way(session.path(), &["strandline salvage", "does not open"]));
        strandline("salvage", session.path()).arg("--to").arg(salvaged.path()).output().unwrap();
        assert!(start(salvaged.path(), false).is_none());

        if has_events {
            assert!(names_way(session.path(), &["state* away", "start the session", "no event"]));
        } else {
            fs::remove_file(&files(session.path(), "events", ".old")[0]).unwrap();
            assert!(names_way(session.path(), &["state* and events-* away", "`rebuild_events`"]));
            remove(session.path(), "events-", "");
        }
        remove(session.path(), "state", "");
        put_back(session.path());
        assert_eq!(start(session.path(), !has_events).unwrap().events, 550);
        assert_whole(session.path(), 550);
    }
}

#[test]
fn doctor_names_no_way_from_the_setup_without_all_commands() {
    let session = trimmed(SMALL);
    damage_snapshots(session.path());
    fs::remove_file(&files(session.path(), "input", ".old")[1]).unwrap();
    assert!(!names_way(session.path(), &["state*"]) && names_way(session.path(), &["if an archive has"]));
}

#[test]
fn doctor_does_not_advise_against_a_salvage_that_opens() {
    for segment_bytes in [SMALL, LARGE] {
        let (session, salvaged) = (trimmed(segment_bytes), tempfile::tempdir().unwrap());
        if segment_bytes == LARGE {
            damage_snapshots(session.path());
        } else {
            let file = files(session.path(), "state", ".seg").remove(0);
            let mut bytes = fs::read(&file).unwrap();
            bytes[300] ^= 1;
            fs::write(file, bytes).unwrap();
        }
        assert!(names_way(session.path(), &["strandline salvage"]));
        assert!(!names_way(session.path(), &["does not open"]));
        strandline("salvage", session.path()).arg("--to").arg(salvaged.path()).output().unwrap();
        assert_eq!(start(salvaged.path(), false).unwrap().events, 550);
    }
}

#[test]
fn doctor_names_the_way_that_rebuilds_all_events_from_kept_commands() {
    let session = trimmed(SMALL);
    remove(session.path(), "events", ".seg");
    assert!(names_way(session.path(), &["state* and events-* away", "`rebuild_events`"]));
    ["state", "events-"].iter().for_each(|prefix| remove(session.path(), prefix, ""));
    put_back(session.path());
    start(session.path(), true).unwrap();
    assert_whole(session.path(), 550);
}
