//! The data of each release can be erased, and its erasures stay.

use serde_json::{Value, json};

use crate::place::{Place, json_lines};
use crate::stored::{RELEASES, WRITER_OF_ERASURES, WRITER_OF_FOLLOWERS, WRITER_OF_ROSTERS};

fn events(place: &Place, directory: &str) -> Vec<Value> {
    json_lines(&place.run(&format!("strandline export {directory} --journal event-journal")))
}

fn erase_command(directory: &str, event: &Value) -> String {
    format!("strandline erase {directory} --journal event-journal --event {event} --yes")
}

/// Erases the oldest event, and checks that nothing else changes.
fn assert_erasable(place: &Place, directory: &str) {
    let mut expected = events(place, directory);
    place.run(&erase_command(directory, &expected[0]["sequence"]));
    place.run(&format!("strandline verify {directory}"));

    let mut found = events(place, directory);
    assert_eq!(found.pop().unwrap()["data"], json!({"events": [expected[0]["sequence"]]}));
    found[0].as_object_mut().unwrap().remove("identity");
    expected[0]
        .as_object_mut()
        .unwrap()
        .retain(|name, _| !["data", "text", "data_base64"].contains(&&**name));
    expected[0]["erased"] = true.into();
    assert_eq!(found, expected, "{directory}");
}

#[test]
fn the_events_and_the_backups_of_every_release_can_be_erased() {
    for release in RELEASES {
        let place = Place::with_data(release);
        let others = ["version-2", "version-2-to-3", "version-4", "indexed-bus", "restored-bus", "store"];
        let existing = others.into_iter().filter(|directory| place.path(directory).exists());
        for directory in ["recorded", "bus"].into_iter().chain(existing) {
            assert_erasable(&place, directory);
            let backup = format!("{directory}-backup");
            if place.path(&backup).exists() {
                place.run(&format!("strandline backup {directory} --to {backup} --verify quick"));
                assert_eq!(events(&place, &backup), events(&place, directory), "{release} {backup}");
            }
        }
        let refused = place.output("strandline erase session --journal events --event 1 --yes", "");
        assert_eq!(refused.status.code(), Some(2), "{refused:?}");
    }
}

#[test]
fn format_version_1_can_be_erased_after_the_salvage_that_the_refusal_names() {
    let place = Place::with_data("249e39d");
    let oldest = &events(&place, "version-1")[0]["sequence"];
    let refused = place.output(&erase_command("version-1", oldest), "");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("strandline salvage"), "{refused:?}");
    place.run("strandline salvage version-1 --to converted");
    assert_erasable(&place, "converted");
}

#[test]
fn stored_erasures_keep_their_identities_and_their_unreached_files() {
    for writer in [WRITER_OF_ERASURES, WRITER_OF_FOLLOWERS, WRITER_OF_ROSTERS] {
        assert_erasures_stay(&Place::with_data(writer));
    }
}

fn assert_erasures_stay(place: &Place) {
    for (directory, tags) in [("version-5", None), ("version-6-bus", Some("odd room:Main~20Hall"))] {
        let (server, address) = place.serve(&format!("{directory} --max-size none"));
        let before = events(place, directory);
        let mut repeated =
            json!({"specversion": "1.0", "id": "3", "source": "/shop", "type": "t1", "data": {"n": 3}});
        if let Some(tags) = tags {
            repeated["strandlinetags"] = tags.into();
        }
        place.feed(&format!("strandline pub {address}"), &repeated.to_string());
        server.terminate();
        assert_eq!(before[2]["erased"], true);
        assert_eq!(events(place, directory), before);
    }
    let restored = place.output("strandline restore version-6-bus-backup --to restored", "");
    assert!(String::from_utf8_lossy(&restored.stderr).contains("has not reached all files"), "{restored:?}");
}
