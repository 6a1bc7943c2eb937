//! `cluster leave`: ends the membership of a directory that has taken over.

use std::io::Write as _;
use std::path::PathBuf;

use clap::Args;
use strandline::Directory;
use strandline::tools::{is_backup, path_in_command, read_membership, write_membership};

use crate::input::directory::open_disk;
use crate::outcome::{Failure, Outcome, cannot_run};

/// Let a directory that has taken over leave its cluster for good.
///
/// It becomes a plain store, bus or session with the same id, and so do the directories that you restore from its later
/// backups. It can no longer open the closed stream, so delete that stream and the directories of the other nodes.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory that has taken over; no program may have it open
    directory: PathBuf,
}

pub(super) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let path = &flags.directory;
    let refused = |why: String| cannot_run!("{}: {why}", path.display());
    // This comes first, because taking the lock would create a missing directory.
    if is_backup(&*open_disk(path)?) {
        return Err(refused(strandline::DraftError::Backup.to_string()));
    }
    let directory = Directory::open(path)?;
    let disk = &**directory.disk();

    let mut out = std::io::stdout();
    let Some(membership) = read_membership(disk).map_err(refused)? else {
        writeln!(out, "{} belongs to no cluster", path.display())?;
        return Ok(Outcome::Sound);
    };
    let left = membership.leave(&path_in_command(disk)).map_err(refused)?;
    write_membership(disk, &left).map_err(refused)?;
    writeln!(out, "{} has left {}", path.display(), membership.address)?;
    writeln!(out, "back it up, and then delete the stream and the directories of the other nodes")?;
    Ok(Outcome::Sound)
}
