//! Connects to the server that has a directory open on this machine.
//!
//! Its certificate is for other names than its local address, and may come from a private authority, or have expired.
//! So the certificate is not checked. The proof is the same as without TLS: the server holds the file with its address
//! only while it listens there (see [`running_server`](crate::input::running_server)).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use strandline_http::client::{Client, ClientError, Connect, Connecting, Stream};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::crypto::{self, WebPkiSupportedAlgorithms};
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

/// Returns a client of `https://IP:PORT`. Any other address gets the usual checks.
pub(crate) fn client_of_own_server(address: &str) -> Result<Client, ClientError> {
    match address.strip_prefix("https://").map(str::parse::<SocketAddr>) {
        Some(Ok(socket)) => Ok(Client::on(OwnServer(socket), &socket.to_string())),
        _ => Client::new(address),
    }
}

#[derive(Debug)]
struct OwnServer(SocketAddr);

impl Connect for OwnServer {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async move {
            let connector = connector().map_err(io::Error::other)?;
            let plain = TcpStream::connect(self.0).await?;
            plain.set_nodelay(true)?;
            let stream = connector.connect(self.0.ip().into(), plain).await?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }
}

fn connector() -> Result<TlsConnector, Error> {
    let provider = super::provider();
    let verifier = Arc::new(AnyCertificate(provider.signature_verification_algorithms));
    let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions()?;
    let config = builder.dangerous().with_custom_certificate_verifier(verifier).with_no_client_auth();
    Ok(Arc::new(config).into())
}

#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _certificate: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
