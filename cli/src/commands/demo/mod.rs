//! `demo`: kills the processes of a bus, and checks that no event is lost.

mod process;
mod scenario;
pub(crate) mod server;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::Args;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use crate::outcome::{Failure, Outcome, warn};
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

/// Runs the demo.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let failed = |error: io::Error| Failure::cannot_run(error).context("cannot use a temporary directory");
    let root = tempfile::Builder::new().prefix("strandline-demo-").tempdir().map_err(failed)?;
    let directory = match &flags.keep {
        Some(keep) if keep.exists() => {
            return Err(Failure::cannot_run(anyhow::anyhow!(
                "{} already exists; choose a new directory",
                keep.display()
            )));
        }
        Some(keep) => keep.clone(),
        None => root.path().join("bus"),
    };
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGHUP, SIGINT, SIGTERM] {
        // Without a handler, an interrupted demo would leave its temporary directory behind.
        let _ = signal_hook::flag::register(signal, Arc::clone(&interrupted));
    }
    crate::signals::leave_to_command();
    Scenario::new(directory, root.path(), interrupted).run()?;
    root.close().map_err(failed)?;
    if let Some(keep) = &flags.keep {
        warn(format_args!(
            "the bus is in {}; inspect it with the commands subscriptions, replay and stat",
            keep.display()
        ));
    }
    Ok(Outcome::Sound)
}
