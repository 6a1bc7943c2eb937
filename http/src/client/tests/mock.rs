//! Nodes in memory that answer from a script.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{
    AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream, duplex,
};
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
    /// A status and a body after this many seconds, on a connection that stays open.
    Kept(u64, u16, &'static str),
    /// The end of the connection instead of an answer.
    Close,
}

#[derive(Debug, Default)]
pub(super) struct Mock {
    /// The replies to all requests except `/readyz`. Further requests get 418.
    script: Mutex<VecDeque<Reply>>,
    requests: Mutex<Vec<String>>,
    pub(super) is_cut_off: AtomicBool,
    pub(super) is_down: AtomicBool,
    pub(super) connections: AtomicUsize,
}

/// Returns a client of nodes with these scripts.
pub(super) fn nodes<const N: usize>(scripts: [&[Reply]; N]) -> (Client, [Arc<Mock>; N]) {
    let mock = |script: &[Reply]| Mock { script: Mutex::new(script.to_vec().into()), ..Mock::default() };
    let mocks = scripts.map(mock).map(Arc::new);
    let list = mocks.iter().map(|mock| Node::new(Box::new(Arc::clone(mock)), "mock")).collect();
    (Client::of(Nodes::new(list)).with_seed(1), mocks)
}

impl Mock {
    /// Returns the number of requests that contained this text.
    pub(super) fn count(&self, text: &str) -> usize {
        self.requests.lock().unwrap().iter().filter(|request| request.contains(text)).count()
    }

    /// Returns the body of each `POST`.
    pub(super) fn bodies(&self) -> Vec<String> {
        let requests = self.requests.lock().unwrap();
        let posts = requests.iter().filter(|request| request.starts_with("POST"));
        posts.map(|request| request.split_once("\r\n\r\n").unwrap().1.to_string()).collect()
    }

    async fn serve(self: Arc<Self>, stream: DuplexStream) -> io::Result<()> {
        let mut stream = BufReader::new(stream);
        while !stream.fill_buf().await?.is_empty() {
            let reply = self.receive(&mut stream).await?;
            let Reply::Kept(seconds, status, body) = reply else { return reply.send_last(stream).await };
            sleep(Duration::from_secs(seconds)).await;
            let answer = format!("HTTP/1.1 {status} Mock\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(answer.as_bytes()).await?;
        }
        Ok(())
    }

    async fn receive(&self, stream: &mut BufReader<DuplexStream>) -> io::Result<Reply> {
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
        Ok(reply)
    }
}

impl Reply {
    /// Sends the last reply of a connection.
    async fn send_last(self, mut stream: BufReader<DuplexStream>) -> io::Result<()> {
        let (status, body) = match self {
            Self::Close | Self::Kept(..) => return Ok(()),
            Self::Silence => return std::future::pending().await,
            Self::Status(status) => (status, ""),
            Self::Problem(status, body) => (status, body),
            Self::Json(body) => (200, body),
            Self::Page(status, header, body) => {
                return stream
                    .write_all(format!("HTTP/1.1 {status} Mock\r\n{header}\r\n\r\n{body}").as_bytes())
                    .await;
            }
            Self::Slow(seconds, body) => {
                sleep(Duration::from_secs(seconds)).await;
                (200, body)
            }
            Self::Events(messages) => {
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
            self.connections.fetch_add(1, Ordering::SeqCst);
            let (client, server) = duplex(4096);
            tokio::spawn(Arc::clone(self).serve(server));
            Ok(Box::new(client) as Box<dyn Stream>)
        })
    }
}
