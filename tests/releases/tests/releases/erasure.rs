//! The data of each release can be erased, and the releases before 0.6.0 refuse erased data.

use serde_json::{Value, json};

use crate::clients::with_clients;
use crate::place::{Place, RELEASES, json_lines};
use crate::stored::{WRITER_OF_ERASURES, WRITER_OF_FOLLOWERS};
use crate::tags::contents;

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
    for writer in [WRITER_OF_ERASURES, WRITER_OF_FOLLOWERS] {
        assert_erasures_stay(&Place::with_data(writer));
    }
}

fn assert_erasures_stay(place: &Place) {
    for directory in ["version-5", "version-6-bus"] {
        let (server, address) = place.serve(&format!("{directory} --max-size none"));
        let before = events(place, directory);
        let repeated = r#"{"specversion":"1.0","id":"3","source":"/shop","type":"t1","data":{"n":3}}"#;
        place.feed(&format!("strandline pub {address}"), repeated);
        server.terminate();
        assert_eq!(before[2]["erased"], true);
        assert_eq!(events(place, directory), before);
    }
    let restored = place.output("strandline restore version-6-bus-backup --to restored", "");
    assert!(String::from_utf8_lossy(&restored.stderr).contains("has not reached all files"), "{restored:?}");
}

#[test]
#[ignore = "needs the programs of the releases: .ci/release"]
fn older_releases_refuse_an_erased_directory_and_change_no_file() {
    for release in RELEASES.into_iter().take_while(|release| *release != WRITER_OF_FOLLOWERS) {
        let place = with_clients(release);
        place.feed("old record bus", "1\n");
        place.run("strandline erase bus --event 1 --yes");

        let before = contents(&place);
        for command in ["cat", "verify", "record", "compact --max-size 1MiB", "serve --listen 127.0.0.1:0"] {
            let output = place.output(&format!("old {command} bus"), "1\n");
            let text = String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
            assert!(
                !output.status.success() && text.contains("version 5"),
                "{release} {command}: {output:?}"
            );
            let mut after = contents(&place);
            // The servers of the first two releases create their subscriptions before they read the events.
            if command.starts_with("serve") && RELEASES[..2].contains(&release) {
                after.retain(|(_, file)| !file.starts_with("subscriptions-"));
            }
            assert!(after == before, "{release} {command} changed a file");
        }
    }
}

#[test]
#[ignore = "needs the programs of the releases: .ci/release"]
fn no_payload_of_an_older_release_counts_as_erased() {
    let place = with_clients("504553d9");
    let line = |sequence, text| json!({"sequence": sequence, "time": "2026-01-01T00:00:00.000Z", "domain": 1, "type": "t", "source": "/s", "text": text});
    let lines = [line(1, "secret"), line(2, "strandline:erased"), line(3, "")];
    place.feed("old import bus", &lines.each_ref().map(|line| format!("{line}\n")).concat());
    assert_eq!(events(&place, "bus"), lines);
    assert_erasable(&place, "bus");
    assert!(!place.output("old import copy", &place.run("strandline export bus")).status.success());
}
