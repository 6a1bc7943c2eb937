//! Corruption that no crash causes: flipped bits and forged marks. A mark is a frame that states which
//! records are durable. Each corruption affects only a copy of the disk, so that the run itself continues
//! unchanged.

use rand::RngExt;
use strandline::tools::Opened;
use strandline::{Access, Disk, OpenError};
use strandline_core::storage::{Mark, Verdict};
use strandline_core::verdict::Diagnosis;
use strandline_core::{ReadUpTo, Report, Seq, Timestamp};

use super::machine::{Machine, journal_name};
use super::opening::{check_agreement, manifest, refusal};
use super::reading::read;
use crate::disk::{DiskState, SimDisk, Survivors};
use crate::journal::workload::{Forgery, SimFraming, Stream};
use crate::violation::{Broken, Check};

/// The number of bits to flip. Each flip affects its own copy of the disk.
const FLIPS: u32 = 24;

/// The distance between a forged mark and the offset that it states, in bytes.
const ASTRAY: u64 = 64;

/// A disk without corruption, and the report of its scan.
struct Sound {
    state: DiskState,
    report: Report,
}

/// Flips bits, each in a copy of the disk, and opens the copies.
///
/// The journal must either refuse the copy, or recover every record that an intact mark or the manifest proves
/// durable. It must report every truncation, and must not return a wrong record.
///
/// # Errors
/// Returns the first check that failed.
pub(super) fn rot<F: SimFraming>(machine: &Machine<'_, F>, seed: u64) -> Result<(), Broken> {
    let Some(sound) = scan_sound_disk(machine)?.filter(|_| machine.settings.notices_damage()) else {
        return Ok(());
    };
    let rng = &mut crate::journal::workload::rng(seed, Stream::Damage);
    let files: Vec<(&str, &[u8])> =
        sound.state.files().filter(|(name, bytes)| name.ends_with(".seg") && !bytes.is_empty()).collect();
    for _ in 0..FLIPS {
        let file = rng.random_range(0..u32::try_from(files.len()).unwrap_or(u32::MAX));
        let Some((name, bytes)) = usize::try_from(file).ok().and_then(|at| files.get(at)) else { continue };
        let offset = rng.random_range(0..bytes.len() as u64);
        let bit = rng.random_range(0..8u32);
        let mut corrupt = sound.state.clone();
        if corrupt.flip_bit(name, offset, u8::try_from(bit).unwrap_or(0)) {
            let is_last = files.last().is_some_and(|(last, _)| last == name);
            let proven =
                if is_last { proven_without::<F>(&sound.report, bytes, offset) } else { sound.report.end };
            check_corrupt_copy(machine, corrupt, &sound.report, proven).map_err(|broken| {
                let detail = format!("bit {bit} of byte {offset} of {name} flipped: {}", broken.detail);
                Broken { detail, ..broken }
            })?;
        }
    }
    Ok(())
}

/// Appends a mark to the last segment in a copy of the disk, and compares the verdict with the expected one.
///
/// # Errors
/// Returns [`Check::VerdictIsTheTables`] if the verdict is a different one.
pub(super) fn forge<F: SimFraming>(machine: &Machine<'_, F>, forgery: Forgery) -> Result<(), Broken> {
    let Some(sound) = scan_sound_disk(machine)? else { return Ok(()) };
    let Some(last) = sound.report.segments.last().filter(|last| last.version >= 2) else { return Ok(()) };
    let name = journal_name().segment_file(last.id);
    let bytes = sound.state.file(&name).unwrap_or_default();
    let Some(first) = bytes.get(F::HEADER_LEN..).and_then(F::parse_mark) else { return Ok(()) };
    let (durable_end, offset) = (sound.report.end, last.bytes);
    let honest = Mark { durable_end, offset, salt: first.salt, first: sound.report.first };
    let (mark, row) = match forgery {
        Forgery::Nothing => (honest, None),
        Forgery::Salt => (Mark { salt: !honest.salt, ..honest }, Some(Diagnosis::Misplaced)),
        Forgery::Offset => (Mark { offset: offset + ASTRAY, ..honest }, Some(Diagnosis::Misplaced)),
        Forgery::Ahead => {
            (Mark { durable_end: durable_end.next(), ..honest }, Some(Diagnosis::ProvenDurable))
        }
    };
    let mut data = vec![0; F::MARK_LEN];
    F::encode_mark(&mark, Timestamp::default(), &mut data);
    let forged = write_to_copy(&sound.state, &name, offset, &data);
    let verdict = scan_copy(machine, forged)?.map(|report| report.verdict);
    let as_expected = match (&verdict, row) {
        (Some(Verdict::Sound), None) => true,
        (Some(Verdict::Refused(refusal)), Some(row)) => refusal.diagnosis() == Some(row),
        _ => false,
    };
    if as_expected {
        return Ok(());
    }
    let detail =
        format!("a forged mark ({forgery:?}) after the last frame: expected {row:?}, got {verdict:?}");
    Err(Check::VerdictIsTheTables.broken(detail))
}

/// Returns a copy of the disk on which all unsynced changes are durable, with its scan. Returns `None` if the
/// scan is not sound, or if the disk has lost or misdirected writes.
fn scan_sound_disk<F: SimFraming>(machine: &Machine<'_, F>) -> Result<Option<Sound>, Broken> {
    let state = machine.disk.state().power_loss(Survivors::All);
    if state.has_lied() {
        return Ok(None);
    }
    let report = scan_copy(machine, state.clone())?;
    Ok(report.filter(|report| report.verdict == Verdict::Sound).map(|report| Sound { state, report }))
}

/// Scans a copy of the machine with this disk.
fn scan_copy<F: SimFraming>(machine: &Machine<'_, F>, state: DiskState) -> Result<Option<Report>, Broken> {
    let copy = copy_machine(machine, state);
    Ok(copy.scan(copy.settings.recovery)?.map(|(_, report)| report))
}

/// Opens a copy with a flipped bit, and checks the result. If the copy opens, all records before `proven`
/// must still exist.
fn check_corrupt_copy<F: SimFraming>(
    machine: &Machine<'_, F>,
    corrupt: DiskState,
    sound: &Report,
    proven: Seq,
) -> Result<(), Broken> {
    let before = corrupt.clone();
    let mut copy = copy_machine(machine, corrupt);
    let policy = copy.settings.recovery;
    let scan = copy.scan(policy)?.map(|(_, report)| report);
    let Opened { core: journal, report, .. } = match copy.recover(policy) {
        Ok(opened) => opened,
        Err(error) => return check_refusal(&before, &copy.disk.state(), &error, scan.as_ref()),
    };
    let proven = manifest(&before).map_or(proven, |manifest| manifest.end.max(proven));
    check_agreement(&journal, &report, scan.as_ref())?;
    let end = journal.view().written_end();
    copy.world.oracle.check_boundary("the recovered records end", end)?;
    if end < proven || end > sound.end {
        let detail = format!(
            "the journal had records up to {}, proven up to {proven}, and opened with those up to {end}",
            sound.end
        );
        return Err(Check::DamageIsNoticed.broken(detail));
    }
    if end < sound.end && !matches!(report.verdict, Verdict::TornTail(_)) {
        let detail = format!("records from {end} to {} were dropped without a report", sound.end);
        return Err(Check::DamageIsNoticed.broken(detail));
    }
    let read_to = read(&copy, &copy.performer(), journal.view(), ReadUpTo::Durable)?;
    if read_to == end {
        return Ok(());
    }
    Err(Check::EveryReaderAgrees
        .broken(format!("the cursor read up to {read_to}, recovery found up to {end}")))
}

/// Checks that a refusal changed nothing, and that the scan refuses for the same reason, or lacks records that
/// the manifest demands.
fn check_refusal(
    before: &DiskState,
    after: &DiskState,
    error: &OpenError,
    scan: Option<&Report>,
) -> Result<(), Broken> {
    if !before.files().eq(after.files()) {
        return Err(Check::RefusalChangesNothing.broken(format!("a refusal changed files: {error}")));
    }
    let is_short = scan.zip(manifest(before)).is_some_and(|(scan, manifest)| scan.end < manifest.end);
    match (scan.map(|scan| &scan.verdict), error) {
        (Some(Verdict::Refused(seen)), _) if Some(seen) == refusal(error) => Ok(()),
        (Some(Verdict::TornTail(_)), OpenError::Incomplete(_)) if is_short => Ok(()),
        (seen, _) => Err(Check::EveryReaderAgrees.broken(format!("the scan reports {seen:?}, but {error}"))),
    }
}

/// Returns the end of the records that the marks of the last segment prove durable. Ignores the mark that
/// contains the corrupt byte. Recognizes marks by their bytes alone, because a mark contains its offset and
/// the salt of its segment.
fn proven_without<F: SimFraming>(report: &Report, bytes: &[u8], damaged: u64) -> Seq {
    let Some(last) = report.segments.last() else { return report.first };
    let salt = bytes.get(F::HEADER_LEN..).and_then(F::parse_mark).map(|first| first.salt);
    let frames = bytes.get(..usize::try_from(last.bytes).unwrap_or(usize::MAX)).unwrap_or(bytes);
    let marks = frames.windows(F::MARK_LEN).zip(0u64..).filter_map(|(window, at)| {
        let mark = F::parse_mark(window).filter(|mark| mark.offset == at && Some(mark.salt) == salt)?;
        let touched = (at..at + F::MARK_LEN as u64).contains(&damaged);
        (!touched).then_some(mark.durable_end)
    });
    marks.max().unwrap_or(last.first).max(last.first)
}

/// Creates a machine with this disk and a copy of the world.
fn copy_machine<'a, F: SimFraming>(machine: &Machine<'a, F>, state: DiskState) -> Machine<'a, F> {
    let copy = Machine::start(machine.settings, state, machine.world.clone(), machine.buffer.clone());
    Machine { canary: machine.canary, ..copy }
}

/// Returns a copy of the disk with these bytes written to one of its files.
fn write_to_copy(state: &DiskState, name: &str, offset: u64, data: &[u8]) -> DiskState {
    let mut state = state.clone();
    state.lift_limit();
    let disk = SimDisk::from_state(state);
    let file = disk.open(name, Access::ReadWrite).expect("the scan found this file");
    let done = disk.write_at(&file, offset, data).expect("a disk without faults");
    assert_eq!(done, data.len(), "a disk without faults writes all");
    disk.state()
}
