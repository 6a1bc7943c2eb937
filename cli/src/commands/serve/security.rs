//! The flags of `serve` for tokens and HTTPS.

use std::convert::Infallible;
use std::future::pending;
use std::path::PathBuf;

use clap::Args;
use strandline_http::tools::SecurityState;
use strandline_http::{Access, Server};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use super::reload::reload;
use crate::input::running_server::Credentials;
use crate::input::secret_file::{SecretFile, TokenSource, new_secret};
use crate::tls::Certificate;

#[derive(Args)]
#[group(skip)]
#[command(next_help_heading = "Security (a change of these files needs no restart)")]
pub(super) struct SecurityFlags {
    /// File with the line `NAME ROLE TOKEN` for each token; the roles are read, write and admin
    ///
    /// `read` selects, follows and gets metrics. `write` also appends, decides and uses durable subscriptions. `admin`
    /// also drops events, removes subscriptions and forces acknowledgements. A token has at least 16 visible ASCII
    /// characters. A `#` at the start of a word begins a comment.
    #[arg(long, value_name = "FILE", conflicts_with = "token_file")]
    access_file: Option<PathBuf>,
    /// File whose first line is the only token, with all rights; at least 16 visible ASCII characters
    #[arg(long, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// PEM file with the certificate of this server, followed by any intermediate ones; it then serves only HTTPS
    #[arg(long, value_name = "FILE", requires = "https_key", conflicts_with = "unix")]
    https_cert: Option<PathBuf>,
    /// PEM file with the private key of that certificate
    #[arg(long, value_name = "FILE", requires = "https_cert", conflicts_with = "unix")]
    https_key: Option<PathBuf>,
    /// The secret of this run, in case it has no tokens.
    #[arg(skip = new_secret())]
    secret: String,
}

type SharedState = watch::Sender<SecurityState>;

/// The current tokens and the current certificate.
pub(super) struct Security {
    access: Option<watch::Receiver<Access>>,
    credentials: Credentials,
    pub(super) certificate: Option<Certificate>,
    state: SharedState,
}

impl SecurityFlags {
    /// Returns what the commands of the directory's owner have to send.
    pub(super) fn credentials(&self) -> Credentials {
        self.token_source().map_or_else(|| Credentials::Secret(self.secret.clone()), Credentials::Tokens)
    }

    fn token_source(&self) -> Option<TokenSource> {
        TokenSource::of(self.token_file.clone(), self.access_file.clone())
    }

    /// Reads the files, and lets the runtime reload them from now on. Verifying a journal or joining a cluster can take
    /// so long that they change before the first request.
    pub(super) fn load(&self, runtime: &Runtime) -> anyhow::Result<Security> {
        let state = SharedState::default();
        let access = self.load_access(runtime, state.clone())?;
        let certificate = self.load_certificate(runtime, state.clone())?;
        let credentials = self.credentials();
        Ok(Security { access, credentials, certificate, state })
    }

    fn load_access(
        &self,
        runtime: &Runtime,
        state: SharedState,
    ) -> anyhow::Result<Option<watch::Receiver<Access>>> {
        let Some(source) = self.token_source() else { return Ok(None) };
        let file = source.read()?;
        let (sender, receiver) = watch::channel(source.access(&file)?);
        let apply = move |[file]: &[SecretFile; 1]| {
            sender.send_replace(source.access(file)?);
            Ok(())
        };
        let report = move |has_failed| state.send_modify(|state| state.has_refused_access = Some(has_failed));
        report(false);
        runtime.spawn(reload([file], apply, report));
        Ok(Some(receiver))
    }

    fn load_certificate(&self, runtime: &Runtime, state: SharedState) -> anyhow::Result<Option<Certificate>> {
        let (Some(chain), Some(key)) = (&self.https_cert, &self.https_key) else { return Ok(None) };
        let chain = SecretFile::read(chain, "the certificate")?;
        let key = SecretFile::read(key, "the key")?;
        let certificate = Certificate::load(&chain, &key)?;
        let reloaded = certificate.clone();
        let reported = certificate.clone();
        let report = move |has_failed| {
            state.send_modify(|state| {
                state.has_refused_certificate = Some(has_failed);
                state.certificate_expiry = reported.expiry();
            });
        };
        report(false);
        runtime.spawn(reload([chain, key], move |[chain, key]| reloaded.replace(chain, key), report));
        Ok(Some(certificate))
    }
}

impl Security {
    pub(super) const fn has_tokens(&self) -> bool {
        self.access.is_some()
    }

    /// Sets the tokens or the secret of a server at once. The result passes each change on.
    pub(super) fn protect<'a>(&self, server: &'a Server) -> impl Future<Output = Infallible> + use<'a> {
        if let Credentials::Secret(secret) = &self.credentials {
            server.set_admin_secret(secret).expect("32 hexadecimal digits are a valid secret");
        }
        let mut access = self.access.clone();
        if let Some(access) = &mut access {
            server.set_access(access.borrow_and_update().clone());
        }
        let mut state = self.state.subscribe();
        server.set_security_state(*state.borrow_and_update());
        async move {
            // Each reload of the tokens is reported in the state, after it has replaced them.
            while state.changed().await.is_ok() {
                let current = *state.borrow_and_update();
                if let Some(access) = &mut access
                    && access.has_changed().unwrap_or(false)
                {
                    server.set_access(access.borrow_and_update().clone());
                }
                server.set_security_state(current);
            }
            pending().await
        }
    }
}
