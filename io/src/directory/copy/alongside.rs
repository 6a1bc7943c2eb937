//! Compares an earlier backup with the original while that is scanned, so that one read of each side serves
//! both purposes.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use strandline_core::FileKind;

use crate::disk::layer::DiskLayer;
use crate::disk::transfer::read_full;
use crate::disk::{Access, Disk, DiskFile, Named};
use crate::sync::Locked;

/// The original, for reading. Each read of a segment also reads the backup's file with the same name.
pub(super) struct Alongside {
    from: Arc<dyn Disk>,
    to: Arc<dyn Disk>,
    matches: Mutex<BTreeMap<String, Match>>,
}

/// The comparison of two files. It covers every read, because a writer may change bytes between two of them.
#[derive(Clone, Copy)]
struct Match {
    /// All bytes before this offset were compared.
    compared: u64,
    /// The first known offset at which the backup's file differs, ends or is unreadable.
    differs: u64,
}

/// A file of the original (`ours`), and the backup's segment with the same name (`theirs`).
struct Pair {
    name: String,
    ours: DiskFile,
    theirs: Option<DiskFile>,
    last: Mutex<LastRead>,
}

/// The bytes of the last read that both files have. If a read ends inside a frame, the scan requests that frame
/// again, and gets its start from here.
#[derive(Default)]
struct LastRead {
    offset: u64,
    equal: Vec<u8>,
}

impl LastRead {
    /// Returns the known bytes from this offset of the file on, if there are any.
    fn bytes_from(&self, offset: u64) -> Option<&[u8]> {
        let skip = offset.checked_sub(self.offset)?;
        let skip = usize::try_from(skip).ok()?;
        self.equal.get(skip..).filter(|known| !known.is_empty())
    }
}

impl Alongside {
    pub(super) fn new(from: Arc<dyn Disk>, to: Arc<dyn Disk>) -> Self {
        Self { from, to, matches: Mutex::default() }
    }

    /// Returns the number of bytes at the start of the backup's file that matched in every read.
    pub(super) fn equal_bytes(&self, name: &str) -> u64 {
        self.matches.locked().get(name).map_or(0, |found| found.compared.min(found.differs))
    }

    /// Compares `ours` with the backup's bytes at this offset. Leaves the equal ones in `theirs`.
    fn compare(&self, pair: &Pair, offset: u64, ours: &[u8], theirs: &mut Vec<u8>) {
        let mut matches = self.matches.locked();
        let found = matches.entry(pair.name.clone()).or_insert(Match { compared: 0, differs: u64::MAX });

        let wanted = usize::try_from(found.differs.saturating_sub(offset)).unwrap_or(usize::MAX);
        theirs.resize(ours.len().min(wanted), 0);
        let read = pair.theirs.as_ref().and_then(|file| read_full(&*self.to, file, offset, theirs).ok());
        theirs.truncate(read.unwrap_or(0));
        if !ours.starts_with(theirs) {
            let equal_len = ours.iter().zip(&*theirs).take_while(|(ours, theirs)| ours == theirs).count();
            theirs.truncate(equal_len);
        }

        let end = offset + theirs.len() as u64;
        if theirs.len() < ours.len() {
            found.differs = found.differs.min(end);
        }
        if offset <= found.compared {
            found.compared = found.compared.max(end);
        }
    }
}

impl DiskLayer for Alongside {
    fn below(&self) -> &dyn Disk {
        &*self.from
    }

    fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
        let ours = self.from.open(name, access)?;
        let is_segment = matches!(FileKind::of(name), FileKind::Segment { .. });
        let theirs = if is_segment { self.to.open(name, Access::Read).ok() } else { None };
        Ok(DiskFile::new(Pair { name: name.into(), ours, theirs, last: Mutex::default() }))
    }

    fn len(&self, file: &DiskFile) -> io::Result<u64> {
        self.from.len(&file.get::<Pair>().ours)
    }

    fn look_up(&self, name: &str, file: &DiskFile) -> io::Result<Option<Named>> {
        self.from.look_up(name, &file.get::<Pair>().ours)
    }

    fn read_at(&self, file: &DiskFile, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        let pair = file.get::<Pair>();
        let mut last = pair.last.locked();
        if let Some(mut known) = last.bytes_from(offset) {
            return io::Read::read(&mut known, buffer);
        }

        let read = self.from.read_at(&pair.ours, offset, buffer)?;
        last.offset = offset;
        self.compare(pair, offset, &buffer[..read], &mut last.equal);
        Ok(read)
    }
}
