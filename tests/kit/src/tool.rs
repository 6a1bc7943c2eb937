//! The programs that some tests need beside Rust.

use std::env;
use std::path::PathBuf;
use std::process::Command;

/// A program that a machine may lack.
#[derive(Clone, Copy, Debug)]
pub enum Tool {
    /// Chromium or Google Chrome.
    Browser,
    /// curl.
    Curl,
    /// The NATS server. The variable `NATS_SERVER` can name it.
    Nats,
    /// nginx.
    Nginx,
    /// Node.js.
    Node,
    /// The program `openssl`.
    Openssl,
    /// `prlimit` of util-linux.
    Prlimit,
    /// `promtool` of Prometheus.
    Promtool,
    /// Python 3.
    Python,
    /// `script` of util-linux, which gives a program a terminal.
    Script,
    /// `strace`, with the permission to trace.
    Strace,
}

impl Tool {
    /// Returns the program, after a trial run.
    ///
    /// # Errors
    /// Returns the reason and the remedy if the program is missing or does not work.
    pub fn find(self) -> Result<PathBuf, String> {
        let nats = env::var("NATS_SERVER").unwrap_or_else(|_| "nats-server".into());
        let (names, remedy): (&[&str], _) = match self {
            Self::Browser => (&["chromium", "chromium-browser", "google-chrome"], "install Chromium"),
            Self::Curl => (&["curl"], "install curl"),
            Self::Nats => (&[&nats], "install nats-server 2.15 or newer, or name it in NATS_SERVER"),
            Self::Nginx => (&["nginx", "/usr/sbin/nginx"], "install nginx"),
            Self::Openssl => (&["openssl"], "install OpenSSL"),
            Self::Script => (&["script"], "install util-linux"),
            Self::Node => (&["node"], "install Node.js"),
            Self::Prlimit => (&["prlimit"], "install util-linux"),
            Self::Promtool => (&["promtool"], "install Prometheus"),
            Self::Python => (&["python3"], "install Python 3"),
            Self::Strace => (&["strace"], "install strace, and allow it to trace"),
        };
        let trial: &[&str] = match self {
            Self::Strace => &["-o", "/dev/null", "true"],
            Self::Nginx => &["-v"],
            Self::Openssl => &["version"],
            _ => &["--version"],
        };
        let works =
            |name: &&&str| Command::new(name).args(trial).output().is_ok_and(|ran| ran.status.success());
        let found = names.iter().find(works).map(PathBuf::from);
        found.ok_or_else(|| format!("{} is missing or does not run; {remedy}", names[0]))
    }
}
