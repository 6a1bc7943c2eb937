//! The segments and side files that the selections of a journal share. The events of one entity are spread over many
//! segments, and opening a file costs more than reading an event. Lookups of identities share their files
//! here too, because a batch of new events reads a few buckets from almost every such file.
//!
//! All journals together keep at most an eighth of the process's file descriptors here. A writer that runs out of them
//! closes those of its journal.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::storage::side::{SideFile, SummaryRead, large};
use strandline_core::store::Stop;
use strandline_core::{ReadError, ReadRequest, SegmentId};

use crate::directory::files::perform::Performer;
use crate::disk::failure::failed;
use crate::disk::transfer::read_full;
use crate::disk::{Access, DiskFile};
use crate::platform::open_files_max;
use crate::sync::{Locked, MutexGuard};

/// The number of such files in all journals of the process.
static KEPT: AtomicUsize = AtomicUsize::new(0);

/// Returns the error of a source that may wait for the disk, and so declines no work.
pub(crate) fn refusal(stop: Stop) -> ReadError {
    match stop {
        Stop::Refused(error) => error,
        Stop::NeedsDisk => unreachable!("this thread declines no work"),
    }
}

/// A file's share of the limit: an eighth of the files that the process may open.
struct Share;

impl Share {
    fn take(file: ReadFile) -> Option<Self> {
        static MAX: OnceLock<usize> = OnceLock::new();
        let all = *MAX.get_or_init(|| open_files_max() / 8);
        // One publish can open the identities of all segments, which must leave shares for selections.
        let max = if matches!(file, ReadFile::Side(_, SideFile::Identities)) { all / 2 } else { all };
        let add = |kept| (kept < max).then_some(kept + 1);
        KEPT.try_update(Ordering::Relaxed, Ordering::Relaxed, add).ok().map(|_| Self)
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        KEPT.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A file that selections or lookups of identities read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ReadFile {
    Segment(SegmentId),
    Side(SegmentId, SideFile),
}

/// The files that stay open for their next read.
#[derive(Default)]
pub(crate) struct ReadFiles {
    open: BTreeMap<ReadFile, (Arc<DiskFile>, Share)>,
    /// The number of removals and replacements that have begun, and that have ended. A file that was opened during
    /// one may have lost its name, and is not kept.
    begun: u64,
    ended: u64,
    is_closed: bool,
}

/// The file that one selection has read last.
pub(crate) type LastFile = Option<(SegmentId, Arc<DiskFile>)>;

impl Performer {
    /// Returns the requested bytes, or fewer at the end of the file.
    pub(crate) fn read_shared(&self, request: ReadRequest, last: &mut LastFile) -> Result<Bytes, IoFailure> {
        let known = last.take().filter(|(segment, _)| *segment == request.segment);
        let file = match known {
            Some((_, file)) => file,
            None => self.file_to_read(ReadFile::Segment(request.segment))?,
        };
        let (_, file) = last.insert((request.segment, file));
        self.read_from(file, request.offset, vec![0; request.len])
    }

    /// Returns bytes of a segment's index file. After a failure it returns none, so that the index is rebuilt.
    pub(crate) fn read_index_blocks(&self, request: ReadRequest) -> Bytes {
        self.read_side_file(SideFile::Index, request)
    }

    /// Works like [`read_index_blocks`](Self::read_index_blocks) for a summary.
    pub(crate) fn read_summary(&self, read: SummaryRead) -> Bytes {
        self.read_side_file(read.kind, read.request)
    }

    /// Returns the file with a segment's identities, or `None` if it cannot be opened.
    pub(crate) fn open_identities(&self, segment: SegmentId) -> Option<Arc<DiskFile>> {
        self.file_to_read(ReadFile::Side(segment, SideFile::Identities)).ok()
    }

    fn read_side_file(&self, kind: SideFile, request: ReadRequest) -> Bytes {
        let file = self.file_to_read(ReadFile::Side(request.segment, kind));
        let buffer = large::zeros(request.len);
        file.and_then(|file| self.read_from(&file, request.offset, buffer)).unwrap_or_default()
    }

    /// Closes a side file until it is read again, so that another file can use its share of the limit.
    pub(crate) fn close_side_file(&self, segment: SegmentId, kind: SideFile) {
        if let Some(mut files) = self.read_files_if_free() {
            files.open.remove(&ReadFile::Side(segment, kind));
        }
    }

    fn read_from(&self, file: &DiskFile, offset: u64, mut bytes: Vec<u8>) -> Result<Bytes, IoFailure> {
        let len = read_full(&*self.disk, file, offset, &mut bytes).map_err(failed(IoOperation::Read))?;
        bytes.truncate(len);
        Ok(bytes.into())
    }

    fn file_to_read(&self, wanted: ReadFile) -> Result<Arc<DiskFile>, IoFailure> {
        let files = self.read_files_if_free();
        if let Some((file, _)) = files.as_ref().and_then(|files| files.open.get(&wanted)) {
            return Ok(Arc::clone(file));
        }
        // This also releases the lock.
        let ended_before = files.map(|files| files.ended);

        let name = match wanted {
            ReadFile::Segment(segment) => self.journal.segment_file(segment),
            ReadFile::Side(segment, kind) => kind.name(&self.journal, segment),
        };
        let open = || self.disk.open(&name, Access::Read).map_err(failed(IoOperation::Open));
        let mut opened = open();
        let lacks_descriptor = opened.as_ref().is_err_and(|failure| failure.is_no_file());
        // Closing the other files waits for their lock, so it is tried only if that lock was free above.
        if lacks_descriptor && ended_before.is_some() && self.close_read_files() > 0 {
            opened = open();
        }
        let file = Arc::new(opened?);

        // The counters prevent this race:
        // 1. This thread opens the file, without the lock.
        // 2. Another thread removes or replaces the file, and finds no shared handle to close.
        // 3. This thread shares its handle of the old file.
        if let Some(mut files) = self.read_files_if_free()
            && Some(files.begun) == ended_before
            && !files.is_closed
            && let Some(share) = Share::take(wanted)
        {
            files.open.insert(wanted, (Arc::clone(&file), share));
        }
        Ok(file)
    }

    /// Never waits, because a forked process would wait for ever. The caller can open its own file instead.
    fn read_files_if_free(&self) -> Option<MutexGuard<'_, ReadFiles>> {
        self.read_files.try_lock().ok()
    }

    /// Runs a removal or a replacement of a segment or its side files. A file that stayed open would keep its space,
    /// or miss new events.
    pub(super) fn unshared<T>(&self, segment: SegmentId, change: impl FnOnce() -> T) -> T {
        let mut files = self.read_files.locked();
        files.begun += 1;
        files.open.remove(&ReadFile::Segment(segment));
        for kind in SideFile::ALL {
            files.open.remove(&ReadFile::Side(segment, kind));
        }
        drop(files);
        let result = change();
        self.read_files.locked().ended += 1;
        result
    }

    /// Closes the files, which are opened again when needed. Returns their number.
    pub(crate) fn close_read_files(&self) -> usize {
        let open = std::mem::take(&mut self.read_files.locked().open);
        open.len()
    }

    /// Keeps no file open from now on, because another writer may open the journal next.
    pub(super) fn end_read_files(&self) {
        self.read_files.locked().is_closed = true;
        self.close_read_files();
    }
}
