//! Older releases use a journal until it has tags. Then they refuse it and its export.

use std::fs;

use strandline::bus::EventBus;
use strandline::{Config, Directory, EventJournal, OwnedDraft, Query, Verify};

use crate::clients::with_clients;
use crate::place::{Place, files, json_lines};
use crate::stored::WRITER_OF_TAGS;

/// Appends events of 1,000 bytes with these tags to segments that are large enough for side files.
fn append(place: &Place, count: usize, tags: &[&str]) {
    let config =
        Config { segment_bytes: 70 << 10, preallocate_bytes: 0, index_events: true, ..Config::default() };
    let directory = Directory::open(place.path("bus")).unwrap();
    let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
    for n in 0..count {
        let event = OwnedDraft::new("t", format!("/{}", n % 3), format!("{n:1000}")).tagged(tags);
        journal.append_tagged(None, &[event]).unwrap();
    }
    journal.close().unwrap();
}

pub(crate) fn contents(place: &Place) -> Vec<(Vec<u8>, String)> {
    let names = files(&place.path("bus")).into_iter().filter(|file| file != ".lock");
    names.map(|file| (fs::read(place.path("bus").join(&file)).unwrap(), file)).collect()
}

#[test]
#[ignore = "needs the programs of the releases: .ci/release"]
fn the_release_before_tags_continues_a_journal_without_tags() {
    let place = with_clients("648618e7");
    append(&place, 150, &[]);
    let (server, _) = place.serve("bus --max-size 1GiB");
    let index = place.path("bus/event-journal-00000000000000000001.seg.index");
    strandline_testkit::wait_until("the index is stored", || index.metadata().is_ok_and(|it| it.len() > 0));
    server.terminate();
    for command in ["export bus", "replay bus --after 0 --source /1"] {
        assert_eq!(place.run(&format!("old {command}")), place.run(&format!("strandline {command}")));
    }
    for (program, verify, last) in [("old", "tail", 151), ("old", "all", 152), ("strandline", "tail", 153)] {
        let server = place.start(&format!("{program} serve bus --verify {verify} --unix socket"));
        server.line().unwrap();
        assert_eq!(json_lines(&place.feed("old pub unix:socket", "1\n"))[0]["last"], last);
        let sub = place.start("old sub unix:socket --after 0 --source /1 --limit 50");
        assert_eq!(sub.sequences(), Vec::from_iter((2..150).step_by(3)));
        server.terminate();
    }
    place.run("old verify bus");
}

#[test]
#[ignore = "needs the programs of the releases: .ci/release"]
fn the_release_before_tags_refuses_tags_and_changes_no_file() {
    let place = with_clients("648618e7");
    append(&place, 1, &[]);
    EventBus::open(place.path("bus")).unwrap().close().unwrap();
    append(&place, 2, &["b", "a"]);
    let before = contents(&place);
    for command in ["cat", "verify", "record", "import", "compact --through 1", "serve --unix socket"] {
        let output = place.output(&format!("old {command} bus"), "1\n");
        let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
        assert!(!output.status.success() && text.contains("version 4"), "{command}: {output:?}");
        assert!(contents(&place) == before, "{command} changed a file");
    }
}

#[test]
#[ignore = "needs the programs of the releases: .ci/release"]
fn older_releases_import_no_line_with_tags() {
    for place in ["25d379c", "648618e7"].map(with_clients) {
        append(&place, 1, &[]);
        append(&place, 1, &["b", "a"]);
        let refused = place.output("old import copy", &place.run("strandline export bus"));
        assert!(String::from_utf8_lossy(&refused.stderr).contains("line 2"), "{refused:?}");
        assert_eq!((refused.status.code(), place.run("strandline cat copy").lines().count()), (Some(1), 1));
    }
}

#[test]
fn the_stored_index_finds_tags_without_reading_other_events() {
    for release in [WRITER_OF_TAGS, "fcdb7779"] {
        let place = Place::with_data(release);
        let segment = place.path("version-4/event-journal-00000000000000000001.seg");
        let mut bytes = fs::read(&segment).unwrap();
        let at = bytes.windows(9).position(|window| window == b"event 100").unwrap();
        bytes[at] ^= 1;
        fs::write(segment, bytes).unwrap();

        let config = Config { index_events: true, verify: Verify::Tail, ..Config::default() };
        let directory = Directory::open(place.path("version-4")).unwrap();
        let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
        journal.append_tagged(None, &[OwnedDraft::new("t", "/s", "").tag("course:1")]).unwrap();
        let found = journal.matching(Query::tagged("course:1")).map(|event| event.unwrap().seq().get());
        assert_eq!(Vec::from_iter(found), Vec::from_iter((1..=211).filter(|n| n % 7 == 1 && n % 3 != 0)));
    }
}
