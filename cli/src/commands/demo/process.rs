//! A child process of the demo. It runs a command of this program, and its output is read line by line.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

use crate::outcome::{Failure, problem};

/// The maximum time to wait for a line.
pub(super) const LINE_TIMEOUT: Duration = Duration::from_secs(30);
/// The interval between checks for an interruption of the demo.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A running command. It is killed when this value is dropped.
pub(super) struct Process {
    pub(super) name: &'static str,
    child: Child,
    lines: Receiver<String>,
    /// The file with its standard error.
    log: PathBuf,
    interrupted: Arc<AtomicBool>,
}

impl Process {
    /// Starts a command of this program. Its standard error goes to a file in `directory`.
    pub(super) fn start(
        name: &'static str,
        arguments: &[OsString],
        directory: &Path,
        interrupted: &Arc<AtomicBool>,
    ) -> Result<Self, Failure> {
        let failed = |error| Failure::cannot_run(error).context(format!("{name} cannot be started"));
        let log = directory.join(name).with_extension("log");
        let mut child = Command::new(std::env::current_exe().map_err(failed)?)
            .args(arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::create(&log).map_err(failed)?)
            .spawn()
            .map_err(failed)?;

        let (sender, lines) = channel();
        let Some(stdout) = child.stdout.take() else { unreachable!("the output is a pipe") };
        let mut output = BufReader::new(stdout).lines().map_while(Result::ok);
        thread::spawn(move || output.try_for_each(|line| sender.send(line)));
        Ok(Self { name, child, lines, log, interrupted: Arc::clone(interrupted) })
    }

    /// The process ID.
    pub(super) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Writes a line to the standard input of the process.
    pub(super) fn send(&mut self, line: &str) -> Result<(), Failure> {
        match self.child.stdin.as_mut().map(|stdin| writeln!(stdin, "{line}")) {
            Some(Ok(())) => Ok(()),
            _ => Err(self.failed("does not read its input")),
        }
    }

    /// Returns the next line of output. `awaited` completes the error message "ended before ...".
    pub(super) fn next(&self, awaited: &str) -> Result<String, Failure> {
        self.next_or_end()?.ok_or_else(|| self.failed(&format!("ended before {awaited}")))
    }

    fn next_or_end(&self) -> Result<Option<String>, Failure> {
        let started = Instant::now();
        while started.elapsed() < LINE_TIMEOUT {
            if self.interrupted.load(Ordering::SeqCst) {
                return Err(problem!("the demo was interrupted"));
            }
            match self.lines.recv_timeout(CHECK_INTERVAL) {
                Ok(line) => return Ok(Some(line)),
                Err(RecvTimeoutError::Disconnected) => return Ok(None),
                Err(RecvTimeoutError::Timeout) => {}
            }
        }
        Err(self.failed(&format!("printed nothing for {} seconds", LINE_TIMEOUT.as_secs())))
    }

    /// Kills the process, which cannot react.
    pub(super) fn kill(mut self) -> Result<(), Failure> {
        self.child.kill().map_err(Failure::problem)?;
        self.child.wait().map(drop).map_err(Failure::problem)
    }

    /// Closes the standard input of the process, which ends it normally.
    pub(super) fn finish(mut self) -> Result<(), Failure> {
        drop(self.child.stdin.take());
        while self.next_or_end()?.is_some() {}
        let status = self.child.wait().map_err(Failure::problem)?;
        if status.success() { Ok(()) } else { Err(self.failed(&format!("ended with {status}"))) }
    }

    /// Returns an error about this process. It includes the last line of its standard error.
    fn failed(&self, what: &str) -> Failure {
        let log = fs::read_to_string(&self.log).unwrap_or_default();
        let reason = log.lines().last().map(|line| format!(": {line}")).unwrap_or_default();
        problem!("{} (process {}) {what}{reason}", self.name, self.id())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process may have ended already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
