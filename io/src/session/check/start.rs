//! Decides where a replay check starts: with the setup, or with the newest snapshot if older commands or
//! events were removed.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use strandline_core::session::{
    Audit, CheckError, CheckScope, Handover, Origin, Position, Provenance, Resaved, Restorer, Snapshot,
    StoredState, setup_for,
};
use strandline_core::storage::{ScanOptions, Verdict};
use strandline_core::{Engine, JournalName, RecordFraming, SegmentId, Seq};

use super::apply::read_records;
use super::handover::{check_standing_events, recompute};
use super::{CheckOptions, ReplayCheckError, SessionJournal, scan_journal, target};
use crate::directory::inspect::step::ReadStep;
use crate::directory::inspect::verifying_reader::VerifyingReader;
use crate::directory::inspect::{InspectError, TRIES, list};
use crate::disk::Disk;
use crate::session::provenance::provenance;
use crate::session::{EVENTS, ExecutionError, INPUT, STATE};

/// The start of a check.
pub(super) struct CheckStart {
    /// The snapshot with which opening the session would start.
    pub(super) snapshot: Option<Snapshot>,
    /// Whether the files contain everything before this snapshot, so that the check starts with the setup.
    pub(super) has_history: bool,
    pub(super) skipped: Vec<Seq>,
    pub(super) provenance: Provenance,
    pub(super) stored: StoredState,
    /// Whether the engine takes the place of the one that the setup names.
    pub(super) is_successor: bool,
}

impl CheckStart {
    /// Finds the start of the engine that owns the session.
    pub(super) fn find<E: Engine>(disk: &Arc<dyn Disk>) -> Result<Self, ReplayCheckError<E::Error>> {
        let stored = stored_state(disk)?;
        stored.check_owner(E::ID)?;
        Self::of(disk, stored)
    }

    /// Finds the start of an engine with any ID.
    pub(super) fn find_for_any<E: Engine>(disk: &Arc<dyn Disk>) -> Result<Self, ReplayCheckError<E::Error>> {
        let mut stored = stored_state(disk)?;
        stored.lend_snapshot(E::ID);
        Ok(Self { is_successor: true, ..Self::of(disk, stored)? })
    }

    fn of<X>(disk: &Arc<dyn Disk>, stored: StoredState) -> Result<Self, ReplayCheckError<X>> {
        let provenance = provenance(&**disk).map_err(InspectError::from)?;
        let snapshot = match stored.newest() {
            // A trimmed session has to start with its snapshot, even if that was withdrawn.
            Some(newest) if stored.withdrawn.is_none() || is_trimmed(disk, &stored) => Some(newest.clone()),
            _ => None,
        };
        let skipped = stored.saved.skipped.clone();
        let has_history = snapshot.as_ref().is_none_or(|snapshot| {
            is_whole(disk, &stored) && provenance.reaches(snapshot.position.command, &skipped)
        });
        if has_history {
            provenance.check_commands(Seq::ZERO..Seq::new(1), &[])?;
        }
        let is_successor = !stored.handovers.is_empty();
        Ok(Self { snapshot, has_history, skipped, provenance, stored, is_successor })
    }

    /// Restores the engine if the check starts with the snapshot.
    pub(super) fn origin<E: Engine>(
        &self,
        disk: &Arc<dyn Disk>,
        tolerated: Resaved,
    ) -> Result<Origin<E>, ReplayCheckError<E::Error>> {
        let tolerated =
            if self.stored.has_foreign_snapshot() { tolerated.max(Resaved::Converted) } else { tolerated };
        let restored = match &self.snapshot {
            Some(snapshot) if !self.has_history => Some(restore(disk, snapshot, tolerated)?),
            _ => None,
        };
        Ok(Origin { restored, skipped: self.skipped.clone() })
    }

    /// Restores the engine to compare with, if the check starts with the setup.
    pub(super) fn audit<E: Engine>(
        &self,
        disk: &Arc<dyn Disk>,
    ) -> Result<Option<Audit<E>>, ReplayCheckError<E::Error>> {
        let Some(snapshot) = &self.snapshot else { return Ok(None) };
        if !self.has_history {
            return Ok(None);
        }

        let restored = catch_unwind(AssertUnwindSafe(|| match restore(disk, snapshot, Resaved::Converted) {
            // Only a trimmed session refuses other pieces.
            Err(error) if error.wrong_snapshot().is_some() && !is_trimmed(disk, &self.stored) => {
                restore(disk, snapshot, Resaved::Other)
            }
            restored => restored,
        }));
        let restored = match restored {
            // Opening would start with the setup instead.
            Err(_)
            | Ok(Err(ReplayCheckError::Check(CheckError::Execution(ExecutionError::Restore { .. }))))
                if !is_trimmed(disk, &self.stored) =>
            {
                None
            }
            Err(panic) => resume_unwind(panic),
            Ok(Err(error)) => return Err(error),
            Ok(Ok((engine, _position))) => Some(engine),
        };
        Ok(Some(Audit::new(snapshot.clone(), restored)))
    }
}

type Prepared<E> = (Origin<E>, CheckScope<E>);

/// Returns where the check of the session starts, and what it compares besides the events.
pub(super) fn find_start<E: Engine>(
    disk: &Arc<dyn Disk>,
    options: &CheckOptions,
) -> Result<Prepared<E>, ReplayCheckError<E::Error>> {
    let start = CheckStart::find::<E>(disk)?;
    let tolerated = if options.new_state_format { Resaved::Converted } else { Resaved::Same };
    let origin = start.origin(disk, tolerated)?;
    let audit = start.audit(disk)?;
    let provenance = start.provenance;
    let Some(handover) = start.stored.handovers.last() else {
        return Ok((origin, CheckScope { audit, provenance, ..CheckScope::default() }));
    };

    if let Some(audit) = &audit {
        let check_setup = |_, setup: &[u8]| audit.check_setup(&setup_for(E::ID, setup));
        read_records(disk, SessionJournal::Input, Seq::ZERO..Seq::new(1), check_setup)?;
    }
    let snapshot = origin.restored.as_ref().map(|(_, position)| position);
    let is_handover_compared = check_standing_events(disk, handover, snapshot)?;
    let origin = recompute(disk, origin, handover, &provenance)?;
    Ok((origin, CheckScope { audit, provenance, handover: Some(handover.clone()), is_handover_compared }))
}

/// Returns all handovers of a session, oldest first.
///
/// # Errors
/// Returns a [`ReplayCheckError`] if the journal `state` cannot be read.
pub fn handovers<X>(disk: &Arc<dyn Disk>) -> Result<Vec<Handover>, ReplayCheckError<X>> {
    Ok(stored_state(disk)?.handovers)
}

fn stored_state<X>(disk: &Arc<dyn Disk>) -> Result<StoredState, ReplayCheckError<X>> {
    let mut stored = StoredState::default();
    read_state(disk, Seq::ZERO, |record, payload| stored.add(record, payload))?;
    Ok(stored)
}

fn restore<E: Engine>(
    disk: &Arc<dyn Disk>,
    snapshot: &Snapshot,
    tolerated: Resaved,
) -> Result<(E, Position), ReplayCheckError<E::Error>> {
    let mut restorer = Restorer::new(snapshot.clone())?.tolerating(tolerated);
    read_state(disk, snapshot.pieces.start, |record, payload| {
        // A running session may have trimmed the first pieces meanwhile. `finish` reports that.
        let is_next = record == restorer.missing().start && record < snapshot.pieces.end;
        if is_next { restorer.add(payload) } else { Ok(()) }
    })?;
    Ok(restorer.finish()?)
}

/// Returns whether the session was trimmed, even if files still contain the trimmed records. Reads both
/// journals completely. A handover from a snapshot has the same effect as a trim.
fn is_trimmed(disk: &Arc<dyn Disk>, stored: &StoredState) -> bool {
    // The disk also shows the segments of the archive. If the first segment is only there, the session has trimmed it.
    let setup = JournalName::own(INPUT).segment_file(SegmentId(Seq::ZERO));
    if stored.is_inherited() || disk.real_name(&setup) != setup {
        return true;
    }
    [(INPUT, Seq::ZERO), (EVENTS, stored.first_own_event())].into_iter().any(|(name, first)| {
        scan_journal::<()>(disk, name, TRIES).is_ok_and(|found| found.report.first > first)
    })
}

/// Returns whether the files contain everything that a start with the setup needs.
fn is_whole(disk: &Arc<dyn Disk>, stored: &StoredState) -> bool {
    if stored.is_inherited() {
        return false;
    }
    [(INPUT, Seq::ZERO), (EVENTS, stored.first_own_event())].into_iter().all(|(name, first)| {
        // The check itself reports missing files.
        let Ok((listing, _)) = list(&**disk, &target(name)) else { return true };
        listing.files().iter().any(|file| file.id.0 <= first)
    })
}

/// Reads the journal `state`, starting with the record `from`. The journal is missing if the session has
/// neither snapshots nor skipped commands.
fn read_state<X>(
    disk: &Arc<dyn Disk>,
    from: Seq,
    mut take: impl FnMut(Seq, &[u8]) -> Result<(), ExecutionError<X>>,
) -> Result<(), ReplayCheckError<X>> {
    let disk = Arc::clone(disk);
    let options = ScanOptions::default();
    let mut reader =
        match VerifyingReader::<RecordFraming>::start(disk, target(STATE), options, Some(from), None) {
            Err(InspectError::NoJournal(_)) => return Ok(()),
            reader => reader?,
        };
    loop {
        match reader.next_batch() {
            ReadStep::Records(mut batch) => {
                while let Some((seq, payload)) = batch.pop_first() {
                    take(seq, &payload)?;
                }
            }
            ReadStep::Trimmed { .. } => {}
            _ => break,
        }
    }
    let report = reader.finish()?.report;
    if matches!(report.verdict, Verdict::Refused(_)) {
        return Err(ReplayCheckError::CorruptState(Box::new(report)));
    }
    Ok(())
}
