//! A directory that has left its cluster under a release stays writable. All others need a takeover.

use std::fs;

use strandline::{EventStore, OwnedDraft, Seq, StoreError};
use strandline_cluster::core::Membership;

use crate::membership::{membership, store_id};
use crate::nodes::Nodes;
use crate::place::{Place, json_lines};
use crate::stored::{FOLLOWER_RELEASES, WRITER_OF_ROSTERS};

/// Appends an event as a program, and returns its number.
fn append(place: &Place, directory: &str) -> Result<u64, StoreError> {
    let store = EventStore::open(place.path(directory))?;
    let appended = store.append(&[OwnedDraft::new("t", "/s", "")]);
    store.close().unwrap();
    Ok(appended?.start.get())
}

/// Appends an event with the command, and returns its number.
fn record(place: &Place, directory: &str) -> u64 {
    let printed = place.feed(&format!("strandline record {directory}"), "\"new\"\n");
    json_lines(&printed)[0]["first"].as_u64().unwrap()
}

/// Changes a directory as its release did, which left the membership as it was.
fn change_as_released<T>(place: &Place, directory: &str, change: impl FnOnce() -> T) -> T {
    let file = place.path(directory).join(Membership::FILE);
    let stored = fs::read(&file).unwrap();
    fs::remove_file(&file).unwrap();
    let result = change();
    fs::write(file, stored).unwrap();
    result
}

/// Asserts that a program and the commands are refused, and that they name the takeover. Returns the program's refusal.
fn assert_refused(place: &Place, directory: &str) -> String {
    let cat = format!("strandline cat {directory} --journal event-journal");
    let before = place.run(&cat);
    let refusal = append(place, directory).unwrap_err().to_string();
    assert!(refusal.contains("run `strandline cluster takeover "), "{refusal}");

    for command in ["record", "cluster leave"] {
        let output = place.output(&format!("strandline {command} {directory}"), "1\n");
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(printed.contains("run `strandline cluster takeover "), "{printed}");
    }
    assert_eq!(place.run(&cat), before);
    refusal
}

/// Asserts that a directory continues with the number `next`, and that its copy does not.
fn assert_only_original_is_writable(place: &Place, directory: &str, next: u64) {
    assert_eq!(record(place, directory), next);
    let (server, _) = place.serve(directory);
    server.terminate();
    assert_eq!(record(place, directory), next + 1);

    place.run(&format!("strandline backup {directory} --to later-backup"));
    place.run("strandline restore later-backup --to later-copy");
    assert_refused(place, "later-copy");
}

#[test]
fn a_node_that_was_served_alone_stays_writable_even_without_own_events() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    // `serve` of that release changed only this field.
    let mut served = membership(&place, "closing-node");
    served.left_at = Some(Seq::new(6));
    fs::write(place.path("closing-node").join(Membership::FILE), served.encode()).unwrap();

    assert_eq!(append(&place, "closing-node").unwrap(), 6);
    assert_only_original_is_writable(&place, "closing-node", 7);
}

#[test]
fn a_node_without_a_seat_stays_writable_if_it_has_stored_events_alone() {
    for place in ["6e8fa46", "648618e7", "fcdb7779"].map(Place::with_data) {
        assert_eq!(change_as_released(&place, "alone-bus", || record(&place, "alone-bus")), 7);
        assert_only_original_is_writable(&place, "alone-bus", 8);
    }
}

#[test]
fn an_erased_node_stays_writable() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    change_as_released(&place, "closing-node", || place.run("strandline erase closing-node --event 1 --yes"));

    // The notice has the number 6.
    assert_eq!(append(&place, "closing-node").unwrap(), 7);
    assert_only_original_is_writable(&place, "closing-node", 8);
}

#[test]
fn a_copy_in_which_a_program_has_stored_events_stays_writable() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        assert_eq!(change_as_released(&place, "rewound-node", || append(&place, "rewound-node").unwrap()), 2);

        assert_eq!(append(&place, "rewound-node").unwrap(), 3);
        assert_only_original_is_writable(&place, "rewound-node", 4);
    }
}

#[test]
fn a_node_that_has_only_taken_over_must_repeat_that() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    let refusal = assert_refused(&place, "closing-node");
    assert!(!refusal.contains("--force"), "{refusal}");

    let nodes = Nodes::with_log(&place, "closed.log");
    let force = false;
    let other = nodes.take_over("closed-out-node", force).unwrap_err();
    assert!(other.to_string().contains("has taken over"), "{other}");
    assert_refused(&place, "closed-out-node");

    let taken = nodes.take_over("closing-node", force).unwrap();
    assert_eq!((taken.end.get(), taken.has_closed_log, taken.given_up), (6, true, None));
    assert_eq!(append(&place, "closing-node").unwrap(), 6);
    assert_only_original_is_writable(&place, "closing-node", 7);
}

#[test]
fn an_untouched_copy_needs_a_forced_takeover() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        place.run("strandline restore cluster-copy --to restored");
        for (copy, next) in [("restored", 5), ("rewound-node", 2)] {
            let refusal = assert_refused(&place, copy);
            assert!(refusal.contains(" --force`"), "{refusal}");

            let force = true;
            Nodes::with_empty_log(&place).take_over(copy, force).unwrap();
            assert_eq!(append(&place, copy).unwrap(), next);
        }
    }
}

#[test]
fn a_backup_can_neither_be_written_nor_take_over() {
    for place in FOLLOWER_RELEASES.map(Place::with_data) {
        let refused = place.output("strandline record cluster-copy", "1\n");
        assert!(String::from_utf8_lossy(&refused.stderr).contains("is a backup"), "{refused:?}");

        let force = true;
        let refusal = Nodes::with_empty_log(&place).take_over("cluster-copy", force).unwrap_err();
        assert!(refusal.to_string().contains("is a backup"), "{refusal}");
    }
}

#[test]
fn a_node_that_leaves_for_good_keeps_its_id_and_its_copies_are_plain_stores() {
    let place = Place::with_data(WRITER_OF_ROSTERS);
    let id = store_id(&place, "closing-node");
    let force = false;
    Nodes::with_log(&place, "closed.log").take_over("closing-node", force).unwrap();
    place.run("strandline cluster leave closing-node");

    place.run("strandline backup closing-node --to later-backup");
    place.run("strandline restore later-backup --to later-copy");
    for directory in ["closing-node", "later-copy"] {
        assert_eq!(append(&place, directory).unwrap(), 6);
        assert_eq!(store_id(&place, directory), id, "{directory}");
    }
}
