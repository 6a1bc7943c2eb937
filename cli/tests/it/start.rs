//! Types the commands of `docs/start.md` into one shell, and compares their output with the page.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, iter};

use rustix::process::{Pid, Signal, kill_process_group};
use strandline_testkit::{ReservedPort, page};

use crate::program::Running;

/// The address in the page, which the test replaces with a free one.
const ADDRESS: &str = "127.0.0.1:7878";
/// The shell prints this and the exit code after each command.
const EXIT: &str = "exit code ";

/// A shell in its own process group. Dropping it also kills the programs that it has started.
struct Shell {
    bash: Running,
    stderr: PathBuf,
}

impl Shell {
    fn start(directory: &Path) -> Self {
        let programs = Path::new(env!("CARGO_BIN_EXE_strandline")).parent().unwrap().to_owned();
        let path = env::var_os("PATH").unwrap();
        let path = env::join_paths(iter::once(programs).chain(env::split_paths(&path))).unwrap();
        let stderr = directory.join("stderr");
        let mut bash = Command::new("bash");
        bash.current_dir(directory).env("PATH", path).process_group(0).stdout(Stdio::piped());
        let mut bash = Running::start_with_stderr(&mut bash, File::create(&stderr).unwrap());
        // Ctrl-C reaches only the test, so the shell ends its programs when its input ends.
        bash.write("set -o pipefail; trap 'kill -KILL 0' EXIT\n");
        Self { bash, stderr }
    }

    /// Runs a command, and asserts that it succeeds with this output. For a command in the background, waits
    /// for as many lines as are shown.
    fn run(&mut self, command: &str, shown: &[&str]) {
        let printed: Vec<_> = if command.ends_with('&') {
            self.bash.write(&format!("{command}\n"));
            shown.iter().map(|_| self.bash.line()).collect()
        } else {
            self.bash.write(&format!("{command}\necho {EXIT}$?\n"));
            self.output_of(command)
        };
        let is_as_shown =
            printed.len() == shown.len() && iter::zip(shown, &printed).all(|(shown, line)| fits(shown, line));
        assert!(is_as_shown, "`{command}` printed {printed:#?}, but the page shows {shown:#?}");
    }

    fn output_of(&self, command: &str) -> Vec<String> {
        let mut printed = Vec::new();
        loop {
            let line = self.bash.line();
            if let Some(code) = line.strip_prefix(EXIT) {
                assert_eq!(code, "0", "`{command}` failed after it printed {printed:#?}");
                return printed;
            }
            printed.push(line);
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let group = Pid::from_raw(self.bash.id().try_into().unwrap()).unwrap();
        let _ = kill_process_group(group, Signal::KILL);
        // The harness shows this only if the test has failed.
        eprint!("{}", fs::read_to_string(&self.stderr).unwrap_or_default());
    }
}

/// Returns whether a printed line is the one that the page shows, in which `...` stands for any text.
fn fits(shown: &str, line: &str) -> bool {
    let Some((start, rest)) = shown.split_once("...") else { return shown == line };
    let Some(line) = line.strip_prefix(start) else { return false };
    (0..=line.len()).filter_map(|skipped| line.get(skipped..)).any(|line| fits(rest, line))
}

/// Returns each command of a page with the lines that follow it.
fn steps(page: &str) -> Vec<(&str, Vec<&str>)> {
    let mut steps: Vec<(&str, Vec<&str>)> = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        let mut lines = block.lines();
        assert_eq!(lines.next(), Some("console"), "the test cannot run {block}");
        for line in lines {
            match line.strip_prefix("$ ") {
                Some(command) => steps.push((command, Vec::new())),
                None => steps.last_mut().unwrap().1.push(line),
            }
        }
    }
    steps
}

#[test]
fn the_commands_of_the_first_page_print_what_it_shows() {
    let (directory, port) = (tempfile::tempdir().unwrap(), ReservedPort::take());
    let page = page("docs/start.md").replace(ADDRESS, &port.to_string());
    let steps = steps(&page);
    for part in ["record", "kill -9", "verify", &format!("--listen {port}"), "sub ", "backup"] {
        assert!(steps.iter().any(|(command, _)| command.contains(part)), "no command has `{part}`");
    }
    let mut shell = Shell::start(directory.path());
    for (command, shown) in &steps {
        shell.run(command, shown);
    }
    // The page leaves no program running.
    shell.run("jobs -r", &[]);
}
