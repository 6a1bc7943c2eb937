//! An [`EventStore`] on a server or a cluster.

mod http_link;
mod in_process;
mod own_runtime;

use std::io;
use std::time::Duration;

use strandline::tools::{Link, store_on};
use strandline::{EventStore, StoreError};
use strandline_core::remote::{InvalidAddress, TIMEOUT_MS};
use strandline_core::store::{Cause, Failure};

use super::{Client, ClientError, Token};
use http_link::HttpLink;
pub use in_process::store_of;
use own_runtime::OwnRuntime;

const DEFAULT_TIMEOUT: Duration = Duration::from_millis(TIMEOUT_MS);

/// Returns the store of a server, or of the nodes of a cluster, whose addresses are separated by commas. It has the
/// same calls and guarantees as [`EventStore::open`].
///
/// ```no_run
/// use strandline::{OwnedDraft, StoreError};
///
/// # fn main() -> Result<(), StoreError> {
/// let store = strandline_http::connect("http://a:7878,http://b:7878")?;
/// store.append(&[OwnedDraft::new("booked", "/hotel", "{}").tag("room:1")])?;
/// # Ok(())
/// # }
/// ```
///
/// This call sends nothing, and starts one thread. A later call repeats its request after a lost answer, also at
/// another node, and its events are stored only once. It gives up if no server answers for a minute. Connect once, and
/// share the store or its clones. [`Client::new`] describes the addresses.
///
/// # Errors
/// Returns [`StoreError::Invalid`] if an address has another form.
pub fn connect(addresses: &str) -> Result<EventStore, StoreError> {
    let client = Client::new(addresses).map_err(invalid_address)?;
    connect_with(client, DEFAULT_TIMEOUT)
}

/// Works like [`connect`] with the addresses and the token of a client. A call gives up if no server answers for
/// `timeout`.
///
/// ```no_run
/// use std::time::Duration;
/// use strandline_http::client::Client;
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let token = std::fs::read_to_string("token")?;
/// let client = Client::new("https://events.example.com")?.with_token(token.trim());
/// let store = strandline_http::connect_with(client, Duration::from_secs(60))?;
/// # Ok(())
/// # }
/// ```
///
/// # Errors
/// Returns [`StoreError::Invalid`] if no header can have the token, and [`StoreError::Unavailable`] if the system
/// cannot start a thread.
pub fn connect_with(client: Client, timeout: Duration) -> Result<EventStore, StoreError> {
    if client.token.as_ref().is_some_and(|Token(token)| token.contains(char::is_control)) {
        let message =
            "the token has a control character, such as the line feed at the end of a file; trim it";
        return Err(Failure::new(Cause::Invalid, message).into());
    }
    let store = on_own_runtime(|| HttpLink::new(client), timeout);
    store.map_err(|error| {
        Failure::new(Cause::Temporary, format_args!("cannot start a thread: {error}")).into()
    })
}

fn invalid_address(error: ClientError) -> Failure {
    let ClientError::Address { address } = error else { return Failure::new(Cause::Invalid, error) };
    let invalid = InvalidAddress { name: address };
    Failure::new(Cause::Invalid, format_args!("{invalid}, or open a directory with `EventStore::open`"))
}

fn on_own_runtime<L: Link>(link: impl FnOnce() -> L, timeout: Duration) -> io::Result<EventStore> {
    // A forked process has the random keys of its parent, so the id of the process is mixed in.
    let high = strandline::random_seed() ^ u64::from(std::process::id());
    let first_id = u128::from(high) << 64 | u128::from(strandline::random_seed());
    Ok(store_on(OwnRuntime::new(link)?, timeout, first_id))
}

#[doc(hidden)]
impl Client {
    /// Returns a store whose async calls run on the caller's runtime, for a simulation. Each store needs other `ids`.
    #[must_use]
    pub fn store_on_this_runtime(self, timeout: Duration, ids: u64) -> EventStore {
        store_on(HttpLink::new(self), timeout, u128::from(ids) << 64)
    }
}
