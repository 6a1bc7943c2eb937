//! HTTPS in the server, and in the commands that find a server through its directory.

mod certificate;
mod chain;
mod connection;
mod own_server;

use std::sync::Arc;

use tokio_rustls::rustls::crypto::{self, CryptoProvider};

pub(crate) use certificate::Certificate;
pub(crate) use own_server::client_of_own_server;

#[allow(deprecated, reason = "the client of NATS uses ring, and a second provider would be ambiguous for it")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(crypto::ring::default_provider())
}
