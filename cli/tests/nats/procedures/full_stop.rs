//! A cluster remembers its nodes while all of them are stopped.

use serde_json::json;
use strandline_testkit::ReservedPort;

use super::*;

#[test]
fn a_new_stream_waits_for_all_nodes_and_says_so() {
    let site = Site::new(need!(Nats));
    let [a, b, c] = ["a", "b", "c"].map(|node| site.join(node));
    site.wait_for_roster("a, b, c");
    let status = site.run(&format!("cluster status bus --json --servers {}", site.servers.addresses()), "");
    assert_eq!(
        status.unwrap().parse::<Value>().unwrap()["roster"],
        json!({ "nodes": ["a", "b", "c"], "protected": true })
    );
    for (count, node) in (1..).zip([a, b, c]) {
        site.publish(&node, &count.to_string());
        site.ids(&node, count);
    }
    site.delete_stream("bus");

    let b = site.start_waiting("b", "the missing nodes `a`, `c`");
    assert_refused(site.take_over("a"), "start all nodes");
    assert_refused(site.take_over("a --force"), "node `b` runs, and has events that this directory lacks");

    let port = ReservedPort::take();
    let mut a = site.spawn(&port.address().to_string(), "a", &site.node_flags("a", "bus"));
    a.url = format!("http://{}", port.address());
    let explains = |text: &str| {
        let parts = ["missing node `c`", "node `b` is furthest, at number 2", "strandline cluster status"];
        parts.iter().all(|part| text.contains(part))
    };
    wait_until("the log explains the wait", || explains(&site.log("a")));
    wait_until("the status explains the wait", || explains(&site.status().unwrap_err()));
    wait_until("the answer explains the wait", || {
        let answer = a.request("POST /v1/events", "*/*", &event("early"));
        assert!(answer.starts_with("503"), "{answer}");
        explains(&answer)
    });

    let c = site.join("c");
    let a = site.listening("a", a).unwrap();
    let b = site.listening("b", b).unwrap();
    assert_eq!(site.publish(&a, "4"), 4);
    assert_eq!([a, b, c].each_ref().map(|node| site.ids(node, 4)), ["1234"; 3]);
}

#[test]
fn a_replaced_node_is_not_awaited_and_a_lost_one_needs_force() {
    let site = Site::new(need!(Nats));
    let [a, b, c] = ["a", "b", "c"].map(|node| site.join(node));
    site.publish(&a, "1");
    drop(c);
    site.copy("a", "new-c");
    let c = site.serve("new-c", &site.node_flags("c", "bus")).unwrap();
    site.wait_for_roster("a, b, c");
    drop((a, b, c));
    site.delete_stream("bus");

    let starting = ["a", "b"].map(|node| (node, site.start_waiting(node, "the missing node")));
    let c = site.serve("new-c", &site.node_flags("c", "bus")).unwrap();
    let [a, b] = starting.map(|(node, waiting)| site.listening(node, waiting).unwrap());
    assert_eq!(site.publish(&c, "2"), 2);
    assert_eq!([&a, &b].map(|node| site.ids(node, 2)), ["12"; 2]);
    drop((a, b));
    assert_eq!(site.publish(&c, "lost"), 3);
    drop(c);
    site.delete_stream("bus");

    let b = site.start_waiting("b", "the missing nodes `a`, `c`");
    let forced = site.take_over("a --force").unwrap();
    assert!(forced.contains("given up: any numbers after 2 that only these nodes have: c\n"), "{forced}");
    let a = site.join("a");
    let b = site.listening("b", b).unwrap();
    assert_eq!(site.publish(&b, "3"), 3);
    assert_eq!(site.ids(&a, 3), "123");
    assert_refused(site.serve("new-c", &site.node_flags("c", "bus")), "First save the events");
}

#[test]
fn an_old_directory_is_refused_after_a_restore_although_the_last_events_are_equal() {
    let site = Site::new(need!(Nats));
    let append = |node: &Serving, ids: [&str; 3]| {
        for id in ids {
            let line = json!({ "type": "sold", "source": "/shop", "time": 1, "text": id });
            let body = json!({ "append": { "id": format!("{id:0>32}"), "events": [line] } });
            let answer = node.send("POST /v1/store", "application/json", "*/*", &body.to_string());
            assert!(answer.contains("\"stored\""), "{answer}");
        }
    };
    let flags = |node| site.node_flags(node, "bus") + " --max-size none";
    let old = site.serve("old", &flags("old")).unwrap();
    site.publish(&old, "1");
    site.copy("old", "restored");
    append(&old, ["2", "3", "4"]);
    drop(old);
    site.delete_stream("bus");

    site.take_over("restored --force").unwrap();
    let restored = site.serve("restored", &flags("restored")).unwrap();
    append(&restored, ["7", "3", "4"]);
    let last_events = |directory| site.run(&format!("export {directory} --after 2"), "").unwrap();
    assert_eq!(last_events("old"), last_events("restored"));
    assert_refused(site.serve("old", &flags("old")), "event 2 in the journal differs");
    assert_eq!(site.publish(&restored, "5"), 5);
}

#[test]
fn a_session_waits_for_all_nodes_and_is_taken_over() {
    let site = Site::new(need!(Nats));
    let [a, b] = ["a", "b"].map(|node| site.join_session(node).unwrap());
    let first = submit(&a);
    drop(a);
    submit(&b);
    drop(b);
    site.delete_stream("echo");

    let directory = Directory::open(site.root.path().join("a")).unwrap();
    let settings = NatsSettings { monitors: site.servers.monitors(), ..NatsSettings::default() };
    let cluster = connect(&site.servers.addresses(), connect_options(), ("echo", "a"), settings).unwrap();
    let waiting = std::thread::spawn(move || cluster.session(&directory, b"", SessionSettings::default()));
    wait_until("the status explains the wait", || {
        let status = site.run(&format!("cluster status echo --servers {}", site.servers.addresses()), "");
        status.unwrap_err().contains("the missing node `b`")
    });
    let b = site.join_session("b").unwrap();
    let a = waiting.join().unwrap().unwrap();
    assert_eq!(first.until(submit(&a)), 2);
    drop(a);
    assert_eq!(first.until(submit(&b)), 3);
    drop(b);

    site.take_over("b").unwrap();
    assert_refused(site.join_session("a"), "node `b` has taken over");
    assert_eq!(first.until(submit(&site.session_alone("b").unwrap())), 4);
    let b = site.join_session("b").unwrap();
    assert_eq!(first.until(submit(&b)), 5);
    assert_eq!(first.until(submit(&site.join_session("a").unwrap())), 6);
}
