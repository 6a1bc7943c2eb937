//! `demo`: kills the processes of a bus, and checks that no event is lost.

mod address;
mod process;
mod scenario;
pub(crate) mod server;

use std::io;
use std::path::PathBuf;

use clap::Args;

use crate::outcome::{Failure, Outcome, cannot_run, warn};
use crate::signals;
use address::Address;
use scenario::Scenario;

/// Demonstrate the event bus: kill its processes, and check that no event is lost.
///
/// In a temporary directory, the demo runs `serve`, `pub` and `sub` as processes. It kills the subscribers.
/// It also kills the server in the middle of a write. Then it restarts all of them. It prints a line only
/// after it has checked that the line is true. Exit code 1 if a check fails. The demo takes a few seconds and
/// removes its files.
#[derive(Args)]
pub(crate) struct Flags {
    /// Create the bus in this directory, which must not exist, and keep it
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
}

/// Runs `sub` until standard input ends. Not every system lets it notice that its output has lost the reader, so
/// it could outlive a killed demo.
pub(crate) fn subscribe(flags: &super::subscribe::Flags) -> Result<Outcome, Failure> {
    signals::raise_at_end_of_input();
    super::subscribe::run(flags)
}

/// Runs the demo.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let failed = |error: io::Error| Failure::cannot_run(error).context("cannot use a temporary directory");
    let root = tempfile::Builder::new().prefix("strandline-demo-").tempdir().map_err(failed)?;
    let directory = match &flags.keep {
        Some(keep) if keep.exists() => {
            return Err(cannot_run!("{} already exists; choose a new directory", keep.display()));
        }
        Some(keep) => {
            strandline::tools::check_new_directory(keep)?;
            keep.clone()
        }
        None => root.path().join("bus"),
    };
    // Without a handler, an interrupted demo would leave its temporary directory behind.
    let interrupted = signals::as_flag();
    let address = Address::new(root.path()).map_err(failed)?;
    Scenario::new(directory, root.path(), address, interrupted).run()?;
    root.close().map_err(failed)?;
    if let Some(keep) = &flags.keep {
        warn(format_args!(
            "the bus is in {}; inspect it with the commands subscriptions, replay and stat",
            keep.display()
        ));
    }
    Ok(Outcome::Sound)
}
