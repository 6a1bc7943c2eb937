//! `compare` and `replay-check` find a difference, or state what they did not compare.

#[path = "../../fees/engine.rs"]
mod engine;

use std::process::Command;

use strandline::session::{Session, SessionSettings};
use strandline::{Directory, Seq};
use tempfile::TempDir;

use crate::snapshots::wait_for_snapshots;

const FEES: &str = env!("CARGO_BIN_EXE_strandline-fees");

/// Records 1,000 commands with snapshots. `fee` returns the fee of each command.
fn record(fee: fn(u64) -> u8, trims: bool) -> TempDir {
    let root = tempfile::tempdir().unwrap();
    let mut settings = SessionSettings { snapshot_every: Some(100), ..SessionSettings::default() };
    (settings.input.segment_bytes, settings.events.preallocate_bytes) = (4_096, 0);
    let session =
        Session::<engine::Fees>::create_new(&Directory::open(root.path()).unwrap(), b"", settings).unwrap();
    for seq in 1..=1_000 {
        let ticket = session.submit(&[fee(seq)]).unwrap();
        if seq % 100 == 0 {
            ticket.wait().unwrap();
            wait_for_snapshots(&session, 100, seq);
        }
    }
    if trims {
        session.trim(Seq::LAST).unwrap();
    }
    session.close().unwrap();
    root
}

fn check(session: &TempDir, mistake: &str) -> Command {
    let mut command = Command::new(FEES);
    command.env("MISTAKE", mistake).arg(session.path());
    command
}

fn compare(session: &TempDir, mistake: &str, flags: &str) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_strandline-for-tests"));
    command.current_dir(session).args(["compare", ".", "--new", &format!("{FEES} {flags}")]);
    command.args(["--old", &format!("env MISTAKE={mistake} {FEES} {flags}")]);
    command
}

#[track_caller]
fn assert_prints(command: &mut Command, code: i32, words: &str) {
    let output = command.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.code() == Some(code) && text.contains(words), "{}: {text}", output.status);
}

#[test]
fn compare_finds_a_short_difference_that_no_description_shows() {
    let session = record(|seq| u8::from(seq == 503 || seq > 700), false);
    let expected = "after command 503: a fee\nold  state: 02\nnew  state: 01\n";
    assert_prints(&mut compare(&session, "doubles", ""), 1, expected);
    assert_prints(&mut compare(&session, "none", ""), 0, "same state and events after all 1000 commands");
}

#[test]
fn compare_states_what_it_left_out() {
    let session = record(|seq| u8::from(seq == 503), false);
    assert_prints(compare(&session, "doubles", "").args(["--every", "5"]), 0, "5 commands apart");
    assert_prints(compare(&session, "doubles", "").arg("--described"), 0, "not compared: saved bytes");
    let trimmed = record(|seq| u8::from(seq == 503), true);
    assert_prints(&mut compare(&trimmed, "doubles", ""), 0, "not compared: commands 1 to ");
    assert_prints(&mut compare(&trimmed, "doubles", "--archive ."), 125, "the archive does not have");
}

#[test]
fn every_mode_reports_a_wrong_snapshot_until_it_is_withdrawn() {
    let session = record(|_| 1, false);
    assert_prints(check(&session, "doubles").arg("--json"), 1, r#""verdict":"state_differs""#);
    for (flag, code) in [("--restore-every", 1), ("--state", 0), ("--states", 0)] {
        assert_prints(check(&session, "doubles").args([flag, "7"]), code, "has another state");
    }
    assert_prints(check(&session, "doubles").arg("--withdraw-snapshot"), 0, "withdrew the snapshot");
    assert_prints(&mut check(&session, "doubles"), 0, "all as recorded");
}

#[test]
fn a_restored_engine_must_save_the_same_pieces() {
    let session = record(|seq| u8::from(seq == 503), false);
    assert_prints(check(&session, "forgets").args(["--restore-every", "1"]), 1, "after command 503");
    let trimmed = record(|_| 1, true);
    assert_prints(&mut check(&trimmed, "forgets"), 1, "saves other pieces");
    assert_prints(check(&trimmed, "forgets").arg("--new-state-format"), 1, "saves other pieces");
    assert_prints(check(&trimmed, "none").arg("--new-state-format"), 0, "not compared: the state");
}

#[test]
fn a_session_that_cannot_start_is_not_sound_even_after_an_attempt() {
    for (journal, words) in
        [("state", "cannot start"), ("events", "cannot start"), ("input-", "were durable")]
    {
        let session = record(|_| 0, true);
        let files = std::fs::read_dir(session.path()).unwrap().map(Result::unwrap);
        let files = files
            .filter(|file| file.file_name().to_str().unwrap().starts_with(journal))
            .map(|file| file.path());
        match journal {
            "input-" => {
                std::fs::File::options().write(true).open(files.max().unwrap()).unwrap().set_len(56).unwrap();
            }
            _ => files.for_each(|file| std::fs::remove_file(file).unwrap()),
        }
        assert!(Session::<engine::Fees>::open_or_create(session.path(), b"").is_err());
        assert_prints(
            Command::new(env!("CARGO_BIN_EXE_strandline-for-tests")).arg("doctor").arg(session.path()),
            1,
            words,
        );
        assert!(strandline::backup_directory(session.path(), tempfile::tempdir().unwrap().path()).is_err());
    }
}

#[test]
fn no_mode_passes_a_session_that_does_not_open() {
    let (mixed, other, corrupt) = (record(|_| 1, false), record(|_| 1, false), record(|_| 1, false));
    let input = |session: &TempDir| {
        let files = std::fs::read_dir(session.path()).unwrap().map(Result::unwrap);
        files.filter(|file| file.file_name().to_str().unwrap().starts_with("input"))
    };
    // The ends of segments depend on timing, so the copies need not replace all old files.
    input(&mixed).for_each(|file| std::fs::remove_file(file.path()).unwrap());
    for file in input(&other) {
        std::fs::copy(file.path(), mixed.path().join(file.file_name())).unwrap();
    }
    std::fs::write(corrupt.path().join("input.manifest"), [0; 300]).unwrap();
    for (session, words) in [(&mixed, "comes from another directory"), (&corrupt, "manifest")] {
        let directory = Directory::open(session.path()).unwrap();
        assert!(Session::<engine::Fees>::open(&directory, SessionSettings::default()).is_err());
        for flags in [&[][..], &["--states", "7"], &["--restore-every", "7"]] {
            assert_prints(check(session, "none").args(flags), 1, words);
        }
    }
}
