//! `cat`: prints records in order.

use std::io::{self, Write};

use clap::Args;
use strandline::ReadStep;
use strandline_core::directory::Missing;
use strandline_core::{EventFraming, FramingKind, Query, RecordFraming, Seq};

use crate::input::filter_flags::{RangeFlags, Selection, SelectionFlags};
use crate::input::source::Source;
use crate::outcome::{Failure, Outcome, warn};
use crate::output::records::{Format, Printable, Selector, Tagged, print};
use crate::output::terminal::Output;
use crate::output::verdict::report_verdict;

/// Print the records of a journal.
///
/// Events are printed as {"sequence","time","domain","type","source","data"}. An event with tags also has
/// "tags". For a CloudEvent, "data" contains the data of the CloudEvent, and "attributes" its other
/// attributes. Opaque records, which are only bytes, are printed as {"seq","payload"}, with the payload in
/// Base64. "payload_utf8" repeats a payload that is text. To copy events, use `export`, which also keeps
/// atomic batches.
///
/// Every record is verified before it is printed. A corrupt journal is printed up to the corruption. The
/// command changes nothing, and works while another process writes to the journal. It then also prints
/// records that are not durable yet, which a power loss can remove. --durable leaves them out.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    selection: SelectionFlags,
    #[command(flatten)]
    range: RangeFlags,
}

/// Prints the selected records.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let Selection { source, query, format } = Selection::check(&flags.selection)?;
    let mut out = Output::new(format);
    let range = &flags.range;
    match source.kind() {
        FramingKind::Record if range.time.is_any() => Err(Failure::cannot_run(anyhow::anyhow!(
            "{} holds opaque records, which have no time; remove --since and --until",
            source.name()
        ))),
        FramingKind::Record => print_each::<RecordFraming>(&source, &query, range, format, &mut out),
        FramingKind::Event => print_each::<EventFraming>(&source, &query, range, format, &mut out),
    }
}

fn print_each<F: Printable>(
    source: &Source,
    query: &Query,
    range: &RangeFlags,
    format: Format,
    out: &mut impl Write,
) -> Result<Outcome, Failure> {
    print_range::<F, _>(source, query, range, out, |selected, out| {
        selected.records.iter().take(selected.wanted).try_for_each(|record| print::<F>(*record, format, out))
    })
}

/// The selected records of one atomic batch, or a single record.
pub(crate) struct Selected<'a, R> {
    pub(crate) records: &'a [R],
    /// The number of records that `--limit` still allows.
    wanted: usize,
    /// Whether the batch has no other records.
    pub(crate) is_whole: bool,
}

/// Prints a range of the records that match a query. Reports records that are missing, and the verdict on
/// the journal.
pub(crate) fn print_range<F: Printable, W: Write>(
    source: &Source,
    query: &Query,
    flags: &RangeFlags,
    out: &mut W,
    mut print: impl FnMut(Selected<'_, Tagged<'_, F>>, &mut W) -> io::Result<()>,
) -> Result<Outcome, Failure> {
    let times = flags.time.check()?;
    let from = flags.after.map(|after| Seq::new(after).next());
    // The proof comes first, because a rollback can replace a record until then.
    let unproven = flags.durable.then(|| source.await_proof::<F>()).transpose()?;
    let durable_end = unproven.as_ref().map(|unproven| unproven.start);
    // The marks would skip lost events, whose true time is unknown.
    let may_skip = source.manifest().is_none_or(|manifest| !manifest.is_salvaged);
    let mut reader = source.read::<F>(from, times.since.filter(|_| may_skip))?;
    let (mut left, mut has_read, mut outcome) = (flags.limit.unwrap_or(u64::MAX), false, Outcome::Sound);
    let mut selector = Selector::new(query, times, source.manifest());
    let mut covered = Seq::ZERO;
    while left > 0 {
        let next = reader.next_seq();
        match reader.next_batch() {
            ReadStep::Records(batch) => {
                let (mut all, mut records, mut is_whole) = (batch.records(), Vec::new(), true);
                let is_wanted = |record| durable_end.is_none_or(|end| F::seq(record) < end);
                while let Some((frame, record)) =
                    all.next_frame().filter(|(_, it)| left > 0 && is_wanted(*it))
                {
                    covered = F::seq(record).next();
                    let (links, record) = (F::links(frame), (record, F::tags(frame)));
                    let is_selected = selector.selects::<F>(record);
                    is_whole &= is_selected && links.previous != records.is_empty();
                    records.extend(is_selected.then_some(record));
                    if !links.next {
                        let wanted = usize::try_from(left).unwrap_or(usize::MAX);
                        print(Selected { records: &records, wanted, is_whole }, out)?;
                        (left, is_whole) = (left.saturating_sub(records.len() as u64), true);
                        records.clear();
                    }
                }
                has_read = true;
            }
            ReadStep::Trimmed { first } => {
                out.flush()?;
                let missing = if has_read { Missing::Removed } else { Missing::NotRetained };
                let records = from.filter(|_| !has_read).unwrap_or(next)..first;
                outcome = Outcome::lacking(None, [missing(source.name().into(), records)]);
            }
            _ => break,
        }
    }
    out.flush()?;
    let outcome = outcome.and(selector.finish());
    if left == 0 {
        return Ok(outcome.and(source.lost_files(&(from.unwrap_or_default()..covered))));
    }
    let unproven = unproven.unwrap_or_default();
    let outcome = outcome.and(source.left_out(unproven.start.max(from.unwrap_or_default())..unproven.end));
    let inspection = source.finish(reader)?;
    let end = inspection.report.end;
    let verdict = report_verdict(source, &inspection);
    if let Some(after) = flags.after.filter(|after| Seq::new(*after) >= end) {
        // The user has probably seen the record that `--after` names, but the journal does not have it. So
        // records were lost, or the journal was replaced.
        let reason = if end <= F::FIRST_SEQ {
            "the journal is empty".to_string()
        } else {
            format!("the last record is {}", end.previous())
        };
        warn(format_args!("{}: record {after} does not exist: {reason}", source.name()));
        return Ok(Outcome::Problem);
    }
    Ok(outcome.and(verdict))
}
