//! The one rule for reading a directory while a writer runs, which can remove a file after it was listed.

use crate::directory::files::listing::entries;
use crate::directory::inspect::TRIES;
use crate::directory::inspect::survey::manifests;
use crate::disk::Disk;

/// The maximum number of attempts, however busy the writer is.
pub(crate) const ATTEMPTS_MAX: usize = 100;

/// Repeats a failed `read` a few times, and more often while a writer adds or removes segments. For a failure
/// that no writer can cause, `read` returns `Ok(Err(..))`.
///
/// # Errors
/// Returns the error of the last attempt.
pub fn reread<T, E>(disk: &dyn Disk, mut read: impl FnMut() -> Result<T, E>) -> Result<T, E> {
    let mut unexplained = 0;
    let mut before = None;
    for _ in 1..ATTEMPTS_MAX {
        let error = match read() {
            Ok(found) => return Ok(found),
            Err(error) => error,
        };

        let entries = entries(disk).unwrap_or_default();
        let names = Vec::from_iter(entries.iter().map(|entry| entry.name.clone()));
        let now = (names, Vec::from_iter(manifests(disk, entries)));
        // Only a change of the directory since the previous failure shows that a writer may be the cause.
        let has_changed = before.is_some_and(|before| before != now);
        if !has_changed {
            unexplained += 1;
        }
        if unexplained == TRIES {
            return Err(error);
        }
        before = Some(now);
    }
    read()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::memory::InMemory;

    /// Returns the number of attempts of a read that always fails. A writer adds a file during the first ones.
    fn attempts(changes: usize) -> usize {
        let (disk, mut count) = (InMemory::default(), 0);
        let failed = reread::<(), _>(&disk, || {
            count += 1;
            if count <= changes {
                disk.create(&count.to_string()).unwrap();
            }
            Err(count)
        });
        failed.unwrap_err()
    }

    #[test]
    fn a_read_is_repeated_more_often_while_the_directory_changes() {
        assert_eq!([0, 20, usize::MAX].map(attempts), [3, 22, ATTEMPTS_MAX]);
    }
}
