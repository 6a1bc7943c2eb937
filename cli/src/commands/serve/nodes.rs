//! The flags of `serve` for a bus on several machines.

use std::path::Path;

use clap::Args;
use strandline::Directory;
use strandline::bus::EventBus;
use strandline::tools::read_any_membership;
use strandline_core::cluster::Membership;
use strandline_http::{Server, ServerSettings};

use super::joining::Waiting;
use crate::commands::relay::NatsFlags;
use crate::input::membership::check_writable;
use crate::input::units::parse_size;
use crate::outcome::{Failure, cannot_run, warn};

/// The nodes that share the bus.
#[derive(Args)]
#[group(skip)]
#[command(next_help_heading = "Several machines")]
pub(super) struct NodeFlags {
    /// Addresses of the NATS servers, separated by commas; the bus then shares its events with other nodes
    #[arg(long, value_name = "URLS", requires = "node")]
    pub(super) servers: Option<String>,
    /// Name of this node; each one needs its own
    #[arg(long, value_name = "NAME", requires = "servers", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    node: Option<String>,
    /// Name of the cluster and of its stream [default: bus]
    #[arg(long, value_name = "NAME", requires = "servers")]
    cluster: Option<String>,
    /// Addresses at which the NATS servers report their settings, each as HOST:PORT, if not port 8222
    #[arg(long, value_name = "ADDRESSES", value_delimiter = ',', requires = "servers")]
    monitors: Vec<String>,
    /// Size at which the stream drops its oldest records, if this node creates it; each NATS server needs it
    #[arg(long, value_name = "SIZE", default_value = "1GiB", requires = "servers", value_parser = parse_stream_size)]
    stream_size: i64,
    #[command(flatten)]
    nats: NatsFlags,
}

impl NodeFlags {
    /// Refuses the directory of a cluster unless the flags name one, or it has taken over. This happens before any stream is created.
    pub(super) fn check_directory(
        &self,
        directory: &Directory,
        path: &Path,
        bus: &EventBus,
    ) -> Result<(), Failure> {
        // A user could expect the flags for NATS to protect HTTP.
        if self.servers.is_none()
            && let Some(flag) = self.nats.first_set()
        {
            return Err(cannot_run!(
                "{flag}: it is only for the connection to NATS; add `--servers`, or remove it. For HTTPS, use --https-cert and --https-key"
            ));
        }

        match (&self.servers, read_any_membership(&**directory.disk())) {
            (None, _) if bus.events().is_backup() => {
                warn(format_args!("{}: {}", path.display(), strandline::DraftError::Backup));
            }
            (Some(_), Ok(Some(stored))) => {
                let checked = self.check_name(&stored);
                checked.map_err(|why| cannot_run!("{}: {why}", path.display()))?;
            }
            _ => check_writable(directory, path, bus.events())?,
        }
        Ok(())
    }

    fn cluster(&self) -> &str {
        self.cluster.as_deref().unwrap_or("bus")
    }

    /// Lets a directory change the name of its cluster only on purpose.
    fn check_name(&self, stored: &Membership) -> Result<(), String> {
        if self.cluster.is_some() || stored.is_outside || stored.address.name == self.cluster() {
            return Ok(());
        }
        let name = stored.address.name.escape_debug();
        Err(format!(
            "the directory belongs to the cluster `{name}`; add `--cluster {name}`. To change that name, stop all nodes, run `strandline cluster takeover` on one directory, and pass the new name"
        ))
    }
}

/// The size of the smallest stream, in bytes. It holds several of the longest records.
const STREAM_BYTES_MIN: i64 = 8 << 20;

fn parse_stream_size(text: &str) -> Result<i64, String> {
    match i64::try_from(parse_size(text)?) {
        Ok(size @ STREAM_BYTES_MIN..) => Ok(size),
        Ok(_) => Err(format!("the size is too small; use at least {}MiB", STREAM_BYTES_MIN >> 20)),
        Err(_) => Err("the size is too large; use less than the storage of the servers".into()),
    }
}

/// Creates the server. With `--servers`, first waits until the log of the cluster answers.
#[cfg(feature = "nats")]
pub(super) async fn server(
    bus: EventBus,
    settings: ServerSettings,
    flags: &NodeFlags,
    waiting: Waiting,
) -> Result<Server, Failure> {
    use strandline_cluster::nats::{NatsSettings, connect};

    let (Some(servers), Some(node)) = (flags.servers.clone(), flags.node.clone()) else {
        return Server::new(bus, settings).await.map_err(Failure::problem);
    };
    let options = flags.nats.node_login(&servers)?.name(&node);
    let cluster = flags.cluster().to_owned();
    let nats = NatsSettings {
        monitors: flags.monitors.clone(),
        max_bytes: Some(flags.stream_size),
        drops_old: true,
        ..NatsSettings::default()
    };
    let (sender, joined) = tokio::sync::oneshot::channel();
    // Not a thread of the runtime, because the program can end while this one still waits for the log.
    std::thread::spawn(move || {
        let joined = connect(&servers, options, (&cluster, &node), nats).map_err(Failure::from);
        let joined = joined.and_then(|cluster| {
            let asked = cluster.clone();
            let _ = waiting.set(Box::new(move || asked.waiting_reason()));
            cluster.bus(bus).map_err(Failure::cannot_run)
        });
        // The receiver is gone if the program ends.
        let _ = sender.send(joined);
    });
    let bus = joined.await.map_err(Failure::problem)??;
    Server::on(bus, settings).await.map_err(Failure::problem)
}

#[cfg(not(feature = "nats"))]
pub(super) async fn server(
    bus: EventBus,
    settings: ServerSettings,
    flags: &NodeFlags,
    _: Waiting,
) -> Result<Server, Failure> {
    if flags.servers.is_some() {
        return Err(crate::commands::relay::missing());
    }
    Server::new(bus, settings).await.map_err(Failure::problem)
}
