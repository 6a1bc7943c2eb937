//! Followers in backups and exports.

use super::*;
use crate::program::files_of;

#[test]
fn a_restored_follower_continues_at_its_place_in_the_backup() {
    let (place, pending) = idle_and_late();
    let backup = Place::new();
    assert_eq!(place.run("backup", &["--to", backup.journal.to_str().unwrap()]).code, 0);
    let files = files_of(&backup.journal);
    assert_eq!(listed(&backup)[1]["oldest_pending"], pending);
    assert_eq!(files_of(&backup.journal), files);
    with_store(&place, |store| catch_up(store, "late")).unwrap();

    let restored = Place::new();
    assert_eq!(backup.run("restore", &["--to", restored.journal.to_str().unwrap()]).code, 0);
    with_store(&restored, |store| {
        assert_eq!(catch_up(store, "late").unwrap(), [pending]);
        continues(store, "idle");
    });
}

#[test]
fn an_import_that_keeps_the_numbers_keeps_the_followers() {
    let (place, pending) = idle_and_late();
    let export = place.run("export", &[]).out;
    for flags in [&[][..], &["--renumber"]] {
        let copy = Place::new();
        copy.feed("import", flags, &export).succeeds();
        assert_eq!(with_store(&copy, |store| catch_up(store, "late")).unwrap(), [pending]);
    }
}

#[test]
fn an_import_that_renumbers_warns_once_and_its_followers_need_a_move() {
    let (place, pending) = idle_and_late();
    let copy = Place::new();
    copy.record("1\n2\n");
    let imported = copy.feed("import", &["--renumber"], &place.run("export", &[]).out);
    imported.fails(0, &["may be wrong: idle, late;", "--move NAME --through NUMBER"]);

    assert_eq!(copy.run("followers", &[]).code, 1);
    let error = with_store(&copy, |store| catch_up(store, "late")).unwrap_err();
    assert!(error.to_string().contains("renumbered"), "{error}");
    copy.run("followers", &["--move", "late", "--through", &(pending + 1).to_string()]).succeeds();
    assert_eq!(with_store(&copy, |store| catch_up(store, "late")).unwrap(), [pending + 2]);
}

#[test]
fn an_import_warns_about_a_checkpoint_without_a_number() {
    let line =
        br#"{"specversion":"1.0","id":"1","type":"follower.checkpoint","source":"/strandline/follower/a"}"#;
    Place::new().feed("import", &[], line).fails(0, &["may be wrong: a;"]);
}
