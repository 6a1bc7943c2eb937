//! Starts `strandline serve`, alone or as the nodes of a cluster.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use strandline::EventStore;
use strandline_http::client::Client;
use strandline_testkit::{Authority, Servers as Nats, Tool};
use tempfile::TempDir;

use super::Setup;
use super::latency::relay_to;
use crate::network::strandline;

const TOKEN: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// The servers of a row, which are killed when this is dropped.
pub struct Servers {
    _running: Vec<Server>,
    addresses: String,
    /// `None` without TLS.
    ca_file: Option<PathBuf>,
    _nats: Option<Nats>,
    _directory: TempDir,
}

impl Servers {
    pub fn start(setup: Setup) -> Result<Self> {
        let directory = tempfile::tempdir_in(".")?;
        if setup == Setup::Encrypted {
            return Self::start_encrypted(directory);
        }

        let nats = (setup == Setup::Cluster).then(start_nats).transpose()?;
        let names: &[_] = if nats.is_some() { &["a", "b", "c"] } else { &["a"] };
        let mut running = Vec::new();
        let mut addresses = Vec::new();
        for name in names {
            let server = Server::start(&directory.path().join(name), &[], nats.as_ref())?;
            let address = if setup == Setup::Distant { relay_to(server.address)? } else { server.address };
            addresses.push(format!("http://{address}"));
            running.push(server);
        }
        Ok(Self {
            _running: running,
            addresses: addresses.join(","),
            ca_file: None,
            _nats: nats,
            _directory: directory,
        })
    }

    /// Starts a server as in production, with a certificate and named tokens.
    fn start_encrypted(directory: TempDir) -> Result<Self> {
        let folder = directory.path();
        let openssl = Tool::Openssl.find().map_err(|why| anyhow!(why))?;
        let authority = Authority::new(&openssl, folder, "ca");
        authority.issue("server", "IP:127.0.0.1");
        std::fs::write(folder.join("access"), format!("bench write {TOKEN}\n"))?;

        let mut command = Server::command(&folder.join("a"), &[])?;
        command.arg("--https-cert").arg(folder.join("server.pem"));
        command.arg("--https-key").arg(folder.join("server.key"));
        command.arg("--access-file").arg(folder.join("access"));
        let server = Server::run(command)?;
        let addresses = format!("https://{}", server.address);
        let ca_file = Some(authority.file());
        Ok(Self { _running: vec![server], addresses, ca_file, _nats: None, _directory: directory })
    }

    pub fn connect(&self) -> Result<EventStore> {
        let mut client = Client::new(&self.addresses)?;
        if let Some(ca_file) = &self.ca_file {
            client = client.with_ca_file(ca_file)?.with_token(TOKEN);
        }
        Ok(strandline_http::connect_with(client, Duration::from_secs(60))?)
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
    pub(super) fn start(directory: &Path, flags: &[&str], nats: Option<&Nats>) -> Result<Self> {
        let mut command = Self::command(directory, flags)?;
        if let Some(nats) = nats {
            command.arg("--node").args(directory.file_name());
            command.args(["--servers", &nats.addresses(), "--monitors", &nats.monitors().join(",")]);
        }
        Self::run(command)
    }

    fn command(directory: &Path, flags: &[&str]) -> Result<Command> {
        let mut command = Command::new(strandline()?);
        command.arg("serve").arg(directory);
        command.args(["--listen", "127.0.0.1:0", "--max-size", "none"]).args(flags);
        Ok(command)
    }

    fn run(mut command: Command) -> Result<Self> {
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let output = process.stdout.take().expect("the output is a pipe");
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        let address = line.trim().split_once("://").map(|(_scheme, address)| address);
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
