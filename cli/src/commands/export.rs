//! `export`: writes events as JSON Lines, without losing information.

use std::io::Write as _;

use clap::Args;
use strandline_core::EventFraming;
use strandline_core::storage::FramingKind;

use crate::commands::cat::Printer;
use crate::input::exported::ExportedEvent;
use crate::input::filter_flags::{JournalFlags, RangeFlags};
use crate::outcome::{Failure, Outcome, cannot_run, warn};
use crate::output::records::Format;

/// Write events as JSON Lines, so that `import` restores them exactly.
///
/// Every line is one event: {"sequence","time","domain","type","source"} and one more member with the
/// payload. This member is "data" if the payload is JSON, "text" if it is other text, and "data_base64"
/// otherwise. An event with tags also has "tags". `import` gives back the same events with their numbers,
/// times and tags. An erased event has "erased" in place of its payload, and stays erased.
///
/// The events of an atomic batch also have a member such as `"batch":[1,2]`, for the first of two. --limit ends
/// only after a whole batch.
///
/// The command changes nothing, and works while another process writes to the journal. It then also
/// writes events that are not durable yet, which a power loss can remove. --durable leaves them out.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    journal: JournalFlags,
    #[command(flatten)]
    range: RangeFlags,
}

pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let (source, query) = flags.journal.open()?;
    if source.kind() == FramingKind::Record {
        return Err(cannot_run!(
            "{} holds opaque records, not events; print them with `strandline cat`, or copy them with `strandline backup`",
            source.name()
        ));
    }
    if source.manifest().is_some() && source.name() != strandline::bus::EVENT_JOURNAL {
        warn(format_args!(
            "the lines do not name their journal, so use `strandline import --journal {}`",
            source.name()
        ));
    }

    let mut out = Format::Jsonl.output();
    let mut divided = 0_u64;
    let printer = Printer::new::<EventFraming>(&source, &query, &flags.range)?;
    let outcome = printer.print_rest::<EventFraming, _>(&mut out, |selected, out| {
        let len = selected.records.len();
        if len > 0 && !selected.is_whole {
            divided += 1;
        }
        let start = match selected.records {
            // The lines state the start of their batch only if its numbers have gaps.
            [first, .., last] if first.seq.until(last.seq) >= len as u64 => Some(first.seq.get()),
            _ => None,
        };
        for (place, event) in (1..).zip(selected.records) {
            let mut exported = ExportedEvent::new(event);
            exported.batch = (len > 1).then_some((place, len));
            exported.batch_start = start;
            serde_json::to_writer(&mut *out, &exported)?;
            out.write_all(b"\n")?;
        }
        Ok(())
    });

    if divided > 0 {
        warn(format_args!(
            "{}: atomic batches of which the flags select only a part: {divided}",
            source.name()
        ));
    }
    outcome
}
