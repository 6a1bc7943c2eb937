//! The flags with which a command logs in to NATS servers.

use std::ffi::OsStr;
use std::path::PathBuf;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{Arg, Args, Command};

/// The credentials for NATS servers.
#[derive(Args, Clone)]
#[group(skip)]
pub(crate) struct NatsFlags {
    /// File with the credentials of a NATS user
    #[arg(long, value_name = "FILE")]
    pub(crate) creds: Option<PathBuf>,
    /// File with the certificate of the authority that signed those of the NATS servers
    #[arg(long, value_name = "FILE")]
    pub(crate) tls_ca: Option<PathBuf>,
    /// File with the certificate of this client for NATS
    #[arg(long, value_name = "FILE", requires = "tls_key")]
    pub(crate) tls_cert: Option<PathBuf>,
    /// File with the key of this client for NATS
    #[arg(long, value_name = "FILE", requires = "tls_cert")]
    pub(crate) tls_key: Option<PathBuf>,
    /// Name of a NATS user
    #[arg(long, value_name = "NAME", requires = "nats_password_file")]
    pub(crate) nats_user: Option<String>,
    /// File with the password of the NATS user
    #[arg(long, value_name = "FILE", requires = "nats_user", conflicts_with = "creds")]
    pub(crate) nats_password_file: Option<PathBuf>,
    /// File with the token of the NATS servers
    #[arg(long, value_name = "FILE", conflicts_with_all = ["creds", "nats_user", "nats_password_file"])]
    pub(crate) nats_token_file: Option<PathBuf>,
    #[arg(hide = true, value_parser = Unexpected)]
    unexpected: Option<String>,
}

impl NatsFlags {
    /// Returns one of the flags that are set.
    pub(crate) fn first_set(&self) -> Option<&'static str> {
        let flags = [
            ("--tls-cert", &self.tls_cert),
            ("--tls-ca", &self.tls_ca),
            ("--creds", &self.creds),
            ("--nats-password-file", &self.nats_password_file),
            ("--nats-token-file", &self.nats_token_file),
        ];
        flags.into_iter().find_map(|(flag, file)| file.as_ref().map(|_| flag))
    }
}

/// Refuses a surplus argument. It is often an address, which clap would quote with its secret.
#[derive(Clone)]
struct Unexpected;

impl TypedValueParser for Unexpected {
    type Value = String;

    fn parse_ref(&self, command: &Command, _: Option<&Arg>, value: &OsStr) -> Result<String, clap::Error> {
        let value = value.to_string_lossy();
        let message = match value.rsplit_once('@') {
            Some((_, host)) => format!(
                "unexpected argument '***@{}' found; write addresses after their flag, with commas and without spaces",
                host.escape_debug()
            ),
            None => format!("unexpected argument '{}' found", value.escape_debug()),
        };
        Err(command.clone().error(ErrorKind::UnknownArgument, message))
    }
}
