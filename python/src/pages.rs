//! Answers a read with a page of events, for an owner and for a read-only handle.

use std::ops::Range;

use strandline::core::{OPEN_END, SelectionEnd};
use strandline::{EventJournal, OwnedEvent, Position, Query, ReadError, Seq};

use crate::failure::{Failure, Kind};
use crate::request::{Answer, Item, Read, Revision, Row, Scope, query_of};

/// The bytes of payloads after which a page ends.
const PAGE_BYTES: usize = 1 << 20;

/// The durable events of a journal.
pub trait Readable {
    fn last(&self) -> Seq;

    fn check_position(&self, position: Position) -> Result<Seq, ReadError>;

    /// Returns the first exclusive end at or after `end` that does not divide an atomic batch.
    fn end_of_batch(&self, end: Seq) -> Seq;

    /// Returns the position at which a selection ends, and its events.
    fn between(
        &mut self,
        query: Query,
        after: Seq,
        before: Seq,
        from: SelectionEnd,
    ) -> (Position, impl Iterator<Item = Result<OwnedEvent, ReadError>>);
}

impl Readable for &EventJournal {
    fn last(&self) -> Seq {
        self.durable_end().previous()
    }

    fn check_position(&self, position: Position) -> Result<Seq, ReadError> {
        self.resume(position)
    }

    fn end_of_batch(&self, end: Seq) -> Seq {
        self.batch_end(end)
    }

    fn between(
        &mut self,
        query: Query,
        after: Seq,
        before: Seq,
        from: SelectionEnd,
    ) -> (Position, impl Iterator<Item = Result<OwnedEvent, ReadError>>) {
        let mut selection = self.matching(query).after(after).before(before);
        let position = selection.position();
        let events = std::iter::from_fn(move || match from {
            SelectionEnd::Oldest => selection.next(),
            SelectionEnd::Newest => selection.next_back(),
        });
        (position, events)
    }
}

/// Answers a read of a journal that does not exist.
pub fn read_absent(call: &Read) -> Result<Answer, Failure> {
    let (_, after, _) = call.scope;
    match Seq::new(after) {
        Seq::ZERO => Ok(Answer::Page(Vec::new(), false, 0, Position::START.to_string())),
        after => Err(ReadError::PastEnd { after, last: Seq::ZERO }.into()),
    }
}

pub fn resolve(journal: &impl Readable, scope: &Scope) -> Result<(Query, Seq), Failure> {
    let (items, after, known) = scope;
    if let Some(known) = known {
        let position = known.parse().map_err(|error| Kind::ValueError.with(format!("after: {error}")))?;
        journal.check_position(position)?;
    }
    Ok((query_of(items), Seq::new(*after)))
}

pub fn read(
    journal: &mut impl Readable,
    call: &Read,
    links: bool,
    revision: Revision,
) -> Result<Answer, Failure> {
    let (query, after) = resolve(journal, &call.scope)?;
    // A page without room for events would not notice this.
    let last = journal.last();
    if after > last {
        return Err(ReadError::PastEnd { after, last }.into());
    }

    let before = call.before.map_or(OPEN_END, Seq::new);
    let from = if call.backwards { SelectionEnd::Newest } else { SelectionEnd::Oldest };
    let (end, mut selection) = journal.between(query, after, before, from);
    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut continued = Vec::new();
    let has_more = loop {
        if rows.len() >= call.limit || bytes >= PAGE_BYTES {
            break true;
        }
        let event = match selection.next() {
            None => break false,
            Some(Ok(event)) => event,
            Some(Err(error)) if rows.is_empty() => return Err(error.into()),
            // The next page begins with this error.
            Some(Err(_)) => break true,
        };
        if links && event.continues_batch() {
            continued.push(event.seq());
        }
        let tags = event.tags().iter().map(String::from).collect();
        let event = event.as_event();
        let time = event.timestamp.as_millis();
        rows.push(Row(
            event.seq.get(),
            event.event_type.into(),
            event.source.into(),
            event.payload.into(),
            tags,
            time,
        ));
        bytes += event.payload.len();
    };
    drop(selection);

    if !links {
        return Ok(Answer::Page(rows, has_more, end.seq().get(), end.to_string()));
    }
    let ends = batch_ends(journal, &rows, continued);
    let (items, ..) = &call.scope;
    let linked = linked(journal, items, &rows, &ends);
    if revision < Revision::BatchEnds {
        return Ok(Answer::LinkedPage(rows, has_more, end.seq().get(), end.to_string(), linked));
    }
    Ok(Answer::BatchedPage(rows, has_more, end.seq().get(), end.to_string(), linked, ends))
}

/// Returns the last number of the atomic batch of each row. Only the `continued` events are not the last themselves.
fn batch_ends(journal: &impl Readable, rows: &[Row], mut continued: Vec<Seq>) -> Vec<u64> {
    // Finding the end of a batch takes time, so each is found only once.
    continued.sort_unstable();
    let mut batches = Vec::<Range<Seq>>::new();
    for seq in continued {
        if batches.last().is_none_or(|batch| batch.end <= seq) {
            batches.push(seq..journal.end_of_batch(seq.next()));
        }
    }

    let end_of = |seq: Seq| {
        let index = batches.partition_point(|batch| batch.end <= seq);
        match batches.get(index) {
            Some(batch) if batch.contains(&seq) => batch.end.previous(),
            _ => seq,
        }
    };
    rows.iter().map(|&Row(seq, ..)| end_of(Seq::new(seq)).get()).collect()
}

/// Returns the events after which another event of the same atomic batch matches. `ends` has the last number of the
/// batch of each row.
fn linked(journal: &mut impl Readable, items: &[Item], rows: &[Row], ends: &[u64]) -> Vec<u64> {
    let mut numbers = Vec::from_iter(rows.iter().map(|&Row(seq, ..)| seq));
    numbers.sort_unstable();
    let mut has_later_match = |seq: u64, last: u64| {
        let next_index = numbers.partition_point(|number| *number <= seq);
        if let Some(&next) = numbers.get(next_index) {
            return next <= last;
        }
        // The batch of the newest row continues outside the page.
        let before = Seq::new(last).next();
        let (_, mut rest) = journal.between(query_of(items), Seq::new(seq), before, SelectionEnd::Oldest);
        rest.next().is_some()
    };

    let mut linked = Vec::new();
    for (&Row(seq, ..), &last) in rows.iter().zip(ends) {
        if seq < last && has_later_match(seq, last) {
            linked.push(seq);
        }
    }
    linked
}
