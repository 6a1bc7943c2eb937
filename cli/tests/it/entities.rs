//! Clients that follow or fold one entity on a server: `sub --tag`, and a connected store.

use std::fs;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use serde_json::{Value, json};
use strandline::bus::EventBus;
use strandline::core::cluster::{ClusterAddress, Membership};
use strandline::tools::write_membership;
use strandline::{Config, Directory, EventJournal, EventStore, OwnedDraft, Query, States, StoreError};
use strandline_testkit::ReservedPort;

use crate::forced_takeover::force_takeover;
use crate::http::serve;
use crate::program::{Place, Ran, Running, feed, program};

const ANY_PORT: &str = "127.0.0.1:0";

/// Stores these events. Those with an odd number have the tag `odd`.
fn store(place: &Place, numbers: RangeInclusive<u64>, event_type: &str) {
    let store = EventStore::open(&place.journal).unwrap();
    for number in numbers {
        let tag = if number % 2 == 1 { "odd" } else { "even" };
        let stored = store.append(&[OwnedDraft::new(event_type, "/s", "1").tag(tag).tag("all")]).unwrap();
        assert_eq!(stored.start.get(), number);
    }
    store.close().unwrap();
}

fn sub(address: &str, flags: &str) -> Ran {
    feed(program("sub").arg(address).args(flags.split(' ')), b"")
}

fn start_sub(address: &str, flags: &str) -> Running {
    Running::start(program("sub").arg(address).args(flags.split(' ')))
}

fn numbers(ran: &Ran) -> Vec<u64> {
    ran.json().iter().filter_map(|line| line["sequence"].as_u64()).collect()
}

fn next_line(running: &Running) -> Value {
    serde_json::from_str(&running.line()).unwrap()
}

fn publish(address: &str, id: u64, tag: &str) {
    let event = json!({"specversion": "1.0", "id": id.to_string(), "source": "/s", "type": "t", "strandlinetags": tag});
    feed(program("pub").arg(address), event.to_string().as_bytes()).succeeds();
}

fn gap(from: u64, to: u64, reason: &str) -> Value {
    json!({"gap": {"from": from, "to": to, "count": null, "reason": reason, "resume_after": to}})
}

#[test]
#[cfg(unix)]
fn a_served_directory_names_the_address_to_connect_to() {
    let place = Place::new();
    let (_server, address) = serve(&place, ANY_PORT, &["--max-size", "none"]);
    let Err(StoreError::Locked { message, .. }) = EventStore::open(&place.journal) else {
        panic!("the directory is not locked");
    };
    assert!(message.contains(&format!("`strandline_http::connect({address:?})`")), "{message}");
}

#[test]
fn the_directory_of_a_node_opens_as_a_store_only_after_a_takeover() {
    let place = Place::new();
    let directory = Directory::open(&place.journal).unwrap();
    write_membership(&**directory.disk(), &Membership::new(ClusterAddress::default())).unwrap();
    assert!(matches!(EventStore::open_with(&directory, Config::default()), Err(StoreError::Locked { .. })));
    drop(directory);
    let refused = EventStore::open(&place.journal).unwrap_err();
    assert!(refused.to_string().contains("belongs to a node"), "{refused}");
    place.run("record", &[]).fails(2, &["belongs to a node"]);
    let bus = EventBus::open(&place.journal).unwrap();
    let refused = bus.publish(strandline::EventDraft::new("t", "/s", b"")).unwrap_err();
    assert!(refused.to_string().contains("belongs to a node"), "{refused}");
    drop(bus);
    place.run("serve", &["--listen", ANY_PORT]).fails(2, &["belongs to a node"]);

    force_takeover(place.journal.as_ref(), Membership::new(ClusterAddress::default()), 1.into());
    store(&place, 1..=1, "t");
}

#[test]
fn a_store_from_the_journal_or_the_bus_of_a_node_refuses_calls() {
    let place = Place::new();
    let directory = Directory::open(&place.journal).unwrap();
    write_membership(&**directory.disk(), &Membership::new(ClusterAddress::default())).unwrap();
    drop(directory);
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let states = States::new(1, (), |(), _| Ok(()));
    let state = || states.of(Query::tagged("a"));
    let assert_refuses = |store: EventStore| {
        for error in [
            store.append(&[OwnedDraft::new("t", "/s", "")]).err(),
            store.decide_on(state(), |()| Ok(vec![])).err(),
            runtime.block_on(store.decide_on_async(state(), |()| Ok(vec![]))).err(),
            store.read_state(state()).err(),
            store.select(Query::tagged("a")).load().err(),
        ] {
            assert!(matches!(error, Some(StoreError::Locked { .. })), "{error:?}");
        }
        store.close().unwrap();
    };
    assert_refuses(EventJournal::open(&place.journal).unwrap().into());
    assert_refuses(EventBus::open(&place.journal).unwrap().store());
}

#[test]
fn the_lines_are_those_of_a_subscription() {
    let place = Place::new();
    let (_server, address) = serve(&place, ANY_PORT, &["--max-size", "none"]);
    let payloads: [&[u8]; 5] = [
        b"{\"n\":\r\n1.50}",
        b"\xff\x00",
        b"plain text",
        b"",
        br#"{"specversion":"1.0","id":"a","source":"/s","type":"t","strandlinetags":"other"}"#,
    ];
    let events = payloads.map(|payload| OwnedDraft::new("t", "/s", payload).tag("a").tag("b c%"));
    strandline_http::connect(&address).unwrap().append(&events).unwrap();
    publish(&address, 6, "a");
    let tagged = sub(&address, "--tag a --after 0 --limit 6");
    assert_eq!(tagged.succeeds().text(), sub(&address, "--after 0 --limit 6").succeeds().text());
    assert_eq!(numbers(&tagged), [1, 2, 3, 4, 5, 6]);
    assert_eq!(tagged.err, "");
}

#[test]
fn an_event_needs_all_tags_and_must_match_the_other_flags() {
    let place = Place::new();
    store(&place, 1..=4, "early");
    store(&place, 5..=9, "late");
    let (_server, address) = serve(&place, ANY_PORT, &[]);
    for (flags, expected) in [
        ("--tag even --after 0 --limit 3", &[2, 4, 6][..]),
        ("--tag all --tag odd --after 3 --limit 2 --fetch-missed", &[5, 7]),
        ("--tag odd --type late --source /s --domain 1 --after 0 --limit 3", &[5, 7, 9]),
        ("--tag odd --limit 0", &[]),
    ] {
        assert_eq!(numbers(sub(&address, flags).succeeds()), expected, "{flags}");
    }
    assert_eq!(place.run("subscriptions", &["--json"]).json(), [json!({"subscriptions": []})]);
}

#[test]
fn without_after_only_new_events_are_printed() {
    let place = Place::new();
    store(&place, 1..=4, "t");
    let bus = EventBus::open(&place.journal).unwrap();
    bus.trim_to(3.into()).unwrap();
    bus.close().unwrap();
    let (_server, address) = serve(&place, ANY_PORT, &[]);
    let has_ended = AtomicBool::new(false);
    let ran = thread::scope(|scope| {
        // Nothing shows when `sub` has connected.
        let ids = (0..).take_while(|_| !has_ended.load(Ordering::SeqCst));
        scope.spawn(|| ids.for_each(|id| publish(&address, id, "odd")));
        let ran = sub(&address, "--tag odd --limit 1");
        has_ended.store(true, Ordering::SeqCst);
        ran
    });
    assert_eq!(ran.succeeds().lines().len(), 1);
    assert!(numbers(&ran)[0] > 4, "{ran:?}");
}

#[test]
fn a_restart_of_the_server_neither_skips_nor_repeats_an_event() {
    let place = Place::new();
    let port = ReservedPort::take();
    store(&place, 1..=2, "t");
    let (server, address) = serve(&place, &port.to_string(), &[]);
    let follower = start_sub(&address, "--tag odd --after 0 --limit 3");
    assert_eq!(next_line(&follower)["sequence"], 1);
    server.kill();
    store(&place, 3..=4, "t");
    let _server = serve(&place, &port.to_string(), &[]);
    assert_eq!(next_line(&follower)["sequence"], 3);
    publish(&address, 5, "odd");
    assert_eq!(next_line(&follower)["sequence"], 5);
    assert_eq!(follower.finish().0, 0);
}

#[test]
fn dropped_events_are_a_gap_before_the_retained_ones() {
    let place = Place::new();
    store(&place, 1..=8, "t");
    let bus = EventBus::open(&place.journal).unwrap();
    bus.trim_to(5.into()).unwrap();
    bus.close().unwrap();
    let (_server, address) = serve(&place, ANY_PORT, &[]);
    for after in [0, 3] {
        let ran = sub(&address, &format!("--tag odd --after {after} --limit 2"));
        assert_eq!(ran.code, 1, "{ran:?}");
        assert_eq!(ran.json()[0], gap(after + 1, 4, "expired"));
        assert_eq!(numbers(&ran), [5, 7]);
        assert!(ran.err.contains("were dropped") && ran.err.contains("`--after 4`"), "{ran:?}");
    }
    assert_eq!(numbers(sub(&address, "--tag odd --after 4 --limit 2").succeeds()), [5, 7]);
    if cfg!(unix) {
        let follower = start_sub(&address, "--tag odd --after 0");
        assert_eq!(next_line(&follower), gap(1, 4, "expired"));
        assert_eq!(follower.terminate().0, 1);
    }
}

#[test]
fn a_restore_is_a_gap_even_if_new_events_have_reused_the_numbers() {
    let place = Place::new();
    let restored = Place::new();
    let port = ReservedPort::take();
    store(&place, 1..=2, "t");
    place.run("backup", &["--to", place.sibling("backup").to_str().unwrap()]).succeeds();
    feed(program("restore").arg(place.sibling("backup")).arg("--to").arg(&restored.journal), b"").succeeds();
    store(&place, 3..=3, "lost");
    store(&restored, 3..=6, "new");
    let (server, address) = serve(&place, &port.to_string(), &[]);
    let follower = start_sub(&address, "--tag odd --after 2 --limit 2");
    assert_eq!(next_line(&follower)["event"]["type"], "lost");
    server.kill();
    let _server = serve(&restored, &port.to_string(), &[]);
    assert_eq!(next_line(&follower), gap(1, 6, "past_end"));
    publish(&address, 7, "odd");
    assert_eq!(next_line(&follower)["sequence"], 7);
    let (code, _, err) = follower.finish();
    assert_eq!(code, 1);
    assert!(err.contains("before a restore") && err.contains("`--after 0`"), "{err}");
}

#[test]
fn a_number_after_the_end_gives_the_gap_of_a_subscription() {
    let place = Place::new();
    store(&place, 1..=2, "t");
    let (_server, address) = serve(&place, ANY_PORT, &[]);
    let tagged = start_sub(&address, "--tag odd --after 9");
    assert_eq!(tagged.line(), start_sub(&address, "--after 9").line());
}

#[test]
fn lost_events_end_the_command_instead_of_being_skipped() {
    let place = Place::new();
    store(&place, 1..=2, "t");
    store(&place, 3..=3, "changed");
    store(&place, 4..=5, "t");
    let mut bytes = fs::read(place.segment()).unwrap();
    let at = bytes.windows(7).position(|window| window == b"changed").unwrap();
    bytes[at..at + 7].fill(0);
    fs::write(place.segment(), bytes).unwrap();
    let salvaged = Place::new();
    place.run("salvage", &["--to", salvaged.journal.to_str().unwrap()]);
    let (_server, address) = serve(&salvaged, ANY_PORT, &[]);
    let ran = sub(&address, "--tag odd --after 2 --limit 1");
    ran.fails(1, &["events 3 to 3 are lost", "`--after 2`"]);
    assert_eq!(ran.text(), "");
}

#[test]
fn an_unreachable_node_is_passed_over() {
    let place = Place::new();
    let unused = ReservedPort::take();
    store(&place, 1..=1, "t");
    let (_server, address) = serve(&place, ANY_PORT, &[]);
    let ran = sub(&format!("http://{unused},{address}"), "--tag odd --after 0 --limit 1");
    assert_eq!((ran.code, numbers(&ran)), (0, vec![1]), "{ran:?}");
}

#[test]
#[cfg_attr(windows, ignore = "needs a Unix socket")]
fn a_unix_socket_and_a_token_are_used() {
    let place = Place::new();
    store(&place, 1..=1, "t");
    let socket = place.sibling("socket");
    let token = place.sibling("token");
    fs::write(&token, "0123456789abcdef\n").unwrap();
    let mut server = program("serve");
    server.arg(&place.journal).arg("--unix").arg(&socket).arg("--token-file").arg(&token);
    let server = Running::start(&mut server);
    server.line();
    let address = format!("unix:{}", socket.display());
    sub(&address, "--tag odd --after 0").fails(2, &["401", "token"]);
    let mut follower = program("sub");
    follower.arg(&address).args(["--tag", "odd", "--after", "0", "--limit", "1", "--token-file"]).arg(&token);
    let ran = feed(&mut follower, b"");
    assert_eq!((ran.code, numbers(&ran)), (0, vec![1]), "{ran:?}");
}

#[test]
fn a_durable_name_and_an_empty_tag_are_refused() {
    let address = format!("http://{}", ReservedPort::take());
    sub(&address, "--tag a --durable name").fails(2, &["--durable", "--after"]);
    let empty = sub(&address, "--tag=");
    assert!(empty.code == 2 && empty.err.contains("--tag"), "{empty:?}");
}

#[test]
fn the_cache_of_a_client_does_not_outlive_a_salvage() {
    let place = Place::new();
    let salvaged = Place::new();
    let port = ReservedPort::take();
    store(&place, 1..=1, "t");
    store(&place, 2..=2, "to be lost");
    store(&place, 3..=3, "t");
    let (server, address) = serve(&place, &port.to_string(), &[]);
    let client = strandline_http::connect(&address).unwrap();
    let counts = States::new(10, 0, |count, _| {
        *count += 1;
        Ok(())
    });
    let all = counts.of(Query::tagged("all"));
    let (count, position) = client.read_state(all.clone()).unwrap();
    assert_eq!(count, 3);
    server.stop();

    let (name, mut bytes) =
        place.segments().into_iter().rfind(|(name, _)| name.starts_with("event")).unwrap();
    let at = bytes.windows(10).position(|part| part == b"to be lost").unwrap();
    bytes[at..at + 10].fill(b'x');
    fs::write(place.path(&name), bytes).unwrap();
    place.run("salvage", &["--to", salvaged.journal.to_str().unwrap()]).fails(1, &[]);
    let (server, _) = serve(&salvaged, &port.to_string(), &[]);
    assert!(matches!(client.read_state(all.clone()), Err(StoreError::MissingEvents { .. })));
    server.stop();

    salvaged.run("accept-loss", &[]).succeeds();
    let _server = serve(&salvaged, &port.to_string(), &[]);
    for _ in 0..2 {
        assert_eq!(client.read_state(all.clone()).unwrap().0, 2);
    }
    // A saved value may contain the lost event.
    assert_eq!(client.read_state(all.start_from(count, position)).unwrap().0, 3);
}

/// Returns the ids of the first two events, which a stream and a feed must agree on.
fn generated_ids(place: &Place) -> Vec<String> {
    let (server, address) = serve(place, "127.0.0.1:0", &["--max-size", "none"]);
    let [streamed, followed] = ["--type=t", "--tag=a"].map(|filter| {
        let lines = feed(program("sub").args([&address, filter, "--after=0", "--limit=2"]), b"").json();
        Vec::from_iter(lines.iter().map(|line| line["event"]["id"].as_str().unwrap().to_owned()))
    });
    server.stop();
    assert_eq!(streamed, followed);
    streamed
}

#[test]
fn generated_ids_differ_between_stores_and_stay_the_same_in_copies() {
    let [one, other, backup, restored, separate, salvaged] = [(); 6].map(|()| Place::new());
    let append = |place: &Place, time| {
        let event = OwnedDraft::new("t", "/s", "1").tag("a").at(strandline::Timestamp::from_millis(time));
        EventStore::open(&place.journal).unwrap().append(&[event]).unwrap();
    };
    for place in [&one, &other, &one, &other] {
        append(place, 5);
    }
    let ids = generated_ids(&one);
    assert!(ids[0] != ids[1] && generated_ids(&other).iter().all(|id| !ids.contains(id)));

    let copy = |command, from: &Place, to: &Place, flags: &[&str]| {
        from.run(command, &[&["--to", to.journal.to_str().unwrap()], flags].concat()).succeeds();
    };
    copy("backup", &one, &backup, &[]);
    copy("restore", &backup, &separate, &["--separate"]);
    assert!(generated_ids(&separate).iter().all(|id| id.contains(':') && !ids.contains(id)));

    copy("restore", &backup, &restored, &["--until", "1"]);
    append(&restored, 6);
    let continued = generated_ids(&restored);
    assert!(continued[0] == ids[0] && continued[1] != ids[1], "{continued:?}");

    // Only the manifest shows that the store is not one of an earlier release.
    fs::write(other.journal.join("event-journal.manifest"), "corrupt").unwrap();
    other.run("salvage", &["--to", salvaged.journal.to_str().unwrap()]);
    assert_eq!(generated_ids(&salvaged), ["1", "2"]);
}
