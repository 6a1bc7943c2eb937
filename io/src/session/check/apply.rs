//! Applies the recorded commands of a session without comparing events, to look at the engine's state.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
use strandline_core::session::{
    Audit, EventDigest, FIRST_EVENT, Origin, Position, Resaved, setup_for, start_engine,
};
use strandline_core::storage::{ScanOptions, Verdict};
use strandline_core::{Engine, Events, RecordFraming, Seq};

use super::start::CheckStart;
use super::{ExecutionError, ReplayCheckError, SessionJournal, target};
use crate::directory::inspect::InspectError;
use crate::directory::inspect::step::ReadStep;
use crate::directory::inspect::verifying_reader::VerifyingReader;
use crate::disk::Disk;
use crate::session::{EVENTS, INPUT};

/// An engine that has just applied a command.
#[derive(Debug)]
pub struct Applied<'a, E> {
    /// The number of the command. 0 if the engine was only started.
    pub seq: Seq,
    /// The command.
    pub command: &'a [u8],
    /// The events that the engine emitted.
    pub events: &'a Events,
    /// The engine.
    pub engine: &'a E,
}

/// Applies the recorded commands of a session to a new engine, and calls `visit` after the start and after
/// each command. If the oldest commands were trimmed, the engine starts with the newest snapshot. The events
/// are not compared with the recorded ones, so you can also use an engine with changed rules.
///
/// # Errors
/// Returns a [`ReplayCheckError`] if the session cannot be read, or belongs to another engine. Also returns
/// one at a lost command, and if the recorded events do not have the digest that the newest snapshot states.
///
/// # Panics
/// Panics if the engine panics.
pub fn apply_commands<E: Engine>(
    disk: Arc<dyn Disk>,
    visit: impl FnMut(&Applied<'_, E>) -> ControlFlow<()>,
) -> Result<(), ReplayCheckError<E::Error>> {
    let start = CheckStart::find::<E>(&disk)?;
    check_recorded_events::<E>(&disk, &start)?;
    apply_from(disk, &start, visit)
}

/// Works like [`apply_commands`], even if the session belongs to another engine.
///
/// # Errors
/// Returns the other errors of that function.
pub fn apply_commands_of_any_engine<E: Engine>(
    disk: Arc<dyn Disk>,
    visit: impl FnMut(&Applied<'_, E>) -> ControlFlow<()>,
) -> Result<(), ReplayCheckError<E::Error>> {
    let start = CheckStart::find_for_any::<E>(&disk)?;
    check_recorded_events::<E>(&disk, &start)?;
    apply_from(disk, &start, visit)
}

/// Compares the state in the newest snapshot with that of a new engine after the same commands. If these were
/// trimmed, checks that a restored engine saves the same pieces again. [`replay_check`](super::replay_check)
/// includes this check, but [`apply_commands`] does not.
///
/// # Errors
/// Returns a [`ReplayCheckError`] if the states differ, or if the session cannot be read.
///
/// # Panics
/// Panics if the engine panics.
pub fn check_snapshot<E: Engine>(disk: Arc<dyn Disk>) -> Result<(), ReplayCheckError<E::Error>> {
    let start = CheckStart::find::<E>(&disk)?;
    let Some(audit) = start.audit::<E>(&disk)? else {
        if start.origin::<E>(&disk, Resaved::Same)?.restored.is_some() {
            return Ok(());
        }
        // There is no snapshot, but the start checks the ID of the engine.
        return apply_from::<E>(disk, &start, |_| ControlFlow::Break(()));
    };

    let mut compared = Ok(());
    apply_from(disk, &start, |applied| {
        if applied.seq < audit.snapshot().position.command {
            return ControlFlow::Continue(());
        }
        compared = audit.check_state(applied.engine);
        ControlFlow::Break(())
    })?;
    Ok(compared?)
}

/// Checks that the recorded events lead to the snapshot. This does not depend on the rules of the engine.
fn check_recorded_events<E: Engine>(
    disk: &Arc<dyn Disk>,
    start: &CheckStart,
) -> Result<(), ReplayCheckError<E::Error>> {
    if !start.has_history {
        return Ok(());
    }
    let Some(snapshot) = &start.snapshot else { return Ok(()) };
    let beginning = Position { command: Seq::ZERO, next_event: FIRST_EVENT, digest: EventDigest::default() };
    let end = snapshot.position.next_event;
    let Some(digest) = digest_events(disk, &beginning, end)? else { return Ok(()) };
    Ok(Audit::<E>::new(snapshot.clone(), None).check_events(end, digest)?)
}

/// Continues the digest of `start` up to the event `end`. Returns `None` if the files lack one of these events.
pub(super) fn digest_events<X>(
    disk: &Arc<dyn Disk>,
    start: &Position,
    end: Seq,
) -> Result<Option<[u8; 32]>, ReplayCheckError<X>> {
    let mut digest = start.digest.clone();
    let mut count = 0;
    let read = read_records(disk, SessionJournal::Events, start.next_event..end, |seq, event| {
        digest.update(seq, event);
        count += 1;
        Ok(())
    });
    match read {
        Err(ReplayCheckError::Inspect(InspectError::NoJournal(_))) => Ok(None),
        read => read.map(|()| (count == start.next_event.until(end)).then(|| digest.finish())),
    }
}

/// Passes the records in `range` to `take`, as far as the files have them. This includes trimmed records.
pub(super) fn read_records<X>(
    disk: &Arc<dyn Disk>,
    side: SessionJournal,
    range: Range<Seq>,
    mut take: impl FnMut(Seq, &[u8]) -> Result<(), ExecutionError<X>>,
) -> Result<(), ReplayCheckError<X>> {
    let name = if side == SessionJournal::Input { INPUT } else { EVENTS };
    let mut reader = VerifyingReader::<RecordFraming>::start_whole(Arc::clone(disk), target(name))?;
    let mut next = range.start;
    while next < range.end {
        let ReadStep::Records(batch) = reader.next_batch() else { return finish(reader, side) };
        for record in batch.records() {
            if range.contains(&record.seq) {
                take(record.seq, record.payload)?;
            }
            next = next.max(record.seq.next());
        }
    }
    Ok(())
}

fn apply_from<E: Engine>(
    disk: Arc<dyn Disk>,
    start: &CheckStart,
    mut visit: impl FnMut(&Applied<'_, E>) -> ControlFlow<()>,
) -> Result<(), ReplayCheckError<E::Error>> {
    let Origin { restored, skipped } = start.origin::<E>(&disk, Resaved::Other)?;
    let (mut engine, from) = match restored {
        Some((engine, position)) => (Some(engine), position.command.next()),
        None => (None, Seq::ZERO),
    };
    let mut engine_is_missing = engine.is_none();

    let mut events = Events::default();
    let mut apply = |seq: Seq, command: &Bytes| {
        events.clear();
        match &mut engine {
            Some(engine) if skipped.binary_search(&seq).is_err() => {
                if start.provenance.is_lost(seq) {
                    start.provenance.check_commands(seq..Seq::new(u64::MAX), &skipped)?;
                }
                engine.apply(seq, command, &mut events);
            }
            Some(_) => {}
            None => {
                let setup = if start.is_successor { setup_for(E::ID, command) } else { command.clone() };
                engine = Some(start_engine(&setup)?);
                if let Some(snapshot) = &start.snapshot {
                    Audit::<E>::new(snapshot.clone(), None).check_setup(&setup)?;
                }
            }
        }
        let Some(engine) = &engine else { return Ok(ControlFlow::Continue(())) };
        let command = if seq == Seq::ZERO { &[][..] } else { command };
        Ok::<_, ReplayCheckError<E::Error>>(visit(&Applied { seq, command, events: &events, engine }))
    };

    let input = target(INPUT);
    let mut reader = match from {
        Seq::ZERO => VerifyingReader::<RecordFraming>::start_whole(disk, input)?,
        _ => VerifyingReader::start(disk, input, ScanOptions::default(), Some(from), None)?,
    };
    loop {
        match reader.next_batch() {
            ReadStep::Records(mut batch) => {
                if engine_is_missing && batch.first() > Seq::ZERO {
                    let first = batch.first();
                    let needed = Seq::ZERO;
                    return Err(ExecutionError::Trimmed { side: SessionJournal::Input, first, needed }.into());
                }
                engine_is_missing = false;
                while let Some((seq, command)) = batch.pop_first() {
                    if apply(seq, &command)?.is_break() {
                        return Ok(());
                    }
                }
            }
            ReadStep::Trimmed { first } => {
                let needed = reader.next_seq().min(from);
                return Err(ExecutionError::Trimmed { side: SessionJournal::Input, first, needed }.into());
            }
            _ => break,
        }
    }
    finish(reader, SessionJournal::Input)
}

/// Returns an error if the reader has stopped at corruption.
fn finish<X>(
    reader: VerifyingReader<RecordFraming>,
    side: SessionJournal,
) -> Result<(), ReplayCheckError<X>> {
    let report = reader.finish()?.report;
    match report.verdict {
        Verdict::Refused(_) => Err(ReplayCheckError::Corrupt { side, report: Box::new(report) }),
        _ => Ok(()),
    }
}
