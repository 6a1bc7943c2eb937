//! The files of a journal besides its segments: temporary files, and copies of torn tails.
//!
//! A torn tail is an incomplete write that a crash left at the end of a segment. Recovery copies these bytes
//! before it truncates them, because in rare cases they are corrupt records. The copy is small and allows a
//! user to examine them.
//!
//! Each file is written with a temporary name, and gets its final name after it is complete and synced.

use std::io::ErrorKind;

use strandline_core::SegmentId;
use strandline_core::base::{IoFailure, IoOperation};
use strandline_core::storage::names::{FileName, TornCopy};

use crate::directory::files::perform::Performer;
use crate::disk::failure::failed;
use crate::disk::transfer::FileRange;
use crate::disk::{Access, DiskFile, Entry};
use crate::sync::atomic::Ordering;

impl Performer {
    /// Creates a file with a temporary name for `target`. Skips the names of files that an earlier run has
    /// left.
    pub(crate) fn create_temporary(&self, target: &str) -> Result<(String, DiskFile), IoFailure> {
        loop {
            let n = self.next_temporary.fetch_add(1, Ordering::Relaxed);
            let name = FileName::Temporary(target, n).to_string();
            match self.disk.create(&name) {
                Ok(file) => return Ok((name, file)),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(failed(IoOperation::Open)(error)),
            }
        }
    }

    /// Copies bytes of a segment into a separate file, before recovery truncates them. If a crash prevents
    /// the truncation, the next recovery requests the same copy again. So an identical copy is reused. A copy
    /// with other bytes comes from an earlier torn tail at the same offset, and is retained.
    pub(crate) fn set_aside(&self, segment: SegmentId, offset: u64, len: u64) -> Result<(), IoFailure> {
        let open = self.open(segment, Access::Read)?;
        let range = FileRange { disk: &*self.disk, file: &open.file, offset, len };
        let copies = self.torn_copies()?;

        let mut next = TornCopy { segment, offset, k: 0 };
        for (copy, _) in copies.iter().filter(|(copy, _)| (copy.segment, copy.offset) == (segment, offset)) {
            let name = self.torn_file(*copy);
            let existing = self.disk.open(&name, Access::Read).map_err(failed(IoOperation::Open))?;
            if self.is_copy(&range, &existing)? {
                return self.sync_directory();
            }
            next.k = copy.k + 1;
        }

        let name = self.torn_file(next);
        let temporary = self.copy_range(&range, &name)?;
        self.place_copy(&temporary, &name)?;
        self.remove_older_copies(&copies, len);
        Ok(())
    }

    /// Returns the number of older copies that were removed to make room for newer ones.
    pub(crate) fn copies_removed(&self) -> u32 {
        self.copies_removed.load(Ordering::Relaxed)
    }

    fn torn_file(&self, copy: TornCopy) -> String {
        FileName::Torn(self.journal.clone(), copy).to_string()
    }

    /// Lists the existing copies, oldest first, with their lengths in bytes.
    fn torn_copies(&self) -> Result<Vec<(TornCopy, u64)>, IoFailure> {
        let entries = self.disk.list().map_err(failed(IoOperation::List))?;
        let copy = |entry: &Entry| match FileName::of(&entry.name) {
            FileName::Torn(journal, copy) if journal == self.journal => Some((copy, entry.len)),
            _ => None,
        };
        let mut copies: Vec<_> = entries.iter().filter(|entry| entry.is_file).filter_map(copy).collect();
        copies.sort_unstable();
        Ok(copies)
    }

    /// Removes the oldest copies to make room for a new one of `len` bytes. A failure is harmless, because
    /// the next call tries again.
    fn remove_older_copies(&self, copies: &[(TornCopy, u64)], len: u64) {
        for copy in TornCopy::superfluous(copies, len) {
            if self.disk.remove(&self.torn_file(copy)).is_ok() {
                self.copies_removed.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Replaces `file`, which has this name, with a copy.
    pub(crate) fn replace_by_copy(&self, file: DiskFile, name: &str) -> Result<(), IoFailure> {
        let temporary = self.copy_range(&self.whole(&file)?, name)?;
        // Windows does not replace an open file.
        drop(file);
        self.place_copy(&temporary, name)
    }

    /// Makes a durable copy under a temporary name for `name`, and returns that name.
    fn copy_range(&self, range: &FileRange<'_>, name: &str) -> Result<String, IoFailure> {
        let (temporary, copy) = self.create_temporary(name)?;
        let copied = range.copy_to(&*self.disk, &copy);
        let synced = copied.and_then(|()| self.disk.sync(&copy).map_err(failed(IoOperation::Sync)));
        synced.inspect_err(|_| self.remove_leftover(&temporary))?;
        Ok(temporary)
    }

    fn place_copy(&self, temporary: &str, name: &str) -> Result<(), IoFailure> {
        let renamed = self.disk.rename(temporary, name).map_err(failed(IoOperation::Rename));
        renamed.inspect_err(|_| self.remove_leftover(temporary))?;
        self.sync_directory()
    }

    /// Whether two files are readable and have the same bytes.
    pub(crate) fn is_whole_copy(&self, file: &DiskFile, copy: &DiskFile) -> bool {
        self.whole(file).and_then(|whole| self.is_copy(&whole, copy)) == Ok(true)
    }

    fn is_copy(&self, range: &FileRange<'_>, copy: &DiskFile) -> Result<bool, IoFailure> {
        if self.whole(copy)?.len != range.len {
            return Ok(false);
        }
        let compared = range.is_in(&*self.disk, copy)?;
        compared.map_err(failed(IoOperation::Read))
    }

    fn whole<'a>(&'a self, file: &'a DiskFile) -> Result<FileRange<'a>, IoFailure> {
        let len = self.disk.len(file).map_err(failed(IoOperation::Read))?;
        Ok(FileRange { disk: &*self.disk, file, offset: 0, len })
    }
}
