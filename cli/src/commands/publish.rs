//! `pub`: publishes JSON Lines from files or standard input to a server.

use std::io::{self, Write};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use clap::Args;
use serde::Serialize;
use strandline_http::Envelope;
use strandline_http::client::ClientError;

use crate::input::event_lines::{Defaults, EventLine, parse_value};
use crate::input::server_flags::{ServerFlags, log_connection_failures, runtime};
use crate::input::values::place::Place;
use crate::input::values::reader::Options;
use crate::input::values::{Halt, Input, InputFlags, Step};
use crate::outcome::{Failure, Outcome, warn};
use crate::signals;

/// The time after a signal for which `pub` publishes the lines that it has read, and then for which it waits for
/// the last answer.
const LAST_WAIT: Duration = Duration::from_millis(700);

/// Publish JSON Lines from files or standard input to a server.
///
/// Every line is one JSON value. A CloudEvents 1.0 object is published as it is. Any other value becomes the
/// data of a new CloudEvent. `pub` sends an event only after the previous one is durable. If an answer is
/// lost, it sends the event again, and the server publishes it only once.
///
/// If you run `pub` again with the same input, the server recognises CloudEvents by their id and source, and
/// does not publish them twice. Other lines are new events in every run.
///
/// At the end, one line reports what was published: {"first":..,"last":..,"count":..}. If `pub` stops early,
/// standard error reports how many events were published, and the first line that was not published.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    #[command(flatten)]
    input: InputFlags,
    /// Type of events that are not CloudEvents
    #[arg(long = "type", value_name = "TYPE", default_value = "event")]
    event_type: String,
    /// Source of events that are not CloudEvents
    #[arg(long, value_name = "SOURCE", default_value = "stdin")]
    source: String,
    /// Print each event's sequence number on its own line
    #[arg(long)]
    ack: bool,
}

/// The published events, which the command prints at the end.
#[derive(Default, Serialize)]
struct Summary {
    first: Option<u64>,
    last: Option<u64>,
    count: u64,
}

/// The line at which publishing stopped, and the reason.
struct Stopped {
    place: Place,
    failure: Failure,
    /// Whether the line may have been published, because no answer confirmed the outcome.
    is_uncertain: bool,
}

pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    let client = flags.server.client()?;
    log_connection_failures();
    let runtime = runtime()?;
    let defaults = Defaults { domain: 1, event_type: flags.event_type.clone(), source: flags.source.clone() };
    let input = Input::check(&flags.input, Options::OF_PAYLOADS, !flags.ack)?;
    let mut out = io::stdout().lock();
    let mut summary = Summary::default();
    // A random part of the event IDs. Without it, the server would take the events of a second run for
    // repetitions.
    let run = format!("{:016x}", std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), ()));
    signals::defer();
    signals::limit_delay();
    let publish = |event: &str| {
        runtime.block_on(async {
            tokio::select! {
                biased;
                published = client.publish(event) => Some(published),
                () = soon_after_signal() => None,
            }
        })
    };
    if let Err(stopped) = publish_all(flags, (input, &defaults), &run, &mut summary, publish, &mut out) {
        warn(summary.describe_until(&stopped));
        let first = if stopped.is_uncertain {
            "unless that line is a CloudEvent, first check with `strandline sub` that the server lacks it; "
        } else {
            ""
        };
        return Err(stopped.failure.followed_by(&format!("{first}{}", stopped.place.how_to_continue())));
    }
    serde_json::to_writer(&mut out, &summary)?;
    writeln!(out)?;
    Ok(out.flush()?).map(|()| Outcome::Sound)
}

async fn soon_after_signal() {
    while signals::received().is_none() {
        tokio::time::sleep(signals::CHECK_INTERVAL).await;
    }
    tokio::time::sleep(LAST_WAIT).await;
}

/// Publishes the lines in order until one fails. `publish` returns `None` if a signal has ended its wait.
fn publish_all(
    flags: &Flags,
    (mut input, defaults): (Input, &Defaults),
    run: &str,
    summary: &mut Summary,
    publish: impl Fn(&str) -> Option<Result<u64, ClientError>>,
    out: &mut impl Write,
) -> Result<(), Stopped> {
    let halted = |halt: Halt, is_uncertain| Stopped {
        place: halt.place,
        failure: halt.failure(|reason| reason.to_string()),
        is_uncertain,
    };
    let mut signalled = None;
    loop {
        let (place, parsed) = match input.next().map_err(|halt| halted(halt, false))? {
            Step::Value { place, text, is_first } => (place, parse_value(text, is_first, defaults)),
            Step::Bad(place, bad) => (place, Err(bad)),
            Step::Pause | Step::Unreadable { .. } => continue,
            Step::End => return Ok(()),
        };
        let stopped = |failure, is_uncertain| Stopped { place, failure, is_uncertain };
        let parsed = parsed.map_err(|bad| stopped(Failure::problem(anyhow!("{place}: {bad}")), false))?;
        let Some(line) = parsed else { continue };
        let event = cloud_event(&line, run, summary.count + 1).map_err(|failure| stopped(failure, false))?;
        let published = publish(&event).ok_or_else(|| halted(Halt::by_signal(place), true))?;
        let sequence = published.map_err(|error| {
            let is_uncertain = is_uncertain(&error);
            stopped(flags.server.failure(error), is_uncertain)
        })?;
        summary.first.get_or_insert(sequence);
        (summary.last, summary.count) = (Some(sequence), summary.count + 1);
        if flags.ack {
            let printed = writeln!(out, "{sequence}").and_then(|()| out.flush());
            printed.map_err(|error| Stopped {
                place: input.place(),
                failure: error.into(),
                is_uncertain: false,
            })?;
        }
        if signals::received().is_some() && signalled.get_or_insert_with(Instant::now).elapsed() >= LAST_WAIT
        {
            return Err(halted(Halt::by_signal(input.place()), false));
        }
    }
}

/// Returns whether the event may have been published despite the error. The event was certainly not published
/// if the server refused the request (4xx) or had no space (507).
fn is_uncertain(error: &ClientError) -> bool {
    match error {
        ClientError::Refused { status, .. } => status.is_server_error() && status.as_u16() != 507,
        ClientError::Address { .. } | ClientError::Ended | ClientError::Tls(_) => false,
        _ => true,
    }
}

impl Summary {
    /// Describes how much of the input was published before `stopped`.
    fn describe_until(&self, stopped: &Stopped) -> String {
        let numbers = match (self.first, self.last) {
            (Some(first), Some(last)) => {
                format!(", the first with number {first}, the last with number {last}")
            }
            _ => String::new(),
        };
        let outcome = if stopped.is_uncertain {
            "may have been published too, because no answer confirmed the outcome"
        } else {
            "is the first that was not published"
        };
        format!("{} events were published{numbers}; {} {outcome}", self.count, stopped.place)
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
