//! Walks the procedures and failures of `docs/cluster.md`.

mod changed_stream;
mod exit_codes;
mod forks;
mod full_stop;
mod permission;
mod rescue;
mod site;
mod streams;
mod takeover;
mod ways_out;

use std::fs;
use std::io::Write as _;
use std::net::TcpStream;

use serde_json::Value;
use strandline_cluster::{Cluster, ClusterOpenError, ReplicatedSession};

use super::*;
use site::{Serving, Site};

fn event(id: &str) -> String {
    format!(r#"{{"specversion":"1.0","id":"{id}","source":"/shop","type":"order"}}"#)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, impl ToString>, part: &str) {
    let message = result.err().expect("a refusal").to_string();
    assert!(message.contains(part), "{message}");
}

#[test]
fn a_node_has_the_metrics_of_its_cluster_and_its_disk_that_the_alerts_name() {
    let site = Site::new(need!(Nats));
    let node = site.join("a");
    site.publish(&node, "1");
    wait_until("the node knows the age of its log", || node.get("/metrics").contains("log_covered_seconds"));
    let mut missing = strandline_testkit::alerts::unexposed_by(&node.get("/metrics"));
    missing.retain(|name| ["_cluster_", "_disk_", "_sync_"].iter().any(|part| name.contains(part)));
    assert_eq!(missing, [""; 0]);
}

#[test]
fn an_existing_bus_joins_goes_back_to_one_machine_and_returns() {
    let site = Site::new(need!(Nats));
    site.run("record a", &(event("1") + "\n")).unwrap();
    let a = site.join("a");
    assert!(site.try_join("empty", "bus").err().unwrap().contains("strandline backup"));
    site.copy("a", "b");
    let b = site.join("b");
    assert_eq!(site.publish(&b, "2"), 2);
    assert_eq!(site.receive(&a, "--durable old --after 0 --limit 1"), "1");
    drop(a);
    assert_refused(site.record("a", "x"), "belongs to a node");
    assert_refused(site.serve("a", ""), "belongs to a node");
    wait_until("the status reports a missing node", || {
        site.status().is_err_and(|problems| problems.contains("node a is missing"))
    });
    wait_until("node b misses node a", || b.get("/metrics").contains("strandline_cluster_nodes_missing 1"));
    drop(b);

    // These commands give out no numbers, so they need no takeover.
    for line in ["ack a old 2 --force", "subscriptions a --remove old", "compact a --max-size 1GiB"] {
        site.run(line, "").unwrap();
    }
    site.take_over("a").unwrap();
    let a = site.serve("a", "").unwrap();
    assert_eq!(site.publish(&a, "3"), 3);
    assert_eq!(site.receive(&a, "--durable new --after 0 --limit 1"), "1");
    drop(a);
    let [_a, b] = ["a", "b"].map(|node| site.join(node));
    assert_eq!(site.receive(&b, "--durable new --limit 2"), "23");
    assert!(!b.get("/v1/subscriptions").contains("old"));
    wait_until("the cluster is healthy", || site.status().is_ok());
}

#[test]
fn the_events_of_a_node_with_another_history_are_saved() {
    let site = Site::new(need!(Nats));
    site.publish(&site.join_all(["a", "b"])[0], "1");
    site.take_over("a").unwrap();
    assert_eq!(site.publish(&site.serve("a", "").unwrap(), "x"), 2);
    site.record("a", "y").unwrap();
    site.take_over("b --force").unwrap();
    let b = site.join("b");
    assert_eq!(site.publish(&b, "2"), 2);
    assert!(site.try_join("a", "bus").err().unwrap().contains("First save the events"));
    // The longer journal does not win in a new stream either, nor does its copy.
    site.copy("a", "d");
    assert!(site.try_join("d", "bus").is_err());
    site.delete_stream("bus");
    assert!(site.try_join("d", "bus").err().unwrap().contains("First save the events"));
    assert!(site.try_join("a", "bus").err().unwrap().contains("First save the events"));
    assert!(site.log("a").contains("event 2 in the journal differs"));
    assert_refused(site.record("a", "z"), "belongs to a node");
    assert_eq!(site.back_up("a", "saved"), 3);
    for line in site.run("export saved --after 1", "").unwrap().lines() {
        site.run(&format!("pub {}", b.url), &format!("{}\n", line.parse::<Value>().unwrap()["data"]))
            .unwrap();
    }
    site.copy("b", "c");
    assert_refused(site.serve("c", ""), "is a copy");
    assert_eq!(site.receive(&site.join("c"), "--after 0 --limit 4"), "12xy");
}

#[test]
fn a_subscriber_that_comes_from_a_lone_node_gets_the_events_of_the_cluster() {
    let site = Site::new(need!(Nats));
    let [a, b] = site.join_all(["a", "b"]);
    site.publish(&a, "1");
    assert_eq!(site.receive(&a, "--durable billing --after 0 --limit 1"), "1");
    drop(a);
    // With this file, the server would need a takeover.
    fs::remove_file(site.root.path().join("a/cluster-membership")).unwrap();
    let alone = site.serve("a", "").unwrap();
    for (node, id) in [(&alone, "x"), (&b, "2"), (&b, "3")] {
        site.publish(node, id);
    }
    let mut sub =
        site.command(&format!("sub {},{} --durable billing --limit 2", alone.url, b.url)).spawn().unwrap();
    let mut lines = BufReader::new(sub.stdout.take().unwrap()).lines();
    let mut next = || lines.next().unwrap().unwrap().parse::<Value>().unwrap()["event"]["id"].take();
    assert_eq!(next(), "x");
    drop(alone);
    assert_eq!(next(), "2");
    sub.wait().unwrap();
}

#[test]
fn the_nodes_continue_after_a_replaced_server_and_a_deleted_stream() {
    let mut site = Site::new(need!(Nats));
    let [a, b] = ["a", "b"].map(|node| site.join(node));
    site.publish(&a, "1");
    site.servers.replace(0);
    assert_eq!(site.publish(&b, "2"), 2);
    wait_until("the cluster is healthy", || site.status().is_ok());
    drop(b);
    site.publish(&a, "3");
    assert_eq!(site.receive(&a, "--durable billing --after 0 --limit 1"), "1");
    site.delete_stream("bus");
    wait_until("all reports ask for a restart", || {
        [a.get("/readyz"), site.log("a"), site.status().unwrap_err()]
            .iter()
            .all(|text| text.contains("start the stopped ones") && text.contains("restart one node"))
    });
    // The node with the shorter journal creates the stream.
    let b = site.join("b");
    assert_eq!(site.publish(&b, "4"), 4);
    assert_eq!(site.receive(&b, "--durable billing --limit 3"), "234");
    assert_eq!(site.publish(&a, "5"), 5);
}

#[test]
fn a_new_stream_waits_for_a_missing_node_while_the_others_restart_in_turn() {
    let site = Site::new(need!(Nats));
    let [a, b, c] = ["a", "b", "c"].map(|node| site.join(node));
    site.publish(&c, "1");
    wait_until("all nodes report", || site.status().is_ok());
    drop(c);
    wait_until("node b misses node c", || b.get("/metrics").contains("strandline_cluster_nodes_missing 1"));
    site.delete_stream("bus");

    let _restarted = [("a", a), ("b", b)].map(|(node, running)| {
        drop(running);
        let starting = site.spawn("127.0.0.1:0", node, &site.node_flags(node, "bus"));
        wait_until("the node waits", || site.log(node).contains("the missing node `c`"));
        starting
    });
    let c = site.join("c");
    assert_eq!(site.publish(&c, "2"), 2);
    wait_until("the cluster is healthy", || site.status().is_ok());
}

#[test]
fn a_node_without_a_quorum_says_so_and_invents_no_gap() {
    let mut site = Site::new(need!(Nats));
    let a = site.join("a");
    site.publish(&a, "1");
    assert!(a.get("/v1/events?after=2").contains("past_end"));
    [0, 1].into_iter().for_each(|server| site.servers.kill(server));
    let port = strandline_testkit::ReservedPort::take();
    let address = port.address();
    let flags =
        format!("--servers {} --monitors {}", site.servers.addresses(), site.servers.monitors().join(","));
    let starting = Serving {
        child: site.command(&format!("serve b --listen {address} --node b {flags}")).spawn().unwrap(),
        url: format!("http://{address}"),
    };
    wait_until("the node listens", || TcpStream::connect(address).is_ok());
    std::thread::scope(|scope| {
        let requests = [
            scope.spawn(|| a.request("POST /v1/events", "*/*", &event("2"))),
            scope.spawn(|| a.request("GET /v1/events?last_sequence=2", "*/*", "")),
            scope.spawn(|| a.request("GET /v1/events?subscription=billing", "*/*", "")),
            scope.spawn(|| a.get("/v1/events?after=2")),
            scope.spawn(|| starting.get("/readyz")),
            scope.spawn(|| a.get("/v1/events?after=1&before=3")),
        ];
        for answer in requests.map(|request| request.join().unwrap()) {
            assert!(answer.starts_with("503"), "{answer}");
        }
    });
    for (path, status) in [("/readyz", "503"), ("/v1/events?after=1", "200")] {
        let answer = a.get(path);
        assert!(answer.starts_with(status), "{answer}\n{}", site.log("a"));
    }
    assert!(a.get("/metrics").contains("strandline_cluster_condition{condition=\"log_unavailable\"} 1"));
    assert!(site.log("a").contains("log_unavailable") && site.status().is_err());
    site.servers.restart(0);
    wait_until("the node is ready", || a.get("/readyz").starts_with("200"));
    assert_eq!([site.publish(&a, "2"), site.publish(&a, "3")], [2, 3]);
}

#[test]
fn a_node_with_a_full_disk_says_so_and_continues_when_it_has_space() {
    let (site, prlimit) = (Site::new(need!(Nats)), need!(Prlimit));
    let [a, b] = ["a", "b"].map(|node| site.join(node));
    let limit = |bytes| {
        let flags = [format!("--pid={}", b.child.id()), format!("--fsize={bytes}:")];
        assert!(Command::new(&prlimit).args(flags).status().unwrap().success());
    };
    limit("10000");
    site.run(&format!("pub {}", a.url), &format!("\"{}\"\n", "x".repeat(2_000)).repeat(60)).unwrap();
    wait_until("all reports name the full disk", || {
        [b.get("/readyz"), site.log("b"), format!("{:?}", site.status().err())]
            .iter()
            .all(|text| text.contains("free some space"))
    });
    assert!(b.request("POST /v1/events", "*/*", &event("1")).starts_with("507"));
    assert!(!b.get("/metrics").contains("strandline_cluster_lag_events 0"));
    limit("unlimited");
    wait_until("the cluster is healthy", || site.status().is_ok());
    assert_eq!(site.publish(&b, "1"), 61);
}

/// Returns the number of the event of a new command.
fn submit(session: &ReplicatedSession<Echo>) -> Seq {
    session.submit(b"x").unwrap().wait().unwrap().first_event
}

#[test]
fn an_existing_session_joins_goes_back_to_one_machine_and_returns() {
    let site = Site::new(need!(Nats));
    let first = submit(&site.session_alone("a").unwrap());
    site.copy("a", "b");
    let [a, b] = ["a", "b"].map(|node| site.join_session(node).unwrap());
    assert_eq!([submit(&b), submit(&a)].map(|event| first.until(event)), [1, 2]);
    drop((a, b));
    assert_refused(site.session_alone("a"), "belongs to a node");
    site.take_over("a").unwrap();
    assert_eq!(first.until(submit(&site.session_alone("a").unwrap())), 3);
    let [a, b] = ["a", "b"].map(|node| site.join_session(node).unwrap());
    assert_eq!([submit(&b), submit(&a)].map(|event| first.until(event)), [4, 5]);
}

#[test]
fn stopped_nodes_continue_after_a_deleted_stream_if_the_longest_takes_over() {
    let site = Site::new(need!(Nats));
    let [a, b] = ["a", "b"].map(|node| site.join(node));
    site.publish(&b, "1");
    drop(b);
    site.publish(&a, "2");
    assert_eq!(site.receive(&a, "--durable billing --after 0 --limit 1"), "1");
    drop(a);
    site.delete_stream("bus");
    site.take_over("a --force").unwrap();
    let _a = site.join("a");
    assert!(site.try_join("b", "bus").err().unwrap().contains("strandline backup"));
    site.copy("a", "c");
    let c = site.join("c");
    assert_eq!(site.publish(&c, "3"), 3);
    assert_eq!(site.receive(&c, "--durable billing --limit 2"), "23");
}

#[test]
fn a_node_that_has_dropped_its_new_events_returns_in_a_new_cluster() {
    let site = Site::new(need!(Nats));
    site.publish(&site.join("a"), "1");
    site.take_over("a").unwrap();
    site.run("record a", &(event("2") + "\n" + &event("3") + "\n")).unwrap();
    EventBus::open(site.root.path().join("a")).unwrap().trim_to(Seq::new(3)).unwrap();
    assert_refused(site.try_join("a", "bus"), "this node cannot append it");
    let _a = site.try_join("a", "new").unwrap();
    site.copy("a", "b");
    let b = site.try_join("b", "new").unwrap();
    assert_eq!(site.publish(&b, "4"), 4);
    assert_eq!(site.receive(&b, "--after 2 --limit 2"), "34");
}

#[test]
fn a_session_that_ran_alone_does_not_take_over_a_new_stream() {
    let site = Site::new(need!(Nats));
    let [a, b] = ["a", "b"].map(|node| site.join_session(node).unwrap());
    let first = submit(&a);
    drop((a, b));
    site.take_over("a").unwrap();
    let a = site.session_alone("a").unwrap();
    (0..9).for_each(|_| _ = submit(&a));
    drop(a);

    site.take_over("b --force").unwrap();
    let b = site.join_session("b").unwrap();
    assert_eq!(first.until(submit(&b)), 1);
    site.delete_stream("echo");
    assert_refused(site.join_session("a"), "First save the commands");
    assert_refused(site.session_alone("a"), "belongs to a node");
    assert_eq!(first.until(submit(&b)), 2);
}
