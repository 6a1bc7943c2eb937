//! Some ways of copying files change their names to upper case. No command may overlook such a file.

use std::fs;

use strandline_core::cluster::Membership;

use crate::program::Place;
use crate::salvage::{bus, trimmed};

/// Renames a file, and returns its new name.
fn to_upper_case(place: &Place, name: &str) -> String {
    let upper = name.to_ascii_uppercase();
    fs::rename(place.path(name), place.path(&upper)).unwrap();
    upper
}

fn copy(command: &str, from: &Place, to: &Place) -> crate::program::Ran {
    from.run(command, &["--to", to.journal.to_str().unwrap()])
}

#[test]
fn a_segment_is_named_and_its_numbers_are_not_reused() {
    for (count, position) in [(1, 0), (3, 0), (3, 1), (3, 2)] {
        let place = Place::new();
        place.append(4_096, (0..count).map(|n| format!("{n:03000}")));
        let name = place.segments().into_keys().nth(position).unwrap();
        let upper = to_upper_case(&place, &name);
        let before = place.files();
        let doctor = place.run("doctor", &[]);
        assert!(
            doctor.code == 1 && doctor.text().contains(&format!("rename {upper} to {name}")),
            "{doctor:?}"
        );
        for command in ["record", "accept-loss", "cat"] {
            let refused = place.feed(command, &[], b"1\n");
            assert!(refused.code != 0 && refused.err.contains(&upper), "{command}: {refused:?}");
        }
        assert_eq!(place.files(), before);
        fs::rename(place.path(&upper), place.path(&name)).unwrap();
        assert_eq!(place.run("cat", &[]).succeeds().lines().len(), count);
    }
}

#[test]
fn no_journal_of_a_bus_is_left_out() {
    for position in 0..2 {
        let place = Place::new();
        bus(&place);
        let upper = to_upper_case(&place, &place.segments().into_keys().nth(position).unwrap());
        for ran in [
            place.run("verify", &[]),
            copy("backup", &place, &Place::new()),
            copy("restore", &place, &Place::new()),
        ] {
            assert!(ran.code != 0 && ran.err.contains(&upper), "{ran:?}");
        }
        let salvaged = Place::new();
        copy("salvage", &place, &salvaged).succeeds();
        assert_eq!(salvaged.run("cat", &[]).lines().len(), 20);
        let listed = salvaged.run("subscriptions", &[]);
        assert!(["done", "late"].iter().all(|name| listed.text().contains(name)), "{listed:?}");
    }
}

#[test]
fn no_copy_changes_a_destination_with_such_a_journal() {
    let (from, to) = (Place::new(), Place::new());
    from.record("1\n");
    to.record("2\n");
    to_upper_case(&to, &to.segments().into_keys().next().unwrap());
    let before = to.files();
    for command in ["backup", "restore", "salvage"] {
        assert_ne!(copy(command, &from, &to).code, 0, "{command}");
        assert_eq!(to.files(), before, "{command}");
    }
}

#[test]
fn a_backup_does_not_leave_out_a_kept_segment() {
    let place = trimmed(100, true);
    let upper =
        to_upper_case(&place, &place.files().into_keys().find(|name| name.contains(".seg.old")).unwrap());
    copy("backup", &place, &Place::new()).fails(2, &[&upper, "to lower case"]);
    place.run("doctor", &[]).fails(2, &[&upper]);
}

#[test]
fn no_limit_marker_or_cluster_is_overlooked() {
    let manifests = ["event-journal.manifest", "subscriptions.manifest"];
    let others =
        ["copy-incomplete", "copy-switch", "backup-incomplete", "event-journal.bin", Membership::FILE];
    let other = Place::new();
    other.record("1\n");
    for name in manifests.into_iter().chain(others) {
        let place = Place::new();
        bus(&place);
        fs::File::options().append(true).create(true).open(place.path(name)).unwrap();
        let upper = to_upper_case(&place, name);
        let before = place.files();
        let own = ["doctor", "record", "subscriptions"].map(|command| place.run(command, &[]));
        let copies = ["backup", "salvage"].map(|command| copy(command, &place, &Place::new()));
        own.iter().chain(&copies).for_each(|ran| ran.fails(2, &[&upper, "lower case"]));
        copy("salvage", &other, &place).fails(2, &["already contains"]);
        assert_eq!(place.files(), before);
    }
}

#[test]
fn foreign_files_and_a_superseded_manifest_are_ignored() {
    let place = Place::new();
    place.record("1\n");
    for name in ["Shop.exe.manifest", "Event-Journal-notes.seg", "EVENT-JOURNAL.MANIFEST"] {
        // The last name is taken where the file system ignores case.
        let _ = fs::File::create_new(place.path(name));
    }
    place.record("2\n");
    assert_eq!(place.run("doctor", &[]).succeeds().text(), "event-journal: sound\n");
}

#[test]
fn a_lock_file_is_named() {
    let place = Place::new();
    place.record("1\n");
    let upper = to_upper_case(&place, ".lock");
    place.run("doctor", &[]).fails(2, &[&upper]);
}
