//! Reads the segments of a journal, or a single file, for one reader.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use strandline_core::{IoFailure, IoOperation, JournalName, ReadRequest};

use crate::disk::failure::failed;
use crate::disk::transfer::read_full;
use crate::disk::{Access, Disk};
use crate::store::files::perform::{OpenFile, OpenFiles};

/// The files to read: the segments of a journal, or a single file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// All segments of the journal with this name.
    Journal(JournalName),
    /// The file with this name: a segment, or a file of events without a sequence number in its name, such as
    /// `event-journal.bin`.
    File(String),
}

/// Reads segments for one reader. It has its own read-only file handles. So it can finish reading an open
/// segment even after a trim has removed the file.
pub(crate) struct SegmentReader {
    disk: Arc<dyn Disk>,
    target: Target,
    files: OpenFiles,
}

impl SegmentReader {
    pub(crate) const fn new(disk: Arc<dyn Disk>, target: Target) -> Self {
        Self { disk, target, files: OpenFiles::new() }
    }

    /// Reads the requested bytes into `buffer`. Returns their number, which is smaller than requested only at
    /// the end of the file.
    pub(crate) fn read(&mut self, request: ReadRequest, buffer: &mut [u8]) -> Result<usize, IoFailure> {
        let segment = request.segment;
        let open = match self.files.find(segment, Access::Read) {
            Some(open) => open,
            None => {
                let name = match &self.target {
                    Target::Journal(journal) => journal.segment_file(segment),
                    Target::File(name) => name.clone(),
                };
                let access = Access::Read;
                let file = self.disk.open(&name, access).map_err(failed(IoOperation::Open))?;
                self.files.insert(OpenFile { segment, access, name, file })
            }
        };
        let len = request.len.min(buffer.len());
        let (buffer, _) = buffer.split_at_mut(len);
        read_full(&*self.disk, &open.file, request.offset, buffer).map_err(failed(IoOperation::Read))
    }

    /// Closes all files. The next read opens them again by name, in case they were replaced.
    pub(crate) fn close_files(&mut self) {
        self.files = OpenFiles::new();
    }
}

/// A read buffer that is reused once no batch refers to it.
#[derive(Default)]
pub(crate) struct ReadBuffer {
    last: Bytes,
}

impl ReadBuffer {
    /// Calls `read` with a buffer of `len` bytes. Returns the bytes that were read.
    pub(crate) fn fill(
        &mut self,
        len: usize,
        read: impl FnOnce(&mut [u8]) -> Result<usize, IoFailure>,
    ) -> Result<Bytes, IoFailure> {
        let mut buffer = match std::mem::take(&mut self.last).try_into_mut() {
            Ok(buffer) if buffer.len() >= len => buffer,
            // A batch still uses the last buffer, or a long frame does not fit into it.
            _ => BytesMut::zeroed(len.max(ReadRequest::LEN_MAX)),
        };
        let n = read(buffer.get_mut(..len).unwrap_or_default())?;
        let whole = buffer.freeze();
        let filled = whole.slice(..n.min(len));
        // Do not keep the larger buffer of a long frame, because it can take 16 MiB.
        if whole.len() == ReadRequest::LEN_MAX {
            self.last = whole;
        }
        Ok(filled)
    }
}
