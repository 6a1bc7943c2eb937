//! The files of a journal besides its segments: temporary files, and copies of torn tails.
//!
//! A torn tail is an incomplete write that a crash left at the end of a segment. Recovery copies these bytes
//! before it truncates them, because in rare cases they are corrupt records. The copy is small and allows a
//! user to examine them. Only the newest copies are retained, so that repeated power losses do not fill the
//! disk.
//!
//! Each file is written with a temporary name, and gets its final name after it is complete and synced:
//!
//! | file | name | temporary name |
//! |---|---|---|
//! | segment | `{name}-{first_seq:020}.seg` | `{segment}.new-{n}` |
//! | trimmed segment, if kept | `{segment}.old` | none, because the segment is renamed |
//! | copy of a torn tail | `{segment}.torn-{offset}`, `.torn-{offset}.{k}` | the same with `.new-{n}` |
//! | spare segment | none until it becomes a segment | `{name}.spare.new-{n}` |
//!
//! The number `{n}` makes each temporary name unique. The number `{k}` distinguishes copies with the same
//! offset. A spare segment is a file of zeros that is prepared in advance.
//!
//! A temporary name never ends in `.seg`, so the file is not mistaken for a segment. It contains the
//! journal's name, so that other journals in the directory do not remove the file.

use std::io::ErrorKind;

use strandline_core::directory::Manifest;
use strandline_core::{FileKind, IoCause, IoFailure, IoOperation, JournalName, ReadRequest, SegmentId};

use crate::disk::failure::failed;
use crate::disk::transfer::{read_full, write_all};
use crate::disk::{Access, Disk, DiskFile, Entry};
use crate::store::files::perform::{OLD, Performer};
use crate::sync::atomic::{AtomicU64, Ordering};

const TEMPORARY: &str = ".new-";
const TORN: &str = ".torn-";

/// Generates the temporary names of one journal.
#[derive(Debug, Default)]
pub(crate) struct Temporaries {
    next: AtomicU64,
}

impl Temporaries {
    /// Creates a file with a temporary name for `target`. Skips the names of files that an earlier run has
    /// left.
    pub(crate) fn create(&self, disk: &dyn Disk, target: &str) -> Result<(String, DiskFile), IoFailure> {
        loop {
            let n = self.next.fetch_add(1, Ordering::Relaxed);
            let name = format!("{target}{TEMPORARY}{n}");
            match disk.create(&name) {
                Ok(file) => return Ok((name, file)),
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {}
                Err(error) => return Err(failed(IoOperation::Open)(error)),
            }
        }
    }
}

/// Returns whether this is a trimmed segment that was kept, of any journal.
pub(crate) fn is_old(file: &str) -> bool {
    file.strip_suffix(OLD).is_some_and(|name| matches!(FileKind::of(name), FileKind::Segment { .. }))
}

/// Returns the name from which the temporary names of spare segments are derived.
pub(crate) fn spare_target(journal: &JournalName) -> String {
    format!("{journal}.spare")
}

/// The copy of a torn tail, as its file name describes it. The derived order is from old to new. A journal
/// only grows, so a later torn tail has a higher segment, offset or `k`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TornCopy {
    pub(crate) segment: SegmentId,
    /// The offset at which the tail began.
    pub(crate) offset: u64,
    /// Distinguishes copies with the same segment and offset: 0 for the first one, 1 for the next.
    pub(crate) k: u64,
}

impl TornCopy {
    pub(crate) fn file(&self, journal: &JournalName) -> String {
        let Self { segment, offset, k } = *self;
        let segment_file = journal.segment_file(segment);
        match k {
            0 => format!("{segment_file}{TORN}{offset}"),
            _ => format!("{segment_file}{TORN}{offset}.{k}"),
        }
    }

    /// Parses a file name. Returns `None` if it does not name a copy of this journal.
    pub(crate) fn parse(file: &str, journal: &JournalName) -> Option<Self> {
        let (segment_file, place) = file.rsplit_once(TORN)?;
        let (offset, k) = place.split_once('.').unwrap_or((place, "0"));
        let segment = segment_of(segment_file, journal)?;
        Some(Self { segment, offset: number(offset)?, k: number(k)? })
    }
}

/// Whether `file` is a temporary file of this journal.
pub(crate) fn is_temporary_of(file: &str, journal: &JournalName) -> bool {
    let Some((target, n)) = file.rsplit_once(TEMPORARY) else { return false };
    let is_target = target == spare_target(journal)
        || target == Manifest::file_name(journal)
        || segment_of(target, journal).is_some()
        || TornCopy::parse(target, journal).is_some();
    is_target && number(n).is_some()
}

fn segment_of(file: &str, journal: &JournalName) -> Option<SegmentId> {
    match FileKind::of(file) {
        FileKind::Segment { journal: of, segment } if of == *journal => Some(segment),
        _ => None,
    }
}

fn number(digits: &str) -> Option<u64> {
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok())?
}

/// The maximum number of copies of torn tails that a journal retains.
const COPIES_MAX: u32 = 8;
/// The maximum total size of these copies, in bytes. The newest copy is retained even if it is larger.
const COPIES_BYTES_MAX: u64 = 1024 * 1024;

/// A range of a file.
struct FileRange<'a> {
    file: &'a DiskFile,
    offset: u64,
    len: u64,
}

impl Performer {
    /// Copies bytes of a segment into a separate file, before recovery truncates them. If a crash prevents
    /// the truncation, the next recovery requests the same copy again. So an identical copy is reused. A copy
    /// with other bytes comes from an earlier torn tail at the same offset, and is retained.
    pub(crate) fn set_aside(&self, segment: SegmentId, offset: u64, len: u64) -> Result<(), IoFailure> {
        let open = self.open(segment, Access::Read)?;
        let range = FileRange { file: &open.file, offset, len };
        let copies = self.torn_copies()?;
        let mut next = TornCopy { segment, offset, k: 0 };
        for (copy, _) in copies.iter().filter(|(copy, _)| (copy.segment, copy.offset) == (segment, offset)) {
            let name = copy.file(&self.journal);
            let existing = self.disk.open(&name, Access::Read).map_err(failed(IoOperation::Open))?;
            if self.is_copy(&range, &existing)? {
                return self.sync_directory();
            }
            next.k = copy.k + 1;
        }
        let name = next.file(&self.journal);
        self.place_copy(&self.copy_range(&range, &name)?, &name)?;
        self.remove_older_copies(&copies, len);
        Ok(())
    }

    /// Returns the number of older copies that were removed to make room for newer ones.
    pub(crate) fn copies_removed(&self) -> u32 {
        self.copies_removed.load(Ordering::Relaxed)
    }

    /// Lists the existing copies, oldest first, with their lengths in bytes.
    fn torn_copies(&self) -> Result<Vec<(TornCopy, u64)>, IoFailure> {
        let entries = self.disk.list().map_err(failed(IoOperation::List))?;
        let copy = |entry: &Entry| Some((TornCopy::parse(&entry.name, &self.journal)?, entry.len));
        let mut copies: Vec<_> = entries.iter().filter(|entry| entry.is_file).filter_map(copy).collect();
        copies.sort_unstable();
        Ok(copies)
    }

    /// Removes the oldest copies to make room for a new one of `len` bytes. A failure is harmless, because
    /// the next call tries again.
    fn remove_older_copies(&self, copies: &[(TornCopy, u64)], len: u64) {
        let (mut count, mut bytes) = (1, len);
        for (copy, len) in copies.iter().rev() {
            count += 1;
            bytes = bytes.saturating_add(*len);
            let superfluous = count > COPIES_MAX || bytes > COPIES_BYTES_MAX;
            if superfluous && self.disk.remove(&copy.file(&self.journal)).is_ok() {
                self.copies_removed.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Replaces `file`, which has this name, with a copy.
    pub(crate) fn replace_by_copy(&self, file: DiskFile, name: &str) -> Result<(), IoFailure> {
        let len = self.disk.len(&file).map_err(failed(IoOperation::Read))?;
        let temporary = self.copy_range(&FileRange { file: &file, offset: 0, len }, name)?;
        // Windows does not replace an open file.
        drop(file);
        self.place_copy(&temporary, name)
    }

    /// Makes a durable copy under a temporary name for `name`, and returns that name.
    fn copy_range(&self, range: &FileRange<'_>, name: &str) -> Result<String, IoFailure> {
        let (temporary, copy) = self.temporaries.create(&*self.disk, name)?;
        self.for_each_chunk(range, |offset, bytes| {
            write_all(&*self.disk, &copy, offset, bytes).map_err(failed(IoOperation::Write))?;
            Ok(true)
        })
        .and_then(|_| self.disk.sync(&copy).map_err(failed(IoOperation::Sync)))
        .inspect_err(|_| self.remove_leftover(&temporary))?;
        Ok(temporary)
    }

    fn place_copy(&self, temporary: &str, name: &str) -> Result<(), IoFailure> {
        let renamed = self.disk.rename(temporary, name).map_err(failed(IoOperation::Rename));
        renamed.inspect_err(|_| self.remove_leftover(temporary))?;
        self.sync_directory()
    }

    /// Whether two files are readable and have the same bytes.
    pub(crate) fn is_whole_copy(&self, file: &DiskFile, copy: &DiskFile) -> bool {
        self.disk
            .len(file)
            .is_ok_and(|len| self.is_copy(&FileRange { file, offset: 0, len }, copy) == Ok(true))
    }

    fn is_copy(&self, range: &FileRange<'_>, copy: &DiskFile) -> Result<bool, IoFailure> {
        let reading = IoOperation::Read;
        if self.disk.len(copy).map_err(failed(reading))? != range.len {
            return Ok(false);
        }
        let mut theirs = Vec::new();
        self.for_each_chunk(range, |offset, ours| {
            theirs.resize(ours.len(), 0);
            let n = read_full(&*self.disk, copy, offset, &mut theirs).map_err(failed(reading))?;
            Ok(theirs.get(..n) == Some(ours))
        })
    }

    /// Calls `visit` with each chunk of the range and its offset within the range, in order. Stops when
    /// `visit` returns false.
    fn for_each_chunk(
        &self,
        range: &FileRange<'_>,
        mut visit: impl FnMut(u64, &[u8]) -> Result<bool, IoFailure>,
    ) -> Result<bool, IoFailure> {
        let chunk = usize::try_from(range.len).unwrap_or(usize::MAX).min(ReadRequest::LEN_MAX);
        let mut buffer = vec![0; chunk];
        let mut done = 0;
        while done < range.len {
            let len = usize::try_from(range.len - done).unwrap_or(usize::MAX).min(chunk);
            let (piece, _) = buffer.split_at_mut(len);
            let n = read_full(&*self.disk, range.file, range.offset + done, piece)
                .map_err(failed(IoOperation::Read))?;
            if n < len {
                return Err(IoFailure::new(IoOperation::Read, IoCause::EndOfFile));
            }
            if !visit(done, piece)? {
                return Ok(false);
            }
            done += len as u64;
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use strandline_core::Seq;

    use super::*;

    #[test]
    fn only_temporary_names_of_the_same_journal_match() {
        let journal = JournalName::parse("a").unwrap();
        let segment = "a-00000000000000000007.seg";
        for ours in [
            format!("{segment}.new-0"),
            format!("{segment}.torn-40.new-12"),
            format!("{segment}.torn-40.2.new-12"),
            "a.spare.new-3".to_string(),
        ] {
            assert!(is_temporary_of(&ours, &journal), "{ours}");
            assert_eq!(FileKind::of(&ours), FileKind::Other, "{ours} is not a segment");
        }
        for foreign in [
            segment.to_string(),
            format!("{segment}.new-"),
            format!("{segment}.new-+1"),
            format!("{segment}.torn-40"),
            "b-00000000000000000007.seg.new-0".to_string(),
            "a.spare-00000000000000000007.seg.new-0".to_string(),
            "a-7.seg.new-0".to_string(),
            "notes.new-1".to_string(),
        ] {
            assert!(!is_temporary_of(&foreign, &journal), "{foreign}");
        }
    }

    #[test]
    fn names_of_torn_copies_can_be_parsed() {
        let journal = JournalName::parse("a").unwrap();
        let copy = |segment, offset, k| TornCopy { segment: SegmentId(Seq::new(segment)), offset, k };
        let by_age = [copy(7, 40, 0), copy(7, 40, 3), copy(7, 100, 0), copy(12, 8, 0)];
        assert!(by_age.is_sorted());
        for copy in by_age {
            assert_eq!(TornCopy::parse(&copy.file(&journal), &journal), Some(copy));
        }
        assert_eq!(by_age[1].file(&journal), "a-00000000000000000007.seg.torn-40.3");
        assert_eq!(TornCopy::parse("b-00000000000000000007.seg.torn-40", &journal), None);
    }
}
