//! No copy brings an erased payload back, or forgets that it is erased.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::{fs, io};

use strandline::disk::{DiskFile, DiskLayer, StdDisk};
use strandline::tools::{CopyKind, CopyRequest, Destination, manifest_of};
use strandline::{Access, Disk, JournalName, OwnedEvent, Timestamp, Verify};

use super::{FIRST_KEPT, FIRST_SEGMENT};
use super::{
    append, assert_clean, change_file, copy, erase, events, files_with_secret, hotel, registered, trim_to,
};
use crate::program::Place;

fn backup_of(place: &Place) -> Place {
    let backup = Place::new();
    copy("backup", place, &backup, &[]).succeeds();
    backup
}

#[test]
fn every_update_erases_the_backup_and_never_takes_a_payload_back() {
    for verify in ["all", "quick"] {
        for (first, file) in [(1, FIRST_SEGMENT), (4, FIRST_KEPT)] {
            let place = hotel();
            let backup = backup_of(&place);
            trim_to(&place, first);
            let unerased = fs::read(place.path(file)).unwrap();
            let update = || copy("backup", &place, &backup, &["--verify", verify]);
            erase(&place, "ann").succeeds();
            update().succeeds();
            assert_clean(&backup);

            fs::write(place.path(file), unerased).unwrap();
            update().fails(1, &["event 1", "repeat `strandline erase`"]);
            assert_clean(&backup);
            erase(&place, "ann").succeeds();
            update().succeeds();
            assert_eq!(backup.run("export", &[]).out, place.run("export", &[]).out);
        }
    }
}

/// Erases the directory just before a segment is opened for the nth time.
struct Erasing {
    place: Place,
    disk: StdDisk,
    opened: AtomicUsize,
    nth: usize,
}

impl DiskLayer for Erasing {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        if name.ends_with(".seg") && self.opened.fetch_add(1, Ordering::SeqCst) == self.nth {
            erase(&self.place, "ann").succeeds();
        }
        self.disk.open(name, access)
    }
}

fn erasure_id(place: &Place) -> Option<u64> {
    let name = JournalName::parse("event-journal").unwrap();
    let manifest = manifest_of(&StdDisk::open(&place.journal).unwrap(), &name).unwrap();
    manifest.erasure.map(|erasure| erasure.id)
}

#[test]
fn a_backup_that_overlaps_an_erasure_has_its_payloads_and_its_id() {
    for verify in [Verify::All, Verify::Quick] {
        for nth in 0.. {
            let place = hotel();
            let backup = backup_of(&place);
            append(&place, &[&[registered("eve")]]);
            let to = Destination::open(&backup.journal, Some(place.journal.clone())).unwrap();
            let disk = StdDisk::open(&place.journal).unwrap();
            let erasing = Arc::new(Erasing { place, disk, opened: AtomicUsize::new(0), nth });
            let mut request = CopyRequest::new(CopyKind::Backup);
            request.verify = verify;
            request.run(&(erasing.clone() as Arc<dyn Disk>), &to).unwrap();
            drop(to);

            if erasing.opened.load(Ordering::SeqCst) <= nth {
                assert!(nth >= 3, "the backup has opened only {nth} segments");
                break;
            }
            assert_clean(&backup);
            assert_eq!(erasure_id(&backup), erasure_id(&erasing.place), "{verify:?}, opening {nth}");
        }
    }
}

#[test]
fn updates_fail_while_only_the_backup_has_a_file_from_before_the_erasure() {
    let place = hotel();
    append(&place, &[&[registered("ann")]]);
    trim_to(&place, 4);
    let backup = backup_of(&place);
    fs::remove_file(place.path(FIRST_KEPT)).unwrap();
    erase(&place, "ann").succeeds();
    for _ in 0..2 {
        copy("backup", &place, &backup, &[]).fails(1, &["is updated", FIRST_KEPT]);
        assert_eq!(files_with_secret(&backup), [FIRST_KEPT]);
    }
    copy("restore", &backup, &Place::new(), &[]).fails(0, &["repeat `strandline erase`"]);

    fs::copy(backup.path(FIRST_KEPT), place.path(FIRST_KEPT)).unwrap();
    erase(&place, "ann").succeeds();
    copy("backup", &place, &backup, &[]).succeeds();
    assert_clean(&backup);
    fs::remove_file(place.path(FIRST_KEPT)).unwrap();
    copy("backup", &place, &backup, &[]).succeeds();
}

#[test]
fn an_update_reports_a_loss_a_link_and_a_stray_copy_beside_its_result() {
    let place = hotel();
    let backup = backup_of(&place);
    let (newest, bytes) = backup.segments().pop_last().unwrap();
    fs::write(backup.path(".transferred"), bytes).unwrap();
    fs::hard_link(backup.path(&newest), backup.sibling("link")).unwrap();
    place.run("erase", &["--event", "5", "--yes"]).succeeds();
    fs::remove_file(place.segment()).unwrap();

    let ran = copy("backup", &place, &backup, &[]);
    assert_eq!((ran.code, &ran.json()[0]["last"]), (1, &6.into()));
    for words in ["records 1 to 3 are missing", "hard link", ".transferred", "copy each segment"] {
        assert!(ran.err.contains(words), "{ran:?}");
    }
}

#[test]
fn an_erased_event_does_not_replace_that_of_another_store() {
    let stores = [Place::new(), Place::new()];
    for store in &stores {
        append(store, &[&[registered("ann").at(Timestamp::from_millis(7))]]);
    }
    let backup = backup_of(&stores[0]);
    erase(&stores[1], "ann").succeeds();
    copy("backup", &stores[1], &backup, &[]).fails(2, &["different history", "erased payloads"]);
    assert_eq!(files_with_secret(&backup), [FIRST_SEGMENT]);
}

#[test]
fn a_backup_that_conflicts_in_another_journal_is_reported_as_unerased() {
    let place = hotel();
    place.feed("record", &["--journal", "audit"], b"1\n").succeeds();
    let backup = backup_of(&place);
    for name in place.files().keys().filter(|name| name.starts_with("audit")) {
        fs::remove_file(place.path(name)).unwrap();
    }
    erase(&place, "ann").succeeds();
    copy("backup", &place, &backup, &[]).fails(2, &["journal audit", "erased payloads"]);
    place.feed("record", &["--journal", "audit"], b"2\n").succeeds();
    copy("backup", &place, &backup, &[]).fails(2, &["journal audit", "erased payloads"]);
}

#[test]
fn a_restore_warns_of_a_lost_notice_and_the_command_appends_it_again() {
    let place = hotel();
    erase(&place, "ann").succeeds();
    append(&place, &[&[registered("eve")]]);
    let backup = backup_of(&place);
    copy("restore", &backup, &Place::new(), &["--until", "6"]).succeeds();

    let restored = Place::new();
    copy("restore", &backup, &restored, &["--until", "4"]).fails(0, &["event 6", "notice"]);
    assert_clean(&restored);
    erase(&restored, "ann").succeeds();
    assert_eq!(events(&restored)[4].payload(), br#"{"events":[1,3]}"#);
}

#[test]
fn a_salvage_keeps_erased_events_even_without_the_first_mark() {
    let place = hotel();
    erase(&place, "bob").succeeds();
    let expected = events(&place);
    change_file(&place, FIRST_SEGMENT, |bytes| bytes[..58].fill(7));
    let salvaged = Place::new();
    assert_eq!(copy("salvage", &place, &salvaged, &[]).code, 0);
    assert_eq!(events(&salvaged), expected);
}

#[test]
fn an_import_keeps_an_erasure_and_an_older_export_does_not_undo_it() {
    let place = hotel();
    let older = place.run("export", &[]).out;
    erase(&place, "ann").succeeds();
    assert_eq!(place.feed("import", &[], &older).code, 0);
    assert_clean(&place);

    let exported = place.run("export", &[]);
    let imported = Place::new();
    imported.feed("import", &[], &exported.out).succeeds();
    assert_eq!(events(&imported), events(&place));
    assert!(events(&imported).iter().any(OwnedEvent::is_erased));
    let renumbered = imported.feed("import", &["--renumber"], &exported.out);
    assert!(renumbered.err.contains("notices of erasures now name no events"), "{renumbered:?}");
    assert_eq!(events(&imported)[11].payload(), br#"{"events":[]}"#);
    imported.run("erase", &["--event", "12", "--yes"]).fails(2, &["never erased"]);

    let with_payload = exported.text().replace(r#""erased":true"#, r#""erased":true,"data":1"#);
    assert_ne!(Place::new().feed("import", &[], with_payload.as_bytes()).code, 0);
}

#[test]
fn an_erasure_names_the_read_models_that_get_no_notice_of_archived_events() {
    let place = hotel();
    let archive = backup_of(&place);
    let preview = |place: &Place| place.run("erase", &["--type", "cleaned", "--dry-run"]).text().to_owned();
    trim_to(&place, 4);
    assert!(!preview(&place).contains("no notice"), "the trimmed segment is kept, and so it is searched");

    fs::remove_file(place.path(FIRST_KEPT)).unwrap();
    assert!(
        preview(&place)
            .contains("trimmed events up to 3, which were not searched, so read models get no notice")
    );
    assert!(erase(&archive, "ann").text().contains("read models of the original store, which get no notice"));
}
