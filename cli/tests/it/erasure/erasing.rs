//! An erasure removes the chosen payloads from every file, and changes nothing else.

use std::fs;

use serde_json::json;
use strandline::{EventDraft, EventStore, OwnedDraft, OwnedEvent, Query, Seq};
use strandline_core::base::PAYLOAD_BYTES_MAX;

use super::{FIRST_KEPT, FIRST_SEGMENT, SECRET};
use super::{
    append, assert_clean, change_file, erase, events, files_with_secret, hotel, open, registered, trim_to,
};
use crate::program::Place;

#[test]
fn only_the_chosen_payloads_and_their_segments_change() {
    let place = hotel();
    let before = events(&place);
    let position = open(&place).position(Seq::new(3));
    let files = place.segments();
    erase(&place, "ann").succeeds();
    assert_clean(&place);
    let is_same = place.segments().into_iter().map(|(name, bytes)| files[&name] == bytes);
    assert_eq!(Vec::from_iter(is_same), [false, true, false]);

    let after = events(&place);
    for (old, new) in before.iter().zip(&after) {
        assert_eq!(new.is_erased(), old.tags().contains("ann"));
        let mut expected = old.as_event();
        if new.is_erased() {
            expected.payload = b"";
        }
        assert_eq!(new.as_event(), expected);
        assert_eq!(new.tags(), old.tags());
        assert_eq!(new.continues_batch(), old.continues_batch());
    }
    let [notice] = &after[5..] else { panic!("{after:?}") };
    assert_eq!(notice.event_type(), "strandline-erasure");
    assert_eq!(notice.payload(), br#"{"events":[1,3]}"#);
    assert_eq!(open(&place).resume(position), Ok(Seq::new(3)));
}

#[test]
fn a_dry_run_shows_types_other_tags_and_lagging_followers_beside_a_writer() {
    let place = hotel();
    let checkpoint = |name, state, through, event_type| {
        let query = json!([{"types": [event_type]}]);
        let payload = json!({"version": 1, "state": state, "through": through, "patience_ms": 9, "landmarks": [], "query": query});
        OwnedDraft::new("follower.checkpoint", format!("/strandline/follower/{name}"), payload.to_string())
    };
    let checkpoints = [
        checkpoint("late", "released", 0, "moved"),
        checkpoint("past", "released", 0, "moved"),
        checkpoint("past", "released", 3, "moved"),
        checkpoint("unconcerned", "released", 0, "cleaned"),
        checkpoint("gone", "retired", 0, "moved"),
    ];
    append(&place, &[&checkpoints]);

    let _writer = open(&place);
    let before = place.segments();
    let ran = place.run("erase", &["--tag", "ann", "--dry-run", "--yes"]);
    let expected = [
        "to erase: 2 events (1, 3)",
        "types: moved (1), registered (1)",
        "other tags: room:1 (1)",
        "follower late: has not passed 1 of these events, and will get them erased, unless it is running and has already fetched them; stop its program first",
    ];
    assert_eq!(ran.succeeds().lines()[..4], expected);
    assert!(ran.lines()[4].starts_with("to rewrite: 2 segments") && !ran.text().contains(SECRET), "{ran:?}");
    assert!(place.segments() == before);
}

#[test]
fn trimmed_events_torn_writes_and_unfinished_files_lose_the_payload_too() {
    let place = hotel();
    append(&place, &[&[registered("ann")], &[registered("bob")]]);
    trim_to(&place, 7);
    for suffix in ["torn-99", "copying", "new-0", "old.copying"] {
        fs::write(place.path(&format!("{FIRST_SEGMENT}.{suffix}")), SECRET).unwrap();
    }
    let (newest, _) = place.segments().pop_last().unwrap();
    change_file(&place, &newest, |bytes| bytes.extend(SECRET.as_bytes()));
    assert!(files_with_secret(&place).contains(&FIRST_KEPT.into()));

    assert!(erase(&place, "ann").succeeds().text().contains("3 events (1, 3, 6)"));
    assert_clean(&place);
    assert_eq!(events(&place)[0].seq(), Seq::new(7));
}

#[test]
fn the_index_of_a_rewritten_segment_is_removed_and_built_again() {
    let place = Place::new();
    let store = EventStore::open(&place.journal).unwrap();
    store
        .append(&[registered("ann"), OwnedDraft::new("t", "/s", vec![1; 2 << 20]), registered("bob")])
        .unwrap();
    store.close().unwrap();
    let index = place.path(&format!("{FIRST_SEGMENT}.index"));
    assert!(index.exists());

    erase(&place, "ann").succeeds();
    assert!(!index.exists());
    for _ in 0..2 {
        let store = EventStore::open(&place.journal).unwrap();
        let first = |tag| store.select(Query::tagged(tag)).next().unwrap().unwrap();
        assert!(first("ann").is_erased());
        assert_eq!(first("bob").payload(), b"bob@example.org");
        store.close().unwrap();
    }
    assert!(index.exists());
}

#[test]
fn a_second_run_changes_nothing_and_a_later_event_is_erased_alone() {
    let place = hotel();
    erase(&place, "ann").succeeds();
    let before = place.files();
    assert!(erase(&place, "ann").succeeds().text().starts_with("already erased: 2 events\nerased: 0"));
    assert!(place.files() == before);

    append(&place, &[&[registered("ann")]]);
    assert!(!events(&place)[6].is_erased());
    erase(&place, "ann").succeeds();
    assert_eq!(events(&place)[7].payload(), br#"{"events":[7]}"#);
    assert_clean(&place);
}

#[test]
fn many_events_get_several_notices() {
    let place = Place::new();
    append(&place, &[&vec![registered("ann"); 2_001]]);
    erase(&place, "ann").succeeds();
    let notices = place.run("cat", &["--type", "strandline-erasure"]).json();
    let named = notices.iter().flat_map(|notice| notice["data"]["events"].as_array().unwrap());
    assert!(named.map(|number| number.as_u64().unwrap()).eq(1..=2_001));
    assert_eq!(notices.len(), 3);
    assert!(!erase(&place, "ann").succeeds().lines().iter().any(|line| line.starts_with("notice")));
}

#[test]
fn an_empty_payload_in_the_longest_batch_can_be_erased() {
    let place = Place::new();
    let headers = 2 * (34 + "ts".len());
    let long = OwnedDraft::new("t", "s", vec![1; PAYLOAD_BYTES_MAX - headers]);
    append(&place, &[&[OwnedDraft::new("t", "s", ""), long]]);
    place.run("erase", &["--event", "1", "--yes"]).succeeds();
    assert_eq!(Vec::from_iter(events(&place).iter().map(OwnedEvent::is_erased)), [true, false, false]);
}

#[test]
fn a_journal_without_tags_gets_none_until_a_program_appends_one() {
    let place = Place::new();
    place.record("1\n2\n");
    place.run("erase", &["--event", "1", "--yes"]).succeeds();
    let journal = open(&place);
    let versions = || Vec::from_iter(journal.view().segments().map(|segment| segment.layout().version));
    journal.append_atomic(&[EventDraft::new("t", "s", b"3"); 2]).unwrap();
    assert_eq!(versions(), [5]);
    journal.append_tagged(None, &[registered("bob")]).unwrap();
    assert_eq!(versions(), [5, 6]);
    drop(journal);
    assert_eq!(events(&place).iter().filter(|event| event.is_erased()).count(), 1);
    assert!(events(&place)[5].tags().contains("bob"));
}

#[test]
fn the_result_names_the_files_that_were_not_reached() {
    let place = hotel();
    place.feed("record", &["--journal", "snapshots"], b"1\n").succeeds();
    fs::write(place.path("dump.jsonl"), "").unwrap();
    fs::hard_link(place.segment(), place.sibling("link")).unwrap();

    let ran = place.run("erase", &["--journal", "event-journal", "--tag", "ann", "--yes"]);
    ran.fails(1, &[FIRST_SEGMENT, "link"]);
    assert!(ran.lines().contains(&"  other journals of the directory: snapshots"), "{ran:?}");
    assert!(ran.lines().contains(&"  other files of the directory: dump.jsonl"), "{ran:?}");
    assert_clean(&place);
}

#[test]
fn the_preview_names_each_type_and_source_without_a_match() {
    let place = hotel();
    let preview =
        |flags: &str| place.run("erase", &Vec::from_iter(flags.split(' '))).succeeds().text().to_owned();
    let mistyped = preview("--type registered --type movd --source /hotel --source /hotl --dry-run");
    assert!(mistyped.contains("types without a match: movd;"), "{mistyped}");
    assert!(mistyped.contains("sources without a match: /hotl;"), "{mistyped}");
    erase(&place, "ann").succeeds();
    let correct = preview("--type registered --type moved --source /hotel --dry-run");
    assert!(!correct.contains("without a match"), "{correct}");
}
