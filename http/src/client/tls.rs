//! Connections to an `https://` address.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::task::spawn_blocking;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore, crypto};

use super::connect::{Connect, Connecting, Host};
use super::error::ClientError;
use crate::transport::Stream;

/// A bundle of all public authorities takes a fiftieth of this.
const CA_FILE_BYTES_MAX: u64 = 16 << 20;

/// Opens connections to a server whose certificate has its name, and comes from a trusted authority.
#[derive(Debug)]
pub(super) struct Tls {
    host: Host,
    name: ServerName<'static>,
    trust: Arc<Trust>,
}

/// The authorities that a client trusts.
#[derive(Debug)]
struct Trust {
    /// `None` for those of the system, which are read once.
    file: Option<PathBuf>,
    /// The last contents of the file, and their configuration. It has the sessions that can be resumed.
    last: Mutex<Option<(Vec<u8>, Arc<ClientConfig>)>>,
}

impl Tls {
    /// `shown` is the address for messages.
    pub(super) fn new(host: Host, shown: &str, ca_file: Option<&Path>) -> Result<Self, ClientError> {
        let name =
            host.name.clone().try_into().map_err(|_| ClientError::Address { address: shown.into() })?;
        // The program may change its directory later.
        let file = ca_file.map(|path| std::path::absolute(path).unwrap_or_else(|_| path.into()));
        let trust = Trust { file, last: Mutex::default() };
        if trust.file.is_some() {
            trust.config()?;
        }
        Ok(Self { host, name, trust: Arc::new(trust) })
    }
}

impl Connect for Tls {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async move {
            let trust = Arc::clone(&self.trust);
            let config = spawn_blocking(move || trust.config()).await?.map_err(io::Error::other)?;
            let plain = self.host.connect().await?;
            let stream = TlsConnector::from(config).connect(self.name.clone(), plain).await;
            let stream = stream.map_err(|error| explain(error, self.trust.file.as_deref()))?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }
}

impl Trust {
    fn config(&self) -> Result<Arc<ClientConfig>, ClientError> {
        let pem = self.file.as_deref().map(read_ca_file).transpose()?.unwrap_or_default();
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, config)) = last.as_ref().filter(|(known, _)| *known == pem) {
            return Ok(Arc::clone(config));
        }

        let roots = match &self.file {
            Some(path) => roots_in(&pem, path)?,
            None => roots_of_system()?,
        };
        let config = config_for(roots)?;
        *last = Some((pem, Arc::clone(&config)));
        Ok(config)
    }
}

fn read_ca_file(path: &Path) -> Result<Vec<u8>, ClientError> {
    let read = match path.metadata() {
        // A pipe could be read only once, and a device may never end.
        Ok(found) if !found.is_file() => Err(io::Error::other("it is not a regular file")),
        Ok(found) if found.len() > CA_FILE_BYTES_MAX => Err(io::Error::other("it is longer than 16 MiB")),
        _ => std::fs::read(path),
    };
    read.map_err(|error| {
        ClientError::Tls(format!("{path:?} cannot be read: {error}; name the PEM file of the authority"))
    })
}

fn roots_in(pem: &[u8], path: &Path) -> Result<RootCertStore, ClientError> {
    let pem = pem.strip_prefix("\u{feff}".as_bytes()).unwrap_or(pem);
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem).collect();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates.unwrap_or_default());
    if roots.is_empty() {
        let reason = format!("{path:?} has no complete certificates; name the PEM file of the authority");
        return Err(ClientError::Tls(reason));
    }
    Ok(roots)
}

fn roots_of_system() -> Result<RootCertStore, ClientError> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    // The authorities of the system can remain, and would hide the mistake behind an unknown issuer.
    if let Some(file) = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty())
        && let Err(error) = std::fs::File::open(&file)
    {
        return Err(ClientError::Tls(format!("SSL_CERT_FILE names {file:?}, which cannot be read: {error}")));
    }
    if roots.is_empty() {
        let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(ClientError::Tls(format!(
            "no trusted certificate was found{cause}; install those of your system, or name a PEM file in SSL_CERT_FILE"
        )));
    }
    Ok(roots)
}

fn config_for(roots: RootCertStore) -> Result<Arc<ClientConfig>, ClientError> {
    // A program can install another provider, such as one with post-quantum key exchange.
    #[allow(
        deprecated,
        reason = "the client of NATS uses ring, and a second provider would be ambiguous for it"
    )]
    let ring = || Arc::new(crypto::ring::default_provider());
    let provider = CryptoProvider::get_default().map_or_else(ring, Arc::clone);
    let builder = ClientConfig::builder_with_provider(provider);
    let builder =
        builder.with_safe_default_protocol_versions().map_err(|error| ClientError::Tls(error.to_string()))?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

/// Adds a remedy to a failed handshake, unless another attempt can succeed.
fn explain(error: io::Error, ca_file: Option<&Path>) -> io::Error {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) else { return error };
    let remedy = match cause {
        Error::AlertReceived(AlertDescription::InternalError) => return error,
        Error::InvalidCertificate(CertificateError::UnknownIssuer | CertificateError::BadSignature) => {
            match ca_file {
                Some(path) => &format!(
                    "add the authority of the server to {path:?}, or let the server send its intermediate certificates"
                ),
                None => {
                    "to trust a private authority, name its certificate in SSL_CERT_FILE, or with --ca-file or `with_ca_file`"
                }
            }
        }
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            "use a name of the certificate in the address"
        }
        Error::InvalidCertificate(
            CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. },
        ) => "renew the certificate of the server, or correct the clock of this machine",
        Error::InvalidCertificate(_) => {
            "give the server a current certificate that is not that of an authority (CA:FALSE)"
        }
        Error::InvalidMessage(_) => "check the port, or use http:// if the server has no TLS",
        _ => "the server has to offer TLS 1.2 or 1.3",
    };
    // This passes the error through `Connect`.
    io::Error::other(ClientError::Tls(format!("{cause}; {remedy}")))
}
