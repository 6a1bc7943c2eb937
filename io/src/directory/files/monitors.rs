//! Asks the monitoring ports of a cluster's NATS servers for its streams. This needs no login and no runtime.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use strandline_core::cluster::next_page;

use crate::directory::files::membership::{path_in_command, read_membership};
use crate::directory::inspect::survey::is_backup;
use crate::disk::Disk;

/// The time for a connection, and for each part of an answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The length of the longest page.
const ANSWER_BYTES_MAX: u64 = 32 << 20;
/// The request for all streams of a server.
const STREAMS: &str = "/jsz?streams=true&config=true";

/// Checks that a directory has taken over its cluster, if it has one, and that no stream would keep the payloads that
/// it erases. Returns the warning.
///
/// # Errors
/// Returns the refusal, which names the next step.
pub fn check_cluster_gone(disk: &dyn Disk) -> Result<Option<String>, String> {
    let Some(membership) = read_membership(disk)? else { return Ok(None) };
    let own_streams = |monitor: &String| {
        let pages = get_all(monitor, STREAMS)?;
        let streams = pages.iter().map(|page| membership.streams_in(page));
        Some(streams.collect::<Option<Vec<_>>>()?.concat())
    };
    let streams: Vec<_> = membership.address.monitors.iter().map(own_streams).collect();
    membership.check_erasable(&path_in_command(disk), is_backup(disk), &streams).map(Some)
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
