//! Runs the binary, and reads the files that it leaves.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fmt;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

use serde_json::Value;
use strandline::{Config, Directory, EventDraft, EventJournal};
use strandline_core::storage::manifest::ManifestFile;
use strandline_testkit::{PATIENCE, wait_until};
use tempfile::TempDir;

/// A value of `idle_mark_ms` with which a journal writes no mark by itself.
pub(crate) const NO_IDLE_MARK: u64 = 24 * 3_600_000;

/// A temporary directory, and the path of a journal's directory in it.
pub(crate) struct Place {
    root: TempDir,
    pub(crate) journal: PathBuf,
}

impl Place {
    pub(crate) fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let journal = root.path().join("journal");
        Self { root, journal }
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.journal.join(name)
    }

    /// Returns a path next to the journal's directory.
    pub(crate) fn sibling(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Runs `strandline COMMAND JOURNAL FLAGS` without input.
    pub(crate) fn run(&self, command: &str, flags: &[&str]) -> Ran {
        self.feed(command, flags, b"")
    }

    /// Runs `strandline COMMAND JOURNAL FLAGS` with this input.
    pub(crate) fn feed(&self, command: &str, flags: &[&str], input: &[u8]) -> Ran {
        feed(program(command).arg(&self.journal).args(flags), input)
    }

    /// Records valid lines.
    pub(crate) fn record(&self, lines: &str) {
        let ran = self.feed("record", &[], lines.as_bytes());
        assert_eq!((ran.code, &*ran.err), (0, ""), "{ran:?}");
    }

    /// Appends events to small segments, each event in a commit of its own.
    pub(crate) fn append(&self, segment_bytes: u64, payloads: impl IntoIterator<Item = String>) {
        self.append_commits(segment_bytes, payloads.into_iter().map(|payload| [payload]));
    }

    /// Appends these commits to small segments. The segments of every run contain the same events. With
    /// `record`, they would depend on how many lines arrive during a commit, and on idle marks.
    pub(crate) fn append_commits(
        &self,
        segment_bytes: u64,
        commits: impl IntoIterator<Item = impl AsRef<[String]>>,
    ) {
        let idle_mark_ms = NO_IDLE_MARK;
        let config = Config { segment_bytes, preallocate_bytes: 0, idle_mark_ms, ..Config::default() };
        let directory = Directory::open(&self.journal).unwrap();
        let (journal, _) = EventJournal::open_with(&directory, "event-journal", config).unwrap();
        for commit in commits {
            let payloads = commit.as_ref().iter().map(String::as_bytes);
            journal.append_all(payloads.map(|payload| EventDraft::new("event", "stdin", payload))).unwrap();
        }
        journal.close().unwrap();
    }

    /// Leaves the manifest as a kill would: its end is the start of the newest segment.
    pub(crate) fn forget_end(&self) {
        let path = self.path("event-journal.manifest");
        let mut manifest = ManifestFile::decode(&fs::read(&path).unwrap()).unwrap().manifest;
        manifest.end = manifest.newest.unwrap().0;
        fs::write(path, manifest.encode_file()).unwrap();
    }

    pub(crate) fn verdict(&self) -> Value {
        serde_json::from_slice(&self.run("verify", &["--json"]).out).unwrap()
    }

    /// The journal's first segment file.
    pub(crate) fn segment(&self) -> PathBuf {
        self.path("event-journal-00000000000000000001.seg")
    }

    /// Returns the name and the bytes of every file.
    pub(crate) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        files_of(&self.journal)
    }

    /// Returns the segment files of the directory.
    pub(crate) fn segments(&self) -> BTreeMap<String, Vec<u8>> {
        segments_of(&self.journal)
    }
}

pub(crate) fn files_of(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let entries =
        fs::read_dir(directory).unwrap().map(Result::unwrap).filter(|entry| entry.file_name() != ".lock");
    entries.map(|entry| (name(&entry.file_name()), fs::read(entry.path()).unwrap())).collect()
}

pub(crate) fn segments_of(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    files_of(directory).into_iter().filter(|(name, _)| name.ends_with(".seg")).collect()
}

/// Blocks until all existing events are older than `--max-age 0ms`.
pub(crate) fn let_events_age() {
    let now = strandline::timestamp();
    wait_until("the clock advances", || strandline::timestamp() > now);
}

/// Sets the permission bits of a file. Windows has none.
pub(crate) fn set_mode(path: &Path, mode: u32) {
    #[cfg(unix)]
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode)).unwrap();
    #[cfg(windows)]
    let _ = (path, mode);
}

/// Replaces a file in one step by one that only its owner can read.
pub(crate) fn write_private(path: &Path, contents: impl AsRef<[u8]>) {
    let new = path.with_extension("new");
    fs::write(&new, contents).unwrap();
    set_mode(&new, 0o600);
    fs::rename(new, path).unwrap();
}

fn name(name: &OsStr) -> String {
    name.to_string_lossy().into_owned()
}

/// The result of a run.
pub(crate) struct Ran {
    pub(crate) code: i32,
    pub(crate) out: Vec<u8>,
    pub(crate) err: String,
}

/// Shows only the beginning of standard output, to keep assertion messages short.
impl fmt::Debug for Ran {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let out = String::from_utf8_lossy(self.out.get(..500).unwrap_or(&self.out));
        write!(f, "exit code {}\nstdout ({} bytes): {out}\nstderr: {}", self.code, self.out.len(), self.err)
    }
}

impl Ran {
    pub(crate) fn text(&self) -> &str {
        std::str::from_utf8(&self.out).unwrap()
    }

    pub(crate) fn lines(&self) -> Vec<&str> {
        self.text().lines().collect()
    }

    /// Parses each line of standard output as JSON.
    pub(crate) fn json(&self) -> Vec<Value> {
        self.text().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }

    /// Asserts the exit code, and that standard error is one line from the program with these words.
    pub(crate) fn fails(&self, code: i32, words: &[&str]) {
        assert_eq!(self.code, code, "{self:?}");
        assert!(self.err.starts_with("strandline: "), "{self:?}");
        assert_eq!(self.err.lines().count(), 1, "{self:?}");
        for word in words {
            assert!(self.err.contains(word), "{word:?} is not in {self:?}");
        }
    }

    /// Asserts that `pub` has stored nothing, for a reason with these words.
    pub(crate) fn publishes_nothing(&self, words: &str) {
        assert_eq!(self.code, 2, "{self:?}");
        assert!(self.err.contains("0 events were published") && self.err.contains(words), "{self:?}");
    }

    /// Asserts that the run succeeded and printed nothing on standard error.
    pub(crate) fn succeeds(&self) -> &Self {
        assert_eq!((self.code, &*self.err), (0, ""), "{self:?}");
        self
    }
}

pub(crate) fn program(command: &str) -> Command {
    let mut program = Command::new(env!("CARGO_BIN_EXE_strandline"));
    program.arg(command);
    program
}

/// Runs a program with this input. The program may exit before it has read everything.
pub(crate) fn feed(program: &mut Command, input: &[u8]) -> Ran {
    let mut child =
        program.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut stdin = child.stdin.take().unwrap();
    let output = thread::scope(|scope| {
        scope.spawn(move || {
            let _ = stdin.write_all(input);
        });
        child.wait_with_output().unwrap()
    });
    let err = String::from_utf8(output.stderr).unwrap();
    Ran { code: output.status.code().unwrap(), out: output.stdout, err }
}

/// A program that runs in the background. Dropping this value kills it.
pub(crate) struct Running {
    child: Child,
    stdin: Option<ChildStdin>,
    lines: Receiver<String>,
}

impl Running {
    pub(crate) fn start(program: &mut Command) -> Self {
        Self::start_with_stderr(program.stdout(Stdio::piped()), Stdio::piped())
    }

    /// Starts a program with this standard error. If standard output is not a pipe, the test gets no lines.
    pub(crate) fn start_with_stderr(program: &mut Command, stderr: impl Into<Stdio>) -> Self {
        let mut child = program.stdin(Stdio::piped()).stderr(stderr).spawn().unwrap();
        let stdin = child.stdin.take();
        let (sender, lines) = channel();
        if let Some(out) = child.stdout.take().map(BufReader::new) {
            thread::spawn(move || out.lines().map_while(Result::ok).try_for_each(|line| sender.send(line)));
        }
        Self { child, stdin, lines }
    }

    /// The process ID.
    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    /// Takes standard input, which can be done only once.
    pub(crate) fn take_stdin(&mut self) -> ChildStdin {
        self.stdin.take().unwrap()
    }

    pub(crate) fn write(&mut self, text: &str) {
        self.stdin.as_mut().unwrap().write_all(text.as_bytes()).unwrap();
    }

    /// Returns the next line of standard output.
    pub(crate) fn line(&self) -> String {
        self.lines.recv_timeout(PATIENCE).unwrap()
    }

    /// Stops the program until it gets SIGCONT. Only on Linux does this wait until all threads have stopped.
    pub(crate) fn suspend(&self) {
        assert!(strandline_testkit::signal("-STOP", self.id()));
        let runs = |thread: fs::DirEntry| {
            fs::read_to_string(thread.path().join("stat")).is_ok_and(|stat| !stat.contains(") T "))
        };
        let threads = || fs::read_dir(format!("/proc/{}/task", self.id())).into_iter().flatten().flatten();
        wait_until("the program has stopped", || !threads().any(runs));
    }

    /// Kills the program with SIGKILL, and returns the lines that were not read yet.
    pub(crate) fn kill(mut self) -> Vec<String> {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
        self.lines.iter().collect()
    }

    /// Ends a server whose exit does not matter. On Windows, a test cannot ask one process to end.
    pub(crate) fn stop(self) {
        if cfg!(windows) { drop(self.kill()) } else { drop(self.terminate()) }
    }

    /// Sends SIGTERM and waits. Returns the exit code, and the rest of standard output and standard error.
    pub(crate) fn terminate(self) -> (i32, Vec<String>, String) {
        assert!(strandline_testkit::signal("-TERM", self.child.id()));
        self.finish()
    }

    /// Closes standard input and waits. Returns the exit code, and the rest of standard output and standard
    /// error.
    pub(crate) fn finish(self) -> (i32, Vec<String>, String) {
        let (status, lines, err) = self.wait();
        (status.code().unwrap(), lines, err)
    }

    /// Works like [`finish`](Self::finish) for a program that a signal may end.
    pub(crate) fn wait(mut self) -> (ExitStatus, Vec<String>, String) {
        drop(self.stdin.take());
        let lines = self.lines.iter().collect();
        let mut err = String::new();
        if let Some(mut stderr) = self.child.stderr.take() {
            stderr.read_to_string(&mut err).unwrap();
        }
        (self.child.wait().unwrap(), lines, err)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Forwards the connections of `listener` to the server at `address`, such as `127.0.0.1:7878`. A connection
/// waits until the server listens, so a slow restart does not use up the attempts of `pub`.
pub(crate) fn forward(listener: TcpListener, address: &str) {
    let address: SocketAddr = address.parse().unwrap();
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    };
    thread::spawn(move || {
        for client in listener.incoming().flatten() {
            let mut server = None;
            wait_until("the server listens", || {
                server = TcpStream::connect(address).ok();
                server.is_some()
            });
            let server = server.unwrap();
            let _ = (client.set_nodelay(true), server.set_nodelay(true));
            thread::spawn(move || {
                thread::scope(|scope| {
                    scope.spawn(|| copy(&client, &server));
                    copy(&server, &client);
                });
            });
        }
    });
}

/// Returns webhooks as CloudEvents, one on each line: the file that `STRANDLINE_WEBHOOKS` names, or else a
/// small sample.
pub(crate) fn webhooks() -> String {
    let sample = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/it/webhooks.jsonl");
    let path = std::env::var_os("STRANDLINE_WEBHOOKS").unwrap_or_else(|| sample.into());
    let lines = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    assert!(!lines.is_empty(), "{} is empty", path.display());
    lines
}
