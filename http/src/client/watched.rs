//! Runs one attempt while the core watches its silence.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use strandline_core::remote::{Check, Traffic};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, timeout_at};

use super::Stream;

tokio::task_local! {
    /// The bytes of the attempt that is being polled. An attempt drives its own connections, so they are its own.
    static TRAFFIC: Cell<Traffic>;
}

/// Returns the time after some milliseconds.
pub(super) fn after(ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(ms)
}

/// Waits for an answer, and calls `check` at the time `due`, which it advances. Returns the bytes so far if that ends
/// the attempt.
pub(super) async fn watched<T>(
    answer: impl Future<Output = T>,
    due: &mut Instant,
    mut check: impl FnMut(Traffic) -> Check,
) -> Result<T, Traffic> {
    let mut answer = pin!(answer);
    let watch = async {
        loop {
            if let Ok(answer) = timeout_at(*due, &mut answer).await {
                return Ok(answer);
            }
            let traffic = TRAFFIC.with(Cell::get);
            match check(traffic) {
                Check::Wait(ms) => *due = after(ms),
                Check::End(_) => return Err(traffic),
            }
        }
    };
    TRAFFIC.scope(Cell::default(), watch).await
}

/// A connection that counts its bytes for the attempt that polls it.
pub(super) struct Metered(pub(super) Box<dyn Stream>);

fn count(change: impl FnOnce(&mut Traffic)) {
    // No attempt watches a probe, or the rest of a stream.
    _ = TRAFFIC.try_with(|shared| {
        let mut traffic = shared.get();
        change(&mut traffic);
        shared.set(traffic);
    });
}

fn count_sent(bytes: usize) -> usize {
    count(|traffic| traffic.sent += bytes as u64);
    bytes
}

impl AsyncRead for Metered {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(context, buffer))?;
        count(|traffic| traffic.received += (buffer.filled().len() - before) as u64);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Metered {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes).map_ok(count_sent)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write_vectored(context, parts).map_ok(count_sent)
    }

    fn is_write_vectored(&self) -> bool {
        self.0.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
