//! The simulator's own binary; see [`strandline_sim::command`].

use std::process::ExitCode;

use clap::Parser;
use strandline_sim::command::{Flags, Workloads};

/// Crash a journal at every call to the disk and at every written byte, and check what it recovers
#[derive(Parser)]
#[command(version)]
struct Arguments {
    #[command(flatten)]
    flags: Flags,
    #[command(flatten)]
    workloads: Workloads,
}

fn main() -> ExitCode {
    let Arguments { flags, workloads } = Arguments::parse();
    workloads.run(&flags)
}
