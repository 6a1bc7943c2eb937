//! Performs requests on the journals of one directory. Nothing here needs the GIL.

use std::time::Duration;

use strandline::core::receipt::Receipt;
use strandline::tools::check_no_node;
use strandline::{Condition, Directory, OwnedDraft, Position, ReadUpTo, Seq};

use crate::failure::{Failure, Kind};
use crate::journals::{Found, Journals, Settings};
use crate::notices::{Notices, Permission, Ticket, WAIT_MS};
use crate::pages::{read, read_absent, resolve};
use crate::request::{Answer, Call, Request, Revision, Scope, checked, query_of};

pub struct Calls {
    journals: Journals,
    notices: Notices,
    /// The reason to refuse appends, decisions and states, if the directory is that of a node.
    refusal: Option<String>,
}

impl Calls {
    pub fn new(directory: Directory, settings: Settings) -> Self {
        let refusal = check_no_node(&**directory.disk()).err();
        Self { journals: Journals::new(directory, settings), notices: Notices::new(), refusal }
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
                let Found::Open(open) = find(Some(options.process == 0))? else { return read_absent(call) };
                let after = Seq::new(call.scope.1);
                if call.waits && after.next() == open.journal.durable_end() {
                    let mut reader = open.journal.reader(after.next(), ReadUpTo::Durable);
                    reader.next_batch(Some(Duration::from_millis(WAIT_MS)))?;
                }
                return read(&mut &open.journal, call, options.links, *revision);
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
        let condition = condition.map(|scope| resolve(&&open.journal, scope)).transpose()?;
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
