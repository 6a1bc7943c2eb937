//! One directory continues a stopped cluster: alone, after an erasure, or on other servers.

use super::*;

/// The account `test` needs no login.
const ACCOUNTS: &str = "accounts {
    live { jetstream: enabled, users: [{ user: live, password: example }] }
    test { jetstream: enabled, users: [{ user: test, password: example }] }
}
no_auth_user: test
";

/// Stops a node as its service does.
fn terminate(mut node: Serving) {
    assert!(strandline_testkit::signal("-TERM", node.child.id()));
    node.child.wait().unwrap();
}

impl Site {
    /// Stops the nodes `a` and `b`, which have the events up to 1 and 2.
    fn stop_with_a_behind(&self) {
        let [a, b] = ["a", "b"].map(|node| self.join(node));
        self.publish(&a, "1");
        terminate(a);
        self.publish(&b, "2");
        assert_refused(self.take_over("a"), "nodes of the cluster are running (`b`)");
        terminate(b);
    }

    /// Erases an event. Some servers show a deleted stream a little longer.
    fn erase(&self, directory: &str, number: u64) {
        let line = format!("erase {directory} --event {number} --yes");
        wait_until("the event is erased", || self.run(&line, "").is_ok());
    }
}

#[test]
fn a_node_that_is_behind_goes_alone_only_after_a_takeover_and_returns() {
    let site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    assert_refused(site.serve("a", ""), "the stream `bus` has events up to 2");
    assert_refused(site.run("record a", "7\n"), "the stream `bus` has events up to 2");

    let taken = site.take_over("a").unwrap();
    assert!(taken.contains("continues the cluster bus after number 2"), "{taken}");
    let single = site.serve("a", "").unwrap();
    assert_eq!(site.publish(&single, "3"), 3);
    assert_refused(site.try_join("b", "bus"), "node `a` has taken over");
    assert_refused(site.serve("b", ""), "node `a` has taken over");
    assert_refused(site.take_over("b"), "node `a` has taken over");
    assert_refused(site.status(), "node a has taken over");
    assert_eq!(site.publish(&single, "4"), 4);
    terminate(single);

    let [a, b] = ["a", "b"].map(|node| site.join(node));
    assert_eq!(site.publish(&b, "5"), 5);
    assert_eq!([&a, &b].map(|node| site.ids(node, 5)), ["12345"; 2]);
    wait_until("the cluster is healthy", || site.status().is_ok());
}

#[test]
fn only_the_backup_of_a_node_that_is_behind_names_the_numbers_that_it_lacks() {
    let site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    let warnings = |node| {
        let output = site.command(&format!("backup {node} --to {node}-copy")).output().unwrap();
        assert!(output.status.success());
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(warnings("a").contains("lacks at least the numbers from 2 to 2"));
    assert!(!warnings("b").contains("lacks"));
}

#[test]
fn a_takeover_keeps_the_roster_and_a_lost_stream_lets_no_node_run_alone() {
    let site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    site.take_over("a").unwrap();
    terminate(site.join("a"));
    assert_eq!(site.publish(&site.join("b"), "3"), 3);
    site.delete_stream("bus");

    // Some servers show a deleted stream a little longer.
    let is_refused = || site.run("record a", "").is_err_and(|why| why.contains("the stream `bus` is lost"));
    wait_until("a writer is refused", is_refused);
    assert_refused(site.serve("a", ""), "the stream `bus` is lost");
    let a = site.start_waiting("a", "the missing node `b`");
    let _b = site.join("b");
    assert_eq!(site.ids(&site.listening("a", a).unwrap(), 3), "123");
}

#[test]
fn a_retired_node_does_not_displace_the_single_server_after_the_stream_is_deleted() {
    let site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    site.take_over("a").unwrap();
    let single = site.serve("a", "").unwrap();
    site.delete_stream("bus");

    let b = site.start_waiting("b", "the missing node `a`");
    assert_eq!(site.publish(&single, "3"), 3);
    assert!(single.get("/readyz").starts_with("200"));
    terminate(single);
    assert_eq!(site.publish(&site.serve("a", "").unwrap(), "4"), 4);

    let _a = site.join("a");
    let b = site.listening("b", b).unwrap();
    assert_eq!(site.publish(&b, "5"), 5);
    assert_eq!(site.ids(&b, 5), "12345");
}

#[test]
fn an_erasure_keeps_the_events_of_the_others_and_no_old_directory_undoes_it() {
    let site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    site.take_over("a").unwrap();
    site.delete_stream("bus");
    site.erase("a", 1);

    let b = site.start_waiting("b", "the missing node `a`");
    let a = site.join("a");
    assert_refused(site.listening("b", b), "start the erased node first");
    assert_eq!(site.receive(&a, "--after 1 --limit 1"), "2");
    site.copy("a", "c");
    drop((site.join("c"), a));

    // The erased directory also begins the stream without a takeover.
    site.delete_stream("bus");
    site.erase("a", 2);
    let c = site.start_waiting("c", "the missing node `a`");
    let a = site.join("a");
    assert_refused(site.listening("c", c), "start the erased node first");
    assert_eq!(site.publish(&a, "5"), 5);
}

#[test]
fn a_node_with_the_old_flags_does_not_continue_a_cluster_that_has_moved() {
    let mut site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    let old_flags = site.node_flags("b", "bus");
    let old = std::mem::replace(&mut site.servers, Servers::start(need!(Nats), "always"));
    drop(site.start_waiting("a", "the missing node `b`"));
    assert_refused(site.take_over("a --force"), "still exists on those of the directory");

    site.run(&format!("cluster takeover a --servers {}", old.addresses()), "").unwrap();
    let a = site.join("a");
    assert_eq!(site.publish(&a, "3"), 3);
    assert_refused(site.serve("b", &old_flags), "node `a` has taken over");
    let b = site.join("b");
    assert_eq!(site.ids(&b, 3), "123");
}

#[test]
fn a_cluster_of_the_same_name_in_another_account_does_not_prevent_an_erasure() {
    let servers = Servers::start_with(need!(Nats), 3, &[("", ACCOUNTS)]);
    let site = Site { servers, root: TempDir::new().unwrap() };
    fs::write(site.root.path().join("secret"), "example\n").unwrap();
    let flags = site.node_flags("live", "bus") + " --nats-user live --nats-password-file secret";
    let live = site.serve("live", &flags).unwrap();
    site.publish(&live, "1");
    site.copy("live", "copy-of-live");
    site.publish(&site.join("test"), "1");

    assert_refused(site.run("erase test --event 1 --yes", ""), "the stream `bus` would keep");
    site.delete_stream("bus");
    site.erase("test", 1);
    assert_refused(site.run("erase copy-of-live --event 1 --yes", ""), "its running nodes (live)");
    assert_eq!(site.publish(&live, "2"), 2);
}
