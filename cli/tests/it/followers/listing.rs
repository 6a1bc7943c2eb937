//! The list of a directory and of a server.

use std::fs;
use std::io::{self, Write as _};
use std::net::TcpStream;

use serde_json::json;
use strandline::Timestamp;
use strandline_testkit::wait_until;

use super::*;
use crate::program::write_private;

#[test]
fn the_list_of_an_open_directory_shows_the_newest_events_and_writes_nothing() {
    let (place, pending) = idle_and_late();
    let files = place.files();
    let late = listed(&place)[1].take();
    assert_eq!(place.files(), files);
    assert_eq!((&late["state"], &late["oldest_pending"]), (&json!("released"), &json!(pending)));
    assert_eq!(late["query"], json!([{"types": ["late"]}]));

    with_store(&place, |store| {
        let three_days_ago = Timestamp::from_millis(strandline::timestamp().as_millis() - 3 * 86_400_000);
        store.append(&vec![OwnedDraft::new("idle", "/s", "1").at(three_days_ago); 1001]).unwrap();
        let ran = place.run("followers", &[]);
        let cells = |line: usize| ran.succeeds().lines()[line].split_whitespace().collect::<Vec<_>>();
        assert_eq!(cells(0), ["name", "state", "holder", "through", "pending", "lag", "failing", "query"]);
        assert_eq!(cells(1)[4..6], ["1000+", "3d0h"]);
        assert_eq!(cells(2)[4], "1");
    });
}

#[test]
fn the_list_names_the_event_on_which_a_handler_fails() {
    let (place, pending) = idle_and_late();
    with_store(&place, |store| {
        let late = follower(store, "late");
        let instance = late.clone();
        let instance = thread::spawn(move || instance.run(|_| Err("no mail server".into())));
        wait_until("the failure is listed", || listed(&place)[1]["failing"] == pending);
        assert!(listed(&place)[1]["holder"].is_string());
        late.close();
        instance.join().unwrap().unwrap();
    });
}

#[test]
fn a_checkpoint_cannot_control_the_terminal() {
    let (place, _) = idle_and_late();
    let payload = r#"{"version":1,"state":"held","through":1,"holder":"\u001b[2J\n","patience_ms":1,"landmarks":[],"query":[{"types":["\u009b2J"]}]}"#;
    with_store(&place, |store| forge(store, "idle", payload));
    let ran = place.run("followers", &[]);
    assert_eq!(ran.succeeds().lines().len(), 3);
    assert!(!ran.text().contains(['\u{1b}', '\u{9b}']), "{ran:?}");
}

#[test]
fn a_read_token_lists_and_a_write_token_moves() {
    let (place, _) = idle_and_late();
    let file = |name: &str, text: &str| {
        write_private(&place.sibling(name), text);
        place.sibling(name).to_str().unwrap().to_string()
    };
    let access = file("access", "ann read read-0123456789abcdef\nbob write write-0123456789abcdef\n");
    let read = file("read", "read-0123456789abcdef");
    let write = file("write", "write-0123456789abcdef");
    let (_server, address) = serve(&place, &["--max-size", "none", "--access-file", &access]);

    followers_at(&address, &[]).fails(2, &["token"]);
    let list = followers_at(&address, &["--token-file", &read, "--json"]);
    assert_eq!(names(&list.succeeds().json()[0]["followers"]), ["idle", "late"]);
    followers_at(&address, &["--token-file", &read, "--retire", "late"]).fails(2, &["write"]);
    followers_at(&address, &["--token-file", &write, "--retire", "late"]).succeeds();
    assert_eq!(names(&listed(&place)), ["idle"]);
    place.run("followers", &["--token-file", &read]).fails(2, &["is not an address"]);
}

#[test]
fn a_scrape_does_not_take_a_plain_bus_for_a_store() {
    let place = Place::new();
    let (server, address) = serve(&place, &[]);
    feed(program("pub").arg(&address).args(["--type", "t", "--source", "s"]), b"1\n").succeeds();
    let mut connection = TcpStream::connect(address.trim_start_matches("http://")).unwrap();
    connection.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
    let metrics = io::read_to_string(connection).unwrap();
    assert!(
        metrics.contains("strandline_journal_bytes") && !metrics.contains("strandline_follower"),
        "{metrics}"
    );
    server.stop();
    assert!(!fs::read_to_string(place.sibling("log")).unwrap().contains("calls of a store"));
}

#[test]
fn a_store_without_followers_has_an_empty_list() {
    let place = Place::new();
    place.record("1\n");
    place.run("followers", &[]).fails(0, &["there is no named follower"]);
    assert_eq!(listed(&place), json!([]));
}
