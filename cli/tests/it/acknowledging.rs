//! `sub --durable` acknowledges batches, but each clean end leaves exactly those events acknowledged that were read.

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, ChildStdout, Command, Stdio};

use strandline_testkit::{signal, wait_until};

use crate::http::serve;
use crate::program::{Place, Running, feed, program};

/// A server with more events than a pipe holds.
struct Backlog {
    _server: Running,
    address: String,
    place: Place,
}

impl Backlog {
    fn new() -> Self {
        Self::of(&format!("\"{}\"\n", "x".repeat(1_500)).repeat(900))
    }

    fn of(lines: &str) -> Self {
        let place = Place::new();
        place.record(lines);
        let (server, address) = serve(&place, "127.0.0.1:0", &[]);
        Self { _server: server, address, place }
    }

    fn subscriber(&self) -> Command {
        let mut command = program("sub");
        command.args([&self.address, "--durable", "billing", "--after", "0"]);
        command
    }

    fn wait_for_acknowledgement(&self) {
        wait_until("the batch is acknowledged", || {
            let listed = self.place.run("subscriptions", &["--json"]).json();
            listed[0]["subscriptions"][0]["acknowledged"].as_u64() > Some(0)
        });
    }

    /// Starts a subscriber, and reads its first lines.
    fn follow(&self, lines: usize) -> (Child, BufReader<ChildStdout>) {
        let mut child = self.subscriber().stdout(Stdio::piped()).spawn().unwrap();
        let mut output = BufReader::new(child.stdout.take().unwrap());
        assert_eq!(output.by_ref().lines().take(lines).count(), lines);
        (child, output)
    }

    /// Returns the number of events that the next run does not get.
    fn passed(&self) -> usize {
        let ran = feed(program("sub").args([&self.address, "--durable", "billing", "--limit", "1"]), b"");
        usize::try_from(ran.json()[0]["sequence"].as_u64().unwrap() - 1).unwrap()
    }
}

#[test]
fn a_limit_within_a_batch_repeats_and_skips_nothing() {
    let backlog = Backlog::new();
    let flags = [&backlog.address, "--durable", "billing", "--after", "0", "--limit", "333"];
    assert_eq!(feed(program("sub").args(flags), b"").succeeds().lines().len(), 333);
    assert_eq!(backlog.passed(), 333);
}

#[test]
#[cfg_attr(windows, ignore = "a test cannot send Ctrl-C to one process")]
fn ctrl_c_within_a_batch_repeats_and_skips_nothing() {
    let backlog = Backlog::new();
    let (mut child, output) = backlog.follow(20);
    assert!(signal("-INT", child.id()));
    let printed = 20 + output.lines().count();
    assert_eq!(child.wait().unwrap().code(), None);
    assert_eq!(backlog.passed(), printed);
}

#[test]
#[cfg_attr(windows, ignore = "a test cannot send Ctrl-C to one process")]
fn a_stalled_reader_has_its_lines_acknowledged_but_not_the_one_in_the_pipe() {
    let backlog = Backlog::new();
    let (mut child, output) = backlog.follow(1);
    backlog.wait_for_acknowledgement();
    assert!(signal("-TERM", child.id()));
    child.wait().unwrap();
    assert_eq!(backlog.passed(), 1);
    assert!(output.lines().count() <= 1);
}

#[test]
fn a_closed_pipe_repeats_exactly_the_events_that_were_not_read() {
    let backlog = Backlog::new();
    let (mut child, output) = backlog.follow(20);
    drop(output);
    assert_eq!(child.wait().unwrap().code(), Some(0));
    assert_eq!(backlog.passed(), 20);
}

#[test]
#[cfg_attr(windows, ignore = "a test cannot send Ctrl-C to one process")]
fn a_deferred_signal_still_reports_a_gap() {
    let backlog = Backlog::new();
    let flags = [&backlog.address, "--durable", "billing", "--after", "9999"];
    let subscriber = Running::start(program("sub").args(flags));
    assert!(subscriber.line().contains("past_end"));
    assert_eq!(subscriber.terminate().0, 1);
}

#[test]
fn a_line_that_blocks_a_pipe_does_not_hold_back_the_earlier_events() {
    let backlog = Backlog::of(&format!("1\n\"{}\"\n", "x".repeat(200_000)));
    let (mut child, _output) = backlog.follow(1);
    backlog.wait_for_acknowledgement();
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(backlog.passed(), 1);
}

#[test]
fn a_limit_within_a_shared_write_prints_each_line_once_and_acknowledges_all() {
    let backlog = Backlog::new();
    let path = backlog.place.path("lines");
    let status = backlog.subscriber().args(["--limit", "333"]).stdout(File::create(&path).unwrap()).status();
    assert!(status.unwrap().success());
    let sequence =
        |line| serde_json::from_str::<serde_json::Value>(line).unwrap()["sequence"].as_u64().unwrap();
    assert!(fs::read_to_string(path).unwrap().lines().map(sequence).eq(1..=333));
    assert_eq!(backlog.passed(), 333);
}

/// A socket takes many lines at once, and can block like a pipe.
#[cfg(unix)]
mod socket {
    use std::net::Shutdown;
    use std::os::fd::OwnedFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    fn follow(backlog: &Backlog) -> (Child, UnixStream) {
        let (output, written) = UnixStream::pair().unwrap();
        (backlog.subscriber().stdout(OwnedFd::from(written)).spawn().unwrap(), output)
    }

    fn whole_lines(output: UnixStream) -> usize {
        BufReader::new(output).bytes().filter(|byte| matches!(byte, Ok(b'\n'))).count()
    }

    #[test]
    fn a_signal_acknowledges_exactly_the_written_lines() {
        let backlog = Backlog::new();
        let (mut child, mut output) = follow(&backlog);
        output.read_exact(&mut [0]).unwrap();
        assert!(signal("-INT", child.id()));
        let printed = whole_lines(output);
        child.wait().unwrap();
        assert_eq!(backlog.passed(), printed);
    }

    #[test]
    fn a_blocked_write_is_not_acknowledged_but_the_earlier_ones_are() {
        let backlog = Backlog::new();
        let (mut child, output) = follow(&backlog);
        backlog.wait_for_acknowledgement();
        assert!(signal("-TERM", child.id()));
        child.wait().unwrap();
        assert!((1..=whole_lines(output)).contains(&backlog.passed()));
    }

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "other systems discard the unread bytes")]
    fn a_failed_write_is_not_acknowledged() {
        let backlog = Backlog::new();
        let (mut child, output) = follow(&backlog);
        backlog.wait_for_acknowledgement();
        output.shutdown(Shutdown::Read).unwrap();
        let printed = whole_lines(output);
        assert_eq!(child.wait().unwrap().code(), Some(0));
        assert!((1..=printed).contains(&backlog.passed()));
    }
}
