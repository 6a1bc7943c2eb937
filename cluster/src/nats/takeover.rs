//! Finds the stream of a stopped directory, and takes it over.

use async_nats::{ConnectErrorKind, ConnectOptions};
use strandline::Directory;
use strandline_core::cluster::ClusterAddress;

use super::address::Addresses;
use super::api::StreamApi;
use super::guard::Guard;
use super::{JetStreamLog, NatsError, NatsNetwork, create};
use crate::error::refused;
use crate::takeover::{claim_lost_log, read_directory};
use crate::{Background, Cluster, ClusterOpenError, TakenOver};

/// The name of a directory that has never been listed.
const UNNAMED: &str = "takeover";

/// The losses that a [takeover](take_over) may accept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Force {
    /// Nothing.
    None,
    /// The events that only other directories have.
    OtherDirectories,
    /// Also the events of the stream, if none of its servers answers.
    LostServers,
}

/// Works like [`Cluster::take_over`], but neither creates a stream nor checks the servers. It looks for the stream at
/// `servers`, and then at the addresses that the directory has stored.
///
/// # Errors
/// Returns a [`ClusterOpenError`] with the reason and the next step.
pub fn take_over(
    directory: &Directory,
    servers: Option<&str>,
    options: &ConnectOptions,
    force: Force,
) -> Result<TakenOver, ClusterOpenError> {
    let mut takeover = read_directory(directory, UNNAMED, force != Force::None)?;
    let stored = takeover.membership.clone();
    if stored.address.servers.is_empty() {
        return Err(refused(
            "the directory belongs to no cluster on NATS, or has left it, so it can be served without a takeover; for a log of your own, call `Cluster::take_over`"
                .into(),
        ));
    }
    let node = stored.stored_seat.seat().map_or(UNNAMED, |seat| seat.name);
    let attach = |servers: &str| attach(servers, options.clone().name(node), &stored.address, node);

    let own_servers = stored.address.servers.join(",");
    let mut silence = String::new();
    for servers in servers.filter(|given| *given != own_servers).into_iter().chain([&*own_servers]) {
        match attach(servers).map(|cluster| cluster.take_over(directory, takeover.is_forced)) {
            Ok(Err(ClusterOpenError::OtherServers(_))) => {}
            Ok(result) => return result,
            Err(error) if is_silence(&error) => silence = error.to_string(),
            Err(error) => return Err(refused(error.to_string())),
        }
    }

    if force != Force::LostServers && (stored.is_outside || !stored.is_writable()) {
        return Err(refused(format!(
            "{silence}. Start these servers, or, if the same stream has other addresses now, pass those with `--servers`. Only if they and their stream are lost for good, and all nodes are stopped, add `--force --servers-lost`"
        )));
    }
    // The error of a list is only that of one address.
    let mut answering =
        stored.address.servers.iter().filter(|it| !attach(it).is_err_and(|error| is_silence(&error)));
    if let Some(server) = answering.next() {
        return Err(refused(format!(
            "the server {server} still answers, so the stream may exist; repeat this command with the login of the nodes, or stop that server"
        )));
    }
    takeover.node = node.into();
    claim_lost_log(directory, takeover)
}

/// Whether no server has answered. A refused login is an answer.
fn is_silence(error: &NatsError) -> bool {
    let NatsError::Connect { error, .. } = error else { return false };
    matches!(error.kind(), ConnectErrorKind::Dns | ConnectErrorKind::Io | ConnectErrorKind::TimedOut)
}

fn attach(
    servers: &str,
    options: ConnectOptions,
    stored: &ClusterAddress,
    node: &str,
) -> Result<Cluster<JetStreamLog, NatsNetwork>, NatsError> {
    let runtime = Background::new().map_err(NatsError::Thread)?;
    let addresses = Addresses::parse(servers)?;
    let stored = stored.clone();
    let opened = runtime.run(async move {
        let api = StreamApi::connect(&addresses, options, &stored.name).await?;
        let found = create::find(&api).await?;
        let config = found.map(|info| info.config).unwrap_or_default();
        let network = NatsNetwork::new(api.clone(), addresses, stored.monitors);
        Ok((JetStreamLog::new(api.clone(), Guard::new(api, config, None)), network))
    });
    let (log, network) = opened.ok_or(NatsError::Closed)??;
    Ok(Cluster::on(node, log, network, runtime))
}
