//! Attacks on a server. It answers each one with a clear status or closes the connection. Its memory stays
//! small, and it keeps serving other clients.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;

use strandline_testkit::{PATIENCE, wait_until};

use crate::program::{Place, Running, feed, program};

/// The maximum growth of the server's memory. A body can have 17 MiB, and the server copies it once.
const GROWTH_KIB_MAX: u64 = 96 << 10;

/// A server and its address.
struct Attacked {
    server: Running,
    listen: String,
}

impl Attacked {
    fn connect(&self) -> TcpStream {
        let stream = TcpStream::connect(&self.listen).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.set_write_timeout(Some(PATIENCE)).unwrap();
        stream
    }

    /// Returns the status line of the answer to these bytes. The server may answer and close the connection
    /// before it has read all of them.
    fn answer(&self, request: &[u8]) -> String {
        let mut stream = self.connect();
        let _ = stream.write_all(request);
        status_line(&mut stream)
    }

    /// Returns the peak memory of the server, in KiB.
    fn peak_kib(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.server.id())).unwrap();
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        peak.trim().trim_end_matches(" kB").parse().unwrap()
    }
}

fn status_line(stream: &mut TcpStream) -> String {
    let mut bytes = Vec::new();
    let mut buffer = [0; 1024];
    while !bytes.contains(&b'\r') {
        match stream.read(&mut buffer) {
            Ok(0) | Err(_) => break,
            Ok(n) => bytes.extend_from_slice(&buffer[..n]),
        }
    }
    String::from_utf8_lossy(&bytes).lines().next().unwrap_or_default().to_string()
}

fn serve(place: &Place) -> (Attacked, Running) {
    let server = Running::start(program("serve").arg(&place.journal).args(["--listen", "127.0.0.1:0"]));
    let line = server.line();
    let address = line.strip_prefix("listening on ").unwrap().to_string();
    let follower = Running::start(program("sub").arg(&address).args(["--after", "0"]));
    let listen = address.strip_prefix("http://").unwrap().to_string();
    (Attacked { server, listen }, follower)
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "reads the memory of the server in /proc of Linux")]
fn a_server_under_attack_limits_its_memory_and_serves_others() {
    let place = Place::new();
    let (attacked, follower) = serve(&place);
    let at_first = attacked.peak_kib();
    // These clients send half of a request head, and then nothing during the other attacks.
    let slow_clients: Vec<_> = (0..300).map(|_| attacked.connect()).collect();
    for mut client in &slow_clients {
        client.write_all(b"GET /v1/events HTTP/1.1\r\nHost: localhost\r\nX-Slow: ").unwrap();
    }
    connect_repeatedly(&attacked);
    refuses_long_bodies(&attacked);
    refuses_long_heads(&attacked);
    refuses_invalid_text(&attacked);
    refuses_invalid_numbers(&attacked);
    let address = format!("http://{}", attacked.listen);
    let event = r#"{"specversion":"1.0","id":"1","source":"/shop","type":"order.placed"}"#;
    feed(program("pub").arg(&address), event.as_bytes()).succeeds();
    assert!(follower.line().contains("\"sequence\":1"), "a client from before the attacks is served");
    let peak = attacked.peak_kib();
    assert!(peak - at_first < GROWTH_KIB_MAX, "memory grew from {at_first} KiB to {peak} KiB");
    drop(slow_clients);
    let (code, _, err) = attacked.server.terminate();
    assert_eq!(code, 0, "{err}");
}

/// Opens and closes a thousand connections, or as many as the environment variable `STRANDLINE_CONNECTS`
/// states.
fn connect_repeatedly(attacked: &Attacked) {
    let connects = std::env::var("STRANDLINE_CONNECTS").map_or(1_000, |connects| connects.parse().unwrap());
    for _ in 0..connects {
        drop(attacked.connect());
    }
    // The closed connections count towards the limit of the server until it has noticed their end.
    let health = || attacked.answer(b"GET /healthz HTTP/1.1\r\nHost: localhost\r\n\r\n");
    wait_until("the server is healthy", || health().contains(" 200 "));
}

fn refuses_long_bodies(attacked: &Attacked) {
    let head =
        "POST /v1/events HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/cloudevents+json\r\n";
    let announced = format!("{head}Content-Length: {}\r\n\r\n", 1_u64 << 30);
    assert!(attacked.answer(announced.as_bytes()).contains(" 413 "));
    // This body does not announce its length, and never ends.
    let mut stream = attacked.connect();
    stream.write_all(format!("{head}Transfer-Encoding: chunked\r\n\r\n").as_bytes()).unwrap();
    let chunk = [b"10000\r\n".as_slice(), &[b'x'; 0x10000], b"\r\n"].concat();
    let taken = (0..1 << 14).take_while(|_| stream.write_all(&chunk).is_ok()).count();
    assert!(taken < 1 << 12, "the server read {taken} chunks of 64 KiB");
}

fn refuses_long_heads(attacked: &Attacked) {
    let long =
        format!("GET /v1/events HTTP/1.1\r\nHost: localhost\r\nX-Long: {}\r\n\r\n", "x".repeat(1 << 20));
    let many =
        format!("GET /v1/events HTTP/1.1\r\nHost: localhost\r\n{}\r\n", "X-Many: x\r\n".repeat(10_000));
    for request in [long, many] {
        let line = attacked.answer(request.as_bytes());
        // If the server closes the connection before it has read all bytes, the answer can be lost.
        assert!(line.is_empty() || line.contains(" 431 "), "{line}");
    }
}

fn refuses_invalid_text(attacked: &Attacked) {
    let head =
        b"POST /v1/events HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/cloudevents+json\r\n";
    let body = [head.as_slice(), b"Content-Length: 4\r\n\r\n{\xff\xfe}"].concat();
    assert!(attacked.answer(&body).contains(" 400 "));
    let path = b"DELETE /v1/subscriptions/%ff%fe HTTP/1.1\r\nHost: localhost\r\n\r\n";
    assert!(attacked.answer(path).contains(" 400 "));
    let raw = b"GET /\xff\xfe HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let line = attacked.answer(raw);
    assert!(line.contains(" 400 ") || line.contains(" 404 "), "{line}");
}

fn refuses_invalid_numbers(attacked: &Attacked) {
    for bad in ["-1", "18446744073709551616", "twelve", "1e3", "0x10"] {
        let request = format!("GET /v1/events HTTP/1.1\r\nHost: localhost\r\nLast-Event-ID: {bad}\r\n\r\n");
        assert!(attacked.answer(request.as_bytes()).contains(" 400 "), "{bad}");
    }
}
