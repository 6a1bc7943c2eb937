//! Translates the effects that the core requests into disk operations, and defines their order.
//!
//! The simulator runs this same code on its fake disk, and simulates a crash between any two operations. So
//! it tests the order that real journals use.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;

use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::directory::ManifestState;
use strandline_core::storage::names::FileName;
use strandline_core::{Effect, JournalName, ReadRequest, SegmentId};

use crate::directory::files::manifest::{OpenManifest, unless_short};
use crate::directory::files::read_files::ReadFiles;
use crate::directory::files::side_files::SideFiles;
use crate::directory::files::spare::Spare;
use crate::disk::failure::failed;
use crate::disk::transfer::{read_full, write_all, write_zeros};
use crate::disk::{Access, Disk, DiskFile, Named};
use crate::sync::atomic::{AtomicU32, AtomicU64};
use crate::sync::{Locked, Mutex};

/// Performs the effects of one journal on a disk.
///
/// Threads may share a performer: background effects ([`Effect::is_background`]) can run at the same time as
/// others.
pub struct Performer {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) journal: JournalName,
    /// The number in the next temporary name.
    pub(crate) next_temporary: AtomicU64,
    /// A file of zeros that was prepared in advance and can become the next segment.
    pub(crate) spare: Mutex<Option<Spare>>,
    files: Mutex<OpenFiles>,
    pub(crate) read_files: Mutex<ReadFiles>,
    pub(crate) side_files: Mutex<SideFiles>,
    /// `None` if the journal was recovered without its manifest, or is closed.
    pub(crate) manifest: Mutex<Option<OpenManifest>>,
    /// The number of old copies of torn tails that were removed.
    pub(crate) copies_removed: AtomicU32,
}

impl Performer {
    /// Creates a performer for the journal with this name.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, journal: JournalName) -> Self {
        Self {
            disk,
            journal,
            next_temporary: AtomicU64::new(0),
            spare: Mutex::new(None),
            manifest: Mutex::new(None),
            files: Mutex::default(),
            read_files: Mutex::default(),
            side_files: Mutex::new(SideFiles::default()),
            copies_removed: AtomicU32::new(0),
        }
    }

    /// Performs one effect completely. [`Effect::Open`] writes the whole segment to the disk again, so
    /// [`recover`](crate::disk::recover), which knows the unproven bytes, is faster than a loop of your own.
    ///
    /// # Errors
    /// Returns the first failure and the disk operation that failed. For example, a sync that fails during a
    /// create is reported as a failed sync. Incomplete temporary files are removed if possible.
    ///
    /// # Panics
    /// Panics on [`Effect::Read`], which returns bytes. Use [`Performer::read`] for it.
    pub fn perform(&self, effect: &Effect) -> Result<(), IoFailure> {
        let result = self.perform_once(effect);
        // On a full disk, records need the space of the spare file, which only makes the next segment faster
        // to create. So remove that file, and try a failed write again.
        let is_short = result.is_err_and(|failure| failure.is_no_space());
        let has_freed_space = is_short && self.discard_spare();
        if has_freed_space && matches!(effect, Effect::Write { .. }) {
            return self.perform_once(effect);
        }

        // If file descriptors are short, close the files of selections, which only make reads faster. The effect
        // has changed no segment in this case, so it can be repeated.
        if result.is_err_and(|failure| failure.is_no_file()) && self.close_read_files() > 0 {
            return self.perform_once(effect);
        }
        result
    }

    fn perform_once(&self, effect: &Effect) -> Result<(), IoFailure> {
        match effect {
            Effect::Open { segment } => self.open_to_recover(*segment, 0..u64::MAX),
            Effect::Create { segment, head, file_len } => {
                self.create(*segment, head, *file_len)?;
                unless_short(self.note(|state| state.note_creation(*segment)))
            }
            Effect::Preallocate { segment, from, to } => self.preallocate(*segment, *from, *to),
            Effect::Write { segment, offset, data } => self.write(*segment, *offset, data),
            Effect::Sync { segment } => self.sync(*segment),
            Effect::Truncate { segment, len } => self.truncate(*segment, *len),
            Effect::SetAside { segment, offset, len } => self.set_aside(*segment, *offset, *len),
            Effect::Remove { segment, keep } => {
                unless_short(self.note(|state| state.note_removal(*segment)))?;
                self.remove(*segment, *keep)?;
                unless_short(self.note(ManifestState::note_removed))
            }
            Effect::SyncDirectory => self.sync_directory(),
            Effect::RemoveTemporaries => {
                self.remove_temporaries();
                Ok(())
            }
            Effect::Read(request) => panic!("{request:?} returns bytes; use Performer::read"),
        }
    }

    /// Reads the requested bytes into `buffer`, which must be large enough. Returns their number, which is
    /// smaller than requested only at the end of the file.
    ///
    /// # Errors
    /// Returns the failure if the segment cannot be opened or read.
    pub fn read(&self, request: ReadRequest, buffer: &mut [u8]) -> Result<usize, IoFailure> {
        let open = self.open(request.segment, Access::Read)?;
        let len = request.len.min(buffer.len());
        let (buffer, _) = buffer.split_at_mut(len);
        read_full(&*self.disk, &open.file, request.offset, buffer).map_err(failed(IoOperation::Read))
    }

    /// Returns the disk.
    #[must_use]
    pub const fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// Returns the name of the journal.
    #[must_use]
    pub const fn journal(&self) -> &JournalName {
        &self.journal
    }

    /// Closes all files. They are opened again when needed, but those of selections no longer stay open.
    pub fn close_files(&self) {
        *self.files.locked() = OpenFiles::default();
        self.end_read_files();
    }

    /// Opens the segment's file. If the file is shared through a hard or symbolic link, this replaces it with
    /// a copy before it is written. Otherwise, the write would also change the journal that shares the file.
    pub(crate) fn open(&self, segment: SegmentId, access: Access) -> Result<Arc<OpenFile>, IoFailure> {
        let mut files = self.files.locked();
        if let Some(open) = files.find(segment, access) {
            return Ok(open);
        }

        let opening = failed(IoOperation::Open);
        let name = self.journal.segment_file(segment);
        let mut file = self.disk.open(&name, access).map_err(&opening)?;
        let is_linked = |found: Option<Named>| found.is_some_and(|found| found.is_linked);
        if access == Access::ReadWrite && is_linked(self.disk.look_up(&name, &file).map_err(&opening)?) {
            files.forget(segment);
            self.unshared(segment, || self.replace_by_copy(file, &name))?;
            file = self.disk.open(&name, access).map_err(&opening)?;
        }
        Ok(files.insert(OpenFile { segment, access, name, file }))
    }

    /// Performs [`Effect::Open`] for a segment in which only the `unproven` bytes may have met a failed sync.
    pub(crate) fn open_to_recover(&self, segment: SegmentId, unproven: Range<u64>) -> Result<(), IoFailure> {
        let open = self.open(segment, Access::ReadWrite)?;
        match self.disk.write_through(&open.file, unproven) {
            Err(error) if error.kind() == ErrorKind::Unsupported => drop(open),
            written => return written.map_err(failed(IoOperation::Write)),
        }

        // The blocks of a copy are new, so none of them has met a failure.
        self.files.locked().forget(segment);
        // On a full disk, the copy needs the space of a spare that a crash has left.
        self.remove_temporaries();
        let name = self.journal.segment_file(segment);
        let file = self.disk.open(&name, Access::Read).map_err(failed(IoOperation::Open))?;
        self.unshared(segment, || self.replace_by_copy(file, &name))?;
        self.open(segment, Access::ReadWrite).map(drop)
    }

    /// Opens the segment's file for a change at `offset`, and checks that the file still has its name. The
    /// check adds one system call to each write.
    fn open_to_change(
        &self,
        operation: IoOperation,
        segment: SegmentId,
        offset: u64,
    ) -> Result<Arc<OpenFile>, IoFailure> {
        let open = self.open(segment, Access::ReadWrite)?;
        self.check_in_place(operation, &open, offset)?;
        Ok(open)
    }

    /// Fails if the file was deleted, moved, replaced, or truncated to less than `len` bytes. No reader would
    /// find new records in such a file, and another journal may use it now. Other errors of the check are
    /// ignored, because they prove nothing about the file.
    fn check_in_place(&self, operation: IoOperation, open: &OpenFile, len: u64) -> Result<(), IoFailure> {
        match self.disk.look_up(&open.name, &open.file).map_err(failed(operation)) {
            Ok(found) if found.is_some_and(|found| found.len >= len) => Ok(()),
            Ok(_) => Err(IoFailure::new(operation, IoCause::FileRemoved)),
            Err(failure) if failure.cause == IoCause::DirectoryRemoved => Err(failure),
            Err(_) => Ok(()),
        }
    }

    fn create(&self, segment: SegmentId, head: &[u8], file_len: u64) -> Result<(), IoFailure> {
        let target = self.journal.segment_file(segment);
        self.check_free(segment, &target)?;

        // Do not use the spare file if another program has removed, renamed or linked it.
        let is_sound = |spare: &Spare| {
            let found = self.disk.look_up(&spare.name, &spare.file);
            found.is_ok_and(|found| found.is_some_and(|found| !found.is_linked))
        };
        let (temporary, file, zeros_to) = match self.take_spare().filter(is_sound) {
            Some(spare) => (spare.name, spare.file, spare.len),
            None => {
                let (name, file) = self.create_temporary(&target)?;
                (name, file, 0)
            }
        };

        let filled = self.fill_head(&file, head, zeros_to, file_len);
        let placed = filled.and_then(|()| self.place(segment, &temporary, &target));
        placed.inspect_err(|_| self.remove_leftover(&temporary))?;
        // The file now has its final name, so it must not be removed after a later failure.
        self.files.locked().insert(OpenFile { segment, access: Access::ReadWrite, name: target, file });
        self.sync_directory()
    }

    /// Renames a new segment to its final name. Windows does not replace an open file, so an old one is closed first.
    fn place(&self, segment: SegmentId, temporary: &str, target: &str) -> Result<(), IoFailure> {
        let was_open = self.files.locked().forget(segment);
        let renamed = self.disk.rename(temporary, target).map_err(failed(IoOperation::Rename));
        if was_open && renamed.is_err() {
            // The next attempt may replace only a file that is open: see `check_free`.
            let _ = self.open(segment, Access::Read);
        }
        renamed
    }

    /// Fails if another program has created a file with this name, because it may contain missing records. An
    /// empty file may be replaced. A file that recovery has read may be replaced too, because the core
    /// requests this only if the file contains no records.
    fn check_free(&self, segment: SegmentId, name: &str) -> Result<(), IoFailure> {
        if self.files.locked().find(segment, Access::Read).is_some() {
            return Ok(());
        }
        let opening = failed(IoOperation::Open);
        let len = match self.disk.open(name, Access::Read) {
            Ok(file) => self.disk.len(&file).map_err(&opening)?,
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            Err(error) => return Err(opening(error)),
        };
        if len == 0 { Ok(()) } else { Err(IoFailure::new(IoOperation::Rename, IoCause::AlreadyExists)) }
    }

    /// Writes `head` to a new file, fills the file with zeros up to `file_len`, and syncs it. A spare file
    /// already consists of `zeros_to` zero bytes; for any other file, `zeros_to` is 0.
    ///
    /// If there is no space for the zeros, the file ends after the head. The zeros only make later syncs
    /// faster, and the remaining space is needed for records.
    fn fill_head(&self, file: &DiskFile, head: &[u8], zeros_to: u64, file_len: u64) -> Result<(), IoFailure> {
        let disk = &*self.disk;
        let head_end = head.len() as u64;
        let file_end = file_len.max(head_end);
        write_all(disk, file, 0, head)?;

        let zeros_from = zeros_to.max(head_end);
        let zeros = write_zeros(disk, file, zeros_from, file_end);
        let end = match zeros {
            Err(failure) if failure.is_no_space() => head_end,
            zeros => zeros.map(|()| file_end)?,
        };
        if end < zeros_to.max(file_end) {
            disk.set_len(file, end).map_err(failed(IoOperation::Truncate))?;
        }
        disk.sync(file).map_err(failed(IoOperation::Sync))
    }

    fn preallocate(&self, segment: SegmentId, from: u64, to: u64) -> Result<(), IoFailure> {
        // Do not check the length: the file may end before `from`, because earlier zeros did not fit on the
        // disk.
        let open = self.open_to_change(IoOperation::Write, segment, 0)?;
        write_zeros(&*self.disk, &open.file, from, to)
    }

    fn write(&self, segment: SegmentId, offset: u64, data: &[u8]) -> Result<(), IoFailure> {
        let open = self.open_to_change(IoOperation::Write, segment, offset)?;
        write_all(&*self.disk, &open.file, offset, data)
    }

    fn sync(&self, segment: SegmentId) -> Result<(), IoFailure> {
        let open = self.open(segment, Access::ReadWrite)?;
        self.disk.sync(&open.file).map_err(failed(IoOperation::Sync))?;
        self.check_in_place(IoOperation::Sync, &open, 0)
    }

    fn truncate(&self, segment: SegmentId, len: u64) -> Result<(), IoFailure> {
        let open = self.open_to_change(IoOperation::Truncate, segment, len)?;
        self.disk.set_len(&open.file, len).map_err(failed(IoOperation::Truncate))
    }

    fn remove(&self, segment: SegmentId, keep: bool) -> Result<(), IoFailure> {
        self.files.locked().forget(segment);
        self.remove_side_files(segment);
        let name = self.journal.segment_file(segment);
        let remove = || if keep { self.keep_old(segment, &name) } else { self.disk.remove(&name) };
        let removed = self.unshared(segment, remove);
        match removed.map_err(failed(IoOperation::Remove)) {
            // A missing file counts as removed, but only a sync makes its removal durable.
            Err(failure) if failure.cause != IoCause::NotFound => Err(failure),
            _ => self.sync_directory(),
        }
    }

    /// Renames a trimmed segment. Never replaces an earlier file.
    fn keep_old(&self, segment: SegmentId, name: &str) -> io::Result<()> {
        let old = FileName::Kept(self.journal.clone(), segment).to_string();
        match self.disk.open(&old, Access::Read) {
            // The segment was copied back from that file.
            Ok(kept) if self.is_whole_copy(&self.disk.open(name, Access::Read)?, &kept) => {
                self.disk.remove(name)
            }
            Ok(_) => Err(ErrorKind::AlreadyExists.into()),
            Err(error) if error.kind() == ErrorKind::NotFound => self.disk.rename(name, &old),
            Err(error) => Err(error),
        }
    }

    pub(crate) fn sync_directory(&self) -> Result<(), IoFailure> {
        self.disk.sync_directory().map_err(failed(IoOperation::SyncDirectory))
    }

    /// Removes temporary files if possible. A remaining file only costs space, and the next open tries again.
    fn remove_temporaries(&self) {
        self.discard_spare();
        self.disk.sweep();
        let entries = self.disk.list().unwrap_or_default();
        self.find_side_files(&entries);
        for entry in entries {
            if entry.is_file && FileName::of(&entry.name).is_temporary_of(&self.journal) {
                self.remove_leftover(&entry.name);
            }
        }
    }

    /// Removes a temporary file if possible.
    pub(crate) fn remove_leftover(&self, temporary: &str) {
        // A failure is ignored, because a remaining file only costs space until the next open removes it.
        let _ = self.disk.remove(temporary);
    }
}

/// The maximum number of open segment files. It is enough for the active segment, the previous one, and the
/// segments of a reader.
const OPEN_FILES_MAX: usize = 4;

/// A small cache of open segment files, so that the journal does not open the active segment for each write.
/// The most recently used file is last.
#[derive(Default)]
pub(crate) struct OpenFiles {
    files: Vec<Arc<OpenFile>>,
}

/// An open segment file.
pub(crate) struct OpenFile {
    pub(crate) segment: SegmentId,
    pub(crate) access: Access,
    pub(crate) name: String,
    pub(crate) file: DiskFile,
}

impl OpenFiles {
    /// Returns the segment's file if it is open with at least this access. Do not open a written file a
    /// second time. If the system later fails to store the written bytes, it reports this only through
    /// handles that were already open.
    pub(crate) fn find(&mut self, segment: SegmentId, access: Access) -> Option<Arc<OpenFile>> {
        let index = self.files.iter().position(|open| {
            open.segment == segment && (open.access == Access::ReadWrite || open.access == access)
        })?;
        // This moves the file to the end and keeps the order of the others.
        let from_here = self.files.get_mut(index..)?;
        from_here.rotate_left(1);
        from_here.last().map(Arc::clone)
    }

    /// Adds an open file. It replaces the file of the same segment.
    pub(crate) fn insert(&mut self, file: OpenFile) -> Arc<OpenFile> {
        self.forget(file.segment);
        if self.files.len() == OPEN_FILES_MAX {
            // Close a file that is open for reading, if possible. `find` explains why a written file should
            // stay open.
            let evicted = self.files.iter().position(|open| open.access == Access::Read).unwrap_or(0);
            self.files.remove(evicted);
        }
        let file = Arc::new(file);
        self.files.push(Arc::clone(&file));
        file
    }

    /// Closes the segment's file. Returns whether it was open.
    pub(crate) fn forget(&mut self, segment: SegmentId) -> bool {
        let before = self.files.len();
        self.files.retain(|open| open.segment != segment);
        self.files.len() < before
    }
}
