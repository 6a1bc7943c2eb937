//! Nodes in memory that answer from a script.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::time::sleep;

use crate::client::nodes::{Node, Nodes};
use crate::client::{Client, Connect, Connecting, Stream};

#[derive(Clone, Debug)]
pub(super) enum Reply {
    Silence,
    Status(u16),
    Json(&'static str),
    Problem(u16, &'static str),
    /// A status, a header and a body.
    Page(u16, &'static str, &'static str),
    /// JSON after this many seconds.
    Slow(u64, &'static str),
    /// These messages, then heartbeats.
    Events(String),
}

#[derive(Debug, Default)]
pub(super) struct Mock {
    /// The replies to all requests except `/readyz`. Further requests get 418.
    script: Mutex<VecDeque<Reply>>,
    requests: Mutex<Vec<String>>,
    pub(super) is_cut_off: AtomicBool,
    pub(super) is_down: AtomicBool,
}

/// Returns a client of nodes with these scripts.
pub(super) fn nodes<const N: usize>(scripts: [&[Reply]; N]) -> (Client, [Arc<Mock>; N]) {
    let mock = |script: &[Reply]| Mock { script: Mutex::new(script.to_vec().into()), ..Mock::default() };
    let mocks = scripts.map(mock).map(Arc::new);
    let list = mocks.iter().map(|mock| Node::new(Arc::clone(mock), "mock")).collect();
    (Client::of(Nodes::new(list)).with_seed(1), mocks)
}

impl Mock {
    /// Returns the number of requests that contained this text.
    pub(super) fn count(&self, text: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|request| request.contains(text)).count()
    }

    async fn serve(self: Arc<Self>, mut stream: DuplexStream) -> io::Result<()> {
        // The paused clock advances only after the client has written its whole request.
        sleep(Duration::from_millis(1)).await;
        let mut request = Vec::with_capacity(4096);
        stream.read_buf(&mut request).await?;
        let reply = if request.starts_with(b"GET /readyz") {
            Reply::Status(if self.is_cut_off.load(Ordering::SeqCst) { 503 } else { 200 })
        } else {
            self.script.lock().unwrap().pop_front().unwrap_or(Reply::Status(418))
        };
        self.requests.lock().unwrap().push(String::from_utf8(request).unwrap());
        let (status, body) = match reply {
            Reply::Silence => return std::future::pending().await,
            Reply::Status(status) => (status, ""),
            Reply::Problem(status, body) => (status, body),
            Reply::Json(body) => (200, body),
            Reply::Page(status, header, body) => {
                return stream
                    .write_all(format!("HTTP/1.1 {status} Mock\r\n{header}\r\n\r\n{body}").as_bytes())
                    .await;
            }
            Reply::Slow(seconds, body) => {
                sleep(Duration::from_secs(seconds)).await;
                (200, body)
            }
            Reply::Events(messages) => {
                stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n").await?;
                stream.write_all(messages.as_bytes()).await?;
                loop {
                    sleep(Duration::from_secs(1)).await;
                    stream.write_all(b":\n\n").await?;
                }
            }
        };
        stream.write_all(format!("HTTP/1.1 {status} Mock\r\n\r\n{body}").as_bytes()).await
    }
}

impl Connect for Arc<Mock> {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async move {
            if self.is_down.load(Ordering::SeqCst) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            let (client, server) = duplex(4096);
            tokio::spawn(Arc::clone(self).serve(server));
            Ok(Box::new(client) as Box<dyn Stream>)
        })
    }
}
