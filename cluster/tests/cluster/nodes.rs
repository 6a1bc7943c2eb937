//! Several nodes in one process, with a log in memory.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use strandline::session::{SessionJournal, SessionSettings, replay_check};
use strandline::{Directory, Seq};
use strandline_cluster::core::{LogRecord, Numbered, RecordId, SharedLog, checksum};
use strandline_cluster::{Cluster, ReplicatedSession, SubmitError};
use strandline_sim::cluster::ModelLog;
use strandline_testkit::wait_until;
use tempfile::TempDir;

use crate::engine::{Counting, MemoryNetwork, Tally};

/// Opens a session in a directory.
pub(crate) fn open<L: SharedLog, N: strandline_cluster::Network>(
    cluster: &Cluster<L, N>,
    directory: &TempDir,
) -> ReplicatedSession<Tally> {
    let directory = Directory::open(directory.path()).unwrap();
    cluster.session(&directory, b"", SessionSettings::default()).unwrap()
}

/// Returns the digest of a closed session, after a check of all its events.
pub(crate) fn digest(directory: &TempDir) -> (u64, [u8; 32]) {
    let checked = replay_check::<Numbered<Tally>>(directory.path(), |_, _| {}).unwrap();
    (checked.commands, checked.sha256)
}

/// Waits until a node has executed as many commands as another node.
pub(crate) fn wait_for(behind: &ReplicatedSession<Tally>, ahead: &ReplicatedSession<Tally>) {
    let end = |session: &ReplicatedSession<Tally>| session.local().durable_end(SessionJournal::Events);
    wait_until("the node has caught up", || {
        assert_eq!(behind.stopped(), None);
        end(behind) >= end(ahead)
    });
}

#[test]
fn every_node_answers_and_has_the_same_journals() {
    let (log, network) = (ModelLog::default(), MemoryNetwork::default());
    let directories = ["a", "b", "c"].map(|_| TempDir::new().unwrap());
    let mut sessions: Vec<_> = ["a", "b", "c"]
        .iter()
        .zip(&directories)
        .map(|(node, directory)| open(&Cluster::new(node, log.clone(), network.clone()).unwrap(), directory))
        .collect();
    for round in 0..10_u8 {
        let tickets: Vec<_> = sessions.iter().map(|session| session.submit(&[round]).unwrap()).collect();
        let mut counts: Vec<_> = tickets.into_iter().map(|ticket| ticket.wait().unwrap().events).collect();
        counts.sort_by_key(|events| events.get(0).map(<[u8]>::to_vec));
        let counts: Vec<_> = counts.iter().map(|events| events.get(0).unwrap()[0]).collect();
        assert_eq!(counts, [1, 2, 3]);
    }
    let last = sessions[0].submit(b"last").unwrap().wait().unwrap().command;
    sessions[1..].iter().for_each(|session| wait_for(session, &sessions[0]));
    sessions.drain(..).for_each(drop);
    let digests = directories.each_ref().map(digest);
    assert_eq!(digests[0].0, last.get());
    assert_eq!(digests, [digests[0]; 3]);
}

#[test]
fn a_repeated_command_gets_the_same_answer_from_every_node() {
    let (log, network) = (ModelLog::default(), MemoryNetwork::default());
    let directories = ["a", "b"].map(|_| TempDir::new().unwrap());
    let clusters = ["a", "b"].map(|node| Cluster::new(node, log.clone(), network.clone()).unwrap());
    let a = open(&clusters[0], &directories[0]);
    let b = open(&clusters[1], &directories[1]);
    let first = a.submit_as("shop", 7, b"buy").unwrap().wait().unwrap();
    a.submit_as("bank", 1, b"buy").unwrap().wait().unwrap();
    for session in [&a, &b, &a] {
        let again = session.submit_as("shop", 7, b"buy").unwrap().wait().unwrap();
        assert_eq!((again.command, again.first_event), (first.command, first.first_event));
        assert!(again.events.iter().eq(first.events.iter()));
    }
    let outdated = b.submit_as("shop", 6, b"sell").unwrap().wait();
    assert!(matches!(outdated, Err(SubmitError::Outdated { newer: 7 })), "{outdated:?}");
    // The client does not wait for the answer of one node before it sends a newer command to another node.
    let early = a.submit_as("shop", 8, b"buy").unwrap();
    let newer = b.submit_as("shop", 9, b"buy").unwrap().wait().unwrap();
    let answered = early.wait();
    assert!(answered.is_err() || answered.is_ok_and(|answer| answer.command < newer.command));
    wait_for(&b, &a);
    assert!(b.read(|engine| engine.0[&b"buy"[..]]).unwrap() >= 3);
}

#[test]
fn a_node_that_was_away_gets_the_missing_commands() {
    let (log, network) = (ModelLog::default(), MemoryNetwork::default());
    let directories = ["a", "b"].map(|_| TempDir::new().unwrap());
    let clusters = ["a", "b"].map(|node| Cluster::new(node, log.clone(), network.clone()).unwrap());
    let a = open(&clusters[0], &directories[0]);
    drop(open(&clusters[1], &directories[1]));
    let tickets: Vec<_> = (0..10_000_u32).map(|n| a.submit(&n.to_le_bytes()).unwrap()).collect();
    let last = tickets.into_iter().map(|ticket| ticket.wait().unwrap().command).max().unwrap();
    assert_eq!(last.get(), 10_000);
    let b = open(&clusters[1], &directories[1]);
    wait_for(&b, &a);
    assert_eq!(b.read(|engine| engine.0.len()).unwrap(), 10_000);
}

#[test]
fn a_session_of_one_machine_continues_on_two() {
    let directories = ["a", "b"].map(|_| TempDir::new().unwrap());
    let alone = open(&Cluster::alone().unwrap(), &directories[0]);
    alone.submit_as("shop", 1, b"buy").unwrap().wait().unwrap();
    drop(alone);
    let (log, network) = (ModelLog::default(), MemoryNetwork::default());
    let clusters = ["a", "b"].map(|node| Cluster::new(node, log.clone(), network.clone()).unwrap());
    let a = open(&clusters[0], &directories[0]);
    assert_eq!(a.submit_as("shop", 1, b"buy").unwrap().wait().unwrap().command.get(), 1);
    let directory = Directory::open(directories[1].path()).unwrap();
    let refused = clusters[1].session::<Tally>(&directory, b"", SessionSettings::default());
    let refused = refused.err().unwrap().to_string();
    assert!(refused.contains("begins with number 2") && refused.contains("strandline backup"), "{refused}");
}

#[test]
fn a_node_whose_commands_were_replaced_is_refused() {
    let (log, network) = (ModelLog::default(), MemoryNetwork::default());
    let directories = ["a", "b"].map(|_| TempDir::new().unwrap());
    let clusters = ["a", "b"].map(|node| Cluster::new(node, log.clone(), network.clone()).unwrap());
    let a = open(&clusters[0], &directories[0]);
    drop(open(&clusters[1], &directories[1]));
    for number in 1..=5 {
        a.submit_as("shop", number, b"buy").unwrap().wait().unwrap();
    }
    drop(a);
    // The log loses all commands while node a is away, and gets others.
    log.lose_after(Seq::new(2));
    let b = open(&clusters[1], &directories[1]);
    b.submit_as("bank", 1, b"sell").unwrap().wait().unwrap();
    let directory = Directory::open(directories[0].path()).unwrap();
    let refused = clusters[0].session::<Tally>(&directory, b"", SessionSettings::default());
    let refused = refused.err().unwrap().to_string();
    assert!(refused.starts_with("command 1 in the journal differs"), "{refused}");
    b.submit_as("bank", 2, b"sell").unwrap().wait().unwrap();
}

#[test]
fn a_node_with_another_setup_is_refused_when_it_joins_or_restarts() {
    let (log, network) = (ModelLog::default(), MemoryNetwork::default());
    let clusters = ["a", "b"].map(|node| Cluster::new(node, log.clone(), network.clone()).unwrap());
    let directories = [(); 2].map(|()| TempDir::new().unwrap());
    let assert_refused = |node: usize| {
        let directory = Directory::open(directories[node].path()).unwrap();
        let refused = clusters[node].session::<Tally>(&directory, b"other", SessionSettings::default());
        let Err(strandline_cluster::ClusterOpenError::OtherSetup { recorded }) = refused else { panic!() };
        assert_eq!(recorded, "");
    };
    let first = open(&clusters[0], &directories[0]);
    first.submit(b"buy").unwrap().wait().unwrap();
    assert_refused(1);
    drop(first);
    assert_refused(0);
}

#[test]
fn a_node_finds_its_last_command_behind_many_elections_with_few_records() {
    let (logs, directories) =
        ([(); 2].map(|()| ModelLog::default()), [(); 2].map(|()| TempDir::new().unwrap()));
    for ((log, directory), command) in logs.iter().zip(&directories).zip([b"own", b"not"]) {
        let cluster = Cluster::new("a", log.clone(), MemoryNetwork::default()).unwrap();
        open(&cluster, directory).submit_as("shop", 1, command).unwrap().wait().unwrap();
    }
    for epoch in 10..4_096 {
        let (number, last) = logs[0].get(logs[0].end()).unwrap();
        let (previous, next_command) = (checksum(&last), Seq::new(2));
        let lead = LogRecord::Lead { previous, epoch, next_command, instance: 1, node: "b" };
        assert!(logs[0].try_append(RecordId { number, checksum: previous }, vec![lead.encode()]));
    }
    let log = Counting(logs[0].clone(), Arc::default());
    let cluster = Cluster::new("a", log.clone(), MemoryNetwork::default()).unwrap();
    let other = Directory::open(directories[1].path()).unwrap();
    let unfit = Cluster::new("a", logs[0].clone(), MemoryNetwork::default()).unwrap();
    let refused = unfit.session::<Tally>(&other, b"", SessionSettings::default()).err().unwrap();
    assert!(refused.to_string().starts_with("the stream belongs to another cluster"), "{refused}");
    std::fs::remove_file(directories[1].path().join("cluster-membership")).unwrap();
    let refused = cluster.session::<Tally>(&other, b"", SessionSettings::default()).err().unwrap();
    assert!(refused.to_string().starts_with("command 1 in the journal differs"), "{refused}");
    assert!(log.1.load(Ordering::SeqCst) < 24, "{:?}", log.1);
    let answer = open(&cluster, &directories[0]).submit(b"next").unwrap().wait().unwrap();
    assert_eq!(answer.command.get(), 2);
}

#[test]
fn an_empty_node_does_not_begin_a_deleted_log_while_another_has_commands() {
    let (log, network) = (ModelLog::default(), MemoryNetwork::default());
    let directories = ["a", "b"].map(|_| TempDir::new().unwrap());
    let a = open(&Cluster::new("a", log.clone(), network.clone()).unwrap(), &directories[0]);
    a.submit_as("shop", 1, b"buy").unwrap().wait().unwrap();
    wait_until("node a reports its command", || a.status().is_some_and(|it| it.journal_end == Seq::new(2)));
    log.delete();
    let network = network.with_report(&a.status().unwrap(), &a.health());
    let b = open(&Cluster::new("b", log, network).unwrap(), &directories[1]);
    for (session, number) in [(&b, 2), (&a, 3)] {
        let answer = session.submit_as("shop", number, b"buy").unwrap().wait().unwrap();
        assert_eq!(u64::from(answer.events.get(0).unwrap()[0]), number);
    }
}

#[test]
fn the_local_session_of_a_node_refuses_commands() {
    let directory = TempDir::new().unwrap();
    let session = open(&Cluster::alone().unwrap(), &directory);
    let next = session.local().durable_end(SessionJournal::Input);
    for refused in [session.local().submit(b"local"), session.local().submit_if_next(next, b"local")] {
        let why = refused.err().unwrap().to_string();
        assert!(why.contains("belongs to a node of a cluster"), "{why}");
    }
    assert_eq!(session.submit(b"shared").unwrap().wait().unwrap().command, next);
}
