//! The steps of the demo. Each statement is printed only after it was checked.

use std::ffi::OsString;
use std::fmt;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::{Value, json};
use strandline::bus::BusConfig;
use strandline_core::storage::Verdict;
use strandline_core::{EventFraming, Framing, RecordFraming};
use strandline_http::{Gap, OwnSocket};

use super::address::Address;
use super::process::{LINE_TIMEOUT, Process};
use crate::input::offline_bus::OfflineBus;
use crate::input::source::Source;
use crate::outcome::{Failure, problem};
use crate::platform::KILL;

/// The number of the event that the server is writing when it is killed.
const INTERRUPTED: u64 = 111;
/// The number of large events. Only some of them fit into the size limit of the bus, 1 MiB.
const LARGE_EVENTS: u64 = 60;
/// How often a payload repeats a text. `SMALL` gives about 200 bytes, and `LARGE` about 50 kB.
const SMALL: usize = 12;
const LARGE: usize = 3_000;

/// The state of the demo.
pub(super) struct Scenario<'a> {
    directory: PathBuf,
    /// The temporary directory of the logs.
    root: &'a Path,
    address: Address,
    interrupted: Arc<AtomicBool>,
    /// The number of the last event that was reported durable.
    last: u64,
}

impl<'a> Scenario<'a> {
    pub(super) const fn new(
        directory: PathBuf,
        root: &'a Path,
        address: Address,
        interrupted: Arc<AtomicBool>,
    ) -> Self {
        Self { directory, root, address, interrupted, last: 0 }
    }

    /// Runs all steps. The error describes the first failed check.
    pub(super) fn run(mut self) -> Result<(), Failure> {
        let server = self.serve(&["--stop-at", &format!("\"n\":{INTERRUPTED},")])?;
        print_line(format_args!("server (process {}): opens a new event bus", server.id()))?;
        let mut publisher = self.start("publisher", "pub", &["--ack"])?;
        self.kill_subscribers(&mut publisher)?;
        let held = self.kill_server_in_a_write(server, &mut publisher)?;
        let server = self.restart_and_catch_up(&mut publisher, held)?;
        self.drop_events_of_audit(&mut publisher)?;
        publisher.finish()?;
        server.finish()?;
        self.verify_journals()
    }

    fn kill_subscribers(&mut self, publisher: &mut Process) -> Result<(), Failure> {
        // A new subscription starts with the next event. With `--after 0`, the subscriber also gets the
        // events that were published before it connected.
        let context = self.subscribe("context", &["--after", "0"])?;
        let audit = self.subscribe("audit", &["--after", "0"])?;
        self.publish(publisher, 5, SMALL)?;
        print_line(format_args!(
            "publisher (process {}): publishes events 1 to 5, which become durable",
            publisher.id()
        ))?;
        for subscriber in [&context, &audit] {
            self.receive(subscriber, 1)?;
            print_line(format_args!(
                "{} (process {}): receives and acknowledges events 1 to 5",
                subscriber.name,
                subscriber.id()
            ))?;
        }

        for subscriber in [context, audit] {
            let name = subscriber.name;
            subscriber.kill()?;
            print_line(format_args!("{name}: killed with {KILL}"))?;
        }
        Ok(())
    }

    /// Returns the socket at which the publisher waits for the next server.
    fn kill_server_in_a_write(
        &mut self,
        server: Process,
        publisher: &mut Process,
    ) -> Result<Option<OwnSocket>, Failure> {
        self.publish(publisher, INTERRUPTED - 1 - self.last, SMALL)?;
        print_line(format_args!("publisher: publishes events 6 to {}, which become durable", self.last))?;
        publisher.send(&payload(INTERRUPTED, SMALL))?;
        server.next("it stopped in a write")?;
        let held = self.address.hold_clients()?;
        server.kill()?;
        print_line(format_args!("server: stopped in the middle of a write, and killed with {KILL}"))?;
        Ok(held)
    }

    fn restart_and_catch_up(
        &mut self,
        publisher: &mut Process,
        held: Option<OwnSocket>,
    ) -> Result<Process, Failure> {
        let left = Source::events(&self.directory)?.inspect::<EventFraming>()?.report;
        let found = left.end.previous().get();
        check(found == self.last, format_args!("{} events after the kill, not {found}", self.last))?;
        let torn_bytes = if let Verdict::TornTail(tail) = &left.verdict { tail.bytes } else { 0 };
        check(torn_bytes > 0, "a torn tail after the kill")?;

        let server = self.serve(&[])?;
        // Clippy refuses a plain `drop` on Windows, where the socket has no destructor.
        held.into_iter().for_each(drop);
        print_line(format_args!(
            "server (process {}): reopens the bus, finds all {found} durable events, and removes {torn_bytes} bytes of an incomplete one",
            server.id()
        ))?;
        self.confirm(publisher)?;
        print_line(format_args!(
            "publisher: got no answer for event {INTERRUPTED}, sends it again, and it is published once"
        ))?;

        let context = self.subscribe("context", &[])?;
        self.receive(&context, 6)?;
        print_line(format_args!(
            "context (process {}): reconnects and receives the {} events that it missed, 6 to {}: none is missing or repeated, and every byte is unchanged",
            context.id(),
            self.last - 5,
            self.last
        ))?;
        self.publish(publisher, 1, SMALL)?;
        self.receive(&context, self.last)?;
        print_line(format_args!("context: receives event {} live", self.last))?;
        Ok(server)
    }

    fn drop_events_of_audit(&mut self, publisher: &mut Process) -> Result<(), Failure> {
        self.publish(publisher, LARGE_EVENTS, LARGE)?;
        let first = OfflineBus::read(&self.directory)?.events.first().get();
        let last = self.last;
        check(first > 6, "retention to drop events that audit has not acknowledged")?;
        print_line(format_args!(
            "publisher: publishes {LARGE_EVENTS} events of 50 kB; the bus may use 1 MiB, so it drops the events before {first}, but audit needs all events after 5"
        ))?;

        let audit = self.subscribe("audit", &[])?;
        let line = audit.next("it received a gap")?;
        let gap = Gap {
            from: 6,
            to: last,
            count: Some(last - 5),
            reason: "expired".into(),
            resume_after: last,
            // The newest of these events are still retained, and a client can fetch them.
            events: Some(format!("/v1/events?after=5&before={}", last + 1)),
            missed_after: None,
        };
        let expected = json!({ "gap": gap });
        check(
            serde_json::from_str::<Value>(&line).is_ok_and(|line| line == expected),
            format_args!("{expected}, not {line}"),
        )?;
        self.wait_for_acknowledgement(&audit)?;
        print_line(format_args!(
            "audit (process {}): reconnects, and receives a gap instead of the {} events 6 to {last}; it acknowledges the gap",
            audit.id(),
            last - 5
        ))?;
        self.publish(publisher, 1, SMALL)?;
        self.receive(&audit, self.last)?;
        print_line(format_args!("audit: receives event {} live", self.last))
    }

    fn verify_journals(&self) -> Result<(), Failure> {
        let (events, records) = Source::bus(&self.directory)?;
        let events = events.as_ref().map(is_sound::<EventFraming>).transpose()?;
        let records = records.as_ref().map(is_sound::<RecordFraming>).transpose()?;
        check(events == Some(true) && records == Some(true), "two sound journals at the end")?;
        print_line(format_args!("both journals are sound; every check passed"))
    }

    /// Starts a server, and waits until it listens.
    fn serve(&mut self, flags: &[&str]) -> Result<Process, Failure> {
        let mut arguments = vec!["demo-server".into(), self.directory.clone().into()];
        arguments.extend(self.address.server_arguments());
        arguments.extend(["--max-size", "1MiB"].iter().chain(flags).map(OsString::from));
        let server = Process::start("server", &arguments, self.root, &self.interrupted)?;
        self.address.switch_to_server(&server.next("the bus was open")?)?;
        Ok(server)
    }

    fn subscribe(&self, name: &'static str, flags: &[&str]) -> Result<Process, Failure> {
        self.start(name, "demo-sub", &[&["--durable", name], flags].concat())
    }

    /// Starts a client of the server.
    fn start(&self, name: &'static str, command: &str, flags: &[&str]) -> Result<Process, Failure> {
        let mut arguments = vec![command.into()];
        arguments.extend(self.address.client_arguments());
        arguments.extend(flags.iter().map(OsString::from));
        Process::start(name, &arguments, self.root, &self.interrupted)
    }

    /// Publishes this many events, and waits until they are durable.
    fn publish(&mut self, publisher: &mut Process, count: u64, size: usize) -> Result<(), Failure> {
        for _ in 0..count {
            publisher.send(&payload(self.last + 1, size))?;
            self.confirm(publisher)?;
        }
        Ok(())
    }

    /// Waits until the next event is durable.
    fn confirm(&mut self, publisher: &Process) -> Result<(), Failure> {
        let next = self.last + 1;
        let sequence = publisher.next("its event was durable")?;
        check(sequence == next.to_string(), format_args!("event {next} to become durable, not {sequence}"))?;
        self.last = next;
        Ok(())
    }

    /// Waits until a subscriber has received all events from number `from` on, in order, and has acknowledged
    /// them.
    fn receive(&self, subscriber: &Process, from: u64) -> Result<(), Failure> {
        for next in from..=self.last {
            let line = subscriber.next("it received everything")?;
            let is_next = line.starts_with(&format!("{{\"sequence\":{next},"));
            check(
                is_next && line.contains(&payload(next, SMALL)),
                format_args!("event {next} to be received, not {line}"),
            )?;
        }
        self.wait_for_acknowledgement(subscriber)
    }

    /// Waits until a subscriber's acknowledgement of the last event is durable.
    fn wait_for_acknowledgement(&self, subscriber: &Process) -> Result<(), Failure> {
        let started = Instant::now();
        while started.elapsed() < LINE_TIMEOUT {
            let bus = OfflineBus::read(&self.directory)?.start(BusConfig::default());
            if bus.status_of(&self.directory, subscriber.name)?.acknowledged.get() == self.last {
                return Ok(());
            }
            thread::sleep(Duration::from_millis(10));
        }
        check(false, format_args!("{} to acknowledge event {}", subscriber.name, self.last))
    }
}

/// Returns the payload for the event with this number.
fn payload(sequence: u64, size: usize) -> String {
    format!("{{\"n\":{sequence},\"tide\":\"{}\"}}", format!("high water {sequence}. ").repeat(size))
}

fn is_sound<F: Framing>(source: &Source) -> Result<bool, Failure> {
    Ok(source.inspect::<F>()?.is_sound())
}

fn check(holds: bool, expected: impl fmt::Display) -> Result<(), Failure> {
    if holds { Ok(()) } else { Err(problem!("the demo expected {expected}")) }
}

fn print_line(line: fmt::Arguments<'_>) -> Result<(), Failure> {
    let mut out = io::stdout().lock();
    writeln!(out, "{line}")?;
    Ok(out.flush()?)
}
