//! The certificate of the server. No error quotes a file, because either one can contain the key.

use std::sync::{Arc, PoisonError, RwLock};

use anyhow::{anyhow, bail};
use strandline_http::client::Stream;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::client::verify_server_cert_signed_by_trust_anchor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::server::ParsedCertificate;
use tokio_rustls::rustls::{CertificateError, Error, RootCertStore, ServerConfig};

use super::connection::Connection;
use crate::input::secret_file::SecretFile;

/// The certificate that new connections get. Clones share it.
#[derive(Clone)]
pub(crate) struct Certificate(Arc<RwLock<TlsAcceptor>>);

impl Certificate {
    pub(crate) fn load(chain: &SecretFile, key: &SecretFile) -> anyhow::Result<Self> {
        Ok(Self(Arc::new(RwLock::new(acceptor(chain, key)?))))
    }

    /// Open connections continue. No client can resume an earlier session, so each one sees the new certificate.
    pub(crate) fn replace(&self, chain: &SecretFile, key: &SecretFile) -> anyhow::Result<()> {
        let acceptor = acceptor(chain, key)?;
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = acceptor;
        Ok(())
    }

    pub(crate) fn secure(&self, plain: TcpStream) -> Box<dyn Stream> {
        let acceptor = self.0.read().unwrap_or_else(PoisonError::into_inner).clone();
        Box::new(Connection::new(plain, acceptor))
    }
}

fn acceptor(chain_file: &SecretFile, key_file: &SecretFile) -> anyhow::Result<TlsAcceptor> {
    let chain_path = chain_file.path.display();
    let key_path = key_file.path.display();
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem_in(chain_file)?).collect();
    let Some(chain) = chain.ok().filter(|chain| !chain.is_empty()) else {
        bail!("{chain_path}: it has no complete certificates; use a PEM file with `BEGIN CERTIFICATE`");
    };
    let Ok(key) = PrivateKeyDer::from_pem_slice(pem_in(key_file)?) else {
        bail!("{key_path}: it has no complete private key; use a PEM file without a passphrase");
    };

    check_usable(&chain[0], chain_file)?;

    let builder =
        ServerConfig::builder_with_provider(super::provider()).with_safe_default_protocol_versions()?;
    let mut config = builder.with_no_client_auth().with_single_cert(chain, key).map_err(|error| match error {
        Error::InconsistentKeys(_) => anyhow!(
            "{key_path}: the key does not belong to the first certificate in {chain_path}; use the matching files, and put the server's own certificate first"
        ),
        Error::InvalidCertificate(_) => anyhow!(
            "{chain_path}: the first certificate is not valid ({error}); issue it again as X.509 version 3, with `subjectAltName`"
        ),
        _ => anyhow!("{key_path}: the key is not supported; use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits"),
    })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    key_file.warn_if_public();
    Ok(Arc::new(config).into())
}

/// Refuses an expired certificate, which must not replace one that works.
fn check_usable(certificate: &CertificateDer<'_>, file: &SecretFile) -> anyhow::Result<()> {
    let Ok(parsed) = ParsedCertificate::try_from(certificate) else { return Ok(()) };
    // The verifier checks the certificate itself before it looks for an issuer, so it needs no authorities.
    let roots = RootCertStore::empty();
    match verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], UnixTime::now(), &[]) {
        Err(Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => {
            bail!("{}: the certificate has expired; renew it, or correct the clock", file.path.display())
        }
        _ => Ok(()),
    }
}

fn pem_in(file: &SecretFile) -> anyhow::Result<&[u8]> {
    if file.is_der() {
        bail!("{}: it is in a binary format; convert it to PEM with `openssl`", file.path.display());
    }
    Ok(file.text()?.as_bytes())
}
