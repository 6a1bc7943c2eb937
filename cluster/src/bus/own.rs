//! Lets the core read the bus of this node.

use std::ops::Range;

use bytes::Bytes;
use strandline::bus::EventBus;
use strandline::tools::{history_of, read_any_membership};
use strandline::{ReadError, Seq, random_seed};
use strandline_core::cluster::{Lineage, LogPlace, OwnBus, encode_in_batch};
use strandline_core::store::erase::numbers_in_notice;

use crate::session::instance;

/// The bus of this node.
pub(super) struct LocalBus<'a>(pub(super) &'a EventBus);

impl OwnBus for LocalBus<'_> {
    fn retained(&self) -> Range<Seq> {
        self.0.events().first()..self.0.events().durable_end()
    }

    fn read(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), ReadError>> {
        // A copy of the view keeps the boundaries of batches that are trimmed while the events are read.
        let view = self.0.events().view();
        let mut batch_end = Seq::ZERO;
        self.0.events().events(range).surviving().map(move |event| {
            let event = event?;
            let next = event.seq().next();
            if batch_end < next {
                batch_end = view.batch_end(next);
            }
            let draft = event.as_event().verbatim().into();
            let continues_batch = next < batch_end;
            Ok((event.seq(), encode_in_batch(draft, event.timestamp(), continues_batch)))
        })
    }

    fn left_at(&self) -> Option<Seq> {
        let membership = read_any_membership(&**self.0.disk()).ok()?;
        membership?.left_at
    }

    fn lineage_of_new_log(&self) -> Lineage {
        let membership = read_any_membership(&**self.0.disk()).unwrap_or_default();
        let own = membership.map(|membership| membership.lineage).unwrap_or_default();
        own.of_new_log(history_of(self.0), instance(), random_seed())
    }

    fn first_lost(&self, range: Range<Seq>) -> Option<Range<Seq>> {
        self.0.with_core(|_, events| events.first_lost(range.start, range.end))
    }

    fn erasure(&self) -> Option<u64> {
        self.0.with_core(|_, events| {
            // New segments keep such a layout, so a trim does not change the answer.
            let has_erasures = events.segments().any(|segment| segment.layout().has_erasures());
            events.erasure_id().or(has_erasures.then_some(0))
        })
    }

    fn first_of_erasure(&self, range: Range<Seq>) -> Result<Option<Seq>, ReadError> {
        for event in self.0.events().events(range).surviving() {
            let event = event?;
            if event.is_erased() || numbers_in_notice(&event.as_event()).is_some() {
                return Ok(Some(event.seq()));
            }
        }
        Ok(None)
    }

    fn place(&self) -> (Option<LogPlace>, Seq) {
        self.0.with_core(|core, _| (core.log_place(), core.lacks_changes_from()))
    }
}
