//! `replay`: prints the events that a subscriber missed after a given event.

use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use strandline::{Inspection, ReadStep};
use strandline_core::bus::{BusConfig, GapReason};
use strandline_core::directory::Missing;
use strandline_core::{Event, EventFraming, Filter, Framing as _, ReadUpTo, Seq, Verdict};

use crate::input::filter_flags::{FilterFlags, TimeFlags, Times};
use crate::input::source::Source;
use crate::outcome::{Failure, Outcome};
use crate::output::records::{Format, print};
use crate::output::terminal::{Output, print_json};
use crate::output::verdict::report_verdict;
use strandline_http::Gap;

/// Print all events of a bus after a given event, or report a gap.
///
/// If some of these events are missing, or there are too many, the command prints no event. It prints one
/// object, {"gap":{"from","to","count","reason","resume_after"}}, and the exit code is 1.
///
/// The reason is too_many if more than --limit events were missed, and expired if some are no longer
/// retained. It is past_end if the journal ends before the given event, for example because the journal was
/// emptied or restored from an old copy.
///
/// After a gap, a subscriber must get its state from another source. It then continues after "resume_after".
/// The command changes nothing, and works while another process has the bus open.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of an event bus
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Last event that was processed; 0 for all retained events
    #[arg(long, value_name = "SEQ", required_unless_present = "since")]
    after: Option<u64>,
    #[command(flatten)]
    time: TimeFlags,
    #[command(flatten)]
    filter: FilterFlags,
    /// Maximum number of events; more are reported as a gap; has no effect with --until
    #[arg(long, value_name = "N", default_value_t = BusConfig::default().replay_events_max)]
    limit: u64,
    /// Output format
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = Format::Jsonl)]
    output: Format,
}

#[derive(Serialize)]
struct GapLine {
    gap: Gap,
}

/// Prints the missed events, or a gap.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let (source, times, filter) =
        (&Source::events(&flags.directory)?, flags.time.check()?, &flags.filter.filter());
    let time = times.since;
    // Nothing before the first missed event is read, so the command works even if older events are corrupt.
    let from = flags.after.filter(|after| *after > 0).map(|after| Seq::new(after).next());
    let mut reader = source.read_indexed::<EventFraming>(from, time.filter(|_| flags.after.is_none()))?;
    let since = time.and_then(|time| reader.first_since(time));
    let inspection = source.finish(reader)?;
    let view = &inspection.view;
    let since = since.unwrap_or(if time.is_some() { view.written_end() } else { Seq::ZERO });
    let last = flags.after.map_or(since.previous(), Seq::new);
    let limit = if times.until.is_some() { u64::MAX } else { flags.limit };
    if last >= view.written_end() && matches!(inspection.report.verdict, Verdict::Refused(_)) {
        // The given event may follow the corruption. So this reports the corruption, and not a gap with the
        // reason past_end.
        return Ok(report_verdict(source, &inspection));
    }
    let missed = match view.replay_after(last, filter, limit) {
        Ok(missed) => missed.start.max(since)..missed.end,
        Err(mut gap) => {
            if gap.reason == GapReason::PastEnd {
                // The gap covers the whole journal, but `view` contains only the part that was read.
                gap.from = source.read::<EventFraming>(None, None)?.next_seq().max(EventFraming::FIRST_SEQ);
            }
            print_json(&GapLine { gap: gap.into() })?;
            report_verdict(source, &inspection);
            return Ok(Outcome::Problem);
        }
    };
    let mut out = Output::new(flags.output);
    let printed = print_missed(source, &inspection, (missed, filter, &times), flags.output, &mut out);
    out.flush()?;
    let printed = printed?;
    let outcome = report_verdict(source, &inspection);
    Ok(printed.and(outcome))
}

/// Prints the events. Returns [`Outcome::Problem`] if one may be lost, or retention removed some meanwhile.
fn print_missed(
    source: &Source,
    inspection: &Inspection<EventFraming>,
    (missed, filter, times): (Range<Seq>, &Filter, &Times),
    format: Format,
    out: &mut impl Write,
) -> Result<Outcome, Failure> {
    let view = &inspection.view;
    let lost = view.first_lost(missed.start, missed.end);
    let hidden =
        lost.filter(|lost| times.since.is_some() || view.first_match(filter, lost.start, lost.end).is_none());
    let mut outcome = Outcome::lacking(None, hidden.map(|lost| Missing::MayMatch(lost.start)));
    let (Some(first), Some(last)) = (
        view.first_match(filter, missed.start, missed.end),
        view.last_match(filter, missed.start, missed.end),
    ) else {
        return Ok(outcome);
    };
    let mut reader = inspection.reader(first.seq, ReadUpTo::Written);
    while reader.next_seq() <= last.seq {
        match reader.next_batch() {
            Ok(ReadStep::Records(batch)) => {
                let selected =
                    |event: &Event<'_>| filter.matches(event) && times.select(Some(event.timestamp));
                for event in batch.records().filter(selected) {
                    print::<EventFraming>(event, format, out)?;
                }
            }
            Ok(_) => break,
            Err(error) => {
                let first = source.skip_removed(reader.next_seq(), error)?;
                reader = inspection.reader(first, ReadUpTo::Written);
                outcome = Outcome::Problem;
            }
        }
    }
    Ok(outcome)
}
