//! Finds the nodes and the logs of a store in the reports of a NATS server's monitoring port.

use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{ClusterAddress, LogLabel, Membership, OtherLog};
use crate::base::content::json::{Members, Value};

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

impl Membership {
    /// Returns the names of this store's streams in an answer to `/jsz?streams=true&config=true`. `None` if the text
    /// is not such an answer, or if the server has not opened its streams.
    #[must_use]
    pub fn streams_in(&self, answer: &str) -> Option<Vec<String>> {
        member(answer, "streams")?;
        if member(answer, "disabled").is_some_and(|disabled| disabled.json() == "true") {
            return None;
        }
        Some(streams(answer).filter_map(|stream| self.name_if_own(stream.json())).collect())
    }

    fn name_if_own(&self, stream: &str) -> Option<String> {
        let name = member(stream, "name")?.text()?;
        let is_own = match (self.lineage.identity, OtherLog::of_stream(stream)) {
            (Some(own), Some(log)) => own.store == log.identity.store,
            // Earlier releases have stored no identity.
            _ => *name == *self.address.name,
        };
        is_own.then(|| name.into())
    }
}

impl OtherLog {
    /// Returns the labelled logs in an answer to `/jsz?streams=true&config=true`, without their nodes and their ends.
    #[must_use]
    pub fn all_in(answer: &str) -> Vec<Self> {
        streams(answer).filter_map(|stream| Self::of_stream(stream.json())).collect()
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

fn streams(answer: &str) -> impl Iterator<Item = Value<'_>> {
    let accounts = items(answer, "account_details");
    accounts.into_iter().flat_map(|account| items(account.json(), "stream_detail"))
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
