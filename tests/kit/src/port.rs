//! Ports for servers that cannot choose their own, or that restart at the same address.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Systems assign only higher ports, to connections and to listeners on port 0.
const PORTS: Range<u16> = 25_000..32_000;
/// The wait for a listener to accept a connection. Windows needs seconds to report that there is none.
const CONNECT_TIME: Duration = Duration::from_millis(100);

/// A free TCP port on loopback. While it exists, no other test gets the port, even if no server listens.
/// It is displayed as `127.0.0.1:PORT`.
#[derive(Debug)]
pub struct ReservedPort {
    /// The UDP port with the same number is the reservation. Other processes see it too.
    socket: UdpSocket,
}

impl ReservedPort {
    /// Reserves a port.
    ///
    /// # Panics
    /// Panics if all ports are in use.
    pub fn take() -> Self {
        // A client of an ended test may still try to reconnect, so a port is not reused soon.
        static NEXT: AtomicUsize = AtomicUsize::new(0);
        let start = (std::process::id() as usize % PORTS.len()) * 257;
        let candidates =
            PORTS.filter_map(|_| PORTS.cycle().nth(start + NEXT.fetch_add(1, Ordering::Relaxed)));
        Self::first_of(candidates).expect("a port is free")
    }

    fn first_of(mut ports: impl Iterator<Item = u16>) -> Option<Self> {
        ports.find_map(|port| {
            let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
            // A trial listener could live on in a child process that another thread is starting.
            let is_used = TcpStream::connect_timeout(&socket.local_addr().ok()?, CONNECT_TIME).is_ok();
            (!is_used).then_some(Self { socket })
        })
    }

    /// The address of the port.
    ///
    /// # Panics
    /// Panics if the system does not report the address.
    pub fn address(&self) -> SocketAddr {
        self.socket.local_addr().expect("the socket is bound")
    }
}

impl fmt::Display for ReservedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.address().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn a_reserved_port_is_free_for_its_server_and_for_no_other_test() {
        let port = ReservedPort::take();
        assert!(ReservedPort::first_of([port.address().port()].into_iter()).is_none());
        TcpListener::bind(port.address()).unwrap();
    }

    #[test]
    fn a_port_with_a_listener_is_not_reserved() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(ReservedPort::first_of([listener.local_addr().unwrap().port()].into_iter()).is_none());
    }
}
