//! `pub`: publishes JSON Lines from files or standard input to a server.
//!
//! One thread reads events, and another sends all that wait. So no event waits for later input.

mod queue;

use std::fmt::Write as _;
use std::io::{self, Write as _};
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use serde::Serialize;
use strandline_core::store::erase::Copies;
use strandline_http::cloud_event::Envelope;
use strandline_http::tools::Batcher;
use tokio::runtime::Runtime;

use crate::input::event_lines::{DEFAULT_TYPE, Defaults, EventLine, parse_value};
use crate::input::server_flags::{ServerFlags, log_connection_failures, runtime};
use crate::input::values::options::Options;
use crate::input::values::place::InputPlace;
use crate::input::values::{Halt, Input, InputFlags, Step};
use crate::outcome::{Failure, Outcome, problem, warn};
use crate::output::extent::Extent;
use crate::output::terminal::print_json;
use crate::signals;
use queue::{Closer, Event, Queue};

/// After a signal, `pub` publishes the lines that it has read for this long. It then waits as long again for
/// the last answer.
const LAST_WAIT: Duration = Duration::from_millis(700);

/// Publish JSON Lines from files or standard input to a server.
///
/// Every line is one JSON value. A CloudEvents 1.0 object is published as it is. Any other value becomes the
/// data of a new CloudEvent. `pub` sends the lines that wait as one batch, which is not atomic, and the next
/// batch when that one is durable. If an answer is lost, it sends the events again, and the server publishes
/// each one only once.
///
/// The attribute "strandlinetags" of a CloudEvent has its tags. A server without tags refuses such an event.
///
/// If you run `pub` again with the same input, the server recognises CloudEvents by their id and source, and
/// does not publish them twice; "known" then counts them. Other lines are new events in every run.
///
/// At the end, one line reports what was published: {"first":..,"last":..,"count":..}, with the numbers of the
/// first and the last event of the input. If `pub` stops early, standard error reports how many events were
/// published, and the first line that was not published.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    input: InputFlags,
    /// Type of events that are not CloudEvents; the default is `event`
    #[arg(long = "type", value_name = "TYPE")]
    event_type: Option<String>,
    /// Source of events that are not CloudEvents
    #[arg(long, value_name = "SOURCE", default_value = "stdin")]
    source: String,
    /// Print each event's sequence number on its own line
    #[arg(long)]
    ack: bool,
}

/// The published events, which the command prints at the end.
#[derive(Default, Serialize)]
struct PublishSummary {
    #[serde(flatten)]
    events: Extent,
    /// The number of these events that the server already had.
    #[serde(skip_serializing_if = "Option::is_none")]
    known: Option<u64>,
}

/// The line at which publishing stopped, and the reason.
struct Stopped {
    place: InputPlace,
    failure: Failure,
    /// `None` if no event from `place` on was published.
    unconfirmed: Option<Unconfirmed>,
}

/// The events that may have been published, because no answer confirmed the outcome.
#[derive(Clone, Copy)]
struct Unconfirmed {
    count: usize,
    last: InputPlace,
}

/// The state of the thread that sends events.
struct Sender<'a> {
    flags: &'a Flags,
    runtime: Runtime,
    batcher: Batcher,
    summary: PublishSummary,
    /// The time at which this thread noticed a signal.
    signalled: Option<Instant>,
}

pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let batcher = Batcher::new(flags.server.client()?);
    log_connection_failures();
    let mut sender =
        Sender { flags, runtime: runtime()?, batcher, summary: PublishSummary::default(), signalled: None };
    let input = Input::check(&flags.input, Options::OF_PAYLOADS, !flags.ack)?;
    signals::defer();
    signals::limit_delay();

    let queue = Queue::default();
    let published = thread::scope(|scope| {
        let sending = thread::Builder::new().name("sender".into());
        let sending = sending.spawn_scoped(scope, || sender.send_all(&queue));
        let sending = sending.map_err(|error| Failure::cannot_run(error).context("cannot start a thread"))?;
        let read = read_all(flags, input, &queue);
        let sent = sending.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        // The sender stops at an earlier line than the reader.
        Ok::<_, Failure>(sent.and(read))
    })?;

    sender.summary.known = Some(sender.batcher.known()).filter(|known| *known > 0);
    if let Some(known) = sender.summary.known {
        warn(format_args!(
            "the server already had events with the id and source of {known} of these, and has not stored them again; to copy other events with such ids from another store, use `export` and `import --renumber`"
        ));
    }
    if let Err(stopped) = published {
        warn(sender.summary.describe_until(&stopped));
        let first = match stopped.unconfirmed {
            None => "",
            Some(Unconfirmed { count: 1, .. }) => {
                "unless that line is a CloudEvent, first check with `strandline sub` that the server lacks it; "
            }
            Some(_) => {
                "unless those lines are CloudEvents, first check with `strandline sub` that the server lacks them, and skip those that it has; "
            }
        };
        return Err(stopped.failure.followed_by(&format!("{first}{}", stopped.place.how_to_continue())));
    }
    print_json(&sender.summary)?;
    Ok(Outcome::Sound)
}

async fn soon_after_signal() {
    signals::until_received().await;
    tokio::time::sleep(LAST_WAIT).await;
}

const LEFT_OUT: &str = "the checkpoints of named followers are left out, because their numbers would be wrong here; before you start a follower, set its place with `strandline followers STORE --move NAME --through NUMBER`";

/// Queues the events of the input until it ends, a line is invalid or the sender stops.
fn read_all(flags: &Flags, mut input: Input, queue: &Queue) -> Result<(), Box<Stopped>> {
    let _closer = Closer(queue);
    let event_type = flags.event_type.as_deref().unwrap_or(DEFAULT_TYPE).to_owned();
    let defaults = Defaults { domain: 1, event_type, source: flags.source.clone() };
    // A random part of the event IDs. Without it, the server would take the events of a second run for
    // repetitions.
    let run = format!("{:016x}", strandline::random_seed());
    let mut count = 0;
    let mut copies = Copies::default();
    let mut has_left_out = false;
    loop {
        let step = input.next().map_err(|halt| Stopped::at(halt.place, halted(&halt)))?;
        let (place, parsed) = match step {
            Step::Value { place, text, is_first } => (place, parse_value(text, is_first, &defaults)),
            Step::Bad(place, bad) => (place, Err(bad)),
            // The next step can open a named pipe. That can take for ever, and a signal then ends the process.
            Step::Pause if queue.flush() => continue,
            Step::Unreadable { .. } => continue,
            Step::Pause | Step::End => return Ok(()),
        };
        let refused = |bad| Stopped::at(place, problem!("{place}: {bad}"));
        let is_open = match parsed.map_err(refused)? {
            Some(line) if line.is_copied_bookkeeping() => {
                if !std::mem::replace(&mut has_left_out, true) {
                    warn(format!("{place}: {LEFT_OUT}"));
                }
                !queue.is_closed()
            }
            Some(line) => {
                if flags.event_type.is_none() {
                    line.refuse_if_own().map_err(refused)?;
                }
                count += 1;
                let json = match line.renumber(&mut copies) {
                    Some(changed) => changed,
                    None => cloud_event(&line, &run, count).map_err(|failure| Stopped::at(place, failure))?,
                };
                queue.push(Event { json, place, next: input.place() })
            }
            None => !queue.is_closed(),
        };
        if !is_open {
            return Ok(());
        }
    }
}

fn halted(halt: &Halt) -> Failure {
    halt.failure(|reason| reason.to_string())
}

impl Stopped {
    fn at(place: InputPlace, failure: Failure) -> Box<Self> {
        Box::new(Self { place, failure, unconfirmed: None })
    }
}

impl Sender<'_> {
    /// Publishes the queued events in order until one fails.
    fn send_all(&mut self, queue: &Queue) -> Result<(), Box<Stopped>> {
        let _closer = Closer(queue);
        loop {
            let events = queue.take();
            let Some(last) = events.last() else { return Ok(()) };
            let mut rest = &*events;
            while !rest.is_empty() {
                if let Err(failure) = self.send_some(&mut rest) {
                    let place = rest.first().map_or(last.next, |event| event.place);
                    let count = self.batcher.unconfirmed();
                    let unconfirmed =
                        rest[..count].last().map(|event| Unconfirmed { count, last: event.place });
                    return Err(Box::new(Stopped { place, failure, unconfirmed }));
                }
            }
        }
    }

    /// Publishes at least one event, and removes the published ones from `events`.
    fn send_some(&mut self, events: &mut &[Event]) -> Result<(), Failure> {
        let by_signal = || halted(&Halt::by_signal(events[0].place));
        if signals::received().is_some()
            && self.signalled.get_or_insert_with(Instant::now).elapsed() >= LAST_WAIT
        {
            return Err(by_signal());
        }

        let numbers = self.runtime.block_on(async {
            tokio::select! {
                biased;
                published = self.batcher.publish(events) => published.map_err(|error| self.flags.server.failure(error)),
                () = soon_after_signal() => Err(by_signal()),
            }
        })?;
        *events = &events[numbers.len()..];
        let first = numbers.first().copied();
        let last = numbers.last().copied();
        self.summary.events.add(Extent { first, last, count: numbers.len() as u64 });

        if self.flags.ack {
            let mut lines = String::new();
            for number in &numbers {
                let _ = writeln!(lines, "{number}");
            }
            let mut out = io::stdout().lock();
            out.write_all(lines.as_bytes())?;
            out.flush()?;
        }
        Ok(())
    }
}

impl PublishSummary {
    /// Describes how much of the input was published before `stopped`.
    fn describe_until(&self, stopped: &Stopped) -> String {
        let numbers = match (self.events.first, self.events.last) {
            (Some(first), Some(last)) => {
                format!(", the first with number {first}, the last with number {last}")
            }
            _ => String::new(),
        };
        let place = stopped.place;
        let doubt = "may have been published too, because no answer confirmed the outcome";
        let rest = match stopped.unconfirmed {
            None => format!("{place} is the first that was not published"),
            Some(Unconfirmed { count: 1, .. }) => format!("{place} {doubt}"),
            Some(Unconfirmed { count, last }) => format!("the {count} events from {place} to {last} {doubt}"),
        };
        format!("{} events were published{numbers}; {rest}", self.events.count)
    }
}

fn cloud_event(line: &EventLine<'_>, run: &str, number: u64) -> Result<String, Failure> {
    let draft = line.draft();
    if line.is_cloud_event() {
        return Ok(std::str::from_utf8(draft.payload).map_err(Failure::cannot_run)?.to_string());
    }
    let id = format!("{run}-{number}");
    Ok(Envelope::new(id, draft.event_type, draft.source, draft.payload).to_json())
}
