//! The output of `cluster status`.

use std::collections::BTreeSet;
use std::io::{self, Write};

use serde::Serialize;
use strandline_cluster::core::{Report, Role};
use strandline_cluster::nats::ClusterReport;

use crate::output::terminal::{print_table, printable};

/// The output of `status`.
#[derive(Serialize)]
pub(super) struct StatusDocument {
    nodes: Vec<Node>,
    /// The nodes of the roster that are silent.
    missing: BTreeSet<String>,
    roster: Roster,
    stream: Stream,
    pub(super) problems: Vec<String>,
}

#[derive(Serialize)]
struct Node {
    name: String,
    /// `leader` or `follower` for a session, `peer` for an event bus.
    role: &'static str,
    /// The last command or event in the journal.
    recorded: u64,
    behind: u64,
    condition: &'static str,
    /// The reason why the node is not ready.
    reason: Option<Box<str>>,
    warning: Option<Box<str>>,
    #[serde(flatten)]
    checked: Option<Checked>,
}

/// The digest of a session.
#[derive(Serialize, PartialEq)]
struct Checked {
    /// The last command that the digest covers.
    executed: u64,
    digest: String,
}

/// The nodes for which a new stream would wait.
#[derive(Serialize)]
struct Roster {
    nodes: BTreeSet<String>,
    /// Whether the roster is known. Its nodes then remember it after a full stop.
    protected: bool,
}

#[derive(Default, Serialize)]
struct Stream {
    /// Whether a leader has answered. Otherwise, all numbers are 0.
    available: bool,
    records: u64,
    bytes: u64,
    max_bytes: Option<u64>,
    leader: Option<String>,
    /// The servers that have all records from before the command.
    servers: usize,
    replicas: usize,
}

impl StatusDocument {
    pub(super) fn new(view: &ClusterReport, expected: Option<usize>) -> Self {
        let nodes = view.nodes.iter().map(|Report { status: node, health, .. }| Node {
            name: node.node.to_string(),
            role: match node.role {
                Role::Leader => "leader",
                Role::Follower => "follower",
                Role::Peer | Role::WaitingPeer => "peer",
            },
            recorded: node.journal_end.previous().get(),
            behind: node.journal_end.until(view.end),
            condition: health.condition.label(),
            reason: health.trouble().map(Into::into),
            warning: health.warning.clone(),
            checked: matches!(node.role, Role::Leader | Role::Follower).then(|| Checked {
                executed: node.checked.command.get(),
                digest: format!("{:016x}", node.checked.digest),
            }),
        });

        let stream = view.stream.as_ref().map_or_else(Stream::default, |info| Stream {
            available: true,
            records: info.state.messages,
            bytes: info.state.bytes,
            max_bytes: info.config.max_bytes.try_into().ok(),
            leader: info.cluster.as_ref().and_then(|cluster| cluster.leader.clone()),
            servers: view.servers,
            replicas: info.config.num_replicas,
        });

        let nodes: Vec<_> = nodes.collect();
        let seats: BTreeSet<String> = view.register.seats().map(|seat| seat.name.into()).collect();
        let missing =
            seats.iter().filter(|name| nodes.iter().all(|node| node.name != **name)).cloned().collect();
        let roster = Roster { protected: !seats.is_empty(), nodes: seats };
        let mut problems = problems(&nodes, &view.problems);
        // If no node is ready, the others may wait for the missing ones, or one may have taken over. Both have their own advice.
        if nodes.iter().any(|node| node.reason.is_none()) {
            problems.extend(absences(nodes.len(), &missing, expected));
        }
        Self { nodes, missing, roster, stream, problems }
    }

    pub(super) fn print(&self, out: &mut impl Write) -> io::Result<()> {
        let numbers = |node: &Node| [node.recorded, node.behind].map(|number| number.to_string());
        if self.nodes.iter().any(|node| node.checked.is_none()) {
            let mut rows = vec![["node", "role", "events", "behind", "condition"].map(str::to_string)];
            rows.extend(self.nodes.iter().map(|node| {
                let [events, behind] = numbers(node);
                [node.name.clone(), node.role.into(), events, behind, node.condition.into()]
            }));
            print_table(&rows, out)?;
        } else {
            let head = ["node", "role", "commands", "behind", "executed", "digest", "condition"];
            let mut rows = vec![head.map(str::to_string)];
            rows.extend(self.nodes.iter().map(|node| {
                let [commands, behind] = numbers(node);
                let executed = node.checked.as_ref().map_or_default(|checked| checked.executed.to_string());
                let digest = node.checked.as_ref().map_or_default(|checked| checked.digest.clone());
                [
                    node.name.clone(),
                    node.role.into(),
                    commands,
                    behind,
                    executed,
                    digest,
                    node.condition.into(),
                ]
            }));
            print_table(&rows, out)?;
        }

        self.print_stream(out)?;
        let listed = printable(&Vec::from_iter(self.roster.nodes.iter().cloned()).join(", "));
        match self.roster.protected {
            true => writeln!(out, "roster: {listed}; protected"),
            false => writeln!(out, "roster: unknown"),
        }
    }

    fn print_stream(&self, out: &mut impl Write) -> io::Result<()> {
        let Stream { records, bytes, leader, servers, replicas, available, .. } = &self.stream;
        if !available {
            return writeln!(out, "log: unavailable");
        }
        let leader = printable(leader.as_deref().unwrap_or("none"));
        writeln!(
            out,
            "log: {records} records, {bytes} bytes, on {servers} of {replicas} servers, leader {leader}"
        )
    }
}

fn problems(nodes: &[Node], of_stream: &[String]) -> Vec<String> {
    let mut problems = of_stream.to_vec();
    if !nodes.iter().any(|node| matches!(node.role, "leader" | "peer")) {
        problems.push("no node runs or leads; start more nodes, and check that the servers answer".into());
    }
    for (at, node) in nodes.iter().enumerate() {
        let differs = |other: &&Node| match (&node.checked, &other.checked) {
            (Some(one), Some(other)) => one.executed == other.executed && one != other,
            _ => false,
        };
        if let Some(Node { name: other, .. }) = nodes.iter().skip(at + 1).find(differs) {
            let node = &node.name;
            problems
                .push(format!("nodes {node} and {other} have different events; run `replay-check` on both"));
        }
    }

    for Node { name, reason, warning, .. } in nodes {
        for (text, verb) in [(reason, "is not ready"), (warning, "warns")] {
            // Usually, all nodes have the same warning. While the stream is empty, they also have the same reason.
            if let Some(text) = text
                && !problems.iter().any(|problem| problem.ends_with(&**text))
            {
                problems.push(format!("node {name} {verb}: {text}"));
            }
        }
    }
    problems
}

fn absences(running: usize, missing: &BTreeSet<String>, expected: Option<usize>) -> Vec<String> {
    let describe = |name| {
        format!(
            "node {name} is missing; start it, or replace it. If it is gone for good and you want fewer nodes, stop all nodes, and run `strandline cluster takeover DIR --force` on one of the others, which gives up any events that only the missing node has"
        )
    };
    let mut problems: Vec<_> = missing.iter().map(describe).collect();
    if let Some(expected) = expected.filter(|expected| running < *expected) {
        problems.push(format!("only {running} of {expected} nodes run; start the others"));
    }
    problems
}
