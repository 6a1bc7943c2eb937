//! Only a takeover lets a directory write outside its stream, and a refused one changes nothing.

use std::convert::Infallible;

use strandline::{Engine, EventStore, Events};
use strandline_testkit::ReservedPort;

use super::*;

impl Site {
    /// Publishes `count` events of 800 kB. The stream has room for 20 of them.
    pub(super) fn publish_large(&self, node: &Serving, count: usize) {
        self.run(&format!("pub {}", node.url), &large_lines(count)).unwrap();
    }

    fn membership_file(&self, directory: &str) -> Vec<u8> {
        fs::read(self.path(directory).join("cluster-membership")).unwrap()
    }
}

fn large_lines(count: usize) -> String {
    format!("\"{}\"\n", "x".repeat(800_000)).repeat(count)
}

#[test]
fn a_forced_takeover_that_cannot_catch_up_changes_nothing() {
    let site = Site::new(need!(Nats));
    let [a, b] = ["a", "b"].map(|node| site.join(node));
    site.publish(&b, "1");
    drop(b);
    site.publish_large(&a, 22);
    drop(a);
    site.take_over("a").unwrap();

    let state = || {
        let last_record = site.stream_info()["state"]["last_seq"].take();
        (last_record, site.metadata(), site.membership_file("b"), site.stored_ids("b"))
    };
    let before = state();
    assert_refused(site.take_over("b --force"), "nothing was closed");
    assert_eq!(state(), before);
    assert_refused(site.record("b", "x"), "belongs to a node");
    assert_refused(site.status(), "node `a` has taken over");
    assert_eq!(site.publish(&site.join("a"), "2"), 24);
}

/// Keeps all commands.
struct Notes(String);

impl Engine for Notes {
    const ID: &'static str = "notes/1";
    type Error = Infallible;

    fn start(_: &[u8]) -> Result<Self, Infallible> {
        Ok(Self(String::new()))
    }

    fn apply(&mut self, _: Seq, command: &[u8], events: &mut Events) {
        self.0 += str::from_utf8(command).unwrap();
        events.push(command);
    }
}

#[test]
fn a_session_that_takes_over_gets_the_commands_that_it_lacks() {
    let site = Site::new(need!(Nats));
    let join = |node| site.join_engine::<Notes>(node).unwrap();
    let note = |session: &ReplicatedSession<Notes>, text: &str| {
        session.submit(text.as_bytes()).unwrap().wait().unwrap();
        session.read(|notes| notes.0.clone()).unwrap()
    };
    let [a, b] = ["a", "b"].map(join);
    note(&a, "1");
    drop(a);
    note(&b, "2");
    note(&b, "3");
    drop(b);

    let taken = site.take_over("a").unwrap();
    assert!(!taken.contains("given up"), "{taken}");
    let directory = Directory::open(site.path("a")).unwrap();
    let alone = Cluster::alone().unwrap().session(&directory, b"", SessionSettings::default()).unwrap();
    assert_eq!(note(&alone, "4"), "1234");
    drop((alone, directory));

    let [a, b] = ["a", "b"].map(join);
    assert_eq!(note(&b, "5"), "12345");
    assert_eq!(note(&a, "6"), "123456");
}

#[test]
fn servers_count_as_lost_only_if_no_stored_one_answers() {
    let servers = Servers::start_with(need!(Nats), 3, &[("", "authorization { token: example }\n")]);
    let mut site = Site::on(servers);
    fs::write(site.path("token"), "example\n").unwrap();
    fs::write(site.path("wrong"), "mistake\n").unwrap();
    let a = site.try_join("a", "bus --nats-token-file token").unwrap();
    site.publish(&a, "1");
    site.copy("a", "restored");
    site.publish(&a, "2");

    let port = ReservedPort::take();
    let lost = "restored --force --servers-lost";
    let typo = format!("{lost} --servers nats://{port}");
    assert_refused(site.take_over(&format!("{typo} --nats-token-file token")), "are running (`a`)");
    for flags in [lost, &typo] {
        assert_refused(
            site.take_over(&format!("{flags} --nats-token-file wrong")),
            "authorization violation",
        );
    }
    drop(a);

    site.servers.kill(0);
    site.servers.kill(1);
    // The client reports the error of only one address, which it chooses at random.
    for _ in 0..5 {
        let refusal = site.take_over(&format!("{lost} --nats-token-file wrong")).unwrap_err();
        assert!(
            refusal.contains("still answers") || refusal.contains("authorization violation"),
            "{refusal}"
        );
    }
    site.servers.kill(2);
    assert_refused(site.take_over("restored --force"), "add `--force --servers-lost`");
    assert_refused(site.take_over("restored-copy --force --servers-lost"), "is a backup");
    assert_refused(site.record("restored", "x"), "is a copy");

    let taken = site.take_over(lost).unwrap();
    assert!(taken.contains("given up: any numbers after 1"), "{taken}");
    site.record("restored", "3").unwrap();
    assert_eq!(site.stored_ids("restored"), "13");
}

#[test]
fn no_copy_has_the_permission_of_its_original_and_a_return_ends_it() {
    let site = Site::new(need!(Nats));
    site.publish(&site.join("a"), "1");
    site.take_over("a").unwrap();
    site.copy("a", "unused");
    site.record("a", "2").unwrap();
    site.copy("a", "restored");
    for line in ["restore a --to direct", "restore a --to earlier --until 1", "salvage a --to salvaged"] {
        site.run(line, "").unwrap();
    }

    for copy in ["unused", "restored", "direct", "earlier", "salvaged"] {
        assert_refused(site.record(copy, "x"), "is a copy");
        assert_refused(site.run(&format!("import {copy}"), "{}\n"), "is a copy");
        assert_refused(site.run(&format!("erase {copy} --event 1 --yes"), ""), "is a copy");
        assert_refused(site.run(&format!("cluster leave {copy}"), ""), "is a copy");
        assert_refused(site.serve(copy, ""), "is a copy");
        assert_refused(EventStore::open(site.path(copy)), "is a copy");
    }
    assert_refused(site.take_over("restored"), "node `a` has taken over");

    let repeated = site.take_over("a").unwrap();
    assert!(repeated.contains("after number 2") && !repeated.contains("given up"), "{repeated}");
    assert_eq!(site.publish(&site.join("a"), "3"), 3);
    assert_refused(site.record("a", "x"), "belongs to a node");
}

#[test]
fn a_directory_that_leaves_keeps_the_id_of_the_store_and_its_copies_are_plain() {
    let mut site = Site::new(need!(Nats));
    // Node `b` begins empty, so its own history has another id than the store.
    for (cluster, leaving) in [("first", "a"), ("second", "b")] {
        site.begin_cluster(cluster);
        site.stop_with_a_behind();
        let id = site.store_id("a");
        site.take_over(leaving).unwrap();
        let left = site.run(&format!("cluster leave {leaving}"), "").unwrap();
        assert!(left.contains(&format!("has left the cluster `{cluster}`")), "{left}");
        assert_eq!(site.store_id(leaving), id);

        site.record(leaving, "3").unwrap();
        assert_eq!(site.back_up(leaving, "backup"), 0);
        site.run("restore backup --to restored", "").unwrap();
        site.record("restored", "4").unwrap();
        assert_eq!(site.stored_ids("restored"), "1234");
        assert_eq!(site.store_id("restored"), id);
        let server = site.serve("restored", "--max-size none").unwrap();
        let store = strandline_http::connect(&server.url).unwrap().expecting(&id).unwrap();
        assert_eq!(store.append(&[OwnedDraft::new("t", "/s", "5")]).unwrap().start, Seq::new(5));
    }
}

#[test]
fn a_directory_returns_with_more_events_than_one_record_holds() {
    let site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    site.take_over("a").unwrap();
    site.run("record a", &large_lines(5)).unwrap();
    site.record("a", "8").unwrap();

    // The other node can start at any time.
    let a = site.start("a");
    let mut joined = None;
    wait_until("node b is admitted", || {
        let attempt = site.try_join("b", "bus");
        joined = attempt.inspect_err(|why| assert!(why.contains("node `a` has taken over"), "{why}")).ok();
        joined.is_some()
    });
    let b = joined.unwrap();
    assert_eq!(site.publish(&b, "9"), 9);
    let a = site.listening("a", a).unwrap();
    assert_eq!([&a, &b].map(|node| site.receive(node, "--after 7 --limit 2")), ["89"; 2]);
    assert!(site.run("export a", "").unwrap() == site.run("export b", "").unwrap());
}
