//! `import`: appends events from JSON Lines with their numbers and times.

mod batches;
pub(crate) mod line;
mod writer;

use std::fs::{File, OpenOptions};
use std::io::{self, BufReader, Write as _};
use std::path::PathBuf;

use clap::Args;
use strandline_core::{JournalName, PAYLOAD_BYTES_MAX};

use crate::input::damaged_lines::{Piece, split};
use crate::input::event_lines::Defaults;
use crate::input::lines::{Line, Lines};
use crate::input::lock_flags::LockFlags;
use crate::outcome::{Failure, Outcome, first_missing, warn};
use batches::{OpenBatch, Refused};
use line::{Fields, Imported};
use writer::Writer;

/// The maximum length of a line in bytes. Escapes and Base64 can make a payload twice as long.
const LINE_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX + (64 << 10);

/// Import events: append JSON Lines from standard input, with their numbers and times.
///
/// Lines that `export` wrote become the same events again, with the same numbers and times. If the journal
/// already has an event with the same number, `import` only compares the two. So you can repeat an
/// interrupted import. An atomic batch is imported whole or not at all.
///
/// Any other JSON becomes the payload of a new event, byte for byte. If you repeat the import, the event is
/// appended again. A CloudEvents 1.0 object sets the type, the source and the time. For other objects, name
/// the members that contain the type and the time.
///
/// At the end, all events are durable, and one line reports them: {"first":..,"last":..,"count":..}.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of the journal; created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Name of the journal within the directory
    #[arg(long, value_name = "NAME", default_value = "event-journal")]
    journal: String,
    /// Member that contains the type of each event
    #[arg(long, value_name = "MEMBER")]
    type_field: Option<String>,
    /// Member that contains the time: a date, or a number of seconds, ms, µs or ns since 1970
    #[arg(long, value_name = "MEMBER")]
    time_field: Option<String>,
    /// Type of events that do not state one
    #[arg(long = "type", value_name = "TYPE", default_value = "event")]
    event_type: String,
    /// Source of events that do not state one
    #[arg(long, value_name = "SOURCE", default_value = "import")]
    source: String,
    /// Domain of events that do not state one, a number from 1 to 255
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    domain: u8,
    /// Give exported events new numbers, for example to add them to a journal that has other events
    #[arg(long)]
    renumber: bool,
    /// Continue after invalid input, and write it to this new file; also split records that share a line, and
    /// ignore NUL bytes
    #[arg(long, value_name = "FILE")]
    salvage: Option<PathBuf>,
    #[command(flatten)]
    lock: LockFlags,
}

pub(crate) fn run(flags: Flags) -> Result<Outcome, Failure> {
    let journal = JournalName::parse(&flags.journal).map_err(Failure::cannot_run)?;
    let Flags { domain, event_type, source, type_field: type_member, time_field: time_member, .. } = flags;
    let defaults = Defaults { domain, event_type, source }.check().map_err(Failure::cannot_run)?;
    let fields = Fields { defaults, type_member, time_member };
    let rejected = flags.salvage.map(Rejected::open).transpose()?;
    let writer = Writer::new(flags.directory, journal, flags.renumber, flags.lock);
    let mut import = Import { fields, batch: OpenBatch::default(), writer, rejected, has_skipped: false };
    let read = import.read();
    let written = import.writer.finish();
    let printed = import.writer.print_summary();
    // Reports a failed write first, because its line precedes the one at which reading stopped.
    written.and(read)?;
    if import.writer.repeated > 0 {
        warn(format_args!("the journal already had {} of the events", import.writer.repeated));
    }
    let outcome = match import.rejected {
        Some(Rejected { path, count, .. }) if count > 0 => {
            warn(format_args!(
                "{count} pieces of the input were not imported; they are in {}",
                path.display()
            ));
            Outcome::Problem
        }
        _ if import.has_skipped => Outcome::Problem,
        _ => Outcome::Sound,
    };
    outcome.once_printed(printed)
}

struct Import {
    fields: Fields,
    batch: OpenBatch,
    writer: Writer,
    /// With `--salvage`, the file for everything that cannot be imported.
    rejected: Option<Rejected>,
    /// With `--salvage`, whether a line was skipped because it was too long. `rejected` does not contain such
    /// a line.
    has_skipped: bool,
}

impl Import {
    fn read(&mut self) -> Result<(), Failure> {
        let mut lines = Lines::new(BufReader::with_capacity(64 << 10, io::stdin()), LINE_BYTES_MAX);
        loop {
            let number = lines.number() + 1;
            let line = lines.next_line().map_err(|error| {
                Failure::cannot_run(anyhow::Error::new(error).context("standard input cannot be read"))
            })?;
            match (line, &self.rejected) {
                (None, _) => {
                    return self.batch.end_before(None).map_or(Ok(()), |refused| self.refuse(&refused));
                }
                (Some(Line::Whole(bytes)), Some(_)) => self.salvage(number, bytes)?,
                (Some(Line::Whole(bytes)), None) => {
                    let imported = self.fields.parse(number, bytes);
                    if let Some(event) = imported.map_err(|error| self.stopped(number, &error))? {
                        self.add(event, None)?;
                    }
                }
                (Some(Line::TooLong), None) => {
                    return Err(self.stopped(number, &format_args!("longer than {LINE_BYTES_MAX} bytes")));
                }
                (Some(Line::TooLong), Some(_)) => {
                    warn(format_args!("line {number}: longer than {LINE_BYTES_MAX} bytes; skipped"));
                    self.has_skipped = true;
                }
            }
        }
    }

    /// Imports every record of a line that may be damaged.
    fn salvage(&mut self, number: u64, line: &[u8]) -> Result<(), Failure> {
        for piece in split(line) {
            let (bytes, imported) = match piece {
                Piece::Record(text) => (text.as_bytes(), self.fields.parse(number, text.as_bytes())),
                Piece::Unreadable(bytes) => (bytes, Ok(None)),
            };
            match (imported, &mut self.rejected) {
                (Ok(Some(event)), _) => self.add(event, Some(bytes))?,
                (Ok(None), Some(rejected)) => rejected.write(bytes)?,
                (Err(error), Some(rejected)) => {
                    warn(format_args!("line {number}: {error}"));
                    rejected.write(bytes)?;
                }
                (_, None) => {}
            }
        }
        Ok(())
    }

    /// Passes an event to the writer once its atomic batch is complete.
    fn add(&mut self, event: Imported, text: Option<&[u8]>) -> Result<(), Failure> {
        if let Some(refused) = self.batch.end_before(Some(&event)) {
            self.refuse(&refused)?;
        }
        match self.batch.push(event, text) {
            Ok(events) => self.writer.add(events),
            Err(refused) => self.refuse(&refused),
        }
    }

    fn refuse(&mut self, Refused { line, reason, text }: &Refused) -> Result<(), Failure> {
        let Some(rejected) = &mut self.rejected else {
            let reason =
                format!("{reason}; correct the input, or leave out the batch with --salvage FILE --renumber");
            return Err(Failure::problem(anyhow::anyhow!(first_missing(
                *line, "imported", "import", &reason
            ))));
        };
        warn(format_args!("line {line}: {reason}"));
        text.iter().try_for_each(|text| rejected.write(text))
    }

    fn stopped(&self, number: u64, error: &dyn std::fmt::Display) -> Failure {
        let reason = format!("{error}; correct it, or continue past it with --salvage FILE");
        let (first, reason) = match self.batch.first_line() {
            Some(first) => (first, format!("line {number} belongs to the same atomic batch: {reason}")),
            None => (number, reason),
        };
        Failure::problem(anyhow::anyhow!(first_missing(first, "imported", "import", &reason)))
    }
}

/// The file for everything that cannot be imported.
struct Rejected {
    path: PathBuf,
    file: File,
    count: u64,
}

impl Rejected {
    fn open(path: PathBuf) -> Result<Self, Failure> {
        match OpenOptions::new().create_new(true).write(true).open(&path) {
            Ok(file) => Ok(Self { path, file, count: 0 }),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                Err(Failure::cannot_run(anyhow::anyhow!(
                    "--salvage {}: the file exists already; choose a new file, or move this one away",
                    path.display()
                )))
            }
            Err(error) => Err(Failure::cannot_run(error).context(format!("--salvage {}", path.display()))),
        }
    }

    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.count += 1;
        let written = self.file.write_all(bytes).and_then(|()| self.file.write_all(b"\n"));
        written.map_err(|error| Failure::cannot_run(error).context(self.path.display().to_string()))
    }
}
