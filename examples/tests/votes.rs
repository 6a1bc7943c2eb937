//! Three nodes and three NATS servers are killed and frozen at random, while clients send numbered votes.
//! Every answered vote is in the journals of all nodes once, under the number in the client's answer.
//!
//! `STRANDLINE_CHAOS_SECONDS` sets the length of the run, and `STRANDLINE_CHAOS_SEED` the order of the
//! faults.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpStream;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use strandline::{Directory, RecordJournal};
use strandline_cluster::core::{NumberedCommand, Role, Status};
use strandline_cluster::nats::{connect_options, watch};
use strandline_testkit::{ReservedPort, Servers, need};
use tempfile::TempDir;

/// Three processes of the example `votes`.
struct Nodes {
    directory: TempDir,
    processes: Vec<Option<Child>>,
    ports: [ReservedPort; 3],
    servers: String,
    monitors: String,
}

const NAMES: [&str; 3] = ["a", "b", "c"];

impl Nodes {
    fn start(servers: &Servers) -> Self {
        let mut nodes = Self {
            directory: TempDir::new().unwrap(),
            processes: vec![None, None, None],
            ports: NAMES.map(|_| ReservedPort::take()),
            servers: servers.addresses(),
            monitors: servers.monitors().join(","),
        };
        (0..3).for_each(|node| nodes.restart(node));
        nodes
    }

    fn restart(&mut self, node: usize) {
        let mut votes = Command::new(env!("CARGO_BIN_EXE_votes"));
        votes.arg("serve").arg(self.directory.path().join(NAMES[node]));
        votes.args(["--listen", &self.ports[node].to_string(), "--node", NAMES[node]]);
        votes.args(["--servers", &self.servers, "--monitors", &self.monitors]);
        votes.stdout(Stdio::null()).stderr(Stdio::null());
        self.processes[node] = Some(votes.spawn().unwrap());
    }

    fn kill(&mut self, node: usize) {
        if let Some(mut process) = self.processes[node].take() {
            process.kill().unwrap();
            process.wait().unwrap();
        }
    }

    fn process(&self, node: usize) -> Option<u32> {
        self.processes[node].as_ref().map(Child::id)
    }

    /// The newest reports of all nodes.
    fn statuses(&self) -> Vec<Status> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let view = runtime.block_on(watch(&self.servers, connect_options(), "votes"));
        view.map(|view| view.nodes).unwrap_or_default()
    }

    /// Restarts nodes that have ended, for example because no server answered when they started.
    fn restart_ended(&mut self) {
        for node in 0..3 {
            let has_ended = self.processes[node].as_mut().is_none_or(|it| it.try_wait().unwrap().is_some());
            if has_ended {
                self.restart(node);
            }
        }
    }
}

impl Drop for Nodes {
    fn drop(&mut self) {
        (0..3).for_each(|node| self.kill(node));
    }
}

/// The answers that a client got: for each of its numbers, the number of the command.
#[derive(Default)]
struct Answers {
    commands: Vec<u64>,
    repeats: u64,
    /// The longest wait for an answer, and when it began.
    longest: Option<(Duration, Instant)>,
}

/// Sends a line to a node, and returns the number of the command.
fn send(port: u16, line: &str) -> Option<u64> {
    let mut connection = TcpStream::connect(("127.0.0.1", port)).ok()?;
    connection.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
    connection.write_all(line.as_bytes()).ok()?;
    let mut answer = String::new();
    BufReader::new(connection).read_line(&mut answer).ok()?;
    answer.split(' ').next()?.parse().ok()
}

/// Sends votes, and repeats each one until it is answered.
fn vote(name: &str, ports: &[u16], is_over: &AtomicBool) -> Answers {
    let mut answers = Answers::default();
    while !is_over.load(Ordering::Relaxed) {
        let number = answers.commands.len() + 1;
        let (line, began) = (format!("{name} {number} {}\n", number % 3), Instant::now());
        let mut attempts = (number..).map(|attempt| send(ports[attempt % ports.len()], &line));
        let command = attempts.find_map(|answer| {
            answers.repeats += u64::from(answer.is_none());
            if answer.is_none() {
                std::thread::sleep(Duration::from_millis(50));
            }
            answer
        });
        answers.commands.extend(command);
        answers.longest = answers.longest.max(Some((began.elapsed(), began)));
    }
    answers
}

fn signal(process: Option<u32>, signal: &str) {
    if let Some(process) = process {
        strandline_testkit::signal(signal, process);
    }
}

/// Injects one fault, waits, and repairs it.
fn inject(fault: u64, nodes: &mut Nodes, servers: &mut Servers) -> &'static str {
    let leader =
        nodes.statuses().iter().find(|status| status.role == Role::Leader).map(|status| status.node.clone());
    let leader =
        leader.and_then(|leader| NAMES.iter().position(|name| **name == *leader)).unwrap_or_default();
    let (node, server) = ((leader + 1 + (fault / 64) as usize % 2) % 3, (fault / 8) as usize % 3);
    let pause = Duration::from_millis(500 + fault / 128 % 8_000);
    match fault % 7 {
        0 | 1 => {
            let node = if fault.is_multiple_of(7) { leader } else { node };
            nodes.kill(node);
            std::thread::sleep(pause);
            nodes.restart(node);
            if node == leader { "leader killed" } else { "follower killed" }
        }
        2 | 3 => {
            let node = if fault % 7 == 2 { leader } else { node };
            signal(nodes.process(node), "-STOP");
            std::thread::sleep(pause);
            signal(nodes.process(node), "-CONT");
            if node == leader { "leader frozen" } else { "follower frozen" }
        }
        4 => {
            servers.kill(server);
            std::thread::sleep(pause);
            servers.restart(server);
            "server killed"
        }
        5 => {
            signal(servers.process(server), "-STOP");
            std::thread::sleep(pause);
            signal(servers.process(server), "-CONT");
            "server frozen"
        }
        _ => {
            (0..3).for_each(|server| servers.kill(server));
            (0..3).for_each(|server| servers.restart(server));
            "all servers killed"
        }
    }
}

/// Waits until all nodes have executed the same commands.
fn wait_for_all(nodes: &mut Nodes) -> Vec<Status> {
    let deadline = Instant::now() + strandline_testkit::PATIENCE;
    loop {
        nodes.restart_ended();
        let statuses = nodes.statuses();
        let is_same = statuses.iter().all(|status| status.checked == statuses[0].checked);
        if statuses.len() == 3 && is_same && statuses[0].checked.command.get() > 0 {
            return statuses;
        }
        assert!(Instant::now() < deadline, "the nodes differ: {statuses:#?}");
    }
}

#[test]
fn every_answered_vote_is_counted_once_on_all_nodes() {
    let number = |name, default| std::env::var(name).map_or(default, |text: String| text.parse().unwrap());
    let seconds: u64 = number("STRANDLINE_CHAOS_SECONDS", 15);
    let mut random: u64 = number("STRANDLINE_CHAOS_SEED", 1);
    let mut servers = Servers::start(need!(Nats), "always");
    let mut nodes = Nodes::start(&servers);
    let (ports, is_over) = (nodes.ports.each_ref().map(|port| port.address().port()), AtomicBool::new(false));
    let clients: Vec<_> = (0..6).map(|client| format!("client-{client}")).collect();
    let (mut faults, mut times) = (BTreeMap::<_, u64>::new(), Vec::new());
    let answers: Vec<Answers> = std::thread::scope(|scope| {
        let (ports, is_over) = (&ports, &is_over);
        let running: Vec<_> =
            clients.iter().map(|client| scope.spawn(move || vote(client, ports, is_over))).collect();
        let end = Instant::now() + Duration::from_secs(seconds);
        while Instant::now() < end {
            std::thread::sleep(Duration::from_secs(3));
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let fault = inject(random >> 33, &mut nodes, &mut servers);
            *faults.entry(fault).or_default() += 1;
            times.push((Instant::now(), fault));
            nodes.restart_ended();
        }
        is_over.store(true, Ordering::Relaxed);
        running.into_iter().map(|client| client.join().unwrap()).collect()
    });
    let statuses = wait_for_all(&mut nodes);
    (0..3).for_each(|node| nodes.kill(node));

    let directory = Directory::open(nodes.directory.path().join("a")).unwrap();
    let (journal, _) = RecordJournal::open_with(&directory, "input", strandline::Config::default()).unwrap();
    let mut votes = BTreeMap::new();
    for record in journal.records(strandline::Seq::new(1)..) {
        let (command, record) = record.unwrap();
        let NumberedCommand { client, number, .. } = NumberedCommand::decode(&record).unwrap();
        votes.entry((client.to_owned(), number)).or_insert(command.get());
    }
    let mut answered = 0;
    for (client, answers) in clients.iter().zip(&answers) {
        for (command, number) in answers.commands.iter().zip(1..) {
            assert_eq!(votes.get(&(client.clone(), number)), Some(command), "vote {number} of {client}");
            answered += 1;
        }
    }
    let repeats: u64 = answers.iter().map(|answers| answers.repeats).sum();
    let (longest, began) = answers.iter().filter_map(|answers| answers.longest).max().unwrap();
    let cause = times.iter().find(|(ended, _)| *ended > began).map_or("no fault", |(_, fault)| fault);
    let leaders = statuses[0].epoch;
    let faults: Vec<_> = faults.iter().map(|(fault, count)| format!("{fault} {count} times")).collect();
    println!(
        "{answered} votes answered in {seconds} s, {repeats} repeated, {leaders} leaders, longest wait {longest:.1?} ({cause}), {}",
        faults.join(", ")
    );
}
