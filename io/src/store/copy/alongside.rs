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

struct Pair {
    name: String,
    ours: DiskFile,
    theirs: Option<DiskFile>,
    /// The offset and the equal bytes of the last read. A scan asks again for a frame that a read has cut.
    last: Mutex<(u64, Vec<u8>)>,
}

impl Alongside {
    pub(super) fn new(from: Arc<dyn Disk>, to: Arc<dyn Disk>) -> Self {
        Self { from, to, matches: Mutex::default() }
    }

    /// Returns the number of bytes at the start of the backup's file that equal all that was read there.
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
            theirs.truncate(ours.iter().zip(&*theirs).take_while(|(ours, theirs)| ours == theirs).count());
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
        let theirs = is_segment.then(|| self.to.open(name, Access::Read).ok()).flatten();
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
        let (start, equal) = &mut *pair.last.locked();
        let skip = offset.checked_sub(*start).and_then(|skip| usize::try_from(skip).ok());
        if let Some(mut known) = skip.and_then(|skip| equal.get(skip..)).filter(|known| !known.is_empty()) {
            return io::Read::read(&mut known, buffer);
        }
        let read = self.from.read_at(&pair.ours, offset, buffer)?;
        *start = offset;
        self.compare(pair, offset, &buffer[..read], equal);
        Ok(read)
    }
}
