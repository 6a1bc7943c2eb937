//! Performs requests on the journals of one directory. Nothing here needs the GIL.

use std::ops::Range;
use std::time::Duration;

use strandline::core::receipt::Receipt;
use strandline::tools::check_no_node;
use strandline::{Condition, Directory, EventJournal, OwnedDraft, Position, Query, ReadError, ReadUpTo, Seq};

use crate::failure::{Failure, Kind};
use crate::journals::{Found, Journals};
use crate::notices::{Notices, Permission, Ticket, WAIT_MS};
use crate::request::{Answer, Call, Item, Read, Request, Revision, Row, Scope, checked, query_of};

/// The bytes of payloads after which a page ends.
const PAGE_BYTES: usize = 1 << 20;

pub struct Calls {
    journals: Journals,
    notices: Notices,
    /// The reason to refuse appends, decisions and states, if the directory is that of a node.
    refusal: Option<String>,
}

impl Calls {
    pub fn new(directory: Directory) -> Self {
        let refusal = check_no_node(&**directory.disk()).err();
        Self { journals: Journals::new(directory), notices: Notices::new(), refusal }
    }

    /// Finishes the accepted appends, and refuses all later calls. The result has the directory's lock.
    pub fn close(&self) -> Option<Directory> {
        self.notices.close();
        self.journals.close()
    }

    /// `announce` gets the receipt of an append before its events can be written.
    pub fn call(&self, request: &Request, announce: impl Fn(Receipt)) -> Result<Answer, Failure> {
        let Request { journal: name, call, options, revision } = request;
        let ticket = options.ticket.map(|caller| (options.process, caller));
        let find = |creates| self.journals.get(name, options.process, creates);
        match call {
            _ if options.is_hello => {}
            Call::Read(call) => {
                if let Some(ticket) = ticket {
                    self.notices.watch(name, ticket, &query_of(&call.scope.0));
                }
                // A guest of 0.3.0 creates its journal with a read.
                return match (find(Some(options.process == 0))?, Seq::new(call.scope.1)) {
                    (Found::Open(open), _) => read(&open.journal, call, options.links, *revision),
                    (_, Seq::ZERO) => Ok(Answer::Page(Vec::new(), false, 0, Position::START.to_string())),
                    (_, after) => Err(ReadError::PastEnd { after, last: Seq::ZERO }.into()),
                };
            }
            Call::Append(events, condition) => {
                let drafts = checked(events).inspect_err(|_| self.notices.finish(name, ticket, &[]))?;
                let result = self.append(request, &drafts, condition.as_ref(), ticket, announce).transpose();
                let Some(result) = result else { return Ok(Answer::Appended(0, 0)) };
                self.notices.finish(name, ticket, &drafts);
                return result;
            }
            Call::Begin(query, ms) => {
                self.check_no_node()?;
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
            Call::Leave => self.notices.finish(name, ticket, &[]),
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

    fn check_no_node(&self) -> Result<(), Failure> {
        match &self.refusal {
            Some(refusal) => Err(Kind::Locked.with(refusal)),
            None => Ok(()),
        }
    }

    /// Returns `None` if the caller must wait for a turn.
    fn append(
        &self,
        Request { journal: name, options, revision, .. }: &Request,
        drafts: &[OwnedDraft],
        condition: Option<&Scope>,
        ticket: Option<Ticket>,
        announce: impl Fn(Receipt),
    ) -> Result<Option<Answer>, Failure> {
        self.check_no_node()?;
        let Found::Open(open) = self.journals.get(name, options.process, Some(true))? else {
            unreachable!("an append creates its journal");
        };
        let condition = condition.map(|scope| resolve(&open.journal, scope)).transpose()?;
        if let Some((ticket, (query, _))) = ticket.zip(condition.as_ref()) {
            let can_wait = *revision >= Revision::BatchEnds;
            match self.notices.ask_to_append(name, ticket, query, drafts, can_wait) {
                Permission::Granted => {}
                Permission::Wait => return Ok(None),
                Permission::Refused => return Err(Kind::Conflict.with("another caller has the turn")),
            }
        }
        let condition = condition.map(|(query, after)| Condition::unmatched(query, after));
        let numbers = open.journal.append_with_receipt(condition.as_ref(), drafts, announce)?;
        Ok(Some(Answer::Appended(numbers.start.get(), numbers.end.get())))
    }
}

fn resolve(journal: &EventJournal, (items, after, known): &Scope) -> Result<(Query, Seq), Failure> {
    if let Some(known) = known {
        journal.resume(known.parse().map_err(|error| Kind::ValueError.with(format!("after: {error}")))?)?;
    }
    Ok((query_of(items), Seq::new(*after)))
}

fn read(journal: &EventJournal, call: &Read, links: bool, revision: Revision) -> Result<Answer, Failure> {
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
    let end = selection.position();
    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut continued = Vec::new();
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
        if links && event.continues_batch() {
            continued.push(event.seq());
        }
        let (tags, event) = (event.tags().iter().map(String::from).collect(), event.as_event());
        let (name, source, time) =
            (event.event_type.into(), event.source.into(), event.timestamp.as_millis());
        rows.push(Row(event.seq.get(), name, source, event.payload.into(), tags, time));
        bytes += event.payload.len();
    };
    if !links {
        return Ok(Answer::Page(rows, has_more, end.seq().get(), end.to_string()));
    }
    let ends = batch_ends(journal, &rows, continued);
    let linked = linked(journal, &call.scope.0, &rows, &ends);
    if revision < Revision::BatchEnds {
        return Ok(Answer::LinkedPage(rows, has_more, end.seq().get(), end.to_string(), linked));
    }
    Ok(Answer::BatchedPage(rows, has_more, end.seq().get(), end.to_string(), linked, ends))
}

/// Returns the last number of the atomic batch of each row. Only the `continued` events are not the last themselves.
fn batch_ends(journal: &EventJournal, rows: &[Row], mut continued: Vec<Seq>) -> Vec<u64> {
    // Finding the end of a batch takes time, so each is found only once.
    continued.sort_unstable();
    let mut batches = Vec::<Range<Seq>>::new();
    for seq in continued {
        if batches.last().is_none_or(|batch| batch.end <= seq) {
            batches.push(seq..journal.batch_end(seq.next()));
        }
    }
    let end_of = |seq: Seq| match batches.get(batches.partition_point(|batch| batch.end <= seq)) {
        Some(batch) if batch.contains(&seq) => batch.end.previous(),
        _ => seq,
    };
    rows.iter().map(|&Row(seq, ..)| end_of(Seq::new(seq)).get()).collect()
}

/// Returns the events after which another event of the same atomic batch matches. `ends` has the last number of the
/// batch of each row.
fn linked(journal: &EventJournal, items: &[Item], rows: &[Row], ends: &[u64]) -> Vec<u64> {
    let mut numbers = Vec::from_iter(rows.iter().map(|row| row.0));
    numbers.sort_unstable();
    let has_later_match = |seq: u64, last: u64| match numbers.get(numbers.partition_point(|it| *it <= seq)) {
        Some(next) => *next <= last,
        None => {
            let rest = journal.matching(query_of(items)).after(Seq::new(seq));
            rest.before(Seq::new(last).next()).next().is_some()
        }
    };
    let mut linked = Vec::new();
    for (&Row(seq, ..), &last) in rows.iter().zip(ends) {
        if seq < last && has_later_match(seq, last) {
            linked.push(seq);
        }
    }
    linked
}
