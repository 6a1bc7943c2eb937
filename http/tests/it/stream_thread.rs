//! On a runtime with several threads, streams have their own thread.

use std::cell::RefCell;
use std::future::pending;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::thread;

use axum::routing::get;
use strandline::EventDraft;
use strandline_http::{ConnectionLimits, Listener, Server, ServerSettings};
use strandline_testkit::PATIENCE;
use tokio::io::{
    AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, DuplexStream, Join, ReadHalf, WriteHalf, duplex, join,
    split,
};
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::server::{Running, pause, until, with_server, with_threads};

const STREAMS: &str = "strandline-streams";

/// The name of the thread that has written last.
type Writer = Arc<Mutex<String>>;

thread_local! {
    /// The thread of the streams holds the name until it ends.
    static HELD: RefCell<Option<Writer>> = const { RefCell::new(None) };
}

struct Watched(WriteHalf<DuplexStream>, Writer);

impl AsyncWrite for Watched {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let name = thread::current().name().unwrap_or_default().to_string();
        if name == STREAMS {
            HELD.set(Some(Arc::clone(&self.1)));
        }
        *self.1.lock().unwrap() = name;
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}

type Connection = Join<ReadHalf<DuplexStream>, Watched>;

struct One(Option<Connection>);

impl Listener for One {
    type Connection = Connection;

    async fn accept(&mut self) -> io::Result<Connection> {
        match self.0.take() {
            Some(connection) => Ok(connection),
            None => pending().await,
        }
    }
}

struct Client {
    connection: DuplexStream,
    writer: Writer,
}

impl Client {
    fn with_listener() -> (Self, One) {
        let (connection, served) = duplex(1 << 16);
        let (reads, writes) = split(served);
        let writer = Writer::default();
        let listener = One(Some(join(reads, Watched(writes, Arc::clone(&writer)))));
        (Self { connection, writer }, listener)
    }

    async fn get(&mut self, path: &str, expected: &str) {
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n");
        self.connection.write_all(request.as_bytes()).await.unwrap();
        self.read_up_to(expected).await;
    }

    async fn read_up_to(&mut self, expected: &str) {
        let mut text = Vec::new();
        while !text.ends_with(expected.as_bytes()) {
            text.push(timeout(PATIENCE, self.connection.read_u8()).await.expect(expected).unwrap());
        }
    }

    async fn receive_new_event(&mut self, running: &Running) {
        let seq = running.bus.publish(EventDraft::new("t", "s", b"{}")).unwrap();
        self.read_up_to(&format!("id: {seq}\n")).await;
    }

    fn is_on_stream_thread(&self) -> bool {
        *self.writer.lock().unwrap() == STREAMS
    }

    /// A connection moves when its task next has to wait, and a quick client can delay that.
    async fn wait_for_stream_thread(&mut self, running: &Running) {
        for _ in 0..1_000 {
            self.receive_new_event(running).await;
            if self.is_on_stream_thread() {
                return;
            }
            pause().await;
        }
        panic!("the stream has not moved");
    }
}

#[test]
fn a_connection_is_on_the_thread_only_during_its_streams_and_the_thread_ends_with_the_server() {
    with_threads(|running| async move {
        let server = Server::new(running.bus.clone(), ServerSettings::default()).await.unwrap();
        let home = Handle::current().id();
        let runtime = move || {
            let answer =
                if Handle::current().id() == home { "runtime of the server" } else { "other runtime" };
            // The answer waits for ever on the wrong thread.
            std::future::poll_fn(move |context| {
                context.waker().wake_by_ref();
                if thread::current().name() == Some(STREAMS) { Poll::Pending } else { Poll::Ready(answer) }
            })
        };
        let router = server.router().route("/runtime", get(runtime));
        let (mut client, listener) = Client::with_listener();
        let uses = async {
            client.get("/v1/events?subscription=a", "strandline.subscribed").await;
            client.wait_for_stream_thread(&running).await;
            running.bus.remove("a").unwrap();
            client.read_up_to("\r\n0\r\n\r\n").await;

            client.get("/runtime", "runtime of the server").await;
            client.get("/v1/events", "strandline.live").await;
            client.wait_for_stream_thread(&running).await;
        };
        let limits = ConnectionLimits { head_timeout: PATIENCE, end_timeout: PATIENCE, ..Default::default() };
        server.serve_router(router, listener, limits, uses).await.unwrap();

        client.read_up_to("strandline.shutdown").await;
        drop(client.connection);
        until("the thread has ended", || Arc::strong_count(&client.writer) == 1).await;
    });
}

#[test]
fn a_runtime_with_one_thread_keeps_its_streams() {
    with_server(|running| async move {
        let server = Server::new(running.bus.clone(), ServerSettings::default()).await.unwrap();
        let (mut client, listener) = Client::with_listener();
        let uses = async {
            client.get("/v1/events", "strandline.live").await;
            client.receive_new_event(&running).await;
            assert!(!client.is_on_stream_thread());
        };
        server.serve(listener, ConnectionLimits::default(), uses).await.unwrap();
    });
}
