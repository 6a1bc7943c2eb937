//! Asks the monitoring ports of a cluster's NATS servers whether its nodes run. This needs no login and no runtime.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use strandline_core::cluster::ClusterAddress;

/// The time for a connection, and for each part of an answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The length of the longest list of connections.
const ANSWER_BYTES_MAX: u64 = 32 << 20;

/// Returns the nodes that are connected to the servers.
///
/// # Errors
/// Returns the reason if no node is seen, but not all monitors answer.
pub fn connected_nodes(cluster: &ClusterAddress) -> Result<Vec<Box<str>>, String> {
    let answers = cluster.monitors.iter().filter_map(|monitor| connections_of(monitor));
    let lists: Vec<_> = answers.filter_map(|answer| cluster.nodes_in(&answer)).collect();
    let have_all_answered = lists.len() == cluster.monitors.len().max(1);
    let nodes: BTreeSet<_> = lists.into_iter().flatten().collect();
    if nodes.is_empty() && !have_all_answered {
        return Err("not all monitors of its NATS servers answer".into());
    }
    Ok(nodes.into_iter().collect())
}

fn connections_of(monitor: &str) -> Option<String> {
    let mut addresses = monitor.to_socket_addrs().ok()?;
    let mut connection = addresses.find_map(|address| TcpStream::connect_timeout(&address, TIMEOUT).ok())?;
    connection.set_read_timeout(Some(TIMEOUT)).ok()?;
    let request = format!("GET /connz?subs=true&limit=65536 HTTP/1.0\r\nHost: {monitor}\r\n\r\n");
    connection.write_all(request.as_bytes()).ok()?;

    let mut answer = String::new();
    connection.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).ok()?;
    let (_head, body) = answer.split_once("\r\n\r\n")?;
    Some(body.into())
}
