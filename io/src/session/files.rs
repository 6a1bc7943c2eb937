//! Reading the files of both journals of a session.

use std::sync::Arc;

use bytes::Bytes;
use strandline_core::session::SessionJournal;
use strandline_core::{IoFailure, ReadRequest};

use crate::disk::Disk;
use crate::store::inspect::segment_reader::{ReadBuffer, SegmentReader, Target};

/// The files of both journals.
pub(super) struct SessionFiles {
    input: Files,
    events: Files,
}

struct Files {
    segments: SegmentReader,
    /// Two buffers that are filled alternately, because the previous read may still be in use.
    buffers: [ReadBuffer; 2],
}

impl SessionFiles {
    pub(super) fn new(disk: &Arc<dyn Disk>, input: Target, events: Target) -> Self {
        let files = |target| Files {
            segments: SegmentReader::new(Arc::clone(disk), target),
            buffers: [ReadBuffer::default(), ReadBuffer::default()],
        };
        Self { input: files(input), events: files(events) }
    }

    /// Reads the requested bytes of one journal.
    pub(super) fn read(&mut self, side: SessionJournal, request: ReadRequest) -> Result<Bytes, IoFailure> {
        let Files { segments, buffers } = match side {
            SessionJournal::Input => &mut self.input,
            SessionJournal::Events => &mut self.events,
        };
        buffers.swap(0, 1);
        let [buffer, _] = buffers;
        buffer.fill(request.len, |buffer| segments.read(request, buffer))
    }
}
