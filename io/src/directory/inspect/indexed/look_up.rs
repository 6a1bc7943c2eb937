//! Performs selections, and the reads of a store's request, on an inspection.

use std::borrow::Cow;
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::base::IoFailure;
use strandline_core::storage::side::IndexNeed;
use strandline_core::storage::{History, SelectionCursor, SelectionEnd};
use strandline_core::store::{LookedUp, Place, Request, Source, Stop, look_up};
use strandline_core::{EventFraming, ReadError, ReadRequest, View};

use super::IndexedInspection;
use crate::directory::files::perform::Performer;
use crate::directory::files::read_files::refusal;

struct InspectedFiles<'a> {
    view: &'a mut View<EventFraming>,
    history: Cow<'a, History>,
    performer: Performer,
    /// The seed of a rebuilt index.
    seed: u64,
}

impl IndexedInspection {
    /// Looks a request up in this view. Its positions belong to `history`. A bad index is rebuilt in memory.
    ///
    /// # Errors
    /// Fails if the result could be incomplete.
    pub fn look_up(&mut self, history: &History, request: &Request) -> Result<LookedUp, ReadError> {
        look_up(&mut self.files(Cow::Borrowed(history)), Place::Directory, request, None).map_err(refusal)
    }

    /// Iterates over the verified frames of a selection in this view. A bad index is rebuilt in memory.
    pub fn select(
        &mut self,
        mut cursor: SelectionCursor,
        end: SelectionEnd,
    ) -> impl Iterator<Item = Result<Bytes, ReadError>> {
        // A selection has no positions, so it needs no history.
        let mut files = self.files(Cow::default());
        std::iter::from_fn(move || {
            let frame = files.next_frame(&mut cursor, end).map_err(refusal);
            if frame.is_err() {
                cursor.abandon();
            }
            frame.transpose()
        })
    }

    /// The files close with the result, because an open file would keep a trimmed segment on disk.
    fn files<'a>(&'a mut self, history: Cow<'a, History>) -> InspectedFiles<'a> {
        let performer = Performer::new(Arc::clone(&self.inspection.disk), self.name.clone());
        let seed = self.options.index_events.unwrap_or_default();
        InspectedFiles { view: &mut self.inspection.view, history, performer, seed }
    }
}

impl Source for InspectedFiles<'_> {
    fn history(&self) -> &History {
        &self.history
    }

    fn with_view<R>(&mut self, step: impl FnOnce(&View<EventFraming>) -> R) -> R {
        step(self.view.for_search())
    }

    fn read(&mut self, request: ReadRequest) -> Option<Result<Bytes, IoFailure>> {
        Some(self.performer.read_shared(request, &mut None))
    }

    fn serve_index(&mut self, need: IndexNeed) -> Result<Bytes, Stop> {
        match need {
            IndexNeed::Read(request) => return Ok(self.performer.read_index_blocks(request)),
            IndexNeed::ReadSummary(read) => return Ok(self.performer.read_summary(read)),
            IndexNeed::Rebuild(bad) => {
                if let Some(mut builder) = self.view.rebuilder(bad, self.seed) {
                    self.performer.run_builder(&mut builder)?;
                    self.view.add_index(builder);
                }
            }
            IndexNeed::DiscardSummary(bad) => _ = self.view.discard_summary(bad),
            IndexNeed::Time(_) => {}
        }
        Ok(Bytes::new())
    }
}
