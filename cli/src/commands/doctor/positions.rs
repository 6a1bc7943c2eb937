//! Reads the positions of the durable subscribers, also from a corrupt or busy bus.

use std::sync::Arc;

use strandline::bus::SUBSCRIPTIONS;
use strandline::{Disk, InspectError, JournalSalvage, Salvaged};
use strandline_core::bus::Restore;
use strandline_core::{FramingKind, JournalName, RecordFraming, Seq};

use crate::outcome::Failure;

/// A running bus can replace a segment after it was listed.
const TRIES: usize = 5;

/// Each durable subscription, and the first event that its subscriber still needs.
pub(super) type Positions = Vec<(String, Seq)>;

/// Reads the positions from the valid records of the journal `subscriptions`.
pub(super) fn read_positions(disk: &Arc<dyn Disk>) -> Result<Positions, Failure> {
    (1..TRIES).find_map(|_| read_once(disk).ok()).map_or_else(|| read_once(disk), Ok)
}

fn read_once(disk: &Arc<dyn Disk>) -> Result<Positions, Failure> {
    let name = JournalName::parse(SUBSCRIPTIONS).map_err(Failure::cannot_run)?;
    let salvage = match JournalSalvage::new(Arc::clone(disk), &name) {
        Ok(salvage) if salvage.kind() == FramingKind::Record => salvage,
        Ok(_) | Err(InspectError::NoJournal(_)) => return Ok(Vec::new()),
        Err(error) => return Err(error.into()),
    };
    let mut restore = Restore::new();
    for file in salvage.files() {
        salvage.read::<RecordFraming, Failure>(file, |found| {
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

#[cfg(test)]
mod tests {
    use std::io;
    use std::sync::atomic::{AtomicIsize, Ordering};

    use strandline::bus::{EventBus, SubscribeRequest};
    use strandline::{Access, DiskFile, DiskLayer, StdDisk};

    use super::*;

    /// A disk on which one file is not found, after a number of others were opened.
    struct Vanishing(StdDisk, AtomicIsize);

    impl DiskLayer for Vanishing {
        fn below(&self) -> &dyn Disk {
            &self.0
        }

        fn open(&self, name: &str, access: Access) -> io::Result<DiskFile> {
            match self.1.fetch_sub(1, Ordering::Relaxed) {
                0 => Err(io::ErrorKind::NotFound.into()),
                _ => self.0.open(name, access),
            }
        }
    }

    #[test]
    fn a_segment_that_is_gone_at_any_open_is_looked_for_again() {
        let root = tempfile::tempdir().unwrap();
        let bus = EventBus::open(root.path()).unwrap();
        drop(bus.subscribe(SubscribeRequest::durable("billing").after(0)).unwrap());
        bus.close().unwrap();
        for opens in 0..4 {
            let disk: Arc<dyn Disk> = Arc::new(Vanishing(StdDisk::open(root.path()).unwrap(), opens.into()));
            assert_eq!(read_positions(&disk).ok(), Some(vec![("billing".into(), Seq::new(1))]), "{opens}");
        }
    }
}
