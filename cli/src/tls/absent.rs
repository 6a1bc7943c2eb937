//! Takes the place of HTTPS in a build without the feature `tls`.

use std::convert::Infallible;

use anyhow::bail;
use strandline_http::client::{Client, ClientError, Stream};
use tokio::net::TcpStream;

use crate::input::secret_file::SecretFile;

/// A certificate that cannot be loaded.
#[derive(Clone)]
pub(crate) struct Certificate(Infallible);

impl Certificate {
    pub(crate) fn load(_chain: &SecretFile, _key: &SecretFile) -> anyhow::Result<Self> {
        bail!("--https-cert: this program was built without TLS; build it with `--features tls`")
    }

    pub(crate) fn replace(&self, _chain: &SecretFile, _key: &SecretFile) -> anyhow::Result<()> {
        match self.0 {}
    }

    pub(crate) fn expiry(&self) -> Option<u64> {
        match self.0 {}
    }

    pub(crate) fn secure(&self, _plain: TcpStream) -> Box<dyn Stream> {
        match self.0 {}
    }
}

/// Returns the error that names the feature.
pub(crate) fn client_of_own_server(address: &str) -> Result<Client, ClientError> {
    Client::new(address)
}
