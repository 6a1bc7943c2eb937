//! Runs `happenstance-testkit` on a journal. `README.md` names the skipped tests and the bridged differences.

mod fixture;

use std::io;
use std::ops::Range;

use futures_util::Stream;
use happenstance_core as h;
use strandline::{
    AppendError, Condition, DraftError, EventJournal, Filter, OwnedDraft, OwnedEvent, Query, Seq,
};

use fixture::{Faults, OnDisk};

struct Store {
    journal: EventJournal,
    id: h::StoreId,
    faults: Faults,
}

fn query(query: &h::Query) -> Query {
    let item = |item: &h::QueryItem| {
        let filter = item.types().iter().fold(Filter::all(), |filter, it| filter.event_type(it.as_str()));
        item.tags().iter().fold(Query::of(filter), |query, it| query.tag(it.as_str()))
    };
    let items = query.items().unwrap_or_default().iter().map(item);
    items.reduce(Query::or).unwrap_or_else(|| Filter::all().into())
}

fn position(seq: Seq) -> h::SequencePosition {
    h::SequencePosition::new(seq.get()).expect("events start with 1")
}

/// The payload begins with the length of the metadata plus 1, or with 0.
fn draft(event: &h::Event) -> OwnedDraft {
    let len = event.metadata().map_or(0, |metadata| metadata.len() + 1).to_le_bytes();
    let payload = [&len[..], event.metadata().map_or(&[][..], |it| it), event.data()].concat();
    OwnedDraft::new(event.event_type().as_str(), "/", payload).tagged(event.tags().iter().map(h::Tag::as_str))
}

impl Store {
    fn event(&self, stored: &OwnedEvent) -> h::SequencedEvent {
        let (len, rest) = stored.payload().split_first_chunk().unwrap();
        let len = usize::from_le_bytes(*len);
        let (metadata, data) = rest.split_at(len.saturating_sub(1));
        let event = h::Event::new(h::EventType::new(stored.event_type()).unwrap(), data.to_vec()).unwrap();
        let event = event.with_tags(stored.tags().iter().map(|tag| h::Tag::new(tag).unwrap()).collect());
        let event = if len > 0 { event.with_metadata(metadata.to_vec()) } else { event };
        let (at, time) = (position(stored.seq()), h::RecordedAt::from_millis(stored.timestamp().as_millis()));
        h::SequencedEvent::new(at, h::EventId::new(self.id, at), time, event)
    }

    /// A condition has one query and one number, which must exist. So this checks each guard up to the last event,
    /// and passes all of them as the condition for the later events.
    fn append_if(&self, guards: &[h::Guard], drafts: &[OwnedDraft]) -> Result<Range<Seq>, AppendError> {
        let after = |guard: &h::Guard| Seq::new(guard.after.map_or(0, h::SequencePosition::get));
        let append =
            |query, after| self.journal.append_tagged(Some(&Condition::unmatched(query, after)), drafts);
        loop {
            let last = self.journal.durable_end().previous();
            if let [guard] = guards
                && after(guard) <= last
            {
                return append(query(&guard.query), after(guard));
            }
            for guard in guards.iter().filter(|guard| after(guard) < last) {
                if let Some(found) = self.journal.matching(query(&guard.query)).after(after(guard)).next() {
                    return Err(AppendError::Conflict { seq: found?.seq() });
                }
            }
            match append(guards.iter().map(|guard| query(&guard.query)).reduce(Query::or).unwrap(), last) {
                Err(AppendError::Conflict { .. }) => {}
                done => return done,
            }
        }
    }
}

impl h::SendEventStore for Store {
    type Error = io::Error;

    fn read(
        &self,
        wanted: &h::Query,
        options: h::ReadOptions,
    ) -> impl Stream<Item = Result<h::SequencedEvent, io::Error>> + Send {
        let (low, high) =
            if options.backwards { (options.to, options.from) } else { (options.from, options.to) };
        let all = self.journal.matching(query(wanted));
        let after = Seq::new(low.map_or(0, |low| low.get() - 1)).min(all.last_seen());
        let all =
            all.after(after).before(Seq::new(high.map_or(u64::MAX, |high| high.get().saturating_add(1))));
        let limit = options.limit.unwrap_or(usize::MAX);
        let found: Vec<_> =
            if options.backwards { all.rev().take(limit).collect() } else { all.take(limit).collect() };
        self.faults.end_read();
        let convert = |found: Result<_, _>| found.map(|event| self.event(&event)).map_err(io::Error::other);
        futures_util::stream::iter(found.into_iter().map(convert).collect::<Vec<_>>())
    }

    async fn append(
        &self,
        events: &[h::Event],
        condition: Option<&h::AppendCondition>,
    ) -> Result<h::SequencePosition, h::AppendError<io::Error>> {
        let drafts: Vec<_> = events.iter().map(draft).collect();
        let appended = match condition.filter(|_| !drafts.is_empty()) {
            Some(condition) => self.append_if(condition.guards(), &drafts),
            None => self.journal.append_tagged(None, &drafts),
        };
        appended.map(|numbers| position(numbers.end.previous())).map_err(|error| match error {
            AppendError::Conflict { seq } => {
                h::AppendError::ConditionViolated(h::ConditionViolated::at(position(seq)))
            }
            AppendError::Draft(DraftError::EmptyBatch) => h::AppendError::NoEvents,
            AppendError::Draft(DraftError::TooManyTags { count, .. }) => {
                h::AppendError::ExceedsStoreLimit { limit: h::StoreLimit::TagsPerEvent, len: count }
            }
            other => h::AppendError::Store(io::Error::other(other)),
        })
    }

    async fn head(&self) -> Result<Option<h::SequencePosition>, io::Error> {
        Ok(h::SequencePosition::new(self.journal.durable_end().previous().get()))
    }

    async fn contains_event_id(&self, id: h::EventId) -> Result<bool, io::Error> {
        Ok(id.store() == self.id && id.position().get() < self.journal.durable_end().get())
    }
}

happenstance_testkit::event_store_conformance!(OnDisk::new());
happenstance_testkit::event_store_model_conformance!(OnDisk::new());
happenstance_testkit::event_store_concurrency_conformance!(OnDisk::new());
