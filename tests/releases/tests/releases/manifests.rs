//! The stored manifests are used. A journal without one gets a new one, which no other test would notice.

use std::fs;

use serde_json::json;
use strandline::bus::EventBus;

use crate::place::{Place, files, json_lines};
use crate::stored::{WRITER_OF_DISORDER, WRITER_OF_TIES};

#[test]
fn the_manifest_or_two_older_segments_reveal_that_the_newest_one_is_missing() {
    for (release, has_two) in [("6e8fa46", false), ("648618e7", true), ("fcdb7779", true)] {
        let place = Place::with_data(release);
        let newest = files(&place.path("recorded")).into_iter().rfind(|file| file.ends_with(".seg")).unwrap();
        fs::remove_file(place.path("recorded").join(newest)).unwrap();
        assert_eq!(place.output("strandline verify recorded", "").status.code(), Some(1));
        fs::remove_file(place.path("recorded/event-journal.manifest")).unwrap();
        let found = place.output("strandline verify recorded", "");
        assert_eq!(found.status.code(), Some(has_two.into()), "{found:?}");
    }
}

/// `restored-bus` is a copy of `bus` up to event 20, and has given the numbers 21 to 24 to other events.
#[test]
fn a_restored_bus_tells_its_history_from_that_of_the_original() {
    for release in ["648618e7", "fcdb7779"] {
        let place = Place::with_data(release);
        let [original, restored] =
            ["bus", "restored-bus"].map(|name| EventBus::open(place.path(name)).unwrap().history().unwrap());
        assert_ne!(original, restored);
        let bus = EventBus::open(place.path("restored-bus")).unwrap();
        let shared = [(original, 20), (original, 21), (restored, 24)];
        assert_eq!(shared.map(|(history, seq)| bus.shares_history(history, seq.into())), [true, false, true]);
    }
}

#[test]
fn a_salvaged_journal_still_reports_its_loss_and_continues() {
    for release in ["648618e7", "fcdb7779"] {
        let place = Place::with_data(release);
        assert_eq!(json_lines(&place.feed("strandline record salvaged", "1\n"))[0]["first"], 61);
        let events = json_lines(&place.run("strandline cat salvaged"));
        let lost = events.iter().filter(|event| event["type"] == "strandline.lost");
        assert_eq!(Vec::from_iter(lost.map(|event| &event["sequence"])), [&json!(1)]);
        assert_eq!(events.len(), 61);
    }
}

/// The segments of `lost-newest` have no hole, so only its manifest knows of the loss.
#[test]
fn a_manifest_of_version_2_keeps_a_loss_on_record_until_it_is_accepted() {
    let place = Place::with_data("fcdb7779");
    for (bus, kept, next, loss) in
        [("lost-oldest", 4..=60, 63, " 1 to 3 "), ("lost-newest", 1..=50, 53, " 51 ")]
    {
        assert!(fs::read(place.path(bus).join("event-journal.manifest")).unwrap().starts_with(b"SLMF\x02"));
        let (server, address) = place.serve(bus);
        assert_eq!(
            json_lines(&place.feed(&format!("strandline pub {address}"), "{\"n\":63}\n"))[0]["last"],
            next
        );
        server.terminate();
        assert_eq!(place.output(&format!("strandline verify {bus}"), "").status.code(), Some(1));
        let accepted = place.run(&format!("strandline accept-loss {bus}"));
        assert!(accepted.contains(loss), "{accepted}");
        place.run(&format!("strandline verify {bus}"));
        let events = json_lines(&place.run(&format!("strandline cat {bus} --journal event-journal")));
        assert_eq!(
            Vec::from_iter(events.iter().map(|it| it["data"]["n"].clone())),
            Vec::from_iter(kept.chain(61..=63))
        );
    }
}

#[test]
fn an_accepted_loss_and_the_journals_of_a_backup_are_still_known() {
    let place = Place::with_data(WRITER_OF_TIES);
    place.run("strandline restore lost-backup --to restored");
    for directory in ["lost-accepted", "restored"] {
        let events =
            place.run(&format!("strandline cat {directory} --journal event-journal --type event -o payload"));
        assert_eq!(json_lines(&events), ["first", "third"]);
    }
    for file in files(&place.path("lost-backup")).iter().filter(|file| file.starts_with("other")) {
        fs::remove_file(place.path("lost-backup").join(file)).unwrap();
    }
    assert_eq!(place.output("strandline verify lost-backup", "").status.code(), Some(1));
}

/// `salvaged` has the same events as `lost-accepted`, but nobody has accepted its loss.
#[test]
fn a_manifest_of_version_3_lets_a_filter_skip_the_lost_event() {
    let place = Place::with_data(WRITER_OF_DISORDER);
    let manifest = fs::read(place.path("lost-accepted/event-journal.manifest")).unwrap();
    assert!(manifest.starts_with(b"SLMF\x03"));
    assert_eq!(place.output("strandline cat salvaged --type t1", "").status.code(), Some(1));
    let recorded = json_lines(&place.feed("strandline record lost-accepted --type t1", "1\n"));
    assert_eq!(recorded[0]["first"], 61);
    let events = json_lines(&place.run("strandline cat lost-accepted --type t1"));
    let numbers = Vec::from_iter(events.iter().map(|event| event["sequence"].clone()));
    assert_eq!(numbers, Vec::from_iter((3..=61).step_by(2)));
}

/// `bus` has continued after its backup, so a new backup has another identity.
#[test]
fn a_manifest_of_version_4_reveals_a_journal_of_another_backup() {
    let place = Place::with_data(WRITER_OF_DISORDER);
    let manifest = fs::read(place.path("bus-backup/event-journal.manifest")).unwrap();
    assert!(manifest.starts_with(b"SLMF\x04"));
    place.run("strandline backup bus --to later");
    for file in files(&place.path("later")).iter().filter(|file| file.starts_with("subscriptions")) {
        fs::copy(place.path("later").join(file), place.path("bus-backup").join(file)).unwrap();
    }
    let found = place.output("strandline verify bus-backup", "");
    assert_eq!(found.status.code(), Some(1), "{found:?}");
}
