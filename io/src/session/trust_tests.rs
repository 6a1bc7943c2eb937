//! Tests that a session and its checks trust a snapshot only while nothing speaks against it.

#![allow(clippy::unwrap_used, reason = "a failed step is a failed test")]

use std::convert::Infallible;
use std::ops::ControlFlow;

use strandline_testkit::wait_until;

use super::*;
use crate::Config;
use crate::directory::files::directory::Directory;
use crate::disk::test_disk::{EMFILE, ENOSPC, Fault, TestDisk};

const CORRECT: u8 = 0;
const SAVES_NO_FEE: u8 = 1;
const RESTORES_NO_FEE: u8 = 2;
const NEW_FORMAT: u8 = 3;
const CANNOT_RESTORE: u8 = 4;
const DOUBLES_FEE: u8 = 5;
const SAVES_MORE: u8 = 6;
/// Has a third format, and names no older one.
const NAMES_NO_FORMAT: u8 = 7;

/// A command of one byte sets the fee, which only the command `charge` shows.
struct Bank<const BUILD: u8>(u8);

impl<const BUILD: u8> Engine for Bank<BUILD> {
    const ID: &'static str = "bank/1";
    const STATE_FORMAT: u32 = match BUILD {
        NEW_FORMAT => 1,
        NAMES_NO_FORMAT => 2,
        _ => 0,
    };
    // A number that is not lower than the build's own has no effect.
    const OLDER_STATE_FORMATS: &'static [u32] = if BUILD == NAMES_NO_FORMAT { &[] } else { &[0, 1, 2] };
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self(0))
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        match command {
            [fee] => self.0 = if BUILD == DOUBLES_FEE { fee * 2 } else { *fee },
            b"charge" => events.push(&[self.0]),
            b"divide" => events.push(&[100 / self.0]),
            _ => events.push(command),
        }
    }

    fn save(&self, emit: &mut dyn FnMut(&[u8])) {
        match BUILD {
            SAVES_NO_FEE => emit(&[]),
            SAVES_MORE => [&[self.0][..], &[self.0, 1]].into_iter().for_each(emit),
            NEW_FORMAT => emit(&[self.0, 0]),
            NAMES_NO_FORMAT => emit(&[self.0, 0, 0]),
            _ => emit(&[self.0]),
        }
    }

    fn restore(&mut self, piece: &[u8]) -> Result<(), Infallible> {
        assert!(BUILD != CANNOT_RESTORE, "not implemented");
        self.0 = piece.first().copied().filter(|_| BUILD != RESTORES_NO_FEE).unwrap_or(0);
        Ok(())
    }
}

fn settings(snapshot_every: Option<u64>) -> SessionSettings {
    let small = || Config {
        segment_bytes: 600,
        preallocate_bytes: 0,
        keeps_old: true,
        idle_mark_ms: u64::MAX,
        ..Config::default()
    };
    SessionSettings { input: small(), events: small(), snapshot_every, ..SessionSettings::default() }
}

fn open<const BUILD: u8>(disk: &TestDisk, every: Option<u64>) -> (Session<Bank<BUILD>>, Resumed) {
    Session::open(&Directory::on(disk.clone()), settings(every)).unwrap()
}

fn submit<E: Engine>(session: &Session<E>, command: &[u8], times: usize) {
    (0..times).for_each(|_| drop(session.submit(command).unwrap().wait().unwrap()));
}

#[track_caller]
fn wait_for<E: Engine>(session: &Session<E>, condition: impl Fn(&Snapshots) -> bool) {
    wait_until("the snapshots are as expected", || condition(&session.snapshots()));
}

/// Records `first` and 29 more commands, and waits for a snapshot.
fn record<const BUILD: u8>(first: &[u8]) -> (TestDisk, Session<Bank<BUILD>>) {
    let disk = TestDisk::new();
    let session = Session::create_new(&Directory::on(disk.clone()), b"", settings(Some(5))).unwrap();
    submit(&session, first, 1);
    submit(&session, b"other", 29);
    wait_for(&session, |snapshots| snapshots.newest > Some(Seq::new(20)));
    (disk, session)
}

fn closed<const BUILD: u8>(first: &[u8], is_trimmed: bool) -> TestDisk {
    let (disk, session) = record::<BUILD>(first);
    assert!(!is_trimmed || trims(&session));
    session.close().unwrap();
    disk
}

fn trims<E: Engine>(session: &Session<E>) -> bool {
    let before = session.inner.input.first();
    session.trim(Seq::LAST).unwrap();
    session.inner.input.first() > before
}

fn check<const BUILD: u8>(
    disk: &TestDisk,
    archive: Option<&TestDisk>,
) -> Result<Checked, ReplayCheckError<Infallible>> {
    let options = CheckOptions { archive: archive.map(|disk| disk.path().into()), ..CheckOptions::default() };
    replay_check_with::<Bank<BUILD>>(disk.path(), &options, |_, _| {})
}

#[track_caller]
fn assert_wrong<T: std::fmt::Debug>(checked: Result<T, ReplayCheckError<Infallible>>, why: &str) {
    let error = checked.unwrap_err();
    assert!(error.wrong_snapshot().is_some() && error.to_string().contains(why), "{error}");
}

fn remove(disk: &TestDisk, is_removed: impl Fn(&str) -> bool) {
    for name in disk.names().iter().filter(|name| is_removed(name)) {
        std::fs::remove_file(disk.path().join(name)).unwrap();
    }
}

#[test]
fn a_snapshot_that_proves_wrong_is_withdrawn_durably_and_allows_no_trim() {
    for evidence in [b"charge", b"divide"] {
        let (disk, session) = record::<SAVES_NO_FEE>(&[5]);
        submit(&session, evidence, 6);
        wait_for(&session, |snapshots| snapshots.failed.is_some());
        assert!(!trims(&session));
        drop(session);
        assert_eq!(check::<SAVES_NO_FEE>(&disk, None).unwrap().snapshot, None);
        let (session, resumed) = open::<CORRECT>(&disk, Some(5));
        assert_eq!((resumed.snapshot, session.read(|bank| bank.0).unwrap()), (None, 5));
        wait_for(&session, |snapshots| snapshots.newest.is_some());
        assert!(trims(&session));
    }
}

#[test]
fn opening_withdraws_a_snapshot_from_which_the_events_do_not_follow() {
    for evidence in [b"charge", b"divide"] {
        let disk = closed::<SAVES_NO_FEE>(&[5], false);
        // This build starts with the setup, and leaves the snapshot as it is.
        submit(&open::<CORRECT>(&disk, None).0, evidence, 1);
        if evidence == b"charge" {
            assert_wrong(check::<SAVES_NO_FEE>(&disk, None), "emits other events");
        }
        drop(open::<SAVES_NO_FEE>(&disk, None));
        assert_eq!(check::<SAVES_NO_FEE>(&disk, None).unwrap().snapshot, None);
        for _ in 0..2 {
            let (session, resumed) = open::<SAVES_NO_FEE>(&disk, Some(5));
            assert_eq!((resumed.snapshot, session.read(|bank| bank.0).unwrap()), (None, 5));
            wait_for(&session, |snapshots| snapshots.failed.is_some());
            assert!(!trims(&session));
            assert_eq!(check::<SAVES_NO_FEE>(&disk, None).unwrap().snapshot, None);
        }
    }
}

#[test]
fn a_build_that_restores_another_state_fails_the_check_and_starts_with_the_setup() {
    let disk = closed::<SAVES_NO_FEE>(&[5], false);
    assert_wrong(check::<CORRECT>(&disk, None), "another state");
    assert_eq!(open::<CORRECT>(&disk, None).0.read(|bank| bank.0).unwrap(), 5);
    let disk = closed::<CORRECT>(&[5], false);
    assert_wrong(check::<RESTORES_NO_FEE>(&disk, None), "another state");
    assert_eq!(open::<RESTORES_NO_FEE>(&disk, None).0.read(|bank| bank.0).unwrap(), 5);
    assert!(check::<NEW_FORMAT>(&disk, None).unwrap().is_state_compared);
    assert!(!check::<CANNOT_RESTORE>(&disk, None).unwrap().is_state_compared);
}

#[test]
fn the_check_of_a_trimmed_session_requires_the_same_pieces_unless_the_format_is_new() {
    let disk = closed::<CORRECT>(&[5], true);
    assert_wrong(check::<RESTORES_NO_FEE>(&disk, None), "other pieces");
    assert_wrong(check::<RESTORES_NO_FEE>(&disk, Some(&disk)), "other pieces");
    assert_wrong(check::<NAMES_NO_FORMAT>(&disk, Some(&disk)), "other pieces");
    assert!(catch_unwind(AssertUnwindSafe(|| check::<CANNOT_RESTORE>(&disk, Some(&disk)))).is_err());
    check::<NEW_FORMAT>(&disk, Some(&disk)).unwrap();
    let options = CheckOptions { new_state_format: true, ..CheckOptions::default() };
    replay_check_with::<Bank<NEW_FORMAT>>(disk.path(), &options, |_, _| {}).unwrap();
    replay_check_with::<Bank<NAMES_NO_FORMAT>>(disk.path(), &options, |_, _| {}).unwrap_err();
    assert!(open::<NEW_FORMAT>(&disk, None).1.snapshot.is_some());
}

#[track_caller]
fn assert_not_restored<const BUILD: u8>(disk: &TestDisk, cause: &str) {
    let error = Session::<Bank<BUILD>>::open(&Directory::on(disk.clone()), settings(None)).unwrap_err();
    assert!(matches!(error, SessionOpenError::NotRestored { .. }), "{error}");
    assert!(error.to_string().contains(cause), "{error}");
}

#[test]
fn a_trimmed_session_refuses_other_pieces_unless_their_older_format_is_named() {
    let disk = closed::<SAVES_MORE>(&[5], true);
    assert_not_restored::<CORRECT>(&disk, "the snapshot has format 0;");
    assert!(open::<NEW_FORMAT>(&disk, None).1.snapshot.is_some());
    let disk = closed::<CORRECT>(&[5], true);
    assert_not_restored::<SAVES_MORE>(&disk, "the snapshot has format 0;");
    assert_not_restored::<RESTORES_NO_FEE>(&disk, "the snapshot has format 0;");
    assert_not_restored::<NAMES_NO_FORMAT>(&disk, "the snapshot has format 0;");
    assert_eq!(open::<CORRECT>(&closed::<SAVES_MORE>(&[5], false), None).1.snapshot, None);
}

#[test]
fn a_trimmed_session_refuses_a_rollback_from_a_newer_format() {
    assert_not_restored::<CORRECT>(
        &closed::<NEW_FORMAT>(&[5], true),
        "a newer version has saved it in format 1",
    );
    assert_not_restored::<NEW_FORMAT>(
        &closed::<NAMES_NO_FORMAT>(&[5], true),
        "a newer version has saved it in format 2",
    );
}

#[test]
fn another_setup_is_refused_also_after_a_trim() {
    for is_trimmed in [false, true] {
        let directory = Directory::on(closed::<CORRECT>(&[5], is_trimmed));
        let open = |setup| Session::<Bank<CORRECT>>::open_or_create_with(&directory, setup, settings(None));
        let error = open(b"other").unwrap_err();
        assert!(
            matches!(&error, SessionOpenError::OtherSetup { recorded } if recorded.is_empty()),
            "{error}"
        );
        assert!(error.to_string().contains("`Session::open`"), "{error}");
        assert!(open(b"").unwrap().1.is_some());
    }
}

#[test]
fn an_operator_can_withdraw_the_snapshot_that_a_check_found_wrong() {
    let disk = closed::<DOUBLES_FEE>(&[5], false);
    let wrong = check::<CORRECT>(&disk, None).unwrap_err().wrong_snapshot().unwrap();
    assert_eq!(withdraw_snapshot(&Directory::on(disk.clone())).unwrap(), Some(wrong));
    check::<CORRECT>(&disk, None).unwrap();
    assert_eq!(open::<CORRECT>(&disk, None).0.read(|bank| bank.0).unwrap(), 5);
}

#[test]
fn a_trimmed_session_keeps_its_withdrawn_snapshot_for_a_build_that_restores_it() {
    let disk = closed::<CORRECT>(&[5], true);
    withdraw_snapshot(&Directory::on(disk.clone())).unwrap();
    let error =
        Session::<Bank<RESTORES_NO_FEE>>::open(&Directory::on(disk.clone()), settings(None)).unwrap_err();
    assert!(matches!(error, SessionOpenError::NotRestored { .. }), "{error}");
    for _ in 0..2 {
        let (session, _) = open::<CORRECT>(&disk, None);
        assert_eq!((session.read(|bank| bank.0).unwrap(), session.snapshots().newest), (5, None));
    }
    check::<CORRECT>(&disk, None).unwrap();
}

#[test]
fn the_history_of_another_session_does_not_lead_to_the_snapshot() {
    let [disk, other] = [b"ours", b"them"].map(|first| closed::<CORRECT>(first, false));
    remove(&disk, |name| name.starts_with(STATE));
    for name in other.names().iter().filter(|name| name.starts_with(STATE)) {
        disk.put(name, other.read(name));
    }
    assert_wrong(check::<CORRECT>(&disk, None), "digest of other events");
    assert_wrong(
        apply_commands::<Bank<CORRECT>>(Arc::new(disk), |_| ControlFlow::Break(())),
        "digest of other events",
    );
}

#[test]
fn a_trimmed_session_rebuilds_the_events_after_its_snapshot() {
    let disk = closed::<CORRECT>(&[5], true);
    let check = || replay_check::<Bank<CORRECT>>(disk.path(), |_, _| {}).unwrap();
    let before = check();
    remove(&disk, |name| name.starts_with(EVENTS));
    let settings = SessionSettings { rebuild_events: true, ..settings(None) };
    Session::<Bank<CORRECT>>::open(&Directory::on(disk.clone()), settings).unwrap();
    assert_eq!(check(), before);
}

#[test]
fn snapshots_resume_after_a_full_disk_or_too_many_open_files() {
    for (call, error) in [("write state", ENOSPC), ("create state", EMFILE)] {
        let (disk, session) = record::<CORRECT>(&[5]);
        disk.inject(call, Fault::Error(error), 2);
        for newest in (26..60).step_by(5) {
            submit(&session, b"other", 5);
            wait_for(&session, |snapshots| snapshots.newest >= Some(Seq::new(newest)));
        }
        assert_eq!(session.snapshots().failed, None);
    }
}

#[test]
fn a_snapshot_that_fills_the_disk_stops_neither_answers_nor_trims() {
    let (disk, session) = record::<CORRECT>(&[5]);
    disk.inject("write state", Fault::Error(ENOSPC), usize::MAX);
    submit(&session, b"other", 5);
    wait_for(&session, |snapshots| snapshots.failed.is_some());
    disk.inject("write events", Fault::Error(ENOSPC), 1);
    submit(&session, b"other", 2);
    assert!(trims(&session));
    session.close().unwrap();
    check::<CORRECT>(&disk, Some(&disk)).unwrap();
}

#[test]
fn the_close_logs_a_noticed_difference_once_and_succeeds() {
    let (_disk, session) = record::<SAVES_NO_FEE>(&[5]);
    submit(&session, b"charge", 15);
    wait_for(&session, |snapshots| snapshots.failed.is_some());
    let logged = crate::test_util::warnings_of(|| {
        session.close().unwrap();
        drop(session);
    });
    let [message] = logged.as_slice() else { panic!("{logged:?}") };
    assert!(message.starts_with("the session is closed, and may not open again: a second run"), "{message}");
}
