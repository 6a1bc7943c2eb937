//! A journal on the simulated disk that performs one effect (disk operation) at a time.

#[cfg(test)]
use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;
use strandline::tools::{Opened, Unshared, open_journal, serve_index};
use strandline::{OpenError, Performer};
use strandline_core::base::IoFailure;
#[cfg(test)]
use strandline_core::bus::{EventQuery, Found, QueryCursor, QueryStep};
use strandline_core::directory::Intent;
use strandline_core::storage::History;
use strandline_core::storage::side::IndexNeed;
use strandline_core::store::{Source, Stop};
use strandline_core::{
    Completion, Config, Cursor, CursorStep, EventFraming, Framing, Journal, JournalName, Output, ReadRequest,
    ReadUpTo, Report, Seq, View,
};

use crate::disk::SimDisk;

/// A journal and the performer of its effects.
pub(crate) struct Driven<F: Framing> {
    pub(crate) journal: Journal<F>,
    pub(crate) performer: Performer,
    pub(crate) report: Report,
    pub(crate) history: History,
}

/// The error of a journal that cannot continue, because the disk failed or recovery refused its files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Stopped(pub(crate) String);

pub(crate) fn stopped(error: impl ToString) -> Stopped {
    Stopped(error.to_string())
}

impl<F: Framing> Driven<F> {
    pub(crate) fn open(disk: &SimDisk, name: &str, config: Config) -> Result<Self, OpenError> {
        let name = JournalName::parse(name)?;
        open_journal(&(Arc::new(disk.clone()) as _), &name, config, Intent::of_session()).map(Self::new)
    }

    pub(crate) fn new(opened: Opened<F>) -> Self {
        Self {
            journal: opened.core,
            performer: opened.performer,
            report: opened.report,
            history: opened.history,
        }
    }

    /// Handles the next output of the journal. If it is an effect, performs the effect and returns
    /// `Some(None)`. Returns any other output as `Some(Some(output))`, and `None` if there is no output.
    pub(crate) fn step(&mut self) -> Result<Option<Option<Output>>, Stopped> {
        Ok(match self.journal.poll_output() {
            None => None,
            Some(Output::Effect { id, effect }) => {
                let result = self.performer.perform(&effect);
                self.journal.handle_completion(Completion { id, result });
                Some(None)
            }
            Some(Output::Poisoned(poison)) => return Err(stopped(poison)),
            Some(output) => Some(Some(output)),
        })
    }

    /// Closes the journal and performs its remaining effects.
    pub(crate) fn close(&mut self) -> Result<(), Stopped> {
        self.journal.close();
        while !matches!(self.step()?.ok_or_else(|| stopped("the close does not end"))?, Some(Output::Closed))
        {
        }
        self.performer.note_closed(self.journal.view()).map_err(stopped)
    }

    pub(crate) fn read(&self, request: ReadRequest) -> Result<Bytes, Stopped> {
        let mut buffer = vec![0; request.len];
        let n = self.performer.read(request, &mut buffer).map_err(stopped)?;
        buffer.truncate(n);
        Ok(buffer.into())
    }

    /// Calls `take` for every durable record, starting at `from`.
    pub(crate) fn each(
        &self,
        from: Seq,
        mut take: impl FnMut(F::Record<'_>) -> Result<(), Stopped>,
    ) -> Result<(), Stopped> {
        let mut cursor = Cursor::<F>::new(from, ReadUpTo::Durable);
        loop {
            match cursor.poll(self.journal.view()) {
                CursorStep::Records(batch) => {
                    batch.records().try_for_each(&mut take)?;
                }
                CursorStep::Read(request) => cursor.handle_read(Ok(self.read(request)?)).map_err(stopped)?,
                CursorStep::Trimmed { .. } => {}
                CursorStep::CaughtUp => return Ok(()),
                CursorStep::PastEnd { end } => {
                    return Err(Stopped(format!("cannot read after the end of the journal, which is {end}")));
                }
            }
        }
    }
}

impl Source for Driven<EventFraming> {
    fn history(&self) -> &History {
        &self.history
    }

    fn with_view<R>(&mut self, step: impl FnOnce(&View<EventFraming>) -> R) -> R {
        step(self.journal.view_to_search())
    }

    fn read(&mut self, request: ReadRequest) -> Option<Result<Bytes, IoFailure>> {
        let mut buffer = vec![0; request.len];
        let len = self.performer.read(request, &mut buffer);
        Some(len.map(|len| Bytes::from(buffer).slice(..len)))
    }

    fn serve_index(&mut self, need: IndexNeed) -> Result<Bytes, Stop> {
        Ok(serve_index(&Unshared::new(&self.performer, &mut self.journal), need)?)
    }
}

#[cfg(test)]
impl Driven<EventFraming> {
    /// Calls `take` for every event that `query` selects, and for every range of events that are missing.
    /// Stops when `take` returns [`ControlFlow::Break`].
    pub(crate) fn query(
        &self,
        query: EventQuery,
        mut take: impl FnMut(Found<'_>) -> ControlFlow<()>,
    ) -> Result<(), Stopped> {
        let mut cursor = QueryCursor::new(query, self.journal.view());
        loop {
            let taken = match cursor.poll(self.journal.view()) {
                QueryStep::Events(batch) => {
                    let mut matching = batch.records().filter(|event| cursor.selects(event));
                    matching.try_for_each(|event| take(Found::Event(event)))
                }
                QueryStep::Missing(gap) => take(Found::Missing(gap)),
                QueryStep::Read(request) => {
                    cursor.handle_read(Ok(self.read(request)?), self.journal.view()).map_err(stopped)?;
                    ControlFlow::Continue(())
                }
                QueryStep::End => return Ok(()),
            };
            if taken.is_break() {
                return Ok(());
            }
        }
    }
}
