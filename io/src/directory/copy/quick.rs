//! Reads the ends of files, so that a quick update can skip the segments that the backup already has.

use std::sync::Arc;

use strandline_core::JournalName;
use strandline_core::directory::copy::{FileEnds, sealed_in_both};

use crate::directory::files::listing::listed_once;
use crate::directory::inspect::Skipped;
use crate::directory::inspect::survey::glance;
use crate::disk::transfer::read_up_to;
use crate::disk::{Access, Disk};

/// Returns the segments that count as copied. It leaves out unreadable files, because the scan handles them.
pub(super) fn already_copied(from: &Arc<dyn Disk>, to: &Arc<dyn Disk>, names: &[JournalName]) -> Skipped {
    let from = listed_once(from);
    let to = listed_once(to);
    let mut copied = Skipped::new();
    for journal in names {
        let Ok(source) = glance(&*from, journal) else { continue };
        let Ok(backup) = glance(&*to, journal) else { continue };
        for file in sealed_in_both(&source, &backup) {
            let name = journal.segment_file(file.id);
            if counts_as_equal(&*from, &*to, journal, &name) {
                copied.insert(name);
            }
        }
    }
    copied
}

/// Whether a sealed segment counts as equal to the backup's file with the same name.
pub(super) fn counts_as_equal(from: &dyn Disk, to: &dyn Disk, journal: &JournalName, name: &str) -> bool {
    let Some(copy) = read_ends(to, name) else { return false };
    read_ends(from, name).is_some_and(|original| original.counts_as_equal(&copy, journal))
}

fn read_ends(disk: &dyn Disk, name: &str) -> Option<FileEnds> {
    let file = disk.open(name, Access::Read).ok()?;
    let len = disk.len(&file).ok()?;
    let read_at = |offset| read_up_to(disk, &file, offset, FileEnds::LEN).ok();
    let head = read_at(0)?;
    let tail = read_at(len.saturating_sub(FileEnds::LEN as u64))?;
    Some(FileEnds { len, head, tail })
}
