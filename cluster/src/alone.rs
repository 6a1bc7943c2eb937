//! A cluster of one node. Its log is in memory, because the journals of the node already have all commands.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use strandline_core::Seq;
use strandline_core::cluster::{AppendFailure, LogReader, LogUnavailable, RecordId, SharedLog, checksum};
use tokio::sync::Notify;

use crate::network::{Network, Receiver};

/// The number of records that a [`LocalLog`] retains. The only node reads each record at once.
const RETAINED: usize = 16;

/// A log in memory, for one node.
#[derive(Clone, Default)]
pub struct LocalLog {
    state: Arc<Mutex<RetainedRecords>>,
    appended: Arc<Notify>,
}

#[derive(Default)]
struct RetainedRecords {
    last: RecordId,
    /// The newest records. The last one has the number `last`.
    records: VecDeque<Bytes>,
}

impl LocalLog {
    fn lock(&self) -> MutexGuard<'_, RetainedRecords> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RetainedRecords {
    fn get(&self, from: Seq) -> Option<(Seq, Bytes)> {
        let oldest = Seq::new(self.last.number.get() + 1 - self.records.len() as u64);
        let first = oldest.max(from);
        let from_end = usize::try_from(first.until(self.last.number.next())).ok()?;
        let index = self.records.len().checked_sub(from_end)?;
        self.records.get(index).map(|record| (first, record.clone()))
    }
}

impl SharedLog for LocalLog {
    type Reader = LocalReader;

    async fn append(&self, after: RecordId, records: Vec<Bytes>) -> Result<(), AppendFailure> {
        let mut state = self.lock();
        if state.last != after {
            return Err(AppendFailure::NotNext);
        }
        for record in records {
            state.last = RecordId { number: state.last.number.next(), checksum: checksum(&record) };
            state.records.push_back(record);
        }
        let removed = state.records.len().saturating_sub(RETAINED);
        state.records.drain(..removed);
        self.appended.notify_waiters();
        Ok(())
    }

    fn read(&self, from: Seq) -> LocalReader {
        LocalReader { log: self.clone(), next: from }
    }

    async fn last(&self) -> Result<Seq, LogUnavailable> {
        Ok(self.lock().last.number)
    }
}

/// Reads a [`LocalLog`].
pub struct LocalReader {
    log: LocalLog,
    next: Seq,
}

impl LogReader for LocalReader {
    async fn next(&mut self) -> Result<(Seq, Bytes), LogUnavailable> {
        loop {
            // This future receives every signal from its creation on.
            let appended = self.log.appended.notified();
            let found = self.log.lock().get(self.next);
            if let Some((position, record)) = found {
                self.next = position.next();
                return Ok((position, record));
            }
            appended.await;
        }
    }
}

/// The network of a node without others.
#[derive(Clone, Copy, Debug)]
pub struct NoNetwork;

impl Network for NoNetwork {
    type Receiver = Self;

    async fn send(&self, _: Bytes) {}

    async fn receive(&self) -> Self {
        Self
    }
}

impl Receiver for NoNetwork {
    async fn next(&mut self) -> Bytes {
        pending().await
    }
}
