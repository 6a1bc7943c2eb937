//! An [`EventStore`] as a store of the suite. This code is the same for all places.

use std::ops::Range;

use futures_util::Stream;
use happenstance_core as h;
use strandline::{EventStore, Filter, OwnedDraft, OwnedEvent, Query, Seq, StoreError};

use crate::disk::Faults;

pub(crate) struct Store {
    pub(crate) events: EventStore,
    pub(crate) id: h::StoreId,
    pub(crate) faults: Faults,
    /// The most tags of an event that is appended alone.
    pub(crate) tags_max: usize,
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

/// Returns the last event that a guard leaves out.
fn after(guard: &h::Guard) -> Seq {
    Seq::new(guard.after.map_or(0, h::SequencePosition::get))
}

impl Store {
    fn event(&self, stored: &OwnedEvent) -> h::SequencedEvent {
        let (len, rest) = stored.payload().split_first_chunk().unwrap();
        let len = usize::from_le_bytes(*len);
        let (metadata, data) = rest.split_at(len.saturating_sub(1));
        let event = h::Event::new(h::EventType::new(stored.event_type()).unwrap(), data.to_vec()).unwrap();
        let event = event.with_tags(stored.tags().iter().map(|tag| h::Tag::new(tag).unwrap()).collect());
        let event = if len > 0 { event.with_metadata(metadata.to_vec()) } else { event };
        let at = position(stored.seq());
        let time = h::RecordedAt::from_millis(stored.timestamp().as_millis());
        h::SequencedEvent::new(at, h::EventId::new(self.id, at), time, event)
    }

    async fn last(&self) -> Result<Seq, StoreError> {
        let newest = self.events.select(Filter::all()).backwards().limit(1).load_async().await?;
        Ok(newest.first().map_or(Seq::ZERO, OwnedEvent::seq))
    }

    async fn append_guarded(
        &self,
        guards: &[h::Guard],
        drafts: &[OwnedDraft],
    ) -> Result<Range<Seq>, Refusal> {
        let [guard] = guards else {
            return self.append_after_reads(guards, drafts).await;
        };
        let query = query(&guard.query);
        if guard.after.is_none() {
            return Ok(self.events.append_if_async(query, drafts).await?);
        }
        match self.events.position_async(after(guard)).await {
            Ok(position) => Ok(self.events.append_if_async(query.after(position), drafts).await?),
            Err(StoreError::StalePosition { .. }) => self.append_after_reads(guards, drafts).await,
            Err(error) => Err(error.into()),
        }
    }

    /// A condition has one query and one position, which must exist. So this checks each guard up to the last event,
    /// and passes all of them as the condition for the later events.
    async fn append_after_reads(
        &self,
        guards: &[h::Guard],
        drafts: &[OwnedDraft],
    ) -> Result<Range<Seq>, Refusal> {
        loop {
            let last = self.last().await?;
            for guard in guards.iter().filter(|guard| after(guard) < last) {
                let matches = self.events.select(query(&guard.query)).after(after(guard));
                if let Some(found) = matches.limit(1).load_async().await?.first() {
                    return Err(Refusal::Conflict(found.seq()));
                }
            }
            let any = guards.iter().map(|guard| query(&guard.query)).reduce(Query::or).unwrap();
            let position = self.events.position_async(last).await?;
            match self.events.append_if_async(any.after(position), drafts).await {
                Err(StoreError::Conflict { .. }) => {}
                done => return Ok(done?),
            }
        }
    }

    /// Sorts a refusal as the suite does. `Invalid` has only a message, so the events must show its cause.
    fn append_error(&self, refusal: Refusal, events: &[h::Event]) -> h::AppendError<StoreError> {
        let most_tags = events.iter().map(|event| event.tags().iter().count()).max().unwrap_or(0);
        match refusal {
            Refusal::Conflict(seq) => {
                h::AppendError::ConditionViolated(h::ConditionViolated::at(position(seq)))
            }
            Refusal::Other(StoreError::Invalid { .. }) if events.is_empty() => h::AppendError::NoEvents,
            Refusal::Other(StoreError::Invalid { .. }) if most_tags > self.tags_max => {
                h::AppendError::ExceedsStoreLimit { limit: h::StoreLimit::TagsPerEvent, len: most_tags }
            }
            Refusal::Other(error) => h::AppendError::Store(error),
        }
    }
}

/// The reason why an append has stored nothing.
enum Refusal {
    /// This event matches a guard.
    Conflict(Seq),
    Other(StoreError),
}

impl From<StoreError> for Refusal {
    fn from(error: StoreError) -> Self {
        match error {
            StoreError::Conflict { seq: Some(seq), .. } => Self::Conflict(seq),
            error => Self::Other(error),
        }
    }
}

impl h::SendEventStore for Store {
    type Error = StoreError;

    fn read(
        &self,
        wanted: &h::Query,
        options: h::ReadOptions,
    ) -> impl Stream<Item = Result<h::SequencedEvent, StoreError>> + Send {
        let mut selection = self.events.select(query(wanted));
        let mut low = options.from;
        let mut high = options.to;
        if options.backwards {
            selection = selection.backwards();
            std::mem::swap(&mut low, &mut high);
        }
        if let Some(low) = low {
            selection = selection.after(Seq::new(low.get() - 1));
        }
        if let Some(high) = high {
            selection = selection.before(Seq::new(high.get().saturating_add(1)));
        }
        if let Some(limit) = options.limit {
            selection = selection.limit(limit);
        }
        let mut found: Vec<_> = selection.map(|stored| Ok(self.event(&stored?))).collect();
        self.faults.end_read();
        if low.is_some() && matches!(found[..], [Err(StoreError::StalePosition { .. })]) {
            // The read starts past the end.
            found.clear();
        }
        futures_util::stream::iter(found)
    }

    async fn append(
        &self,
        events: &[h::Event],
        condition: Option<&h::AppendCondition>,
    ) -> Result<h::SequencePosition, h::AppendError<StoreError>> {
        let drafts: Vec<_> = events.iter().map(draft).collect();
        let appended = match condition {
            Some(condition) if !drafts.is_empty() => self.append_guarded(condition.guards(), &drafts).await,
            _ => self.events.append_async(&drafts).await.map_err(Refusal::from),
        };
        match appended {
            Ok(numbers) => Ok(position(numbers.end.previous())),
            Err(refusal) => Err(self.append_error(refusal, events)),
        }
    }

    async fn head(&self) -> Result<Option<h::SequencePosition>, StoreError> {
        Ok(h::SequencePosition::new(self.last().await?.get()))
    }

    async fn contains_event_id(&self, id: h::EventId) -> Result<bool, StoreError> {
        Ok(id.store() == self.id && id.position().get() <= self.last().await?.get())
    }
}
