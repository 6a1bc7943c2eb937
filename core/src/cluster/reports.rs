//! Finds the nodes and the logs of a store in the reports of a NATS server's monitoring port.

use alloc::borrow::Cow;
use alloc::boxed::Box;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use super::{ClusterAddress, Label, LogLabel, LogObservation, Membership, OtherLog};
use crate::base::content::json::{Value, for_each_member};

/// The account of a server without accounts. A list of connections does not name it.
const GLOBAL_ACCOUNT: &str = "$G";

/// Returns the offset of the next page, if this answer to `/connz` or `/jsz` was not the last one.
#[must_use]
pub fn next_page(answer: &str, offset: u64) -> Option<u64> {
    let count = items(answer, "connections").len() + items(answer, "account_details").len();
    let next = offset.saturating_add(count as u64);
    (offset < next && next < number(answer, "total")?).then_some(next)
}

impl ClusterAddress {
    /// The name of a connection that listens to the nodes without being one.
    pub const OBSERVER: &str = "strandline observer";

    /// Returns the nodes in an answer to `/connz?subs=true`, by the names or the addresses of their connections. `None`
    /// if the text is no such answer. Leaves out the nodes of `accounts`, for which the request also needs `auth=true`.
    #[must_use]
    pub fn nodes_outside(&self, accounts: &[String], answer: &str) -> Option<Vec<Box<str>>> {
        let is_outside = |connection: &&str| {
            let account = member(connection, "account").and_then(Value::text);
            !accounts.iter().any(|other| other == account.as_deref().unwrap_or(GLOBAL_ACCOUNT))
        };
        let connections = member(answer, "connections")?.items()?;
        let connections = connections.into_iter().map(Value::json).filter(is_outside);
        Some(connections.filter_map(|connection| self.node_of(connection)).collect())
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
        let own = streams(answer).map(Value::json).filter(|stream| self.owns(stream));
        Some(own.filter_map(|stream| Some(member(stream, "name")?.text()?.into())).collect())
    }

    /// Returns the accounts in such an answer in which the name of this cluster belongs to another one.
    #[must_use]
    pub fn foreign_accounts_in(&self, answer: &str) -> Vec<String> {
        let is_foreign = |stream: &Value<'_>| self.has_name_of(stream.json()) && !self.owns(stream.json());
        let accounts = items(answer, "account_details").into_iter().map(Value::json);
        let foreign = accounts.filter(|account| items(account, "stream_detail").iter().any(is_foreign));
        foreign.filter_map(|account| Some(member(account, "id")?.text()?.into())).collect()
    }

    /// Returns what such answers show of this cluster's log. Each server reports its own copy, and the longest one counts.
    #[must_use]
    pub fn observation_in(&self, answers: &[String]) -> LogObservation {
        let all = answers.iter().flat_map(|answer| streams(answer)).map(Value::json);
        let copies = all.filter(|stream| self.has_name_of(stream) && self.owns(stream));
        match copies.max_by_key(|stream| last_record(stream)) {
            Some(stream) if last_record(stream) > Some(0) => LogObservation::Found(label_of(stream)),
            _ if answers.iter().any(|answer| self.streams_in(answer).is_some()) => LogObservation::Lost,
            _ => LogObservation::Unknown,
        }
    }

    fn has_name_of(&self, stream: &str) -> bool {
        member(stream, "name").and_then(Value::text).is_some_and(|name| *name == *self.address.name)
    }

    fn owns(&self, stream: &str) -> bool {
        match (self.lineage.identity, OtherLog::of_stream(stream)) {
            (Some(own), Some(log)) => own.store == log.identity.store,
            // Sessions and earlier releases have no identity.
            _ => self.has_name_of(stream) && !self.is_foreign(&label_of(stream)),
        }
    }
}

impl OtherLog {
    /// Returns the labelled logs in an answer to `/jsz?streams=true&config=true`, without their nodes and their ends.
    #[must_use]
    pub fn all_in(answer: &str) -> Vec<Self> {
        streams(answer).filter_map(|stream| Self::of_stream(stream.json())).collect()
    }

    fn of_stream(stream: &str) -> Option<Self> {
        Some(Self {
            name: member(stream, "name")?.text()?.into(),
            identity: metadata(stream, LogLabel::KEY)?.parse().ok()?,
            last_record: last_record(stream)?.into(),
            end: None,
            running: Vec::new(),
        })
    }
}

fn metadata<'a>(stream: &'a str, key: &str) -> Option<Cow<'a, str>> {
    let metadata = member(member(stream, "config")?.json(), "metadata")?;
    member(metadata.json(), key)?.text()
}

/// Returns the label of a stream, without the time of its creation.
fn label_of(stream: &str) -> Label {
    Label::parse(0, metadata(stream, Label::KEY).as_deref())
}

fn last_record(stream: &str) -> Option<u64> {
    number(member(stream, "state")?.json(), "last_seq")
}

fn number(object: &str, name: &str) -> Option<u64> {
    member(object, name)?.json().parse().ok()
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
    for_each_member(object, |name, value| {
        if name.text().is_some_and(|name| name == wanted) {
            found = Some(value);
        }
    })?;
    found
}
