//! `doctor`: explains every problem of a directory, and every way out.

mod faults;
mod session;
mod ways_out;

use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use serde::Serialize;
use strandline::bus::EVENT_JOURNAL;
use strandline::disk::ListingError;
use strandline::maintenance::{Evidence, JournalSalvage, Problem, Target};
use strandline::tools::{
    Positions, WrongIndex, faults_of, files_to_write, inspect_on, journals, kind_of, lost_events,
    manifest_of, read_membership, read_positions, remove_wrong_indexes,
};
use strandline::{Disk, InspectError, ScanOptions, random_seed};
use strandline_core::directory::describe_records;
use strandline_core::storage::{Cause, FramingKind, Verdict};
use strandline_core::{EventFraming, Framing, JournalName, RecordFraming, Seq};

use ways_out::{WayOut, ways_out};

use crate::input::directory::{journals_of, open_disk};
use crate::input::running_server::is_locked;
use crate::outcome::{Failure, Outcome, is_denied, warn};
use crate::output::terminal::{print_labelled, print_report};
use crate::output::verdict::AFTER_WRONG_INDEX;

/// Explain every problem of a directory: its likely cause, the affected records, and every way out.
///
/// Reads all segments, even after it has found a problem. Changes no record, and works while another process
/// writes. For a bus, it also names the durable subscribers that had not acknowledged the affected events.
/// It removes an index file that contradicts its segment, because such a file is only a cache.
///
/// Exit code 0 if everything is sound, 1 if there is a problem, 2 if the command could not run.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory to examine
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct DoctorDocument {
    journals: Vec<Diagnosis>,
}

/// The problems of one journal.
#[derive(Default, Serialize)]
struct Diagnosis {
    name: String,
    framing: &'static str,
    problems: Vec<Explanation>,
    ways_out: Vec<WayOut>,
}

/// One problem.
#[derive(Default, Serialize)]
struct Explanation {
    cause: &'static str,
    message: String,
    file: String,
    offset: u64,
    /// The affected records. `None` if there is none.
    affected: Option<Records>,
    /// Whether `salvage` restores the affected records.
    is_correctable: bool,
    evidence: String,
    /// The durable subscribers that had not acknowledged the affected events.
    unacknowledged_by: Vec<String>,
}

#[derive(Serialize)]
struct Records {
    first: u64,
    last: u64,
}

impl Records {
    fn of(range: &Range<Seq>) -> Self {
        Self { first: range.start.get(), last: range.end.previous().get() }
    }
}

/// Examines all journals and prints the result.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let directory = &flags.directory;
    let disk = open_disk(directory)?;
    journals_of(&*disk, directory)?;
    let names = journals(&*disk).map_err(Failure::cannot_run)?;
    let positions = read_positions(&disk)?;

    let mut document = DoctorDocument { journals: Vec::new() };
    for name in names {
        let salvage = JournalSalvage::new(Arc::clone(&disk), &name)?;
        let diagnosis = match salvage.kind() {
            FramingKind::Record => diagnose::<RecordFraming>(directory, &disk, &name, &salvage, &positions),
            FramingKind::Event => diagnose::<EventFraming>(directory, &disk, &name, &salvage, &positions),
        };
        document.journals.push(diagnosis.map_err(|failure| failure.at(directory))?);
    }

    let has_problem = document.journals.iter().any(|diagnosis| !diagnosis.problems.is_empty());
    let faults = match faults_of(&disk) {
        Ok(faults) => faults,
        // A file that cannot be read is already among the problems.
        Err(_) if has_problem => Vec::new(),
        Err(error) => return Err(error.into()),
    };
    for fault in &faults {
        let name = fault.journal.to_string();
        if document.journals.iter().all(|diagnosis| diagnosis.name != name) {
            let framing = kind_of(&disk, &fault.journal)?.label();
            document.journals.push(Diagnosis { name: name.clone(), framing, ..Diagnosis::default() });
        }
        for diagnosis in document.journals.iter_mut().filter(|diagnosis| diagnosis.name == name) {
            diagnosis.add_fault(directory, fault, &faults, &positions);
        }
    }

    let is_sound = document.journals.iter().all(|diagnosis| diagnosis.problems.is_empty());
    if !is_sound {
        session::correct_ways(directory, &disk, &faults, &mut document.journals);
    }
    let has_cluster = matches!(read_membership(&*disk), Ok(Some(_)));
    for diagnosis in &mut document.journals {
        diagnosis.add_salvage_risk(directory);
        if has_cluster && !diagnosis.problems.is_empty() {
            diagnosis.ways_out.insert(0, ways_out::from_other_node());
        }
        diagnosis.ways_out.sort_by_key(WayOut::rank);
    }

    if !is_sound && is_locked(directory) {
        warn(format_args!(
            "{}: a program has the directory open for writing; stop it before you repair the directory",
            directory.display()
        ));
    }
    let outcome = if is_sound { Outcome::Sound } else { Outcome::Problem };
    outcome.once_printed(print_report(&document, flags.json, |out| {
        document.journals.iter().try_for_each(|diagnosis| diagnosis.print(out))?;
        if is_sound && session::is_session(&*disk, &document.journals) {
            writeln!(out, "The engine was not run. If the session does not open, run its replay check.")?;
        }
        Ok(())
    }))
}

fn diagnose<F: Framing>(
    directory: &Path,
    disk: &Arc<dyn Disk>,
    name: &JournalName,
    salvage: &JournalSalvage,
    positions: &Positions,
) -> Result<Diagnosis, Failure> {
    let positions = if name.as_str() == EVENT_JOURNAL { &positions[..] } else { &[] };
    let explain = |verdict: Option<&Verdict>, problems: &[Problem]| Diagnosis {
        name: name.to_string(),
        framing: salvage.kind().label(),
        problems: problems.iter().map(|problem| Explanation::new(problem, verdict, positions)).collect(),
        ways_out: ways_out(directory, name, salvage, verdict, problems),
    };

    let target = Target::Journal(name.clone());
    let inspection = match inspect_on::<F>(Arc::clone(disk), target, ScanOptions::default()) {
        Ok(inspection) => inspection,
        // A file has almost the name of a segment, so the journal was not read. `examine` explains the file.
        Err(InspectError::Listing(ListingError::Doubtful { .. })) => {
            return Ok(explain(None, &salvage.examine()?));
        }
        Err(error) => return Err(error.into()),
    };

    let verdict = if inspection.is_sound() { Verdict::Sound } else { inspection.report.verdict.clone() };
    let mut diagnosis = match &verdict {
        Verdict::Sound => {
            if manifest_of(&**disk, name).is_some_and(|manifest| manifest.is_salvaged) {
                let lost = lost_events(disk, name, random_seed())?;
                if !lost.is_empty() {
                    let lost = Vec::from_iter(lost.iter().map(describe_records)).join(", ");
                    warn(format_args!("{name}: a salvage has lost {lost}; {}", stopped_queries()));
                }
            }
            let mut diagnosis = explain(None, &[]);
            if let Err(error) = files_to_write::<F>(&**disk, name) {
                diagnosis.add_obstacle(&error);
            }
            diagnosis
        }
        Verdict::Refused(refusal) if is_denied(refusal) => return Err(Failure::cannot_run(*refusal)),
        _ => {
            let mut diagnosis = explain(Some(&verdict), &salvage.examine()?);
            if diagnosis.problems.is_empty() {
                diagnosis.problems.push(Explanation::unexplained(&**disk, name, &verdict));
            }
            diagnosis
        }
    };
    diagnosis.add_wrong_indexes(&remove_wrong_indexes(&inspection, random_seed()));
    Ok(diagnosis)
}

fn stopped_queries() -> String {
    format!(
        "all decisions, and queries that cover a lost event, fail until you run `strandline accept-loss` on the salvaged directory. After that, {}",
        super::accept_loss::RISK
    )
}

impl Diagnosis {
    fn add_salvage_risk(&mut self, directory: &Path) {
        let salvage = ways_out::salvage_command(directory);
        let has_events = self.framing == FramingKind::Event.label();
        for way in &mut self.ways_out {
            if has_events && way.action == salvage && way.rank() > 0 {
                way.loses = format!("{}; {}", way.loses, stopped_queries());
            }
        }
    }

    fn add_wrong_indexes(&mut self, all: &[WrongIndex]) {
        for wrong in all {
            self.problems.push(Explanation {
                cause: "wrong_index",
                message: "an index is from another copy of its segment".to_string(),
                file: wrong.file.clone(),

                evidence: wrong.to_string(),
                ..Explanation::default()
            });
        }
        if !all.is_empty() {
            let action = format!("once the wrong index is removed, {AFTER_WRONG_INDEX}");
            self.ways_out.push(WayOut { action, loses: "nothing".to_string() });
        }
    }

    /// Adds the problem that a file or a directory prevents programs from opening the journal for writing.
    fn add_obstacle(&mut self, error: &ListingError) {
        let (ListingError::InTheWay { name, .. } | ListingError::Doubtful { file: name, .. }) = error else {
            return;
        };
        self.problems.push(Explanation {
            cause: "obstacle",
            message: "the journal cannot be opened for writing".to_string(),
            file: name.clone(),

            evidence: error.to_string(),
            ..Explanation::default()
        });
        let loses = "nothing that the journal contains now".to_string();
        self.ways_out.push(WayOut { action: format!("move {name} out of the directory"), loses });
    }

    fn print(&self, out: &mut impl Write) -> io::Result<()> {
        match self.problems.len() {
            0 => return writeln!(out, "{}: sound", self.name),
            1 => writeln!(out, "{}: 1 problem", self.name)?,
            count => writeln!(out, "{}: {count} problems", self.name)?,
        }
        for problem in &self.problems {
            writeln!(out)?;
            problem.print(out)?;
        }
        writeln!(out)?;
        let ways = self.ways_out.iter().cloned();
        print_labelled(ways.flat_map(|way| [("way out", way.action), ("  loses", way.loses)]).collect(), out)
    }
}

impl Explanation {
    fn new(problem: &Problem, verdict: Option<&Verdict>, positions: &[(String, Seq)]) -> Self {
        let corrected = match problem.evidence {
            Evidence::Bit(bit) => bit.seq.map(|seq| seq..seq.next()),
            _ => None,
        };
        let is_correctable = corrected.is_some();
        let affected = corrected.or_else(|| Some(problem.lost.clone()).filter(|lost| !lost.is_empty()));
        Self {
            cause: problem.cause.label(),
            message: problem.cause.to_string(),
            file: problem.file.clone(),
            offset: problem.offset,
            is_correctable,
            evidence: describe_evidence(problem, verdict),
            unacknowledged_by: subscribers_needing(affected.as_ref(), positions),
            affected: affected.as_ref().map(Records::of),
        }
    }

    /// Describes a verdict for which no cause was found.
    fn unexplained(disk: &dyn Disk, name: &JournalName, verdict: &Verdict) -> Self {
        let (segment, offset) = match verdict {
            Verdict::TornTail(tail) => (Some(tail.segment), tail.offset),
            Verdict::Refused(refusal) => (Some(refusal.segment()), 0),
            Verdict::Sound => (None, 0),
        };
        Self {
            cause: "unknown",
            message: "the cause is unknown".to_string(),
            file: segment.map(|segment| disk.real_name(&name.segment_file(segment))).unwrap_or_default(),
            offset,
            evidence: verdict.to_string(),
            ..Self::default()
        }
    }

    fn print(&self, out: &mut impl Write) -> io::Result<()> {
        let causes_without_count =
            ["unknown", "newest_missing", "foreign_segment", "unaccepted_loss", "incomplete_backup"];
        let affected = match &self.affected {
            None if causes_without_count.contains(&self.cause) => "an unknown number of records".to_string(),
            None => "no record".to_string(),
            Some(Records { first, last }) => {
                let records = describe_records(&(Seq::new(*first)..Seq::new(*last).next()));
                if self.is_correctable { format!("{records}, which `salvage` restores") } else { records }
            }
        };
        let mut rows = vec![
            ("problem", self.message.clone()),
            ("where", format!("{}, offset {}", self.file, self.offset)),
            ("evidence", self.evidence.clone()),
            ("affects", affected),
        ];
        if !self.unacknowledged_by.is_empty() {
            rows.push(("needed by", self.unacknowledged_by.join(", ")));
        }
        print_labelled(rows, out)
    }
}

/// Returns the subscribers that had not acknowledged all of these events.
fn subscribers_needing(events: Option<&Range<Seq>>, positions: &[(String, Seq)]) -> Vec<String> {
    let behind = positions.iter().filter(|(_, needed)| events.is_some_and(|events| *needed < events.end));
    behind.map(|(name, _)| name.clone()).collect()
}

fn describe_evidence(problem: &Problem, verdict: Option<&Verdict>) -> String {
    match problem.evidence {
        Evidence::Bit(bit) => {
            format!("the checksum is correct if bit {} of this byte is flipped back", bit.bit)
        }
        Evidence::Header { bit: Some(bit) } => {
            format!("the header matches the first record if bit {bit} of this byte is flipped back")
        }
        Evidence::Header { bit: None } => "the header does not match the first record".to_string(),
        Evidence::Invalid(range) => {
            let bytes = match verdict {
                // All commands count the bytes of a torn tail without the zeros at its end.
                Some(Verdict::TornTail(tail)) if tail.offset == range.from => tail.bytes,
                _ => range.to - range.from,
            };
            let invalid = format!("{bytes} bytes contain no valid record");
            match problem.cause {
                Cause::ZeroedBlock => format!("{invalid}, and a block of 512 bytes is zero"),
                Cause::TruncatedFile => format!("{invalid}, because the file ends inside a record"),
                Cause::TornWrite => format!("{invalid}, and nothing proves that they were durable"),
                _ => invalid,
            }
        }
        Evidence::Name { proven_first: Some(first) } => format!("the file begins with record {first}"),
        Evidence::Name { proven_first: None } => "the name does not match the contents".to_string(),
        Evidence::Overlap { end } => format!("earlier files already contain the records before {end}"),
        Evidence::Missing { next } => {
            let last = problem.lost.start.previous();
            format!("the file ends with record {last}, but the next file begins with record {next}")
        }
        Evidence::Unreadable { len, failure } => format!("{len} bytes cannot be read: {failure}"),
        _ => String::new(),
    }
}
