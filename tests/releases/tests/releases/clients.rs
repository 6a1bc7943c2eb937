//! The released `pub` and `sub` work with this server. `.ci/release` builds them and runs these tests.

use crate::place::{Place, json_lines};

#[test]
#[ignore = "needs the programs of the release: .ci/release"]
fn released_clients_publish_acknowledge_and_continue() {
    let place = Place::with_released_programs();
    let (_server, address) = place.serve("bus");
    let publish = || json_lines(&place.feed(&format!("old pub {address}"), "1\n2\n3\n")).remove(0);
    let sub = |flags: &str| place.start(&format!("old sub {address} {flags}"));
    assert_eq!(publish()["last"], 3);
    assert_eq!(sub("--after 1 --limit 2").sequences(), [2, 3]);
    assert_eq!(sub("--durable a --after 0 --limit 2").sequences(), [1, 2]);
    let resumed = sub("--durable a --limit 4");
    assert_eq!(resumed.json()["sequence"], 3);
    assert_eq!(publish()["last"], 6);
    assert_eq!(resumed.sequences(), [4, 5, 6]);
    let listed = json_lines(&place.run("strandline subscriptions bus --json"));
    assert_eq!(listed[0]["subscriptions"][0]["acknowledged"], 6);
}

#[test]
#[ignore = "needs the programs of the release: .ci/release"]
fn a_released_subscriber_survives_a_kill_and_notices_another_journal() {
    let place = Place::with_released_programs();
    let (server, address) = (place.serve("bus --unix socket"), "unix:socket");
    let publish = |lines: &str| place.feed(&format!("old pub {address}"), lines);
    publish("1\n");
    let sub = place.start(&format!("old sub {address} --durable a --after 0 --limit 4"));
    assert_eq!(sub.json()["sequence"], 1);
    drop(server);
    let server = place.serve("bus --unix socket");
    publish("2\n3\n");
    assert_eq!([&sub.json()["sequence"], &sub.json()["sequence"]], [2, 3]);
    drop(server);
    let _server = place.serve("other --unix socket");
    assert_eq!(sub.json()["gap"]["reason"], "past_end");
    publish("1\n");
    assert_eq!(sub.sequences(), [1]);
}
