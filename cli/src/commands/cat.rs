//! `cat`: prints records in order.

use std::io::{self, Write};

use clap::Args;
use strandline::ReadStep;
use strandline_core::{EventFraming, Filter, FramingKind, RecordFraming, Seq};

use crate::input::filter_flags::{RangeFlags, Selection, SelectionFlags};
use crate::input::source::Source;
use crate::outcome::{Failure, Outcome, warn};
use crate::output::records::{Printable, print};
use crate::output::terminal::Output;
use crate::output::verdict::report_verdict;

/// Print the records of a journal.
///
/// Events are printed as {"sequence","time","domain","type","source","data"}. For a CloudEvent, "data"
/// contains the data of the CloudEvent, and "attributes" its other attributes. Opaque records, which are only
/// bytes, are printed as {"seq","payload"}, with the payload in Base64. "payload_utf8" repeats a payload that
/// is text.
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
    let Selection { source, filter, format } = Selection::check(&flags.selection)?;
    let mut out = Output::new(format);
    let range = &flags.range;
    match source.kind() {
        FramingKind::Record if range.time.since.or(range.time.until).is_some() => {
            Err(Failure::cannot_run(anyhow::anyhow!(
                "{} holds opaque records, which have no time; remove --since and --until",
                source.name()
            )))
        }
        FramingKind::Record => {
            print_range::<RecordFraming, _>(&source, &filter, range, &mut out, |r, out| {
                print::<RecordFraming>(r, format, out)
            })
        }
        FramingKind::Event => {
            print_range::<EventFraming, _>(&source, &filter, range, &mut out, |event, out| {
                print::<EventFraming>(event, format, out)
            })
        }
    }
}

/// Prints a range of the records that match a filter. Reports records that are missing, and the verdict on
/// the journal.
pub(crate) fn print_range<F: Printable, W: Write>(
    source: &Source,
    filter: &Filter,
    flags: &RangeFlags,
    out: &mut W,
    mut print: impl FnMut(F::Record<'_>, &mut W) -> io::Result<()>,
) -> Result<Outcome, Failure> {
    let from = flags.after.map(|after| Seq::new(after).next());
    // The proof comes first, because a rollback can replace a record until then.
    let durable_end = flags.durable.then(|| source.durable_end::<F>()).transpose()?;
    let mut reader = source.read::<F>(from, flags.time.since)?;
    let (mut left, mut has_read, mut has_lost) = (flags.limit.unwrap_or(u64::MAX), false, false);
    while left > 0 {
        let next = reader.next_seq();
        match reader.next_batch() {
            ReadStep::Records(batch) => {
                for record in
                    batch.records().take_while(|record| durable_end.is_none_or(|end| F::seq(*record) < end))
                {
                    if left > 0 && F::matches(record, filter) && flags.time.select(F::timestamp(record)) {
                        left -= 1;
                        print(record, out)?;
                    }
                }
                has_read = true;
            }
            ReadStep::Trimmed { first } => {
                out.flush()?;
                if has_read {
                    source.report_removed(next, first);
                    has_lost = true;
                } else {
                    let (from, last) = (from.unwrap_or(next), first.previous());
                    warn(format_args!("{}: records {from} to {last} are no longer retained", source.name()));
                }
            }
            _ => break,
        }
    }
    out.flush()?;
    let outcome = if has_lost { Outcome::Problem } else { Outcome::Sound };
    if left == 0 {
        return Ok(outcome);
    }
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
    Ok(if has_lost { outcome } else { verdict })
}
