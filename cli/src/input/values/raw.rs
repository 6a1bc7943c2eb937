//! Reads the bytes of a file or a pipe, and notices pauses and signals.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::output::progress::Progress;
use crate::signals;

/// The first wait for more bytes. It is short, because the bytes so far may complete a value.
const FIRST_WAIT: Duration = Duration::from_millis(2);
/// The maximum number of bytes to read after a signal: as many as a large pipe holds.
const BYTES_AFTER_SIGNAL: usize = 1 << 20;

/// The error of a read after a signal.
#[derive(Debug, thiserror::Error)]
#[error("a signal has ended the command")]
pub(super) struct Signalled;

/// A reader that returns [`ErrorKind::WouldBlock`] while its input pauses, and [`Signalled`] after a signal.
pub(super) struct Raw {
    file: File,
    is_pipe: bool,
    has_ended: bool,
    wait: Duration,
    read_after_signal: usize,
    progress: Arc<Progress>,
}

impl Raw {
    /// Opens a file, or standard input without its buffer.
    pub(super) fn open(path: Option<&Path>, progress: Arc<Progress>) -> io::Result<Self> {
        let file = match path {
            _ if signals::received().is_some() && path.is_some() => return Err(io::Error::other(Signalled)),
            // Opening a named pipe waits for its writer.
            Some(path) if !path.is_file() => signals::undeferred(|| File::open(path))?,
            Some(path) => File::open(path)?,
            None => stdin()?,
        };
        let is_pipe = !file.metadata()?.is_file();
        Ok(Self { file, is_pipe, has_ended: false, wait: FIRST_WAIT, read_after_signal: 0, progress })
    }

    fn is_ready(&self) -> bool {
        let timeout = Timespec::try_from(self.wait).unwrap_or_default();
        let ready = poll(&mut [PollFd::new(&self.file, PollFlags::IN)], Some(&timeout));
        !matches!(ready, Ok(0) | Err(rustix::io::Errno::INTR))
    }
}

pub(super) fn stdin() -> io::Result<File> {
    Ok(io::stdin().as_fd().try_clone_to_owned()?.into())
}

impl Read for Raw {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A terminal would wait for more input after its end.
        if self.has_ended {
            return Ok(0);
        }
        let is_ending = signals::received().is_some();
        if is_ending && !(self.is_pipe && self.read_after_signal < BYTES_AFTER_SIGNAL && self.is_ready()) {
            return Err(io::Error::other(Signalled));
        }
        if self.is_pipe && !self.is_ready() {
            self.wait = signals::CHECK_INTERVAL;
            return Err(ErrorKind::WouldBlock.into());
        }
        let read = self.file.read(buffer)?;
        // Ctrl-C also ends the writer of a pipe, perhaps in the middle of a line.
        if read == 0 && signals::received().is_some() {
            return Err(io::Error::other(Signalled));
        }
        // Each read counts as a page at least, so that a slow writer cannot delay the end for long.
        self.read_after_signal += if is_ending { read.max(4_096) } else { 0 };
        (self.wait, self.has_ended) = (FIRST_WAIT, read == 0);
        self.progress.add(read as u64);
        Ok(read)
    }
}
