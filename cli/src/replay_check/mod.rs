//! The command `replay-check`. A session records the commands that an engine received and the events that it
//! emitted. These three lines build a program that checks the sessions of your own engine:
//!
//! ```no_run
//! # use strandline::{Engine, Events, Seq};
//! # struct Counter;
//! # impl Engine for Counter {
//! #     const ID: &'static str = "counter/1";
//! #     type Error = std::convert::Infallible;
//! #     fn start(_: &[u8]) -> Result<Self, Self::Error> { Ok(Self) }
//! #     fn apply(&mut self, _: Seq, _: &[u8], _: &mut Events) {}
//! # }
//! fn main() -> std::process::ExitCode {
//!     strandline_cli::replay_check::main::<Counter>()
//! }
//! ```

mod handover;
mod resaved;
pub(crate) mod states;

use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use clap::{ArgGroup, Args, Parser};
use serde::Serialize;
use strandline::session::{
    Boundary, CheckOptions, Checked, Difference, ExecutionError, ReplayCheckError, replay_check_with,
    with_archive, withdraw_snapshot,
};
use strandline::tools::{faults_of, open_to_read, provenance};
use strandline::{Directory, Disk, Engine, InspectError, Seq};
use strandline_core::directory::{EVENTS, Fault};
use strandline_core::session::CheckError;

use crate::input::addresses::refuse_address;
use crate::outcome::{Failure, Outcome, cannot_run, exit_code};
use crate::output::progress::Progress;
use crate::output::terminal::{print_json, stdout};
use handover::HandoverLine;
use resaved::{Resaved, RestoredDiffers, describe_panic};
use states::hex;

/// Apply the recorded commands of a session to a new engine, and compare the events with the recorded ones.
///
/// Prints the number of commands and events, and the SHA-256 digest of the events. If the events differ,
/// prints the first difference, with the command that causes it and both payloads. Also compares the snapshot
/// that the next start will use with the history.
///
/// Exit code 0 if all events and the snapshot are the same, 1 if not, 2 if the check could not run. The check
/// cannot run if there is no session, if the session belongs to another engine, if a journal is corrupt, if a
/// command was lost, or if the engine panics.
///
/// The check changes nothing. The session may be running: the check then waits for the events of recorded
/// commands. It ignores an incomplete write at the end of a journal, which opening the session would
/// truncate.
///
/// If no version of the engine can repeat the recorded events, give the corrected engine a new ID, and run its
/// check with `--plan-handover`.
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("handover").conflicts_with_all(["states", "state", "restore_every", "archive", "withdraw_snapshot", "new_state_format"])))]
pub struct Flags {
    /// Directory of the session
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Print one JSON document, with payloads in Base64
    #[arg(long)]
    json: bool,
    /// Directory with the trimmed segments (files that end in `.old`), to check the whole history; if they
    /// are still in DIR, pass DIR here too
    #[arg(long, value_name = "PATH")]
    archive: Option<PathBuf>,
    /// Save and restore the engine after every N commands, to find a part of the state that `Engine::save` or
    /// `restore` forgets
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    restore_every: Option<u64>,
    /// Compare no events, and print digests of the events and of the state after every N commands
    #[arg(long, value_name = "N", conflicts_with_all = ["restore_every", "json"], value_parser = clap::value_parser!(u64).range(1..))]
    states: Option<u64>,
    /// First command after which `--states` prints a line
    #[arg(long, value_name = "COMMAND", requires = "states")]
    from: Option<u64>,
    /// Last command that `--states` applies
    #[arg(long, value_name = "COMMAND", requires = "states")]
    until: Option<u64>,
    /// Compare no events, and print this command, its events and the state after it
    #[arg(long, value_name = "COMMAND", conflicts_with_all = ["states", "restore_every", "json"])]
    state: Option<u64>,
    /// Let `--states` and `--state` use the saved bytes of the state instead of their description
    #[arg(long)]
    saved_bytes: bool,
    /// Accept that the engine converts the snapshot of a trimmed session from one of its older formats
    #[arg(long)]
    new_state_format: bool,
    /// Check nothing, and withdraw the newest snapshot of a stopped session, so that it allows no trim and
    /// the next start applies all commands, unless some are already trimmed
    #[arg(long, conflicts_with_all = ["states", "state", "restore_every", "json", "archive"])]
    withdraw_snapshot: bool,
    /// Change nothing, and show what a handover of a stopped session to this engine would accept
    #[arg(long, group = "handover")]
    plan_handover: bool,
    /// Give a stopped session to this engine for good; the recorded events before `--boundary` stay, and the
    /// state is computed again
    #[arg(long, group = "handover", requires = "boundary")]
    hand_over: bool,
    /// Last command that has all its events, and the last of these events; `--plan-handover` proposes them
    #[arg(long, value_name = "COMMAND:EVENT", requires = "handover", value_parser = handover::parse_boundary)]
    boundary: Option<Boundary>,
    /// Hand over even if the plan doubts the boundary, for example because the last events before it disagree
    #[arg(long, requires = "hand_over", conflicts_with = "plan_handover")]
    accept_doubt: bool,
    /// Hand over from the snapshot even if the new engine computes another state from the setup, for example
    /// because it no longer has the old rules
    #[arg(long, requires = "hand_over", conflicts_with = "plan_handover")]
    accept_snapshot: bool,
    /// List every event that differs in the plan of a handover, as `--json` does, instead of ten
    #[arg(long, requires = "handover")]
    all_differences: bool,
}

#[derive(Parser)]
struct Program {
    #[command(flatten)]
    flags: Flags,
}

/// The output of `--json`.
#[derive(Serialize)]
struct Document {
    #[serde(flatten)]
    verdict: CheckDocument,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    handovers: Vec<HandoverLine>,
}

/// The verdict of a check.
#[derive(Serialize)]
#[serde(rename_all = "snake_case", tag = "verdict")]
enum CheckDocument {
    Same {
        /// The last command before the snapshot with which the check began.
        #[serde(skip_serializing_if = "Option::is_none")]
        after: Option<u64>,
        commands: u64,
        events: u64,
        sha256: String,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        skipped: Vec<u64>,
        /// A sentence for each part that the check has left out.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        not_compared: Vec<String>,
    },
    StateDiffers {
        command: u64,
        reason: String,
    },
    DiffersBeforeHandover {
        reason: String,
    },
    Differs(DifferenceDocument),
}

/// An event that differs, with its payloads in Base64.
#[derive(Serialize)]
struct DifferenceDocument {
    event: u64,
    command: Option<u64>,
    command_bytes: String,
    recorded: Option<String>,
    replayed: Option<String>,
}

/// Runs the whole program: parses the arguments, checks the session, and returns the exit code.
pub fn main<E: Engine>() -> ExitCode {
    run::<E>(&Program::parse().flags)
}

/// Checks the session that the flags name, and returns the exit code.
pub fn run<E: Engine>(flags: &Flags) -> ExitCode {
    exit_code(run_mode::<Resaved<E>>(flags))
}

/// Runs the mode that the flags select.
fn run_mode<E: Engine>(flags: &Flags) -> Result<Outcome, Failure> {
    refuse_address(&flags.directory)?;
    if let Some(archive) = &flags.archive {
        refuse_address(archive)?;
    }

    if flags.withdraw_snapshot {
        withdraw(flags)
    } else if flags.plan_handover {
        handover::plan::<E>(flags)
    } else if flags.hand_over
        && let Some(boundary) = flags.boundary
    {
        handover::record::<E>(flags, boundary)
    } else if let Some(every) = flags.states {
        states::print_states::<E>(flags, open(flags)?, every)
    } else if let Some(command) = flags.state {
        states::print_state::<E>(flags, open(flags)?, command)
    } else if let Some(every) = flags.restore_every {
        resaved::set_every(every);
        let place = flags.directory.display();
        check::<E>(flags).map_err(|failure| {
            failure.context(format!("{place}: the engine was restored after every {every} commands"))
        })
    } else {
        check::<E>(flags)
    }
}

fn withdraw(flags: &Flags) -> Result<Outcome, Failure> {
    let withdrawn =
        withdraw_snapshot(&lock(flags)?).map_err(|error| Failure::cannot_run(error).at(&flags.directory))?;
    match withdrawn {
        Some(command) => writeln!(io::stdout(), "withdrew the snapshot after command {command}")?,
        None => writeln!(io::stdout(), "the session has no snapshot to withdraw")?,
    }
    Ok(Outcome::Sound)
}

fn lock(flags: &Flags) -> Result<Directory, Failure> {
    // `Directory::open` would create a missing directory.
    open(flags)?;
    Ok(Directory::open(&flags.directory)?)
}

/// Opens the directory of the session, together with its archive.
fn open(flags: &Flags) -> Result<Arc<dyn Disk>, Failure> {
    let place = &flags.directory;
    let read = |path| open_to_read(path).map_err(|error| Failure::cannot_run(error).at(place));
    let disk = read(&flags.directory)?;
    // Printing the states needs no events. It also reports by itself if the directory cannot be read.
    let stops = |fault: &Fault| fault.stops_session() && fault.journal.as_str() != EVENTS;
    if let Some(fault) = faults_of(&disk).into_iter().flatten().find(stops) {
        return Err(Failure::problem(fault).at(place));
    }
    match &flags.archive {
        Some(archive) => Ok(with_archive(disk, read(archive)?)),
        None => Ok(disk),
    }
}

fn check<E: Engine>(flags: &Flags) -> Result<Outcome, Failure> {
    let handovers = open_to_read(&flags.directory).map(|disk| HandoverLine::all(&disk)).unwrap_or_default();
    if !flags.json {
        handovers.iter().try_for_each(HandoverLine::print)?;
    }

    let steps =
        Progress::new("{msg} {bar:30} {human_pos} of {human_len} ({per_sec}, {eta} left)", "commands");
    let progress = |done, total| steps.set(done, total);
    let mut options = CheckOptions::default();
    options.archive = flags.archive.clone();
    options.new_state_format = flags.new_state_format;
    let checked =
        catch_unwind(AssertUnwindSafe(|| replay_check_with::<E>(&flags.directory, &options, progress)));
    steps.finish();

    let place = &flags.directory;
    let state_differs = |command: Seq, reason| CheckDocument::StateDiffers { command: command.get(), reason };
    let (document, failure) = match checked {
        Ok(Ok(checked)) => {
            resaved::require_pieces().map_err(|error| Failure::cannot_run(error).at(place))?;
            let is_inherited = handovers.last().is_some_and(|newest| newest.snapshot.is_some());
            if !(is_inherited && checked.is_handover_compared) {
                require_whole_archive(flags, checked.after, &checked.skipped)?;
            }
            let mut not_compared = not_compared(flags, &checked);
            if is_inherited && flags.archive.is_some() {
                not_compared.push(format!(
                    "commands 1 to {}, because a handover began with a snapshot; their recorded events are unchanged",
                    checked.after
                ));
            }
            print_result(&checked, not_compared, flags.json, handovers)?;
            return Ok(Outcome::Sound);
        }
        Ok(Err(error)) => match (error.difference(), error.wrong_snapshot()) {
            (Some(difference), _) => {
                (CheckDocument::Differs(DifferenceDocument::of(difference)), Failure::problem(error))
            }
            (_, Some(command)) => (state_differs(command, error.to_string()), Failure::problem(error)),
            _ if differs_before_handover(&error) => {
                (CheckDocument::DiffersBeforeHandover { reason: error.to_string() }, Failure::problem(error))
            }
            _ => return Err(cannot_check(error).at(place)),
        },
        Err(panic) => match panic.downcast::<RestoredDiffers>() {
            Ok(error) => (state_differs(error.command, error.to_string()), Failure::problem(*error)),
            Err(panic) => return Err(Failure::cannot_run(describe_panic(&*panic)).at(place)),
        },
    };
    if flags.json {
        Outcome::Problem.once_printed(print_json(&Document { verdict: document, handovers }))
    } else {
        Err(failure.at(place))
    }
}

const fn differs_before_handover<X>(error: &ReplayCheckError<X>) -> bool {
    matches!(
        error,
        ReplayCheckError::Check(CheckError::Execution(
            ExecutionError::DiffersBeforeHandover { .. } | ExecutionError::ChangedBeforeHandover { .. }
        ))
    )
}

/// Refuses a run with an archive that began `after` a snapshot instead of with the setup.
fn require_whole_archive(flags: &Flags, after: Seq, skipped: &[Seq]) -> Result<(), Failure> {
    if flags.archive.is_none() || after == Seq::ZERO {
        return Ok(());
    }
    let disk = open_to_read(&flags.directory)?;
    let origin = provenance(&*disk).map_err(Failure::cannot_run)?;
    let is_inherited = HandoverLine::all(&disk).last().is_some_and(|newest| newest.snapshot.is_some());
    let why = match origin.check_commands::<()>(Seq::ZERO..after.next(), skipped) {
        Err(ExecutionError::CommandsLost { first, .. }) => {
            format!("command {first} was lost before a salvage; check a backup that has it")
        }
        Err(_) => "the setup was lost before a salvage; check a backup that has it".to_string(),
        Ok(()) if is_inherited => {
            "after a handover from a snapshot, an archive cannot prove states, but only the recorded events; compare those with all `.old` files".to_string()
        }
        Ok(()) => format!(
            "the archive does not have all commands and events before {}; add the missing `.old` files",
            after.next()
        ),
    };
    let place = flags.directory.display();
    Err(cannot_run!("{place}: {why}, or check only the rest without --archive"))
}

/// Describes the parts that a successful check has left out.
fn not_compared(flags: &Flags, checked: &Checked) -> Vec<String> {
    let events = checked.uncompared_from.map(|command| {
        let count = checked.uncompared_events;
        format!(
            "{count} events from command {command} on, which this copy does not have; opening it appends them"
        )
    });
    let snapshot = match checked.snapshot {
        Some(command) if !checked.is_digest_compared => Some((command, "it is newer than this check")),
        Some(command) if !checked.is_state_compared => {
            Some((command, "this build cannot restore it, and starts with the setup"))
        }
        None if flags.new_state_format && checked.after > Seq::ZERO => {
            Some((checked.after, "--new-state-format is set"))
        }
        _ => None,
    };
    let snapshot = snapshot
        .map(|(command, why)| format!("the state in the snapshot after command {command}, because {why}"));
    // A check that starts with a snapshot never reads older events, and says so in its line `start`.
    let lacks_events = checked.after == Seq::ZERO && !checked.is_handover_compared;
    let standing = match checked.handover {
        Some(Boundary { event, .. }) if lacks_events => {
            Some(format!("events 1 to {event}, which come before the handover, because some are lost"))
        }
        _ => None,
    };
    standing.into_iter().chain(events).chain(snapshot).collect()
}

/// Adds an explanation to the error for a missing journal, because the user named a session and not a
/// journal.
fn cannot_check<E: std::error::Error + Send + Sync + 'static>(error: ReplayCheckError<E>) -> Failure {
    match error {
        ReplayCheckError::Inspect(InspectError::NoJournal(name)) => cannot_run!(
            "there is no complete session: its journal `{name}` is missing; open the session to see how to recover it"
        ),
        other @ ReplayCheckError::Check(CheckError::Execution(ExecutionError::ForeignEngine { .. })) => {
            cannot_run!("{other}, or see --plan-handover")
        }
        other @ ReplayCheckError::Incomplete(_) => Failure::problem(other),
        other if other.wrong_snapshot().is_some() => Failure::problem(other),
        other => Failure::cannot_run(other),
    }
}

fn print_result(
    checked: &Checked,
    not_compared: Vec<String>,
    json: bool,
    handovers: Vec<HandoverLine>,
) -> Result<(), Failure> {
    let Checked { after, commands, events, sha256, ref skipped, .. } = *checked;
    let sha256 = hex(&sha256);
    let after = Some(after.get()).filter(|after| *after > 0);
    let skipped: Vec<_> = skipped.iter().map(|command| command.get()).collect();
    if json {
        let verdict = CheckDocument::Same { after, commands, events, sha256, skipped, not_compared };
        return Ok(print_json(&Document { verdict, handovers })?);
    }

    let mut out = stdout();
    if let Some(after) = after {
        writeln!(out, "start     the snapshot after command {after}")?;
    }
    for command in skipped {
        writeln!(out, "skipped   command {command}")?;
    }
    writeln!(out, "commands  {commands}")?;
    writeln!(out, "events    {events}, all as recorded")?;
    writeln!(out, "sha256    {sha256}")?;
    for part in not_compared {
        writeln!(out, "not compared: {part}")?;
    }
    Ok(out.flush()?)
}

impl DifferenceDocument {
    fn of(difference: &Difference) -> Self {
        let base64 = |bytes: &[u8]| BASE64_STANDARD.encode(bytes);
        Self {
            event: difference.event.get(),
            command: difference.command.map(Seq::get),
            command_bytes: base64(&difference.command_bytes),
            recorded: difference.recorded.as_deref().map(base64),
            replayed: difference.replayed.as_deref().map(base64),
        }
    }
}
