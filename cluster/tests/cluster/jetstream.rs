//! Tests with three NATS servers.

mod access;
mod fixture;
mod limits;
mod reading;
mod safety;
mod storage;

use std::collections::BTreeSet;
use std::time::Instant;

use async_nats::jetstream::stream;
use strandline::session::replay_check;
use strandline_cluster::core::{Numbered, SharedLog as _};
use strandline_cluster::nats::{self, JetStreamLog, NatsError, NatsNetwork, NatsSettings, connect_options};
use strandline_cluster::{Cluster, ReplicatedSession};
use strandline_testkit::{Servers, need};
use tempfile::TempDir;

use crate::contract;
use crate::engine::Tally;
use crate::nodes::{digest, open, wait_for};

fn settings(servers: &Servers) -> NatsSettings {
    NatsSettings { monitors: servers.monitors(), ..NatsSettings::default() }
}

fn connect(servers: &Servers, node: &str) -> Result<Cluster<JetStreamLog, NatsNetwork>, NatsError> {
    nats::connect(&servers.addresses(), connect_options(), ("orders", node), settings(servers))
}

#[tokio::test(flavor = "multi_thread")]
async fn jetstream_fulfils_the_contract() {
    let servers = Servers::start(need!(Nats), "always");
    // A stream that was created by hand may not accept several records at once.
    let client = connect_options().connect(servers.addresses().split(',').collect::<Vec<_>>()).await.unwrap();
    let config = stream::Config {
        name: "contract".into(),
        subjects: vec!["contract.log.*".into()],
        num_replicas: 3,
        discard: stream::DiscardPolicy::New,
        ..stream::Config::default()
    };
    let context = async_nats::jetstream::new(client);
    fixture::until(async || context.create_stream(config.clone()).await.ok()).await;
    let settings = settings(&servers);
    let (log, _) = nats::open(&servers.addresses(), connect_options(), "contract", &settings).await.unwrap();
    contract::check(log.clone()).await;
    assert_eq!(log.last().await.unwrap().get(), 16);
}

#[test]
fn the_session_continues_after_the_leader_and_a_server_fail() {
    let mut servers = Servers::start(need!(Nats), "always");
    let directories = ["a", "b", "c"].map(|_| TempDir::new().unwrap());
    let nodes = ["a", "b", "c"].map(|node| connect(&servers, node).unwrap());
    let mut sessions: Vec<_> =
        nodes.iter().zip(&directories).map(|(node, directory)| open(node, directory)).collect();
    for (number, node) in (1..=100).zip((0..3).cycle()) {
        let session: &ReplicatedSession<_> = &sessions[node];
        let answer = session.submit_as("shop", number, &number.to_le_bytes()).unwrap().wait().unwrap();
        assert_eq!(answer.command.get(), number);
    }
    // The first node created the log, so it leads.
    drop(sessions.remove(0));
    let started = Instant::now();
    let answer = sessions[0].submit_as("shop", 101, b"after the leader").unwrap().wait().unwrap();
    assert_eq!(answer.command.get(), 101);
    eprintln!("{:?} until the next leader answered", started.elapsed());

    let started = Instant::now();
    servers.kill(0);
    let answer = sessions[1].submit_as("shop", 102, b"after the server").unwrap().wait().unwrap();
    assert_eq!(answer.command.get(), 102);
    eprintln!("{:?} until the servers continued", started.elapsed());
    servers.restart(0);

    sessions.push(open(&nodes[0], &directories[0]));
    for session in &sessions {
        let again = session.submit_as("shop", 102, b"after the server").unwrap().wait().unwrap();
        assert_eq!(again.command.get(), 102);
    }
    sessions.into_iter().for_each(drop);
    // The last commands of the log may be missing in the journals of some nodes, because they were closed.
    let digests = directories.each_ref().map(digest);
    assert!(digests.iter().all(|(commands, _)| *commands >= 102), "{digests:?}");
    assert!(digests.iter().all(|(_, digest)| *digest == digests[0].1), "{digests:?}");
}

#[test]
fn long_commands_are_executed_once_while_servers_fail() {
    let mut servers = Servers::start(need!(Nats), "always");
    let directories = ["a", "b"].map(|_| TempDir::new().unwrap());
    let nodes = ["a", "b"].map(|node| connect(&servers, node).unwrap());
    let sessions: Vec<_> =
        nodes.iter().zip(&directories).map(|(node, directory)| open(node, directory)).collect();
    let mut commands = BTreeSet::new();
    for server in 0..3 {
        // They need several records, which are appended together.
        let tickets: Vec<_> = (0..60).map(|_| sessions[0].submit(&vec![server; 100_000]).unwrap()).collect();
        servers.kill(server.into());
        commands.extend(tickets.into_iter().map(|ticket| ticket.wait().unwrap().command.get()));
        servers.restart(server.into());
    }
    assert_eq!(commands.len(), 180);
    wait_for(&sessions[1], &sessions[0]);
    sessions.into_iter().for_each(drop);
    let checked = directories.each_ref().map(|directory| {
        let checked = replay_check::<Numbered<Tally>>(directory.path(), |_, _| {}).unwrap();
        (checked.events, checked.sha256)
    });
    assert_eq!(checked, [(180, checked[0].1); 2]);
}

#[test]
fn the_session_continues_after_its_whole_stream_was_purged() {
    let servers = Servers::start(need!(Nats), "always");
    let directory = TempDir::new().unwrap();
    let session = open(&connect(&servers, "a").unwrap(), &directory);
    session.submit(b"before").unwrap().wait().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let addresses = servers.addresses();
        let client = connect_options().connect(&addresses.split(',').collect::<Vec<_>>()[..]).await.unwrap();
        let stream = async_nats::jetstream::new(client).get_stream("orders").await.unwrap();
        stream.purge().await.unwrap();
    });
    assert_eq!(session.submit(b"after").unwrap().wait().unwrap().command.get(), 2);
    drop(session);
    let session = open(&connect(&servers, "a").unwrap(), &directory);
    assert_eq!(session.submit(b"later").unwrap().wait().unwrap().command.get(), 3);
}

#[test]
fn servers_that_could_lose_commands_are_refused() {
    let servers = Servers::start(need!(Nats), "\"2m\"");
    let refused = connect(&servers, "a").err().unwrap().to_string();
    assert!(refused.contains("sync_interval: always"), "{refused}");
}
