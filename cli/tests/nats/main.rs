//! The commands `relay`, `cluster` and `serve --servers`, with three NATS servers.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod accounts;
mod connecting;
mod cut_off;
#[path = "../it/echo.rs"]
mod echo;
mod erasing;
mod flags;
mod followers;
#[path = "../it/forced_takeover.rs"]
mod forced_takeover;
mod procedures;
mod relaying;
mod status;

use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use async_nats::jetstream;
use strandline::bus::EventBus;
use strandline::session::{Session, SessionSettings};
use strandline::{Directory, EventDraft, OwnedDraft, Seq};
use strandline_cluster::nats::{NatsSettings, connect, connect_options};
use strandline_http::client::{Client, Received, SubscribeRequest};
use strandline_testkit::{PATIENCE, Servers, need, wait_until};
use tempfile::TempDir;

use echo::Echo;

fn strandline(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_strandline"));
    command.args(arguments);
    command
}

fn relay(directory: &Path, servers: &Servers, stream: &str) -> Output {
    let directory = directory.to_str().unwrap();
    strandline(&["relay", directory, "--to", &servers.addresses(), "--stream", stream, "--once"])
        .output()
        .unwrap()
}

/// Returns the messages of a stream: their numbers, payloads and types.
fn messages(servers: &Servers, stream: &str) -> Vec<(u64, String, Option<String>)> {
    messages_with(servers, stream, "ce-type")
}

/// Returns the numbers and payloads of the messages of a stream, and one of their headers.
fn messages_with(servers: &Servers, stream: &str, header: &str) -> Vec<(u64, String, Option<String>)> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let addresses = servers.addresses();
        let client = connect_options().connect(&addresses.split(',').collect::<Vec<_>>()[..]).await.unwrap();
        let stream = jetstream::new(client).get_stream(stream).await.unwrap();
        let state = &stream.cached_info().state;
        let mut messages = Vec::new();
        for number in state.first_sequence..=state.last_sequence {
            let message = stream.get_raw_message(number).await.unwrap();
            let payload = String::from_utf8(message.payload.to_vec()).unwrap();
            messages.push((number, payload, message.headers.get(header).map(ToString::to_string)));
        }
        messages
    })
}

#[test]
fn a_relay_notices_reused_numbers_although_the_last_event_is_equal() {
    let servers = Servers::start(need!(Nats), "always");
    let root = TempDir::new().unwrap();
    let publish = |name: &str, payloads: &[&str]| {
        let bus = EventBus::open(root.path().join(name)).unwrap();
        bus.publish_all(payloads.iter().map(|payload| EventDraft::new("order", "/shop", payload.as_bytes())))
            .unwrap();
        bus.close().unwrap();
        relay(&root.path().join(name), &servers, "orders").status.code()
    };
    assert_eq!(publish("bus", &["1", "2", "3"]), Some(0));
    for (name, second, code) in [("other", "7", 1), ("same", "2", 0)] {
        strandline::maintenance::restore_directory(
            root.path().join("bus"),
            root.path().join(name),
            Some(Seq::new(2)),
        )
        .unwrap();
        assert_eq!(publish(name, &[second, "3", "4"]), Some(code));
    }
}

#[test]
fn a_relay_copies_tags_and_stops_at_those_that_no_header_can_hold() {
    let (servers, root) = (Servers::start(need!(Nats), "always"), TempDir::new().unwrap());
    let cloud_event = r#"{"specversion":"1.0","id":"1","source":"/s","type":"t"}"#;
    let draft = |payload: &str| OwnedDraft::new("t", "/s", payload);
    let longest = draft("4").tagged(vec!["ö".repeat(127); 128]);
    let events = [
        draft("1").tag("z").tag("a ö"),
        draft(cloud_event).tag("b"),
        draft("3"),
        longest,
        draft("5").tag("c"),
    ];
    strandline::EventJournal::open(root.path()).unwrap().append_tagged(None, &events).unwrap();
    let copied = relay(root.path(), &servers, "orders");
    for words in ["it refuses event 4: its headers", "a new stream whose first sequence is 5,"] {
        assert!(String::from_utf8_lossy(&copied.stderr).contains(words), "{copied:?}");
    }
    let with_tags = cloud_event.replace('}', r#","strandlinetags":"b"}"#);
    let expected = [(1, "1", Some("z%20a~20%C3%B6")), (2, &*with_tags, Some("b")), (3, "3", None)];
    let expected = expected.map(|(number, payload, tags)| (number, payload.into(), tags.map(Into::into)));
    assert_eq!(messages_with(&servers, "orders", "ce-strandlinetags"), expected);

    // The advice works.
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let addresses = servers.addresses();
        let client = connect_options().connect(&addresses.split(',').collect::<Vec<_>>()[..]).await.unwrap();
        let config =
            jetstream::stream::Config { name: "later".into(), first_sequence: Some(5), ..Default::default() };
        jetstream::new(client).create_stream(config).await.unwrap();
    });
    let copied = relay(root.path(), &servers, "later");
    assert_eq!(copied.status.code(), Some(0), "{copied:?}");
    assert_eq!(messages_with(&servers, "later", "ce-strandlinetags"), [(5, "5".into(), Some("c".into()))]);
}

#[test]
fn a_relay_reports_that_its_journal_has_lost_events() {
    let (servers, root) = (Servers::start(need!(Nats), "always"), TempDir::new().unwrap());
    let segment = root.path().join("event-journal-00000000000000000001.seg");
    let publish = || EventBus::open(root.path()).unwrap().publish(EventDraft::new("t", "s", b"1")).unwrap();
    publish();
    let shorter = std::fs::read(&segment).unwrap();
    publish();
    std::fs::write(segment, shorter).unwrap();
    let copied = relay(root.path(), &servers, "orders");
    assert_eq!((copied.status.code(), messages(&servers, "orders").len()), (Some(1), 1), "{copied:?}");
}

#[test]
fn a_relay_copies_each_event_once_and_continues_where_it_ended() {
    let servers = Servers::start(need!(Nats), "always");
    let root = TempDir::new().unwrap();
    let bus = EventBus::open(root.path().join("bus")).unwrap();
    let publish = |n: u64| bus.publish(EventDraft::new("order", "/shop", n.to_string().as_bytes())).unwrap();
    (1..=2_500).for_each(|n| _ = publish(n));
    let copied = relay(&root.path().join("bus"), &servers, "orders");
    assert_eq!(copied.status.code(), Some(0), "{copied:?}");

    // The process is killed while it waits for new events.
    let directory = root.path().join("bus");
    let addresses = servers.addresses();
    let arguments = ["relay", directory.to_str().unwrap(), "--to", &addresses, "--stream", "orders"];
    let mut following = strandline(&arguments).stderr(Stdio::null()).spawn().unwrap();
    (2_501..=2_600).for_each(|n| _ = publish(n));
    wait_until("a new event is copied", || messages(&servers, "orders").len() > 2_500);
    following.kill().unwrap();
    following.wait().unwrap();
    publish(2_601);
    // Two relays at the same time copy no event twice.
    let others: Vec<_> =
        (0..2).map(|_| strandline(&arguments).arg("--once").stderr(Stdio::null()).spawn()).collect();
    for other in others {
        assert!(other.unwrap().wait().unwrap().success());
    }
    let expected = (1..=2_601_u64).map(|n| (n, n.to_string(), Some("order".to_owned())));
    assert!(messages(&servers, "orders").into_iter().eq(expected));

    // An event is not skipped if another program has published to the stream.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let client = connect_options().connect(&addresses.split(',').collect::<Vec<_>>()[..]).await.unwrap();
        jetstream::new(client).publish("orders", "foreign".into()).await.unwrap().await.unwrap();
    });
    publish(2_602);
    let refused = relay(&root.path().join("bus"), &servers, "orders");
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");

    // Another journal does not continue the stream.
    let other = EventBus::open(root.path().join("other")).unwrap();
    (0..2_602).for_each(|_| _ = other.publish(EventDraft::new("order", "/shop", b"other")).unwrap());
    let refused = relay(&root.path().join("other"), &servers, "orders");
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(
        String::from_utf8_lossy(&refused.stderr).contains("its event 1 differs from the one in the journal"),
        "{refused:?}"
    );
}

#[test]
fn the_events_of_a_session_are_copied_and_its_cluster_is_shown() {
    let servers = Servers::start(need!(Nats), "always");
    let root = TempDir::new().unwrap();
    let alone = Session::<Echo>::open_or_create(root.path().join("alone"), b"").unwrap();
    alone.submit(b"buy").unwrap().wait().unwrap();
    let copied = relay(&root.path().join("alone"), &servers, "events");
    assert_eq!(copied.status.code(), Some(0), "{copied:?}");
    assert_eq!(messages(&servers, "events"), [(1, "buy".to_owned(), None)]);

    let settings = || NatsSettings { monitors: servers.monitors(), ..NatsSettings::default() };
    let sessions = ["a", "b"].map(|node| {
        let cluster = connect(&servers.addresses(), connect_options(), ("shop", node), settings()).unwrap();
        let directory = Directory::open(root.path().join(node)).unwrap();
        cluster.session::<Echo>(&directory, b"", SessionSettings::default()).unwrap()
    });
    for session in &sessions {
        session.submit(b"sell").unwrap().wait().unwrap();
    }
    let addresses = servers.addresses();
    let deadline = Instant::now() + PATIENCE;
    loop {
        let shown = strandline(&["cluster", "status", "shop", "--servers", &addresses]).output().unwrap();
        let text = String::from_utf8(shown.stdout).unwrap();
        let rows: Vec<Vec<_>> = text.lines().map(|line| line.split_whitespace().collect()).collect();
        if shown.status.success() && rows[1][2..] == rows[2][2..] && rows[1][2] == "2" {
            assert_eq!((rows[1][0], rows[2][0]), ("a", "b"), "{text}");
            let roles = [rows[1][1], rows[2][1]];
            assert!(roles.contains(&"leader") && roles.contains(&"follower"), "{text}");
            assert!(text.contains("on 3 of 3 servers"), "{text}");
            break;
        }
        assert!(Instant::now() < deadline, "{text}");
    }
    assert_released_members(&addresses);
    (0..150_u8).for_each(|n| _ = sessions[0].submit(&[n]).unwrap().wait().unwrap());
    let trim = ["cluster", "trim", "shop", "--servers", &addresses, "--keep", "100"];
    let trimmed = String::from_utf8(strandline(&trim).output().unwrap().stdout).unwrap();
    let removed = trimmed.split_whitespace().nth(1).and_then(|count| count.parse::<u64>().ok());
    assert!(removed.is_some_and(|removed| removed >= 50), "{trimmed}");
    sessions[1].submit(b"after the trim").unwrap().wait().unwrap();
    drop(sessions);
    let shown = strandline(&["cluster", "status", "shop", "--servers", &addresses]).output().unwrap();
    assert_eq!(shown.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&shown.stderr).contains("no node runs or leads"), "{shown:?}");
}

/// Checks the members of `cluster status --json`, which `tests/releases` cannot pin without servers.
fn assert_released_members(addresses: &str) {
    let mut shown = serde_json::Value::Null;
    // The command listens only briefly to the nodes.
    wait_until("the status shows a node and the stream", || {
        let output = strandline(&["cluster", "status", "shop", "--servers", addresses, "--json"]).output();
        shown = serde_json::from_slice(&output.unwrap().stdout).unwrap_or_default();
        shown["nodes"][0].is_object() && shown["stream"].is_object()
    });
    for (object, texts, numbers) in [
        (&shown["nodes"][0], "name role digest", "recorded behind executed"),
        (&shown["stream"], "leader", "records bytes servers replicas"),
    ] {
        assert!(texts.split(' ').all(|name| object[name].is_string()), "{shown}");
        assert!(numbers.split(' ').all(|name| object[name].is_u64()), "{shown}");
    }
    assert!(shown["problems"].is_array(), "{shown}");
}

/// A process that ends with the test.
struct Process(Child);

impl Process {
    fn kill(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Starts a node of an event bus. Returns its process and a client.
fn serve(directory: &Path, servers: &Servers, node: &str) -> (Process, Client) {
    serve_with(directory, servers, node, &["--listen", "127.0.0.1:0"])
}

/// Works like [`serve`] with other flags, which must include `--listen`.
fn serve_with(directory: &Path, servers: &Servers, node: &str, flags: &[&str]) -> (Process, Client) {
    let addresses = servers.addresses();
    let monitors = servers.monitors().join(",");
    let mut serve = strandline(&["serve", directory.to_str().unwrap()]);
    serve.args(["--servers", &addresses, "--monitors", &monitors, "--node", node]);
    serve.args(flags);
    let mut process = Process(serve.stdout(Stdio::piped()).spawn().unwrap());
    let mut line = String::new();
    BufReader::new(process.0.stdout.take().unwrap()).read_line(&mut line).unwrap();
    let address = line.trim().strip_prefix("listening on ").unwrap_or_else(|| panic!("{line}"));
    (process, Client::new(address).unwrap())
}

#[test]
fn a_subscriber_of_a_bus_continues_on_another_node_after_a_kill() {
    let mut servers = Servers::start(need!(Nats), "always");
    let root = TempDir::new().unwrap();
    let event = |id: u64| format!(r#"{{"specversion":"1.0","id":"{id}","source":"/shop","type":"placed"}}"#);
    let (mut killed, a) = serve(&root.path().join("a"), &servers, "a");
    let (mut other, b) = serve(&root.path().join("b"), &servers, "b");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let next = async |subscriber: &mut strandline_http::client::Subscriber| loop {
        match subscriber.recv().await {
            Ok(Received::Event { sequence, .. }) => return sequence,
            Ok(Received::AwaitingAck { sequence }) => subscriber.acknowledge(sequence).await.unwrap(),
            other => panic!("{other:?}"),
        }
    };
    runtime.block_on(async {
        for id in 1..=20 {
            assert_eq!(if id % 2 == 0 { &a } else { &b }.publish(&event(id)).await.unwrap(), id);
        }
        let mut subscriber = a.subscribe(SubscribeRequest::durable("billing").after(0));
        for id in 1..=20 {
            assert_eq!(next(&mut subscriber).await, id);
        }
        subscriber.acknowledge(18).await.unwrap();
        killed.kill();
        drop(subscriber);
        let mut subscriber = b.subscribe(SubscribeRequest::durable("billing"));
        assert_eq!([next(&mut subscriber).await, next(&mut subscriber).await], [19, 20]);
        subscriber.acknowledge(20).await.unwrap();
        servers.kill(0);
        assert_eq!(b.publish(&event(20)).await.unwrap(), 20, "the same event has the same number");
        assert_eq!(b.publish(&event(21)).await.unwrap(), 21);
        assert_eq!(next(&mut subscriber).await, 21);
    });
    servers.restart(0);
    let (_restarted, a) = serve(&root.path().join("a"), &servers, "a");
    assert_eq!(runtime.block_on(a.publish(&event(22))).unwrap(), 22);
    // The command listens only briefly to the nodes.
    wait_until("the status shows both nodes", || {
        let shown = strandline(&["cluster", "status", "bus", "--servers", &servers.addresses()]).output();
        String::from_utf8(shown.unwrap().stdout).unwrap().lines().filter(|it| it.contains("peer")).count()
            == 2
    });

    // A node ends although no server answers.
    (0..3).for_each(|server| servers.kill(server));
    std::thread::sleep(Duration::from_secs(2));
    let terminated = strandline_testkit::signal("-TERM", other.0.id());
    assert!(terminated);
    wait_until("the node ends", || other.0.try_wait().unwrap().is_some());
}
