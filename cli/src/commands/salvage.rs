//! `salvage`: copies every valid record of a corrupt directory into a new one.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use strandline::bus::SUBSCRIPTIONS;
use strandline::maintenance::BackupError;
use strandline::tools::{Destination, SalvageNote, SalvageSource};
use strandline::{Config, random_seed, timestamp};
use strandline_core::JournalName;
use strandline_core::directory::copy::SalvageSummary;
use strandline_core::directory::{Missing, describe_records};
use strandline_core::storage::CorrectedBit;

use super::accept_loss::RESUBSCRIBE;
use crate::input::directory::{journals_of, open_disk};
use crate::outcome::{Failure, Outcome, cannot_run, warn};
use crate::output::progress::CopyProgress;
use crate::output::terminal::print_json;

/// Copy every valid record of a corrupt directory into a new one, which opens like any other.
///
/// Finds the records before and after the corruption, and corrects single flipped bits. Each record keeps its
/// number, time, type, source, tags, domain and payload. The command changes nothing in DIR. Stop its writer
/// first.
///
/// Lost records keep their numbers. Subscribers get a gap for a lost event. In a journal of opaque records,
/// which are only bytes, an empty record takes the place of a lost one. Only the output of this command shows
/// which records were lost, so keep it. A session makes lost events again, and stops at a lost command.
///
/// An atomic batch is copied whole or not at all. If one of its records is lost, all of them count as lost.
///
/// The last line for each journal is {"journal","first","last","records","lost","corrected","changed"}. Exit
/// code 0 if all records were copied, 1 if some were lost or changed or a writer was running, 2 if the command
/// could not run.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory to read
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Directory to create; it may exist, but must not contain a journal
    #[arg(long, value_name = "NEW")]
    to: PathBuf,
    /// Journal to copy; the default is all journals of the directory
    #[arg(long, value_name = "NAME")]
    journal: Option<String>,
    /// Also copy the valid records of incomplete atomic batches, to look at them; the copy has no batches
    #[arg(long)]
    partial_batches: bool,
}

/// The last line for each journal.
#[derive(Serialize)]
struct JournalSummary<'a> {
    journal: &'a str,
    first: Option<u64>,
    last: Option<u64>,
    /// The number of copied records.
    records: u64,
    /// The number of records that were lost.
    lost: u64,
    /// The number of flipped bits that were corrected.
    corrected: u64,
    /// The number of events whose copy has another domain, type or source, because the old one is no longer
    /// allowed.
    changed: u64,
}

impl<'a> JournalSummary<'a> {
    fn new(name: &'a JournalName, summary: &SalvageSummary) -> Self {
        let range = Some(&summary.range).filter(|range| !range.is_empty());
        Self {
            journal: name.as_str(),
            first: range.map(|range| range.start.get()),
            last: range.map(|range| range.end.previous().get()),
            records: summary.records(),
            lost: summary.lost.iter().map(|lost| lost.start.until(lost.end)).sum(),
            corrected: summary.corrected,
            changed: summary.changed,
        }
    }
}

/// Copies the journals and prints the losses.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let progress = CopyProgress::new("copying", &flags.directory, 1);
    let disk = progress.watch(open_disk(&flags.directory)?);
    let names = match &flags.journal {
        Some(name) => vec![JournalName::parse(name).map_err(Failure::cannot_run)?],
        None => journals_of(&*disk, &flags.directory)?,
    };
    // Opens all journals first, so that a wrong name creates no directory.
    let source = SalvageSource::new(disk, names)
        .map_err(|error| Failure::from(error).at(&flags.directory))?
        .keep_partial_batches(flags.partial_batches);

    if flags.to.canonicalize().is_ok_and(|to| flags.directory.canonicalize().is_ok_and(|from| from == to)) {
        let to = flags.to.display();
        return Err(cannot_run!(
            "{to} already contains a journal: it is the directory to salvage; choose a new directory"
        ));
    }
    let to = Destination::for_salvage(&flags.to, &flags.directory)
        .map_err(|error| not_copied(error.or_exists(&flags.to), &flags.to))?;

    let mut summaries = Vec::new();
    let mut missing = Vec::new();
    let copied = source.copy(&to, &Config::new(random_seed(), timestamp()), &mut |name, note| {
        if let Some(line) = describe(&note) {
            warn(format_args!("{name}: {line}"));
        }
        match note {
            SalvageNote::CorruptKept(file) => missing.push(Missing::CorruptKept(name.clone(), file.into())),
            SalvageNote::Done(summary) => {
                missing.extend(summary.missing(name));
                summaries.push((name.clone(), summary.clone()));
            }
            _ => {}
        }
    });
    drop(progress);

    let mut faults = copied.map_err(|error| not_copied(error, &flags.to))?;
    let of_source = source.missing();
    faults.retain(|fault| !of_source.contains(&fault.clone().into()));
    let lacks_subscription_records =
        summaries.iter().any(|(name, summary)| name.as_str() == SUBSCRIPTIONS && !summary.is_complete());
    let has_subscription_fault = of_source
        .iter()
        .any(|lack| matches!(lack, Missing::Fault(fault) if fault.journal.as_str() == SUBSCRIPTIONS));
    let outcome = Outcome::lacking(None, missing)
        .and(Outcome::lacking(Some(&flags.directory), of_source))
        .and(Outcome::lacking(Some(&flags.to), faults));
    if lacks_subscription_records || has_subscription_fault {
        warn(format_args!("next: {RESUBSCRIBE}"));
    }

    summaries.sort_by(|(one, _), (other, _)| one.cmp(other));
    let printed =
        summaries.iter().try_for_each(|(name, summary)| print_json(&JournalSummary::new(name, summary)));
    outcome.once_printed(printed)
}

fn not_copied(error: BackupError, to: &Path) -> Failure {
    let to = to.display();
    match error {
        BackupError::Exists { .. } => {
            cannot_run!("{to} already contains a journal; choose a new directory")
        }
        BackupError::Destination { .. } | BackupError::Locked { .. } | BackupError::Source(_) => {
            Failure::cannot_run(error)
        }
        _ => Failure::problem(error)
            .context(format!("the copy in {to} is incomplete; fix the cause and run `salvage` again")),
    }
}

fn describe(note: &SalvageNote<'_>) -> Option<String> {
    Some(match note {
        SalvageNote::Corrected(file, CorrectedBit { offset, bit, seq }) => {
            let owner = seq.map_or_else(|| "a mark".to_string(), |seq| format!("record {seq}"));
            format!("corrected bit {bit} of the byte at offset {offset} of {file}, in {owner}")
        }
        SalvageNote::Changed(change) => (*change).to_string(),
        SalvageNote::Unreadable(file, offset, len, failure) => {
            format!("{file}, offset {offset}: {len} bytes are unreadable: {failure}")
        }
        SalvageNote::Invalid(file) => format!("{file} contains no valid record"),
        SalvageNote::Foreign(file) => format!("{file} belongs to another journal, and was not copied"),
        SalvageNote::Tail(file, bytes) => format!(
            "the last {bytes} bytes of {file} contain no valid record, and nothing proves that they were durable"
        ),
        SalvageNote::Partial(records) => format!(
            "left out {}: valid, but other records of the same atomic batch are missing; to see them, salvage again with --partial-batches",
            describe_records(records)
        ),
        SalvageNote::Done(summary) => format!(
            "the copy ends before event {}; the session makes the later events again when it opens",
            summary.rebuilt_from?
        ),
        _ => return None,
    })
}
