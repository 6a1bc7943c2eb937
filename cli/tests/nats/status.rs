//! `cluster status` reports each kind of trouble. The test sends the reports of the nodes itself.

use std::time::{Duration, Instant};

use async_nats::jetstream::{self, stream::Config};
use strandline::Seq;
use strandline_cluster::core::{Checked, Condition, Health, Membership, Registrar, Role, Status};
use strandline_cluster::nats::{NatsSettings, connect_options, open};
use strandline_core::base::Monotonic;
use strandline_testkit::{PATIENCE, Servers, need};
use tokio::sync::watch;

use crate::strandline;

/// Creates the stream `shop`, a node that reports the returned health, and a node that is always ready.
async fn start(servers: &Servers) -> (jetstream::Context, watch::Sender<Health>) {
    let settings = NatsSettings { monitors: servers.monitors(), ..NatsSettings::default() };
    open(&servers.addresses(), connect_options(), "shop", &settings).await.unwrap();
    let client = connect_options().connect(servers.addresses().split(',').next().unwrap()).await.unwrap();
    let (context, (sender, health)) =
        (jetstream::new(client.clone()), watch::channel(Health::new(Condition::Ready, "")));
    let status = |node: &str| {
        let (role, position, checked) = (Role::Peer, Seq::new(1), Checked::default());
        Status { node: node.into(), instance: 1, epoch: 0, role, position, journal_end: position, checked }
    };
    let report = move |node: &str, mut health: Health| {
        let membership = Membership::outside();
        let registrar = Registrar::new(node, &membership, &membership.address, 1, 1);
        registrar.report(Monotonic::default(), &status(node), &mut health)
    };
    tokio::spawn(async move {
        loop {
            let messages =
                [report("a\x1b", health.borrow().clone()), report("b", Health::new(Condition::Ready, ""))];
            for message in messages {
                let _ = client.publish("shop.nodes", message).await;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    });
    (context, sender)
}

/// Waits until the command has this exit code, and prints all `parts`.
#[track_caller]
fn expect(servers: &Servers, flags: &[&str], code: i32, parts: &[&str]) {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let output = strandline(&["cluster", "status", "shop", "--servers", &servers.addresses()])
            .args(flags)
            .output()
            .unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(!text.contains('\x1b'), "{text:?}");
        if output.status.code() == Some(code) && parts.iter().all(|part| text.contains(part)) {
            return;
        }
        assert!(Instant::now() < deadline, "{text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trouble_of_nodes_and_servers_is_shown() {
    let mut servers = Servers::start(need!(Nats), "always");
    let (_, health) = start(&servers).await;
    expect(&servers, &[], 0, &["ready", "roster: unknown"]);
    expect(&servers, &["--nodes", "2"], 0, &[]);
    expect(&servers, &["--nodes", "3"], 1, &["only 2 of 3 nodes"]);
    health.send_modify(|health| health.warning = Some("look".into()));
    expect(&servers, &["--nodes", "2"], 1, &["warns: look"]);
    health.send_replace(Health::new(Condition::DiskFull, "no space\x1b"));
    expect(&servers, &["--json"], 1, &[r#""condition":"disk_full""#, "is not ready: no space"]);
    (1..3).for_each(|server| servers.kill(server));
    expect(&servers, &[], 1, &["no leader with a quorum", "disk_full"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_trouble_of_the_stream_is_shown() {
    let servers = Servers::start(need!(Nats), "always");
    let (context, _health) = start(&servers).await;
    for _ in 0..3 {
        context.publish("shop.log.0", vec![0; 1_000].into()).await.unwrap().await.unwrap();
    }
    let stream = context.get_stream("shop").await.unwrap();
    stream.purge().sequence(2).await.unwrap();
    expect(&servers, &[], 0, &["log: 2 records"]);
    let config = &stream.cached_info().config;
    context.update_stream(Config { max_bytes: 2_200, ..config.clone() }).await.unwrap();
    expect(&servers, &[], 1, &["over 80% full"]);
    context.update_stream(Config { num_replicas: 1, ..config.clone() }).await.unwrap();
    expect(&servers, &[], 1, &["only one server"]);
    context.delete_stream("shop").await.unwrap();
    expect(&servers, &[], 1, &["was deleted", "ready"]);
}

/// For some seconds, the leader still reports the last state of a server that has ended or was emptied.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_has_just_ended_is_not_counted() {
    let mut servers = Servers::start(need!(Nats), "always");
    let (context, _health) = start(&servers).await;
    expect(&servers, &[], 0, &["3 of 3 servers"]);
    let stream = context.get_stream("shop").await.unwrap();
    let follower = &stream.cached_info().cluster.as_ref().unwrap().replicas[0].name;
    let follower = follower[1..].parse().unwrap();

    servers.kill(follower);
    let output =
        strandline(&["cluster", "status", "shop", "--servers", &servers.addresses()]).output().unwrap();
    assert!(!String::from_utf8_lossy(&output.stdout).contains("3 of 3"), "{output:?}");
    assert_eq!(output.status.code(), Some(1));
    servers.replace(follower);
    expect(&servers, &[], 0, &["3 of 3 servers"]);
}
