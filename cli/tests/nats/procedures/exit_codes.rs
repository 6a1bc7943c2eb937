//! `cluster status` and `backup` succeed only if nothing is missing.

use super::*;

impl Site {
    #[track_caller]
    fn assert_status_fails(&self, flags: &str, problem: &str) {
        let line = format!("cluster status bus --servers {} {flags}", self.servers.addresses());
        let output = self.command(&line).output().unwrap();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert!(String::from_utf8_lossy(&output.stderr).contains(problem), "{output:?}");
    }
}

#[test]
fn the_status_fails_while_a_node_of_the_roster_is_absent_after_a_full_stop() {
    let site = Site::new(need!(Nats));
    let nodes = site.join_all(["a", "b", "c"]);
    site.wait_for_roster("a, b, c");
    drop(nodes);

    let [a, _b] = site.join_all(["a", "b"]);
    wait_until("node a misses node c", || a.get("/metrics").contains("strandline_cluster_nodes_missing 1"));
    site.assert_status_fails("", "node c is missing");
    site.assert_status_fails("--nodes 2", "node c is missing");
    let _c = site.join("c");
    site.wait_for_roster("a, b, c");
}

#[test]
fn a_backup_exits_with_3_unless_its_node_is_ready_or_has_taken_over() {
    let site = Site::new(need!(Nats));
    let [a, b] = ["a", "b"].map(|node| site.join(node));
    site.publish(&a, "1");
    site.ids(&b, 1);
    wait_until("the backup of a ready node succeeds", || site.back_up("a", "ready") == 0);
    a.terminate();
    drop(b);
    for (node, backup) in [("a", "stopped"), ("b", "killed")] {
        assert_eq!(site.back_up(node, backup), 3);
        assert_eq!(site.stored_ids(backup), "1");
    }
    assert_eq!(site.back_up("stopped", "second-hand"), 0);

    site.take_over("a").unwrap();
    assert_eq!(site.back_up("a", "taken-over"), 0);
    site.assert_status_fails("", "node `a` has taken over");

    site.delete_stream("bus");
    let _b = site.start_waiting("b", "the missing node `a`");
    assert_eq!(site.back_up("b", "waiting"), 3);
    assert_eq!(site.stored_ids("waiting"), "1");

    let session = site.join_session("session").unwrap();
    submit(&session);
    wait_until("the backup of a ready session succeeds", || site.back_up("session", "running-session") == 0);
    drop(session);
    assert_eq!(site.back_up("session", "closed-session"), 3);
}
