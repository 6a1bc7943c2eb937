//! The server that `pub` and `sub` connect to, and the file with its token.

use std::fs;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use clap::Args;
use strandline_http::client::{Client, ClientError};
use strandline_http::encoding::utf8_text;
use tokio::runtime::Runtime;

use crate::outcome::{Failure, warn};
use crate::output::log::escaped_fields;
use crate::output::terminal::shell_word;
use crate::platform::{HAS_UNIX_SOCKETS, is_public};

/// The server that `pub` and `sub` connect to.
#[derive(Args)]
#[group(skip)]
pub(crate) struct ServerFlags {
    /// Address of the server: http://HOST:PORT or unix:PATH; or the nodes of one bus, separated by commas
    ///
    /// With `http://a:7878,http://b:7878`, the command moves to the next node if one is unreachable, silent,
    /// cut off or full. A move neither skips nor doubles events. A list cannot contain unix:PATH.
    ///
    /// Behind a proxy, the address can have a path, and start with `https://` if the program was built with
    /// `--features tls`. To trust a private authority, name its certificate in the variable SSL_CERT_FILE.
    #[arg(value_name = "URL")]
    url: String,
    /// File with the server's token
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
}

impl ServerFlags {
    /// Creates a client of the server.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        let client = Client::new(&self.url).map_err(Failure::cannot_run)?;
        if self.url.starts_with("unix:") {
            check_unix_sockets("use the address that `serve` prints, such as http://127.0.0.1:7878")?;
        }
        Ok(match &self.token_file {
            Some(path) => client.with_token(&read_token(path)?),
            None => client,
        })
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
    Err(Failure::cannot_run(anyhow::anyhow!("Unix sockets are not supported on this system; {remedy}")))
}

/// The minimum length of a token, in bytes.
const TOKEN_BYTES_MIN: usize = 16;

/// The maximum number of bytes to read from a token file.
const TOKEN_FILE_BYTES_MAX: u64 = 1 << 20;

/// Returns the text of a file, and whether every user can read it.
fn read_token_file(path: &Path) -> io::Result<(String, bool)> {
    let file = fs::File::open(path)?;
    let is_public = is_public(&file)?;
    let mut bytes = Vec::new();
    file.take(TOKEN_FILE_BYTES_MAX).read_to_end(&mut bytes)?;
    let text = utf8_text(&bytes).map_err(|form| io::Error::other(format!("the file is {form}")))?;
    Ok((text.into(), is_public))
}

/// Reads the token from the first line of a file.
pub(crate) fn read_token(path: &Path) -> Result<Box<str>, Failure> {
    let (text, is_public) = read_token_file(path).map_err(|error| {
        Failure::cannot_run(
            anyhow::Error::new(error).context(format!("{}: cannot read the token", path.display())),
        )
    })?;
    let token = text.lines().next().unwrap_or_default().trim();
    let is_valid = token.len() >= TOKEN_BYTES_MIN && token.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid {
        if is_public {
            let shown = path.display();
            let word = shell_word(path);
            warn(format_args!(
                "{shown}: every user of this machine can read the token; run `chmod o-r {word}`"
            ));
        }
        return Ok(token.into());
    }
    Err(Failure::cannot_run(anyhow::anyhow!(
        "{}: the first line is not a valid token; use at least {TOKEN_BYTES_MIN} visible ASCII characters",
        path.display()
    )))
}

/// Logs connection failures on standard error, so that standard output carries only data.
pub(crate) fn log_connection_failures() {
    let log = tracing_subscriber::fmt()
        .fmt_fields(escaped_fields())
        .with_writer(io::stderr)
        .with_max_level(tracing_subscriber::filter::LevelFilter::WARN);
    let _ = log.without_time().with_target(false).with_ansi(false).log_internal_errors(false).try_init();
}

/// Creates a runtime with one thread, which is enough for one connection.
pub(crate) fn runtime() -> Result<Runtime, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|error| {
        Failure::cannot_run(anyhow::Error::new(error).context("cannot start the async runtime"))
    })
}
