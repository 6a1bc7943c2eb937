//! Asks the monitoring ports of a cluster's NATS servers whether its nodes run. This needs no login and no runtime.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use strandline_core::cluster::{ClusterAddress, LogObservation, Membership, OtherLog, next_page};
use strandline_core::storage::HistoryId;

/// The time for a connection, and for each part of an answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The length of the longest page.
const ANSWER_BYTES_MAX: u64 = 32 << 20;
/// The request for all streams of a server.
const STREAMS: &str = "/jsz?streams=true&config=true";
/// The request for all connections of a server.
const CONNECTIONS: &str = "/connz?subs=true&auth=true&limit=65536";

/// Returns the nodes that are connected to the servers.
///
/// # Errors
/// Returns the reason if no node is seen, but not all monitors answer.
pub fn connected_nodes(cluster: &ClusterAddress) -> Result<Vec<Box<str>>, String> {
    nodes_outside(cluster, &[])
}

fn nodes_outside(cluster: &ClusterAddress, accounts: &[String]) -> Result<Vec<Box<str>>, String> {
    let ask = |monitor: &String| {
        let pages = get_all(monitor, CONNECTIONS)?;
        let nodes = pages.iter().map(|page| cluster.nodes_outside(accounts, page));
        Some(nodes.collect::<Option<Vec<_>>>()?.concat())
    };
    let lists: Vec<_> = cluster.monitors.iter().filter_map(ask).collect();
    let have_all_answered = lists.len() == cluster.monitors.len().max(1);
    let nodes: BTreeSet<_> = lists.into_iter().flatten().collect();
    if nodes.is_empty() && !have_all_answered {
        return Err("not all monitors of its NATS servers answer".into());
    }
    Ok(nodes.into_iter().collect())
}

/// Returns those of the running nodes that could give out the numbers of this directory. The others belong to another
/// account, or wait for this directory.
///
/// # Errors
/// Returns the error of `running`.
pub fn rival_nodes(
    membership: &Membership,
    running: Result<Vec<Box<str>>, String>,
) -> Result<Vec<Box<str>>, String> {
    let mut running = running?;
    if running.is_empty() {
        return Ok(running);
    }
    let pages = pages_of_streams(&membership.address);
    if membership.has_shut_out(&membership.observation_in(&pages)) {
        return Ok(Vec::new());
    }

    let foreign = foreign_accounts(membership, &pages);
    if !foreign.is_empty()
        && let Ok(all) = connected_nodes(&membership.address)
        && let Ok(own) = nodes_outside(&membership.address, &foreign)
    {
        running.retain(|node| own.contains(node) || !all.contains(node));
    }
    Ok(running)
}

/// Returns what the monitors show of the log that a directory has last followed.
#[must_use]
pub fn observe_log(membership: &Membership) -> LogObservation {
    membership.observation_in(&pages_of_streams(&membership.address))
}

fn pages_of_streams(cluster: &ClusterAddress) -> Vec<String> {
    cluster.monitors.iter().filter_map(|monitor| get_all(monitor, STREAMS)).flatten().collect()
}

fn foreign_accounts(membership: &Membership, pages: &[String]) -> Vec<String> {
    pages.iter().flat_map(|page| membership.foreign_accounts_in(page)).collect()
}

/// Returns the logs that a store has under other names on the same servers, with their nodes.
#[must_use]
pub fn other_logs(cluster: &ClusterAddress, store: HistoryId) -> Vec<OtherLog> {
    let mut copies: Vec<_> =
        pages_of_streams(cluster).iter().flat_map(|page| OtherLog::all_in(page)).collect();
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
    let answers: Vec<_> =
        membership.address.monitors.iter().map(|monitor| get_all(monitor, STREAMS)).collect();
    let own_streams = |pages: &Option<Vec<String>>| {
        let streams = pages.as_ref()?.iter().map(|page| membership.streams_in(page));
        Some(streams.collect::<Option<Vec<_>>>()?.concat())
    };
    let streams: Vec<_> = answers.iter().map(own_streams).collect();

    let pages: Vec<_> = answers.into_iter().flatten().flatten().collect();
    let running = nodes_outside(&membership.address, &foreign_accounts(membership, &pages));
    membership.check_erasable(&running, &streams)
}

/// Returns all pages of an answer, or `None` if one is missing.
fn get_all(monitor: &str, path: &str) -> Option<Vec<String>> {
    let mut pages = Vec::new();
    let mut next = Some(0);
    while let Some(offset) = next {
        let page = get(monitor, &format!("{path}&offset={offset}"))?;
        next = next_page(&page, offset);
        pages.push(page);
    }
    Some(pages)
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
