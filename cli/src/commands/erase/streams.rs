//! Asks the monitoring port of a NATS server for the streams of a store. This needs neither a login nor the feature `nats`.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, ToSocketAddrs as _};
use std::time::Duration;

use serde_json::Value;
use strandline_core::cluster::{Label, Membership};

/// The time for a connection, and for each part of an answer.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The length of the longest page.
const ANSWER_BYTES_MAX: u64 = 32 << 20;

/// Returns the names of the streams. `None` if the server does not answer, or has not opened its streams.
pub(super) fn streams_at(monitor: &str, membership: &Membership) -> Option<Vec<String>> {
    let mut names = Vec::new();
    let mut accounts = 0;
    loop {
        let page = get(monitor, &format!("/jsz?streams=true&config=true&offset={accounts}"))?;
        if page["streams"].is_null() || page["disabled"] == true {
            return None;
        }
        let listed = items(&page["account_details"]);
        for stream in listed.iter().flat_map(|account| items(&account["stream_detail"])) {
            let label = Label::in_metadata(0, |key| stream["config"]["metadata"][key].as_str());
            names.extend(
                stream["name"].as_str().filter(|name| membership.owns_stream(name, &label)).map(Into::into),
            );
        }
        accounts += listed.len() as u64;
        if listed.is_empty() || Some(accounts) >= page["total"].as_u64() {
            return Some(names);
        }
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn get(monitor: &str, path: &str) -> Option<Value> {
    let mut addresses = monitor.to_socket_addrs().ok()?;
    let mut connection = addresses.find_map(|address| TcpStream::connect_timeout(&address, TIMEOUT).ok())?;
    connection.set_read_timeout(Some(TIMEOUT)).ok()?;
    let request = format!("GET {path} HTTP/1.0\r\nHost: {monitor}\r\n\r\n");
    connection.write_all(request.as_bytes()).ok()?;

    let mut answer = String::new();
    connection.take(ANSWER_BYTES_MAX).read_to_string(&mut answer).ok()?;
    let (_head, body) = answer.split_once("\r\n\r\n")?;
    serde_json::from_str(body).ok()
}
