//! Reads the bytes of a file or a pipe, and notices pauses and signals.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use crate::output::progress::Progress;
use crate::platform::{Pipe, is_device, is_stream, stdin};
use crate::signals;

/// The time that another thread gets to handle a signal, before a cut line counts as complete.
const HANDLER_TIME: Duration = Duration::from_millis(200);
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
    source: ByteSource,
    has_ended: bool,
    /// Whether the last byte was not the end of a line.
    is_in_line: bool,
    wait: Duration,
    read_after_signal: usize,
    progress: Arc<Progress>,
    /// Returns whether a signal has arrived after this time. Tests replace it.
    is_signalled_after: fn(Duration) -> bool,
}

enum ByteSource {
    File(File),
    Pipe(Pipe),
}

impl Raw {
    /// Opens a file, or standard input without its buffer.
    pub(super) fn open(path: Option<&Path>, progress: Arc<Progress>) -> io::Result<Self> {
        let file = match path {
            _ if signals::received().is_some() && path.is_some() => return Err(io::Error::other(Signalled)),
            // Opening a named pipe waits for its writer.
            Some(path) if is_device(path) || !path.is_file() => signals::undeferred(|| File::open(path))?,
            Some(path) => File::open(path)?,
            None => stdin()?,
        };
        Self::new(file, progress)
    }

    fn new(file: File, progress: Arc<Progress>) -> io::Result<Self> {
        let source =
            if is_stream(&file)? { ByteSource::Pipe(Pipe::new(file)?) } else { ByteSource::File(file) };
        Ok(Self {
            source,
            has_ended: false,
            is_in_line: false,
            wait: FIRST_WAIT,
            read_after_signal: 0,
            progress,
            is_signalled_after: |time| {
                std::thread::sleep(time);
                signals::received().is_some()
            },
        })
    }
}

impl Read for Raw {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        // A terminal would wait for more input after its end.
        if self.has_ended {
            return Ok(0);
        }
        let is_ending = signals::received().is_some();
        let read = match &mut self.source {
            ByteSource::File(_) if is_ending => return Err(io::Error::other(Signalled)),
            ByteSource::File(file) => file.read(buffer)?,
            ByteSource::Pipe(pipe) => {
                if is_ending && !(self.read_after_signal < BYTES_AFTER_SIGNAL && pipe.is_ready(self.wait)) {
                    return Err(io::Error::other(Signalled));
                }
                if !pipe.is_ready(self.wait) {
                    self.wait = signals::CHECK_INTERVAL;
                    return Err(ErrorKind::WouldBlock.into());
                }
                pipe.read(buffer)?
            }
        };

        // Ctrl-C also ends the writer of a pipe, perhaps in the middle of a line.
        let may_be_cut = self.is_in_line && matches!(self.source, ByteSource::Pipe(_));
        let handler_time = if may_be_cut { HANDLER_TIME } else { Duration::ZERO };
        if read == 0 && (self.is_signalled_after)(handler_time) {
            return Err(io::Error::other(Signalled));
        }

        if let Some(last) = buffer[..read].last() {
            self.is_in_line = *last != b'\n';
        }
        // Each read counts as a page at least, so that a slow writer cannot delay the end for long.
        if is_ending {
            self.read_after_signal += read.max(4_096);
        }
        self.wait = FIRST_WAIT;
        self.has_ended = read == 0;
        self.progress.add(read as u64);
        Ok(read)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    /// Reads a closed pipe to its end. A signal arrives only if the reader waits for it.
    fn ends_by_signal(text: &str) -> bool {
        let (reader, mut writer) = io::pipe().unwrap();
        writer.write_all(text.as_bytes()).unwrap();
        drop(writer);
        #[cfg(unix)]
        let file = File::from(std::os::fd::OwnedFd::from(reader));
        #[cfg(windows)]
        let file = File::from(std::os::windows::io::OwnedHandle::from(reader));
        let mut raw = Raw::new(file, Arc::new(Progress::of_reading(None, false))).unwrap();
        raw.is_signalled_after = |time| !time.is_zero();
        loop {
            match raw.read_to_end(&mut Vec::new()) {
                Ok(_) => return false,
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return error.downcast::<Signalled>().is_ok(),
            }
        }
    }

    #[test]
    fn only_a_pipe_that_ends_inside_a_line_waits_for_a_late_signal() {
        assert_eq!(["1\n23", "1\n", ""].map(ends_by_signal), [true, false, false]);
    }
}
