//! `cat`: prints records in order.

use std::io::{self, Write};
use std::ops::Range;

use clap::Args;
use strandline::ReadStep;
use strandline::maintenance::Inspection;
use strandline::tools::IndexedInspection;
use strandline_core::directory::Missing;
use strandline_core::storage::{FramingKind, OPEN_END, Query, SelectionCursor, SelectionEnd};
use strandline_core::{EventFraming, Framing, RecordFraming, Seq};

use crate::input::filter_flags::{RangeFlags, Selection, SelectionFlags, selects_all};
use crate::input::source::Source;
use crate::input::verified::Verified;
use crate::outcome::{Failure, Outcome, cannot_run, warn};
use crate::output::records::{Format, Printable, Selector, Times, is_match, print};
use crate::output::trimmed::{report_trimmed, report_trimmed_before};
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
///
/// If dropped events may have matched a filter, the command warns. With --tag, the exit code is then 1. To
/// search only the retained events, pass the last dropped one to --after.
///
/// A filter finds its events in the index files, so corruption in other events can go unnoticed, unless you pass
/// --verify all. A journal with a known problem or loss is still read in full.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    selection: SelectionFlags,
    #[command(flatten)]
    range: RangeFlags,
    /// Which events to verify besides the printed ones
    #[arg(long, value_name = "EVENTS", value_enum, default_value_t = Verified::Quick)]
    verify: Verified,
}

/// Prints the selected records.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let Selection { source, query, format } = Selection::check(&flags.selection)?;
    let mut out = format.output();
    let range = &flags.range;
    match source.kind() {
        FramingKind::Record if range.time.is_any() => Err(cannot_run!(
            "{} holds opaque records, which have no time; remove --since and --until",
            source.name()
        )),
        FramingKind::Record => Printer::new::<RecordFraming>(&source, &query, range)?
            .print_each::<RecordFraming>(format, &mut out),
        FramingKind::Event => {
            let mut printer = Printer::new::<EventFraming>(&source, &query, range)?;
            let uses_index = flags.verify != Verified::All && !selects_all(&query) && printer.left > 0;
            if uses_index
                && let Some(indexed) = source.indexed_if_sound(flags.verify.into())
                && let Some(outcome) = printer.print_indexed(indexed, format, &mut out)?
            {
                return Ok(outcome);
            }
            printer.print_each::<EventFraming>(format, &mut out)
        }
    }
}

/// The selected records of one atomic batch, or a single record.
pub(crate) struct Selected<'a, R> {
    pub(crate) records: &'a [R],
    /// The number of records that `--limit` still allows.
    wanted: usize,
    /// Whether the batch has no other records.
    pub(crate) is_whole: bool,
}

/// The records that a command has yet to print.
pub(crate) struct Printer<'a> {
    source: &'a Source,
    query: &'a Query,
    times: Times,
    /// The value of `--after`.
    after: Option<u64>,
    /// The next record. `None` for the oldest one.
    from: Option<Seq>,
    /// The records that `--durable` leaves out. No later ones are printed either.
    unproven: Range<Seq>,
    /// The number of records that `--limit` still allows.
    left: u64,
    has_read: bool,
    /// Whether the command searches from the oldest record on, and has not yet reported the dropped ones.
    must_report_trimmed: bool,
    outcome: Outcome,
}

impl<'a> Printer<'a> {
    pub(crate) fn new<F: Framing>(
        source: &'a Source,
        query: &'a Query,
        flags: &RangeFlags,
    ) -> Result<Self, Failure> {
        Ok(Self {
            source,
            query,
            times: flags.time.check()?,
            after: flags.after,
            from: flags.after.map(|after| Seq::new(after).next()),
            // The proof comes first, because a rollback can replace a record until then.
            unproven: if flags.durable { source.await_proof::<F>()? } else { OPEN_END..OPEN_END },
            left: flags.limit.unwrap_or(u64::MAX),
            has_read: false,
            // With `--after`, the reader itself reports dropped events.
            must_report_trimmed: flags.after.is_none() && flags.limit != Some(0),
            outcome: Outcome::Sound,
        })
    }

    /// Prints the events that the index finds. Returns `None` if one of them cannot be read. The caller then reads the
    /// rest in order, so that every problem is reported as it is without the index.
    fn print_indexed(
        &mut self,
        mut indexed: IndexedInspection,
        format: Format,
        out: &mut impl Write,
    ) -> Result<Option<Outcome>, Failure> {
        indexed.inspection.view = indexed.inspection.view.as_recovered();
        let view = indexed.inspection.view.clone();
        if self.must_report_trimmed {
            self.outcome = report_trimmed_before(self.source, self.query, self.times.since, view.first())?;
            self.must_report_trimmed = false;
        }

        let mut cursor = SelectionCursor::new(self.query.clone(), &view);
        cursor.skip_trimmed();
        cursor.before(self.unproven.start);
        if let Some(from) = self.from {
            cursor.after(from.min(view.written_end()).previous());
            if from < view.first() {
                let missing = Missing::NotRetained(self.source.name().into(), from..view.first());
                self.outcome = Outcome::lacking(None, [missing]);
                self.from = Some(view.first());
            }
        }
        // If a trim removes a match before it is read, the reader that takes over must report the gap.
        self.from.get_or_insert(view.first());

        let mut frames = indexed.select(cursor, SelectionEnd::Oldest).peekable();
        while self.left > 0
            && let Some(first) = frames.next()
        {
            let Ok(first) = first else { return Ok(None) };
            let end = view.batch_end(seq_of(&first).next());
            let is_in_batch = |frame: &[u8]| seq_of(frame) < end;
            let mut batch = vec![first];
            while let Some(frame) = frames.next_if(|frame| frame.as_deref().map_or(true, is_in_batch)) {
                let Ok(frame) = frame else { return Ok(None) };
                batch.push(frame);
            }
            for frame in batch {
                self.print_frame(&frame, format, out)?;
            }
            self.from = Some(end);
            self.has_read = true;
        }
        drop(frames);
        out.flush()?;

        if self.left == 0 {
            return Ok(Some(self.outcome));
        }
        let outcome = self.outcome.and(self.report_unproven());
        let inspection = self.source.check(Ok(indexed.inspection))?;
        Ok(Some(outcome.and(self.report_end(&inspection))))
    }

    fn print_frame(&mut self, frame: &[u8], format: Format, out: &mut impl Write) -> io::Result<()> {
        let event = EventFraming::decode(frame).expect("a selection returns only verified frames");

        // A rollback may have replaced the event that was indexed.
        if self.left > 0
            && is_match::<EventFraming>(event, self.query)
            && self.times.select(Some(event.timestamp))
        {
            self.left -= 1;
            print::<EventFraming>(event, format, out)?;
        }
        Ok(())
    }

    fn print_each<F: Printable>(self, format: Format, out: &mut impl Write) -> Result<Outcome, Failure> {
        self.print_rest::<F, _>(out, |selected, out| {
            for record in selected.records.iter().take(selected.wanted) {
                print::<F>(*record, format, out)?;
            }
            Ok(())
        })
    }

    /// Reads and verifies all remaining records, and prints the selected ones. Reports records that are missing, and
    /// the verdict on the journal.
    pub(crate) fn print_rest<F: Printable, W: Write>(
        self,
        out: &mut W,
        mut print: impl FnMut(Selected<'_, F::Record<'_>>, &mut W) -> io::Result<()>,
    ) -> Result<Outcome, Failure> {
        let Self { source, query, times, from, mut left, mut has_read, mut outcome, .. } = self;
        let end = self.unproven.start;
        // Seeking to a time by the marks would skip lost events, whose true time is unknown.
        let may_skip = source.manifest().is_none_or(|manifest| !manifest.is_salvaged);
        let mut reader = source.read::<F>(from, if may_skip { times.since } else { None })?;
        // This comes after the start of the reader, so that it also reports a trim between the two.
        if self.must_report_trimmed {
            outcome = report_trimmed(source, query, times.since)?;
        }
        let mut selector = Selector::new(query, times, source.manifest());
        let mut covered = Seq::ZERO;

        while left > 0 {
            let next = reader.next_seq();
            match reader.next_batch() {
                ReadStep::Records(batch) => {
                    let mut all = batch.records();
                    let mut records = Vec::new();
                    let mut is_whole = true;
                    while let Some((frame, record)) = all.next_frame()
                        && left > 0
                        && F::seq(record) < end
                    {
                        covered = F::seq(record).next();
                        let links = F::links(frame);

                        let is_selected = selector.selects::<F>(record);
                        let begins_batch = !links.previous;
                        is_whole &= is_selected && begins_batch == records.is_empty();
                        if is_selected {
                            records.push(record);
                        }
                        if !links.next {
                            let wanted = usize::try_from(left).unwrap_or(usize::MAX);
                            print(Selected { records: &records, wanted, is_whole }, out)?;
                            left = left.saturating_sub(records.len() as u64);
                            is_whole = true;
                            records.clear();
                        }
                    }
                    has_read = true;
                }
                ReadStep::Trimmed { first } => {
                    out.flush()?;
                    let missing = if has_read {
                        Missing::Removed(source.name().into(), next..first)
                    } else {
                        Missing::NotRetained(source.name().into(), from.unwrap_or(next)..first)
                    };
                    outcome = Outcome::lacking(None, [missing]);
                }
                _ => break,
            }
        }
        out.flush()?;

        let outcome = outcome.and(selector.finish());
        if left == 0 {
            return Ok(outcome.and(source.lost_files(&(from.unwrap_or_default()..covered))));
        }
        let outcome = outcome.and(self.report_unproven());
        let inspection = source.finish(reader)?;
        Ok(outcome.and(self.report_end(&inspection)))
    }

    fn report_unproven(&self) -> Outcome {
        self.source.left_out(self.unproven.start.max(self.from.unwrap_or_default())..self.unproven.end)
    }

    fn report_end<F: Framing>(&self, inspection: &Inspection<F>) -> Outcome {
        let source = self.source;
        let end = inspection.report.end;
        let verdict = report_verdict(source, inspection);
        if let Some(after) = self.after.filter(|after| Seq::new(*after) >= end) {
            // The user has probably seen the record that `--after` names, but the journal does not have it. So
            // records were lost, or the journal was replaced.
            let reason = if end <= F::FIRST_SEQ {
                "the journal is empty".to_string()
            } else {
                format!("the last record is {}", end.previous())
            };
            warn(format_args!("{}: record {after} does not exist: {reason}", source.name()));
            return Outcome::Problem;
        }
        verdict
    }
}

fn seq_of(frame: &[u8]) -> Seq {
    EventFraming::stated_seq(frame).expect("a selection returns only verified frames")
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use strandline::{Config, Directory, EventJournal, OwnedDraft, Verify};

    use super::*;

    #[derive(Parser)]
    struct Command {
        #[command(flatten)]
        range: RangeFlags,
    }

    #[test]
    fn a_trim_between_the_scan_and_the_first_match_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let directory = Directory::open(root.path()).unwrap();
        let config = Config { segment_bytes: 300_000, verify: Verify::Quick, ..Config::default() };
        let open = || EventJournal::open_with(&directory, "event-journal", config.clone()).unwrap().0;
        let journal = open();
        let batch = vec![OwnedDraft::new("t", "/s", vec![b'x'; 2_000]).tag("a"); 100];
        for _ in 0..6 {
            journal.append_tagged(None, &batch).unwrap();
        }
        journal.close().unwrap();
        drop(journal);

        let source = Source::one(root.path(), None).unwrap();
        let indexed = source.indexed_if_sound(Verify::Quick).unwrap();
        let journal = open();
        journal.trim_to(Seq::new(501)).unwrap();
        journal.close().unwrap();

        let query = Query::tagged("a");
        let flags = Command::parse_from(["cat"]).range;
        let mut printer = Printer::new::<EventFraming>(&source, &query, &flags).unwrap();
        let mut out = Vec::new();
        assert!(matches!(printer.print_indexed(indexed, Format::Jsonl, &mut out), Ok(None)));
        assert!(matches!(printer.print_each::<EventFraming>(Format::Jsonl, &mut out), Ok(Outcome::Problem)));
        assert_eq!(String::from_utf8(out).unwrap().lines().count(), 100);
    }
}
