//! A temporary directory, and the programs that run in it.

use std::fs;
use std::io::{BufRead as _, BufReader, Seek as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;

/// The maximum time to wait before a test fails.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Returns a path in this package.
pub(crate) fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Returns the paths of all files below a directory, relative to it and sorted.
pub(crate) fn files(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = entry.file_name().into_string().unwrap();
        match entry.path().is_dir() {
            true => found.extend(files(&entry.path()).iter().map(|file| format!("{name}/{file}"))),
            false => found.push(name),
        }
    }
    found.sort();
    found
}

pub(crate) fn json_lines(text: &str) -> Vec<Value> {
    text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

pub(crate) struct Place {
    root: TempDir,
    /// The directory of the programs, which is also their PATH.
    programs: PathBuf,
}

impl Place {
    /// Creates a place with the current programs.
    pub(crate) fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let programs = root.path().join("bin");
        fs::create_dir(&programs).unwrap();
        for (name, program) in [
            ("strandline", env!("CARGO_BIN_EXE_current-strandline")),
            ("strandline-exchange", env!("CARGO_BIN_EXE_current-exchange")),
            ("strandline-sim", env!("CARGO_BIN_EXE_current-sim")),
        ] {
            // Through a symbolic link, `strandline` would find the companions of an earlier build beside it.
            // A copy that this process wrote could stay open, and so busy, in the child of another test.
            let link = programs.join(name);
            if fs::hard_link(program, &link).is_err() {
                assert!(Command::new("cp").arg(program).arg(link).status().unwrap().success());
            }
        }
        Self { root, programs }
    }

    /// Creates a place that also has `strandline` of the release as `old`, and its example `accounts`.
    pub(crate) fn with_released_programs() -> Self {
        let release =
            std::env::var_os("STRANDLINE_RELEASE").expect("STRANDLINE_RELEASE names the built release");
        let place = Self::new();
        for (name, program) in [("old", "bin/strandline"), ("accounts", "bin/accounts")] {
            std::os::unix::fs::symlink(Path::new(&release).join(program), place.programs.join(name)).unwrap();
        }
        place
    }

    /// Creates a place with a copy of all that a release wrote.
    pub(crate) fn with_data(release: &str) -> Self {
        let (place, data) = (Self::new(), source("data").join(release));
        for file in files(&data) {
            let copy = place.path(&file);
            fs::create_dir_all(copy.parent().unwrap()).unwrap();
            fs::write(copy, fs::read(data.join(file)).unwrap()).unwrap();
        }
        place
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn command(&self, line: &str, input: &str) -> Command {
        let mut words = line.split(' ');
        let mut command = Command::new(self.programs.join(words.next().unwrap()));
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(input.as_bytes()).and_then(|()| file.rewind()).unwrap();
        command.args(words).current_dir(&self.root).env("PATH", &self.programs).stdin(file);
        command
    }

    /// Runs a command, whose words are separated by spaces.
    pub(crate) fn output(&self, line: &str, input: &str) -> Output {
        self.command(line, input).output().unwrap()
    }

    /// Runs a command that must succeed, and returns what it prints.
    pub(crate) fn feed(&self, line: &str, input: &str) -> String {
        let output = self.output(line, input);
        assert!(output.status.success(), "{line}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub(crate) fn run(&self, line: &str) -> String {
        self.feed(line, "")
    }

    pub(crate) fn start(&self, line: &str) -> Running {
        let mut child = self.command(line, "").stdout(Stdio::piped()).spawn().unwrap();
        let (out, (sender, lines)) = (BufReader::new(child.stdout.take().unwrap()), channel());
        std::thread::spawn(move || out.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        Running { child, lines }
    }

    /// Starts `strandline serve`, and returns it with its address.
    pub(crate) fn serve(&self, arguments: &str) -> (Running, String) {
        let listen = if arguments.contains("--unix") { "" } else { " --listen 127.0.0.1:0" };
        let server = self.start(&format!("strandline serve {arguments}{listen}"));
        let address = server.line().unwrap().strip_prefix("listening on ").unwrap().to_string();
        (server, address)
    }
}

/// A program in the background. Dropping it kills the program.
pub(crate) struct Running {
    child: Child,
    lines: Receiver<String>,
}

impl Running {
    /// Returns the next line of the output, or `None` at its end.
    pub(crate) fn line(&self) -> Option<String> {
        let line = self.lines.recv_timeout(PATIENCE);
        assert_ne!(line, Err(RecvTimeoutError::Timeout));
        line.ok()
    }

    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.line().unwrap()).unwrap()
    }

    /// Waits for the end of `sub`, and returns the numbers of the events that were not read yet.
    pub(crate) fn sequences(self) -> Vec<u64> {
        let lines = std::iter::from_fn(|| self.line()).flat_map(|line| json_lines(&line));
        lines.map(|line| line["sequence"].as_u64().unwrap()).collect()
    }

    pub(crate) fn terminate(mut self) {
        assert!(strandline_testkit::signal("-TERM", self.child.id()));
        assert!(self.child.wait().unwrap().success());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
