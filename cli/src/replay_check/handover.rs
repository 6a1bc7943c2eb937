//! The modes that hand a session over to a corrected engine, and the lines that report earlier handovers.

use std::io::Write;
use std::sync::Arc;

use serde::Serialize;
use strandline::session::{
    Boundary, HandoverOptions, HandoverPlan, HandoverRefusal, OnDoubt, SessionOpenError, hand_over_with,
    plan_handover_with,
};
use strandline::tools::handovers;
use strandline::{Disk, Engine, Seq};

use super::{DifferenceDocument, Flags, lock};
use crate::outcome::{Failure, Outcome, cannot_run};
use crate::output::terminal::{print_json, printable, stdout};

/// A recorded handover, as a check prints it.
#[derive(Serialize)]
pub(super) struct HandoverLine {
    from: String,
    to: String,
    /// The last command before the boundary.
    command: u64,
    /// The last event before the boundary.
    event: u64,
    /// The number of commands for which the engines differ.
    differing: u64,
    /// The last command in the snapshot from which the new engine has computed its state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) snapshot: Option<u64>,
}

impl HandoverLine {
    /// Returns all handovers of a session. Returns none if they cannot be read, which the check reports.
    pub(super) fn all(disk: &Arc<dyn Disk>) -> Vec<Self> {
        let recorded = handovers::<()>(disk).unwrap_or_default();
        let lines = recorded.into_iter().map(|handover| Self {
            command: handover.boundary().command.get(),
            event: handover.boundary().event.get(),
            differing: handover.differing,
            snapshot: Some(handover.from.get()).filter(|command| *command > 0),
            from: handover.previous,
            to: handover.engine,
        });
        lines.collect()
    }

    pub(super) fn print(&self) -> Result<(), Failure> {
        let Self { from, to, command, event, differing, .. } = self;
        let engines = format!("from `{from}` to `{to}`");
        let mut out = stdout();
        writeln!(
            out,
            "handover  {} after command {command} and event {event}; differing commands: {differing}",
            printable(&engines)
        )?;
        Ok(out.flush()?)
    }
}

/// A plan as `--json` prints it. Boundaries are written as `--boundary` takes them.
#[derive(Serialize)]
struct PlanDocument {
    handed_over: bool,
    boundary: String,
    ends: String,
    closed: bool,
    doubt: Option<String>,
    snapshot: Option<u64>,
    snapshot_differs: Option<bool>,
    emitted: u64,
    appends: u64,
    panics_at: Option<u64>,
    differing: u64,
    differences: Vec<DifferenceDocument>,
}

impl PlanDocument {
    fn of(plan: &HandoverPlan, flags: &Flags) -> Self {
        Self {
            handed_over: flags.hand_over,
            boundary: plan.boundary.to_string(),
            ends: plan.ends.to_string(),
            closed: plan.is_closed,
            doubt: plan.doubt.map(|doubt| doubt.to_string()),
            snapshot: plan.snapshot.map(Seq::get),
            snapshot_differs: plan.snapshot_differs,
            emitted: plan.emitted.get(),
            appends: plan.appends,
            panics_at: plan.panics_at.map(Seq::get),
            differing: plan.differing,
            differences: plan.differences.iter().map(DifferenceDocument::of).collect(),
        }
    }
}

/// Parses `COMMAND:EVENT`.
pub(super) fn parse_boundary(text: &str) -> Result<Boundary, &'static str> {
    let number = |text: &str| text.parse().ok().map(Seq::new);
    let parsed = text.split_once(':').and_then(|(command, event)| number(command).zip(number(event)));
    let (command, event) =
        parsed.ok_or("write the last command and its last event as two numbers, such as 186:187")?;
    Ok(Boundary { command, event })
}

/// Prints the plan of a handover, and the flags that would record it.
pub(super) fn plan<E: Engine>(flags: &Flags) -> Result<Outcome, Failure> {
    let directory = lock(flags)?;
    let planned = plan_handover_with::<E>(&directory, flags.boundary, options(flags));
    let plan = planned.map_err(|error| refusal(flags, error))?;
    let boundary = plan.boundary;
    let has_owned = HandoverLine::all(directory.disk()).iter().any(|handover| handover.from == E::ID);
    let next_step = match plan.doubt {
        _ if has_owned || !plan.has_new_id() => {
            "This engine owns the session or has owned it, so only one with another `Engine::ID` can get it."
                .into()
        }
        _ if plan.snapshot_differs == Some(true) => {
            "Run with --withdraw-snapshot, put any trimmed files back, and plan again. Only if the snapshot is right, hand over with --accept-snapshot.".into()
        }
        Some(_) => format!(
            "Check the boundary first. Only if it is right, run again with: --hand-over --boundary {boundary} --accept-doubt"
        ),
        None => format!("If the boundary is right, run again with: --hand-over --boundary {boundary}"),
    };
    print(flags, &plan, &format!("Nothing was changed. {next_step}"))
}

/// Records a handover at the boundary that the operator has confirmed.
pub(super) fn record<E: Engine>(flags: &Flags, boundary: Boundary) -> Result<Outcome, Failure> {
    let on_doubt = if flags.accept_doubt { OnDoubt::Accept } else { OnDoubt::Refuse };
    let recorded = hand_over_with::<E>(&lock(flags)?, boundary, on_doubt, options(flags));
    let plan = recorded.map_err(|error| refusal(flags, error))?;
    print(flags, &plan, &format!("The session now belongs to `{}`.", E::ID))
}

fn options(flags: &Flags) -> HandoverOptions {
    let mut options = HandoverOptions::default();
    options.all_differences = flags.all_differences || flags.json;
    options.accept_snapshot = flags.accept_snapshot;
    options
}

fn print(flags: &Flags, plan: &HandoverPlan, last_line: &str) -> Result<Outcome, Failure> {
    if flags.json {
        print_json(&PlanDocument::of(plan, flags))?;
        return Ok(Outcome::Sound);
    }
    let mut out = stdout();
    for line in plan.to_string().lines().chain([last_line]) {
        writeln!(out, "{}", printable(line))?;
    }
    out.flush()?;
    Ok(Outcome::Sound)
}

fn refusal<X: std::error::Error>(flags: &Flags, error: SessionOpenError<X>) -> Failure {
    let advice = match &error {
        SessionOpenError::Handover(HandoverRefusal::Doubtful(_)) => " (--plan-handover, then --accept-doubt)",
        SessionOpenError::Handover(HandoverRefusal::SnapshotDiffers(_)) => {
            " (--withdraw-snapshot, or --accept-snapshot)"
        }
        _ => "",
    };
    cannot_run!("{}: {error}{advice}", flags.directory.display())
}
