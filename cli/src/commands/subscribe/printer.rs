//! Prints the events of a subscription, and acknowledges them in batches.
//!
//! A batch ends whenever `sub` would have to wait for the server or for its output. So only a kill repeats events.
//!
//! The events that have already arrived share a write, except in the pipe of a durable subscription. There an event counts
//! as printed when it has left the pipe. The next line is written only then, because a reader with a buffer would take all
//! lines at once, and lose them if it ends.

use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use strandline_http::client::Subscriber;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::Flags;
use super::lines::Lines;
use crate::outcome::{Failure, warn};
use crate::platform::ReaderWatch;
use crate::signals;

/// The most events that share an acknowledgement. After a kill, the next run repeats at most these.
const BATCH_EVENTS_MAX: u32 = 1_000;
/// The longest time for which a printed event stays unacknowledged.
const BATCH_TIME_MAX: Duration = Duration::from_millis(200);
/// The time for which a batch waits for its next event.
const NEXT_EVENT_WAIT: Duration = Duration::from_millis(5);
/// The time that the reader has for the last line after a signal.
const LAST_LINE_WAIT: Duration = Duration::from_secs(1);
/// The time that an early end has for its last acknowledgement. A signal ends the process a little later.
const LEAVE_WAIT: Duration = Duration::from_millis(1_500);

pub(super) struct Printer<'a> {
    pub(super) subscriber: Subscriber,
    flags: &'a Flags,
    reader: &'a ReaderWatch,
    /// If there are unwritten lines or a batch, the subscriber already has the next event.
    unwritten: Lines,
    batch: Option<Batch>,
}

/// The fate of a printed line.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Line {
    /// The line is printed, or waits for the next ones to share their write.
    Taken,
    /// The line is still in the pipe, and its reader has ended or a signal has arrived.
    Unread,
}

/// Events that are printed, but not acknowledged.
#[derive(Clone, Copy)]
struct Batch {
    last: u64,
    events: u32,
    due: Instant,
}

impl<'a> Printer<'a> {
    pub(super) fn new(subscriber: Subscriber, flags: &'a Flags, reader: &'a ReaderWatch) -> Self {
        Self { subscriber, flags, reader, unwritten: Lines::default(), batch: None }
    }

    /// Prints an event. Acknowledges it when it is taken, unless the next event follows at once.
    pub(super) async fn print(&mut self, sequence: u64, data: &str) -> Result<Line, Failure> {
        if let Err(failure) = self.unwritten.push(sequence, data) {
            self.finish().await?;
            return Err(failure);
        }
        if self.can_gather() && self.has_next_event().await {
            return Ok(Line::Taken);
        }
        if self.flush().await? == Line::Unread {
            return Ok(Line::Unread);
        }

        let Some(batch) = self.batch else { return Ok(Line::Taken) };
        let now = Instant::now();
        let has_room = batch.events < BATCH_EVENTS_MAX && now < batch.due;
        if has_room && self.subscriber.has_event_by(now + NEXT_EVENT_WAIT).await {
            return Ok(Line::Taken);
        }
        self.end_batch().await?;
        Ok(Line::Taken)
    }

    /// Prints the unwritten lines, and acknowledges all printed events.
    pub(super) async fn finish(&mut self) -> Result<(), Failure> {
        self.flush().await?;
        self.end_batch().await
    }

    /// Waits until the last line has left the pipe, if it will be acknowledged. A slow reader must not hold back the
    /// earlier events.
    pub(super) async fn wait_for_reader(&mut self) -> Result<Line, Failure> {
        if self.flags.durable.is_none() {
            return Ok(Line::Taken);
        }
        let mut line = pin!(fate_of_line(self.reader));
        if let Some(Batch { due, .. }) = self.batch {
            if let Ok(line) = timeout_at(due, &mut line).await {
                return Ok(line);
            }
            self.end_batch().await?;
        }
        Ok(line.await)
    }

    /// Acknowledges the printed events.
    async fn end_batch(&mut self) -> Result<(), Failure> {
        let Some(batch) = self.batch.take() else { return Ok(()) };
        self.acknowledge(batch.last).await
    }

    /// Ends early. Repeats the last acknowledgement if the server has not confirmed it.
    pub(super) async fn leave(self) {
        if !matches!(timeout(LEAVE_WAIT, self.subscriber.close()).await, Ok(Ok(()))) {
            warn(
                "the server has not confirmed the last acknowledgement; expect the next run to repeat events",
            );
        }
    }

    pub(super) async fn acknowledge(&mut self, sequence: u64) -> Result<(), Failure> {
        self.subscriber.acknowledge(sequence).await.map_err(|error| self.flags.server.failure(error))
    }

    /// Whether another line may share the next write.
    fn can_gather(&self) -> bool {
        let waits_for_reader = self.flags.durable.is_some() && self.reader.is_pipe();
        let unacknowledged = self.unwritten.events + self.batch.map_or(0, |batch| batch.events);
        !waits_for_reader && !self.unwritten.is_full() && unacknowledged < BATCH_EVENTS_MAX
    }

    /// Returns without waiting whether the next event has arrived.
    async fn has_next_event(&mut self) -> bool {
        tokio::select! {
            biased;
            has_event = self.subscriber.has_event_by(Instant::now() + NEXT_EVENT_WAIT) => has_event,
            () = ready(()) => false,
        }
    }

    /// Prints the unwritten lines, and adds them to the batch when they are taken.
    async fn flush(&mut self) -> Result<Line, Failure> {
        let lines = std::mem::take(&mut self.unwritten);
        let Lines { events, last: Some(last), .. } = lines else { return Ok(Line::Taken) };
        if let Err(failure) = self.write(lines).await {
            self.end_batch().await?;
            return Err(failure);
        }
        let line = self.wait_for_reader().await?;
        if self.flags.durable.is_some() && line == Line::Taken {
            let due = Instant::now() + BATCH_TIME_MAX;
            let batch = self.batch.get_or_insert(Batch { last, events: 0, due });
            batch.last = last;
            batch.events += events;
        }
        Ok(line)
    }

    /// Writes lines. A full output can block for ever, and must not hold back the earlier events.
    async fn write(&mut self, lines: Lines) -> Result<(), Failure> {
        let Some(Batch { due, .. }) = self.batch else { return lines.print() };
        // The reader has emptied the pipe.
        if self.reader.is_pipe() && lines.fits_empty_pipe() {
            return lines.print();
        }
        let mut writing = spawn_blocking(move || lines.print());
        if let Ok(written) = timeout_at(due, &mut writing).await {
            return written.map_err(Failure::problem)?;
        }
        self.end_batch().await?;
        writing.await.map_err(Failure::problem)?
    }
}

async fn fate_of_line(reader: &ReaderWatch) -> Line {
    let interrupted = async {
        signals::until_received().await;
        sleep(LAST_LINE_WAIT).await;
    };
    tokio::select! {
        biased;
        has_read = reader.has_read_all() => if has_read { Line::Taken } else { Line::Unread },
        () = interrupted => Line::Unread,
    }
}
