//! Prints the state of an engine after recorded commands. `strandline compare` reads this output of two
//! versions of a program.

use std::io::{self, Write};
use std::ops::ControlFlow;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use strandline::session::{Applied, EventDigest, FIRST_EVENT};
use strandline::tools::{apply_commands_of_any_engine, check_snapshot};
use strandline::{Disk, Engine, Part};
use strandline_core::session::StateDigest;

use super::resaved::describe_panic;
use super::{Flags, cannot_check, require_whole_archive};
use crate::outcome::{Failure, Outcome, cannot_run};
use crate::output::terminal::{print_json, printable, stdout};

/// The number of bytes that take about as long to digest as an empty piece takes to save.
const PIECE_COST: u64 = 64;

/// The digests after a command, one line of `--states`.
#[derive(Debug, Deserialize, PartialEq, Eq, Serialize)]
pub(crate) struct StateLine {
    /// The number of the command.
    pub(crate) command: u64,
    /// The digest of all events that the engine has emitted so far.
    pub(crate) events: String,
    /// The digest of the state, in the text form that [`Engine::describe`] returns. With `--saved-bytes`, the
    /// digest of the saved bytes.
    pub(crate) state: String,
    /// With `--saved-bytes`, the size of the state in bytes, plus [`PIECE_COST`] for each piece.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) cost: Option<u64>,
}

/// Prints a line after every `every` commands, from `--from` to `--until`.
pub(super) fn print_states<E: Engine>(
    flags: &Flags,
    disk: Arc<dyn Disk>,
    every: u64,
) -> Result<Outcome, Failure> {
    let from = flags.from.unwrap_or(0);
    let until = flags.until.unwrap_or(u64::MAX);
    let mut digest = EventDigest::default();
    let mut next_event = FIRST_EVENT;
    visit::<E>(flags, disk, |applied| {
        for event in applied.events.iter() {
            digest.update(next_event, event);
            next_event = next_event.next();
        }

        let command = applied.seq.get();
        let is_sample = command >= from && (command - from).is_multiple_of(every.max(1));
        if command == until || is_sample {
            let (state, cost) = digest_state(flags, applied.engine);
            let events = hex(&digest.clone().finish());
            print_json(&StateLine { command, events, state: hex(&state), cost })?;
        }
        Ok(if command < until { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
    })
}

/// Returns the `state` and the `cost` of a [`StateLine`].
fn digest_state<E: Engine>(flags: &Flags, engine: &E) -> ([u8; 32], Option<u64>) {
    let mut text = Sha256::new();
    let mut bytes = StateDigest::default();
    let mut cost = 0;
    engine.save(&mut |piece| {
        if flags.saved_bytes {
            bytes.add(piece);
            cost += piece.len() as u64 + PIECE_COST;
        } else {
            text.update(describe::<E>(Part::Piece, piece));
            text.update(b"\n");
        }
    });
    if flags.saved_bytes { (bytes.finish(), Some(cost)) } else { (text.finalize().into(), None) }
}

/// Prints a command, its events, and the state after it.
pub(super) fn print_state<E: Engine>(
    flags: &Flags,
    disk: Arc<dyn Disk>,
    command: u64,
) -> Result<Outcome, Failure> {
    let mut is_found = false;
    let outcome = visit::<E>(flags, disk, |applied| {
        if applied.seq.get() < command {
            return Ok(ControlFlow::Continue(()));
        }
        is_found = applied.seq.get() == command;
        if !is_found {
            return Ok(ControlFlow::Break(()));
        }

        let mut out = stdout();
        writeln!(out, "command {command}: {}", describe::<E>(Part::Command, applied.command))?;
        let show =
            |part, bytes: &[u8]| if flags.saved_bytes { hex(bytes) } else { describe::<E>(part, bytes) };
        for event in applied.events.iter() {
            writeln!(out, "event: {}", show(Part::Event, event))?;
        }
        save(applied.engine, |piece| writeln!(out, "state: {}", show(Part::Piece, piece)))?;
        Ok(ControlFlow::Break(()))
    })?;
    if is_found {
        return Ok(outcome);
    }
    Err(cannot_run!("the session has no command {command}, or it was trimmed"))
}

/// Applies all commands until `take` stops or fails.
fn visit<E: Engine>(
    flags: &Flags,
    disk: Arc<dyn Disk>,
    mut take: impl FnMut(&Applied<'_, E>) -> Result<ControlFlow<()>, Failure>,
) -> Result<Outcome, Failure> {
    let mut failed = Ok(());
    let mut first = None;
    let mut is_done = false;
    let mut has_saved = false;
    let applied = catch_unwind(AssertUnwindSafe(|| {
        apply_commands_of_any_engine::<E>(Arc::clone(&disk), |applied| {
            if !is_done {
                let after = first.get_or_insert(applied.seq).previous();
                match require_whole_archive(flags, after, &[]).and_then(|()| take(applied)) {
                    Ok(flow) => is_done = flow.is_break(),
                    Err(failure) => failed = Err(failure),
                }
            }
            // Only a later piece distinguishes an empty state from an engine without `save`.
            if !has_saved {
                applied.engine.save(&mut |_| has_saved = true);
            }
            if failed.is_err() || is_done && has_saved {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        })
    }));
    failed?;
    let applied = applied.map_err(|panic| Failure::cannot_run(describe_panic(&*panic)))?;
    applied.map_err(cannot_check)?;
    if first.is_some() && !has_saved {
        return Err(cannot_run!("the engine does not save its state; implement `Engine::save`"));
    }

    // `compare` runs with `--saved-bytes` many times, and reports differences itself.
    if !flags.saved_bytes {
        warn_of_snapshot::<E>(disk);
    }
    Ok(Outcome::Sound)
}

/// Warns if the engine has another ID, or does not reach the state in the snapshot. This is not an error,
/// because these modes also serve to examine a build with other rules.
fn warn_of_snapshot<E: Engine>(disk: Arc<dyn Disk>) {
    let warning = match catch_unwind(AssertUnwindSafe(|| check_snapshot::<E>(disk))) {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(panic) => format!("the snapshot was not compared: {}", describe_panic(&*panic)),
    };
    // Ignore a failure, because the requested output is complete.
    let _ = writeln!(io::stderr(), "warning: {}", printable(&warning));
}

/// Passes each piece of the state to `take`, until that fails.
pub(super) fn save<X>(engine: &impl Engine, mut take: impl FnMut(&[u8]) -> Result<(), X>) -> Result<(), X> {
    let mut result = Ok(());
    engine.save(&mut |piece| {
        if result.is_ok() {
            result = take(piece);
        }
    });
    result
}

fn describe<E: Engine>(part: Part, bytes: &[u8]) -> String {
    E::describe(part, bytes).unwrap_or_else(|| hex(bytes))
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
}
