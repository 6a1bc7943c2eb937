//! The flags of `serve` for tokens and HTTPS.

use std::convert::Infallible;
use std::future::pending;
use std::path::PathBuf;

use clap::Args;
use strandline_http::{Access, Server};

use super::reload::reload;
use crate::input::secret_file::{SecretFile, TokenSource};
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
}

/// The tokens and the certificate at the start, and the files that they came from.
pub(super) struct Security {
    tokens: Option<Tokens>,
    https: Option<Https>,
}

struct Tokens {
    source: TokenSource,
    file: SecretFile,
    access: Access,
}

struct Https {
    /// The chain and the key.
    files: Vec<SecretFile>,
    certificate: Certificate,
}

impl SecurityFlags {
    pub(super) fn token_source(&self) -> Option<TokenSource> {
        TokenSource::of(self.token_file.clone(), self.access_file.clone())
    }

    pub(super) fn load(&self) -> anyhow::Result<Security> {
        Ok(Security { tokens: self.load_tokens()?, https: self.load_https()? })
    }

    fn load_tokens(&self) -> anyhow::Result<Option<Tokens>> {
        let Some(source) = self.token_source() else { return Ok(None) };
        let file = source.read()?;
        let access = source.access(&file)?;
        Ok(Some(Tokens { source, file, access }))
    }

    fn load_https(&self) -> anyhow::Result<Option<Https>> {
        let (Some(chain), Some(key)) = (&self.https_cert, &self.https_key) else { return Ok(None) };
        let chain = SecretFile::read(chain, "the certificate")?;
        let key = SecretFile::read(key, "the key")?;
        let certificate = Certificate::load(&chain, &key)?;
        Ok(Some(Https { files: vec![chain, key], certificate }))
    }
}

impl Security {
    pub(super) const fn has_tokens(&self) -> bool {
        self.tokens.is_some()
    }

    pub(super) fn certificate(&self) -> Option<Certificate> {
        self.https.as_ref().map(|https| https.certificate.clone())
    }

    /// Keeps the certificate current, while the runtime runs.
    pub(super) fn reload_certificate(&self) {
        let Some(Https { files, certificate }) = &self.https else { return };
        let certificate = certificate.clone();
        tokio::spawn(reload(files.clone(), move |files| certificate.replace(&files[0], &files[1])));
    }

    /// Gives a server its tokens at once. The result keeps them current.
    pub(super) fn protect<'a>(&'a self, server: &'a Server) -> impl Future<Output = Infallible> + 'a {
        if let Some(tokens) = &self.tokens {
            server.set_access(tokens.access.clone());
        }
        async move {
            let Some(Tokens { source, file, .. }) = &self.tokens else { return pending().await };
            let apply =
                |files: &[SecretFile]| source.access(&files[0]).map(|access| server.set_access(access));
            reload(vec![file.clone()], apply).await
        }
    }
}
