//! `accept-loss`: lets a directory continue without the files that it has lost.

use std::io::Write as _;
use std::path::PathBuf;

use clap::Args;
use strandline::bus::SUBSCRIPTIONS;
use strandline::tools::{accept_faults, accept_lost_events};
use strandline::{Config, Directory, OpenError, random_seed, timestamp};
use strandline_core::directory::{Fault, describe_records};
use strandline_core::storage::RecoveryError;

use crate::input::directory::{journals_of, open_disk};
use crate::outcome::{Failure, Outcome, is_denied, problem};
use crate::output::terminal::stdout;

/// The step that replaces the events of a session.
pub(super) const REBUILD: &str =
    "move the files events-*.seg away and open the session with `rebuild_events`";

/// The step after a loss of subscription records.
pub(super) const RESUBSCRIBE: &str = "check `strandline subscriptions`; a removed subscription may have returned, and a lost subscription starts with the next event without reporting a gap. Let each affected subscriber state its position, for example with `sub --after`";

/// The consequence of accepting lost events.
pub(super) const RISK: &str = "queries and decisions treat the lost events as if they had never happened, so a unique name can become free, a balance can be wrong, and a retried request can be executed twice";

/// Continue a directory without lost files, or without the events that a salvage has lost.
///
/// Run `doctor` first, which shows the losses, and stop the writer. The command deletes no record.
/// Afterwards, the directory is sound and opens. If its newest records are lost, new records may get their
/// numbers, and durable subscribers that knew these numbers get a gap. A backup that still has lost records
/// is never overwritten. A session that has lost its newest commands must also rebuild its events.
///
/// After a salvage has lost events, queries and decisions fail until you run this command. They then treat
/// these events as if they had never happened. So a unique name can become free, a balance can be wrong, and
/// a retried request can be executed twice. You cannot undo this. Subscribers still get their gap.
/// Lost oldest files count as trimmed afterwards, so decisions then need a saved state.
///
/// Prints one line for each loss that it has accepted. It refuses corrupt records, and records that are
/// missing between two segments; use `salvage` for those.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of a journal, an event bus or a session
    #[arg(value_name = "DIR")]
    directory: PathBuf,
}

pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    // Checks first whether there is a journal, because taking the lock would create a missing directory.
    let journals = journals_of(&*open_disk(&flags.directory)?, &flags.directory)?;
    let directory = Directory::open(&flags.directory)?;
    let config = Config::new(random_seed(), timestamp());
    let failure = |error| explain(error).at(&flags.directory);
    let faults = accept_faults(directory.disk(), &config).map_err(failure)?;

    let mut out = stdout();
    for fault in &faults {
        writeln!(out, "accepted: {}: {}", fault.journal, fault.kind)?;
    }
    if faults.iter().any(Fault::outdates_events) {
        writeln!(
            out,
            "next: {REBUILD}; the session does not open while it has events of lost commands, and `doctor` cannot detect these events"
        )?;
    }
    if faults.iter().any(|fault| fault.journal.as_str() == SUBSCRIPTIONS) {
        writeln!(out, "next: {RESUBSCRIBE}")?;
    }

    let mut has_lost_events = false;
    for journal in &journals {
        for lost in accept_lost_events(directory.disk(), journal, &config).map_err(failure)? {
            writeln!(out, "accepted: {journal}: a salvage has lost {}", describe_records(&lost))?;
            has_lost_events = true;
        }
    }
    if has_lost_events {
        writeln!(out, "risk: {RISK}; append corrections if you know what was lost")?;
    } else if faults.is_empty() {
        writeln!(out, "no loss to accept; `strandline doctor` also looks for corrupt records")?;
    }
    Ok(Outcome::Sound)
}

fn explain(error: OpenError) -> Failure {
    match &error {
        OpenError::Recovery { journal, source: RecoveryError::Refused { refusal, .. } }
            if !is_denied(refusal) =>
        {
            problem!(
                "journal `{journal}`: {refusal}; nothing was accepted, so run `strandline doctor`, which lists every way out"
            )
        }
        _ => error.into(),
    }
}
