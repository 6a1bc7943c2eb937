//! Reads the positions of the durable subscribers, also from a corrupt or busy bus.

use std::sync::Arc;

use strandline_core::bus::{Restore, RestoreError};
use strandline_core::directory::SUBSCRIPTIONS;
use strandline_core::storage::FramingKind;
use strandline_core::{JournalName, ReadError, RecordFraming, Seq};

use super::InspectError;
use super::offline::OfflineReader;
use super::reread::reread;
use super::salvage::{JournalSalvage, Salvaged};
use super::step::ReadStep;
use crate::disk::Disk;

/// Each durable subscription, and the first event that its subscriber still needs.
pub type Positions = Vec<(String, Seq)>;

/// Reads all records of the journal `subscriptions`. The inner error is a record that cannot be decoded.
///
/// # Errors
/// Returns a [`ReadError`] if a file was changed or removed since its scan.
pub fn read_subscriptions(
    mut reader: OfflineReader<RecordFraming>,
) -> Result<Result<Restore, RestoreError>, ReadError> {
    let mut restore = Restore::new();
    while let ReadStep::Records(batch) = reader.next_batch()? {
        for record in batch.records() {
            if let Err(error) = restore.add_record(record.seq, record.payload) {
                return Ok(Err(error));
            }
        }
    }
    Ok(Ok(restore))
}

/// Reads the positions from the valid records of the journal `subscriptions`.
///
/// # Errors
/// Returns an [`InspectError`] if a file cannot be opened.
pub fn read_positions(disk: &Arc<dyn Disk>) -> Result<Positions, InspectError> {
    // The journal also seems to be missing if the bus replaces its only segment after the listing.
    match reread(&**disk, || read_once(disk)) {
        Err(InspectError::NoJournal(_)) => Ok(Vec::new()),
        read => read,
    }
}

fn read_once(disk: &Arc<dyn Disk>) -> Result<Positions, InspectError> {
    let name = JournalName::own(SUBSCRIPTIONS);
    let salvage = JournalSalvage::identify_files(Arc::clone(disk), &name)?;
    if salvage.kind() != FramingKind::Record {
        return Ok(Vec::new());
    }
    let mut restore = Restore::new();
    for file in salvage.files() {
        salvage.read::<RecordFraming, InspectError>(file, |found| {
            if let Salvaged::Record(record) = found {
                // Skips a record that this program cannot decode, because the other positions are still
                // useful.
                let _ = restore.add_record(record.seq, record.payload);
            }
            Ok(())
        })?;
    }
    Ok(restore.positions().map(|(name, needs)| (name.to_string(), needs)).collect())
}
