//! The server process of the demo: the command `serve` on a disk that can stop in the middle of a write.

use std::io::{self, Write as _};
use std::thread;

use clap::Args;
use strandline::Disk;
use strandline::disk::{DiskFile, DiskLayer, StdDisk};

use crate::commands::serve;
use crate::outcome::{Failure, Outcome};

#[derive(Args)]
#[group(skip)]
pub(crate) struct Flags {
    #[command(flatten)]
    serve: serve::Flags,
    /// Stop forever in the first write that contains this text
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    stop_at: Option<String>,
}

/// Serves until standard input ends.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    crate::signals::raise_at_end_of_input();
    serve::run_on(&flags.serve, &|disk| Box::new(StoppingDisk { disk, stop_at: flags.stop_at.clone() }))
}

/// A real disk that can stop in the middle of a write, so that a process can be killed there.
struct StoppingDisk {
    disk: StdDisk,
    /// The text at which a write stops. With `None`, no write stops.
    stop_at: Option<String>,
}

impl DiskLayer for StoppingDisk {
    fn below(&self) -> &dyn Disk {
        &self.disk
    }

    fn write_at(&self, file: &DiskFile, offset: u64, data: &[u8]) -> io::Result<usize> {
        let stop = self
            .stop_at
            .as_ref()
            .and_then(|text| data.windows(text.len()).position(|bytes| bytes == text.as_bytes()));
        let Some(stop) = stop else { return self.disk.write_at(file, offset, data) };
        self.disk.write_at(file, offset, data.get(..stop).unwrap_or_default())?;
        // Writing fails only if the demo has ended, and then nothing needs this line.
        let _ = writeln!(io::stdout(), "stopped in a write");
        loop {
            thread::park();
        }
    }
}
