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
        let read_end = snapshot.map_or(*end, |snapshot| snapshot.next_event.max(*end));
        let has_placeholders = lost.iter().any(|lost| lost.start < read_end && lost.end > start.next_event);
        if start.next_event > *end || has_placeholders {
            continue;
        }
        let Some(digest) = digest_events(disk, start, *end)? else { continue };
        if digest != accepted.clone().finish() {
            return Err(ExecutionError::ChangedBeforeHandover { event: end.previous() }.into());
        }
        return Ok(start.next_event == FIRST_EVENT && check_until_snapshot(disk, handover, snapshot)?);
    }
    Ok(false)
}

/// Compares the events between the boundary and a later snapshot, with which the check begins. Returns whether
/// the files have them.
fn check_until_snapshot<X>(
    disk: &Arc<dyn Disk>,
    handover: &Handover,
    snapshot: Option<&Position>,
) -> Result<bool, ReplayCheckError<X>> {
    let Some(snapshot) = snapshot.filter(|snapshot| snapshot.command > handover.position.command) else {
        return Ok(true);
    };
    let Some(digest) = digest_events(disk, &handover.position, snapshot.next_event)? else {
        return Ok(false);
    };
    if digest != snapshot.digest.clone().finish() {
        let why = "it has the digest of other events; check that all files, including the archive, belong to this session";
        return Err(ExecutionError::WrongSnapshot { command: snapshot.command, why }.into());
    }
    Ok(true)
}
