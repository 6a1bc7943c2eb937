//! Reads the positions of the durable subscribers, also from a corrupt or busy bus.

use std::sync::Arc;

use strandline_core::bus::Restore;
use strandline_core::directory::SUBSCRIPTIONS;
use strandline_core::{FramingKind, JournalName, RecordFraming, Seq};

use super::InspectError;
use super::salvage::{JournalSalvage, Salvaged};
use crate::disk::Disk;

/// A running bus can replace a segment after it was listed.
const TRIES: usize = 5;

/// Each durable subscription, and the first event that its subscriber still needs.
pub type Positions = Vec<(String, Seq)>;

/// Reads the positions from the valid records of the journal `subscriptions`.
///
/// # Errors
/// Returns an [`InspectError`] if a file cannot be opened.
pub fn read_positions(disk: &Arc<dyn Disk>) -> Result<Positions, InspectError> {
    (1..TRIES).find_map(|_| read_once(disk).ok()).map_or_else(|| read_once(disk), Ok)
}

fn read_once(disk: &Arc<dyn Disk>) -> Result<Positions, InspectError> {
    let name = JournalName::parse(SUBSCRIPTIONS).expect("the name is valid");
    let salvage = match JournalSalvage::new(Arc::clone(disk), &name) {
        Ok(salvage) if salvage.kind() == FramingKind::Record => salvage,
        Ok(_) | Err(InspectError::NoJournal(_)) => return Ok(Vec::new()),
        Err(error) => return Err(error),
    };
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
