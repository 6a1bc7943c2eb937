//! Connections to an `https://` address.

use std::io;
use std::sync::Arc;

use tokio::sync::OnceCell;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::crypto::CryptoProvider;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{AlertDescription, CertificateError, ClientConfig, Error, RootCertStore, crypto};

use super::connect::{Connect, Connecting, Host};
use super::error::ClientError;
use crate::transport::Stream;

/// Opens connections to a server whose certificate has its name, and comes from a trusted authority.
#[derive(Debug)]
pub(super) struct Tls {
    host: Host,
    name: ServerName<'static>,
    /// Made for the first connection, because it reads files.
    config: OnceCell<Arc<ClientConfig>>,
}

impl Tls {
    /// Returns `None` if no certificate can have this name.
    pub(super) fn new(host: Host) -> Option<Self> {
        let name = host.name.clone().try_into().ok()?;
        Some(Self { host, name, config: OnceCell::new() })
    }
}

impl Connect for Tls {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async move {
            let config = self.config.get_or_try_init(async || tokio::task::spawn_blocking(config).await?);
            let connector = TlsConnector::from(Arc::clone(config.await?));
            let plain = self.host.connect().await?;
            let stream = connector.connect(self.name.clone(), plain).await;
            Ok(Box::new(stream.map_err(explain)?) as Box<dyn Stream>)
        })
    }
}

fn config() -> io::Result<Arc<ClientConfig>> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    // The authorities of the system can remain, and would hide the mistake behind an unknown issuer.
    if let Some(file) = std::env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty())
        && let Err(error) = std::fs::File::open(&file)
    {
        return Err(lasting(format!("SSL_CERT_FILE names {file:?}, which cannot be read: {error}")));
    }
    if roots.is_empty() {
        let cause = found.errors.first().map(|error| format!(" ({error})")).unwrap_or_default();
        return Err(lasting(format!(
            "no trusted certificate was found{cause}; install those of your system, or name a PEM file in SSL_CERT_FILE"
        )));
    }
    // A program can install another provider, such as one with post-quantum key exchange.
    #[allow(
        deprecated,
        reason = "the client of NATS uses ring, and a second provider would be ambiguous for it"
    )]
    let ring = || Arc::new(crypto::ring::default_provider());
    let provider = CryptoProvider::get_default().map_or_else(ring, Arc::clone);
    let builder = ClientConfig::builder_with_provider(provider);
    let builder =
        builder.with_safe_default_protocol_versions().map_err(|error| lasting(error.to_string()))?;
    Ok(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
}

/// Adds a remedy to a failed handshake, unless another attempt can succeed.
fn explain(error: io::Error) -> io::Error {
    let Some(cause) = error.get_ref().and_then(|cause| cause.downcast_ref::<Error>()) else { return error };
    let remedy = match cause {
        Error::AlertReceived(AlertDescription::InternalError) => return error,
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => {
            "to trust a private authority, name its certificate in SSL_CERT_FILE"
        }
        Error::InvalidCertificate(CertificateError::NotValidForNameContext { .. }) => {
            "use a name of the certificate in the address"
        }
        Error::InvalidCertificate(_) => {
            "give the server a current certificate that is not that of an authority (CA:FALSE)"
        }
        Error::InvalidMessage(_) => "check the port, or use http:// if the server has no TLS",
        _ => "the server has to offer TLS 1.2 or 1.3",
    };
    lasting(format!("{cause}; {remedy}"))
}

/// Passes a [`ClientError::Tls`] through [`Connect`].
fn lasting(reason: String) -> io::Error {
    io::Error::other(ClientError::Tls(reason))
}
