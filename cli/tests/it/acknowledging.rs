//! `sub --durable` acknowledges batches, but each clean end leaves exactly those events acknowledged that were read.

use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Child, ChildStdout, Stdio};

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
        let place = Place::new();
        place.record(&format!("\"{}\"\n", "x".repeat(1_500)).repeat(900));
        let (server, address) = serve(&place, "127.0.0.1:0", &[]);
        Self { _server: server, address, place }
    }

    /// Starts a subscriber, and reads its first lines.
    fn follow(&self, lines: usize) -> (Child, BufReader<ChildStdout>) {
        let flags = [&self.address, "--durable", "billing", "--after", "0"];
        let mut child = program("sub").args(flags).stdout(Stdio::piped()).spawn().unwrap();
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
    wait_until("the batch is acknowledged", || {
        let listed = backlog.place.run("subscriptions", &["--json"]).json();
        listed[0]["subscriptions"][0]["acknowledged"].as_u64() > Some(0)
    });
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
