//! Backups, salvages and repairs of a session that was handed over.

use std::process::{Command, Output};

use strandline::RecordJournal;

use super::*;

/// Has a report as command 2, a handover after command 43, and 40 later sales.
fn handed_over() -> Place {
    let place = Place::with(&[&["sell", "report"][..], &["sell"; 41]].concat());
    place.hand_over::<CORRECTED>(at(43, 43)).unwrap();
    submit(&place.open::<CORRECTED>(settings(None)).unwrap(), &["sell"; 40]);
    place
}

pub(super) fn strandline(command: &str, from: &Path, to: Option<&Path>, flags: &[&str]) -> Output {
    let mut program = Command::new(env!("CARGO_BIN_EXE_strandline-for-tests"));
    program.arg(command).arg(from).args(flags);
    if let Some(to) = to {
        program.arg("--to").arg(to);
    }
    program.output().unwrap()
}

/// Changes the first occurrence of these bytes in the files of a journal.
fn damage(place: &Place, journal: &str, bytes: &[u8]) {
    for (path, mut contents) in place.files() {
        let is_segment = path.file_name().unwrap().to_string_lossy().starts_with(&format!("{journal}-"));
        if let Some(found) =
            contents.windows(bytes.len()).position(|window| window == bytes).filter(|_| is_segment)
        {
            contents[found..found + bytes.len()].fill(b'?');
            return fs::write(path, contents).unwrap();
        }
    }
    panic!("no file has these bytes");
}

pub(super) fn salvaged(place: &Place) -> Place {
    let copy = Place::new();
    strandline("salvage", &place.path, Some(&copy.path), &[]);
    copy
}

pub(super) fn remove_events(place: &Place) {
    let is_events = |path: &PathBuf| path.file_name().unwrap().to_string_lossy().starts_with("events-");
    place.files().into_keys().filter(is_events).for_each(|path| fs::remove_file(path).unwrap());
}

#[test]
fn a_backup_from_before_the_handover_is_updated_and_restored_with_it() {
    let place = Place::with_snapshot(true);
    let backup = place.root.path().join("backup");
    assert!(strandline("backup", &place.path, Some(&backup), &[]).status.success());
    // A plan and a refusal leave the backup a backup.
    let directory = Directory::open(&backup).unwrap();
    plan_handover::<Shop<CORRECTED>>(&directory, None).unwrap();
    hand_over::<Shop<CORRECTED>>(&directory, at(61, 62), OnDoubt::Refuse).unwrap_err();
    drop(directory);

    place.hand_over::<CORRECTED>(at(62, 62)).unwrap();
    let updated = strandline("backup", &place.path, Some(&backup), &[]);
    assert!(updated.status.success(), "{updated:?}");
    let restored = Place::new();
    let refused = strandline("restore", &backup, Some(&restored.path), &["--until", "10"]);
    assert!(text(&refused.stderr).contains("--until needs the directory of an event bus"), "{refused:?}");
    assert!(strandline("restore", &backup, Some(&restored.path), &[]).status.success());
    assert!(strandline("doctor", &restored.path, None, &[]).status.success());
    assert!(restored.open::<FAULTY>(settings(None)).unwrap_err().to_string().contains("was handed over"));
    assert_eq!(restored.sell::<CORRECTED>(1, false), "sale 63");
}

#[test]
fn a_salvage_rebuilds_only_events_after_the_boundary() {
    for (lost, is_standing) in [("sale 10", true), ("sale 60", false)] {
        let place = handed_over();
        let mut expected = place.events::<CORRECTED>();
        damage(&place, "events", lost.as_bytes());
        assert_eq!(strandline("doctor", &place.path, None, &[]).status.code(), Some(1));

        let copy = salvaged(&place);
        if is_standing {
            expected[9].clear();
        }
        assert_eq!(copy.events::<CORRECTED>(), expected);
        assert_eq!(check::<CORRECTED>(&copy.path, None).unwrap().is_handover_compared, !is_standing);
    }
}

#[test]
fn a_lost_handover_can_be_repeated() {
    let place = handed_over();
    let expected = place.events::<CORRECTED>();
    damage(&place, "state", b"shop/2");
    let copy = salvaged(&place);
    let error = copy.open::<CORRECTED>(settings(None)).unwrap_err().to_string();
    assert!(error.contains("hand the session over to this engine"), "{error}");
    copy.hand_over::<CORRECTED>(at(83, 83)).unwrap();
    assert_eq!(copy.events::<CORRECTED>(), expected);
}

#[test]
fn a_rebuild_of_the_events_begins_after_the_boundary() {
    for makes_snapshots in [false, true] {
        let place = handed_over();
        if makes_snapshots {
            place.sell::<CORRECTED>(30, false);
        }
        let expected = place.events::<CORRECTED>();
        remove_events(&place);
        drop(place.open::<CORRECTED>(SessionSettings { rebuild_events: true, ..settings(None) }).unwrap());
        assert_eq!(place.events::<CORRECTED>(), expected[43..]);
        assert!(!check::<CORRECTED>(&place.path, None).unwrap().is_handover_compared);
    }
}

/// Writes the journal `events` again, with valid checksums.
fn replace_event(place: &Place, number: usize, payload: &str) {
    let mut events = place.events::<CORRECTED>();
    events[number - 1] = payload.into();
    remove_events(place);
    fs::remove_file(place.path.join("events.manifest")).unwrap();

    let other = Place::new();
    let config = Config { first_seq: Some(Seq::new(1)), ..Config::default() };
    let (journal, _) = RecordJournal::open_with(&other.directory(), "events", config).unwrap();
    journal.append_all(events.iter().map(String::as_bytes)).unwrap();
    journal.close().unwrap();
    for path in other.files().into_keys() {
        fs::copy(&path, place.path.join(path.file_name().unwrap())).unwrap();
    }
}

#[test]
fn a_check_finds_a_changed_event_before_the_boundary() {
    let place = handed_over();
    replace_event(&place, 2, "items sorted");
    let error = check::<CORRECTED>(&place.path, None).unwrap_err();
    assert!(error.contains("the events up to 43 have changed since the handover"), "{error}");
}

#[test]
fn a_lost_skip_before_the_boundary_can_be_repeated() {
    let place = Place::with(&["sell"]);
    place.open::<FAULTY>(settings(None)).unwrap().submit(b"crash").unwrap().wait().unwrap_err();
    let skipping = || SessionSettings { skip: Some(Seq::new(2)), ..settings(None) };
    submit(&place.open::<FAULTY>(skipping()).unwrap(), &["report", "sell"]);
    place.hand_over::<CORRECTED>(at(4, 3)).unwrap();

    damage(&place, "state", b"\x08\0\x04\0\x86\x1c");
    let copy = salvaged(&place);
    assert!(matches!(copy.open::<CORRECTED>(settings(None)), Err(OpenError::Panicked { .. })));
    drop(copy.open::<CORRECTED>(skipping()).unwrap());
    assert_eq!(copy.sell::<CORRECTED>(1, false), "sale 4");
}

#[test]
fn an_audit_finds_a_changed_event_between_the_boundary_and_a_later_snapshot() {
    let place = Place::with_snapshot(false);
    place.hand_over::<CORRECTED>(at(62, 62)).unwrap();
    place.sell::<CORRECTED>(60, false);
    assert!(check::<CORRECTED>(&place.path, None).unwrap().is_handover_compared);
    replace_event(&place, 65, "sale 0");
    assert!(check::<CORRECTED>(&place.path, None).unwrap_err().contains("it has the digest of other events"));
}
