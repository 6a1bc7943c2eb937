//! Tests of the engine's state: reading it, skipping a command that the engine cannot apply, and continuing
//! from a snapshot.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use strandline_testkit::wait_until;

use super::*;
use crate::directory::files::directory::Directory;
use crate::disk::StdDisk;
use crate::disk::test_disk::TestDisk;
use crate::session::SessionOpenError;
use crate::{Config, Events};

/// Version 1 of the program panics at the command `rare`. Version 2 does not.
const PANICS: u8 = 1;
const CORRECTED: u8 = 2;
/// A version that forgets the sum when it saves its state.
const FORGETS: u8 = 3;

/// A version that cannot restore a state.
const NO_RESTORE: u8 = 4;

/// Adds the lengths of its commands. Each command has one event with the sum, except for commands of one
/// byte.
#[derive(Clone, Debug, PartialEq)]
struct Sum<const VERSION: u8>(u64);

impl<const VERSION: u8> Engine for Sum<VERSION> {
    const ID: &'static str = "sum/1";
    type Error = std::num::ParseIntError;

    fn start(setup: &[u8]) -> Result<Self, Self::Error> {
        String::from_utf8_lossy(setup).parse().map(Self)
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        self.0 += command.len() as u64;
        if command.len() > 1 {
            events.push(self.0.to_string().as_bytes());
        }
        assert!(VERSION != PANICS || command != b"rare", "an order without a price");
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        emit(if VERSION == FORGETS { "0".to_string() } else { self.0.to_string() }.as_bytes());
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Self::Error> {
        assert!(VERSION != NO_RESTORE, "not implemented");
        self.0 = String::from_utf8_lossy(piece).parse()?;
        Ok(())
    }
}

fn settings() -> SessionSettings {
    let small = || Config { segment_bytes: 4_096, preallocate_bytes: 0, ..Config::default() };
    SessionSettings { input: small(), events: small(), ..SessionSettings::default() }
}

fn with_snapshots() -> SessionSettings {
    SessionSettings { snapshot_every: Some(100), ..settings() }
}

fn open<const VERSION: u8>(
    disk: &TestDisk,
    settings: SessionSettings,
) -> Result<(Session<Sum<VERSION>>, Resumed), SessionOpenError<std::num::ParseIntError>> {
    Session::open(&Directory::on(disk.clone()), settings)
}

fn begin<const VERSION: u8>(disk: &TestDisk, settings: SessionSettings) -> Session<Sum<VERSION>> {
    Session::create_new(&Directory::on(disk.clone()), b"0", settings).unwrap()
}

fn submit<const VERSION: u8>(
    session: &Session<Sum<VERSION>>,
    commands: impl IntoIterator<Item = &'static str>,
) {
    let tickets: Vec<_> =
        commands.into_iter().map(|command| session.submit(command.as_bytes()).unwrap()).collect();
    tickets.into_iter().for_each(|ticket| drop(ticket.wait().unwrap()));
}

/// Submits a command a multiple of 50 times, and waits for the snapshots in between. So the snapshots are at
/// multiples of 100 on every machine, and no commit is longer than a segment.
fn submit_with_snapshots(session: &Session<Sum<CORRECTED>>, command: &'static str, times: usize) {
    for _ in 0..times / 50 {
        submit(session, [command; 50]);
        let answered = session.durable_end(SessionJournal::Input).previous().get();
        wait_until("the snapshots have caught up", || {
            let snapshots = session.snapshots();
            assert_eq!(snapshots.failed, None);
            snapshots.newest.map_or(0, Seq::get) + 200 > answered
        });
    }
}

#[test]
fn opening_names_the_command_at_which_the_engine_panics_and_a_corrected_version_continues() {
    let disk = TestDisk::new();
    let session = begin::<PANICS>(&disk, settings());
    submit(&session, ["aa", "b"]);
    session.submit(b"rare").unwrap().wait().unwrap_err();
    drop(session);
    for _ in 0..2 {
        let error = open::<PANICS>(&disk, settings()).unwrap_err();
        let SessionOpenError::Panicked { command, message } = &error else { panic!("{error}") };
        assert_eq!((command.get(), &**message), (3, "an order without a price"));
    }
    let (session, resumed) = open::<CORRECTED>(&disk, settings()).unwrap();
    assert_eq!((resumed.commands, resumed.events, resumed.appended), (3, 2, 1));
    assert_eq!(session.read(Sum::clone).unwrap(), Sum(7));
}

#[test]
fn a_skipped_command_stays_skipped_in_every_version() {
    let disk = TestDisk::new();
    let session = begin::<PANICS>(&disk, settings());
    submit(&session, ["aa", "b"]);
    session.submit(b"rare").unwrap().wait().unwrap_err();
    drop(session);
    let skip = |command| SessionSettings { skip: Some(Seq::new(command)), ..settings() };
    for (command, expected) in [(0, "the setup"), (4, "not recorded")] {
        let error = open::<PANICS>(&disk, skip(command)).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
    let error = open::<CORRECTED>(&disk, skip(1)).unwrap_err();
    assert!(error.to_string().contains("do not follow without it"), "it has an event: {error}");
    let (session, resumed) = open::<PANICS>(&disk, skip(3)).unwrap();
    assert_eq!(resumed.skipped, [Seq::new(3)]);
    submit(&session, ["cc"]);
    drop(session);
    let (session, resumed) = open::<CORRECTED>(&disk, settings()).unwrap();
    assert_eq!((resumed.commands, resumed.skipped), (3, vec![Seq::new(3)]));
    assert_eq!(session.read(Sum::clone).unwrap(), Sum(5), "no version applies the command");
}

#[test]
fn two_commands_in_a_row_at_which_the_engine_panics_can_be_skipped_one_by_one() {
    let disk = TestDisk::new();
    submit(&begin::<PANICS>(&disk, settings()), ["aa"]);
    let (input, _) =
        Journal::<RecordFraming>::open_in_session(&Directory::on(disk.clone()), INPUT, settings().input)
            .unwrap();
    input.append_all([&b"rare"[..]; 2]).unwrap();
    drop(input);
    let skip = |command| SessionSettings { skip: Some(Seq::new(command)), ..settings() };
    // The first attempt does not reach its command, so it records nothing.
    for (skipped, next) in [(3, 2), (2, 3)] {
        let error = open::<PANICS>(&disk, skip(skipped)).unwrap_err();
        assert!(
            matches!(error, SessionOpenError::Panicked { command, .. } if command.get() == next),
            "{error}"
        );
    }
    let (session, resumed) = open::<PANICS>(&disk, skip(3)).unwrap();
    assert_eq!(resumed.skipped, [2, 3].map(Seq::new));
    assert_eq!(session.read(Sum::clone).unwrap(), Sum(2));
}

#[test]
fn a_read_sees_all_answered_commands_and_reports_a_stop() {
    let disk = TestDisk::new();
    let session = begin::<PANICS>(&disk, settings());
    for n in 1..50 {
        submit(&session, ["aa"]);
        assert_eq!(session.read(|engine| engine.0).unwrap(), n * 2);
    }
    let reads = session.clone();
    let panic = std::thread::spawn(move || reads.read(|_| panic!("in the reader")));
    assert!(panic.join().is_err());
    submit(&session, ["aa"]);
    session.submit(b"rare").unwrap().wait().unwrap_err();
    let stopped = session.read(|engine| engine.0).unwrap_err();
    assert!(matches!(stopped, SessionStopped::Panicked { .. }), "the state is incomplete: {stopped}");
}

#[test]
fn a_session_continues_from_its_snapshot_after_the_old_commands_were_trimmed() {
    let disk = TestDisk::new();
    let session = begin::<CORRECTED>(&disk, with_snapshots());
    submit_with_snapshots(&session, "ten bytes!", 950);
    session.trim(Seq::new(500)).unwrap();
    session.close().unwrap();
    let newest = session.snapshots().newest.unwrap().get();
    let first = |side| session.journal(side).first().get();
    assert_eq!((first(SessionJournal::Input), first(SessionJournal::Events)), (newest + 1, 500));
    drop(session);
    let (session, resumed) = open::<CORRECTED>(&disk, with_snapshots()).unwrap();
    assert_eq!(
        (resumed.snapshot, resumed.commands, resumed.events),
        (Some(Seq::new(newest)), 950 - newest, 950)
    );
    assert_eq!(session.read(|engine| engine.0).unwrap(), 9_500);
    submit_with_snapshots(&session, "ten bytes!", 250);
    drop(session);

    disk.names()
        .iter()
        .filter(|name| name.starts_with("state"))
        .for_each(|name| std::fs::remove_file(disk.path().join(name)).unwrap());
    let error = open::<CORRECTED>(&disk, settings()).unwrap_err();
    assert!(matches!(error, SessionOpenError::Execution(ExecutionError::Trimmed { .. })), "{error}");
}

#[test]
fn the_whole_history_of_a_trimmed_session_can_be_checked_with_its_archive() {
    let disk = TestDisk::new();
    let mut settings = with_snapshots();
    (settings.input.keeps_old, settings.events.keeps_old) = (true, true);
    let session = begin::<CORRECTED>(&disk, settings);
    submit_with_snapshots(&session, "ten bytes!", 950);
    let check = || replay_check::<Sum<CORRECTED>>(disk.path(), |_, _| {}).unwrap();
    let whole = check();
    assert_eq!((whole.after, whole.commands, whole.events), (Seq::ZERO, 950, 950));
    session.trim(Seq::LAST).unwrap();
    session.close().unwrap();
    let newest = session.snapshots().newest.unwrap();
    let rest = check();
    assert_eq!((rest.after, rest.commands, rest.sha256), (newest, 950 - newest.get(), whole.sha256));

    // First the old segments are still in the directory, then they are moved to another one.
    let archive = tempfile::tempdir().unwrap();
    let read = |path: &std::path::Path| Arc::new(StdDisk::open(path).unwrap());
    for place in [disk.path(), archive.path()] {
        let joined = with_archive(read(disk.path()), read(place));
        let checked = replay_check_on::<Sum<CORRECTED>>(Arc::clone(&joined), |_, _| {}).unwrap();
        assert_eq!((checked.after, checked.commands, checked.events), (Seq::ZERO, 950, 950));
        assert_eq!((checked.sha256, &checked.skipped), (whole.sha256, &whole.skipped));
        let mut applied = Vec::new();
        apply_commands::<Sum<CORRECTED>>(joined, |command| {
            applied.push((command.seq.get(), command.engine.0));
            std::ops::ControlFlow::Continue(())
        })
        .unwrap();
        assert_eq!((applied[0], applied.last()), ((0, 0), Some(&(950, 9_500))));
        let old: Vec<_> = disk.names().into_iter().filter(|name| name.ends_with(".old")).collect();
        for name in &old {
            std::fs::rename(disk.path().join(name), archive.path().join(name)).unwrap();
        }
    }
    assert!(std::fs::read_dir(archive.path()).unwrap().count() > 5);
    let oldest = archive.path().join("input-00000000000000000000.seg.old");
    std::fs::remove_file(oldest).unwrap();
    let joined = with_archive(read(disk.path()), read(archive.path()));
    assert_eq!(replay_check_on::<Sum<CORRECTED>>(joined, |_, _| {}).unwrap().after, newest);
}

#[test]
fn an_engine_that_saves_an_incomplete_state_gets_no_snapshot_and_continues() {
    let disk = TestDisk::new();
    let session = begin::<FORGETS>(&disk, with_snapshots());
    submit(&session, std::iter::repeat_n("aa", 250));
    wait_until("a snapshot fails", || session.snapshots().failed.is_some());
    assert_eq!(session.snapshots().newest, None);
    submit(&session, ["aa"]);
    session.trim(Seq::LAST).unwrap();
    assert_eq!(
        session.journal(SessionJournal::Input).first(),
        Seq::ZERO,
        "nothing is trimmed without a snapshot"
    );
}

#[test]
fn a_version_that_cannot_restore_the_snapshot_starts_with_the_setup_and_trims_nothing() {
    let disk = TestDisk::new();
    let session = begin::<CORRECTED>(&disk, with_snapshots());
    submit_with_snapshots(&session, "aa", 400);
    drop(session);
    let (session, resumed) = open::<NO_RESTORE>(&disk, settings()).unwrap();
    assert_eq!((resumed.snapshot, resumed.commands), (None, 400));
    session.trim(Seq::LAST).unwrap();
    assert_eq!(session.journal(SessionJournal::Input).first(), Seq::ZERO);
    drop(session);
    let (session, _) = open::<CORRECTED>(&disk, settings()).unwrap();
    session.trim(Seq::LAST).unwrap();
    drop(session);
    let error = open::<NO_RESTORE>(&disk, settings()).unwrap_err();
    assert!(matches!(error, SessionOpenError::NotRestored { .. }), "{error}");
}
