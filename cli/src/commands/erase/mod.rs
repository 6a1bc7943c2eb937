//! `erase`: removes the payloads of chosen events from a stopped directory.

pub(crate) mod numbers;
mod report;
mod streams;

use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use strandline::tools::{EraseError, ErasePreview, is_backup, manifest_of, path_in_command, read_membership};
use strandline::{Config, Directory, DirectoryError, Disk, random_seed, timestamp};
use strandline_core::JournalName;
use strandline_core::directory::{EVENT_JOURNAL, INPUT};
use strandline_core::store::erase::{Choice, Unerasable};
use strandline_http::event_identity;

use crate::input::directory::open_disk;
use crate::input::filter_flags::QueryFlags;
use crate::input::source::Source;
use crate::outcome::{Failure, Outcome, cannot_run, warn};
use crate::output::progress::CopyProgress;
use crate::output::terminal::stdout;
use numbers::Listed;

/// Erase the payloads of chosen events, such as a person's data or a leaked secret.
///
/// Stop the programs that write to the directory. The command shows what it would erase, and asks before it
/// changes an event. It then erases all these payloads or none, also in trimmed segments, and appends a notice
/// of the type `strandline-erasure` for read models. You cannot undo this.
///
/// Numbers, times, types, sources and tags stay, and so do subscriptions and saved positions. Folds and handlers
/// get the events with an empty payload, so let them check `is_erased` first. Update your backups afterwards.
///
/// In a cluster, stop all nodes, run `cluster takeover` on one directory, and delete the stream. Then erase in that
/// directory, start its node, and give the other nodes copies of it.
///
/// If the command is interrupted, run it again.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of a store or an event bus
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Journal to change if the directory holds several; for an event bus, the default is `event-journal`
    #[arg(long, value_name = "NAME")]
    journal: Option<String>,
    #[command(flatten)]
    query: QueryFlags,
    /// Only the event with this sequence number; can be repeated, or be a list such as 7,9
    #[arg(long = "event", value_name = "SEQ", value_parser = Listed::parse)]
    events: Vec<Listed>,
    /// Only show what would be erased; this also works while the directory is in use
    #[arg(long)]
    dry_run: bool,
    /// Erase without asking
    #[arg(long)]
    yes: bool,
}

pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let path = &flags.directory;
    let numbers = flags.events.iter().flat_map(|listed| &listed.numbers).copied();
    let choice = Choice::new(flags.query.query(), numbers).map_err(Failure::cannot_run)?;
    // This comes first, because taking the lock would create a missing directory.
    let unlocked = open_disk(path)?;
    let journal = journal_of(flags, &*unlocked)?;
    if flags.dry_run {
        let preview = search(flags, unlocked, &journal, choice)?;
        report::print_plan(&preview, &mut stdout())?;
        report::print_unreached(&preview, &mut stdout())?;
        return Ok(Outcome::Sound);
    }
    drop(unlocked);

    // The refusal for a running node is more useful than that of the lock.
    let directory = lock(path);
    check_cluster(path, &journal)?;
    let directory = directory?;
    let preview = search(flags, Arc::clone(directory.disk()), &journal, choice)?;
    // A closed pipe must not end the command with the exit code 0 before it has erased anything.
    Outcome::Sound.once_printed(report::print_plan(&preview, &mut stdout()))?;
    if !flags.yes {
        confirm()?;
    }

    // Each file is read, and then read back.
    let progress = CopyProgress::of_bytes("erasing", preview.bytes.saturating_mul(2));
    let disk = progress.watch(Arc::clone(directory.disk()));
    let config = Config::new(random_seed(), timestamp());
    let notices = preview.erase(&disk, &config, event_identity).map_err(|error| explain(path, error))?;
    drop(progress);

    let printed = report::print_result(&preview, &notices, &mut stdout());
    for file in &preview.linked {
        warn(format_args!(
            "{}: {file} was a symbolic or hard link, so the payloads remain under its other name; delete that file",
            path.display()
        ));
    }
    let outcome = if preview.linked.is_empty() { Outcome::Sound } else { Outcome::Problem };
    outcome.once_printed(printed)
}

fn journal_of(flags: &Flags, disk: &dyn Disk) -> Result<JournalName, Failure> {
    // Choosing one of a session's journals would only lead to the same refusal.
    let is_session = manifest_of(disk, &JournalName::own(INPUT)).is_some_and(|manifest| manifest.is_session);
    if is_session && flags.journal.is_none() {
        return Err(explain(&flags.directory, Unerasable::Session.into()));
    }
    let source = Source::one(&flags.directory, flags.journal.as_deref())?;
    JournalName::parse(source.name()).map_err(Failure::cannot_run)
}

fn check_cluster(path: &Path, journal: &JournalName) -> Result<(), Failure> {
    if journal.as_str() != EVENT_JOURNAL {
        return Ok(());
    }
    let disk = &*open_disk(path)?;
    let Some(membership) = read_membership(disk).map_err(|why| refusal(path, why))? else { return Ok(()) };
    let monitors = membership.address.monitors.iter();
    let streams: Vec<_> = monitors.map(|monitor| streams::streams_at(monitor, &membership)).collect();
    let checked = membership.check_erasable(&path_in_command(disk), is_backup(disk), &streams);
    let warning = checked.map_err(|why| refusal(path, why))?;
    warn(format_args!("{}: {warning}", path.display()));
    Ok(())
}

fn lock(path: &Path) -> Result<Directory, Failure> {
    Directory::open(path).map_err(|error| match error {
        DirectoryError::Locked { .. } => cannot_run!(
            "{}: nothing was erased, because a program has the directory open for writing; stop it first, or use --dry-run",
            path.display()
        ),
        error => error.into(),
    })
}

fn search(
    flags: &Flags,
    disk: Arc<dyn Disk>,
    journal: &JournalName,
    choice: Choice,
) -> Result<ErasePreview, Failure> {
    let path = &flags.directory;
    let progress = CopyProgress::new("searching", path, 1);
    let preview = ErasePreview::search(&progress.watch(disk), journal, choice);
    preview.map_err(|error| explain(path, error))
}

fn refusal(path: &Path, why: impl Display) -> Failure {
    cannot_run!("{}: nothing was erased: {why}", path.display())
}

fn confirm() -> Result<(), Failure> {
    let refused = |why| cannot_run!("nothing was erased, because {why}");
    if !io::stdin().is_terminal() {
        return Err(refused("no terminal can confirm it; check the events above, and add --yes"));
    }
    let _ = write!(io::stderr(), "You cannot undo this. Type yes to erase: ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).map_err(Failure::cannot_run)?;
    if answer.trim().eq_ignore_ascii_case("yes") { Ok(()) } else { Err(refused("the answer was not yes")) }
}

fn explain(path: &Path, error: EraseError) -> Failure {
    let failure = match error {
        EraseError::Unfinished(_) => return Failure::problem(error).at(path),
        EraseError::Inspect(error) => error.into(),
        EraseError::Open(error) => error.into(),
        EraseError::Refused(Unerasable::CorruptKept(_) | Unerasable::Changed) => Failure::problem(error),
        EraseError::Refused(_) => Failure::cannot_run(error),
        _ => Failure::problem(error),
    };
    failure.context(format!("{}: nothing was erased", path.display()))
}
