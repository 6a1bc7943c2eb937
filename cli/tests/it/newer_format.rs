//! Each command names a segment of a newer format version, refuses it, and changes no file.

use std::fs;

use strandline::bus::EventBus;
use strandline::{EventDraft, EventStore, StoreError};

use crate::program::{Place, Ran, files_of};

/// Returns a bus with three segments of events, of which the one at `index` has another version. The checksum of
/// its first mark is right.
fn bus_with(version: u8, index: usize) -> Place {
    let place = Place::new();
    place.append(100, ["1", "2", "3"].map(String::from));
    let bus = EventBus::open(&place.journal).unwrap();
    bus.publish(EventDraft::new("t", "s", b"4")).unwrap();
    bus.close().unwrap();
    let (name, mut bytes) = place.segments().into_iter().nth(index).unwrap();
    assert!(name.starts_with("event-journal"));
    let mut at = 0;
    while bytes[at..].starts_with(b"PCPJ") {
        let lengths = [6, 8, 10].map(|field| usize::from(bytes[at + field]));
        let frame = &mut bytes[at..at + 34 + lengths.iter().sum::<usize>()];
        frame[4] = version;
        let checksum = crc32c::crc32c_append(crc32c::crc32c(&frame[..30]), &frame[34..]);
        frame[30..34].copy_from_slice(&checksum.to_le_bytes());
        at += frame.len();
    }
    fs::write(place.path(&name), bytes).unwrap();
    place
}

const COMMANDS: &[&str] = &[
    "verify",
    "verify --json",
    "doctor",
    "doctor --json",
    "stat",
    "stat --json",
    "cat",
    "export",
    "tail",
    "tail --follow",
    "replay --after 0",
    "backup --to NEW",
    "restore --to NEW",
    "restore --to NEW --until 3",
    "restore --to NEW --until 2100-01-01",
    "salvage --to NEW",
    "salvage --to NEW --partial-batches",
    "compact --through 3",
    "compact --max-size 1MiB --dry-run",
    "accept-loss",
    "erase --event 1 --yes",
    "subscriptions",
    "ack name 1",
    "record",
    "import",
    "serve --listen 127.0.0.1:0",
];

fn names_the_version(ran: &Ran, version: u8) -> bool {
    let text = format!("{}{}", ran.text(), ran.err);
    let is_misleading = ["corrupt", "strandline salvage", "`salvage`"].iter().any(|word| text.contains(word));
    ran.code != 0 && text.contains(&format!("format version {version}")) && !is_misleading
}

#[test]
fn every_command_refuses_a_newer_segment_by_its_version() {
    let mut wrong = Vec::new();
    for (version, index) in [(7, 2), (200, 2), (7, 1), (200, 0)] {
        let place = bus_with(version, index);
        let (before, new) = (place.files(), place.sibling("new"));
        for line in COMMANDS {
            let words = line.split(' ').map(|word| if word == "NEW" { new.to_str().unwrap() } else { word });
            let words = Vec::from_iter(words);
            let ran = place.feed(words[0], &words[1..], b"5\n");
            if !names_the_version(&ran, version) {
                wrong.push(format!("{line}, with version {version} in segment {index}: {ran:?}"));
            }
            assert!(place.files() == before, "{line} changed a file");
            assert!(!new.exists() || files_of(&new).keys().all(|name| !name.contains(".seg")), "{line}");
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_flipped_bit_of_the_version_is_corruption_that_a_salvage_corrects() {
    for bit in [2, 7] {
        let (place, new) = (Place::new(), Place::new());
        place.record("1\n2\n");
        let mut bytes = fs::read(place.segment()).unwrap();
        bytes[4] ^= 1 << bit;
        fs::write(place.segment(), bytes).unwrap();
        let found = place.run("doctor", &[]);
        assert!(found.code == 1 && found.text().contains("strandline salvage"), "{found:?}");
        let salvaged = place.run("salvage", &["--to", new.journal.to_str().unwrap()]);
        assert_eq!((salvaged.code, &salvaged.json()[0]["corrected"]), (0, &1.into()), "{salvaged:?}");
        assert_eq!(new.run("cat", &["-o", "payload"]).succeeds().text(), "1\n2\n");
    }
}

#[test]
fn a_newer_manifest_is_neither_salvaged_nor_taken_for_a_loss() {
    let place = Place::new();
    place.record("1\n");
    let path = place.path("event-journal.manifest");
    let mut bytes = fs::read(&path).unwrap();
    let checksum_at = bytes.len() / 2 - 4;
    bytes[4] = 200;
    let checksum = crc32c::crc32c(&bytes[..checksum_at]);
    bytes[checksum_at..][..4].copy_from_slice(&checksum.to_le_bytes());
    fs::write(path, bytes).unwrap();

    let new = place.sibling("new");
    place.run("salvage", &["--to", new.to_str().unwrap()]).fails(2, &["manifest", "version 200"]);
    assert!(!new.exists());
    assert!(matches!(EventStore::open(&place.journal), Err(StoreError::Storage { .. })));
    for command in ["doctor", "accept-loss"] {
        let ran = place.run(command, &[]);
        assert!(ran.code != 0 && !ran.text().contains("strandline salvage"), "{ran:?}");
    }
}
