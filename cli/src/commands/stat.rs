//! `stat`: describes the journals of a directory.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use strandline::maintenance::Inspection;
use strandline::tools::store_id_of;
use strandline::{IoCause, ReadError, ReadStep};
use strandline_core::base::Verify;
use strandline_core::storage::side::ScannedSegment;
use strandline_core::storage::{FramingKind, ScanOptions};
use strandline_core::{EventFraming, JournalName, ReadUpTo, RecordFraming, Report, Seq, Timestamp};

use crate::input::source::Source;
use crate::input::verified::Verified;
use crate::outcome::{Failure, Outcome};
use crate::output::extent::Extent;
use crate::output::records::{Printable, rfc3339};
use crate::output::terminal::{print_labelled, print_report};
use crate::output::verdict::Finding;

/// Show the size, the records and the state of each journal in a directory.
///
/// The command finds missing files and torn writes, but reads only the ends of large segments. To find corruption
/// between them, run `verify`, or pass --verify all. Exit code 1 if it has found a problem, and otherwise 0.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of journals, a segment file, or a file of events such as event-journal.bin
    #[arg(value_name = "DIR|FILE")]
    path: PathBuf,
    /// Only the journal of this name
    #[arg(long, value_name = "NAME")]
    journal: Option<String>,
    /// Which records to verify
    #[arg(long, value_name = "RECORDS", value_enum, default_value_t = Verified::Quick)]
    verify: Verified,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

/// The output of `--json`.
#[derive(Serialize)]
struct StatDocument {
    journals: Vec<Description>,
}

/// The description of one journal.
#[derive(Serialize)]
struct Description {
    name: String,
    /// The id of the store, for a journal of events.
    store_id: Option<String>,
    framing: &'static str,
    /// The format versions of its segments.
    versions: BTreeSet<u8>,
    segments: usize,
    /// The size of all valid headers, records and marks. A mark states which records are durable.
    bytes: u64,
    /// The size of the segment files, including preallocated space.
    file_bytes: u64,
    /// The size of other files: files that were prepared for the next segment, leftovers of interrupted
    /// creations, and copies of incomplete writes.
    other_bytes: u64,
    #[serde(flatten)]
    records: Extent,
    /// The sequence number of the next record.
    next: u64,
    /// The times of the first and the last record, if the framing stores them.
    first_time: Option<String>,
    last_time: Option<String>,
    /// `None` unless all records were verified.
    marks: Option<u64>,
    /// The number of records that are not proven durable.
    unproven: u64,
    verdict: Finding,
}

/// Prints the descriptions.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let (sources, outcome) = Source::judged(&flags.path, flags.journal.as_deref())?;
    let describe = |source: &Source| match source.kind() {
        FramingKind::Record => describe::<RecordFraming>(source, flags.verify.into()),
        FramingKind::Event => describe::<EventFraming>(source, flags.verify.into()),
    };
    let journals = sources.iter().map(describe).collect::<Result<Vec<_>, _>>()?;
    let is_sound = journals.iter().all(|journal| journal.verdict.outcome() == Outcome::Sound);
    let outcome = if is_sound { outcome } else { Outcome::Problem };
    let document = StatDocument { journals };
    outcome.once_printed(print_report(&document, flags.json, |out| print_text(&document.journals, out)))
}

fn print_text(journals: &[Description], out: &mut impl Write) -> io::Result<()> {
    for (at, journal) in journals.iter().enumerate() {
        if at > 0 {
            writeln!(out)?;
        }
        journal.print(out)?;
    }
    Ok(())
}

fn describe<F: Printable>(source: &Source, verify: Verify) -> Result<Description, Failure> {
    let files = source.files()?;
    let side_bytes: u64 = source.side_files().iter().map(|(_, _, len)| len).sum();
    let other_bytes = files.other_bytes + files.torn_bytes + side_bytes;
    let inspection = source.inspect_with::<F>(ScanOptions { verify, ..ScanOptions::default() })?;
    let has_read_all = inspection.view.segments().all(|segment| ScannedSegment::of(segment).is_some());
    let Report { segments, first, end, .. } = &inspection.report;
    let records = Extent::of(*first..*end);
    let (first_time, last_time) = match records.count {
        0 => (None, None),
        _ => (time_of(&inspection, *first)?, time_of(&inspection, end.previous())?),
    };
    Ok(Description {
        name: source.name().to_string(),
        store_id: store_id(source),
        framing: F::LABEL,
        versions: segments.iter().map(|segment| segment.version).collect(),
        segments: segments.len(),
        bytes: segments.iter().map(|segment| segment.bytes).sum(),
        file_bytes: segments.iter().map(|segment| segment.file_bytes).sum(),
        other_bytes,
        records,
        next: end.get(),
        first_time: first_time.and_then(rfc3339),
        last_time: last_time.and_then(rfc3339),
        marks: has_read_all.then(|| segments.iter().map(|segment| segment.marks).sum()),
        unproven: inspection.report.unproven(),
        verdict: Finding::new(source, &inspection),
    })
}

fn store_id(source: &Source) -> Option<String> {
    let name = JournalName::parse(source.name()).ok()?;
    store_id_of(source.disk(), &name).map(|id| id.to_string())
}

fn time_of<F: Printable>(inspection: &Inspection<F>, seq: Seq) -> Result<Option<Timestamp>, Failure> {
    match inspection.reader(seq, ReadUpTo::Written).next_batch_before(seq.next()) {
        Ok(ReadStep::Records(batch)) => Ok(batch.records().next().and_then(F::timestamp)),
        // The scan has read this segment, so a writer has trimmed it since.
        Err(ReadError::Failed { failure, .. }) if failure.cause == IoCause::NotFound => Ok(None),
        step => step.map(|_| None).map_err(Failure::problem),
    }
}

impl Description {
    fn print(&self, out: &mut impl Write) -> io::Result<()> {
        let Self { bytes, file_bytes, other_bytes, records, .. } = self;
        let versions = String::from_iter(self.versions.iter().map(|version| format!(", version {version}")));
        let mut rows = vec![("journal", self.name.clone())];
        rows.extend(self.store_id.clone().map(|id| ("store id", id)));
        rows.extend([
            ("framing", format!("{}{versions}", self.framing)),
            ("segments", self.segments.to_string()),
            ("bytes", format!("{bytes} valid, {file_bytes} in segment files, {other_bytes} in other files")),
            ("records", format!("{} ({records})", records.count)),
            ("next", self.next.to_string()),
        ]);
        if let (Some(first), Some(last)) = (&self.first_time, &self.last_time) {
            rows.push(("time", format!("{first} to {last}")));
        }

        rows.push(match self.marks {
            Some(marks) => ("marks", marks.to_string()),
            None => ("verified", "only the ends of segments; `strandline verify` reads all".into()),
        });
        rows.push(("unproven", self.unproven.to_string()));
        let message = self.verdict.message.as_ref().map_or_default(|message| format!(": {message}"));
        rows.push(("verdict", format!("{}{message}", self.verdict.state)));
        print_labelled(rows, out)
    }
}
