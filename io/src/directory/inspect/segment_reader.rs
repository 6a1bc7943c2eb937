//! Reads the segments of a journal, or a single file, for one reader.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::storage::ScanStep;
use strandline_core::{Framing, JournalName, ReadRequest, Report, View};

use crate::directory::files::perform::{OpenFile, OpenFiles, Performer};
use crate::disk::failure::failed;
use crate::disk::transfer::read_full;
use crate::disk::{Access, Disk};

/// A read up to this length gets a buffer of its own size.
const SHORT_LEN: usize = ReadRequest::LEN_MAX / 2;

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
    /// The buffer of the last read, and another one for the time in which a batch still refers to the first.
    buffers: [Bytes; 2],
}

impl SegmentReader {
    pub(crate) fn new(disk: Arc<dyn Disk>, target: Target) -> Self {
        Self { disk, target, files: OpenFiles::default(), buffers: Default::default() }
    }

    /// Returns a reader of the performer's journal.
    pub(crate) fn of(performer: &Performer) -> Self {
        Self::new(Arc::clone(performer.disk()), Target::Journal(performer.journal().clone()))
    }

    /// Returns the requested bytes, or fewer at the end of the file.
    pub(crate) fn read(&mut self, request: ReadRequest) -> Result<Bytes, IoFailure> {
        let len = self.peek(request)?.len();
        let [buffer, _] = &mut self.buffers;
        Ok(match request.len {
            // An event that the caller keeps would keep the whole buffer.
            ..=SHORT_LEN => Bytes::copy_from_slice(&buffer[..len]),
            // The buffer of a long frame can take 16 MiB.
            _ if buffer.len() > ReadRequest::LEN_MAX => std::mem::take(buffer).slice(..len),
            _ => buffer.slice(..len),
        })
    }

    /// Works like [`read`](Self::read) for a caller that does not keep the bytes. The reader reuses the
    /// buffer, however large it is.
    pub(crate) fn peek(&mut self, request: ReadRequest) -> Result<&[u8], IoFailure> {
        let ReadRequest { segment, offset, len } = request;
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

        let [last, other] = &mut self.buffers;
        if !last.is_unique() {
            std::mem::swap(last, other);
        }
        let mut buffer = match std::mem::take(last).try_into_mut() {
            Ok(buffer) if buffer.len() >= len => buffer,
            _ => BytesMut::zeroed(if len > SHORT_LEN { len.max(ReadRequest::LEN_MAX) } else { len }),
        };

        let read = read_full(&*self.disk, &open.file, offset, &mut buffer[..len]);
        *last = buffer.freeze();
        let read_len = read.map_err(failed(IoOperation::Read))?;
        Ok(&last[..read_len])
    }

    /// Performs all reads of a scan.
    pub(crate) fn run_scan<F: Framing>(&mut self, mut step: ScanStep<F>) -> (View<F>, Report) {
        loop {
            step = match step {
                ScanStep::Read(request, scan) => scan.resume(self.peek(request)),
                ScanStep::Done(view, report) => return (*view, *report),
            };
        }
    }

    /// Closes all files. The next read opens them again by name, in case they were replaced.
    pub(crate) fn close_files(&mut self) {
        self.files = OpenFiles::default();
    }

    /// Leaves this reader without files and buffers, and returns a reader that has them.
    pub(crate) fn take(&mut self) -> Self {
        let empty = Self::new(Arc::clone(&self.disk), self.target.clone());
        std::mem::replace(self, empty)
    }

    /// Closes all files and frees the buffers, because the reader may be idle for long.
    pub(crate) fn release(&mut self) {
        self.files = OpenFiles::default();
        self.buffers = Default::default();
    }
}
