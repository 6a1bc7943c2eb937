//! A shared log in memory.

use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::cluster::{
    AppendFailure, LogReader, LogRecord, LogUnavailable, RecordId, Register, SharedLog, checksum, closer_of,
};

/// A shared log in memory. Clones are handles on the same log.
#[derive(Clone, Default)]
pub struct ModelLog {
    state: Arc<Mutex<LogState>>,
}

#[derive(Default)]
struct LogState {
    /// The number of records that were removed from the beginning.
    trimmed: usize,
    records: Vec<Bytes>,
    is_down: bool,
    fails_after_append: bool,
    /// The last record of a server that does not lead, but answers every fifth request for it.
    stale: Option<Seq>,
    requests: u64,
    waiting: Vec<Waker>,
}

impl LogState {
    fn last(&self) -> usize {
        self.trimmed + self.records.len()
    }

    fn get(&self, position: Seq) -> Option<(Seq, Bytes)> {
        let index = usize::try_from(position.get()).unwrap_or(usize::MAX).max(self.trimmed + 1);
        let record = self.records.get(index - self.trimmed - 1)?;
        Some((Seq::new(index as u64), record.clone()))
    }
}

impl ModelLog {
    fn lock(&self) -> MutexGuard<'_, LogState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends records if `after` is the last one. Returns whether it did.
    pub fn try_append(&self, after: RecordId, records: Vec<Bytes>) -> bool {
        let mut state = self.lock();
        let last = state.records.last().map(|record| checksum(record)).unwrap_or_default();
        let is_next = after == RecordId { number: Seq::new(state.last() as u64), checksum: last };
        if is_next {
            state.records.extend(records);
            state.is_down |= state.fails_after_append;
            state.waiting.drain(..).for_each(Waker::wake);
        }
        is_next
    }

    /// Returns a record, or the first later one if it was removed. Returns `None` if there is no such record.
    #[must_use]
    pub fn get(&self, position: Seq) -> Option<(Seq, Bytes)> {
        self.lock().get(position)
    }

    /// Returns the number of the last record.
    #[must_use]
    pub fn end(&self) -> Seq {
        Seq::new(self.lock().last() as u64)
    }

    /// Whether the last record is that of a takeover.
    pub(super) fn is_closed(&self) -> bool {
        self.lock().records.last().is_some_and(|record| closer_of(record, &Register::default()).is_some())
    }

    /// Removes all records after `last`, as a power loss does if the log had not synced them. Keeps at least
    /// one.
    pub fn lose_after(&self, last: Seq) {
        let mut state = self.lock();
        let kept = usize::try_from(last.get()).unwrap_or(usize::MAX).saturating_sub(state.trimmed);
        state.records.truncate(kept.max(1));
    }

    /// Loses up to `count` of the last records, but no event or command before the number `from`.
    pub(super) fn lose(&self, count: u64, from: u64) {
        let next_number = |last| Some(LogRecord::decode(&self.get(last)?.1).ok()?.next_number().get());
        let mut ends = (self.end().get().saturating_sub(count).max(1)..self.end().get()).map(Seq::new);
        ends.find(|last| next_number(*last) >= Some(from)).into_iter().for_each(|last| self.lose_after(last));
    }

    /// Removes all records before `first`.
    pub fn trim(&self, first: Seq) {
        let mut state = self.lock();
        let end = usize::try_from(first.get()).unwrap_or(usize::MAX).min(state.last()).max(state.trimmed + 1);
        let removed = end - state.trimmed - 1;
        state.records.drain(..removed);
        state.trimmed += removed;
    }

    /// Replaces the log by an empty one.
    pub fn delete(&self) {
        let mut state = self.lock();
        (state.trimmed, state.records) = (0, Vec::new());
    }

    /// Replaces the records by those of another log.
    pub(super) fn restore(&self, backup: &Self) {
        let (mut state, backup) = (self.lock(), backup.lock());
        state.trimmed = backup.trimmed;
        state.records.clone_from(&backup.records);
    }

    /// Decides whether the log goes down after an append, so that its writer gets no further.
    pub(super) fn fail_after_append(&self, fails: bool) {
        self.lock().fails_after_append = fails;
    }

    /// Lets a server that does not lead give some of the answers. `last` is its last record.
    pub(super) fn set_stale(&self, last: Option<Seq>) {
        self.lock().stale = last;
    }

    /// Decides whether the log answers.
    pub fn set_down(&self, is_down: bool) {
        self.lock().is_down = is_down;
    }

    /// Whether the log does not answer.
    #[must_use]
    pub fn is_down(&self) -> bool {
        self.lock().is_down
    }
}

impl SharedLog for ModelLog {
    type Reader = ModelReader;

    async fn append(&self, after: RecordId, records: Vec<Bytes>) -> Result<(), AppendFailure> {
        if self.is_down() {
            return Err(AppendFailure::Unknown("the log is down".into()));
        }
        if self.try_append(after, records) { Ok(()) } else { Err(AppendFailure::NotNext) }
    }

    fn read(&self, from: Seq) -> ModelReader {
        ModelReader { log: self.clone(), next: from }
    }

    async fn last(&self) -> Result<Seq, LogUnavailable> {
        if self.is_down() {
            return Err(LogUnavailable("the log is down".into()));
        }
        let (end, mut state) = (self.end(), self.lock());
        state.requests += 1;
        Ok(state.stale.filter(|_| state.requests.is_multiple_of(5)).map_or(end, |stale| stale.min(end)))
    }
}

/// Reads a [`ModelLog`].
pub struct ModelReader {
    log: ModelLog,
    next: Seq,
}

impl LogReader for ModelReader {
    async fn next(&mut self) -> Result<(Seq, Bytes), LogUnavailable> {
        poll_fn(|context| {
            // An append between the read and the start of the wait would wake no reader.
            let mut state = self.log.lock();
            if state.is_down {
                return Poll::Ready(Err(LogUnavailable("the log is down".into())));
            }
            match state.get(self.next) {
                Some((position, record)) => {
                    self.next = position.next();
                    Poll::Ready(Ok((position, record)))
                }
                None => {
                    state.waiting.push(context.waker().clone());
                    Poll::Pending
                }
            }
        })
        .await
    }
}
