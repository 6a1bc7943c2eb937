//! Reads and changes the files of a simulated directory while no program runs.

use std::collections::BTreeMap;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use strandline::maintenance::Target;
use strandline::tools::{as_opened, faults_of, inspect_at_rest};
use strandline::{Access, Disk, InspectError, ReadStep, VerifyingReader};
use strandline_core::directory::{EVENT_JOURNAL, Fault, INPUT};
use strandline_core::storage::{LOST_TYPE, ScanOptions, Verdict};
use strandline_core::{EventFraming, Framing, JournalName, ReadUpTo, RecordFraming, Seq, Timestamp};

use super::Checked;
use crate::disk::{DiskState, SimDisk};

/// The payloads of records by their numbers.
pub(super) type Records = BTreeMap<u64, Vec<u8>>;

/// The beginnings of the two payloads of an atomic batch.
pub(super) const PAIR: [&[u8]; 2] = [b"debit ", b"credit"];

pub(crate) fn text(error: impl ToString) -> String {
    error.to_string()
}

pub(crate) fn name(journal: &str) -> JournalName {
    JournalName::parse(journal).expect("the name is valid")
}

pub(crate) fn shared(disk: &SimDisk) -> Arc<dyn Disk> {
    Arc::new(disk.clone())
}

pub(crate) fn to_read(state: &DiskState) -> Checked<Arc<dyn Disk>> {
    as_opened(Arc::new(SimDisk::from_state(state.clone()))).map_err(text)
}

pub(crate) fn faults(state: &DiskState) -> Checked<Vec<Fault>> {
    faults_of(&to_read(state)?).map_err(text)
}

/// Scans a whole journal, and visits its retained records. Returns whether it is sound.
pub(super) fn scan<F: Framing>(
    state: &DiskState,
    journal: &str,
    mut visit: impl FnMut(F::Record<'_>),
) -> Checked<bool> {
    let inspection =
        match inspect_at_rest::<F>(to_read(state)?, Target::Journal(name(journal)), ScanOptions::default()) {
            Err(InspectError::NoJournal(_)) => return Ok(true),
            inspection => inspection.map_err(text)?,
        };
    if let Verdict::Refused(refusal) = inspection.report.verdict {
        return Err(text(refusal));
    }
    let mut reader = inspection.reader(inspection.view.first(), ReadUpTo::Written);
    while let ReadStep::Records(batch) = reader.next_batch().map_err(text)? {
        batch.records().for_each(&mut visit);
    }
    Ok(inspection.is_sound())
}

/// Returns the retained commands of a session, or the retained events without the placeholders.
pub(super) fn records(state: &DiskState, is_session: bool) -> Checked<Records> {
    let mut records = Records::new();
    if is_session {
        scan::<RecordFraming>(state, INPUT, |record| {
            _ = records.insert(record.seq.get(), record.payload.into());
        })?;
    } else {
        scan::<EventFraming>(state, EVENT_JOURNAL, |event| {
            records.extend((event.event_type != LOST_TYPE).then(|| (event.seq.get(), event.payload.into())));
        })?;
    }
    let is_part =
        |seq: u64, part: usize| records.get(&seq).is_some_and(|payload| payload.starts_with(PAIR[part]));
    let half = records
        .keys()
        .find(|&&seq| is_part(seq, 0) && !is_part(seq + 1, 1) || is_part(seq, 1) && !is_part(seq - 1, 0));
    assert!(half.is_none(), "D1: event {half:?} is there without the rest of its atomic batch");
    Ok(records)
}

/// Searches for the time and the number of up to 100 events, and compares the results with a full scan.
pub(super) fn check_searches(state: &DiskState) -> Checked {
    let mut all: Vec<(Seq, Timestamp)> = Vec::new();
    scan::<EventFraming>(state, EVENT_JOURNAL, |event| all.push((event.seq, event.timestamp)))?;
    let (disk, samples) = (to_read(state)?, all.iter().step_by(1 + all.len() / 100));
    for (from, since) in samples.flat_map(|(seq, time)| [(Some(*seq), None), (None, Some(*time))]) {
        let target = Target::Journal(name(EVENT_JOURNAL));
        let mut reader = VerifyingReader::<EventFraming>::start(
            Arc::clone(&disk),
            target,
            ScanOptions::default(),
            from,
            since,
        )
        .map_err(text)?;
        let mut found = Vec::new();
        while let ReadStep::Records(batch) = reader.next_batch() {
            found.extend(
                batch.records().filter(|event| Some(event.timestamp) >= since).map(|event| event.seq),
            );
        }
        let matching = all.iter().filter(|(seq, time)| Some(*seq) >= from && Some(*time) >= since);
        if !matching.clone().map(|(seq, _)| seq).eq(&found) {
            return Err(format!(
                "D5: from {from:?} and since {since:?}, a search finds {} of {} events",
                found.len(),
                matching.count()
            ));
        }
    }
    Ok(())
}

/// Returns the directory without the selected files.
pub(crate) fn without(state: &DiskState, is_removed: impl Fn(&str) -> bool) -> DiskState {
    let disk = SimDisk::from_state(state.clone());
    let removed =
        state.files().filter(|(name, _)| is_removed(name)).try_for_each(|(name, _)| disk.remove(name));
    removed.and_then(|()| disk.sync_directory()).expect("the disk has no faults");
    disk.state()
}

/// Returns the directory with these durable contents in a file.
pub(crate) fn with_file(state: &DiskState, name: &str, bytes: &[u8]) -> DiskState {
    let disk = SimDisk::from_state(state.clone());
    let written = disk.create(name).or_else(|_| disk.open(name, Access::ReadWrite)).and_then(|file| {
        disk.set_len(&file, 0)?;
        disk.write_at(&file, 0, bytes)?;
        disk.sync(&file)
    });
    written.and_then(|()| disk.sync_directory()).expect("the disk has no faults");
    disk.state()
}

/// Whether a file with this suffix contains the payload.
pub(super) fn is_in_file(state: &DiskState, suffix: &str, payload: &[u8]) -> bool {
    let contains =
        |bytes: &[u8]| payload.is_empty() || bytes.windows(payload.len()).any(|bytes| bytes == payload);
    state.files().any(|(name, bytes)| name.contains(suffix) && contains(bytes))
}

/// Returns the names of the files, and a digest of their contents.
pub(crate) fn describe(state: &DiskState) -> String {
    let digest =
        state.files().fold(Sha256::new(), |digest, (_, bytes)| digest.chain_update(bytes)).finalize();
    let names: Vec<_> = state.files().map(|(name, _)| name.replace("00000000000000000", "")).collect();
    format!("[{}] {:02x?}", names.join(" "), &digest[..4])
}
