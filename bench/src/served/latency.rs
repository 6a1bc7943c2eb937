//! A relay on loopback that adds a millisecond to each round trip.

use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

const DELAY: Duration = Duration::from_millis(1);

/// Starts a relay to a server, and returns its address. It runs until the process ends.
pub fn relay_to(server: SocketAddr) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            // The client reports a connection that fails.
            _ = connect(client, server);
        }
    });
    Ok(address)
}

fn connect(client: TcpStream, server: SocketAddr) -> io::Result<()> {
    let server = TcpStream::connect(server)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let answers_from = server.try_clone()?;
    let answers_to = client.try_clone()?;
    thread::spawn(move || copy(client, server, DELAY));
    thread::spawn(move || copy(answers_from, answers_to, Duration::ZERO));
    Ok(())
}

fn copy(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    let mut buffer = vec![0; 64 << 10];
    while let Ok(len @ 1..) = from.read(&mut buffer) {
        thread::sleep(delay);
        to.write_all(&buffer[..len])?;
    }
    to.shutdown(Shutdown::Write)
}
