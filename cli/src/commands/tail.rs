//! `tail`: prints the last records, and follows a writer in another process.

use std::collections::VecDeque;
use std::io::Write;

use clap::Args;
use strandline::maintenance::Inspection;
use strandline::tools::faults_after;
use strandline::{FollowError, InspectError, ReadStep, VerifyingReader};
use strandline_core::storage::{FramingKind, Verdict};
use strandline_core::{EventFraming, RecordFraming, Seq};

use crate::input::filter_flags::{Selection, SelectionFlags, selects_all};
use crate::input::following::{Following, WAIT};
use crate::outcome::{Failure, Outcome, problem, warn};
use crate::output::records::{Printable, Selector, Times, is_lost, is_match, print};
use crate::output::terminal::Output;
use crate::output::trimmed::report_trimmed;
use crate::output::verdict::report_verdict;

/// If too few of the last records match a filter, `tail` repeats the search over this many times more
/// records.
const SEARCH_FACTOR: u64 = 8;
/// The minimum number of records that a repeated search covers.
const SEARCH_MIN: u64 = 4_096;

/// Print the last records of a journal, and follow it.
///
/// The command verifies the records that it prints, and changes nothing. Without a filter, it reads only the
/// end of the journal, so it also works if older records are corrupt.
///
/// Without --follow, the last records need not be durable yet.
///
/// With --follow, the command also prints the records that another process writes later. It prints them once
/// a mark in the file proves that they are durable. If no more records follow, the writer adds this mark
/// within 50 milliseconds. Files of format version 1 have no marks, so their records are printed as soon as
/// they are written.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    selection: SelectionFlags,
    /// Number of existing records to print first
    #[arg(short = 'n', long, value_name = "N", default_value_t = 10)]
    lines: usize,
    /// Print new records until interrupted
    #[arg(short, long)]
    follow: bool,
}

/// Prints the last records, and new ones with `--follow`.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let selection = Selection::check(&flags.selection)?;
    match selection.source.kind() {
        FramingKind::Record => tail::<RecordFraming>(flags, &selection),
        FramingKind::Event => tail::<EventFraming>(flags, &selection),
    }
}

fn tail<F: Printable>(flags: &Flags, selection: &Selection) -> Result<Outcome, Failure> {
    let source = &selection.source;
    let last = source.inspect_end::<F>()?;
    // Format version 1 has no marks to prove that records are durable.
    let has_marks = last.report.segments.last().is_none_or(|segment| segment.version != 1);
    let end = if flags.follow && has_marks { last.report.proven_end } else { last.report.end };
    let Start { from, stop, lacks_matches } = first_of_last::<F>(selection, flags.lines, end)?;
    let trimmed =
        if lacks_matches { report_trimmed(source, &selection.query, None)? } else { Outcome::Sound };

    let mut out = selection.format.output();
    let mut reader = source.read::<F>(Some(from), None)?;
    let printed = print_last(selection, &mut reader, end, &mut out)?;
    let stop = if reader.next_seq() < end { Some(source.finish(reader)?) } else { stop };
    if let Some(stop) = stop.filter(|stop| !stop.is_sound()) {
        return Ok(report_verdict(source, &stop));
    }
    if !flags.follow || (matches!(last.report.verdict, Verdict::Refused(_)) && !last.in_flight) {
        return Ok(trimmed.and(printed).and(report_verdict(source, &last)));
    }

    for fault in faults_after(&last) {
        warn(fault);
    }
    print_new_records::<F>(selection, Following::start(source, end)?, &mut out)
}

/// The result of the search for the last matches.
struct Start<F: Printable> {
    /// The first record to print.
    from: Seq,
    /// The verdict, if the search has found corruption.
    stop: Option<Inspection<F>>,
    /// Whether all retained records have too few matches.
    lacks_matches: bool,
}

/// Finds the first of the last `lines` matching records before `end`.
fn first_of_last<F: Printable>(selection: &Selection, lines: usize, end: Seq) -> Result<Start<F>, Failure> {
    let Selection { source, query, .. } = selection;
    let mut count = lines as u64;
    let mut searched = None;
    loop {
        let from = Seq::new(end.get().saturating_sub(count));
        if selects_all(query) || lines == 0 {
            return Ok(Start { from, stop: None, lacks_matches: false });
        }
        let mut reader = source.read::<F>(Some(from), None)?;
        // Stores only the sequence numbers, so that large records do not need memory.
        let mut last = VecDeque::new();
        let mut lost = None;
        let mut is_all = from <= F::FIRST_SEQ;
        while reader.next_seq() < end {
            match reader.next_batch() {
                ReadStep::Records(batch) => {
                    let matches = batch.records().filter(|record| is_match::<F>(*record, query));
                    last.extend(matches.map(F::seq));
                    last.drain(..last.len().saturating_sub(lines));
                    if lost.is_none() {
                        lost = batch.records().find(|record| is_lost::<F>(*record)).map(F::seq);
                    }
                }
                ReadStep::Trimmed { .. } => is_all = true,
                _ => {
                    let stop = Some(source.finish(reader)?);
                    return Ok(Start { from: searched.unwrap_or(from), stop, lacks_matches: false });
                }
            }
        }

        if is_all || last.len() == lines {
            let lacks_matches = last.len() < lines;
            let oldest_match = last.front().copied();
            // A lost event may have been one of the missing matches.
            let possible_match = if lacks_matches { lost } else { None };
            let first = oldest_match.into_iter().chain(possible_match).min();
            return Ok(Start { from: first.unwrap_or(end), stop: None, lacks_matches });
        }
        searched = Some(from);
        count = count.saturating_mul(SEARCH_FACTOR).max(SEARCH_MIN);
    }
}

fn print_new_records<F: Printable>(
    Selection { source, query, format }: &Selection,
    mut following: Following<'_, F>,
    out: &mut Output,
) -> Result<Outcome, Failure> {
    let mut selector = Selector::new(query, Times::default(), source.manifest());
    let reason = loop {
        let next = following.next_seq();
        match following.next_batch(WAIT) {
            Ok(ReadStep::Records(batch)) => {
                for record in batch.records() {
                    if selector.selects::<F>(record) {
                        print::<F>(record, *format, out)?;
                    }
                }
                out.flush()?;
            }
            Ok(ReadStep::Trimmed { first }) => _ = source.report_removed(next, first),
            Ok(ReadStep::TimedOut | ReadStep::Closed) => {}
            Ok(ReadStep::PastEnd { end }) | Err(FollowError::Replaced { end: Some(end), .. }) => {
                break format!("now ends before record {end}, but later records were printed");
            }
            Err(FollowError::Replaced { .. }) => {
                break "no longer has the records that were printed".into();
            }
            Err(FollowError::Inspect(InspectError::NoJournal(_))) => {
                break "no longer has a segment".to_string();
            }
            Err(FollowError::Refused(refusal)) => {
                let inspection = source.finish(source.read::<F>(Some(next), None)?)?;
                if inspection.is_sound() {
                    return Err(source.failure(refusal.into()));
                }
                report_verdict(source, &inspection);
                return Ok(Outcome::Problem);
            }
            Err(error) => return Err(source.failure(error)),
        }
    };
    Err(problem!("{}: the journal {reason}; it was replaced, truncated or removed", source.name()))
}

/// Prints the records before `end` and flushes the output. Stops at corruption. Reports the records that
/// retention removed before they were read.
fn print_last<F: Printable>(
    Selection { source, query, format }: &Selection,
    reader: &mut VerifyingReader<F>,
    end: Seq,
    out: &mut Output,
) -> Result<Outcome, Failure> {
    let mut has_read = false;
    let mut outcome = Outcome::Sound;
    let mut selector = Selector::new(query, Times::default(), source.manifest());
    while reader.next_seq() < end {
        let next = reader.next_seq();
        match reader.next_batch() {
            ReadStep::Records(batch) => {
                has_read = true;
                for record in batch.records() {
                    if F::seq(record) < end && selector.selects::<F>(record) {
                        print::<F>(record, *format, out)?;
                    }
                }
            }
            ReadStep::Trimmed { first } if has_read => {
                out.flush()?;
                outcome = source.report_removed(next, first);
            }
            ReadStep::Trimmed { .. } => {}
            _ => break,
        }
    }
    out.flush()?;
    Ok(outcome.and(selector.finish()))
}
