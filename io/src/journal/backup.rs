//! Backs up journals that are open in this process. The copy has only their durable records.

use std::io;
use std::path::Path;
use std::sync::Arc;

use strandline_core::{FileKind, Framing, JournalName};

use crate::directory::copy::backup::{BackupReport, CopyKind, CopyRequest};
use crate::directory::copy::destination::Destination;
use crate::directory::copy::error::BackupError;
use crate::disk::layer::DiskLayer;
use crate::disk::{Disk, Entry};
use crate::journal::Journal;
use crate::journal::shared::Shared;

/// A directory in which the segments of an open journal end with their durable bytes.
struct Durable<F: Framing> {
    disk: Arc<dyn Disk>,
    journal: Arc<Shared<F>>,
}

impl<F: Framing> DiskLayer for Durable<F> {
    fn below(&self) -> &dyn Disk {
        &*self.disk
    }

    fn list(&self) -> io::Result<Vec<Entry>> {
        let name = self.journal.performer.journal();
        let mut entries = self.disk.list()?;
        entries.retain(|entry| match FileKind::of(&entry.name) {
            FileKind::Segment { journal, .. } => journal != *name,
            _ => true,
        });

        let plan = self.journal.lock().core().map_err(io::Error::other)?.backup_plan();
        entries.extend(plan.segments.into_iter().map(|(id, len)| Entry {
            name: name.segment_file(id),
            len,
            is_file: true,
        }));
        Ok(entries)
    }
}

impl<F: Framing> Journal<F> {
    /// Returns `disk` with only the durable bytes of this journal.
    pub(crate) fn durable_on(&self, disk: &Arc<dyn Disk>) -> Result<Arc<dyn Disk>, BackupError> {
        self.shared().process.check()?;
        self.shared().lock().core()?;
        // If the newest trim cannot be stored, the copy only has more records.
        let _ = self.store_trim();
        Ok(Arc::new(Durable { disk: Arc::clone(disk), journal: Arc::clone(self.shared()) }))
    }
}

/// Copies open journals from the disk that [`Journal::durable_on`] has returned.
pub(crate) fn backup_open<const N: usize>(
    disk: &Arc<dyn Disk>,
    journals: [&JournalName; N],
    destination: &Path,
) -> Result<[BackupReport; N], BackupError> {
    let mut request = CopyRequest::new(CopyKind::Backup);
    request.open_journals = Some(journals.map(Clone::clone).to_vec());
    let destination = Destination::open(destination, disk.location())?;
    let copies = request.run(disk, &destination)?.logged();

    let copy = |name: &JournalName| copies.iter().find(|copy| copy.journal == *name).map(|copy| copy.report);
    Ok(journals.map(|name| copy(name).expect("an open journal has a segment")))
}
