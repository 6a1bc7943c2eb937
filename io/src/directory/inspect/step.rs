//! The result that all readers share.

use strandline_core::storage::Batch;
use strandline_core::{Framing, Seq};

/// The result of [`Reader::next_batch`](crate::Reader::next_batch).
#[derive(Clone, Debug)]
pub enum ReadStep<F: Framing> {
    /// The next records.
    Records(Batch<F>),
    /// The next records were trimmed. The reader continues at `first`.
    Trimmed {
        /// The oldest retained record.
        first: Seq,
    },
    /// The reader's position is past the end of the journal. The record at this position was lost, was not
    /// appended yet, or belongs to another journal.
    PastEnd {
        /// The end of the journal (exclusive).
        end: Seq,
    },
    /// There were no new records before the timeout.
    TimedOut,
    /// The reader has delivered all records, and the journal was closed or stopped after a failure.
    Closed,
}
