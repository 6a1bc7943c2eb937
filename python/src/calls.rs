//! Performs requests on the journals of one directory. Nothing here needs the GIL.

use std::time::Duration;

use strandline::core::receipt::Receipt;
use strandline::{Condition, Directory, EventJournal, Position, Query, ReadError, ReadUpTo, Seq};

use crate::failure::{Failure, Kind};
use crate::journals::{Found, Journals};
use crate::notices::{Notices, Ticket, WAIT_MS};
use crate::request::{Answer, Call, Draft, Item, Read, Request, Row, Scope, checked, query_of};

/// The bytes of payloads after which a page ends.
const PAGE_BYTES: usize = 1 << 20;

pub struct Calls {
    journals: Journals,
    notices: Notices,
}

impl Calls {
    pub fn new(directory: Directory) -> Self {
        Self { journals: Journals::new(directory), notices: Notices::new() }
    }

    /// Finishes the accepted appends, and refuses all later calls. The result has the directory's lock.
    pub fn close(&self) -> Option<Directory> {
        self.notices.close();
        self.journals.close()
    }

    /// `announce` gets the receipt of an append before its events can be written.
    pub fn call(&self, request: &Request, announce: impl Fn(Receipt)) -> Result<Answer, Failure> {
        let Request { journal: name, call, options } = request;
        let ticket = options.ticket.map(|caller| (options.process, caller));
        let find = |creates| self.journals.get(name, options.process, creates);
        match call {
            _ if options.is_hello => {}
            Call::Read(call) => {
                ticket.into_iter().for_each(|ticket| self.notices.watch(name, ticket));
                // A guest of 0.3.0 creates its journal with a read.
                return match (find(Some(options.process == 0))?, Seq::new(call.scope.1)) {
                    (Found::Open(open), _) => read(&open.journal, call, options.links),
                    (_, Seq::ZERO) => Ok(Answer::Page(Vec::new(), false, 0, Position::START.to_string())),
                    (_, after) => Err(ReadError::PastEnd { after, last: Seq::ZERO }.into()),
                };
            }
            Call::Append(events, condition) => {
                let result = self.append(request, (events, condition.as_ref()), ticket, announce);
                self.notices.finish(name, ticket, true);
                return result;
            }
            Call::Begin(query, ms) => {
                let has_turn = ticket.is_none_or(|ticket| {
                    self.notices.take_turn(name, ticket, |caller| {
                        caller.add(&query_of(query));
                        caller.expect_step(*ms);
                    })
                });
                let (id, end) = match find(Some(false))? {
                    Found::Open(it) => (it.id, it.journal.position(it.journal.durable_end().previous())),
                    Found::Absent(_) => (0, Position::START),
                };
                return Ok(Answer::Begun(has_turn.then(|| (id, end.seq().get(), end.to_string()))));
            }
            Call::Leave => self.notices.finish(name, ticket, false),
            Call::Notices(known, waits) => return self.notices.fetch(options.process, *known, *waits),
            Call::Open(creates) => {
                return Ok(Answer::Opened(if let Found::Absent(others) = find(*creates)? {
                    Some(others)
                } else {
                    None
                }));
            }
            Call::Close => self.journals.release(name, options.process),
        }
        Ok(Answer::Done(true))
    }

    fn append(
        &self,
        Request { journal: name, options, .. }: &Request,
        (events, condition): (&[Draft], Option<&Scope>),
        ticket: Option<Ticket>,
        announce: impl Fn(Receipt),
    ) -> Result<Answer, Failure> {
        let drafts = checked(events)?;
        let Found::Open(open) = self.journals.get(name, options.process, Some(true))? else {
            unreachable!("an append creates its journal");
        };
        let condition = condition.map(|scope| resolve(&open.journal, scope)).transpose()?;
        if let Some((ticket, (query, _))) = ticket.zip(condition.as_ref())
            && !self.notices.take_turn(name, ticket, |caller| caller.add_changed(query, &drafts))
        {
            return Err(Kind::Conflict.with("another caller has the turn"));
        }
        let condition = condition.map(|(query, after)| Condition::unmatched(query, after));
        let numbers = open.journal.append_with_receipt(condition.as_ref(), &drafts, announce)?;
        Ok(Answer::Appended(numbers.start.get(), numbers.end.get()))
    }
}

fn resolve(journal: &EventJournal, (items, after, known): &Scope) -> Result<(Query, Seq), Failure> {
    if let Some(known) = known {
        journal.resume(known.parse().map_err(|error| Kind::ValueError.with(format!("after: {error}")))?)?;
    }
    Ok((query_of(items), Seq::new(*after)))
}

fn read(journal: &EventJournal, call: &Read, links: bool) -> Result<Answer, Failure> {
    let (query, after) = resolve(journal, &call.scope)?;
    // A page without room for events would not notice this.
    let last = journal.durable_end().previous();
    if after > last {
        return Err(ReadError::PastEnd { after, last }.into());
    }
    if call.waits && after == last {
        journal.reader(after.next(), ReadUpTo::Durable).next_batch(Some(Duration::from_millis(WAIT_MS)))?;
    }
    let mut selection = journal.matching(query).after(after);
    if let Some(before) = call.before {
        selection = selection.before(Seq::new(before));
    }
    let (end, mut rows, mut bytes, mut continued) = (selection.position(), Vec::new(), 0, Vec::new());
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
        continued.extend((links && event.continues_batch()).then(|| event.seq().get()));
        let (tags, event) = (event.tags().iter().map(String::from).collect(), event.as_event());
        let (name, source, time) =
            (event.event_type.into(), event.source.into(), event.timestamp.as_millis());
        rows.push(Row(event.seq.get(), name, source, event.payload.into(), tags, time));
        bytes += event.payload.len();
    };
    if links {
        let linked = linked(journal, &call.scope.0, &rows, continued);
        return Ok(Answer::LinkedPage(rows, has_more, end.seq().get(), end.to_string(), linked));
    }
    Ok(Answer::Page(rows, has_more, end.seq().get(), end.to_string()))
}

/// Keeps those of some continued events after which another event of the same atomic batch matches.
fn linked(journal: &EventJournal, items: &[Item], rows: &[Row], mut continued: Vec<u64>) -> Vec<u64> {
    let (mut numbers, mut batch_end) = (Vec::from_iter(rows.iter().map(|row| row.0)), Seq::ZERO);
    numbers.sort_unstable();
    continued.sort_unstable();
    continued.retain(|&seq| {
        if batch_end.get() <= seq {
            batch_end = journal.batch_end(Seq::new(seq).next());
        }
        match numbers.get(numbers.partition_point(|number| *number <= seq)) {
            Some(next) => *next < batch_end.get(),
            None => journal.matching(query_of(items)).after(Seq::new(seq)).before(batch_end).next().is_some(),
        }
    });
    continued
}
