//! The certificate of the server. No error quotes a file, because either one can contain the key.

use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use anyhow::{Context as _, anyhow, bail};
use strandline_http::client::Stream;
use tokio::net::TcpStream;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio_rustls::rustls::{Error, ServerConfig};

use super::chain::{Chain, Fault};
use super::connection::Connection;
use crate::input::secret_file::SecretFile;
use crate::outcome::warn;

/// The certificate that new connections get. Clones share it.
#[derive(Clone)]
pub(crate) struct Certificate(Arc<RwLock<Loaded>>);

struct Loaded {
    acceptor: TlsAcceptor,
    chain: Chain,
}

impl Certificate {
    /// Only warns of most faults, because some clients may accept the chain, and there is no better one.
    pub(crate) fn load(chain: &SecretFile, key: &SecretFile) -> anyhow::Result<Self> {
        let loaded = read(chain, key)?;
        for fault in loaded.chain.faults(Vec::new(), UnixTime::now()) {
            if fault == Fault::Expired {
                bail!("{}: {fault}", chain.path.display());
            }
            warn(format_args!("{}: {fault}", chain.path.display()));
        }
        key.check_rights()?;
        Ok(Self(Arc::new(RwLock::new(loaded))))
    }

    /// Open connections continue. No client can resume an earlier session, so each one sees the new certificate.
    pub(crate) fn replace(&self, chain: &SecretFile, key: &SecretFile) -> anyhow::Result<()> {
        let new = read(chain, key)?;
        let now = UnixTime::now();
        let checked = new.chain.check_replaces(&self.used().chain, now);
        checked.with_context(|| chain.path.display().to_string())?;
        if new.chain.changes_authority(&self.used().chain) {
            warn(format_args!(
                "{}: the chain now ends at another authority; if clients do not trust that one, add the missing intermediate certificates",
                chain.path.display()
            ));
        }
        key.check_rights()?;
        let chain = new.chain.into_path(&self.used().chain, now);
        *self.0.write().unwrap_or_else(PoisonError::into_inner) = Loaded { chain, ..new };
        Ok(())
    }

    /// Returns the end of the chain in use, in Unix time.
    pub(crate) fn expiry(&self) -> Option<u64> {
        self.used().chain.expiry(UnixTime::now())
    }

    pub(crate) fn secure(&self, plain: TcpStream) -> Box<dyn Stream> {
        let acceptor = self.used().acceptor.clone();
        Box::new(Connection::new(plain, acceptor))
    }

    fn used(&self) -> RwLockReadGuard<'_, Loaded> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read(chain_file: &SecretFile, key_file: &SecretFile) -> anyhow::Result<Loaded> {
    let chain_path = chain_file.path.display();
    let key_path = key_file.path.display();
    let pem = pem_in(chain_file)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let Some(certificates) = certificates.ok().filter(|certificates| !certificates.is_empty()) else {
        bail!("{chain_path}: it has no complete certificates; use a PEM file with `BEGIN CERTIFICATE`");
    };
    let Ok(key) = PrivateKeyDer::from_pem_slice(pem_in(key_file)?.as_bytes()) else {
        bail!("{key_path}: it has no complete private key; use a PEM file without a passphrase");
    };
    let chain = Chain::new(certificates.clone(), pem);

    let builder =
        ServerConfig::builder_with_provider(super::provider()).with_safe_default_protocol_versions()?;
    let mut config = builder.with_no_client_auth().with_single_cert(certificates, key).map_err(|error| match error {
        Error::InconsistentKeys(_) => anyhow!(
            "{key_path}: the key does not belong to the first certificate in {chain_path}; use the matching files, and put the server's own certificate first"
        ),
        Error::InvalidCertificate(_) => anyhow!(
            "{chain_path}: the first certificate is not valid ({error}); issue it again as X.509 version 3, with `subjectAltName`"
        ),
        _ => anyhow!(
            "{key_path}: the key is not supported; use ECDSA with P-256 or P-384, Ed25519, or RSA with 2048 to 4096 bits. An ECDSA key must include its public key and name its curve, so convert it with `openssl ec -in OLD -param_enc named_curve -out NEW`"
        ),
    })?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    Ok(Loaded { acceptor: Arc::new(config).into(), chain })
}

fn pem_in(file: &SecretFile) -> anyhow::Result<&str> {
    if file.is_der() {
        bail!("{}: it is in a binary format; convert it to PEM with `openssl`", file.path.display());
    }
    file.text()
}
