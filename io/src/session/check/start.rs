//! Decides where a replay check starts: with the setup, or with the newest snapshot if older commands or
//! events were removed.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

use strandline_core::session::{
    Audit, CheckError, CheckScope, FIRST_EVENT, Origin, Position, Provenance, Restorer, Snapshot, StoredState,
};
use strandline_core::{Batch, Engine, JournalName, RecordFraming, ScanOptions, SegmentId, Seq, Verdict};

use super::{CheckOptions, ReplayCheckError, scan_journal, target};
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
}

/// Whether a restored engine must save the same pieces as its snapshot has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PieceCheck {
    MustMatch,
    MayDiffer,
}

impl CheckStart {
    pub(super) fn find<X>(disk: &Arc<dyn Disk>) -> Result<Self, ReplayCheckError<X>> {
        let provenance = provenance(&**disk).map_err(InspectError::from)?;
        let mut stored = StoredState::default();
        read_state(disk, Seq::ZERO, |record, payload| stored.add(record, payload))?;

        let snapshot = match stored.newest() {
            // A trimmed session has to start with its snapshot, even if that was withdrawn.
            Some(newest) if stored.withdrawn.is_none() || is_trimmed(disk) => Some(newest.clone()),
            _ => None,
        };
        let skipped = stored.saved.skipped;
        let has_history = snapshot
            .as_ref()
            .is_none_or(|snapshot| is_whole(disk) && provenance.reaches(snapshot.position.command, &skipped));
        if has_history {
            provenance.check_commands(Seq::ZERO..Seq::new(1), &[])?;
        }
        Ok(Self { snapshot, has_history, skipped, provenance })
    }

    /// Restores the engine if the check starts with the snapshot.
    pub(super) fn origin<E: Engine>(
        &self,
        disk: &Arc<dyn Disk>,
        pieces: PieceCheck,
    ) -> Result<Origin<E>, ReplayCheckError<E::Error>> {
        let restored = match &self.snapshot {
            Some(snapshot) if !self.has_history => Some(restore(disk, snapshot, pieces)?),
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

        let restored = match catch_unwind(AssertUnwindSafe(|| restore(disk, snapshot, PieceCheck::MayDiffer)))
        {
            // Opening would start with the setup instead.
            Err(_)
            | Ok(Err(ReplayCheckError::Check(CheckError::Execution(ExecutionError::Restore { .. }))))
                if !is_trimmed(disk) =>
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
    let start = CheckStart::find(disk)?;
    let pieces = if options.new_state_format { PieceCheck::MayDiffer } else { PieceCheck::MustMatch };
    let origin = start.origin(disk, pieces)?;
    Ok((origin, CheckScope { audit: start.audit(disk)?, provenance: start.provenance }))
}

fn restore<E: Engine>(
    disk: &Arc<dyn Disk>,
    snapshot: &Snapshot,
    pieces: PieceCheck,
) -> Result<(E, Position), ReplayCheckError<E::Error>> {
    let mut restorer = Restorer::new(snapshot.clone())?.with_same_pieces(pieces == PieceCheck::MustMatch);
    read_state(disk, snapshot.pieces.start, |record, payload| {
        // A running session may have trimmed the first pieces meanwhile. `finish` reports that.
        let is_next = record == restorer.missing().start && record < snapshot.pieces.end;
        if is_next { restorer.add(payload) } else { Ok(()) }
    })?;
    Ok(restorer.finish()?)
}

/// Returns whether the session was trimmed, even if files still contain the trimmed records. Reads both
/// journals completely.
fn is_trimmed(disk: &Arc<dyn Disk>) -> bool {
    // The disk also shows the segments of the archive. If the first segment is only there, the session has trimmed it.
    let setup = JournalName::own(INPUT).segment_file(SegmentId(Seq::ZERO));
    if disk.real_name(&setup) != setup {
        return true;
    }
    [(INPUT, Seq::ZERO), (EVENTS, FIRST_EVENT)].into_iter().any(|(name, first)| {
        scan_journal::<()>(disk, name, TRIES).is_ok_and(|found| found.report.first > first)
    })
}

/// Returns whether the files contain the session from its beginning.
fn is_whole(disk: &Arc<dyn Disk>) -> bool {
    [(INPUT, Seq::ZERO), (EVENTS, FIRST_EVENT)].into_iter().all(|(name, first)| {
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
            ReadStep::Records(batch) => {
                let mut batch: Batch<RecordFraming> = batch;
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
