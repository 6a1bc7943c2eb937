//! Watches a cluster from outside.

use async_nats::{ConnectOptions, jetstream};
use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::cluster::{LogRecord, Register, Report, Role, Status, closer_of};

use super::address::Addresses;
use super::api::{ApiError, StreamApi, followers};
use super::label::label_of;
use super::presence::listen;
use super::{NatsError, checks, copies};

/// The state of a cluster.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// The newest report of each node, in the order of their names.
    pub nodes: Vec<Status>,
    /// The number after the last command or event in the log.
    pub end: Seq,
    /// The state and the settings of the stream.
    pub stream: jetstream::stream::Info,
}

/// The state and the health of a cluster, also if its stream does not work.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClusterReport {
    /// The newest report of each node, in the order of their names.
    pub nodes: Vec<Report>,
    /// The number after the last known command or event.
    pub end: Seq,
    /// The state and the settings of the stream. `None` if no leader has reported them.
    pub stream: Option<jetstream::stream::Info>,
    /// The number of servers that run and have all records from before the inspection.
    pub servers: usize,
    /// The problems of the stream, each with its remedy.
    pub problems: Vec<String>,
    /// The seats that the stream's metadata and the running nodes list.
    pub register: Register,
}

/// Reports the health of the cluster `name`. Waits up to about three seconds for a server that is behind.
///
/// # Errors
/// Returns a [`NatsError`] if no server answers, or if neither a stream nor a node has this cluster's name.
pub async fn inspect(servers: &str, options: ConnectOptions, name: &str) -> Result<ClusterReport, NatsError> {
    let api = connect(servers, options, name).await?;
    let (observed, complete) = tokio::join!(observe(&api), copies::complete_servers(&api));
    let Observation { nodes, end, stream, last_record } = observed?;
    let is_complete = |peer: &jetstream::stream::PeerInfo| complete.contains(&peer.name);
    let (servers, mut problems) = match &stream {
        Ok(info) => {
            let complete_followers = followers(info).iter().filter(|peer| is_complete(peer)).count();
            (1 + complete_followers, checks::warnings(info, is_complete))
        }
        Err(error) => (0, vec![api.failed(error).to_string()]),
    };
    if stream.as_ref().is_ok_and(|info| info.config.num_replicas == 1) {
        let edit = checks::command("nats stream edit", name, "--replicas 3");
        problems.push(format!("stream {name}: only one server stores it; correct it with `{edit}`"));
    }
    let label = stream.as_ref().ok().map(label_of);
    let register = Register::merged(label.as_ref(), &nodes);
    if let Some(closer) = last_record.and_then(|record| closer_of(&record, &register)) {
        problems.push(format!(
            "{closer} has taken over and closed the stream; to open it again, start that directory as a node. If the cluster has moved or gone back to one machine for good, delete the stream"
        ));
    }
    Ok(ClusterReport { nodes, end, stream: stream.ok(), servers, problems, register })
}

/// Listens to the nodes of the cluster `name`.
///
/// # Errors
/// Returns a [`NatsError`] if no server answers, or there is no stream with this name.
pub async fn watch(servers: &str, options: ConnectOptions, name: &str) -> Result<ClusterView, NatsError> {
    let api = connect(servers, options, name).await?;
    observe(&api).await?.into_view(&api)
}

/// Removes old records from the log of the cluster `name`. Keeps the newest `keep` of those that all running
/// nodes have recorded. A node that does not run now may need a copy of another node's directory later.
/// Returns the nodes, and the number of removed records.
///
/// # Errors
/// Returns a [`NatsError`] if no server answers, no node runs, or the records cannot be removed.
pub async fn trim(
    servers: &str,
    options: ConnectOptions,
    name: &str,
    keep: u64,
) -> Result<(ClusterView, u64), NatsError> {
    let api = connect(servers, options, name).await?;
    let view = observe(&api).await?.into_view(&api)?;
    if view.nodes.is_empty() {
        return Err(api.failed(&"no node runs; start all nodes before you trim the log"));
    }

    let recorded = last_recorded(&api, &view).await.map_err(|error| api.failed(&error))?;
    // A node that starts needs the last record that it has recorded.
    let first = recorded.saturating_sub(keep.max(1)) + 1;
    if first <= view.stream.state.first_sequence.max(1) {
        return Ok((view, 0));
    }

    let stream = api.context.get_stream_no_info(name).await.map_err(|error| api.failed(&error))?;
    let purged = stream.purge().sequence(first).await;
    let failed =
        |error| api.failed(&format!("it cannot be trimmed: {error}; run `strandline cluster status`"));
    Ok((view, purged.map_err(failed)?.purged))
}

/// Searches the last record that all nodes have in their journals. A node with a full disk has read more.
async fn last_recorded(api: &StreamApi, view: &ClusterView) -> Result<u64, ApiError> {
    let state = &view.stream.state;
    let mut found = state.first_sequence.saturating_sub(1);
    let read_by_all = view.nodes.iter().map(|node| node.position.get()).fold(state.last_sequence, u64::min);
    let mut beyond = read_by_all + 1;
    while found + 1 < beyond {
        let middle = found.midpoint(beyond);
        let (_, record) = api.record(Seq::new(middle)).await?;
        let end = end_after(&record);
        let has_record = |node: &Status| match node.role {
            Role::Leader | Role::Follower => end.is_some_and(|end| end <= node.journal_end),
            // The changes of subscriptions after the last event may not be recorded yet.
            Role::Peer | Role::WaitingPeer => end.is_some_and(|end| end < node.journal_end),
        };
        if view.nodes.iter().all(has_record) {
            found = middle;
        } else {
            beyond = middle;
        }
    }
    Ok(found)
}

/// Returns the number of the command or event after a record. `None` for a record of another program.
fn end_after(record: &Bytes) -> Option<Seq> {
    LogRecord::decode(record).ok().map(|record| record.next_number())
}

struct Observation {
    nodes: Vec<Report>,
    end: Seq,
    stream: Result<jetstream::stream::Info, ApiError>,
    last_record: Option<Bytes>,
}

impl Observation {
    fn into_view(self, api: &StreamApi) -> Result<ClusterView, NatsError> {
        let stream = self.stream.map_err(|error| api.failed(&error))?;
        let nodes = self.nodes.into_iter().map(|node| node.status).collect();
        Ok(ClusterView { nodes, end: self.end, stream })
    }
}

async fn connect(servers: &str, options: ConnectOptions, name: &str) -> Result<StreamApi, NatsError> {
    StreamApi::connect(&Addresses::parse(servers)?, options, name).await
}

async fn observe(api: &StreamApi) -> Result<Observation, NatsError> {
    let (nodes, stream) = listen(api.client(), &api.name, api.info()).await?;
    let last_record = match &stream {
        Ok(info) => api.record(Seq::new(info.state.last_sequence)).await.ok().map(|(_, record)| record),
        Err(ApiError::Deleted) if nodes.is_empty() => {
            return Err(
                api.failed(&"it does not exist, and no node runs; check the name, or start all nodes")
            );
        }
        Err(_) => None,
    };
    let end = last_record.as_ref().and_then(end_after);
    let end = nodes.iter().map(|node| node.status.journal_end).chain(end).max().unwrap_or_default();
    Ok(Observation { nodes, end, stream, last_record })
}
