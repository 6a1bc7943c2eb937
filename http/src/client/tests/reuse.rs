//! Short requests share a connection, and a closed one does no harm.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::Ordering::SeqCst;
use std::thread;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, sleep, timeout};

use super::SEVEN;
use super::mock::Reply::{self, Close, Json, Kept, Status};
use super::mock::nodes;
use crate::client::{Client, ClientError};

const STORED: Reply = Kept(0, 201, SEVEN);

#[tokio::test(start_paused = true)]
async fn clones_share_a_connection_until_it_is_idle_for_long() {
    let conflict = Kept(0, 409, r#"{"detail":"","conflict":9}"#);
    let (client, [a]) = nodes([&[STORED, Kept(0, 204, ""), conflict, STORED, STORED]]);
    client.publish("").await.unwrap();
    client.clone().acknowledge("d", 1, 7).await.unwrap();
    client.publish_atomic(&["1"]).await.unwrap_err();
    client.publish("").await.unwrap();
    assert_eq!(a.connections.load(SeqCst), 1);
    sleep(Duration::from_secs(5)).await;
    client.publish("").await.unwrap();
    assert_eq!(a.connections.load(SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_closes_under_a_request_causes_no_pause_and_no_move() {
    for closed in [Close, Status(408)] {
        let script = [STORED, closed.clone(), STORED, closed, Status(204)];
        let ((several, [_, b]), (single, _)) = (nodes([&script, &[]]), nodes([&script]));
        for client in [several, single] {
            let start = Instant::now();
            client.publish("").await.unwrap();
            client.publish("").await.unwrap();
            client.acknowledge("d", 1, 7).await.unwrap();
            assert!(start.elapsed() < Duration::from_millis(50), "the shortest pause");
        }
        assert_eq!(b.connections.load(SeqCst), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_refusal_after_a_request_on_a_closing_connection_is_uncertain() {
    let (client, _) = nodes([&[STORED, Close, Status(507)]]);
    client.publish("").await.unwrap();
    let error = client.publish("").await.unwrap_err();
    assert!(matches!(error, ClientError::Connection(_)), "{error}");
}

#[tokio::test(start_paused = true)]
async fn the_late_answer_to_a_cancelled_request_reaches_no_other_one() {
    let (client, _) = nodes([&[STORED, Kept(2, 201, r#"{"sequence":8}"#), Json(r#"{"sequence":9}"#)]]);
    client.publish("").await.unwrap();
    timeout(Duration::from_secs(1), client.publish("")).await.unwrap_err();
    assert_eq!(client.publish("").await.unwrap(), 9);
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_not_reused_after_a_refusal_that_can_precede_the_body() {
    let (client, [a]) = nodes([&[Kept(0, 413, ""), STORED]]);
    client.publish("").await.unwrap_err();
    client.publish("").await.unwrap();
    assert_eq!(a.connections.load(SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn a_request_whose_repetition_has_another_answer_gets_a_new_connection() {
    let (client, [a]) = nodes([&[STORED, Close, STORED, Close]]);
    client.publish("").await.unwrap();
    client.compact(&serde_json::from_str(r#"{"max_size":1}"#).unwrap()).await.unwrap_err();
    client.publish("").await.unwrap();
    client.remove_subscription("d").await.unwrap_err();
    assert_eq!((a.count("compact"), a.count("DELETE")), (1, 1));
}

fn runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

/// Publishes an event, which a new connection answers with `status`. Returns that connection too.
fn publish_anew(
    (client, listener): &(Client, TcpListener),
    runtime: &Runtime,
    status: u16,
) -> (Result<u64, ClientError>, TcpStream) {
    thread::scope(|scope| {
        let server = scope.spawn(|| {
            let (mut stream, mut request) = (listener.accept().unwrap().0, Vec::new());
            while !request.ends_with(b"{}") {
                let mut byte = [0];
                stream.read_exact(&mut byte).unwrap();
                request.extend(byte);
            }
            write!(stream, "HTTP/1.1 {status} Mock\r\ncontent-length: {}\r\n\r\n{SEVEN}", SEVEN.len())
                .unwrap();
            stream
        });
        (runtime.block_on(client.publish("{}")), server.join().unwrap())
    })
}

fn listen() -> (Client, TcpListener) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    (Client::new(&format!("http://{}", listener.local_addr().unwrap())).unwrap(), listener)
}

#[test]
fn a_socket_that_closed_while_the_runtime_stood_still_leaves_a_refusal_certain() {
    let (site, runtime) = (listen(), runtime());
    let (stored, connection) = publish_anew(&site, &runtime, 201);
    assert_eq!(stored.unwrap(), 7);
    drop(connection);
    let error = publish_anew(&site, &runtime, 507).0.unwrap_err();
    assert!(matches!(error, ClientError::Refused { .. }), "{error}");
}

#[test]
fn a_runtime_does_not_use_the_connection_of_another() {
    let (site, first, second) = (listen(), runtime(), runtime());
    let (_, mut idle) = publish_anew(&site, &first, 201);
    assert_eq!(publish_anew(&site, &second, 201).0.unwrap(), 7);
    drop(site);
    assert_eq!(idle.read(&mut [0]).unwrap(), 0, "the first connection got no second request");
}
