//! An operator restores the stream from a backup, or edits its configuration.

use futures_util::StreamExt as _;
use serde_json::json;
use strandline_core::cluster::Label;

use super::*;

#[test]
fn a_restored_stream_waits_for_all_nodes_and_gets_all_acknowledged_events() {
    let site = Site::new(need!(Nats));
    let [a, b, c] = site.join_all(["a", "b", "c"]);
    site.wait_for_roster("a, b, c");
    site.publish(&a, "1");
    assert_eq!([&b, &c].map(|node| site.ids(node, 1)), ["1"; 2]);
    let backup = site.back_up_stream();
    drop((a, b));
    assert_eq!(site.publish(&c, "2"), 2);
    drop(c);
    site.restore_stream(&backup);

    assert_refused(site.take_over("a"), "the stream was restored");
    let waiting = ["a", "b"].map(|node| (node, site.start(node)));
    let waiting = waiting.map(|(node, mut waiting)| {
        let reason = site.wait_for_reason(node, &mut waiting, "the missing node `c`");
        assert!(reason.contains("not the stream that this directory has last served"), "{reason}");
        (node, waiting)
    });
    assert_refused(site.status(), "the missing node `c`");

    let c = site.start("c");
    let [a, b] = waiting.map(|(node, waiting)| site.listening(node, waiting).unwrap());
    assert_eq!(site.publish(&a, "3"), 3);
    let c = site.listening("c", c).unwrap();
    assert_eq!([&a, &b, &c].map(|node| site.ids(node, 3)), ["123"; 3]);
    site.wait_for_roster("a, b, c");
}

#[test]
fn running_nodes_append_what_a_restored_stream_lacks() {
    let site = Site::new(need!(Nats));
    let [a, b] = site.join_all(["a", "b"]);
    site.publish(&a, "1");
    let backup = site.back_up_stream();
    site.publish(&b, "2");
    site.restore_stream(&backup);

    assert_eq!(site.publish(&a, "3"), 3);
    assert_eq!([&a, &b].map(|node| site.ids(node, 3)), ["123"; 2]);
    site.wait_for_roster("a, b");
}

#[test]
fn a_running_node_waits_for_a_stopped_one_if_the_restored_stream_ends_where_it_has_read() {
    let site = Site::new(need!(Nats));
    let [mut a, b] = site.join_all(["a", "b"]);
    site.wait_for_roster("a, b");
    site.publish(&a, "1");
    let backup = site.back_up_stream();
    drop(b);
    site.restore_stream(&backup);

    site.wait_for_reason("a", &mut a, "the missing node `b`");
    assert!(a.get("/readyz").starts_with("503"));
    let b = site.join("b");
    assert_eq!(site.publish(&a, "2"), 2);
    assert_eq!(site.ids(&b, 2), "12");
}

#[test]
fn edited_metadata_neither_prevents_nor_undoes_a_takeover() {
    let site = Site::new(need!(Nats));
    site.stop_with_a_behind();
    let before = site.metadata();
    site.set_metadata(json!({ "owner": "ops" }));
    let edited = site.metadata();
    let taken = site.take_over("a").unwrap();
    assert!(taken.contains("after number 2") && !taken.contains("given up"), "{taken}");
    assert_eq!(site.metadata(), edited);

    for metadata in [before, json!({ "owner": "ops" })] {
        site.set_metadata(metadata);
        assert_refused(site.try_join("b", "bus"), "node `a` has taken over");
        assert_refused(site.serve("b", ""), "belongs to a node");
        assert_refused(site.status(), "has taken over");
    }
    assert_refused(site.take_over("b"), "node `a` has taken over");
    site.record("a", "3").unwrap();

    let [_a, b] = ["a", "b"].map(|node| site.join(node));
    assert_eq!(site.publish(&b, "4"), 4);
    assert_eq!(site.ids(&b, 4), "1234");
    site.wait_for_roster("a, b");
    assert_eq!(site.metadata()["owner"], "ops");
}

#[test]
fn a_restart_of_the_nodes_does_not_update_the_stream() {
    const UPDATE: &str = "$JS.API.STREAM.UPDATE.bus";
    const PROBE: &str = "probe";

    let site = Site::new(need!(Nats));
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let addresses = site.servers.addresses();
    let client = runtime.block_on(async_nats::connect(addresses.split(',').next().unwrap())).unwrap();
    let mut updates = runtime.block_on(client.subscribe(UPDATE)).unwrap();
    // The servers refuse the probe. It shows that the subscriber has got the earlier requests.
    let mut count_updates = || {
        runtime.block_on(async {
            client.publish(UPDATE, PROBE.into()).await.unwrap();
            let earlier = updates.by_ref().take_while(|update| std::future::ready(update.payload != PROBE));
            tokio::time::timeout(PATIENCE, earlier.count()).await.unwrap()
        })
    };

    let nodes = ["a", "b"].map(|node| site.join(node));
    wait_until("the metadata lists both nodes", || {
        let metadata = site.metadata();
        let label = Label::parse(0, metadata[Label::KEY].as_str());
        label.register.seats().count() == 2
    });
    site.wait_for_roster("a, b");
    nodes.into_iter().for_each(Serving::terminate);
    assert_ne!(count_updates(), 0);

    let [a, b] = site.join_all(["a", "b"]);
    site.publish(&a, "1");
    drop(a);
    let a = site.join("a");
    site.wait_for_roster("a, b");
    [a, b].into_iter().for_each(Serving::terminate);
    assert_eq!(count_updates(), 0);
}
