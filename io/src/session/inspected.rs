//! A journal of a session that is only read, with the records that opening it would find.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::storage::{Batch, ScanOptions};
use strandline_core::{Config, JournalName, RecordFraming, Report, Seq, View};

use super::SessionStopped;
use super::files::target;
use super::opening::BlockingJournal;
use crate::directory::files::directory::Directory;
use crate::directory::inspect::inspect_within;
use crate::directory::inspect::offline::OfflineReader;
use crate::directory::inspect::step::ReadStep;
use crate::directory::open::error::{OpenError, unless_refused};
use crate::disk::Disk;
use crate::journal::error::AppendError;

/// A journal without a writer. It refuses all changes.
pub(super) struct Inspected {
    disk: Arc<dyn Disk>,
    name: JournalName,
    view: View<RecordFraming>,
}

impl BlockingJournal for Inspected {
    type Directory = Directory;

    fn disk(directory: &Directory) -> &dyn Disk {
        &**directory.disk()
    }

    fn open_in(directory: &Directory, name: &str, _: Config) -> Result<(Self, Report), OpenError> {
        let disk = Arc::clone(directory.disk());
        let found =
            inspect_within::<RecordFraming>(Arc::clone(&disk), target(name), ScanOptions::default(), 1)?;
        let name = JournalName::own(name);
        let report = unless_refused(&name, found.report)?;
        Ok((Self { disk, name, view: found.view.as_recovered() }, report))
    }

    fn retained(&self) -> Range<Seq> {
        self.view.first()..self.view.durable_end()
    }

    fn read_range(&self, range: Range<Seq>) -> impl Iterator<Item = Result<(Seq, Bytes), SessionStopped>> {
        let mut reader = OfflineReader::of(&self.disk, &self.name, &self.view, range.start);
        let mut batch: Option<Batch<RecordFraming>> = None;
        let records = std::iter::from_fn(move || {
            loop {
                if let Some(record) = batch.as_mut().and_then(Batch::pop_first) {
                    return Some(Ok(record));
                }
                match reader.next_batch() {
                    Ok(ReadStep::Records(next)) => batch = Some(next),
                    Ok(ReadStep::Trimmed { .. }) => {}
                    Ok(_) => return None,
                    Err(error) => return Some(Err(SessionStopped::Read(error))),
                }
            }
        });
        records.take_while(move |record| !matches!(record, Ok((seq, _)) if *seq >= range.end))
    }

    fn append_durably(&mut self, _: &[u8]) -> Result<(), AppendError> {
        Err(AppendError::Closed)
    }

    fn begin_trim(&mut self, _: Seq) {}
}
