//! Checks a position from a cluster, which has a digest of its event instead of a history.
//!
//! That takes a read, which no step under the journal's lock may do. So each call first exchanges such a position for
//! the journal's own position of the same event.

use std::sync::Arc;

use strandline_core::store::{Place, Read, Request, is_cursor, look_up};
use strandline_core::{EventFraming, Position, ReadError, Seq};

use crate::directory::files::read_files::refusal;
use crate::journal::read::reader::forked;
use crate::journal::read::source::OpenJournal;
use crate::journal::shared::Shared;
use crate::threads::effort::Effort;

impl Shared<EventFraming> {
    /// Whether only its event can show that a position fits. A history can look like a digest by chance.
    pub(super) fn needs_event(&self, position: Position) -> bool {
        is_cursor(position) && self.history.resume(position, Seq::LAST).is_err()
    }

    /// Checks a digest, and returns the position with the journal's history. Returns any other position unchecked.
    pub(crate) fn own_position(self: &Arc<Self>, position: Position) -> Result<Position, ReadError> {
        if !self.needs_event(position) {
            return Ok(position);
        }
        self.process.check().map_err(|_| forked(Seq::ZERO))?;
        self.ensure_index()?;

        let request = Request::reading(vec![Read::checking(position)]);
        let mut file = None;
        let mut journal = OpenJournal::new(self, Effort::OF_CALLER, &mut file).unforked();
        look_up(&mut journal, Place::Directory, &request, None).map_err(refusal)?;
        // The lookup has found the event among the durable ones.
        Ok(self.history.position(position.seq(), position.seq()))
    }

    /// Works like [`own_position`](Self::own_position) without blocking the thread.
    pub(crate) async fn own_position_async(
        self: &Arc<Self>,
        position: Position,
    ) -> Result<Position, ReadError> {
        if !self.needs_event(position) {
            return Ok(position);
        }
        self.process.check().map_err(|_| forked(Seq::ZERO))?;
        self.ensure_index_on_worker().await?;
        let shared = Arc::clone(self);
        self.workers.run(move || shared.own_position(position)).await
    }
}
