//! Reading the files of both journals of a session.

use std::sync::Arc;

use bytes::Bytes;
use strandline_core::base::IoFailure;
use strandline_core::session::SessionJournal;
use strandline_core::{JournalName, ReadRequest};

use super::{EVENTS, INPUT};
use crate::directory::inspect::segment_reader::{SegmentReader, Target};
use crate::disk::Disk;

/// The files of both journals.
pub(super) struct SessionFiles {
    input: SegmentReader,
    events: SegmentReader,
}

impl SessionFiles {
    pub(super) fn new(disk: &Arc<dyn Disk>) -> Self {
        let files = |name| SegmentReader::new(Arc::clone(disk), target(name));
        Self { input: files(INPUT), events: files(EVENTS) }
    }

    /// Reads the requested bytes of one journal.
    pub(super) fn read(&mut self, side: SessionJournal, request: ReadRequest) -> Result<Bytes, IoFailure> {
        match side {
            SessionJournal::Input => self.input.read(request),
            SessionJournal::Events => self.events.read(request),
        }
    }
}

pub(super) fn target(name: &str) -> Target {
    Target::Journal(JournalName::own(name))
}
