//! `sub`: prints the events of a server.

mod lines;
mod printer;
mod tagged;

use std::time::Duration;

use clap::Args;
use serde::Serialize;
use serde_json::value::RawValue;
use strandline_http::Gap;
use strandline_http::client::{Client, Received, SubscribeRequest};

use crate::input::filter_flags::QueryFlags;
use crate::input::server_flags::{ServerFlags, log_connection_failures, runtime};
use crate::outcome::{Failure, Outcome, warn};
use crate::output::terminal::print_json;
use crate::platform::ReaderWatch;
use crate::signals;
use printer::{Line, Printer};

/// The time to wait for the first message of a connection that may have none.
const FIRST_MESSAGE_WAIT: Duration = Duration::from_secs(3);

/// Follow the events of a server until Ctrl-C.
///
/// Prints one line for each event, {"sequence":..,"event":{..}}, with the event as a CloudEvent. Prints
/// {"gap":{..}} if events are missing. After a connection failure, `sub` reconnects and continues with the
/// next event. With --durable, it acknowledges events after printing them, and the server stores the
/// position for the next run. After kill -9, that run repeats up to 1,000 events. Exit code 1 if events were
/// missing.
///
/// With --tag, `sub` follows one entity, and stores nothing on the server. So it cannot be --durable. It gets
/// all missed events that are retained, as with --fetch-missed.
///
/// In `sub --durable NAME | worker`, the pipe holds one line at a time, and an event is acknowledged only after
/// the worker has read its line. So the next run begins with the first line that the worker has not read. A file
/// or a socket does not show that, so there a line counts as read once it is written. That is faster, because
/// many lines share a write. To acknowledge an event only after you have processed it, use a client or HTTP.
#[derive(Args)]
pub(crate) struct Flags {
    #[command(flatten)]
    server: ServerFlags,
    /// Name of a durable subscription; a new name starts with the next published event
    ///
    /// The filter of this run replaces the stored filter, unless that would give up waiting events.
    #[arg(long, value_name = "NAME")]
    durable: Option<String>,
    /// Start after this event; 0 for all events; the default is the stored position, or the newest
    /// event if no position is stored
    ///
    /// If you missed more events than the server replays, you get a gap. With --fetch-missed, you get all of
    /// them that are still retained. If SEQ is before the acknowledged position, events are repeated in
    /// this run. If that causes a gap, later runs get it too. 0 discards a waiting gap. It reports the dropped
    /// events as a gap, and the retained ones follow.
    #[arg(long, value_name = "SEQ")]
    after: Option<u64>,
    /// Fetch all missed events that are retained, however many they are
    ///
    /// With --durable, the server stores the new position only after the last of these events, or at --limit.
    /// If the command ends in another way, or inside a past_end gap, the next run repeats them.
    #[arg(long)]
    fetch_missed: bool,
    #[command(flatten)]
    query: QueryFlags,
    /// Exit after this many events; the default is to run until interrupted
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum DeliveryLine<'a> {
    Event { sequence: u64, event: &'a RawValue },
    Gap { gap: &'a Gap },
}

pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    if flags.query.has_tags() {
        return tagged::run(flags);
    }
    let request = SubscribeRequest {
        name: flags.durable.as_deref().map(Into::into),
        last_sequence: flags.after.map(Into::into),
        filter: flags.query.without_tags(),
        ..SubscribeRequest::default()
    };
    log_connection_failures();
    runtime()?.block_on(print(flags.server.client()?, request, flags))
}

async fn print(client: Client, request: SubscribeRequest, flags: &Flags) -> Result<Outcome, Failure> {
    if flags.durable.is_some() {
        signals::defer();
        signals::limit_delay();
    }
    let subscriber = client.subscribe(request.clone());
    let subscriber = if flags.fetch_missed { subscriber.fetch_missed() } else { subscriber };
    let watched = ReaderWatch::of_stdout();
    let mut printer = Printer::new(subscriber, flags, &watched);
    let mut last = None;
    let mut has_expired = false;
    let mut left = flags.limit.unwrap_or(u64::MAX);
    let mut outcome = Outcome::Sound;

    while left > 0 && signals::received().is_none() {
        let delivered = tokio::select! {
            biased;
            () = watched.gone() => break,
            delivered = printer.subscriber.recv() => delivered,
            // This comes last, so that an event which has already arrived needs no timer.
            () = signals::until_received() => break,
        };
        match delivered.map_err(|error| flags.server.failure(error))? {
            Received::Event { sequence, data, .. } => {
                match printer.print(sequence, &data).await {
                    Ok(Line::Taken) => {}
                    Ok(Line::Unread) => break,
                    Err(failure) => {
                        printer.leave().await;
                        return Err(failure);
                    }
                }
                left -= 1;
                last = Some(sequence);
            }
            Received::Gap(gap) => {
                outcome = Outcome::Problem;
                has_expired |= gap.reason == "expired";
                print_gap(&gap)?;
                if printer.wait_for_reader().await? == Line::Unread {
                    break;
                }
                printer.acknowledge(gap.resume_after).await?;
            }
            Received::AwaitingAck { sequence } => printer.acknowledge(sequence).await?,
        }
    }
    printer.finish().await?;
    if left > 0 {
        printer.leave().await;
        return Ok(outcome);
    }

    let connection = printer.subscriber.connection();
    if let Err(error) = printer.subscriber.close().await {
        warn(format_args!("the last acknowledgement: {error}; expect the next run to repeat events"));
    } else if flags.fetch_missed
        && let Some(name) = &flags.durable
        && let Some(last) = last
    {
        let fetched = Fetched { name, connection, last, has_expired };
        fetched.confirm(&client, request).await;
    }
    Ok(outcome)
}

/// The end of a durable run with `--fetch-missed`.
struct Fetched<'a> {
    name: &'a str,
    connection: Option<u64>,
    /// The last event that was printed.
    last: u64,
    has_expired: bool,
}

impl Fetched<'_> {
    /// Stores the position after the last event, which may be inside a gap.
    async fn confirm(&self, client: &Client, request: SubscribeRequest) {
        let accepts = async |sequence| match self.connection {
            Some(connection) => client.acknowledge(self.name, connection, sequence).await.is_ok(),
            None => false,
        };
        let mut is_stored = !self.has_expired && accepts(self.last).await;
        // The server refuses a 0 only if another subscriber has taken over, which must stay connected.
        if !is_stored && accepts(0).await {
            is_stored = store_in_gap(client, request, self.last).await;
        }
        if !is_stored {
            warn(format_args!(
                "the next run may repeat the fetched events, because the server has not confirmed the position; run once without --limit"
            ));
        }
    }
}

fn print_gap(gap: &Gap) -> Result<(), Failure> {
    // Usually only a signal ends `sub`, and the exit code must still report the gap.
    signals::as_exit_code(1);
    // A user of the command gets these events with `--fetch-missed`, and needs no number for that.
    let gap = &Gap { missed_after: None, ..gap.clone() };
    Ok(print_json(&DeliveryLine::Gap { gap })?)
}

/// Stores a position inside a gap, and returns whether the next run continues there. The server has not delivered the
/// fetched events, so it accepts their acknowledgement only on a connection that starts after them.
async fn store_in_gap(client: &Client, request: SubscribeRequest, last: u64) -> bool {
    let mut subscriber = client.subscribe(request.after(last));
    let can_continue = match tokio::time::timeout(FIRST_MESSAGE_WAIT, subscriber.recv()).await {
        // The server reports any other gap from its beginning again.
        Ok(Ok(Received::Gap(gap))) => gap.reason == "too_many" || gap.from > last,
        _ => subscriber.connection().is_some(),
    };
    if !can_continue || subscriber.acknowledge(last).await.is_err() {
        return false;
    }
    subscriber.close().await.is_ok()
}
