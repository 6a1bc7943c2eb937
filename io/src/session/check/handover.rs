//! The part of a replay check that comes before the boundary of a handover.

use std::sync::Arc;

use strandline_core::session::{
    EventDigest, FIRST_EVENT, Handover, Origin, Position, Provenance, Recomputation,
};
use strandline_core::{Engine, JournalName, Seq};

use super::apply::{digest_events, read_records};
use super::{ExecutionError, ReplayCheckError, SessionJournal};
use crate::directory::files::manifest::manifest_of;
use crate::disk::Disk;
use crate::session::EVENTS;

/// Moves a start that comes before the handover to its boundary.
pub(super) fn recompute<E: Engine>(
    disk: &Arc<dyn Disk>,
    origin: Origin<E>,
    handover: &Handover,
    provenance: &Provenance,
) -> Result<Origin<E>, ReplayCheckError<E::Error>> {
    let skipped = origin.skipped.clone();
    let mut recomputation = Recomputation::new(origin, Some(handover))?;
    let commands = recomputation.missing();
    provenance.check_commands(commands.clone(), &skipped)?;
    read_records(disk, SessionJournal::Input, commands, |seq, record| recomputation.add(seq, record))?;
    Ok(recomputation.finish()?)
}

/// Compares the recorded events before the boundary with the digest in the handover. Begins with the first
/// event, or else at the `snapshot`. Returns whether the files have all events from the first one on.
pub(super) fn check_standing_events<X>(
    disk: &Arc<dyn Disk>,
    handover: &Handover,
    snapshot: Option<&Position>,
) -> Result<bool, ReplayCheckError<X>> {
    let Position { next_event: end, digest: accepted, .. } = &handover.position;
    let beginning = Position { command: Seq::ZERO, next_event: FIRST_EVENT, digest: EventDigest::default() };
    let lost = manifest_of(&**disk, &JournalName::own(EVENTS)).unwrap_or_default().lost;

    for start in [Some(&beginning), snapshot].into_iter().flatten() {
        let has_placeholders = lost.iter().any(|lost| lost.start < *end && lost.end > start.next_event);
        if start.next_event > *end || has_placeholders {
            continue;
        }
        let Some(digest) = digest_events(disk, start, *end)? else { continue };
        if digest != accepted.clone().finish() {
            return Err(ExecutionError::ChangedBeforeHandover { event: end.previous() }.into());
        }
        return Ok(start.next_event == FIRST_EVENT);
    }
    Ok(false)
}
