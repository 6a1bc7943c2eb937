//! One directory continues a stopped cluster: alone, after an erasure, or on other servers.

use super::*;

/// The account `test` needs no login.
const ACCOUNTS: &str = "accounts {
    live { jetstream: enabled, users: [{ user: live, password: example }] }
    test { jetstream: enabled, users: [{ user: test, password: example }] }
}
no_auth_user: test
";

#[test]
fn a_node_that_is_behind_goes_alone_only_after_a_takeover_and_returns() {
    let site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    assert_refused(site.serve("a", ""), "belongs to a node");
    assert_refused(site.run("record a", "7\n"), "belongs to a node");

    let taken = site.take_over("a").unwrap();
    assert!(taken.contains("continues the cluster bus after number 2"), "{taken}");
    let single = site.serve("a", "").unwrap();
    assert_eq!(site.publish(&single, "3"), 3);
    assert_refused(site.try_join("b", "bus"), "node `a` has taken over");
    assert_refused(site.serve("b", ""), "belongs to a node");
    assert_refused(site.take_over("b"), "node `a` has taken over");
    assert_refused(site.status(), "node `a` has taken over");
    assert_eq!(site.publish(&single, "4"), 4);
    single.terminate();

    let [a, b] = ["a", "b"].map(|node| site.join(node));
    assert_eq!(site.publish(&b, "5"), 5);
    assert_eq!([&a, &b].map(|node| site.ids(node, 5)), ["12345"; 2]);
    wait_until("the cluster is healthy", || site.status().is_ok());
}

#[test]
fn a_takeover_keeps_the_roster_and_a_lost_stream_lets_no_node_run_alone() {
    let site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    site.take_over("a").unwrap();
    site.join("a").terminate();
    assert_eq!(site.publish(&site.join("b"), "3"), 3);
    site.delete_stream("bus");

    assert_refused(site.record("a", "x"), "belongs to a node");
    assert_refused(site.serve("a", ""), "belongs to a node");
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
    single.terminate();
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

    // The first takeover has ended, so another erasure needs a new one.
    assert_refused(site.run("erase a --event 2 --yes", ""), "belongs to a node");
    site.take_over("a").unwrap();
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
    let _old = std::mem::replace(&mut site.servers, Servers::start(need!(Nats), "always"));
    drop(site.start_waiting("a", "where a missing node may still give out numbers"));

    // The new servers lack the stream, so the command uses the old ones, and gives up nothing.
    let taken = site.take_over(&format!("a --force --servers {}", site.servers.addresses())).unwrap();
    assert!(taken.contains("after number 2") && !taken.contains("given up"), "{taken}");
    let a = site.join("a");
    assert_eq!(site.publish(&a, "3"), 3);
    assert_refused(site.serve("b", &old_flags), "node `a` has taken over");
    let b = site.join("b");
    assert_eq!(site.ids(&b, 3), "123");
}

#[test]
fn a_cluster_of_the_same_name_in_another_account_does_not_prevent_an_erasure() {
    let servers = Servers::start_with(need!(Nats), 3, &[("", ACCOUNTS)]);
    let site = Site::on(servers);
    fs::write(site.root.path().join("secret"), "example\n").unwrap();
    let flags = site.node_flags("live", "bus") + " --nats-user live --nats-password-file secret";
    let live = site.serve("live", &flags).unwrap();
    site.publish(&live, "1");
    site.copy("live", "copy-of-live");
    site.publish(&site.join("test"), "1");

    site.take_over("test").unwrap();
    assert_refused(site.run("erase test --event 1 --yes", ""), "the stream `bus` would keep");
    site.delete_stream("bus");
    site.erase("test", 1);
    assert_refused(site.run("erase copy-of-live --event 1 --yes", ""), "is a copy");
    assert_eq!(site.publish(&live, "2"), 2);
}
