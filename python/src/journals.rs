//! Performs requests on the journals of one directory. Nothing here needs the GIL.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use strandline::core::directory::Accepts;
use strandline::{
    Condition, Config, Directory, EventJournal, Filter, OwnedDraft, Query, ReadError, ReadUpTo, Seq, Verify,
};

use crate::failure::{Failure, Kind};
use crate::request::{Answer, Call, Draft, Item, Read, Request, Row, Scope};

/// The longest wait of one call. Python handles signals between calls.
const WAIT: Duration = Duration::from_millis(100);
/// The bytes of payloads after which a page ends.
const PAGE_BYTES: usize = 1 << 20;

/// A directory and its open journals. `None` after closing.
pub struct Journals(Mutex<Option<(Directory, BTreeMap<String, EventJournal>)>>);

pub fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Journals {
    pub fn new(directory: Directory) -> Self {
        Self(Mutex::new(Some((directory, BTreeMap::new()))))
    }

    pub fn call(&self, request: &Request) -> Result<Answer, Failure> {
        let journal = self.get(&request.journal)?;
        match &request.call {
            Call::Read(call) => read(&journal, call),
            Call::Append(events, condition) => append(&journal, events, condition.as_ref()),
        }
    }

    /// Finishes the accepted appends, and refuses all later calls. The result has the directory's lock.
    pub fn close(&self) -> Option<Directory> {
        let (directory, journals) = locked(&self.0).take()?;
        // Each append has its own answer, so an error here would tell nobody anything new.
        journals.values().for_each(|journal| _ = journal.close());
        Some(directory)
    }

    /// Opens a journal at its first use. Also opens it again after it has stopped, because no guest could.
    fn get(&self, name: &str) -> Result<EventJournal, Failure> {
        let mut open = locked(&self.0);
        let (directory, journals) = open.as_mut().ok_or_else(|| Kind::OwnerLeft.with(""))?;
        match journals.get(name) {
            Some(journal) if journal.poisoned().is_none() => return Ok(journal.clone()),
            Some(stopped) => _ = stopped.close(),
            None => {}
        }
        let config = Config { index_events: true, verify: Verify::Tail, ..Config::default() };
        let (journal, _) = EventJournal::open_as_stored(directory, name, config, Accepts::Nothing)?;
        if journal.first() == Seq::ZERO {
            return Err(Kind::ValueError.with(format!(
                "name: the journal {name} begins with event 0, which `after=0` would skip; use it from Rust"
            )));
        }
        journals.insert(name.to_owned(), journal.clone());
        Ok(journal)
    }
}

fn resolve(journal: &EventJournal, (items, after, known): &Scope) -> Result<(Query, Seq), Failure> {
    if let Some(known) = known {
        journal.resume(known.parse().map_err(|error| Kind::ValueError.with(format!("after: {error}")))?)?;
    }
    let alternative = |(sources, types, tags, domain): &Item| {
        let filter = domain.map_or_else(Filter::all, |domain| Filter::all().domain(domain));
        let filter = sources.iter().fold(filter, |filter, source| filter.source(source));
        let filter = types.iter().fold(filter, |filter, name| filter.event_type(name));
        tags.iter().fold(Query::of(filter), |query, tag| query.tag(tag))
    };
    let query = items.iter().map(alternative).reduce(Query::or);
    Ok((query.unwrap_or_else(|| Filter::all().into()), Seq::new(*after)))
}

fn read(journal: &EventJournal, call: &Read) -> Result<Answer, Failure> {
    let (query, after) = resolve(journal, &call.scope)?;
    // A page without room for events would not notice this.
    let last = journal.durable_end().previous();
    if after > last {
        return Err(ReadError::PastEnd { after, last }.into());
    }
    if call.waits && after == last {
        journal.reader(after.next(), ReadUpTo::Durable).next_batch(Some(WAIT))?;
    }
    let mut selection = journal.matching(query).after(after);
    if let Some(before) = call.before {
        selection = selection.before(Seq::new(before));
    }
    let (end, mut rows, mut bytes) = (selection.position(), Vec::new(), 0);
    let has_more = loop {
        if rows.len() >= call.limit || bytes >= PAGE_BYTES {
            break true;
        }
        let event = match if call.backwards { selection.next_back() } else { selection.next() } {
            None => break false,
            Some(Ok(event)) => event,
            Some(Err(error)) if rows.is_empty() => return Err(error.into()),
            // The next page begins with this error.
            Some(Err(_)) => break true,
        };
        let (tags, event) = (event.tags().iter().map(String::from).collect(), event.as_event());
        let (name, source, time) =
            (event.event_type.into(), event.source.into(), event.timestamp.as_millis());
        rows.push(Row(event.seq.get(), name, source, event.payload.into(), tags, time));
        bytes += event.payload.len();
    };
    Ok(Answer::Page(rows, has_more, end.seq().get(), end.to_string()))
}

fn append(journal: &EventJournal, events: &[Draft], condition: Option<&Scope>) -> Result<Answer, Failure> {
    let mut drafts = Vec::with_capacity(events.len());
    for (index, Draft(name, source, payload, tags, domain)) in events.iter().enumerate() {
        let draft = OwnedDraft::new(name, source, &payload[..]).tagged(tags).domain(*domain);
        draft.check().map_err(|error| Kind::ValueError.with(format!("events[{index}]: {error}")))?;
        drafts.push(draft);
    }
    let condition = condition.map(|scope| resolve(journal, scope)).transpose()?;
    let condition = condition.map(|(query, after)| Condition::unmatched(query, after));
    let numbers = journal.append_tagged(condition.as_ref(), &drafts)?;
    Ok(Answer::Appended(numbers.start.get(), numbers.end.get()))
}
