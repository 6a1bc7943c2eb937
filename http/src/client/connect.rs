//! Connections from a client to its server.
//!
//! Like Python's client, this races the IP addresses of a name itself. The usual connectors wait for a timeout at a silent
//! address, and cannot pass over a frozen server that still accepts connections.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use strandline_core::remote::RACE_MS;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use crate::platform;
use crate::transport::Stream;

/// A connection that is being opened.
pub type Connecting<'a> = Pin<Box<dyn Future<Output = io::Result<Box<dyn Stream>>> + Send + 'a>>;

/// Opens connections to one server, over a real or a simulated network.
pub trait Connect: Debug + Send + Sync + 'static {
    /// Opens a new connection.
    fn connect(&self) -> Connecting<'_>;
}

/// The path of a Unix socket.
#[derive(Debug)]
pub(super) struct SocketPath(pub(super) PathBuf);

impl Connect for SocketPath {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async move { Ok(Box::new(platform::connect(&self.0).await?) as Box<dyn Stream>) })
    }
}

/// A host whose name can have several IP addresses.
#[derive(Debug)]
pub(super) struct Host {
    pub(super) name: String,
    pub(super) port: u16,
    /// How many IP addresses go to the end of the list. A frozen server still accepts connections, and would win
    /// every race.
    pub(super) rotation: Arc<AtomicUsize>,
}

impl Connect for Host {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async move {
            // Resolve the name for each connection, because it can move.
            let found = lookup_host((&*self.name, self.port)).await?.collect();
            let stream = connect_to_any(found, &self.rotation).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream) as Box<dyn Stream>)
        })
    }
}

/// Rotates the winner to the front, so that the next rotation leaves this very address.
async fn connect_to_any(mut found: Vec<SocketAddr>, rotation: &AtomicUsize) -> io::Result<TcpStream> {
    let before = rotation.load(Ordering::Relaxed);
    let first = before.checked_rem(found.len()).unwrap_or(0);
    found.rotate_left(first);
    let attempts = (before..).zip(found).map(|(place, address)| async move {
        let stream = TcpStream::connect(address).await?;
        Ok((place, stream))
    });
    let (winner, stream) = race(attempts).await?;
    rotation.fetch_max(winner, Ordering::Relaxed);
    Ok(stream)
}

/// Returns the first success. Each attempt begins when an earlier one has failed, or has had its head start.
///
/// The connector of hyper-util races only IPv6 against IPv4. Within one family, it waits for a timeout at each address.
async fn race<T>(mut attempts: impl Iterator<Item: Future<Output = io::Result<T>>>) -> io::Result<T> {
    let mut running = FuturesUnordered::new();
    let mut failure = io::Error::new(io::ErrorKind::NotFound, "the name has no address");
    loop {
        running.extend(attempts.next());
        match timeout(Duration::from_millis(RACE_MS), running.next()).await {
            Ok(Some(Ok(connection))) => return Ok(connection),
            Ok(Some(Err(error))) => failure = error,
            Ok(None) => return Err(failure),
            Err(_head_start_is_over) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test]
    async fn one_rotation_leaves_the_address_that_has_won() {
        let listeners = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let [frozen, healthy] = listeners.each_ref().map(|listener| listener.local_addr().unwrap());
        let unusable = SocketAddr::from(([127, 0, 0, 1], 0));
        let rotation = AtomicUsize::new(0);
        for winner in [frozen, healthy, frozen] {
            let stream = connect_to_any(vec![unusable, unusable, frozen, healthy], &rotation).await.unwrap();
            assert_eq!(stream.peer_addr().unwrap(), winner);
            rotation.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_address_delays_the_next_one_only_by_its_head_start() {
        let silent = (1_000_000, None);
        let refusing = (0, None);
        for (addresses, winner, elapsed_ms) in [
            ([silent, silent, (0, Some('c'))], Some('c'), 500),
            ([refusing, (0, Some('b')), (0, Some('c'))], Some('b'), 0),
            ([(900, Some('a')), silent, refusing], Some('a'), 900),
            ([refusing; 3], None, 0),
        ] {
            let start = Instant::now();
            let attempts = addresses.into_iter().map(|(delay_ms, outcome)| async move {
                sleep(Duration::from_millis(delay_ms)).await;
                outcome.ok_or_else(|| io::ErrorKind::ConnectionRefused.into())
            });
            assert_eq!(race(attempts).await.ok(), winner);
            assert_eq!(start.elapsed().as_millis(), elapsed_ms);
        }
    }
}
