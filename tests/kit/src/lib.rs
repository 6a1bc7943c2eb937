//! The only way for a test to end without running: [`skip`]. In CI, that is a failure. Elsewhere, it prints
//! a line that starts with `SKIPPED`. `skip.sh` does the same for scripts.

pub mod alerts;
mod authority;
#[cfg(unix)]
mod permissions;
mod port;
mod servers;
mod tool;
mod wait;

use std::io::{self, Write as _};
use std::path::Path;
use std::process::Command;
use std::{env, fs, thread};

pub use authority::Authority;
#[cfg(unix)]
pub use permissions::with_file_permissions;
pub use port::ReservedPort;
pub use servers::Servers;
pub use tool::Tool;
pub use wait::{PATIENCE, wait_until};

/// Evaluates to the path of a [`Tool`]. If the tool is missing, calls [`skip`] and returns from the test.
#[macro_export]
macro_rules! need {
    ($tool:ident) => {
        match $crate::Tool::$tool.find() {
            Ok(path) => path,
            Err(reason) => return $crate::skip(&reason),
        }
    };
}

/// Reports that the current test cannot run.
///
/// # Panics
/// Panics if the variable `CI` has a value other than `false` or `0`.
pub fn skip(reason: &str) {
    let is_ci = env::var("CI").is_ok_and(|value| !matches!(&*value, "" | "0" | "false"));
    assert!(!is_ci, "{reason}; no test may be skipped while the variable CI is set");
    let line = format!("SKIPPED {}: {reason}\n", thread::current().name().unwrap_or("a test"));
    // The test harness hides what `eprintln!` prints, but not what is written to the handle.
    io::stderr().write_all(line.as_bytes()).expect("standard error is writable");
}

/// Returns a page of the manual, such as `http/README.md`. A published crate cannot include it.
///
/// # Panics
/// Panics if the repository has no such page.
pub fn page(path: &str) -> String {
    let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
    fs::read_to_string(format!("{root}/{path}")).expect("the page exists")
}

/// Returns the size of the files in a directory that other threads may change.
///
/// A plain sum could count both a removed file and the one that grew into its space. So each file counts with
/// the smaller of two measurements, which it had at least in the moment between them.
///
/// # Panics
/// Panics if the directory cannot be listed.
pub fn directory_bytes(path: &Path) -> u64 {
    let len = |file: &Path| fs::metadata(file).map_or(0, |file| file.len());
    let files = fs::read_dir(path).expect("the directory exists").flatten().map(|file| file.path());
    let measured: Vec<_> = files.map(|file| (len(&file), file)).collect();
    measured.into_iter().map(|(first, file)| first.min(len(&file))).sum()
}

/// Runs a test binary whose arguments select one test.
///
/// # Panics
/// Panics unless one test ran and passed. The exit code is also 0 if the name matches no test.
pub fn assert_one_test_passes(command: &mut Command) {
    let output = command.output().expect("the test binary starts");
    let has_run = String::from_utf8_lossy(&output.stdout).contains(" 1 passed;");
    assert!(output.status.success() && has_run, "{output:?}");
}

/// Sends a signal such as `-TERM` to a process. Returns whether it was sent.
///
/// This uses the command of the shell, because small systems lack the program `kill`.
pub fn signal(signal: &str, process: u32) -> bool {
    let status = Command::new("sh").args(["-c", &format!("kill {signal} {process}")]).status();
    status.is_ok_and(|status| status.success())
}
