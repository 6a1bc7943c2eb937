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

/// Takes the lock, and retries for a short time. Returns `None` if no writer holds it, and it is still blocked.
pub(super) fn take_soon(disk: &StdDisk) -> io::Result<Option<Lock>> {
    let (mut tries, mut asked) = (LOCK_TRIES, ASKED_TRIES);
    while asked > 0 {
        match Lock::try_take(disk) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                let left = if Lock::is_taken(disk)? { &mut tries } else { &mut asked };
                *left = left.checked_sub(1).ok_or(error)?;
                std::thread::sleep(LOCK_PAUSE);
            }
            result => return result.map(Some),
        }
    }
    Ok(None)
}
