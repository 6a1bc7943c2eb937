//! Waits for the commits of appended lines in order, and prints which events are durable. A commit is a group
//! of events that the journal writes together.

use std::io::{self, BufWriter, StdoutLock, Write};
use std::ops::Range;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::time::Duration;

use strandline::Journal;
use strandline_core::{EventFraming, Seq};

use super::ingest::{AppendedLine, Stop};
use crate::output::extent::Extent;
use crate::output::terminal::print_json;
use crate::platform::is_closed_pipe;

/// The interval between checks for newly durable events while no lines arrive. With the sync policies
/// `interval` and `never`, events become durable some time after the journal has acknowledged them.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Takes each [`AppendedLine`], waits for its commit, and prints the numbers of durable
/// events.
pub(super) struct Acknowledger {
    journal: Journal<EventFraming>,
    /// The output for sequence numbers. `None` without `--ack`, or if the output can no longer be written.
    acks: Option<BufWriter<StdoutLock<'static>>>,
    /// The error that stopped the output of numbers. `None` if there was none, or if the reader has closed
    /// the pipe.
    unwritten: Option<io::Error>,
    /// The first event of this run.
    first: Option<Seq>,
    /// The events that the journal has acknowledged, and whose numbers are not printed. With the sync policies
    /// `interval` and `never`, some of them are not durable yet.
    unprinted: Range<Seq>,
}

impl Acknowledger {
    pub(super) fn new(journal: Journal<EventFraming>, ack: bool) -> Self {
        let acks = ack.then(|| BufWriter::new(io::stdout().lock()));
        Self { journal, acks, unwritten: None, first: None, unprinted: Range::default() }
    }

    /// Waits for the commits of all receipts. Returns the first line whose commit failed. The journal then
    /// refuses all later lines, because each one must directly follow the line before it.
    pub(super) fn run(&mut self, receipts: Receiver<AppendedLine>) -> Option<Stop> {
        while let Some(AppendedLine { place, ticket }) = self.next(&receipts) {
            match ticket.wait() {
                Ok(seq) => self.take(seq),
                Err(error) => return Some(Stop::Append(place, error)),
            }
        }
        None
    }

    /// Prints the numbers of newly durable events, and flushes the output.
    pub(super) fn print_durable(&mut self) {
        self.print();
        if let Some(Err(error)) = self.acks.as_mut().map(Write::flush) {
            self.stop_printing(error);
        }
    }

    /// Stops printing numbers. Recording continues.
    fn stop_printing(&mut self, error: io::Error) {
        if let Some(acks) = self.acks.take() {
            // Dropping the `BufWriter` itself would try to write its buffer again.
            drop(acks.into_parts());
        }
        if !is_closed_pipe(&error) {
            self.unwritten.get_or_insert(error);
        }
    }

    /// Prints which events were recorded.
    ///
    /// # Errors
    /// Returns an error if standard output cannot be written, unless its reader has closed the pipe.
    pub(super) fn print_summary(&mut self) -> io::Result<()> {
        let durable_end = self.journal.durable_end().min(self.unprinted.end);
        let summary = self.first.map_or_else(Extent::default, |first| Extent::of(first..durable_end));

        // Releases the lock of standard output, which this writer holds.
        self.acks = None;
        match (self.unwritten.take(), print_json(&summary)) {
            (Some(error), _) => Err(error),
            (None, Err(error)) if is_closed_pipe(&error) => Ok(()),
            (None, printed) => printed,
        }
    }

    /// Returns the next receipt. Prints all durable events before it waits.
    fn next(&mut self, receipts: &Receiver<AppendedLine>) -> Option<AppendedLine> {
        loop {
            match receipts.try_recv() {
                Ok(receipt) => return Some(receipt),
                Err(TryRecvError::Disconnected) => return None,
                Err(TryRecvError::Empty) => self.print_durable(),
            }
            if self.acks.is_none() || self.unprinted.is_empty() {
                return receipts.recv().ok();
            }
            match receipts.recv_timeout(CHECK_INTERVAL) {
                Ok(receipt) => return Some(receipt),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
    }

    fn take(&mut self, seq: Seq) {
        if self.first.is_none() {
            self.first = Some(seq);
            self.unprinted.start = seq;
        }
        self.unprinted.end = seq.next();
        self.print();
    }

    fn print(&mut self) {
        let Some(acks) = &mut self.acks else { return };
        if self.unprinted.is_empty() {
            return;
        }
        let end = self.journal.durable_end().min(self.unprinted.end);
        while self.unprinted.start < end {
            if let Err(error) = writeln!(acks, "{}", self.unprinted.start) {
                return self.stop_printing(error);
            }
            self.unprinted.start = self.unprinted.start.next();
        }
    }
}
