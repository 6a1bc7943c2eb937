//! The flag with which a short-lived writer waits for the current writer.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use strandline::{Directory, DirectoryError};

use crate::input::units::parse_duration;
use crate::outcome::{Failure, cannot_run};

#[derive(Args, Clone, Copy, Default)]
pub(crate) struct LockFlags {
    /// Time to wait for another writer to close the directory, such as 10s
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    wait: Option<u64>,
}

impl LockFlags {
    /// Opens a directory for writing.
    pub(crate) fn open(self, path: &Path) -> Result<Directory, Failure> {
        let advice = if self.wait.is_some() {
            "use a longer --wait; if a server has it open, use `strandline pub`"
        } else {
            "wait for it with --wait 10s"
        };
        let wait = Duration::from_millis(self.wait.unwrap_or(0));
        Directory::open_waiting(path, wait).map_err(|error| match error {
            DirectoryError::Locked { .. } => cannot_run!("{error}, or {advice}"),
            error => error.into(),
        })
    }
}
