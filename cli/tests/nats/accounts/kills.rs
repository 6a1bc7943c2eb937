//! Three instances of `examples/accounts` work while nodes and NATS servers are killed.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::{env, thread};

use serde_json::Value;
use strandline::OwnedEvent;
use strandline_testkit::{need, signal, wait_until};

use super::{Cluster, NODES};
use crate::Process;

/// The job of each instance. The first two send the same requests, so these race.
const JOBS: [&str; 3] = ["shared", "shared", "own"];
/// The tasks of an instance. Each sends every eighth request of the job.
const WRITERS: usize = 8;
/// How many answers each task must get between two steps of the test.
const ANSWERS_PER_STEP: usize = 3;
const SUM: i64 = 8_000;

/// A process of the example.
struct Instance {
    process: Process,
    lines: Receiver<String>,
    /// The number of the credit of each acknowledged request.
    answers: BTreeMap<String, u64>,
    /// The answers of each task since the last step.
    recent: [usize; WRITERS],
    /// The sum of the read model, which the last line has.
    sum: Option<i64>,
}

impl Instance {
    fn start(addresses: &str, job: &str) -> Self {
        let program = env::var_os("STRANDLINE_ACCOUNTS").expect("STRANDLINE_ACCOUNTS names the example");
        let mut command = Command::new(program);
        // The job is so long that it outlasts the faults on any machine.
        command.args([addresses, "--job", job, "--transfers", "4000000000"]);
        let mut process = Process(command.stdout(Stdio::piped()).spawn().unwrap());
        let output = BufReader::new(process.0.stdout.take().unwrap());
        let (sender, lines) = mpsc::channel();
        thread::spawn(move || output.lines().try_for_each(|line| sender.send(line.unwrap())));
        Self { process, lines, answers: BTreeMap::new(), recent: [0; WRITERS], sum: None }
    }

    fn note(&mut self, line: &str) {
        let line: Value = serde_json::from_str(line).unwrap();
        let Some(request) = line["request"].as_str() else {
            self.sum = line["sum"].as_i64();
            return;
        };
        let (_job, number) = request.rsplit_once(':').unwrap();
        let number: usize = number.parse().unwrap();
        self.recent[number % WRITERS] += 1;
        self.answers.insert(request.to_owned(), line["stored"].as_u64().unwrap());
    }

    /// Reads the new answers. The example ends as soon as a request fails.
    fn check(&mut self) {
        while let Ok(line) = self.lines.try_recv() {
            self.note(&line);
        }
        assert_eq!(self.process.0.try_wait().unwrap(), None, "a request has failed");
    }

    fn has_progressed(&self) -> bool {
        self.recent.iter().all(|answers| *answers >= ANSWERS_PER_STEP)
    }

    /// Ends the process as Ctrl-C does.
    fn interrupt(&mut self) {
        assert!(signal("-INT", self.process.0.id()));
        wait_until("the instance ends", || self.process.0.try_wait().unwrap().is_some());
        assert!(self.process.0.wait().unwrap().success());
        while let Ok(line) = self.lines.recv() {
            self.note(&line);
        }
    }
}

/// Waits until every task of every instance has got new answers. So no request is still stuck in the last fault.
fn wait_for_progress(instances: &mut [Instance], after: &str) {
    for instance in &mut *instances {
        instance.check();
        instance.recent = [0; WRITERS];
    }
    wait_until(&format!("all tasks continue after {after}"), || {
        instances.iter_mut().for_each(Instance::check);
        instances.iter().all(Instance::has_progressed)
    });
    let answers: Vec<_> = instances.iter().map(|instance| instance.answers.len()).collect();
    println!("{answers:?} answers after {after}");
}

/// Kills each node and each NATS server, first one at a time, and then all of a kind at once.
fn inject_faults(cluster: &mut Cluster, instances: &mut [Instance]) {
    for index in 0..NODES {
        cluster.kill_node(index);
        wait_for_progress(instances, &format!("the kill of node {index}"));
        cluster.servers.kill(index);
        wait_for_progress(instances, &format!("the kill of NATS server {index}"));
        cluster.servers.restart(index);
        cluster.start_node(index);
        wait_for_progress(instances, "the restart of both");
    }

    (0..NODES).for_each(|node| cluster.kill_node(node));
    (0..NODES).for_each(|node| cluster.start_node(node));
    wait_for_progress(instances, "the kill and restart of all nodes");

    (0..NODES).for_each(|server| cluster.servers.kill(server));
    (0..NODES).for_each(|server| cluster.servers.restart(server));
    wait_for_progress(instances, "the kill and restart of all NATS servers");
}

/// Returns by how much an event changes the balance of its account.
fn change(event: &OwnedEvent) -> i64 {
    let posting: Value = serde_json::from_slice(event.payload()).unwrap();
    match event.event_type() {
        "account.opened" => posting["opened"]["balance"].as_i64().unwrap(),
        "account.credited" => posting["credited"]["amount"].as_i64().unwrap(),
        "account.debited" => -posting["debited"]["amount"].as_i64().unwrap(),
        other => panic!("event {} has the type {other}", event.seq()),
    }
}

/// Checks the balances after each event, and returns the number of the credit of each request.
fn audit(events: &[OwnedEvent]) -> BTreeMap<&str, u64> {
    let mut balances = BTreeMap::<&str, i64>::new();
    let mut credits = BTreeMap::new();
    for (index, event) in events.iter().enumerate() {
        let balance = balances.entry(event.source()).or_default();
        *balance += change(event);
        assert!(*balance >= 0, "{event:?} overdraws its account");
        if event.event_type() == "account.credited" {
            assert_eq!(change(&events[index - 1]), -change(event), "{event:?} does not follow its debit");
            let request = event.tags().iter().next().unwrap();
            let earlier = credits.insert(request, event.seq().get());
            assert_eq!(earlier, None, "{request} is charged twice");
        }
    }
    assert_eq!(balances.values().sum::<i64>(), SUM);
    credits
}

#[test]
#[ignore = "needs the example `accounts`: .ci/release"]
fn no_request_fails_overdraws_or_is_charged_twice_while_nodes_and_servers_are_killed() {
    let mut cluster = Cluster::start(need!(Nats));
    let mut instances = Vec::new();
    for (client, job) in JOBS.iter().enumerate() {
        instances.push(Instance::start(&cluster.addresses_for(client), job));
    }
    wait_for_progress(&mut instances, "the start");
    inject_faults(&mut cluster, &mut instances);
    instances.iter_mut().for_each(Instance::interrupt);

    let events = cluster.agreed_events();
    let credits = audit(&events);
    for instance in &instances {
        assert_eq!(instance.sum, Some(SUM), "the read model has missed or repeated an event");
        for (request, credit) in &instance.answers {
            assert_eq!(credits.get(request.as_str()), Some(credit), "the answer to {request} is not stored");
        }
    }
    let is_in_second = |request: &&String| instances[1].answers.contains_key(*request);
    let answered_twice = instances[0].answers.keys().filter(is_in_second).count();
    assert!(answered_twice > 0, "the instances have no request in common");
    println!(
        "each node has the same {} events with {} transfers; two instances got the same answer to {answered_twice}",
        events.len(),
        credits.len()
    );
}
