//! A node that has dropped old events or commands joins a log, which may give a stale answer about its end.

use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use strandline_core::cluster::{
    AppendFailure, Block, Checked, EventBlock, JoinError, LogPlace, LogReader, LogRecord, LogUnavailable,
    OwnBus, OwnCommands, PositionError, RecordId, SharedLog, checksum, encode_event, join_bus, join_session,
};
use strandline_core::session::Setup;
use strandline_core::{EventDraft, ReadError, Seq, Timestamp};

/// The events or commands of the node. They are all in the fourth record of the log.
const RETAINED: Range<u64> = 23..27;

#[derive(Clone)]
struct Log {
    records: Vec<Bytes>,
    requests: Arc<AtomicU32>,
    /// The request for the end to which the log answers that it has only two records.
    stale_request: u32,
}

impl Log {
    /// Creates a log with a start record, and `blocks` records of ten events or commands.
    fn new(blocks: u64, stale_request: u32, block: fn(u32, Seq, Vec<Bytes>) -> Bytes) -> Self {
        let setup = Setup { engine: "event bus/1", setup: b"" }.encode();
        let mut records = vec![LogRecord::Start { next_command: Seq::new(1), setup: &setup }.encode()];
        for first in (1..10 * blocks).step_by(10) {
            let previous = checksum(records.last().unwrap());
            records.push(block(previous, Seq::new(first), (first..first + 10).map(event).collect()));
        }
        Self { records, requests: Arc::default(), stale_request }
    }
}

impl SharedLog for Log {
    type Reader = OneRecord;

    async fn append(&self, _: RecordId, _: Vec<Bytes>) -> Result<(), AppendFailure> {
        Err(AppendFailure::NotNext)
    }

    fn read(&self, from: Seq) -> OneRecord {
        let index = usize::try_from(from.get() - 1).unwrap();
        OneRecord { position: from, bytes: self.records[index].clone() }
    }

    async fn last(&self) -> Result<Seq, LogUnavailable> {
        let is_stale = self.requests.fetch_add(1, Ordering::Relaxed) == self.stale_request;
        Ok(Seq::new(if is_stale { 2 } else { self.records.len() as u64 }))
    }
}

struct OneRecord {
    position: Seq,
    bytes: Bytes,
}

impl LogReader for OneRecord {
    async fn next(&mut self) -> Result<(Seq, Bytes), LogUnavailable> {
        Ok((self.position, self.bytes.clone()))
    }
}

struct Node {
    left_at: Option<Seq>,
}

impl OwnBus for Node {
    fn retained(&self) -> Range<Seq> {
        Seq::new(RETAINED.start)..Seq::new(RETAINED.end)
    }

    fn read(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), ReadError>> {
        let numbers = RETAINED.map(Seq::new).filter(move |number| range.contains(number));
        numbers.map(|number| Ok((number, event(number.get()))))
    }

    fn place(&self) -> (Option<LogPlace>, Seq) {
        (None, Seq::new(RETAINED.end))
    }

    fn left_at(&self) -> Option<Seq> {
        self.left_at
    }
}

impl OwnCommands for Node {
    fn end(&self) -> Seq {
        Seq::new(RETAINED.end)
    }

    fn read(&self, from: Seq, count: usize) -> Result<Vec<Bytes>, ReadError> {
        let numbers = (from.get()..).take(count).take_while(|number| RETAINED.contains(number));
        Ok(numbers.map(event).collect())
    }
}

fn event(number: u64) -> Bytes {
    encode_event(EventDraft::new("t", "s", &number.to_le_bytes()), Timestamp::from_millis(0))
}

fn event_block(previous: u32, first: Seq, events: Vec<Bytes>) -> Bytes {
    LogRecord::Events(EventBlock { previous, instance: 1, first, events, changes: Vec::new() }).encode()
}

fn command_block(previous: u32, first: Seq, commands: Vec<Bytes>) -> Bytes {
    LogRecord::Block(Block { previous, epoch: 1, first, checked: Checked::default(), commands }).encode()
}

fn run<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the log answers at once"),
    }
}

#[test]
fn one_stale_answer_does_not_stop_a_bus() {
    for stale_request in 0..8 {
        for left_at in [None, Some(Seq::new(5))] {
            let log = Log::new(4, stale_request, event_block);
            let joined = run(join_bus(&log, &Node { left_at }, Ok(Seq::new(1))));
            assert!(joined.is_ok(), "request {stale_request}: {joined:?}");
        }
    }
}

#[test]
fn one_stale_answer_does_not_stop_a_session() {
    for stale_request in 0..8 {
        let log = Log::new(4, stale_request, command_block);
        let join = || run(join_session(&log, &Node { left_at: None }));
        let joined = match join() {
            Err(JoinError::Position(PositionError::Unavailable(_))) => join(),
            joined => joined,
        };
        assert!(joined.is_ok(), "request {stale_request}: {joined:?}");
    }
}

#[test]
fn a_node_refuses_a_log_that_has_lost_what_the_node_has_dropped() {
    let node = Node { left_at: None };
    let bus = run(join_bus(&Log::new(1, u32::MAX, event_block), &node, Ok(Seq::new(1))));
    let session = run(join_session(&Log::new(1, u32::MAX, command_block), &node));
    for error in [bus.unwrap_err(), session.unwrap_err()] {
        assert!(matches!(error, JoinError::CannotAppend(number, _) if number.get() == 11), "{error:?}");
    }
}
