//! The server that `pub` and `sub` connect to, and the file with its token.

use std::path::PathBuf;

use clap::Args;
use strandline_http::client::{Client, ClientError};
use tokio::runtime::Runtime;

use crate::input::secret_file::TokenSource;
use crate::outcome::{Failure, cannot_run};
use crate::output::log::log_problems_of;
use crate::platform::HAS_UNIX_SOCKETS;

/// The server that `pub` and `sub` connect to.
#[derive(Args)]
#[group(skip)]
pub(crate) struct ServerFlags {
    /// Address of the server: http://HOST:PORT or unix:PATH; or the nodes of one bus, separated by commas
    ///
    /// With `http://a:7878,http://b:7878`, the command moves to the next node if one is unreachable, silent,
    /// cut off or full. A move neither skips nor doubles events. A list cannot contain unix:PATH.
    ///
    /// The address can start with `https://` if the program was built with `--features tls`. Behind a proxy, it
    /// can have a path.
    #[arg(value_name = "URL")]
    url: String,
    /// File whose first line is a token of the server
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// PEM file with the certificate authorities to trust for `https://`, instead of those of the system
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
}

impl ServerFlags {
    pub(crate) const fn new(url: String, token_file: Option<PathBuf>, ca_file: Option<PathBuf>) -> Self {
        Self { url, token_file, ca_file }
    }

    /// Creates a client of the server.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let mut client = Client::new(&self.url).map_err(Failure::cannot_run)?;
        if self.url.starts_with("unix:") {
            check_unix_sockets("use the address that `serve` prints, such as http://127.0.0.1:7878")?;
        }
        if let Some(path) = &self.ca_file {
            client =
                client.with_ca_file(path).map_err(|error| Failure::cannot_run(error).context("--ca-file"))?;
        }
        if let Some(path) = &self.token_file {
            let token = TokenSource::TokenFile(path.clone()).token().map_err(Failure::cannot_run)?;
            client = client.with_token(&token);
        }
        Ok(client)
    }

    /// Adds the server's address to an error.
    pub(crate) fn failure(&self, error: ClientError) -> Failure {
        let failure = match error {
            ClientError::Ended => Failure::problem(error),
            _ => Failure::cannot_run(error),
        };
        match Client::new(&self.url) {
            Ok(client) => failure.context(client.address()),
            Err(_) => failure,
        }
    }
}

/// Fails with this remedy on a system without Unix sockets.
pub(crate) fn check_unix_sockets(remedy: &str) -> Result<(), Failure> {
    if HAS_UNIX_SOCKETS {
        return Ok(());
    }
    Err(cannot_run!("Unix sockets are not supported on this system; {remedy}"))
}

/// Logs connection failures on standard error, so that standard output carries only data.
pub(crate) fn log_connection_failures() {
    log_problems_of("");
}

/// Creates a runtime with one thread, which is enough for one connection.
pub(crate) fn runtime() -> Result<Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| Failure::cannot_run(error).context("cannot start the async runtime"))
}
