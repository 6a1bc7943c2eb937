//! The attempts of a writer to take its lock, on every system.

use std::io::{self, ErrorKind};
use std::time::Duration;

use crate::disk::std_disk::StdDisk;
use crate::platform::Lock;

/// The number of attempts while another writer seems to hold the lock.
const LOCK_TRIES: u32 = 10;
/// The number of attempts while other processes only check the lock.
pub(super) const ASKED_TRIES: u32 = 500;
pub(super) const LOCK_PAUSE: Duration = Duration::from_millis(2);

/// Takes the lock, and retries for a short time. Fails with `WouldBlock` if another writer holds it. Returns
/// `None` if something else keeps blocking it, such as a process that checks the lock.
pub(super) fn take_soon(disk: &StdDisk) -> io::Result<Option<Lock>> {
    let mut tries_against_writer = LOCK_TRIES;
    let mut tries_against_checks = ASKED_TRIES;
    while tries_against_checks > 0 {
        match Lock::try_take(disk) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                if Lock::is_taken(disk)? {
                    if tries_against_writer == 0 {
                        return Err(error);
                    }
                    tries_against_writer -= 1;
                } else {
                    tries_against_checks -= 1;
                }
                std::thread::sleep(LOCK_PAUSE);
            }
            result => return result.map(Some),
        }
    }
    Ok(None)
}
