//! Walks the procedures and failures of `docs/cluster.md`.

mod forks;
mod full_stop;
mod rescue;
mod takeover;

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::Value;
use strandline_cluster::{Cluster, ClusterOpenError, ReplicatedSession};

use super::*;

/// Three servers, and a directory with the buses of the nodes.
struct Site {
    servers: Servers,
    root: TempDir,
}

/// A process of `serve`, which is killed when it is dropped.
struct Serving {
    child: Child,
    url: String,
}

impl Drop for Serving {
    fn drop(&mut self) {
        let _ = (self.child.kill(), self.child.wait());
    }
}

fn event(id: &str) -> String {
    format!(r#"{{"specversion":"1.0","id":"{id}","source":"/shop","type":"order"}}"#)
}

#[track_caller]
fn assert_refused<T>(result: Result<T, impl ToString>, part: &str) {
    let message = result.err().expect("a refusal").to_string();
    assert!(message.contains(part), "{message}");
}

impl Serving {
    fn request(&self, line: &str, accept: &str, body: &str) -> String {
        self.send(line, "application/cloudevents+json", accept, body)
    }

    /// Returns the answer from its status on.
    fn send(&self, line: &str, media_type: &str, accept: &str, body: &str) -> String {
        let (mut stream, mut answer) =
            (TcpStream::connect(&self.url["http://".len()..]).unwrap(), String::new());
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let head = format!("Host: localhost\r\nConnection: close\r\nContent-Type: {media_type}");
        write!(
            stream,
            "{line} HTTP/1.1\r\n{head}\r\nAccept: {accept}\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )
        .unwrap();
        stream.read_to_string(&mut answer).unwrap();
        answer.split_off("HTTP/1.1 ".len())
    }

    fn get(&self, path: &str) -> String {
        self.request(&format!("GET {path}"), "application/cloudevents-batch+json", "")
    }
}

impl Site {
    fn new(program: std::path::PathBuf) -> Self {
        Self { servers: Servers::start(program, "always"), root: TempDir::new().unwrap() }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = strandline(&line.split_whitespace().collect::<Vec<_>>());
        command
            .current_dir(self.root.path())
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        command
    }

    /// Returns the output, or the messages after a failure.
    fn run(&self, line: &str, input: &str) -> Result<String, String> {
        let mut child = self.command(line).spawn().unwrap();
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
        if status.success() {
            Ok(String::from_utf8(stdout).unwrap())
        } else {
            Err(String::from_utf8(stderr).unwrap())
        }
    }

    fn log(&self, node: &str) -> String {
        fs::read_to_string(self.root.path().join(format!("{node}.log"))).unwrap()
    }

    fn serve(&self, node: &str, flags: &str) -> Result<Serving, String> {
        self.serve_at("127.0.0.1:0", node, flags)
    }

    /// Starts a server without waiting for its URL.
    fn spawn(&self, address: &str, node: &str, flags: &str) -> Serving {
        let log = File::create(self.root.path().join(format!("{node}.log"))).unwrap();
        let child =
            self.command(&format!("serve {node} --listen {address} {flags}")).stderr(log).spawn().unwrap();
        Serving { child, url: String::new() }
    }

    fn serve_at(&self, address: &str, node: &str, flags: &str) -> Result<Serving, String> {
        self.listening(node, self.spawn(address, node, flags))
    }

    /// Waits until a server has its URL, or has ended.
    fn listening(&self, node: &str, mut serving: Serving) -> Result<Serving, String> {
        let line = BufReader::new(serving.child.stdout.take().unwrap())
            .lines()
            .next()
            .map(Result::unwrap)
            .unwrap_or_default();
        serving.url = line.replace("listening on ", "");
        if line.is_empty() { Err(self.log(node)) } else { Ok(serving) }
    }

    fn try_join(&self, node: &str, cluster: &str) -> Result<Serving, String> {
        self.serve(node, &self.node_flags(node, cluster))
    }

    fn node_flags(&self, node: &str, cluster: &str) -> String {
        let (servers, monitors) = (self.servers.addresses(), self.servers.monitors().join(","));
        format!(
            "--servers {servers} --monitors {monitors} --node {node} --cluster {cluster} --stream-size 16MiB"
        )
    }

    fn join(&self, node: &str) -> Serving {
        self.try_join(node, "bus").unwrap()
    }

    /// Starts a node, and waits until it logs this reason to wait.
    fn start_waiting(&self, node: &str, reason: &str) -> Serving {
        let mut waiting = self.spawn("127.0.0.1:0", node, &self.node_flags(node, "bus"));
        wait_until("the node waits", || {
            assert!(waiting.child.try_wait().unwrap().is_none(), "{}", self.log(node));
            self.log(node).contains(reason)
        });
        waiting
    }

    fn take_over(&self, directory_and_flags: &str) -> Result<String, String> {
        self.run(
            &format!("cluster takeover {directory_and_flags} --servers {}", self.servers.addresses()),
            "",
        )
    }

    fn status(&self) -> Result<String, String> {
        self.run(&format!("cluster status bus --servers {}", self.servers.addresses()), "")
    }

    fn publish(&self, node: &Serving, id: &str) -> Value {
        self.run(&format!("pub {}", node.url), &(event(id) + "\n")).unwrap().parse::<Value>().unwrap()["last"]
            .take()
    }

    /// Returns the ids of the events that `sub` receives.
    fn receive(&self, node: &Serving, flags: &str) -> String {
        let lines = self.run(&format!("sub {} {flags}", node.url), "").unwrap();
        lines
            .lines()
            .map(|line| line.parse::<Value>().unwrap()["event"]["id"].as_str().unwrap().to_owned())
            .collect()
    }

    /// Waits until a node has this many events, and returns their ids.
    fn ids(&self, node: &Serving, count: usize) -> String {
        self.receive(node, &format!("--after 0 --limit {count}"))
    }

    fn delete_stream(&self, name: &str) {
        let (runtime, addresses) = (tokio::runtime::Runtime::new().unwrap(), self.servers.addresses());
        // The servers ignore the request while they elect a leader.
        wait_until("the stream is deleted", || {
            runtime.block_on(async {
                let client = async_nats::connect(addresses.split(',').next().unwrap()).await.unwrap();
                jetstream::new(client)
                    .delete_stream(name)
                    .await
                    .err()
                    .is_none_or(|error| error.to_string().contains("not found"))
            })
        });
    }

    /// Opens the session of a node without the cluster.
    fn session_alone(&self, node: &str) -> Result<ReplicatedSession<Echo>, ClusterOpenError> {
        let directory = Directory::open(self.root.path().join(node)).unwrap();
        Cluster::alone().unwrap().session(&directory, b"", SessionSettings::default())
    }

    fn join_session(&self, node: &str) -> Result<ReplicatedSession<Echo>, ClusterOpenError> {
        let directory = Directory::open(self.root.path().join(node)).unwrap();
        let settings = NatsSettings { monitors: self.servers.monitors(), ..NatsSettings::default() };
        let cluster = connect(&self.servers.addresses(), connect_options(), ("echo", node), settings);
        cluster.unwrap().session(&directory, b"", SessionSettings::default())
    }

    fn copy(&self, from: &str, to: &str) {
        self.run(&format!("backup {from} --to {to}-copy"), "").unwrap();
        self.run(&format!("restore {to}-copy --to {to}"), "").unwrap();
    }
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
    let refusals = ["record a", "ack a old 2 --force", "subscriptions a --remove old"]
        .map(|line| site.run(line, "7\n").err());
    for refused in refusals.into_iter().chain([site.serve("a", "").err(), site.try_join("a", "typo").err()]) {
        assert!(refused.as_ref().unwrap().contains("running (b)"), "{refused:?}");
    }
    wait_until("the status reports a missing node", || {
        site.status().is_err_and(|problems| problems.contains("--nodes"))
    });
    assert!(b.get("/metrics").contains("strandline_cluster_nodes_missing 1"));
    drop(b);

    site.run("subscriptions a --remove old", "").unwrap();
    let a = site.serve("a", "").unwrap();
    wait_until("the node continues alone", || site.log("a").contains("continues alone from number 3"));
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
    site.publish(&site.join("a"), "1");
    assert_eq!(site.publish(&site.serve("a", "").unwrap(), "x"), 2);
    site.run("record a", &(event("y") + "\n")).unwrap();
    let b = site.join("b");
    assert_eq!(site.publish(&b, "2"), 2);
    assert!(site.try_join("a", "bus").err().unwrap().contains("First save the events"));
    // The longer journal does not win in a new stream either, nor does its copy.
    site.copy("a", "d");
    assert!(site.try_join("d", "bus").is_err());
    site.delete_stream("bus");
    assert!(site.try_join("d", "bus").err().unwrap().contains("First save the events"));
    assert!(site.try_join("a", "bus").err().unwrap().contains("First save the events"));
    site.run("backup a --to saved", "").unwrap();
    assert!(site.log("a").contains("ran alone from number 2"));
    for line in site.run("export saved --after 1", "").unwrap().lines() {
        site.run(&format!("pub {}", b.url), &format!("{}\n", line.parse::<Value>().unwrap()["data"]))
            .unwrap();
    }
    site.copy("b", "c");
    assert!(site.serve("c", "").err().unwrap().contains("running (b)"));
    assert_eq!(site.receive(&site.join("c"), "--after 0 --limit 4"), "12xy");
}

#[test]
fn a_subscriber_that_comes_from_a_lone_node_gets_the_events_of_the_cluster() {
    let site = Site::new(need!(Nats));
    let a = site.join("a");
    site.publish(&a, "1");
    assert_eq!(site.receive(&a, "--durable billing --after 0 --limit 1"), "1");
    drop(a);
    // With this file, the server would refuse events when the cluster returns.
    fs::remove_file(site.root.path().join("a/cluster-membership")).unwrap();
    let (alone, b) = (site.serve("a", "").unwrap(), site.join("b"));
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
    wait_until("the session opens alone", || site.session_alone("a").is_ok());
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
    site.run("record a", &(event("2") + "\n" + &event("3") + "\n")).unwrap();
    EventBus::open(site.root.path().join("a")).unwrap().trim_to(Seq::new(3)).unwrap();
    assert!(site.try_join("a", "bus").err().unwrap().contains("--cluster"));
    let _a = site.try_join("a", "new").unwrap();
    site.copy("a", "b");
    let b = site.try_join("b", "new").unwrap();
    assert_eq!(site.publish(&b, "4"), 4);
    assert_eq!(site.receive(&b, "--after 2 --limit 2"), "34");
}

#[test]
fn a_session_that_ran_alone_does_not_take_over_a_new_stream() {
    let site = Site::new(need!(Nats));
    let (alone, join) = (|| site.session_alone("a"), |node| site.join_session(node));
    let first = submit(&join("a").unwrap());
    let a = alone().unwrap();
    (0..9).for_each(|_| _ = submit(&a));
    drop(a);
    let b = join("b").unwrap();
    assert_eq!(first.until(submit(&b)), 1);
    assert!(alone().err().unwrap().to_string().contains("running (b)"));
    site.delete_stream("echo");
    assert!(join("a").err().unwrap().to_string().contains("First save the commands"));
    assert_eq!(first.until(submit(&b)), 2);
}
