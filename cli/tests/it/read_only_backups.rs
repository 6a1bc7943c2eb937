//! A backup can be read, erased and repaired, but only a restored copy accepts appends.

use std::fs;
use std::ops::Range;

use strandline::bus::{BusSettings, EventBus, EventBusError, SubscribeRequest};
use strandline::{
    Config, Directory, EventJournal, EventStore, OpenError, OwnedDraft, Query, Seq, StoreError,
};
use strandline_core::storage::manifest::ManifestFile;

use crate::http::serve;
use crate::program::{Place, feed, program};

const REFUSAL: &str = "the directory is a backup";

fn sell(store: &EventStore) -> Result<Range<Seq>, StoreError> {
    store.append(&[OwnedDraft::new("sold", "/shop", "1").tag("seat:1")])
}

fn copy(command: &str, from: &Place, to: &Place) {
    from.run(command, &["--to", to.journal.to_str().unwrap()]).succeeds();
}

/// Returns a directory with two sales, and its backup with the first one.
fn original_and_backup(is_bus: bool) -> (Place, Place) {
    let original = Place::new();
    let backup = Place::new();
    let store = if is_bus {
        let directory = Directory::open(&original.journal).unwrap();
        EventBus::open_with(&directory, BusSettings::keep_all()).unwrap().0.store()
    } else {
        EventStore::open(&original.journal).unwrap()
    };
    sell(&store).unwrap();
    copy("backup", &original, &backup);
    sell(&store).unwrap();
    store.close().unwrap();
    (original, backup)
}

#[track_caller]
fn assert_refuses(store: &EventStore) {
    let error = sell(store).unwrap_err();
    assert!(error.to_string().contains(REFUSAL), "{error}");
}

fn restored(backup: &Place) -> EventStore {
    let to = backup.sibling("restored");
    backup.run("restore", &["--to", to.to_str().unwrap()]).succeeds();
    EventStore::open(to).unwrap()
}

#[test]
fn a_backup_that_was_read_is_unchanged_and_can_be_updated_and_restored() {
    for is_bus in [false, true] {
        let (original, backup) = original_and_backup(is_bus);
        let before = backup.files();

        let store = EventStore::open(&backup.journal).unwrap();
        assert_eq!(store.select(Query::tagged("seat:1")).load().unwrap().len(), 1);
        assert_refuses(&store);
        drop(store);

        let bus = EventBus::open(&backup.journal).unwrap();
        assert_refuses(&bus.store());
        assert!(matches!(bus.subscribe(SubscribeRequest::durable("a")), Err(EventBusError::Backup)));
        assert!(matches!(bus.trim_to(Seq::new(2)), Err(EventBusError::Backup)));
        bus.subscribe(SubscribeRequest::default()).unwrap();
        drop(bus);

        let other =
            EventJournal::open_with(&Directory::open(&backup.journal).unwrap(), "b", Config::default());
        assert!(matches!(other, Err(OpenError::Backup(_))));
        backup.feed("record", &[], b"1\n").fails(2, &[REFUSAL]);
        backup.feed("import", &[], b"{}\n").fails(2, &[REFUSAL]);
        backup.run("compact", &["--through", "1"]).fails(2, &[REFUSAL]);

        let mut after = backup.files();
        after.retain(|name, _| name != ".lock" || before.contains_key(name));
        assert_eq!(after, before);
        copy("backup", &original, &backup);
        assert_eq!(sell(&restored(&backup)).unwrap().start, Seq::new(3));
    }
}

#[test]
fn a_server_of_a_backup_answers_new_readers_but_no_handle_of_the_original() {
    let (original, backup) = original_and_backup(true);
    let port = strandline_testkit::ReservedPort::take();
    let listen = port.address().to_string();
    let (server, address) = serve(&original, &listen, &[]);
    let running = strandline_http::connect(&address).unwrap();
    sell(&running).unwrap();
    server.stop();

    let (_server, address) = serve(&backup, &listen, &[]);
    let error = running.select(Query::tagged("seat:1")).load().unwrap_err();
    assert!(error.to_string().contains(REFUSAL), "{error}");
    assert_refuses(&running);

    let reader = strandline_http::connect(&address).unwrap();
    assert_eq!(reader.select(Query::tagged("seat:1")).load().unwrap().len(), 1);
    assert_refuses(&reader);
    let published = feed(program("pub").arg(&address), b"1\n");
    assert!(published.code != 0 && published.err.contains(REFUSAL), "{}", published.err);
}

#[test]
fn an_erased_backup_stays_a_backup_and_its_notice_fits_no_position_of_the_original() {
    let (original, backup) = original_and_backup(true);
    let second_sale = EventStore::open(&original.journal).unwrap().position(Seq::new(2)).unwrap();
    backup.run("erase", &["--tag", "seat:1", "--yes"]).succeeds();

    let store = EventStore::open(&backup.journal).unwrap();
    assert_refuses(&store);
    assert!(store.select(Query::tagged("seat:1").after(second_sale)).load().is_err());
    drop(store);
    assert_eq!(sell(&restored(&backup)).unwrap().start, Seq::new(3));
}

#[test]
fn a_backup_stays_one_after_its_loss_is_accepted() {
    for lost in [&["event-journal"][..], &["subscriptions"], &["event-journal", "subscriptions"]] {
        let (_, backup) = original_and_backup(true);
        for journal in lost {
            fs::write(backup.path(&format!("{journal}.manifest")), "corrupt").unwrap();
        }
        backup.run("accept-loss", &[]).succeeds();
        assert_refuses(&EventStore::open(&backup.journal).unwrap());
        assert_eq!(sell(&restored(&backup)).unwrap().start, Seq::new(2));
    }
}

#[test]
fn a_backup_that_an_earlier_release_has_continued_stays_writable() {
    let (_, backup) = original_and_backup(true);
    // Such a release has changed only the manifest of the journal that it has opened.
    let path = backup.path("event-journal.manifest");
    let mut manifest = ManifestFile::decode(&fs::read(&path).unwrap()).unwrap().manifest;
    manifest.copied_from = None;
    manifest.part = None;
    fs::write(path, manifest.encode_file()).unwrap();

    let bus = EventBus::open(&backup.journal).unwrap();
    sell(&bus.store()).unwrap();
    bus.subscribe(SubscribeRequest::durable("a")).unwrap();
}

#[test]
fn a_backup_of_a_store_in_memory_is_one_too_and_a_restore_removes_a_leftover_marker() {
    let backup = Place::new();
    let store = EventStore::open_with(&Directory::in_memory(), Config::default()).unwrap();
    sell(&store).unwrap();
    store.journal().unwrap().backup(&backup.journal).unwrap();
    assert_refuses(&EventStore::open(&backup.journal).unwrap());

    fs::create_dir(backup.sibling("restored")).unwrap();
    fs::write(backup.sibling("restored/backup-source"), "/old").unwrap();
    sell(&restored(&backup)).unwrap();
}
