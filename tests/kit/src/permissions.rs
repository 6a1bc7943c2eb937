//! Makes the permissions of files apply to root too, who usually runs CI.

use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::{env, io, panic, thread};

/// Runs a test on a thread that has to obey the permissions of files, as do the programs that it starts.
/// Calls [`skip`](crate::skip) if the machine does not allow this.
///
/// # Panics
/// Panics if the test does.
pub fn with_file_permissions(test: impl FnOnce() + Send) {
    let ran = thread::scope(|scope| scope.spawn(|| obey_permissions().map(|()| test())).join());
    if let Err(error) = ran.unwrap_or_else(|panic| panic::resume_unwind(panic)) {
        crate::skip(&format!(
            "file permissions cannot be tested ({error}); run the tests as an ordinary user"
        ));
    }
}

fn obey_permissions() -> io::Result<()> {
    #[cfg(target_os = "linux")]
    if rustix::process::geteuid().is_root() {
        drop_capabilities()?;
    }
    // The build may be in the private directory of another user.
    File::open(env::current_exe()?)?;
    let probe = tempfile::NamedTempFile::new()?;
    fs::set_permissions(&probe, Permissions::from_mode(0o000))?;
    match File::open(&probe) {
        Ok(_) => Err(io::Error::other("a file without permissions is readable")),
        Err(_) => Ok(()),
    }
}

/// Capabilities belong to a thread, so other tests keep theirs.
#[cfg(target_os = "linux")]
fn drop_capabilities() -> io::Result<()> {
    use rustix::thread::{
        CapabilitySet, capabilities, remove_capability_from_bounding_set, set_capabilities,
    };

    let mut sets = capabilities(None)?;
    for capability in [CapabilitySet::DAC_OVERRIDE, CapabilitySet::DAC_READ_SEARCH] {
        // A program that root starts would get back every capability of the bounding set.
        remove_capability_from_bounding_set(capability)?;
        sets.effective.remove(capability);
        sets.inheritable.remove(capability);
    }
    Ok(set_capabilities(None, sets)?)
}
