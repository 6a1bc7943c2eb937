//! The processes of the simulated hosts, and their connections over the simulated network.

use std::cell::{Cell, RefCell};
use std::future::{Future, pending};
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, Once, PoisonError, Weak};
use std::task::{Context, Poll};

use strandline_http::Listener;
use strandline_http::client::{Connect, Connecting};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Notify;
use turmoil::net::{TcpListener, TcpStream};

/// The server's name on the network.
pub(super) const SERVER: &str = "server";
const PORT: u16 = 7878;

/// The port on which the server listens.
pub(super) struct Port {
    listener: TcpListener,
    connections: Connections,
}

impl Port {
    pub(super) async fn bind(connections: Connections) -> io::Result<Self> {
        Ok(Self { listener: TcpListener::bind(("0.0.0.0", PORT)).await?, connections })
    }
}

impl Listener for Port {
    type Connection = Connection;

    async fn accept(&mut self) -> io::Result<Connection> {
        self.listener.accept().await.map(|(stream, _)| self.connections.take_in(stream))
    }
}

/// A connector that clients use to reach the server.
#[derive(Clone, Debug)]
pub(super) struct ToServer {
    pub(super) connections: Connections,
}

impl Connect for ToServer {
    fn connect(&self) -> Connecting<'_> {
        Box::pin(async { Ok(Box::new(self.connections.open(SERVER).await?) as _) })
    }
}

/// A stream, or `None` once its process has closed it.
type Stream = Mutex<Option<TcpStream>>;

/// The connections of one process, in the order in which they were opened.
#[derive(Clone, Debug, Default)]
pub(super) struct Connections(Arc<Mutex<Vec<Weak<Stream>>>>);

impl Connections {
    /// Connects to the server or node on a host.
    pub(super) async fn open(&self, host: &str) -> io::Result<Connection> {
        Ok(self.take_in(TcpStream::connect((host, PORT)).await?))
    }

    fn take_in(&self, stream: TcpStream) -> Connection {
        let stream = Arc::new(Mutex::new(Some(stream)));
        let mut all = lock(&self.0);
        all.retain(|connection| connection.strong_count() > 0);
        all.push(Arc::downgrade(&stream));
        Connection(stream)
    }

    /// Closes all connections in order. Otherwise the runtime would close them when it drops its tasks. The
    /// order of these tasks depends on earlier runs in the same process, so the trace would change.
    pub(super) fn close(&self) {
        let all = std::mem::take(&mut *lock(&self.0));
        for connection in all.iter().filter_map(Weak::upgrade) {
            lock(&connection).take();
        }
    }
}

/// A connection that its process can close while a task uses it.
pub(super) struct Connection(Arc<Stream>);

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Connection {
    fn poll<T>(&self, poll: impl FnOnce(Pin<&mut TcpStream>) -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        match &mut *lock(&self.0) {
            Some(stream) => poll(Pin::new(stream)),
            None => Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into())),
        }
    }
}

impl AsyncRead for Connection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_read(context, buffer))
    }
}

impl AsyncWrite for Connection {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll(|stream| stream.poll_write(context, bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll(|stream| stream.poll_shutdown(context))
    }
}

/// A running process. Killing it closes its connections, as an operating system does.
#[derive(Clone, Default)]
pub(super) struct Process {
    pub(super) connections: Connections,
    killed: Rc<Notify>,
}

impl Process {
    /// Runs the software until it ends or the process is killed.
    pub(super) async fn run(self, software: impl Future<Output = turmoil::Result>) -> turmoil::Result {
        tokio::select! {
            biased;
            () = self.killed.notified() => {
                self.connections.close();
                pending().await
            }
            ended = software => {
                self.connections.close();
                ended
            }
        }
    }
}

/// The current process of a host.
#[derive(Clone, Default)]
pub(super) struct Slot(Rc<RefCell<Process>>);

impl Slot {
    /// Starts a new process.
    pub(super) fn start(&self) -> Process {
        let process = Process::default();
        *self.0.borrow_mut() = process.clone();
        process
    }

    /// Kills the process. Its connections close in the next step of the simulation.
    pub(super) fn kill(&self) {
        self.0.borrow().killed.notify_one();
    }
}

thread_local! {
    static LAST: RefCell<Option<String>> = const { RefCell::new(None) };
    static WATCHES: Cell<bool> = const { Cell::new(false) };
}

/// Records the panics of this thread until this value is dropped. Otherwise, the runtime would silently catch
/// the panics of tasks.
pub(super) struct Panics(());

impl Panics {
    pub(super) fn watch() -> Self {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let before = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                if WATCHES.get() {
                    LAST.set(Some(panic.to_string()));
                }
                before(panic);
            }));
        });
        WATCHES.set(true);
        LAST.set(None);
        Self(())
    }

    /// Returns the last panic since the previous call.
    pub(super) fn last(&self) -> Option<String> {
        LAST.take()
    }
}

impl Drop for Panics {
    fn drop(&mut self) {
        WATCHES.set(false);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_caught_panic_is_reported() {
        let panics = Panics::watch();
        assert_eq!(panics.last(), None);
        let caught = std::panic::catch_unwind(|| std::panic::resume_unwind(Box::new("no hook")));
        assert!(caught.is_err());
        assert_eq!(panics.last(), None, "a resumed panic does not call the hook");
        let caught = std::panic::catch_unwind(|| panic!("on purpose: a test"));
        assert!(caught.is_err());
        assert!(panics.last().is_some_and(|text| text.contains("on purpose")));
        assert_eq!(panics.last(), None);
    }
}
