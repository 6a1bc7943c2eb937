//! Asks the monitoring ports of a cluster's NATS servers whether its nodes run. This needs no login and no runtime.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use strandline_core::HistoryId;
use strandline_core::cluster::{ClusterAddress, Membership, OtherLog};

/// The time for a connection, and for each part of an answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The length of the longest list of connections.
const ANSWER_BYTES_MAX: u64 = 32 << 20;
/// The request for all streams of a server.
const STREAMS: &str = "/jsz?streams=true&config=true";

/// Returns the nodes that are connected to the servers.
///
/// # Errors
/// Returns the reason if no node is seen, but not all monitors answer.
pub fn connected_nodes(cluster: &ClusterAddress) -> Result<Vec<Box<str>>, String> {
    let answers = cluster.monitors.iter().filter_map(|monitor| get(monitor, "/connz?subs=true&limit=65536"));
    let lists: Vec<_> = answers.filter_map(|answer| cluster.nodes_in(&answer)).collect();
    let have_all_answered = lists.len() == cluster.monitors.len().max(1);
    let nodes: BTreeSet<_> = lists.into_iter().flatten().collect();
    if nodes.is_empty() && !have_all_answered {
        return Err("not all monitors of its NATS servers answer".into());
    }
    Ok(nodes.into_iter().collect())
}

/// Returns the logs that a store has under other names on the same servers, with their nodes.
#[must_use]
pub fn other_logs(cluster: &ClusterAddress, store: HistoryId) -> Vec<OtherLog> {
    let answers = cluster.monitors.iter().filter_map(|monitor| get(monitor, STREAMS));
    let mut copies: Vec<_> = answers.flat_map(|answer| OtherLog::all_in(&answer)).collect();
    copies.retain(|log| log.identity.store == store && log.name != cluster.name);
    // Each server reports its own copy of a stream, and the longest one counts.
    copies.sort_by_key(|log| log.last_record);
    let mut logs: BTreeMap<_, _> = copies.into_iter().map(|log| (log.name.clone(), log)).collect();

    let mut address = cluster.clone();
    for log in logs.values_mut() {
        address.name.clone_from(&log.name);
        log.running = connected_nodes(&address).unwrap_or_default();
    }
    logs.into_values().collect()
}

/// Checks that the cluster of a directory does not run under a new name.
///
/// # Errors
/// Returns the refusal, which has that name.
pub fn check_not_renamed(membership: &Membership) -> Result<(), String> {
    let Some(identity) = membership.lineage.identity else { return Ok(()) };
    let mut renamed = membership.clone();
    for other in other_logs(&membership.address, identity.store) {
        renamed.address.name = other.name;
        renamed.check_stopped(&other.running)?;
    }
    Ok(())
}

/// Checks that no node and no stream would keep the payloads that a directory erases. Returns the warning.
///
/// # Errors
/// Returns the refusal, which names the steps for a cluster.
pub fn check_cluster_gone(membership: &Membership) -> Result<String, String> {
    let running = connected_nodes(&membership.address);
    let answers = membership.address.monitors.iter().map(|monitor| get(monitor, STREAMS));
    let streams: Vec<_> = answers.map(|answer| membership.streams_in(&answer?)).collect();
    membership.check_erasable(&running, &streams)
}

fn get(monitor: &str, path: &str) -> Option<String> {
    let mut addresses = monitor.to_socket_addrs().ok()?;
    let mut connection = addresses.find_map(|address| TcpStream::connect_timeout(&address, TIMEOUT).ok())?;
    connection.set_read_timeout(Some(TIMEOUT)).ok()?;
    let request = format!("GET {path} HTTP/1.0\r\nHost: {monitor}\r\n\r\n");
    connection.write_all(request.as_bytes()).ok()?;

    let mut answer = String::new();
    connection.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).ok()?;
    let (_head, body) = answer.split_once("\r\n\r\n")?;
    Some(body.into())
}
