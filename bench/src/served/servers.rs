//! Starts `strandline serve`, alone or as the nodes of a cluster.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, anyhow, ensure};
use strandline::EventStore;
use strandline_testkit::{Servers as Nats, Tool};
use tempfile::TempDir;

use super::Setup;
use super::latency::relay_to;
use crate::network::strandline;

/// The servers of a row, which are killed when this is dropped.
pub struct Servers {
    _running: Vec<Server>,
    addresses: String,
    _nats: Option<Nats>,
    _directory: TempDir,
}

impl Servers {
    pub(super) fn start(setup: Setup) -> Result<Self> {
        let directory = tempfile::tempdir_in(".")?;
        let nats = (setup == Setup::Cluster).then(start_nats).transpose()?;
        let names: &[_] = if nats.is_some() { &["a", "b", "c"] } else { &["a"] };
        let mut running = Vec::new();
        let mut addresses = Vec::new();
        for name in names {
            let server = Server::start(&directory.path().join(name), "all", nats.as_ref())?;
            let address = if setup == Setup::Distant { relay_to(server.address)? } else { server.address };
            addresses.push(format!("http://{address}"));
            running.push(server);
        }
        Ok(Self { _running: running, addresses: addresses.join(","), _nats: nats, _directory: directory })
    }

    pub fn addresses(&self) -> &str {
        &self.addresses
    }
}

pub(super) fn start_nats() -> Result<Nats> {
    let program = Tool::Nats.find().map_err(|why| anyhow!(why))?;
    Ok(Nats::start(program, "always"))
}

/// One server or node, which is killed when this is dropped.
pub(super) struct Server {
    pub(super) process: Child,
    pub(super) address: SocketAddr,
}

impl Server {
    /// Returns when the server accepts requests. A node has the name of its directory.
    pub(super) fn start(directory: &Path, verify: &str, nats: Option<&Nats>) -> Result<Self> {
        let mut command = Command::new(strandline()?);
        command.arg("serve").arg(directory);
        command.args(["--listen", "127.0.0.1:0", "--max-size", "none", "--verify", verify]);
        if let Some(nats) = nats {
            command.arg("--node").args(directory.file_name());
            command.args(["--servers", &nats.addresses(), "--monitors", &nats.monitors().join(",")]);
        }
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let output = process.stdout.take().expect("the output is a pipe");
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        let address = line.trim().strip_prefix("listening on http://");
        let address = address.with_context(|| format!("{command:?} does not start"))?.parse()?;
        Ok(Self { process, address })
    }

    pub(super) fn connect(&self) -> Result<EventStore> {
        Ok(strandline_http::connect(&format!("http://{}", self.address))?)
    }

    /// Stops the server cleanly.
    pub(super) fn stop(mut self) -> Result<()> {
        Command::new("kill").arg(self.process.id().to_string()).status()?;
        ensure!(self.process.wait()?.success(), "the server has failed");
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = self.process.kill();
        _ = self.process.wait();
    }
}
