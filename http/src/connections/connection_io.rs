//! Reads and writes a connection. A write fails if the client reads nothing for too long. After the last
//! answer, the connection is closed in a way that lets the client read this answer.

use std::future::Future as _;
use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio::time::{Sleep, sleep, timeout};

use crate::transport::Stream;

/// A connection with a timeout for writes.
pub(crate) struct ConnectionIo {
    connection: Box<dyn Stream>,
    write_timeout: Duration,
    /// The deadline of a write that waits because the client reads nothing. `None` if no write waits.
    write_deadline: Option<Pin<Box<Sleep>>>,
    /// Whether the client has closed the connection, or the connection broke.
    is_closed: bool,
}

impl ConnectionIo {
    pub(crate) fn new(connection: Box<dyn Stream>, write_timeout: Duration) -> Self {
        Self { connection, write_timeout, write_deadline: None, is_closed: false }
    }

    /// Returns the connection after the last answer, for [`linger`]. `None` if it is closed.
    pub(crate) fn into_open(self) -> Option<Box<dyn Stream>> {
        (!self.is_closed).then_some(self.connection)
    }

    /// Returns an error if a write has made no progress for `write_timeout`.
    fn check_deadline<T>(
        &mut self,
        context: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.write_deadline = None;
            return polled;
        }
        let write_timeout = self.write_timeout;
        let write_deadline = self.write_deadline.get_or_insert_with(|| Box::pin(sleep(write_timeout)));
        ready!(write_deadline.as_mut().poll(context));
        self.is_closed = true;
        Poll::Ready(Err(io::Error::new(ErrorKind::TimedOut, "the client has stopped reading")))
    }
}

impl AsyncRead for ConnectionIo {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = ready!(Pin::new(&mut self.connection).poll_read(context, buffer));
        self.is_closed |= read.is_err() || buffer.filled().len() == before;
        Poll::Ready(read)
    }
}

impl AsyncWrite for ConnectionIo {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write(context, data);
        self.check_deadline(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.connection).poll_write_vectored(context, data);
        self.check_deadline(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        // A flush can succeed while a write waits, so it must not clear the deadline of the write.
        match Pin::new(&mut self.connection).poll_flush(context) {
            Poll::Pending => self.check_deadline(context, Poll::Pending),
            flushed => flushed,
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let shut = Pin::new(&mut self.connection).poll_shutdown(context);
        self.check_deadline(context, shut)
    }
}

/// The maximum time that [`linger`] waits for the next bytes of a client.
const SILENCE_MAX: Duration = Duration::from_secs(1);

/// Limits on the bytes that the server reads and discards after the last answer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LingerLimits {
    pub(crate) bytes_max: usize,
    pub(crate) time_max: Duration,
}

/// Closes a connection after the last answer. First it announces the end and discards what the client still
/// sends. Closing a connection with unread bytes would reset it, and a client that is still sending could
/// then lose the answer.
pub(crate) async fn linger(mut connection: Box<dyn Stream>, limits: LingerLimits) {
    let reads = async {
        connection.shutdown().await?;
        let mut buffer = [0; 4 << 10];
        let mut left = limits.bytes_max;
        while left > 0 {
            match timeout(SILENCE_MAX, connection.read(&mut buffer)).await?? {
                0 => break,
                read => left = left.saturating_sub(read),
            }
        }
        io::Result::Ok(())
    };
    // The connection closes in any case, so the result does not matter.
    let _ = timeout(limits.time_max, reads).await;
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;
    use tokio::time::Instant;

    use super::*;

    const PATIENCE: Duration = Duration::from_secs(60);
    const LIMITS: LingerLimits = LingerLimits { bytes_max: 1 << 20, time_max: Duration::from_secs(10) };

    fn with_paused_time<T>(test: impl Future<Output = T>) -> T {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        runtime.unwrap().block_on(test)
    }

    #[test]
    fn a_write_fails_if_the_client_reads_nothing_for_too_long() {
        with_paused_time(async {
            let (near, mut far) = duplex(8);
            let mut io = ConnectionIo::new(Box::new(near), PATIENCE);
            let began = Instant::now();
            // This client is slow, but reads 8 bytes before each timeout.
            let slow = async {
                for _ in 0..3 {
                    sleep(PATIENCE / 4 * 3).await;
                    far.read_exact(&mut [0; 8]).await.unwrap();
                }
            };
            let (written, ()) = tokio::join!(io.write_all(&[7; 32]), slow);
            written.unwrap();
            assert_eq!(began.elapsed(), PATIENCE / 4 * 9);
            let error = io.write_all(b"never taken").await.unwrap_err();
            assert_eq!(error.kind(), ErrorKind::TimedOut);
            assert_eq!(began.elapsed(), PATIENCE / 4 * 9 + PATIENCE);
            assert!(io.into_open().is_none(), "the connection is already closed");
        });
    }

    #[test]
    fn remaining_input_is_discarded_up_to_a_limit() {
        for (sent, bytes_max, is_taken) in [(100_000, 1 << 20, true), (100_000, 10_000, false)] {
            with_paused_time(async move {
                let (near, mut far) = duplex(1_000);
                let mut io = ConnectionIo::new(Box::new(near), PATIENCE);
                io.write_all(b"answer").await.unwrap();
                let open = io.into_open().unwrap();
                let sends = async {
                    let taken = far.write_all(&vec![7; sent]).await;
                    assert_eq!(taken.is_ok(), is_taken, "{bytes_max}");
                    let mut answer = String::new();
                    far.read_to_string(&mut answer).await.unwrap();
                    assert_eq!(answer, "answer");
                };
                tokio::join!(linger(open, LingerLimits { bytes_max, ..LIMITS }), sends);
            });
        }
    }

    #[test]
    fn lingering_ends_when_the_client_is_silent_or_too_slow() {
        with_paused_time(async {
            let (near, _far) = duplex(1_000);
            let began = Instant::now();
            linger(Box::new(near), LIMITS).await;
            assert_eq!(began.elapsed(), SILENCE_MAX);
            let (near, mut far) = duplex(1_000);
            let began = Instant::now();
            let trickles = async {
                while far.write_all(b"x").await.is_ok() {
                    sleep(SILENCE_MAX / 2).await;
                }
            };
            tokio::join!(linger(Box::new(near), LIMITS), trickles);
            assert_eq!(began.elapsed(), LIMITS.time_max);
        });
    }
}
