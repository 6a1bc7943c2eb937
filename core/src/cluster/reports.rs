//! Finds the nodes and the logs of a store in the reports of a NATS server's monitoring port.

use alloc::boxed::Box;
use alloc::format;
use alloc::vec::Vec;

use super::{ClusterAddress, LogLabel, OtherLog};
use crate::content::json::{Members, Value};

impl ClusterAddress {
    /// The name of a connection that listens to the nodes without being one.
    pub const OBSERVER: &str = "strandline observer";

    /// Returns the nodes in an answer to `/connz?subs=true`, by the names or the addresses of their connections. `None`
    /// if the text is no such answer.
    #[must_use]
    pub fn nodes_in(&self, answer: &str) -> Option<Vec<Box<str>>> {
        let connections = member(answer, "connections")?.items()?;
        Some(connections.iter().filter_map(|connection| self.node_of(connection.json())).collect())
    }

    fn node_of(&self, connection: &str) -> Option<Box<str>> {
        let subjects = member(connection, "subscriptions_list")?.items()?;
        let mut subjects = subjects.into_iter().filter_map(Value::text);
        if !subjects.any(|subject| subject.strip_suffix(".nodes") == Some(&self.name)) {
            return None;
        }
        let text = |name| member(connection, name).and_then(Value::text);
        match text("name") {
            Some(name) if name == Self::OBSERVER => None,
            Some(name) => Some(name.into()),
            None => {
                let port = member(connection, "port").map_or("", Value::json);
                Some(format!("{}:{port}", text("ip").unwrap_or_default()).into())
            }
        }
    }
}

impl OtherLog {
    /// Returns the labelled logs in an answer to `/jsz?streams=true&config=true`, without their nodes and their ends.
    #[must_use]
    pub fn all_in(answer: &str) -> Vec<Self> {
        let accounts = items(answer, "account_details");
        let streams = accounts.iter().flat_map(|account| items(account.json(), "stream_detail"));
        streams.filter_map(|stream| Self::of_stream(stream.json())).collect()
    }

    fn of_stream(stream: &str) -> Option<Self> {
        let metadata = member(member(stream, "config")?.json(), "metadata")?;
        let label = member(metadata.json(), LogLabel::KEY)?.text()?;
        let last = member(member(stream, "state")?.json(), "last_seq")?;
        Some(Self {
            name: member(stream, "name")?.text()?.into(),
            identity: label.parse().ok()?,
            last_record: last.json().parse::<u64>().ok()?.into(),
            end: None,
            running: Vec::new(),
        })
    }
}

fn items<'a>(object: &'a str, name: &str) -> Vec<Value<'a>> {
    member(object, name).and_then(Value::items).unwrap_or_default()
}

fn member<'a>(object: &'a str, wanted: &str) -> Option<Value<'a>> {
    let mut found = None;
    Members::new(object).read(|name, value| {
        if name.text().is_some_and(|name| name == wanted) {
            found = Some(value);
        }
    })?;
    found
}
