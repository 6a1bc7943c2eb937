//! A node that has dropped old events or commands joins a log, which may give a stale answer about its end.

use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use strandline_core::cluster::{
    AppendFailure, Applicant, Block, Checked, EventBlock, JoinError, Label, Lineage, LogPlace, LogReader,
    LogRecord, LogUnavailable, OwnBus, OwnCommands, PositionError, RecordId, SharedLog, checksum,
    encode_event, join_bus, join_session,
};
use strandline_core::remote::{StoreHost, StoreIdentity};
use strandline_core::session::Setup;
use strandline_core::storage::{EventDraft, History};
use strandline_core::{ReadError, Seq, Timestamp};

/// The events or commands of the node. They are all in the fourth record of the log.
const RETAINED: Range<u64> = 23..27;

#[derive(Clone)]
struct Log {
    records: Vec<Bytes>,
    /// The number of the oldest record that was not trimmed.
    oldest: Seq,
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
        Self { records, oldest: Seq::new(1), requests: Arc::default(), stale_request }
    }
}

impl SharedLog for Log {
    type Reader = OneRecord;

    async fn append(&self, _: RecordId, _: Vec<Bytes>) -> Result<(), AppendFailure> {
        Err(AppendFailure::NotNext)
    }

    fn read(&self, from: Seq) -> OneRecord {
        let from = from.max(self.oldest);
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
            let joined = run(join_bus(&log, &Node { left_at }, Ok(Seq::new(1).into())));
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
    let bus = run(join_bus(&Log::new(1, u32::MAX, event_block), &node, Ok(Seq::new(1).into())));
    let session = run(join_session(&Log::new(1, u32::MAX, command_block), &node));
    for error in [bus.unwrap_err(), session.unwrap_err()] {
        assert!(matches!(error, JoinError::CannotAppend(number, _) if number.get() == 11), "{error:?}");
    }
}

/// A node with the events from 1 on, whose place is in another log.
struct Returning {
    end: u64,
    erasure: Option<u64>,
}

impl OwnBus for Returning {
    fn retained(&self) -> Range<Seq> {
        Seq::new(1)..Seq::new(self.end)
    }

    fn read(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), ReadError>> {
        let numbers = (1..self.end).map(Seq::new).filter(move |number| range.contains(number));
        numbers.map(|number| Ok((number, event(number.get()))))
    }

    fn place(&self) -> (Option<LogPlace>, Seq) {
        let mut place = LogPlace::default();
        place.position = Seq::new(1_000);
        place.first = Seq::new(self.end);
        (Some(place), place.first)
    }

    fn erasure(&self) -> Option<u64> {
        self.erasure
    }
}

#[test]
fn a_directory_of_an_earlier_log_needs_a_common_event_once_the_first_record_is_trimmed() {
    let mut history = History::default();
    history.branch(1, Seq::new(1));
    let id = history.current().unwrap();
    let identity = |run| StoreIdentity { store: id, history: id, run, host: StoreHost::Node(1) };
    let mut log = Log::new(4, u32::MAX, event_block);
    // This record begins with event 11.
    log.oldest = Seq::new(3);
    let admit = |end, own| {
        let joining = run(join_bus(&log, &Returning { end, erasure: None }, Ok(Seq::new(1).into()))).unwrap();
        let lineage = Lineage { identity: own, restored_end: None };
        let applicant = Applicant { lineage, history: &history, end: Seq::new(end) };
        let mut label = Label::default();
        label.identity = Some(identity(2));
        applicant.admit(&joining, &label)
    };

    for earlier in [Some(identity(1)), None] {
        let refusal = admit(11, earlier).unwrap_err();
        assert!(refusal.contains("ends with event 10"), "{refusal}");
        assert_eq!(admit(12, earlier), Ok(identity(2)));
    }
    assert_eq!(admit(11, Some(identity(2))), Ok(identity(2)));
    assert_eq!(admit(11, Some(identity(3))), Ok(identity(3)), "the label is outdated");
}

/// A log that keeps its first record for the test.
#[derive(Clone, Default)]
struct EmptyLog(Arc<Mutex<Vec<Bytes>>>);

impl SharedLog for EmptyLog {
    type Reader = OneRecord;

    async fn append(&self, _: RecordId, records: Vec<Bytes>) -> Result<(), AppendFailure> {
        self.0.lock().unwrap().extend(records);
        Ok(())
    }

    fn read(&self, _: Seq) -> OneRecord {
        OneRecord { position: Seq::new(1), bytes: self.0.lock().unwrap()[0].clone() }
    }

    async fn last(&self) -> Result<Seq, LogUnavailable> {
        Ok(Seq::new(self.0.lock().unwrap().len() as u64))
    }
}

#[test]
fn the_first_record_has_the_checksum_of_the_last_event_and_then_the_erasure_id() {
    const ID: u64 = 0x0807_0605_0403_0201;
    let id_bytes = [1, 2, 3, 4, 5, 6, 7, 8];
    let last = checksum(&event(4)).to_le_bytes();
    let cases = [
        (5, None, last.to_vec()),
        (1, Some(ID), id_bytes.to_vec()),
        (5, Some(ID), [&last[..], &id_bytes].concat()),
    ];
    for (end, erasure, expected) in cases {
        let log = EmptyLog::default();
        let join = |erasure| run(join_bus(&log, &Returning { end, erasure }, Ok(Seq::new(end).into())));
        join(erasure).unwrap();

        let record = log.0.lock().unwrap()[0].clone();
        let Ok(LogRecord::Start { setup, .. }) = LogRecord::decode(&record) else { panic!("{record:?}") };
        assert_eq!(Setup::decode(setup).unwrap().setup, expected);
        for other in [None, Some(0), Some(ID)] {
            let is_refused =
                matches!(join(other), Err(JoinError::Position(PositionError::OtherErasure { .. })));
            assert_eq!(is_refused, other != erasure, "{other:?} joins {erasure:?}");
        }
    }
}
