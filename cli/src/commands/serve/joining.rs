//! Answers the clients of a node that waits for its cluster.

use std::convert::Infallible;
use std::time::Duration;

use strandline_http::Listener;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// Clients wait for this time, because most starts are faster.
const USUAL_START: Duration = Duration::from_secs(4);

/// The longest time for one connection.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(2);
/// The maximum number of connections at once.
const CONNECTIONS_MAX: usize = 64;

const PROBLEM: &str = r#"{"title":"Service Unavailable","status":503,"detail":"the node has not joined its cluster yet; use another node, and see the log of this one for the reason"}"#;

/// Answers `/healthz` with 200, so that no supervisor ends the wait, and all other requests with 503.
pub(super) async fn refuse_clients(listener: &mut impl Listener) -> Infallible {
    sleep(USUAL_START).await;
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let Ok(mut client) = listener.accept().await else {
            sleep(CONNECTION_TIME_MAX).await;
            continue;
        };
        connections.spawn(timeout(CONNECTION_TIME_MAX, async move {
            let mut start = [0; 13];
            client.read_exact(&mut start).await?;
            let (head, body) = match &start {
                b"GET /healthz " => ("200 OK", ""),
                _ => (
                    "503 Service Unavailable\r\nRetry-After: 1\r\nContent-Type: application/problem+json",
                    PROBLEM,
                ),
            };
            let answer = format!(
                "HTTP/1.1 {head}\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            client.write_all(answer.as_bytes()).await?;
            client.shutdown().await?;
            // Closing with an unread request would reset the connection, and could drop the answer.
            tokio::io::copy(&mut client, &mut tokio::io::sink()).await
        }));
    }
}
