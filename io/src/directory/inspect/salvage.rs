//! Reads every valid record of a corrupt journal. It takes no lock and writes nothing.

use std::cmp::Ordering;
use std::io::ErrorKind;
use std::sync::Arc;

use strandline_core::base::{IoCause, IoFailure, IoOperation};
use strandline_core::directory::copy::first_of_version_1;
use strandline_core::storage::names::may_belong_to;
use strandline_core::storage::{
    CorrectedBit, FramingKind, InvalidRange, SalvageStep, SalvagedSegment, first_despite_name, newer_version,
    proven_first,
};
use strandline_core::{
    EventFraming, FileKind, Framing, JournalName, RecordFraming, SegmentFile, SegmentId, SegmentSalvage, Seq,
};

use crate::directory::files::listing::ListingError;
use crate::directory::inspect::InspectError;
use crate::directory::inspect::reread::reread;
use crate::disk::failure::failed;
use crate::disk::transfer::{read_full, read_up_to};
use crate::disk::{Access, Disk, DiskFile, Entry};

/// The number of bytes that are read from each file to identify it.
const HEAD_BYTES: usize = 4096;
/// If the first frame of a file is invalid, this many bytes are searched for a mark. A mark states a sequence
/// number, which can show that the name of the file is wrong.
const SEARCHED_BYTES: usize = 1 << 20;
/// After a failed read, the bytes are read again in blocks of this size, because often only one block is
/// unreadable.
const BLOCK_BYTES: usize = 4096;

/// The files of a journal that may be corrupt.
///
/// Unlike an [`Inspection`](crate::maintenance::Inspection), a salvage does not stop at the first problem. It also finds
/// segments with a wrong name.
#[derive(Debug)]
pub struct JournalSalvage {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) kind: FramingKind,
    pub(crate) files: Vec<SalvageFile>,
}

/// One file of the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SalvageFile {
    /// The name of the file.
    pub name: String,
    /// The length of the file in bytes.
    pub len: u64,
    /// The first sequence number according to the name. `None` if the name is not valid for a segment.
    pub named_first: Option<Seq>,
    /// The first sequence number according to the first frame. `None` if that frame is invalid or does not
    /// fit into the first 4 KiB. For version 1 events, the name and the later events can overrule that frame.
    pub proven_first: Option<Seq>,
    /// The first sequence number according to later frames. `None` if the first frame is valid, or if no mark
    /// contradicts the name.
    pub found_first: Option<Seq>,
    /// Whether the file begins with the magic number of the journal's framing.
    pub has_magic: bool,
}

impl SalvageFile {
    /// The first sequence number. The contents of the file count more than its name.
    #[must_use]
    pub fn first(&self) -> Seq {
        self.proven_first.or(self.found_first).or(self.named_first).unwrap_or_default()
    }
}

/// A result of reading a file.
#[derive(Debug)]
pub enum Salvaged<'a, F: Framing> {
    /// A valid record. Its number is greater than those of all earlier records of the file.
    Record(F::Record<'a>),
    /// A flipped bit that was corrected in memory. The file is unchanged.
    Corrected(CorrectedBit),
    /// Bytes without a valid record.
    Invalid(InvalidRange),
    /// Bytes that the disk cannot read. They count as zeros.
    Unreadable {
        /// The offset of the first unreadable byte.
        offset: u64,
        /// The number of bytes.
        len: u64,
        /// The failure.
        failure: IoFailure,
    },
}

impl JournalSalvage {
    /// Lists and identifies the files of a journal.
    ///
    /// # Errors
    /// Returns an [`InspectError`] if there is no file of this journal, or one cannot be opened or has a
    /// newer format.
    pub fn new(disk: Arc<dyn Disk>, journal: &JournalName) -> Result<Self, InspectError> {
        reread(&*disk, || Self::identify_files(Arc::clone(&disk), journal))
    }

    pub(super) fn identify_files(disk: Arc<dyn Disk>, journal: &JournalName) -> Result<Self, InspectError> {
        let heads = heads(&*disk, journal)?;
        if heads.is_empty() {
            return Err(InspectError::NoJournal(journal.clone()));
        }
        for (entry, head) in &heads {
            if let Some(version) =
                newer_version::<EventFraming>(head).or(newer_version::<RecordFraming>(head))
            {
                return Err(InspectError::UnknownVersion { file: disk.real_name(&entry.name), version });
            }
        }

        let kind = kind_of(&*disk, &heads);
        let mut files: Vec<_> = heads.into_iter().map(|(entry, head)| identify(entry, &head, kind)).collect();
        if kind == FramingKind::Event {
            confirm_firsts(&*disk, &mut files)?;
        }
        let proven: Vec<_> = files.iter().filter_map(|file| file.proven_first).collect();
        for file in files.iter_mut().filter(|file| file.proven_first.or(file.found_first).is_none()) {
            // If the contents of another file prove that it begins with the number in this file's name, this
            // name is wrong.
            let named = file.named_first.filter(|named| !proven.contains(named));
            file.found_first = find_first(&*disk, file, kind, named)?;
        }

        for file in &mut files {
            file.name = disk.real_name(&file.name);
        }
        files.sort_by(|a, b| (a.first(), &a.name).cmp(&(b.first(), &b.name)));
        Ok(Self { disk, kind, files })
    }

    /// The framing of the journal.
    #[must_use]
    pub const fn kind(&self) -> FramingKind {
        self.kind
    }

    /// The files in the order of their first sequence numbers.
    #[must_use]
    pub fn files(&self) -> &[SalvageFile] {
        &self.files
    }

    /// Reads one file, and passes everything that it contains to `visit`, in order.
    ///
    /// # Errors
    /// Returns an [`InspectError`] if the file cannot be opened, or the error of `visit`.
    pub fn read<F: Framing, E: From<InspectError>>(
        &self,
        file: &SalvageFile,
        mut visit: impl FnMut(Salvaged<'_, F>) -> Result<(), E>,
    ) -> Result<SalvagedSegment, E> {
        self.read_frames(file, |found, _| visit(found)).map(|(found, _)| found)
    }

    /// Works like [`read`](Self::read), but also passes the frame of each record, and returns the finished
    /// search.
    pub(crate) fn read_frames<F: Framing, E: From<InspectError>>(
        &self,
        file: &SalvageFile,
        visit: impl for<'a> FnMut(Salvaged<'a, F>, &'a [u8]) -> Result<(), E>,
    ) -> Result<(SalvagedSegment, SegmentSalvage<F>), E> {
        let first = file.first();
        let next = self.files.iter().filter_map(|file| file.proven_first).filter(|next| *next > first).min();
        let segment = SegmentFile { id: SegmentId(first), len: file.len };
        read_segment(&*self.disk, &file.name, segment, next, visit)
    }

    /// Returns at most `len` bytes of a file. Unreadable bytes are zeros.
    ///
    /// # Errors
    /// Returns an [`InspectError`] if the file cannot be opened.
    pub fn bytes(&self, file: &SalvageFile, offset: u64, len: usize) -> Result<Vec<u8>, InspectError> {
        read_bytes(&*self.disk, &file.name, offset, len)
    }
}

/// Reads one segment like [`JournalSalvage::read_frames`]. `next` is the first number of the next segment.
pub(crate) fn read_segment<F: Framing, E: From<InspectError>>(
    disk: &dyn Disk,
    name: &str,
    segment: SegmentFile,
    next: Option<Seq>,
    mut visit: impl for<'a> FnMut(Salvaged<'a, F>, &'a [u8]) -> Result<(), E>,
) -> Result<(SalvagedSegment, SegmentSalvage<F>), E> {
    let mut bytes = FileBytes { disk, file: open(disk, name)?, failures: vec![] };
    let mut salvage = SegmentSalvage::<F>::new(segment, segment.id.0, next);
    let mut buffer = Vec::new();
    loop {
        match salvage.poll(&mut buffer) {
            SalvageStep::Read(request) => {
                buffer.resize(request.len, 0);
                let known = bytes.failures.len();
                let n = bytes.read(request.offset, &mut buffer);
                buffer.truncate(n);
                for UnreadableRange { offset, len, failure } in bytes.failures.iter().skip(known).copied() {
                    visit(Salvaged::Unreadable { offset, len, failure }, &[])?;
                }
            }
            SalvageStep::Record { offset, .. } => {
                let frame = salvage.frame(&buffer, offset);
                visit(Salvaged::Record(F::decode(frame).expect("the frame is a valid record")), frame)?;
            }
            SalvageStep::Corrected(corrected) => visit(Salvaged::Corrected(corrected), &[])?,
            SalvageStep::Invalid(range) => visit(Salvaged::Invalid(range), &[])?,
            SalvageStep::End(end) => return Ok((end, salvage)),
        }
    }
}

/// An open file that may have unreadable blocks.
struct FileBytes<'a> {
    disk: &'a dyn Disk,
    file: DiskFile,
    failures: Vec<UnreadableRange>,
}

#[derive(Clone, Copy)]
struct UnreadableRange {
    offset: u64,
    len: u64,
    failure: IoFailure,
}

impl FileBytes<'_> {
    /// Reads the bytes from `offset`. Returns their number, which is smaller than the buffer only at the end
    /// of the file.
    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> usize {
        if let Ok(n) = read_full(self.disk, &self.file, offset, buffer) {
            return n;
        }

        let mut done = 0;
        for block in buffer.chunks_mut(BLOCK_BYTES) {
            let at = offset + done as u64;
            match read_full(self.disk, &self.file, at, block) {
                Ok(n) => {
                    done += n;
                    if n < block.len() {
                        break;
                    }
                }
                Err(error) => {
                    block.fill(0);
                    done += block.len();
                    self.note_failure(at, block.len() as u64, failed(IoOperation::Read)(error));
                }
            }
        }
        done
    }

    /// Notes an unreadable range, unless an earlier read has found it.
    fn note_failure(&mut self, offset: u64, len: u64, failure: IoFailure) {
        let is_known =
            self.failures.iter().any(|known| (known.offset..known.offset + known.len).contains(&offset));
        if !is_known {
            self.failures.push(UnreadableRange { offset, len, failure });
        }
    }
}

/// Returns the files of a journal with their first bytes.
fn heads(disk: &dyn Disk, journal: &JournalName) -> Result<Vec<(Entry, Vec<u8>)>, InspectError> {
    let mut entries = disk.list().map_err(failed(IoOperation::List)).map_err(ListingError::Io)?;
    entries.retain(|entry| entry.is_file && may_belong_to(&entry.name, journal));
    let mut heads = Vec::new();
    for entry in entries {
        let file = match open(disk, &entry.name) {
            // An active writer has removed the segment since the files were listed.
            Err(InspectError::Io { failure, .. }) if failure.cause == IoCause::NotFound => continue,
            opened => opened?,
        };
        // If the read fails, the file is not identified. `Self::read` reports the failure later.
        let head = read_up_to(disk, &file, 0, HEAD_BYTES).unwrap_or_default();
        heads.push((entry, head));
    }
    Ok(heads)
}

fn open(disk: &dyn Disk, name: &str) -> Result<DiskFile, InspectError> {
    loop {
        match disk.open(name, Access::Read) {
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            opened => {
                let failure = failed(IoOperation::Open);
                return opened
                    .map_err(|error| InspectError::Io { path: name.into(), failure: failure(error) });
            }
        }
    }
}

/// Returns the framing that the first bytes of most files show. Without a majority, it searches for events,
/// because every event begins with the magic number. If these bytes are all lost, the later records decide.
fn kind_of(disk: &dyn Disk, heads: &[(Entry, Vec<u8>)]) -> FramingKind {
    let count = |kind| heads.iter().filter(|(_, head)| FramingKind::detect(head) == Some(kind)).count();
    let has_event = |(_, head): &(Entry, Vec<u8>)| head.windows(4).any(|bytes| bytes == EventFraming::MAGIC);
    match count(FramingKind::Event).cmp(&count(FramingKind::Record)) {
        Ordering::Greater => FramingKind::Event,
        Ordering::Equal if heads.iter().any(has_event) => FramingKind::Event,
        Ordering::Equal if records::<EventFraming>(disk, heads) > records::<RecordFraming>(disk, heads) => {
            FramingKind::Event
        }
        Ordering::Equal | Ordering::Less => FramingKind::Record,
    }
}

/// Returns the number of valid records that the files have in a framing.
fn records<F: Framing>(disk: &dyn Disk, heads: &[(Entry, Vec<u8>)]) -> u64 {
    let files = heads.iter().map(|(entry, _)| identify(entry.clone(), &[], FramingKind::Event));
    files.filter_map(|file| summary::<F>(disk, &file)).map(|found| found.records).sum()
}

/// Reads a file only to count its valid frames. Returns `None` if it cannot be opened.
fn summary<F: Framing>(disk: &dyn Disk, file: &SalvageFile) -> Option<SalvagedSegment> {
    let segment = SegmentFile { id: SegmentId(file.first()), len: file.len };
    let (found, _) = read_segment::<F, InspectError>(disk, &file.name, segment, None, |_, _| Ok(())).ok()?;
    Some(found)
}

fn identify(entry: Entry, head: &[u8], kind: FramingKind) -> SalvageFile {
    let Entry { name, len, .. } = entry;
    let named_first = match FileKind::of(&name) {
        FileKind::Segment { segment, .. } => Some(segment.0),
        FileKind::NearSegment | FileKind::Other => None,
    };
    let proven_first = match kind {
        FramingKind::Record => proven_first::<RecordFraming>(head),
        FramingKind::Event => proven_first::<EventFraming>(head),
    };
    let has_magic = FramingKind::detect(head) == Some(kind);
    SalvageFile { name, len, named_first, proven_first, found_first: None, has_magic }
}

/// Checks the first number of each file of events that contradicts its name.
fn confirm_firsts(disk: &dyn Disk, files: &mut [SalvageFile]) -> Result<(), InspectError> {
    let stated: Vec<_> = files.iter().filter_map(|file| file.proven_first).collect();
    let is_doubtful =
        |file: &SalvageFile| file.proven_first.is_some() && file.proven_first != file.named_first;
    let others: Vec<_> = files.iter().filter(|file| !is_doubtful(file)).cloned().collect();
    let end_of = |file: &SalvageFile| summary::<EventFraming>(disk, file).map(|found| found.end);
    let mut adjoins = |first, end| {
        let before = others.iter().filter(|file| file.first() < first).max_by_key(|file| file.first());
        others.iter().any(|file| file.first() == end) || before.and_then(end_of) == Some(first)
    };

    for file in files.iter_mut().filter(|file| is_doubtful(file)) {
        let named = file.named_first.filter(|named| !stated.contains(named));
        let bytes = searched_bytes(disk, file)?;
        match first_of_version_1::<EventFraming>(&bytes, named, &mut adjoins) {
            None => {}
            first if first == file.named_first || first == file.proven_first => file.proven_first = first,
            // Both the name and the first event are wrong, so no rename helps.
            first => {
                file.proven_first = None;
                file.found_first = first;
            }
        }
    }
    Ok(())
}

/// Returns the beginning of a file, as far as it is searched for its first number.
fn searched_bytes(disk: &dyn Disk, file: &SalvageFile) -> Result<Vec<u8>, InspectError> {
    read_bytes(disk, &file.name, 0, usize::try_from(file.len).unwrap_or(usize::MAX).min(SEARCHED_BYTES))
}

/// Reads up to `len` bytes of a file. Unreadable blocks become zeros.
fn read_bytes(disk: &dyn Disk, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, InspectError> {
    let mut bytes = vec![0; len];
    let mut file = FileBytes { disk, file: open(disk, name)?, failures: Vec::new() };
    let n = file.read(offset, &mut bytes);
    bytes.truncate(n);
    Ok(bytes)
}

/// Returns the first sequence number of a file whose first frame is invalid, according to its later frames.
/// Returns `None` if the file has no valid mark, or if its first mark allows the number `named`.
fn find_first(
    disk: &dyn Disk,
    file: &SalvageFile,
    kind: FramingKind,
    named: Option<Seq>,
) -> Result<Option<Seq>, InspectError> {
    let bytes = searched_bytes(disk, file)?;
    Ok(match kind {
        FramingKind::Record => first_despite_name::<RecordFraming>(&bytes, named),
        FramingKind::Event => first_despite_name::<EventFraming>(&bytes, named),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::StdDisk;
    use crate::{EventDraft, EventJournal, RecordJournal};

    #[test]
    fn the_later_records_show_the_framing_of_a_file_whose_first_page_is_lost() {
        let root = tempfile::tempdir().unwrap();
        EventJournal::open(root.path()).unwrap().append_all([EventDraft::new("t", "s", b"1"); 500]).unwrap();
        RecordJournal::open(root.path()).unwrap().append_all([&b"1"[..]; 500]).unwrap();
        for (name, first, kind) in
            [("event-journal", 1, FramingKind::Event), ("records", 0, FramingKind::Record)]
        {
            let name = JournalName::parse(name).unwrap();
            let path = root.path().join(name.segment_file(SegmentId(Seq::new(first))));
            let mut bytes = std::fs::read(&path).unwrap();
            bytes[..HEAD_BYTES].fill(0);
            std::fs::write(path, bytes).unwrap();
            let disk = Arc::new(StdDisk::open(root.path()).unwrap());
            assert_eq!(JournalSalvage::new(disk, &name).unwrap().kind(), kind);
        }
    }
}
