//! Reads what the core must know to predict whether a salvage of a session would have a start.

use std::sync::Arc;

use strandline_core::directory::{Fault, INPUT, STATE};
use strandline_core::session::StoredState;
use strandline_core::{JournalName, RecordFraming, ScanOptions, Seq, Verdict};

use super::salvage::{JournalSalvage, Salvaged};
use super::segment_reader::Target;
use super::{InspectError, inspect_on};
use crate::disk::Disk;
use crate::store::files::manifest::manifest_of;

/// Returns why the valid records give a session with these faults no start. `None` if they do, or cannot be read.
#[must_use]
pub fn lost_start(disk: &Arc<dyn Disk>, faults: &[Fault]) -> Option<&'static str> {
    let name = JournalName::own(INPUT);
    let input = JournalSalvage::new(Arc::clone(disk), &name).ok()?;
    let is_lost = |command| {
        let missing =
            faults.iter().filter(|fault| fault.journal == name).filter_map(|fault| fault.kind.lost());
        let corrupt = input.examine().into_iter().flatten().map(|problem| problem.lost);
        missing.chain(corrupt).any(|lost| lost.contains(&command))
    };
    // A salvage copies the trimmed records that a file still has, and the session can start with them.
    salvaged_state(disk).unwrap_or_default().lost_start(input.files().first()?.first(), is_lost)
}

/// Returns the first record of a journal that was not trimmed, even if the journal is corrupt.
fn first_retained(disk: &Arc<dyn Disk>, name: &JournalName, oldest: Seq) -> Seq {
    let found =
        inspect_on::<RecordFraming>(Arc::clone(disk), Target::Journal(name.clone()), ScanOptions::default());
    if let Some(found) = found.ok().filter(|found| !matches!(found.report.verdict, Verdict::Refused(_))) {
        return found.report.first;
    }
    // Files that were put back undo their trim.
    let manifest = manifest_of(&**disk, name).filter(|manifest| manifest.oldest <= oldest);
    manifest.map_or(oldest, |manifest| manifest.trimmed.max(oldest))
}

/// Reads the journal `state` as a salvage would write it.
fn salvaged_state(disk: &Arc<dyn Disk>) -> Option<StoredState> {
    let name = JournalName::own(STATE);
    let salvage = JournalSalvage::new(Arc::clone(disk), &name).ok()?;
    let (mut stored, mut next) =
        (StoredState::default(), first_retained(disk, &name, salvage.files().first()?.first()));
    for file in salvage.files() {
        let read = salvage.read::<RecordFraming, InspectError>(file, |found| {
            if let Salvaged::Record(record) = found
                && record.seq >= next
            {
                // One empty record at each end of a hole spoils the same snapshots as the whole hole.
                for lost in [next, record.seq.previous()].into_iter().filter(|_| next < record.seq) {
                    let _ = stored.add::<()>(lost, &[]);
                }
                let _ = stored.add::<()>(record.seq, record.payload);
                next = record.seq.next();
            }
            Ok(())
        });
        read.ok()?;
    }
    Some(stored)
}
