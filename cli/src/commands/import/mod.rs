//! `import`: appends events from JSON Lines with their numbers and times.

mod batches;
mod dry_run;
mod imported;
pub(crate) mod line;
mod list_text;
mod order;
mod rejected;
mod renumbered;
mod tags;
mod times;
mod writer;

use std::path::PathBuf;

use anyhow::anyhow;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args};
use strandline_core::JournalName;
use strandline_core::base::PAYLOAD_BYTES_MAX;

use crate::input::event_lines::Defaults;
use crate::input::lock_flags::LockFlags;
use crate::input::values::explain::Bad;
use crate::input::values::options::Options;
use crate::input::values::place::InputPlace;
use crate::input::values::{Input, InputFlags, Step};
use crate::input::verified::Verified;
use crate::outcome::{Failure, Outcome, problem, warn};
use crate::output::log::log_scrubber;
use crate::output::terminal::print_json;
use crate::signals;
use batches::{OpenBatch, Refused};
use imported::Imported;
use line::Fields;
use order::Order;
use rejected::Rejected;
use tags::TagForms;
use times::{ImportedTimes, TimeSettings};
use writer::{Waiting, Writer};

/// The maximum length of a line in bytes. Escapes and Base64 can make a payload twice as long.
const LINE_BYTES_MAX: usize = 2 * PAYLOAD_BYTES_MAX + (64 << 10);

/// Up to this many bytes of events wait while later lines can still show that the input must be refused.
const HELD_BYTES_MAX: usize = 64 << 20;

/// Import events: append JSON Lines from files or standard input, with their numbers and times.
///
/// Lines that `export` wrote become the same events again, with the same numbers, times and tags. If the
/// journal already has an event with the same number, `import` only compares the two. So you can repeat an
/// interrupted import. An atomic batch is imported whole or not at all.
///
/// Any other JSON becomes the payload of a new event, byte for byte. If you repeat the import, the event is
/// appended again. A CloudEvents 1.0 object sets the type, the source and the time. For other objects, name
/// the members that contain the type, the source, the tags and the time. For the rows of a table, also name
/// the member with the payload. Times cannot be corrected later, so check them with --dry-run. Events keep
/// the order of the input, so `import` refuses an input that is newest first.
///
/// The checkpoint of a named follower contains event numbers. If it gets another number itself, `import` warns that
/// the follower needs a new place.
///
/// At the end, all events are durable, and one line reports them: {"first":..,"last":..,"count":..}.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of the journal; created if it is missing
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    input: InputFlags,
    /// Name of the journal within the directory
    #[arg(long, value_name = "NAME", default_value = "event-journal")]
    journal: String,
    /// Member that contains the type of each event; a.b is the member b of the member a
    #[arg(long, value_name = "MEMBER")]
    type_field: Option<String>,
    /// Member that contains the source of each event; only with --source may a line lack it
    #[arg(long, value_name = "MEMBER")]
    source_field: Option<String>,
    /// Member that contains the tags of each event: a list, a list in a string, or one tag; a line may lack it
    #[arg(long, value_name = "MEMBER")]
    tags_field: Option<String>,
    /// Member that contains the payload, as JSON or as a string with a JSON object or array in it; the default
    /// is the whole line
    #[arg(long, value_name = "MEMBER")]
    data_field: Option<String>,
    /// Member that contains the time: a date, or a number of seconds, ms, µs or ns since 1970
    #[arg(long, value_name = "MEMBER")]
    time_field: Option<String>,
    /// Give a line without the member of --time-field the time of the previous event, or else that of the import
    #[arg(long, requires = "time_field")]
    fill_times: bool,
    #[command(flatten)]
    times: TimeSettings,
    /// Type of events that do not state one; only with this flag may a line lack the member of --type-field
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
    /// Import the whole records of damaged input, and write everything else except NUL bytes to this new file
    #[arg(long, value_name = "FILE")]
    salvage: Option<PathBuf>,
    /// Print the time, type and source of the first ten events, and store nothing
    #[arg(long)]
    dry_run: bool,
    /// Which stored events to verify before the first append
    #[arg(long, value_name = "EVENTS", value_enum, default_value_t = Verified::Quick)]
    verify: Verified,
    #[command(flatten)]
    lock: LockFlags,
}

pub(crate) fn run(flags: Flags, given: &ArgMatches) -> Result<Outcome, Failure> {
    log_scrubber();
    let journal = JournalName::parse(&flags.journal).map_err(Failure::cannot_run)?;
    let writer = Writer::new(&flags, journal);
    let Flags { domain, event_type, source, type_field: type_member, time_field: time_member, .. } = flags;
    let has_default_type = given.value_source("event_type") == Some(ValueSource::CommandLine);
    let defaults = Defaults { domain, event_type, source }.check().map_err(Failure::cannot_run)?;
    let fields = Fields {
        defaults,
        type_member,
        time_member,
        source_member: flags.source_field,
        tags_member: flags.tags_field,
        data_member: flags.data_field,
        has_default_source: given.value_source("source") == Some(ValueSource::CommandLine),
        has_default_type,
        fills_times: flags.fill_times,
        times: flags.times.parser(),
    };
    let options =
        Options { bytes_max: LINE_BYTES_MAX, salvages: flags.salvage.is_some(), ..Options::OF_PAYLOADS };
    let input = Input::check(&flags.input, options, !flags.dry_run)?;
    if flags.dry_run {
        return dry_run::run(input, &fields);
    }

    let mut import = Import {
        fields,
        times: ImportedTimes::new(flags.fill_times),
        order: Order::default(),
        tag_forms: TagForms::default(),
        batch: OpenBatch::default(),
        rejected: flags.salvage.map(Rejected::open).transpose()?,
        writer,
        has_skipped: false,
        has_given_remedy: false,
    };
    signals::defer();
    let read = import.read(input);
    let read = import.refuse_unseen_tags_member(read);
    let read = import.judge_order().and(read);
    let written = import.writer.append();
    let closed = import.writer.close();
    let saved = import.rejected.as_ref().map_or(Ok(()), Rejected::finish);
    let printed = print_json(&import.writer.summary);
    import.writer.warn_of_new_numbers();

    // Reports a failed write first, because its line precedes the one at which reading stopped. A failed close
    // comes later, because it names no line.
    let result = written.and(read).and(closed).and(saved);
    if let Some(Rejected { path, count, .. }) = &import.rejected {
        let pieces = if *count == 1 { "piece of the input was" } else { "pieces of the input were" };
        if *count > 0 {
            warn(format_args!("{count} {pieces} not imported; see {}", path.display()));
        }
        if result.is_err() {
            warn("to continue, name a new file for --salvage");
        }
    }
    result?;

    if import.writer.repeated > 0 {
        warn(format_args!("the journal already had {} of the events", import.writer.repeated));
    }
    let outcome = if import.has_skipped { Outcome::Problem } else { Outcome::Sound };
    outcome.once_printed(printed)
}

struct Import {
    fields: Fields,
    times: ImportedTimes,
    order: Order,
    tag_forms: TagForms,
    batch: OpenBatch,
    writer: Writer,
    /// With `--salvage`, the file for everything that cannot be imported.
    rejected: Option<Rejected>,
    has_skipped: bool,
    /// Whether a fault was reported that probably all lines have.
    has_given_remedy: bool,
}

impl Import {
    fn read(&mut self, mut input: Input) -> Result<(), Failure> {
        loop {
            let step =
                input.next().map_err(|halt| halt.failure(|reason| self.stopped(halt.place, reason)))?;
            match step {
                Step::Value { place, text, is_first } => match self.fields.parse(place, text, is_first) {
                    Ok(Some(event)) => self.add(event, self.rejected.is_some().then_some(text))?,
                    Ok(None) => {}
                    Err(bad) => {
                        self.skip(place, &bad)?;
                        self.set_aside(place, text)?;
                    }
                },
                Step::Bad(place, bad) => self.skip(place, &bad)?,
                Step::Unreadable { place, text, is_cut } => self.set_aside_piece(place, text, is_cut)?,
                Step::Pause if self.unseen_tags_member().is_some() || self.order.runs_backward() => {}
                Step::Pause => self.writer.append()?,
                Step::End => {
                    if let Some(refused) = self.batch.end_before(None) {
                        self.refuse(&refused)?;
                    }
                    return Ok(());
                }
            }

            let can_hold_more = self.writer.waiting.bytes < HELD_BYTES_MAX;
            // The first lines of a file do not show its order. Those of a pipe cannot wait for later ones.
            let awaits_order =
                input.has_only_files && self.order.has_moments() && !self.writer.has_appended();
            if self.unseen_tags_member().is_some() {
                if !can_hold_more {
                    return Err(problem!(
                        "at most 64 MiB of events can wait for it; correct the name, or add the member to the first line, with the value null"
                    ));
                }
            } else if self.order.runs_backward() {
                if !can_hold_more {
                    // `judge_order` now refuses the waiting events.
                    return Ok(());
                }
            } else if !(awaits_order && can_hold_more) {
                self.writer.append_if_due()?;
            }
        }
    }

    /// Discards the waiting events if the input is newest first, because their order cannot be corrected later.
    fn judge_order(&mut self) -> Result<(), Failure> {
        let Some(problem) = self.order.problem() else { return Ok(()) };
        let first_waiting = self.writer.waiting.events.first().map(|first| first.place);
        let (Some(first), true) = (first_waiting, self.order.runs_backward()) else {
            warn(format_args!("{problem}, and import it into a new journal"));
            return Ok(());
        };
        self.writer.waiting = Waiting::default();
        Err(match self.writer.has_appended() {
            true => {
                problem!("{problem}, and import it into a new journal; the events before {first} are stored")
            }
            false => problem!("{problem}; nothing was imported"),
        })
    }

    /// Returns the name of `--tags-field` if all lines so far have lacked that member.
    fn unseen_tags_member(&self) -> Option<&str> {
        if self.tag_forms.is_always_absent() { self.fields.tags_member.as_deref() } else { None }
    }

    /// Stores nothing if the name may be misspelled, however reading has ended, because tags cannot be added later.
    fn refuse_unseen_tags_member(&mut self, read: Result<(), Failure>) -> Result<(), Failure> {
        let Some(name) = self.unseen_tags_member() else { return read };
        let failure = match read {
            Ok(()) => problem!(
                "--tags-field: no line has the member {name:?}, so nothing was imported; correct the name, or leave out the flag"
            ),
            Err(stop) => stop.context(format!(
                "--tags-field: no line so far has the member {name:?}, so nothing was imported"
            )),
        };
        self.writer.waiting = Waiting::default();
        Err(failure)
    }

    /// Reports invalid input. Fails without `--salvage`.
    fn skip(&mut self, place: InputPlace, bad: &Bad) -> Result<(), Failure> {
        if self.rejected.is_none() {
            let reason = bad.or_advice("correct it, or continue past it with --salvage FILE");
            return Err(Failure::problem(anyhow!(self.stopped(place, &reason))));
        }
        let repeats_remedy = bad.has_remedy && self.has_given_remedy;
        self.has_given_remedy |= bad.has_remedy;
        if !repeats_remedy {
            warn(format_args!("{place}: {bad}"));
        }
        self.has_skipped = true;
        Ok(())
    }

    fn set_aside(&mut self, place: InputPlace, line: &[u8]) -> Result<(), Failure> {
        let is_cut = false;
        self.set_aside_piece(place, line, is_cut)
    }

    fn set_aside_piece(&mut self, place: InputPlace, text: &[u8], is_cut: bool) -> Result<(), Failure> {
        self.has_skipped = true;
        let Some(rejected) = &mut self.rejected else { return Ok(()) };
        let Err(error) = rejected.write(text, is_cut) else { return Ok(()) };
        let reason = format!("{} cannot be written: {error}", rejected.path.display());
        Err(Failure::cannot_run(anyhow!(self.stopped(place, &reason))))
    }

    /// Passes an event to the writer once its atomic batch is complete.
    fn add(&mut self, mut event: Imported, text: Option<&[u8]>) -> Result<(), Failure> {
        if let Some(refused) = self.batch.end_before(Some(&event)) {
            self.refuse(&refused)?;
        }
        self.order.note(&event);
        self.times.settle(&mut event);
        self.tag_forms.note(&event);
        match self.batch.push(event, text) {
            Ok(events) => self.writer.add(events),
            Err(refused) => self.refuse(&refused),
        }
    }

    fn refuse(&mut self, Refused { place, reason, text }: &Refused) -> Result<(), Failure> {
        if self.rejected.is_none() {
            let reason =
                format!("{reason}; correct the input, or leave out the batch with --salvage FILE --renumber");
            return Err(Failure::problem(anyhow!(place.first_missing("imported", &reason))));
        }
        warn(format_args!("{place}: {reason}"));
        for line in text {
            self.set_aside(*place, line)?;
        }
        Ok(())
    }

    /// Describes a stop at `place`, or at the beginning of its atomic batch.
    fn stopped(&self, place: InputPlace, reason: &dyn std::fmt::Display) -> String {
        match self.batch.first_place() {
            Some(first) => first.first_missing(
                "imported",
                &format_args!("{place} belongs to the same atomic batch: {reason}"),
            ),
            None => place.first_missing("imported", reason),
        }
    }
}
