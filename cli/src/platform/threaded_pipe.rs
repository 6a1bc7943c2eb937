//! Waits for input with a time limit where the system cannot: a thread does the reads that block.

use std::io::{self, Cursor, ErrorKind, Read};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread;
use std::time::Duration;

/// The size of one read: as much as a usual pipe holds.
const CHUNK_BYTES: usize = 64 << 10;
/// The pause after a read that would block.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// A pipe or a terminal. Its thread is at most one read ahead.
pub(crate) struct ThreadedPipe {
    chunks: Receiver<io::Result<Vec<u8>>>,
    /// The bytes that the thread has passed on, and the caller has not read.
    next: Option<io::Result<Cursor<Vec<u8>>>>,
}

impl ThreadedPipe {
    pub(super) fn start(input: impl Read + Send + 'static) -> io::Result<Self> {
        let (sender, chunks) = sync_channel(0);
        thread::Builder::new().name("input".into()).spawn(move || forward(input, &sender))?;
        Ok(Self { chunks, next: None })
    }

    /// Returns whether a read would return at once. Waits for at most this time.
    pub(crate) fn is_ready(&mut self, wait: Duration) -> bool {
        if self.next.is_none() {
            match self.chunks.recv_timeout(wait) {
                Ok(chunk) => self.next = Some(chunk.map(Cursor::new)),
                Err(error) => return error == RecvTimeoutError::Disconnected,
            }
        }
        true
    }
}

impl Read for ThreadedPipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut chunk = match self.next.take() {
            Some(chunk) => chunk?,
            None => {
                let Ok(bytes) = self.chunks.recv() else { return Ok(0) };
                Cursor::new(bytes?)
            }
        };
        let read = chunk.read(buffer)?;
        if chunk.position() < chunk.get_ref().len() as u64 {
            self.next = Some(Ok(chunk));
        }
        Ok(read)
    }
}

fn forward(mut input: impl Read, chunks: &SyncSender<io::Result<Vec<u8>>>) {
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let chunk = match input.read(&mut buffer) {
            Ok(0) => return,
            Ok(read) => buffer[..read].to_vec(),
            Err(error) if error.kind() == ErrorKind::Interrupted => continue,
            // Another process can have made a shared pipe non-blocking.
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                thread::sleep(RETRY_AFTER);
                continue;
            }
            Err(error) => {
                let _ = chunks.send(Err(error));
                return;
            }
        };
        if chunks.send(Ok(chunk)).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use strandline_testkit::PATIENCE;

    use super::*;

    #[test]
    fn a_pipe_is_ready_only_with_bytes_or_at_its_end() {
        let (reads, mut writes) = io::pipe().unwrap();
        let (mut pipe, mut buffer) = (ThreadedPipe::start(reads).unwrap(), [0; 2]);
        assert!(!pipe.is_ready(Duration::from_millis(5)));
        writes.write_all(b"123").unwrap();
        assert!(pipe.is_ready(PATIENCE));
        assert_eq!((pipe.read(&mut buffer).unwrap(), &buffer), (2, b"12"));
        assert!(pipe.is_ready(Duration::ZERO));
        assert_eq!((pipe.read(&mut buffer).unwrap(), buffer[0]), (1, b'3'));
        assert!(!pipe.is_ready(Duration::from_millis(5)));
        drop(writes);
        assert!(pipe.is_ready(PATIENCE));
        assert_eq!(pipe.read(&mut buffer).unwrap(), 0);
    }

    #[test]
    fn an_error_arrives_after_all_earlier_bytes() {
        struct Broken;
        impl Read for Broken {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(ErrorKind::ConnectionReset.into())
            }
        }
        let bytes: Vec<_> = (0..=250).cycle().take(3 * CHUNK_BYTES + 1).collect();
        let mut pipe = ThreadedPipe::start(Cursor::new(bytes.clone()).chain(Broken)).unwrap();
        let mut read = Vec::new();
        assert_eq!(pipe.read_to_end(&mut read).unwrap_err().kind(), ErrorKind::ConnectionReset);
        assert!(read == bytes);
    }
}
