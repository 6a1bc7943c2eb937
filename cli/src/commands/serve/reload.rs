//! Notices changes of the files with the tokens and the certificate, while the server runs.
//!
//! It compares their contents. Neither the time of a file nor a notification shows every change, for example that of a
//! symbolic link to a parent directory.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use anyhow::{anyhow, bail};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::input::secret_file::SecretFile;

/// The time between two reads. A change counts after two equal reads, so that a half-written file does not.
const READ_EVERY: Duration = Duration::from_millis(500);

/// The contents of the files, or the reason why one cannot be read.
type Reading = Result<Vec<SecretFile>, String>;

/// Passes each new state of some files to `apply`, which has to change nothing if it fails.
pub(super) async fn reload(
    files: Vec<SecretFile>,
    apply: impl Fn(&[SecretFile]) -> anyhow::Result<()>,
) -> Infallible {
    // A pipe can be read only once.
    if files.iter().any(|file| !file.is_regular) {
        return pending().await;
    }

    let mut changes = Changes::after(Ok(files.clone()));
    loop {
        sleep(READ_EVERY).await;
        let paths = files.clone();
        let Ok(reading) = spawn_blocking(move || read_again(&paths)).await else { continue };
        let applied = match changes.settled(reading) {
            None => continue,
            Some(Ok(files)) => apply(files),
            Some(Err(why)) => Err(anyhow!("{why}")),
        };
        match applied {
            Ok(()) => {
                tracing::info!("{}: the server has reloaded {}", files[0].path.display(), files[0].what);
            }
            Err(error) => tracing::error!("{error:#}; until then, the server keeps its previous settings"),
        }
    }
}

fn read_again(files: &[SecretFile]) -> Reading {
    let read = |file: &SecretFile| {
        // Opening a FIFO would block.
        if file.path.metadata().is_ok_and(|found| !found.is_file()) {
            bail!("{}: it is no longer a regular file", file.path.display());
        }
        SecretFile::read(&file.path, file.what)
    };
    let files: anyhow::Result<_> = files.iter().map(read).collect();
    files.map_err(|error| format!("{error:#}; restore the file"))
}

/// Reports each state once, when it has been read twice in a row.
struct Changes<T> {
    reported: T,
    candidate: Option<T>,
}

impl<T: PartialEq> Changes<T> {
    const fn after(first: T) -> Self {
        Self { reported: first, candidate: None }
    }

    fn settled(&mut self, state: T) -> Option<&T> {
        let previous = self.candidate.take();
        if state == self.reported {
            return None;
        }
        if previous.as_ref() != Some(&state) {
            self.candidate = Some(state);
            return None;
        }
        self.reported = state;
        Some(&self.reported)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_state_counts_once_after_two_equal_reads() {
        let mut changes = Changes::after("old");
        let reads = ["old", "half", "old", "half", "new", "new", "new", "new", "old", "old"];
        let reported: Vec<_> = reads.into_iter().filter_map(|read| changes.settled(read).copied()).collect();
        assert_eq!(reported, ["new", "old"]);
    }
}
