//! Checks the digest in a position, and adds one to a position that a program gets.
//!
//! Both can take a read, which no step under the journal's lock may do. So these steps use positions that have only
//! the journal's history. Each call converts its position before them, and its result afterwards.

use std::sync::Arc;

use strandline_core::storage::Position;
use strandline_core::store::{Place, Read, Request, Source as _, Stop, is_cursor, look_up};
use strandline_core::{EventFraming, ReadError, Seq};

use crate::directory::files::read_files::refusal;
use crate::journal::read::reader::forked;
use crate::journal::read::source::OpenJournal;
use crate::journal::shared::Shared;
use crate::threads::effort::Effort;

impl Shared<EventFraming> {
    /// Whether only its event can show that a position fits. A history can look like a digest by chance.
    pub(super) fn needs_event(&self, position: Position) -> bool {
        position.digest().is_some()
            || is_cursor(position) && self.history.resume(position, Seq::LAST).is_err()
    }

    /// Checks a digest, and returns the position with only a history. Returns any other position unchecked.
    pub(crate) fn own_position(self: &Arc<Self>, position: Position) -> Result<Position, ReadError> {
        if !self.needs_event(position) {
            return Ok(position);
        }
        self.process.check().map_err(|_| forked(Seq::ZERO))?;
        if !is_cursor(position) {
            return self.check_digest(Effort::OF_CALLER, position).map_err(refusal);
        }
        self.ensure_index()?;

        let request = Request::reading(vec![Read::checking(position)]);
        let mut file = None;
        let mut journal = OpenJournal::new(self, Effort::OF_CALLER, &mut file).unforked();
        look_up(&mut journal, Place::Directory, &request, None).map_err(refusal)?;
        // The lookup has found the event among the durable ones.
        Ok(self.history.position(position.seq(), position.seq()))
    }

    /// Works like [`own_position`](Self::own_position), but returns `None` if that would wait for the disk.
    pub(super) fn try_own_position(&self, position: Position) -> Option<Result<Position, ReadError>> {
        if !self.needs_event(position) {
            return Some(Ok(position));
        }
        if self.process.check().is_err() {
            return Some(Err(forked(Seq::ZERO)));
        }
        if is_cursor(position) {
            return None;
        }
        match self.check_digest(Effort::OF_TASK, position) {
            Err(Stop::NeedsDisk) => None,
            checked => Some(checked.map_err(refusal)),
        }
    }

    /// Works like [`own_position`](Self::own_position) without blocking the thread.
    pub(crate) async fn own_position_async(
        self: &Arc<Self>,
        position: Position,
    ) -> Result<Position, ReadError> {
        if let Some(checked) = self.try_own_position(position) {
            return checked;
        }
        if is_cursor(position) {
            self.ensure_index_on_worker().await?;
        }
        let shared = Arc::clone(self);
        self.workers.run(move || shared.own_position(position)).await
    }

    fn check_digest(&self, effort: Effort, position: Position) -> Result<Position, Stop> {
        let last = self.lock().view().durable_end().previous();
        OpenJournal::new(self, effort, &mut None).unforked().check_digest(position, last)
    }

    /// Adds the digest to a position, so that a program can save it. The caller has ruled out a fork.
    pub(crate) fn saved_position(&self, position: Position) -> Position {
        self.add_digest(Effort::OF_CALLER, position).unwrap_or(position)
    }

    /// Works like [`saved_position`](Self::saved_position), but returns `None` if that would wait for the disk.
    pub(super) fn try_saved_position(&self, position: Position) -> Option<Position> {
        self.add_digest(Effort::OF_TASK, position).ok()
    }

    /// Works like [`saved_position`](Self::saved_position) without blocking the thread.
    pub(crate) async fn saved_position_async(self: &Arc<Self>, position: Position) -> Position {
        if let Some(saved) = self.try_saved_position(position) {
            return saved;
        }
        let shared = Arc::clone(self);
        self.workers.run(move || shared.saved_position(position)).await
    }

    fn add_digest(&self, effort: Effort, position: Position) -> Result<Position, Stop> {
        OpenJournal::new(self, effort, &mut None).unforked().add_digest(position)
    }
}
