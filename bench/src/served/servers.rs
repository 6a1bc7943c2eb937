//! Starts `strandline serve`, alone or as the nodes of a cluster.

use std::io::{BufRead as _, BufReader};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};

use anyhow::{Context as _, Result, anyhow};
use strandline_testkit::Tool;
use tempfile::TempDir;

use super::Setup;
use super::latency::relay_to;
use crate::network::strandline;

/// The servers of a row, which are killed when this is dropped.
pub struct Servers {
    processes: Vec<Child>,
    addresses: String,
    nats: Option<strandline_testkit::Servers>,
    directory: TempDir,
}

impl Servers {
    pub(super) fn start(setup: Setup) -> Result<Self> {
        let directory = tempfile::tempdir_in(".")?;
        let mut servers = Self { processes: Vec::new(), addresses: String::new(), nats: None, directory };
        let mut names = &["a"][..];
        if setup == Setup::Cluster {
            let program = Tool::Nats.find().map_err(|why| anyhow!(why))?;
            servers.nats = Some(strandline_testkit::Servers::start(program, "always"));
            names = &["a", "b", "c"];
        }
        let mut addresses = Vec::new();
        for name in names {
            let mut address = servers.serve(name)?;
            if setup == Setup::Distant {
                address = relay_to(address)?;
            }
            addresses.push(format!("http://{address}"));
        }
        servers.addresses = addresses.join(",");
        Ok(servers)
    }

    pub fn addresses(&self) -> &str {
        &self.addresses
    }

    /// Starts one server, and returns its address once it accepts requests.
    fn serve(&mut self, name: &str) -> Result<SocketAddr> {
        let mut command = Command::new(strandline()?);
        command.arg("serve").arg(self.directory.path().join(name));
        command.args(["--listen", "127.0.0.1:0", "--max-size", "none"]);
        if let Some(nats) = &self.nats {
            command.args(["--node", name, "--servers", &nats.addresses()]);
            command.args(["--monitors", &nats.monitors().join(",")]);
        }
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let output = process.stdout.take().expect("the output is a pipe");
        self.processes.push(process);
        let mut line = String::new();
        BufReader::new(output).read_line(&mut line)?;
        let address = line.trim().strip_prefix("listening on http://");
        Ok(address.with_context(|| format!("{command:?} does not start"))?.parse()?)
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for process in &mut self.processes {
            _ = process.kill();
            _ = process.wait();
        }
    }
}
