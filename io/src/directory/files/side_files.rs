//! Reads, writes and removes the [side files](strandline_core::storage::side) of a journal. A side file never outlives its
//! segment, and none is written once the journal is closed.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use strandline_core::base::{IoFailure, IoOperation, Verify};
use strandline_core::storage::names::FileName;
use strandline_core::storage::side::{IndexFile, IndexHome, IndexedPrefix, SideFile, StoredIndex, SummaryId};
use strandline_core::storage::{IndexBuilder, ScanOptions};
use strandline_core::{
    EventFraming, FileKind, Framing, JournalName, ReadError, Scan, SegmentFile, SegmentId,
};

use crate::directory::files::perform::Performer;
use crate::directory::inspect::segment_reader::SegmentReader;
use crate::disk::failure::failed;
use crate::disk::transfer::{read_up_to, write_all};
use crate::disk::whole_file::{create_anew, read_whole};
use crate::disk::{Access, Disk, DiskFile, Entry};
use crate::sync::Locked;

/// The short parts of a file are collected up to this length before they are written.
const WRITE_LEN: usize = 256 * 1024;
/// A long file is synced in steps of this length, because one sync of all of it would delay the commits.
const SYNC_BYTES: u64 = 32 << 20;

/// The side files that a writer knows of.
#[derive(Debug, Default)]
pub(crate) struct SideFiles {
    present: BTreeSet<(SegmentId, SideFile)>,
    /// The segments whose index file is known to be right.
    pub(super) bound: BTreeSet<SegmentId>,
    /// The segment whose removal has begun last.
    removed: Option<SegmentId>,
    is_closed: bool,
}

/// Returns the side files of a journal with their lengths. Returns none if the directory cannot be listed.
pub fn side_files(disk: &dyn Disk, journal: &JournalName) -> Vec<(SegmentId, SideFile, u64)> {
    let entries = disk.list().unwrap_or_default();
    let mut files: Vec<_> = entries.iter().filter_map(|entry| parse(entry, journal)).collect();
    files.sort_unstable();
    files
}

fn parse(entry: &Entry, journal: &JournalName) -> Option<(SegmentId, SideFile, u64)> {
    let FileName::Side(of, segment, kind) = FileName::of(&entry.name) else { return None };
    (entry.is_file && of == *journal).then_some((segment, kind, entry.len))
}

impl Performer {
    /// Reads the index of a segment of `bytes`. Returns `None` if it is missing or cannot be used.
    pub(crate) fn read_index(&self, segment: SegmentId, bytes: u64) -> Option<StoredIndex> {
        // Only short tags make an index larger than its segment.
        let bytes_max = bytes.saturating_mul(4).saturating_add(4096);
        let file =
            read_whole(&*self.disk, &SideFile::Index.name(&self.journal, segment), bytes_max).ok()??;
        StoredIndex::decode(&file.into()).filter(|index| index.fingerprint().segment() == segment)
    }

    /// Reads only the start of an index file, or all of it if it cannot be used in parts.
    pub(super) fn open_index(&self, segment: SegmentFile) -> Option<IndexedPrefix> {
        self.open_index_at(IndexHome::Files, segment)
    }

    fn open_index_at(&self, home: IndexHome, segment: SegmentFile) -> Option<IndexedPrefix> {
        let prefix: IndexedPrefix = match self.open_index_file(segment.id, home) {
            Some(file) => file.into(),
            None => self.read_index(segment.id, segment.len)?.into(),
        };
        (prefix.segment() == segment.id).then_some(prefix)
    }

    /// Reads the parts of an index file that stay in memory, unless that is all of it.
    pub(crate) fn open_index_file(&self, segment: SegmentId, home: IndexHome) -> Option<IndexFile> {
        if home == IndexHome::Memory {
            return None;
        }
        let file = self.disk.open(&SideFile::Index.name(&self.journal, segment), Access::Read).ok()?;
        let file_len = self.disk.len(&file).ok()?;
        let read = |offset: u64, len: usize| {
            let len = len.min(usize::try_from(file_len).ok()?);
            read_up_to(&*self.disk, &file, offset, len).ok()
        };

        let mut start = read(0, IndexFile::FIRST_READ_LEN)?;
        let len = IndexFile::opening_len(&start)?;
        if len > start.len() {
            start = read(0, len)?;
        }
        IndexFile::open(&start, file_len)?.at_home(home, |request| read(request.offset, request.len))
    }

    /// Returns the first block of a summary, or no bytes.
    pub(crate) fn read_summary_head(&self, id: SummaryId) -> Bytes {
        let head = self.read_summary(id.head());
        self.close_side_file(id.segment, id.kind());
        head
    }

    /// Passes the index files that a scan can use, before its first read.
    pub(crate) fn offer_indexes<F: Framing>(
        &self,
        scan: &mut Scan<F>,
        files: &[SegmentFile],
        options: ScanOptions,
        home: IndexHome,
    ) {
        if options.index_events.is_none() {
            return;
        }
        let is_sealed = |at| at + 1 < files.len();
        let is_skipped =
            |at| options.verify == Verify::Quick || (options.verify == Verify::Tail && is_sealed(at));
        let skipped =
            files.iter().enumerate().filter(|(at, file)| is_skipped(*at) && !scan.is_unneeded(file.id));
        let indexes = skipped.filter_map(|(_, file)| self.open_index_at(home, *file)).collect();
        for index in self.trusted(indexes) {
            scan.add_stored(index);
        }
    }

    /// Reads the events of a segment into a builder.
    pub(crate) fn run_builder(&self, builder: &mut IndexBuilder) -> Result<(), ReadError> {
        let mut files = SegmentReader::of(self);
        while let Some(request) = builder.next_read() {
            builder.handle_read(files.read(request))?;
        }
        Ok(())
    }

    /// Writes a side file, in place of any earlier one. After a failure, the file is removed if possible.
    ///
    /// Returns whether the file exists now.
    pub(crate) fn write_side_file(
        &self,
        segment: SegmentId,
        kind: SideFile,
        parts: &mut dyn Iterator<Item = Vec<u8>>,
    ) -> bool {
        let mut known = self.side_files.locked();
        if known.is_closed || known.removed >= Some(segment) {
            return false;
        }

        known.present.insert((segment, kind));
        if kind == SideFile::Index {
            known.bound.insert(segment);
        }
        let name = kind.name(&self.journal, segment);
        let created = self.unshared(segment, || create_anew(&*self.disk, &name));
        if let SideFile::Summary(_) = kind {
            // It can take a minute, for which no removal may wait. A close waits for its writer instead.
            drop(known);
        }
        let written = created.and_then(|file| write_parts(&*self.disk, &file, parts));
        if let Err(failure) = written {
            tracing::warn!(
                "{name}: {failure}; the journal works without this file, and tries again when it next opens"
            );
            self.discard(&name);
        } else if kind == SideFile::Index {
            self.bind_index(segment);
        }
        written.is_ok()
    }

    /// Notes the side files in a listing of the directory. Removes those of absent segments. The last segment can
    /// change, so it keeps only an index of events that it provably has.
    pub(crate) fn find_side_files(&self, entries: &[Entry]) {
        let segments = entries.iter().filter_map(|entry| match FileKind::of(&entry.name) {
            FileKind::Segment { journal, segment } if journal == self.journal => Some((segment, entry.len)),
            _ => None,
        });
        let mut sealed: BTreeMap<_, _> = segments.collect();
        let last = sealed.pop_last().map(|(id, len)| SegmentFile { id, len });

        let found: BTreeSet<_> = entries.iter().filter_map(|entry| parse(entry, &self.journal)).collect();
        for (segment, kind, _) in found {
            self.side_files.locked().present.insert((segment, kind));
            let stays = match last {
                Some(last) if last.id == segment => {
                    kind == SideFile::Index && self.proven_index(last).is_some()
                }
                _ => sealed.contains_key(&segment),
            };
            if !stays {
                self.remove_side_file(segment, kind);
            }
        }
    }

    /// Returns the index of the last segment, if that segment provably has its events.
    pub(crate) fn proven_index(&self, segment: SegmentFile) -> Option<IndexedPrefix> {
        let prefix = self.open_index(segment).filter(|prefix| prefix.bytes() <= segment.len)?;
        let last = SegmentReader::of(self).read(prefix.last_read::<EventFraming>()).ok()?;
        prefix.is_proven_by::<EventFraming>(&last).then_some(prefix)
    }

    /// Whether this writer has found or written an index file of the segment.
    pub(super) fn knows_index(&self, segment: SegmentId) -> bool {
        self.side_files.locked().present.contains(&(segment, SideFile::Index))
    }

    pub(crate) fn remove_side_file(&self, segment: SegmentId, kind: SideFile) {
        if self.side_files.locked().present.remove(&(segment, kind)) {
            self.discard(&kind.name(&self.journal, segment));
        }
    }

    /// Removes a file for good if possible. If it returned after a power loss, it would exceed the size limit.
    fn discard(&self, name: &str) {
        self.remove_leftover(name);
        // A failure costs only that space, until the journal is next opened.
        let _ = self.sync_directory();
    }

    /// Removes the side files of a segment. The caller then removes the segment, and syncs the directory.
    pub(crate) fn remove_side_files(&self, segment: SegmentId) {
        let mut known = self.side_files.locked();
        known.removed = Some(segment);
        known.bound.remove(&segment);
        for kind in SideFile::ALL {
            let was_present = known.present.remove(&(segment, kind));
            if was_present {
                self.unshared(segment, || self.remove_leftover(&kind.name(&self.journal, segment)));
            }
        }
    }

    /// Forgets the removals of recovery, which concern the newest segment and not the oldest ones.
    pub(crate) fn begin_side_files(&self) {
        self.side_files.locked().removed = None;
    }

    /// Waits for a running write, and refuses all later ones.
    pub(crate) fn close_side_files(&self) {
        self.side_files.locked().is_closed = true;
    }

    pub(crate) fn has_closed_side_files(&self) -> bool {
        self.side_files.locked().is_closed
    }
}

fn write_parts(
    disk: &dyn Disk,
    file: &DiskFile,
    parts: &mut dyn Iterator<Item = Vec<u8>>,
) -> Result<(), IoFailure> {
    let mut offset = 0;
    let mut synced = 0;
    let mut waiting = Vec::new();
    let mut parts = parts.peekable();
    while let Some(part) = parts.next() {
        if waiting.is_empty() {
            waiting = part;
        } else {
            waiting.extend(part);
        }
        if waiting.len() >= WRITE_LEN || parts.peek().is_none() {
            write_all(disk, file, offset, &waiting)?;
            offset += waiting.len() as u64;
            waiting.clear();
        }
        if offset - synced >= SYNC_BYTES {
            disk.sync(file).map_err(failed(IoOperation::Sync))?;
            synced = offset;
        }
    }
    disk.sync(file).map_err(failed(IoOperation::Sync))
}
