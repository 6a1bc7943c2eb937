//! No command and no call of the library creates a directory for an address, a placeholder or a missing volume.

use std::fs;

use strandline::bus::EventBus;
use strandline::disk::StdDisk;
use strandline::maintenance::restore_directory;
use strandline::tools::{detect_file, open_to_read};
use strandline::{
    Directory, DirectoryError, EventFraming, EventJournal, Follower, ReadUpTo, Seq, backup_directory,
};

use crate::program::{Place, feed, program};

const ADDRESS: &str = "http://user:secret@localhost:7878";

#[test]
fn every_command_refuses_an_address_and_creates_nothing() {
    let place = Place::new();
    place.record("1\n");
    let current = tempfile::tempdir().unwrap();
    for line in [
        "record URL",
        "import URL",
        "serve URL --listen 127.0.0.1:0",
        "cat URL",
        "tail URL",
        "stat URL",
        "verify URL",
        "export URL",
        "doctor URL",
        "accept-loss URL",
        "replay URL --after 0",
        "subscriptions URL",
        "ack URL billing 1",
        "compact URL --max-size 20MiB",
        "backup URL --to copy",
        "backup DIR --to URL",
        "restore URL --to copy",
        "restore DIR --to URL",
        "salvage URL --to copy",
        "salvage DIR --to URL",
        "demo --keep URL",
        "man URL",
    ] {
        let mut words = line.split(' ').map(|word| match word {
            "URL" => ADDRESS,
            "DIR" => place.journal.to_str().unwrap(),
            other => other,
        });
        let mut command = program(words.next().unwrap());
        let ran = feed(command.args(words).current_dir(&current), b"1\n");
        ran.fails(2, &["@localhost:7878 is an address", "`strandline pub`"]);
        assert!(!ran.err.contains("secret"), "{line}: {ran:?}");
        assert_eq!(fs::read_dir(&current).unwrap().count(), 0, "{line}");
    }
}

#[test]
fn a_pasted_list_or_an_address_without_a_scheme_creates_nothing() {
    let current = tempfile::tempdir().unwrap();
    for pasted in ["[http://a,http://b]", r#"["http://a"]"#, "events.example:9000"] {
        feed(program("record").arg(pasted).current_dir(&current), b"1\n").fails(2, &["is an address"]);
    }
    assert_eq!(fs::read_dir(&current).unwrap().count(), 0);
}

#[test]
fn every_call_of_the_library_refuses_an_address() {
    let place = Place::new();
    place.record("1\n");
    let journal = EventJournal::open(&place.journal).unwrap();
    let follower = Follower::<EventFraming>::open(ADDRESS, "a", Seq::ZERO, ReadUpTo::Durable);
    let errors: [Box<dyn std::error::Error>; 11] = [
        StdDisk::create(ADDRESS).unwrap_err().into(),
        StdDisk::open(ADDRESS).unwrap_err().into(),
        EventJournal::open(ADDRESS).err().unwrap().into(),
        EventBus::open(ADDRESS).err().unwrap().into(),
        open_to_read(ADDRESS).err().unwrap().into(),
        detect_file(ADDRESS).unwrap_err().into(),
        follower.err().unwrap().into(),
        journal.backup(ADDRESS).unwrap_err().into(),
        backup_directory(ADDRESS, place.sibling("copy")).unwrap_err().into(),
        backup_directory(&place.journal, ADDRESS).unwrap_err().into(),
        restore_directory(&place.journal, ADDRESS, None).unwrap_err().into(),
    ];
    for error in errors {
        let message = error.to_string();
        assert!(
            message.contains("is an address") && message.contains("strandline_http::connect"),
            "{message}"
        );
        assert!(!format!("{message} {error:?}").contains("secret"), "{error:?}");
    }
    assert!(matches!(Directory::open(ADDRESS), Err(DirectoryError::Address { .. })));
}

/// Windows has no such names.
#[cfg(unix)]
#[test]
fn an_existing_directory_opens_although_its_name_is_an_address() {
    let current = tempfile::tempdir().unwrap();
    let run = |command, path, input| feed(program(command).arg(path).current_dir(&current), input);
    fs::create_dir(current.path().join("http:")).unwrap();
    run("record", "./http://a:7878", b"1\n").succeeds();
    run("record", "http://a:7878", b"2\n").succeeds();
    assert_eq!(run("cat", "http://a:7878", b"").succeeds().lines().len(), 2);
    run("record", "http://b:7878", b"3\n").fails(2, &["is an address"]);
}

#[test]
fn no_command_creates_a_missing_parent_or_a_placeholder() {
    let place = Place::new();
    place.record("1\n");
    let current = tempfile::tempdir().unwrap();
    for (path, cause) in [
        ("volume/shop", "volume is missing"),
        ("volume/../shop", "is missing"),
        (":memory:", "is not a store in memory"),
        ("~/shop", "only a shell replaces"),
        ("${DATA}", "a variable that was not replaced"),
    ] {
        // Windows resolves `..` without looking at the disk.
        if cfg!(windows) && path.contains("..") {
            continue;
        }
        for line in [
            "record NEW",
            "import NEW",
            "serve NEW --listen 127.0.0.1:0",
            "backup DIR --to NEW",
            "restore DIR --to NEW",
            "salvage DIR --to NEW",
            "demo --keep NEW",
        ] {
            let mut words = line.split(' ').map(|word| match word {
                "NEW" => path,
                "DIR" => place.journal.to_str().unwrap(),
                other => other,
            });
            let mut command = program(words.next().unwrap());
            feed(command.args(words).current_dir(&current), b"1\n").fails(2, &[cause]);
            assert_eq!(fs::read_dir(&current).unwrap().count(), 0, "{line}: {path}");
        }
    }
}

#[test]
fn no_call_of_the_library_creates_a_missing_parent() {
    let place = Place::new();
    place.record("1\n");
    let volume = place.sibling("volume");
    let path = volume.join("shop");
    let journal = EventJournal::open(&place.journal).unwrap();
    let errors: [Box<dyn std::error::Error>; 6] = [
        EventJournal::open(&path).err().unwrap().into(),
        EventBus::open(&path).err().unwrap().into(),
        strandline::EventStore::open(&path).err().unwrap().into(),
        journal.backup(&path).unwrap_err().into(),
        backup_directory(&place.journal, &path).unwrap_err().into(),
        restore_directory(&place.journal, &path, None).unwrap_err().into(),
    ];
    for error in errors {
        assert!(error.to_string().contains("create the parent first"), "{error}");
    }
    assert!(
        matches!(Directory::open(&path), Err(DirectoryError::MissingParent { parent, .. }) if parent == volume)
    );
    assert!(!volume.exists());
}
