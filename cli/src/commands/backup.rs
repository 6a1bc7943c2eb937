//! `backup` and `restore`: copy all journals of a directory.

use std::io;
use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use strandline::ReadStep;
use strandline::bus::EVENT_JOURNAL;
use strandline::maintenance::{BackupError, JournalBackup};
use strandline::tools::{
    CopyKind, CopyOutcome, CopyRequest, await_ready, check_no_node, is_backup, known_journals, manifest_of,
    open_to_read,
};
use strandline_core::base::IoCause;
use strandline_core::directory::copy::Cut;
use strandline_core::storage::{FramingKind, Verdict};
use strandline_core::{EventFraming, Seq, Timestamp};

use crate::input::filter_flags::ZoneFlag;
use crate::input::running_server::is_locked;
use crate::input::source::Source;
use crate::input::verified::Verified;
use crate::outcome::{Failure, Outcome, cannot_run, warn};
use crate::output::progress::CopyProgress;
use crate::output::records::rfc3339;
use crate::output::terminal::print_json;

/// Back up all journals of a directory, also while a program writes to them.
///
/// The copy has the same journals, bus or session. Programs can read it, and `restore` turns it into a directory
/// that accepts appends. Every copied record is verified.
/// If you repeat the command, it copies only the segment files that have changed, and removes those that the
/// original has provably trimmed. For a journal with tags, a warning names the dropped events. If the original
/// has lost files, the backup keeps them, and the exit code is 1.
///
/// After `erase`, each update erases the same payloads in the backup. The exit code is 1 while files that only
/// the backup has may still have them.
///
/// The directory of a cluster is copied in any state. The exit code is 3 if the copy may lack the newest events,
/// because no ready node runs on the directory, and it has not taken over.
///
/// By default, an update also verifies all other records in both directories. With `--verify quick` or `tail`,
/// it compares only the ends of the older segments that the backup already has. It then neither notices nor
/// repairs corruption inside them, so also run the command without this flag regularly.
///
/// Prints one line for each journal: {"journal","last","segments","bytes","copied_bytes","removed"}.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of a journal, an event bus or a session
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Directory of the backup; created if it is missing
    #[arg(long, value_name = "PATH")]
    to: PathBuf,
    /// Events to verify besides those that are copied
    #[arg(long, value_name = "EVENTS", value_enum, default_value_t = Verified::All)]
    verify: Verified,
}

/// Copy a backup to a new directory, completely or only up to an earlier event.
///
/// Programs can then write to the new directory. The subscribers of a bus continue after their last
/// acknowledgement. If a subscriber has acknowledged events that were not restored, the bus reports this to
/// it as a gap (`past_end`).
///
/// If `--until` is a time, each journal ends before its first event with this time or a later one. If an
/// older event follows that one, the command refuses the time. If the end would divide an atomic batch, the copy
/// ends before that batch. If the backup has no event that late, a warning states where it ends.
///
/// Prints the same lines as `backup`.
#[derive(Args)]
pub(crate) struct RestoreFlags {
    /// Directory of the backup
    #[arg(value_name = "BACKUP")]
    backup: PathBuf,
    /// Directory to create; it may exist, but must not contain a journal
    #[arg(long, value_name = "PATH")]
    to: PathBuf,
    /// Restore the events up to and including this sequence number, or those before this time, such as
    /// 2026-12-31T12:00:00Z or 1h (an hour ago)
    #[arg(long, value_name = "SEQ|TIME")]
    until: Option<String>,
    /// Make a separate store, for example for staging: it gets a new id, and belongs to no cluster
    #[arg(long)]
    separate: bool,
    #[command(flatten)]
    zone: ZoneFlag,
}

#[derive(Serialize)]
struct JournalLine<'a> {
    journal: &'a str,
    last: Option<u64>,
    segments: usize,
    bytes: u64,
    copied_bytes: u64,
    removed: usize,
}

pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let mut request = CopyRequest::new(CopyKind::Backup);
    request.verify = flags.verify.into();
    // A node that is ready has all events that the stream had a moment ago, so this comes before the copy.
    let may_be_behind = may_be_behind(&flags.directory);
    let outcome = copy(&request, &flags.directory, &flags.to)?;
    if !may_be_behind {
        return Ok(outcome);
    }
    warn(format_args!(
        "{}: the backup was made, but no ready node runs on this directory, so its cluster may have newer events; back up a node that is ready",
        flags.directory.display()
    ));
    Ok(outcome.and(Outcome::MayBeBehind))
}

/// Whether the directory depends on its cluster for the newest events, and is not known to have them.
fn may_be_behind(path: &Path) -> bool {
    let is_of_cluster =
        open_to_read(path).is_ok_and(|disk| !is_backup(&*disk) && check_no_node(&*disk).is_err());
    is_of_cluster && !(is_locked(path) && await_ready(path))
}

pub(crate) fn restore(flags: &RestoreFlags) -> Result<Outcome, Failure> {
    let kind = match &flags.until {
        Some(until) => restore_until(flags, until)?,
        None => CopyKind::Restore(None),
    };
    let mut request = CopyRequest::new(kind);
    request.separate_as = flags.separate.then(strandline::random_seed);
    request.format_time = |time| rfc3339(time).unwrap_or_else(|| time.to_string());
    copy(&request, &flags.backup, &flags.to)
}

fn copy(request: &CopyRequest, from: &Path, to: &Path) -> Result<Outcome, Failure> {
    // The original is verified and copied, and the copy is read back.
    let progress = CopyProgress::new("copying", from, 3);
    let copied = request.run_between(from, to, &|disk| progress.watch(disk));
    drop(progress);

    if let Err(BackupError::NotErased { outcome, .. }) = &copied {
        report(outcome, from, to)?;
    }
    match copied {
        Ok(outcome) => report(&outcome, from, to),
        Err(error) if keeps_erased(&error, from) => Err(failure(error)
            .followed_by("this backup may still have erased payloads, so delete it once you have a new one, or run `strandline erase` in it")),
        Err(error) => Err(failure(error)),
    }
}

/// Whether a backup can no longer be updated, although its original has had an erasure.
fn keeps_erased(error: &BackupError, original: &Path) -> bool {
    let is_final = matches!(
        error,
        BackupError::Occupied { .. } | BackupError::LastCopy { .. } | BackupError::OtherJournal { .. }
    );
    if !is_final {
        return false;
    }
    let Ok(disk) = open_to_read(original) else { return false };
    // The conflict of any journal stops the update of all.
    let journals = known_journals(&*disk).unwrap_or_default();
    let mut manifests = journals.iter().filter_map(|journal| manifest_of(&*disk, journal));
    manifests.any(|manifest| manifest.erasure.is_some())
}

fn report(copied: &CopyOutcome, from: &Path, to: &Path) -> Result<Outcome, Failure> {
    let outcome = Outcome::lacking(Some(from), copied.faults.iter().cloned());
    for note in &copied.notes {
        warn(format_args!("{}: {note}", to.display()));
    }
    outcome.once_printed(copied.journals.iter().try_for_each(print))
}

fn restore_until(flags: &RestoreFlags, until: &str) -> Result<CopyKind, Failure> {
    let sources = Source::all(&flags.backup, None)?;
    let events = Vec::from_iter(sources.iter().filter(|source| source.kind() == FramingKind::Event));
    let main = events.iter().find(|events| sources.len() == 1 || events.name() == EVENT_JOURNAL);
    let is_number = until.parse::<u64>().is_ok();
    match main {
        Some(main) if is_number || events.len() == 1 => restore_one_until(flags, main, until),
        _ if !is_number && !events.is_empty() => Ok(CopyKind::RestoreBefore(time(flags, until)?)),
        _ => Err(cannot_run!(
            "--until needs the directory of an event bus, or of a single journal of events; several journals of events need a time instead of a number"
        )),
    }
}

fn time(flags: &RestoreFlags, until: &str) -> Result<Timestamp, Failure> {
    flags
        .zone
        .time("--until", until)
        .map_err(|error| cannot_run!("--until {until}: {error}; or use a sequence number"))
}

/// Returns the restore that ends one journal of events at `until`.
fn restore_one_until(flags: &RestoreFlags, events: &Source, until: &str) -> Result<CopyKind, Failure> {
    if let Ok(last) = until.parse::<u64>() {
        let report = events.inspect_end::<EventFraming>()?.report;
        let end = report.end;
        // The event may follow a refused segment, which the copy then reports.
        if Seq::new(last) < end || matches!(report.verdict, Verdict::Refused(_)) {
            return Ok(CopyKind::Restore(Some(Seq::new(last).next())));
        }
        return Err(cannot_run!(
            "--until {until}: the last event is {}; write a time as 2026-12-31T12:00:00Z or 2026-01-01",
            end.previous()
        ));
    }

    let time = time(flags, until)?;
    let first = events.read::<EventFraming>(None, None)?.next_seq();
    let mut reader = events.read::<EventFraming>(None, Some(time))?;
    let Some(end) = reader.first_since(time) else {
        events.finish(reader)?;
        // The copy reports where the backup ends, and whether it has lost later events.
        return Ok(CopyKind::RestoreBefore(time));
    };
    check_exact(events, Cut::new(time, end))?;
    if end <= first {
        return Err(cannot_run!(
            "--until {until}: no event is older than {}, because event {end}, the oldest one, is newer; choose a later time",
            rfc3339(time).unwrap_or_else(|| until.to_string())
        ));
    }
    Ok(CopyKind::Restore(Some(end)))
}

/// Refuses an end after which a readable event is older than the requested time.
fn check_exact(events: &Source, mut cut: Cut) -> Result<(), Failure> {
    let mut reader = events.read::<EventFraming>(Some(cut.end()), None)?;
    while let ReadStep::Records(batch) = reader.next_batch() {
        for event in batch.records() {
            cut.add(event.seq, event.timestamp);
        }
    }
    cut.check_exact().map_err(|why| cannot_run!("--until: the journal {} {why}", events.name()))
}

fn failure(error: BackupError) -> Failure {
    let was_opened = |path, journal| {
        let manifest = open_to_read(path).ok().and_then(|disk| manifest_of(&*disk, journal));
        manifest.is_some_and(|manifest| manifest.copied_from.is_none())
    };
    match &error {
        BackupError::Occupied { path, journal } if was_opened(path, journal) => {
            cannot_run!(
                "{} contains a different history of the journal {journal}, because a program has opened it for writing; choose a new directory for the next backup, and try a backup with `strandline restore`",
                path.display()
            )
        }
        BackupError::Copy { failure, .. } if failure.cause == IoCause::Denied => Failure::cannot_run(error),
        BackupError::Corrupt { .. }
        | BackupError::Incomplete(_)
        | BackupError::LastCopy { .. }
        | BackupError::Erased { .. }
        | BackupError::NotErased { .. }
        | BackupError::Unsound { .. }
        | BackupError::Copy { .. } => Failure::problem(error),
        _ => Failure::cannot_run(error),
    }
}

fn print(JournalBackup { journal, report }: &JournalBackup) -> io::Result<()> {
    print_json(&JournalLine {
        journal: journal.as_str(),
        last: report.end.get().checked_sub(1),
        segments: report.segments,
        bytes: report.bytes,
        copied_bytes: report.copied_bytes,
        removed: report.removed,
    })
}
