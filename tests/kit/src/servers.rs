//! Three NATS servers for tests. The program `nats-server` must be on the PATH, or named by the variable
//! `NATS_SERVER`.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use tempfile::TempDir;

use crate::{ReservedPort, wait_until};

/// Three servers on free ports, with their data in a temporary directory.
pub struct Servers {
    program: PathBuf,
    directory: TempDir,
    servers: Vec<Option<Child>>,
    /// For each server, the ports for clients, for the other servers, and for its settings.
    ports: Vec<[ReservedPort; 3]>,
}

impl Servers {
    /// Starts three servers. `sync` is the value of `sync_interval`.
    pub fn start(program: PathBuf, sync: &str) -> Self {
        Self::start_with(program, 3, &[("always", sync)])
    }

    /// Starts `count` servers, with these [edits](Self::edit). A single server has no cluster.
    pub fn start_with(program: PathBuf, count: usize, edits: &[(&str, &str)]) -> Self {
        let directory = TempDir::new().unwrap();
        let ports: Vec<_> = (0..count).map(|_| [(); 3].map(|()| ReservedPort::take())).collect();
        let routes: Vec<_> = ports.iter().map(|ports| format!("nats://{}", ports[1])).collect();
        for (n, [client, route, monitor]) in ports.iter().enumerate() {
            let config = format!(
                "server_name: n{n}\nlisten: {client}\nhttp: {monitor}\n\
                 jetstream {{ store_dir: {}, sync_interval: always }}\n\
                 cluster {{ name: test, listen: {route}, routes: [{}] }}\n",
                directory.path().join(format!("d{n}")).display(),
                routes.join(", ")
            );
            fs::write(directory.path().join(format!("{n}.conf")), config).unwrap();
        }
        let mut servers = Self { program, directory, servers: vec![None, None, None], ports };
        for server in 0..count {
            if count == 1 {
                servers.edit(server, "cluster {", "# cluster {");
            }
            edits.iter().for_each(|(old, new)| servers.edit(server, old, new));
            servers.restart(server);
        }
        servers
    }

    /// Replaces a text in the configuration for the next start. An empty `old` inserts at the beginning.
    pub fn edit(&self, server: usize, old: &str, new: &str) {
        let path = self.directory.path().join(format!("{server}.conf"));
        fs::write(&path, fs::read_to_string(&path).unwrap().replacen(old, new, 1)).unwrap();
    }

    /// Replaces a server by one with the same name and an empty disk.
    pub fn replace(&mut self, server: usize) {
        self.kill(server);
        fs::remove_dir_all(self.directory.path().join(format!("d{server}"))).unwrap();
        self.restart(server);
    }

    /// Kills a server if it runs, starts it, and waits until it accepts connections.
    pub fn restart(&mut self, server: usize) {
        self.kill(server);
        let log = self.directory.path().join(format!("{server}.log"));
        let errors = File::create(&log).unwrap();
        let config = self.directory.path().join(format!("{server}.conf"));
        let started =
            Command::new(&self.program).arg("-c").arg(config).stderr(errors).stdout(Stdio::null()).spawn();
        let child = self.servers[server].insert(started.unwrap());
        wait_until(&format!("server {server} accepts connections"), || {
            let log = || fs::read_to_string(&log).unwrap();
            assert!(child.try_wait().unwrap().is_none(), "server {server} does not start:\n{}", log());
            TcpStream::connect(self.ports[server][0].address()).is_ok()
        });
    }

    /// Kills a server if it runs.
    pub fn kill(&mut self, server: usize) {
        if let Some(mut child) = self.servers[server].take() {
            child.kill().unwrap();
            child.wait().unwrap();
        }
    }

    /// The addresses for clients, separated by commas.
    pub fn addresses(&self) -> String {
        let addresses: Vec<_> = self.ports.iter().map(|ports| format!("nats://{}", ports[0])).collect();
        addresses.join(",")
    }

    /// The addresses at which the servers report their settings.
    pub fn monitors(&self) -> Vec<String> {
        self.ports.iter().map(|ports| ports[2].to_string()).collect()
    }

    /// The process of a running server.
    pub fn process(&self, server: usize) -> Option<u32> {
        self.servers[server].as_ref().map(Child::id)
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        (0..3).for_each(|server| self.kill(server));
    }
}
