//! Servers and nodes answer `POST /v1/store` as the release did, on the directories and the log that it wrote.
//!
//! The calls continue after the release's positions and digests, and repeat the appends that it has stored.

use std::fs;

use serde_json::Value;
use strandline::{Filter, OwnedDraft, Position, Query, Seq, States, StoreError};
use strandline_http::{Backend as _, ConnectionLimits, Server, ServerSettings};
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

use crate::nodes::Nodes;
use crate::place::{PATIENCE, Place, json_lines};
use crate::probe::Answer;
use crate::stored::{STORE_RELEASES, WRITER_OF_CALLS, extends};

/// The members whose absence has a meaning, so an answer must not gain them.
const OUTCOMES: [&str; 4] = ["stored", "conflict", "turn", "kind"];

fn assert_answers(place: &Place, address: &str, file: &str) {
    let calls = json_lines(&fs::read_to_string(place.path(file)).unwrap());
    assert_eq!(calls.len(), 31);
    for mut call in calls {
        let sent = call["request"].to_string();
        let request = ("POST /v1/store", "Content-Type: application/json", &*sent);
        let (head, body) = Answer::request(address, request).finish();
        let status = head.split(' ').nth(1).unwrap();
        assert_eq!(status, call["status"].to_string(), "{sent}\n{body}");

        let found: Value = serde_json::from_str(&body).unwrap();
        let expected = &mut call["answer"];
        // These texts are for people.
        expected.as_object_mut().unwrap().retain(|name, _| name != "title" && name != "detail");
        assert!(extends(&found, expected), "{sent}\n   found {found}\nexpected {expected}");
        for name in OUTCOMES {
            assert_eq!(found.get(name), expected.get(name), "{sent}");
        }
    }
}

/// Serves a directory as a node on the stored log, and repeats the calls of the cluster.
fn assert_node_answers(place: &Place, node: &str) {
    let nodes = Nodes::with_log(place, "cluster.log");
    // A new directory and a copy need a running node that admits them.
    let _member = (!node.starts_with("node-")).then(|| nodes.start("node-0").unwrap());
    let bus = nodes.start(node).unwrap();
    let runtime = Runtime::new().unwrap();
    runtime.block_on(bus.confirm(Seq::LAST)).unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    runtime.spawn(async {
        let server = Server::on(bus, ServerSettings::default()).await.unwrap();
        server.serve(listener, ConnectionLimits::default(), std::future::pending()).await.unwrap();
    });
    assert_answers(place, &address, "cluster.calls");
}

#[test]
fn a_server_gives_the_answers_of_the_release() {
    for place in STORE_RELEASES.map(Place::with_data) {
        let (_server, address) = place.serve("store");
        assert_answers(&place, &address, "store.calls");
    }
}

#[test]
fn each_old_node_and_a_new_one_give_the_answers_of_the_release() {
    for node in ["node-0", "node-1", "node-2", "new"] {
        for place in STORE_RELEASES.map(Place::with_data) {
            assert_node_answers(&place, node);
        }
    }
}

#[test]
fn a_node_from_a_released_backup_catches_up_and_gives_the_same_answers() {
    for place in STORE_RELEASES.map(Place::with_data) {
        place.run("strandline restore cluster-copy --to restored");
        assert_node_answers(&place, "restored");
    }
}

#[test]
fn a_restored_store_accepts_only_the_released_positions_that_its_backup_has() {
    for (release, name) in STORE_RELEASES.into_iter().flat_map(|it| [(it, "store"), (it, "cluster")]) {
        let place = Place::with_data(release);
        place.run(&format!("strandline restore {name}-copy --to restored"));
        // The backups of that release have no membership.
        if name == "cluster" && release != WRITER_OF_CALLS {
            let force = true;
            Nodes::with_empty_log(&place).take_over("restored", force).unwrap();
        }
        let (_server, address) = place.serve("restored --max-size none");
        let store = strandline_http::connect(&address).unwrap();
        store.append(&[OwnedDraft::new("other", "/hotel", "")]).unwrap();

        let calls = json_lines(&fs::read_to_string(place.path(&format!("{name}.calls"))).unwrap());
        let whole = calls.iter().find(|call| call["request"]["reads"][0]["positions"] == true).unwrap();
        let select_after = |seq: usize| {
            let event = &whole["answer"]["reads"][0]["events"][seq - 1];
            let position: Position = event["position"].as_str().unwrap().parse().unwrap();
            store.select(Query::of(Filter::all()).after(position)).load()
        };
        assert_eq!(select_after(4).unwrap()[0].event_type(), "other");
        assert!(matches!(select_after(5), Err(StoreError::StalePosition { .. })), "{name}");
    }
}

/// The example `accounts` decides, follows and retries with the Rust client of its release.
#[test]
#[ignore = "needs the programs of the release: .ci/release"]
fn the_released_client_decides_and_follows_on_this_server() {
    let place = Place::with_released_programs();
    let (_server, address) = place.serve("bank --max-size none");
    let mut printed = json_lines(&place.run(&format!("accounts {address} --transfers 50")));
    assert_eq!(printed.pop().unwrap()["sum"], 8_000);
    assert!(!printed.is_empty());
    let store = strandline_http::connect(&address).unwrap();
    let events = store.select(Filter::all()).load().unwrap();
    assert_eq!(events.len(), 8 + 2 * printed.len());
}

#[test]
#[ignore = "needs the programs of the release: .ci/release"]
fn this_client_continues_while_its_server_is_upgraded_and_downgraded() {
    let place = Place::with_released_programs();
    let socket = place.path("socket");
    let store = strandline_http::connect(&format!("unix:{}", socket.display())).unwrap();
    let concert = Query::tagged("concert:9");
    let sales = States::new(1, 0_u64, |sold, _| {
        *sold += 1;
        Ok(())
    });
    let ticket = |seat: u64| vec![OwnedDraft::new("sold", "/shop", seat.to_string()).tag("concert:9")];
    let mut feed = store.follow(concert.clone());
    for (seat, program) in (0..).zip(["old", "strandline", "old"]) {
        let server = place.start(&format!("{program} serve shop --max-size none --unix socket"));
        server.line().unwrap();
        store.decide_on(sales.of(concert.clone()), |sold| Ok::<_, StoreError>(ticket(*sold))).unwrap();
        let refused = store.append_if(concert.clone().after(Position::START), &ticket(seat));
        assert!(matches!(refused, Err(StoreError::Conflict { .. })), "{refused:?}");
        let batch = feed.next_batch(Some(PATIENCE)).unwrap().unwrap();
        assert_eq!(batch.len(), 1);
        assert_eq!(batch[0].payload(), seat.to_string().as_bytes());
        server.terminate();
    }
}
