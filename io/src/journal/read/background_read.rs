//! A read of a segment that a worker does for an async reader or subscriber.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use strandline_core::{Framing, IoFailure, ReadRequest};

use crate::journal::shared::Shared;
use crate::store::inspect::segment_reader::{ReadBuffer, SegmentReader, Target};
use crate::threads::workers::Job;

/// The result of a read.
pub(crate) type Answer = Result<Bytes, IoFailure>;

/// The read that a worker does or has done for one cursor, if any. The bytes wait here until the next poll, so
/// a cancelled task loses nothing.
///
/// A poll of the cursor replaces its outstanding read. So [take](Self::poll_take) or
/// [discard](Self::discard) this read before each such poll.
#[derive(Default)]
pub(crate) struct BackgroundRead {
    job: Option<(ReadRequest, Job<(ReadBuffer, Answer)>)>,
}

impl BackgroundRead {
    /// Starts a read, and lends it the `buffer`. The worker also opens and closes the file, because both can
    /// wait for the disk.
    pub(crate) fn start<F: Framing>(
        &mut self,
        journal: &Shared<F>,
        request: ReadRequest,
        buffer: &mut ReadBuffer,
    ) {
        let target = Target::Journal(journal.performer.journal().clone());
        let mut files = SegmentReader::new(Arc::clone(journal.performer.disk()), target);
        let mut buffer = std::mem::take(buffer);
        let job = journal.workers.run(move || {
            let answer = buffer.fill(request.len, |buffer| files.read(request, buffer));
            (buffer, answer)
        });
        self.job = Some((request, job));
    }

    /// Takes the result of the read, and returns the `buffer`. The result is `None` if no read was started.
    pub(crate) fn poll_take(
        &mut self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuffer,
    ) -> Poll<Option<(ReadRequest, Answer)>> {
        // If the read has panicked, so does the poll. The next call must not wait for the same job.
        let Some((request, mut job)) = self.job.take() else { return Poll::Ready(None) };
        let polled = Pin::new(&mut job).poll(context);
        self.job = polled.is_pending().then_some((request, job));
        let (lent, answer) = ready!(polled);
        *buffer = lent;
        Poll::Ready(Some((request, answer)))
    }

    pub(crate) const fn is_started(&self) -> bool {
        self.job.is_some()
    }

    /// Forgets the read. The cursor requests it again.
    pub(crate) fn discard(&mut self) {
        self.job = None;
    }
}
