//! Answers the clients of a node that waits for its cluster.

use std::convert::Infallible;
use std::sync::{Arc, OnceLock};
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

/// Gives the reason why the node waits, once it has a connection to its cluster.
pub(super) type Waiting = Arc<OnceLock<Box<dyn Fn() -> Option<Box<str>> + Send + Sync>>>;

fn problem(waiting: &Waiting) -> String {
    let detail = match waiting.get().and_then(|reason| reason()) {
        Some(reason) => format!(
            "the node has not joined its cluster yet, so use another node, or run `strandline cluster status`. It waits for the log: {reason}"
        ),
        None => "the node has not joined its cluster yet; use another node, and run `strandline cluster status`, or see the log of this one".into(),
    };
    serde_json::json!({ "title": "Service Unavailable", "status": 503, "detail": detail }).to_string()
}

/// Answers `/healthz` with 200, so that no supervisor ends the wait, and all other requests with 503.
pub(super) async fn refuse_clients(listener: &mut impl Listener, waiting: Waiting) -> Infallible {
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
        let problem = problem(&waiting);
        connections.spawn(timeout(CONNECTION_TIME_MAX, async move {
            let mut start = [0; 13];
            client.read_exact(&mut start).await?;
            let (head, body) = match &start {
                b"GET /healthz " => ("200 OK", ""),
                _ => (
                    "503 Service Unavailable\r\nRetry-After: 1\r\nContent-Type: application/problem+json",
                    &*problem,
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
