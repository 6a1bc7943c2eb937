//! Notices changes of the files with the tokens and the certificate, while the server runs.
//!
//! It compares their contents. Neither the time of a file nor a notification shows every change, for example that of a
//! symbolic link to a parent directory.

use std::time::Duration;

use anyhow::bail;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::input::secret_file::SecretFile;

/// The time between two reads. A change counts after two equal reads, so that a half-written file does not.
const READ_EVERY: Duration = Duration::from_millis(500);
/// The time after which an error is logged again. Meanwhile, a token may work that the operator has meant to remove.
const REMIND_AFTER: Duration = Duration::from_secs(60);

/// Passes each new state of some files to `apply`, which has to change nothing if it fails. It then gets the same
/// state again and again, because a certificate can become valid later. `report` learns whether it has failed.
pub(super) async fn reload<const N: usize>(
    files: [SecretFile; N],
    apply: impl Fn(&[SecretFile; N]) -> anyhow::Result<()>,
    report: impl Fn(bool),
) {
    let SecretFile { path, what, .. } = &files[0];
    if let Some(pipe) = files.iter().find(|file| !file.is_regular) {
        tracing::info!(
            "{}: it can be read only once, so a change of {what} needs a restart",
            pipe.path.display()
        );
        return;
    }

    let mut changes = Changes::after(Ok(files.clone()));
    let mut failure = None;
    let mut log_at = Instant::now();
    loop {
        sleep(READ_EVERY).await;
        let earlier = files.clone();
        let Ok(reading) = spawn_blocking(move || read_again(earlier)).await else { continue };
        let is_new = changes.settled(reading).is_some();
        if is_new {
            log_at = Instant::now();
        }
        if is_new || failure.is_some() {
            failure = match &changes.reported {
                Ok(files) => apply(files).err().map(|error| format!("{error:#}")),
                Err(unreadable) => Some(unreadable.clone()),
            };
            report(failure.is_some());
            if failure.is_none() {
                tracing::info!("{}: the server has reloaded {what}", path.display());
            }
        }
        if let Some(why) = &failure
            && Instant::now() >= log_at
        {
            tracing::error!("{why}; until then, the server keeps its previous settings");
            log_at = Instant::now() + REMIND_AFTER;
        }
    }
}

fn read_again<const N: usize>(mut files: [SecretFile; N]) -> Result<[SecretFile; N], String> {
    for file in &mut files {
        *file = read_regular(file).map_err(|error| format!("{error:#}; restore the file"))?;
    }
    Ok(files)
}

fn read_regular(SecretFile { path, what, .. }: &SecretFile) -> anyhow::Result<SecretFile> {
    // Opening a FIFO would block.
    if path.metadata().is_ok_and(|found| !found.is_file()) {
        bail!("{}: it is no longer a regular file", path.display());
    }
    SecretFile::read(path, what)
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

    #[tokio::test]
    async fn a_refused_file_is_taken_later_without_another_change() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let first = SecretFile::read(file.path(), "the certificate").unwrap();
        std::fs::write(&file, "valid soon").unwrap();
        let (sender, mut reports) = tokio::sync::mpsc::unbounded_channel();
        let attempts = std::sync::atomic::AtomicUsize::new(0);
        let apply =
            move |_: &[SecretFile; 1]| match attempts.fetch_add(1, std::sync::atomic::Ordering::SeqCst) {
                0 => bail!("not valid yet"),
                _ => Ok(()),
            };
        tokio::spawn(reload([first], apply, move |has_failed| sender.send(has_failed).unwrap()));
        for has_failed in [true, false] {
            let report = tokio::time::timeout(strandline_testkit::PATIENCE, reports.recv()).await;
            assert_eq!(report, Ok(Some(has_failed)));
        }
    }
}
