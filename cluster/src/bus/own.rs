//! Lets the core read the bus of this node.

use std::ops::Range;

use bytes::Bytes;
use strandline::bus::EventBus;
use strandline::{ReadError, Seq};
use strandline_core::cluster::{LogPlace, OwnBus, encode_in_batch};

/// The bus of this node.
pub(super) struct Own<'a>(pub(super) &'a EventBus);

impl OwnBus for Own<'_> {
    fn retained(&self) -> Range<Seq> {
        self.0.events().first()..self.0.events().durable_end()
    }

    fn read(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), ReadError>> {
        // A copy of the view keeps the boundaries of batches that are trimmed while the events are read.
        let (view, mut batch_end) = (self.0.events().view(), Seq::ZERO);
        self.0.events().events(range).surviving().map(move |event| {
            let event = event?;
            let next = event.seq().next();
            if batch_end < next {
                batch_end = view.batch_end(next);
            }
            let draft = (event.as_event().into(), event.stored_tags());
            Ok((event.seq(), encode_in_batch(draft, event.timestamp(), next < batch_end)))
        })
    }

    fn left_at(&self) -> Option<Seq> {
        strandline::tools::read_membership(&**self.0.disk()).ok()??.left_at
    }

    fn first_lost(&self, range: Range<Seq>) -> Option<Range<Seq>> {
        self.0.with_core(|_, events| events.first_lost(range.start, range.end))
    }

    fn place(&self) -> (Option<LogPlace>, Seq) {
        self.0.with_core(|core, _| (core.log_place(), core.lacks_changes_from()))
    }
}
