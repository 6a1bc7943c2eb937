//! A queue of lines for standard error. A thread writes them, because writing to a full pipe blocks.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::{Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

/// The maximum number of lines that wait to be written.
const LINES_MAX: usize = 1_024;
/// The maximum time that an ending process waits until its last lines are written.
const FLUSH_MAX: Duration = Duration::from_secs(1);

static STDERR: OnceLock<LogQueue> = OnceLock::new();

/// Lines that wait to be written.
#[derive(Debug, Default)]
pub(crate) struct LogQueue {
    waiting: Mutex<Waiting>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Waiting {
    /// The first line stays here until it is written.
    lines: VecDeque<Vec<u8>>,
    /// The number of lines that were dropped and not reported yet.
    dropped: u64,
}

/// Starts the thread that writes to standard error. From then on, [`stderr`] never blocks.
pub(crate) fn start() -> io::Result<()> {
    let queue = STDERR.get_or_init(LogQueue::default);
    thread::Builder::new().name("log".into()).spawn(|| queue.write_to(io::stderr())).map(drop)
}

/// Returns the queue if it was started, or else standard error itself.
pub(crate) fn stderr() -> Box<dyn Write> {
    match STDERR.get() {
        Some(queue) => Box::new(queue),
        None => Box::new(io::stderr()),
    }
}

/// Waits until all lines are written, but at most a second.
pub(crate) fn flush() {
    if let Some(queue) = STDERR.get() {
        let waits =
            queue.changed.wait_timeout_while(queue.lock(), FLUSH_MAX, |waiting| !waiting.lines.is_empty());
        drop(waits);
    }
}

impl LogQueue {
    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn write_to(&self, mut out: impl Write) {
        let mut waiting = self.lock();
        loop {
            let Some(line) = waiting.lines.front().cloned() else {
                waiting = self.changed.wait(waiting).unwrap_or_else(PoisonError::into_inner);
                continue;
            };
            drop(waiting);
            // If the disk is full, this line is lost, and there is no other place to report the loss.
            let _ = out.write_all(&line);
            waiting = self.lock();
            waiting.lines.pop_front();
            // Reports dropped lines only once half of the queue is free. Otherwise, a steady overload would
            // cause a report for every few lines.
            if waiting.dropped > 0 && waiting.lines.len() <= LINES_MAX / 2 {
                let dropped = std::mem::take(&mut waiting.dropped);
                let note = format!(
                    "strandline: {dropped} earlier log lines were dropped: standard error was not read\n"
                );
                waiting.lines.push_back(note.into());
            }
            self.changed.notify_all();
        }
    }
}

/// Each call of `write` passes one line.
impl Write for &LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut waiting = self.lock();
        if waiting.lines.len() >= LINES_MAX {
            // Drops the oldest line that is not being written. The newest lines are kept, because they say
            // why a server ends.
            waiting.lines.remove(1);
            waiting.dropped += 1;
        }
        waiting.lines.push_back(line.into());
        self.changed.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

    use super::*;

    /// A writer that blocks until its line is read.
    struct Pipe(SyncSender<String>);

    impl Write for Pipe {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.send(String::from_utf8_lossy(line).into()).map_err(io::Error::other)?;
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn next(lines: &Receiver<String>) -> String {
        lines.recv_timeout(strandline_testkit::PATIENCE).unwrap_or_default()
    }

    #[test]
    fn the_oldest_lines_are_dropped_and_counted() {
        let queue = Arc::new(LogQueue::default());
        let (pipe, lines) = sync_channel(0);
        let writes = Arc::clone(&queue);
        thread::spawn(move || writes.write_to(Pipe(pipe)));
        for n in 0..LINES_MAX + 7 {
            assert!((&*queue).write_all(format!("{n}\n").as_bytes()).is_ok());
        }
        assert_eq!(next(&lines), "0\n");
        for n in 8..LINES_MAX + 7 {
            assert_eq!(next(&lines), format!("{n}\n"));
        }
        assert!(next(&lines).starts_with("strandline: 7 earlier log lines were dropped"));
        assert!((&*queue).write_all(b"again\n").is_ok());
        assert_eq!(next(&lines), "again\n");
    }
}
