//! `replay`: prints the events that a subscriber missed after a given event.

use std::io::Write;
use std::ops::Range;
use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use strandline::ReadStep;
use strandline::maintenance::Inspection;
use strandline_core::bus::{BusConfig, GapReason, SubscriptionGap};
use strandline_core::directory::Missing;
use strandline_core::storage::{Event, Query, ScanOptions, Verdict};
use strandline_core::{EventFraming, Framing as _, ReadUpTo, Seq, View};

use crate::input::filter_flags::{QueryFlags, TimeFlags};
use crate::input::source::Source;
use crate::outcome::{Failure, Outcome};
use crate::output::records::{Format, Times, print};
use crate::output::terminal::print_json;
use crate::output::trimmed::report_trimmed;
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
/// With --after 0, an expired gap covers only the dropped events, and the retained ones follow it.
///
/// After a gap, a subscriber must get its state from another source. It then continues after "resume_after".
/// The command changes nothing, and works while another process has the bus open.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of an event bus
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Last event that was processed; 0 for all events
    #[arg(long, value_name = "SEQ", required_unless_present = "since")]
    after: Option<u64>,
    #[command(flatten)]
    time: TimeFlags,
    #[command(flatten)]
    query: QueryFlags,
    /// Maximum number of events; more are reported as a gap; has no effect with --until. The default is the
    /// replay limit of the bus
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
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
    let source = &Source::events(&flags.directory)?;
    let times = flags.time.check()?;
    let query = &flags.query.query();
    let time = times.since;

    // Nothing before the first missed event is read, so the command works even if older events are corrupt.
    let from = flags.after.filter(|after| *after > 0).map(|after| Seq::new(after).next());
    let start_time = if flags.after.is_none() { time } else { None };
    let indexing = ScanOptions { index_events: Some(strandline::random_seed()), ..ScanOptions::default() };
    let mut reader = source.read_with::<EventFraming>(indexing, from, start_time)?;
    let since = time.and_then(|time| reader.first_since(time));
    let inspection = source.finish(reader)?;

    let view = &inspection.view;
    let since = since.unwrap_or(if time.is_some() { view.written_end() } else { Seq::ZERO });
    let last = flags.after.map_or(since.previous(), Seq::new);
    let limit = match flags.limit {
        _ if times.until.is_some() => u64::MAX,
        Some(limit) => limit,
        None => stored_limit(source),
    };
    if last >= view.written_end() && matches!(inspection.report.verdict, Verdict::Refused(_)) {
        // The given event may follow the corruption. So this reports the corruption, and not a gap with the
        // reason past_end.
        return Ok(report_verdict(source, &inspection));
    }
    let dropped = if flags.after == Some(0) { report_dropped(source, view)? } else { Outcome::Sound };
    let missed = match missed_after(view, last, &flags.query, limit) {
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

    let trimmed = if flags.after.is_none() { report_trimmed(source, query, time)? } else { dropped };
    let mut out = flags.output.output();
    let printed = print_missed(source, &inspection, missed, query, &times, flags.output, &mut out);
    out.flush()?;
    let printed = printed?;
    let outcome = report_verdict(source, &inspection);
    Ok(trimmed.and(printed).and(outcome))
}

/// Prints the gap for the events before the oldest retained one, if there were any.
fn report_dropped(source: &Source, view: &View<EventFraming>) -> Result<Outcome, Failure> {
    let origin = source.manifest().map_or(Seq::ZERO, |manifest| manifest.origin);
    let Some(gap) = SubscriptionGap::of_dropped(origin, view.first()) else { return Ok(Outcome::Sound) };
    print_json(&GapLine { gap: gap.into() })?;
    Ok(Outcome::Problem)
}

/// Returns the replay limit of the bus. A plain journal would become a bus that keeps all events.
fn stored_limit(source: &Source) -> u64 {
    let limits = match source.manifest() {
        Some(manifest) if manifest.has_subscriptions => manifest.limits,
        other => other.unwrap_or_default().limits.or_unlimited(),
    };
    limits.apply(BusConfig::default()).replay_events_max
}

/// Decides as a bus does, but only events with the tags count towards the limit.
fn missed_after(
    view: &View<EventFraming>,
    last: Seq,
    flags: &QueryFlags,
    limit: u64,
) -> Result<Range<Seq>, SubscriptionGap> {
    let query = flags.query();
    match view.replay_after(last, &flags.without_tags(), limit) {
        Err(gap) if gap.reason == GapReason::TooMany && query.as_filter().is_none() => {
            let missed = gap.from..gap.to.next();
            let count = view.matching(&query, missed.start, missed.end).count() as u64;
            let is_exact = view.first_lost(missed.start, missed.end).is_none();
            if count <= limit {
                Ok(missed)
            } else {
                Err(SubscriptionGap { count: is_exact.then_some(count), ..gap })
            }
        }
        decided => decided,
    }
}

/// Prints the events. Returns [`Outcome::Problem`] if one may be lost, or retention removed some meanwhile.
fn print_missed(
    source: &Source,
    inspection: &Inspection<EventFraming>,
    missed: Range<Seq>,
    query: &Query,
    times: &Times,
    format: Format,
    out: &mut impl Write,
) -> Result<Outcome, Failure> {
    let view = &inspection.view;
    let lost = view.first_lost(missed.start, missed.end);
    let hidden = lost
        .filter(|lost| times.since.is_some() || view.matching(query, lost.start, lost.end).next().is_none());
    let mut outcome = Outcome::lacking(None, hidden.map(|lost| Missing::MayMatch(lost.start)));

    let mut matches = view.matching(query, missed.start, missed.end);
    let Some(first) = matches.next() else { return Ok(outcome) };
    let last = matches.next_back().unwrap_or(first);
    let mut reader = inspection.reader(first, ReadUpTo::Written);
    while reader.next_seq() <= last {
        match reader.next_batch() {
            Ok(ReadStep::Records(batch)) => {
                let selected =
                    |event: &Event<'_>| query.matches(event) && times.select(Some(event.timestamp));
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
