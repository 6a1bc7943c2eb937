//! Shows what an erasure would change, and what it has not reached. It never prints a payload.

use std::io::{self, Write};
use std::ops::Range;

use indicatif::HumanBytes;
use strandline::tools::ErasePreview;
use strandline_core::Seq;
use strandline_core::store::erase::{NOTICE_TYPE, Tally};

use crate::output::terminal::printable;

/// The most numbers, tags or files in one line.
const SHOWN_MAX: usize = 20;

/// The places that no erasure reaches.
const ELSEWHERE: [&str; 9] = [
    "the tags, types and sources of these events",
    "other events that repeat their data, including trimmed ones that `cat` no longer shows",
    "backups, until `strandline backup` updates each one",
    "off-site snapshots, other copies of the directory, and trimmed segments that were moved away",
    "exports, logs and the streams of relays",
    "copies of the stream of a cluster or a relay: its mirrors, streams that have it as a source, and `nats stream backup`",
    "read models, subscribers and saved states; only those that read this directory get the notice",
    "payloads that a running program has already fetched, which a follower can still handle and copy into new events",
    "the freed blocks of the disk, and snapshots of its file system",
];

pub(super) fn print_plan(preview: &ErasePreview, out: &mut impl Write) -> io::Result<()> {
    let plan = &preview.plan;
    if plan.events.count() > 0 {
        let numbers = list(plan.events.since(Seq::ZERO));
        writeln!(out, "to erase: {} ({numbers})", counted(plan.events.count(), "event"))?;
        // An unexpected type is the likeliest sign of a wrong filter, so this list is not shortened.
        writeln!(out, "types: {}", tally(&plan.types, usize::MAX))?;
        writeln!(out, "other tags: {}", tally(&plan.other_tags, SHOWN_MAX))?;
    }
    if plan.already_erased > 0 {
        writeln!(out, "already erased: {}", counted(plan.already_erased, "event"))?;
    }
    for (kind, unmatched) in [("types", &plan.unmatched_types), ("sources", &plan.unmatched_sources)] {
        if !unmatched.is_empty() {
            writeln!(out, "{kind} without a match: {}; check their spelling", list(unmatched))?;
        }
    }
    if preview.is_switching {
        writeln!(out, "to finish: an interrupted command, whose old files may still have the payloads")?;
    }
    for (name, count) in &plan.pending {
        writeln!(
            out,
            "follower {name}: has not passed {count} of these events, and will get them erased, unless it is running and has already fetched them; stop its program first"
        )?;
    }

    if preview.files > 0 {
        let segments = counted(preview.files as u64, "segment");
        writeln!(out, "to rewrite: {segments}, which takes {} of free space", HumanBytes(preview.bytes))?;
    }
    if !preview.remnants.is_empty() {
        writeln!(out, "to remove: {}", list(&preview.remnants))?;
    }
    if !preview.linked.is_empty() {
        writeln!(out, "links, whose other names will keep the payloads: {}", list(&preview.linked))?;
    }
    if preview.is_backup && !plan.is_done() {
        writeln!(
            out,
            "this is a backup, which cannot be updated after an erasure of its own; unless it is an archive of trimmed events, erase in the original, and update this backup instead"
        )?;
    }
    out.flush()
}

pub(super) fn print_result(
    preview: &ErasePreview,
    notices: &Range<Seq>,
    out: &mut impl Write,
) -> io::Result<()> {
    writeln!(out, "erased: {}", counted(preview.plan.events.count(), "event"))?;
    let first = notices.start;
    let last = notices.end.previous();
    match first.until(notices.end) {
        0 => {}
        1 => writeln!(out, "notice: event {first}, of the type {NOTICE_TYPE}")?,
        _ => writeln!(out, "notices: events {first} to {last}, of the type {NOTICE_TYPE}")?,
    }
    print_unreached(preview, out)
}

pub(super) fn print_unreached(preview: &ErasePreview, out: &mut impl Write) -> io::Result<()> {
    writeln!(out, "this command does not reach:")?;
    if !preview.other_journals.is_empty() {
        writeln!(out, "  other journals of the directory: {}", list(&preview.other_journals))?;
    }
    if !preview.unknown.is_empty() {
        writeln!(out, "  other files of the directory: {}", list(&preview.unknown))?;
    }
    if let Some(last) = preview.last_unsearched {
        writeln!(
            out,
            "  trimmed events up to {last}, which were not searched, so read models get no notice of them; erase in their archive too, and apply its notices to your read models"
        )?;
    }
    if preview.is_backup {
        writeln!(
            out,
            "  read models of the original store, which get no notice of events that it has trimmed; apply the notices of this directory to them, or rebuild them"
        )?;
    }
    for place in ELSEWHERE {
        writeln!(out, "  {place}")?;
    }
    out.flush()
}

fn counted(count: u64, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}

fn list(items: impl IntoIterator<Item: ToString>) -> String {
    let mut items = items.into_iter();
    let shown = Vec::from_iter(items.by_ref().take(SHOWN_MAX).map(|item| item.to_string()));
    let more = if items.next().is_some() { ", and more" } else { "" };
    printable(&shown.join(", ")) + more
}

fn tally(tally: &Tally, shown_max: usize) -> String {
    if tally.counts.is_empty() {
        return "none".into();
    }
    let shown = tally.counts.iter().take(shown_max);
    let shown = Vec::from_iter(shown.map(|(text, count)| format!("{text} ({count})")));
    let more = match tally.counts.len() - shown.len() {
        _ if tally.has_more => ", and many more".into(),
        0 => String::new(),
        hidden => format!(", and {hidden} more"),
    };
    printable(&shown.join(", ")) + &more
}
