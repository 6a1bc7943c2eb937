//! The file of `import --salvage`, for everything that cannot be imported.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use strandline::Disk as _;
use strandline::disk::StdDisk;

use crate::outcome::{Failure, cannot_run};
use crate::platform::create_private;

pub(super) struct Rejected {
    pub(super) path: PathBuf,
    file: File,
    /// The number of pieces in the file.
    pub(super) count: u64,
}

impl Rejected {
    pub(super) fn open(path: PathBuf) -> Result<Self, Failure> {
        match create_private(&path) {
            Ok(file) => Ok(Self { path, file, count: 0 }),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Err(cannot_run!(
                "--salvage {}: the file exists already; choose a new file, or move this one away",
                path.display()
            )),
            Err(error) => Err(Failure::cannot_run(error).context(format!("--salvage {}", path.display()))),
        }
    }

    /// Writes a piece on a line of its own. If it is cut, the next piece continues that line.
    pub(super) fn write(&mut self, bytes: &[u8], is_cut: bool) -> io::Result<()> {
        self.count += 1;
        self.file.write_all(bytes)?;
        self.file.write_all(if is_cut { b"" } else { b"\n" })
    }

    /// Makes the pieces durable, because they may have come from a pipe.
    pub(super) fn finish(&self) -> Result<(), Failure> {
        self.sync().map_err(|error| Failure::cannot_run(error).at(&self.path))
    }

    fn sync(&self) -> io::Result<()> {
        self.file.sync_all()?;
        StdDisk::open(Path::new(".").join(&self.path).with_file_name(""))?.sync_directory()
    }
}
