//! Reads what the core must know to predict whether a salvage of a session would have a start.

use std::sync::Arc;

use strandline_core::directory::{Fault, INPUT, STATE};
use strandline_core::session::StoredState;
use strandline_core::storage::{ScanOptions, Verdict};
use strandline_core::{JournalName, RecordFraming, Seq};

use super::salvage::{JournalSalvage, Salvaged};
use super::segment_reader::Target;
use super::{InspectError, inspect_on};
use crate::directory::files::manifest::manifest_of;
use crate::disk::Disk;

/// Returns the reason why a session with these faults could not start from its valid records. Returns `None` if
/// it could start, or if the records cannot be read.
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

    let state = salvaged_state(disk).unwrap_or_default();
    // A salvage copies the trimmed records that a file still has, and the session can start with them.
    let first_command = input.files().first()?.first();
    state.lost_start(first_command, is_lost)
}

/// Returns the first record of a journal that was not trimmed, even if the journal is corrupt.
fn first_retained(disk: &Arc<dyn Disk>, name: &JournalName, oldest: Seq) -> Seq {
    let found =
        inspect_on::<RecordFraming>(Arc::clone(disk), Target::Journal(name.clone()), ScanOptions::default());
    if let Ok(found) = found
        && !matches!(found.report.verdict, Verdict::Refused(_))
    {
        return found.report.first;
    }

    // If older files were put back, the trim in the manifest no longer counts.
    let manifest = manifest_of(&**disk, name).filter(|manifest| manifest.oldest <= oldest);
    manifest.map_or(oldest, |manifest| manifest.trimmed.max(oldest))
}

/// Reads the journal `state` as a salvage would write it.
fn salvaged_state(disk: &Arc<dyn Disk>) -> Option<StoredState> {
    let name = JournalName::own(STATE);
    let salvage = JournalSalvage::new(Arc::clone(disk), &name).ok()?;
    let oldest = salvage.files().first()?.first();

    let mut stored = StoredState::default();
    let mut next = first_retained(disk, &name, oldest);
    for file in salvage.files() {
        let read = salvage.read::<RecordFraming, InspectError>(file, |found| {
            if let Salvaged::Record(record) = found
                && record.seq >= next
            {
                // One empty record at each end of a hole spoils the same snapshots as the whole hole.
                if next < record.seq {
                    let _ = stored.add::<()>(next, &[]);
                    let _ = stored.add::<()>(record.seq.previous(), &[]);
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
