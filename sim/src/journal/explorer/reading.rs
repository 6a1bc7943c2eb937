//! Reads records with a cursor, as a subscriber does.

use bytes::Bytes;
use strandline::Performer;
use strandline_core::storage::{Batch, ScanOptions, ScanStep, StartPoint};
use strandline_core::{Cursor, CursorStep, Listing, ReadError, ReadUpTo, Scan, Seq, Timestamp, View};

use super::machine::{Machine, read_into};
use crate::journal::oracle::Recovered;
use crate::journal::workload::SimFraming;
use crate::violation::{Broken, Check};

/// The maximum number of retries of failed reads.
const RETRIES: usize = 4;

/// Reads all records of a view, and compares each with the submitted one. Checks that the cursor finds the
/// same records as the recovery.
pub(crate) fn read_all<F: SimFraming>(
    machine: &Machine<'_, F>,
    performer: &Performer,
    view: &View<F>,
    found: Recovered,
) -> Result<(), Broken> {
    let end = read(machine, performer, view, ReadUpTo::Written)?;
    if view.first() == found.first && end == found.end {
        return Ok(());
    }
    let detail =
        format!("the cursor read {}..{end}, recovery found {}..{}", view.first(), found.first, found.end);
    Err(Check::EveryReaderAgrees.broken(detail))
}

/// Reads all records since the logical start, and compares each with the submitted one. Returns the end of
/// the records.
pub(crate) fn read<F: SimFraming>(
    machine: &Machine<'_, F>,
    performer: &Performer,
    view: &View<F>,
    until: ReadUpTo,
) -> Result<Seq, Broken> {
    let buffer = &mut *machine.buffer.borrow_mut();
    let mut cursor = Cursor::<F>::new(view.first(), until);
    let mut next = view.first();
    let mut retries = RETRIES;
    loop {
        match cursor.poll(view) {
            CursorStep::Records(batch) => {
                for record in batch.records() {
                    if F::seq(record) != next {
                        let detail =
                            format!("the cursor returned record {} instead of {next}", F::seq(record));
                        return Err(Check::EveryReaderAgrees.broken(detail));
                    }
                    machine.world.oracle.check_record::<F>(record)?;
                    let tags =
                        F::as_event(&record).map_or(strandline_core::storage::Tags::NONE, |event| event.tags);
                    machine.world.oracle.check_tags(next, tags)?;
                    next = next.next();
                }
            }
            CursorStep::Read(request) => {
                let answer = read_into(performer, request, buffer).map(Bytes::copy_from_slice);
                match cursor.handle_read(answer) {
                    Ok(()) => {}
                    // The next poll requests the same bytes again. Each planned fault occurs only once, so a
                    // few retries are enough.
                    Err(ReadError::Failed { .. }) if retries > 0 && machine.disk.has_failed() => retries -= 1,
                    Err(error) => {
                        return Err(Check::EveryReaderAgrees.broken(format!("the cursor failed: {error}")));
                    }
                }
            }
            CursorStep::CaughtUp => return Ok(next),
            CursorStep::Trimmed { first } => {
                return Err(Check::EveryReaderAgrees
                    .broken(format!("the cursor reports that the journal is trimmed to {first}")));
            }
            CursorStep::PastEnd { end } => {
                return Err(Check::EveryReaderAgrees
                    .broken(format!("the cursor reports that it is past the end {end}")));
            }
        }
    }
}

/// One in this many openings also checks readers that start in the middle of the journal.
const START_INTERVAL: u64 = 4;

/// Checks that a reader can start at a record or at a time, and then finds the same records as a reader that
/// starts at the beginning.
pub(super) fn check_starts<F: SimFraming>(
    machine: &Machine<'_, F>,
    performer: &Performer,
    listing: &Listing,
) -> Result<(), Broken> {
    if !machine.world.openings.is_multiple_of(START_INTERVAL) {
        return Ok(());
    }
    let all = read_since::<F>(machine, performer, listing, Seq::ZERO, None);
    for (from, since) in all.iter().copied().step_by(1 + all.len() / 4) {
        let is_needed = |(_, time): &(Seq, Option<Timestamp>)| *time >= since;
        let starts = [
            (from, None, all.iter().filter(|(seq, _)| *seq >= from).count()),
            (Seq::ZERO, since, all.iter().skip_while(|record| !is_needed(record)).count()),
        ];
        for (from, since, needed) in starts {
            let found = read_since::<F>(machine, performer, listing, from, since);
            let is_complete = found.len() >= needed && all.ends_with(&found);
            if !is_complete && !machine.disk.has_failed() {
                let detail = format!(
                    "a reader that starts at record {from} and time {since:?} found {} records; it must find at least the last {needed} of all {} records",
                    found.len(),
                    all.len()
                );
                return Err(Check::EveryReaderAgrees.broken(detail));
            }
        }
    }
    Ok(())
}

/// Returns the number and time of every valid record that a reader finds. The reader starts at the record
/// `from`, or at the time `since`.
fn read_since<F: SimFraming>(
    machine: &Machine<'_, F>,
    performer: &Performer,
    listing: &Listing,
    from: Seq,
    since: Option<Timestamp>,
) -> Vec<(Seq, Option<Timestamp>)> {
    let buffer = &mut *machine.buffer.borrow_mut();
    let mut read = |request| read_into(performer, request, buffer).map(Bytes::copy_from_slice);
    let start = StartPoint::find::<F>(listing, from, since, &mut read);
    let mut records = Vec::new();
    let mut step = Scan::<F>::start_at(listing.clone(), ScanOptions::default(), start);
    while let ScanStep::Read(request, scan) = step {
        let (next, batch) = scan.resume_with_records(read(request));
        for record in batch.iter().flat_map(Batch::records).filter(|record| F::seq(*record) >= start.from()) {
            records.push((F::seq(record), F::as_event(&record).map(|event| event.timestamp)));
        }
        step = next;
    }
    records
}
