//! `record`: appends JSON from files or standard input to an event journal.
//!
//! One thread reads, checks and appends the lines. The main thread waits for their commits in order, and
//! prints which events are durable. So a slow producer gets this answer while the input is still open. A
//! commit is a group of events that the journal writes together. Lines that arrive during a commit share the
//! next one.

mod acknowledge;
mod ingest;

use std::path::{Path, PathBuf};
use std::sync::mpsc::sync_channel;
use std::thread;

use acknowledge::Acknowledger;
use clap::Args;
use ingest::{Ingest, Ingested, LineRules};
use strandline::{EventJournal, InspectError, Journal};
use strandline_core::base::SyncPolicy;
use strandline_core::directory::Accepts;
use strandline_core::storage::names::{FileName, TornCopy};
use strandline_core::storage::{FramingKind, Verdict};
use strandline_core::{Config, EventFraming, JournalName, Report};

use crate::input::event_lines::{DEFAULT_TYPE, Defaults};
use crate::input::lock_flags::LockFlags;
use crate::input::membership::check_writable;
use crate::input::units::{parse_duration, parse_size};
use crate::input::values::options::Options;
use crate::input::values::place::may_be_missing;
use crate::input::values::{Input, InputFlags};
use crate::input::verified::Verified;
use crate::outcome::{Failure, Outcome, cannot_run, problem, warn};
use crate::output::log::log_scrubber;
use crate::signals;

/// The maximum number of appended lines whose commits the main thread has not checked yet. The journal itself
/// limits only the bytes of uncommitted records.
const RECEIPTS_MAX: usize = 4_096;
/// The minimum size of a segment, in bytes. Smaller segments would only create many files.
const SEGMENT_BYTES_MIN: u64 = 4 * 1024;
/// The number of zeros that the journal writes after the end of a segment in advance. They make later syncs
/// faster.
const PREALLOCATE_BYTES: u64 = 4 * 1024 * 1024;

/// Record events: append JSON Lines from files or standard input to a journal.
///
/// Every line is one JSON value, and is stored byte for byte as the payload of an event. A CloudEvents 1.0
/// object also sets the type and the source of the event. Blank lines are ignored. At the end, all events are
/// durable, and one line reports them: {"first":..,"last":..,"count":..}.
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
    /// Type of events that are not CloudEvents; the default is `event`
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Source of events that are not CloudEvents
    #[arg(long, value_name = "SOURCE", default_value = "stdin")]
    source: String,
    /// Domain of the events, a number from 1 to 255
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    domain: u8,
    /// When to make events durable: always, interval=50ms (or another duration), never
    ///
    /// At the end of the input, all events become durable in any case.
    #[arg(long, value_name = "POLICY", default_value = "always", value_parser = parse_sync)]
    sync: SyncPolicy,
    /// Size at which a new segment file starts; at least 4KiB
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = parse_size)]
    segment_size: u64,
    /// Print each event's sequence number on its own line once the event is durable
    #[arg(long)]
    ack: bool,
    /// Continue after a line that cannot be recorded; the exit code is still 1
    #[arg(long)]
    skip_bad: bool,
    /// Which stored events to verify before the first append
    #[arg(long, value_name = "EVENTS", value_enum, default_value_t = Verified::Quick)]
    verify: Verified,
    #[command(flatten)]
    lock: LockFlags,
}

fn parse_sync(text: &str) -> Result<SyncPolicy, String> {
    match (text, text.strip_prefix("interval=")) {
        ("always", _) => Ok(SyncPolicy::Always),
        ("never", _) => Ok(SyncPolicy::Never),
        (_, Some(interval)) => match parse_duration(interval)? {
            0 => Err("the interval must be at least 1ms; for no delay, use `always`".to_string()),
            ms => Ok(SyncPolicy::Interval { ms }),
        },
        _ => Err("expected always, never or interval=50ms (or another duration)".to_string()),
    }
}

/// Records lines until the input ends or a failure occurs.
pub(crate) fn run(flags: Flags) -> Result<Outcome, Failure> {
    log_scrubber();
    let name = JournalName::parse(&flags.journal).map_err(Failure::cannot_run)?;
    if flags.segment_size < SEGMENT_BYTES_MIN {
        return Err(cannot_run!(
            "--segment-size: {} bytes are too few; use at least {SEGMENT_BYTES_MIN}",
            flags.segment_size
        ));
    }
    // A progress bar would disturb printed numbers.
    let input =
        Input::check(&flags.input, Options { skips: flags.skip_bad, ..Options::OF_PAYLOADS }, !flags.ack)?;
    let Flags { directory, ack, event_type, source, domain, skip_bad, lock, .. } = flags;
    let refuses_own_lines = event_type.is_none();
    let event_type = event_type.unwrap_or_else(|| DEFAULT_TYPE.into());
    let defaults = Defaults { domain, event_type, source }.check().map_err(Failure::cannot_run)?;
    let config = Config {
        sync: flags.sync,
        verify: flags.verify.into(),
        segment_bytes: flags.segment_size,
        // Most runs are short, and preallocating a whole segment would cost them more time than it saves.
        preallocate_bytes: PREALLOCATE_BYTES,
        ..Config::default()
    };
    let journal = open(&directory, &name, config, lock)?;

    signals::defer();
    if ack {
        signals::limit_delay();
    }
    let (sender, receipts) = sync_channel(RECEIPTS_MAX);
    let ingest = Ingest::new(journal.clone(), LineRules { skip_bad, refuses_own_lines }, sender);
    let reading = thread::Builder::new()
        .name("stdin".to_string())
        .spawn(move || ingest.run(input, &defaults))
        .map_err(Failure::cannot_run)?;

    let mut acknowledger = Acknowledger::new(journal.clone(), ack);
    let failed = acknowledger.run(receipts);
    // After a failure, does not wait for the reading thread, which may be blocked on standard input.
    let ingested = match failed {
        None => reading.join().map_err(|_| problem!("the reading thread panicked"))?,
        Some(_) => Ingested::default(),
    };

    let flushed = journal.flush();
    acknowledger.print_durable();
    let closed = journal.close().map_err(Failure::problem);
    let printed = acknowledger.print_summary();

    if let Some(stop) = failed.or(ingested.stop) {
        return Err(stop.into_failure(&directory));
    }
    if let Err(error) = flushed {
        let message = may_be_missing(&"the last lines", "recorded", &error, &directory);
        return Err(problem!("{message}"));
    }
    closed?;
    if ingested.skipped > 1 {
        warn(format_args!("{} lines were not recorded", ingested.skipped));
    }
    // An output error comes last, because problems of the journal matter more.
    printed?;
    Ok(if ingested.skipped == 0 && !ingested.has_faults { Outcome::Sound } else { Outcome::Problem })
}

/// Opens the journal for writing, and reports what recovery changed.
fn open(
    path: &Path,
    name: &JournalName,
    config: Config,
    lock: LockFlags,
) -> Result<Journal<EventFraming>, Failure> {
    let directory = lock.open(path)?;
    match strandline::tools::detect(path, name) {
        Ok(Some(FramingKind::Record)) => {
            return Err(cannot_run!(
                "the journal {name} in {} holds opaque records (PRYJ), not events; choose another one with --journal",
                path.display()
            ));
        }
        Ok(_) | Err(InspectError::NoJournal(_)) => {}
        Err(error) => return Err(Failure::from(error).at(path)),
    }

    let (journal, report) = EventJournal::open_as_stored(&directory, name.as_str(), config, Accepts::Nothing)
        .map_err(|error| Failure::from(error).at(path))?;
    report_recovery(name, &report);
    check_writable(&directory, path, &journal)?;
    Ok(journal)
}

fn report_recovery(name: &JournalName, report: &Report) {
    if let Verdict::TornTail(cut) = &report.verdict {
        let copy = TornCopy { segment: cut.segment, offset: cut.offset, k: 0 };
        let copy = if report.repair.set_aside {
            format!("a copy is kept in {}", FileName::Torn(name.clone(), copy))
        } else {
            "no copy is kept".to_string()
        };
        warn(format_args!("journal {name}: recovered: {cut}; {copy}"));
    }
}
