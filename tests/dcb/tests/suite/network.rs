//! HTTP on loopback for the clients, and a network in memory between the nodes.

use std::net::TcpListener;
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use strandline_cluster::{Network, Receiver};
use strandline_http::{Backend, ConnectionLimits, Server, ServerSettings};
use tokio::runtime::Builder;
use tokio::sync::{broadcast, oneshot};

/// A server on its own thread, because some tests block theirs. Dropping it ends the server.
pub(crate) struct Served {
    pub(crate) address: String,
    end: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Served {
    pub(crate) fn start(backend: impl Backend) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = format!("http://{}", listener.local_addr().unwrap());
        let (end, ended) = oneshot::channel();
        let serve = async move {
            let listener = tokio::net::TcpListener::from_std(listener).unwrap();
            let server = Server::on(backend, ServerSettings::default()).await.unwrap();
            server.serve(listener, ConnectionLimits::default(), async { _ = ended.await }).await.unwrap();
        };
        let thread =
            thread::spawn(|| Builder::new_current_thread().enable_all().build().unwrap().block_on(serve));
        Self { address, end: Some(end), thread: Some(thread) }
    }

    pub(crate) fn end(&mut self) {
        self.end = None;
        if let Some(thread) = self.thread.take() {
            let has_failed = thread.join().is_err();
            assert!(!has_failed || thread::panicking(), "the server has failed");
        }
    }
}

impl Drop for Served {
    fn drop(&mut self) {
        self.end();
    }
}

#[derive(Clone)]
pub(crate) struct MemoryNetwork(broadcast::Sender<Bytes>);

impl MemoryNetwork {
    pub(crate) fn new() -> Self {
        Self(broadcast::Sender::new(1_024))
    }
}

impl Network for MemoryNetwork {
    type Receiver = MemoryReceiver;

    async fn send(&self, message: Bytes) {
        // There may be no other node yet.
        _ = self.0.send(message);
    }

    async fn receive(&self) -> MemoryReceiver {
        MemoryReceiver(self.0.subscribe())
    }
}

pub(crate) struct MemoryReceiver(broadcast::Receiver<Bytes>);

impl Receiver for MemoryReceiver {
    async fn next(&mut self) -> Bytes {
        loop {
            if let Ok(message) = self.0.recv().await {
                return message;
            }
        }
    }
}
