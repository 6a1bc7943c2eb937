//! Lets the core read the bus of this node.

use std::ops::Range;

use bytes::Bytes;
use strandline::bus::EventBus;
use strandline::{ReadError, Seq};
use strandline_core::cluster::{LogPlace, OwnBus, encode_event};

/// The bus of this node.
pub(super) struct Own<'a>(pub(super) &'a EventBus);

impl OwnBus for Own<'_> {
    fn retained(&self) -> Range<Seq> {
        self.0.events().first()..self.0.events().durable_end()
    }

    fn read(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), ReadError>> {
        self.0.events().events(range).map(|event| {
            event.map(|event| (event.seq(), encode_event(event.as_event().into(), event.timestamp())))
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
