//! Notices that the reader of standard output has read all bytes, or has exited, even if there is nothing to write.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::thread;
use std::time::{Duration, Instant};

use rustix::fs::{FileType, fstat};
use rustix::io::ioctl_fionread;
use tokio::io::Interest;
use tokio::net::unix::pipe::Sender;
use tokio::time::timeout;

/// No event reports that a pipe is empty, so it is polled. For this long, the thread only yields in between.
const YIELDING: Duration = Duration::from_micros(100);
/// The timers of the runtime are too coarse for a shorter pause, so the thread itself sleeps.
const TIMER_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(20);

/// Watches the pipe at standard output. So `sub ... | head -1` ends as soon as `head` ends, and not only when
/// the next event arrives.
pub(crate) struct ReaderWatch {
    output: Option<Sender>,
    is_pipe: bool,
}

impl ReaderWatch {
    /// Watches standard output. If it is a file, [`Self::gone`] never returns.
    pub(crate) fn of_stdout() -> Self {
        let output = io::stdout().as_fd().try_clone_to_owned();
        Self::of(output)
    }

    fn of(output: io::Result<OwnedFd>) -> Self {
        let status = output.as_ref().ok().and_then(|output| fstat(output).ok());
        let is_pipe = status.is_some_and(|status| FileType::from_raw_mode(status.st_mode) == FileType::Fifo);
        // `from_owned_fd` would set non-blocking mode, which also affects other processes that share the
        // pipe. This type only polls the pipe, so it does not need that mode.
        Self { output: output.and_then(Sender::from_owned_fd_unchecked).ok(), is_pipe }
    }

    pub(crate) const fn is_pipe(&self) -> bool {
        self.is_pipe
    }

    /// Waits until the pipe is empty. Returns false if its reader has closed it before. Any other output has no reader
    /// to wait for.
    pub(crate) async fn has_read_all(&self) -> bool {
        let began = Instant::now();
        while self.is_pipe && self.has_unread_bytes() {
            let waited = began.elapsed();
            let pause = (waited / 4).min(PAUSE_MAX);
            if waited < YIELDING {
                thread::yield_now();
            } else if pause < TIMER_MIN {
                thread::sleep(pause);
            } else if timeout(pause, self.gone()).await.is_ok() {
                return !self.has_unread_bytes();
            }
        }
        true
    }

    fn has_unread_bytes(&self) -> bool {
        let Some(output) = &self.output else { return false };
        // At the end for writing, macOS states the unread bytes as the size, and Linux through the other call.
        let has_size = !cfg!(target_os = "linux") && fstat(output).is_ok_and(|status| status.st_size > 0);
        has_size || ioctl_fionread(output).is_ok_and(|bytes| bytes > 0)
    }

    /// Waits until the reader has closed the pipe.
    pub(crate) async fn gone(&self) {
        // Linux reports a closed pipe as an error, and macOS as the end of writing.
        let interest = if cfg!(target_os = "linux") { Interest::ERROR } else { Interest::WRITABLE };
        while let Some(output) = &self.output
            && let Ok(ready) = output.ready(interest).await
        {
            if ready.is_error() || ready.is_write_closed() {
                return;
            }
            // Makes the next call wait for a change.
            let _ = output.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        }
        std::future::pending::<()>().await;
    }
}

#[cfg(test)]
mod tests {
    use std::future::Future as _;
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_closed_pipe_is_noticed_and_a_file_is_not_watched() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        runtime.block_on(async {
            let (reads, writes) = io::pipe().unwrap();
            let watched = ReaderWatch::of(Ok(writes.into()));
            let mut gone = std::pin::pin!(watched.gone());
            tokio::task::yield_now().await;
            assert!(gone.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            drop(reads);
            gone.await;
            let file = ReaderWatch::of(Ok(tempfile::tempfile().unwrap().into()));
            assert!(file.output.is_none() || !cfg!(target_os = "linux"));
            assert!(std::pin::pin!(file.gone()).poll(&mut Context::from_waker(Waker::noop())).is_pending());
        });
    }
}
