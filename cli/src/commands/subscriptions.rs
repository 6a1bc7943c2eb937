//! `subscriptions`: lists the durable subscriptions of a bus, or removes one.

use std::path::{Path, PathBuf};

use clap::Args;
use serde::Serialize;
use strandline::bus::BusConfig;
use strandline_http::{FilterDescription, Gap, SubscriptionDescription, SubscriptionDocument};

use crate::input::membership::check_no_backup;
use crate::input::offline_bus::{OfflineBus, open_to_maintain};
use crate::input::running_server::BusAccess;
use crate::outcome::{Failure, Outcome, warn};
use crate::output::terminal::{print_json, print_report, print_table};

/// List the durable subscriptions of a bus and their positions.
///
/// The command only reads the files, so another process may have the bus open. For a connected subscriber, it
/// shows the position at which the bus would resume after a crash. That position might not include the latest
/// acknowledgements. `pins` is the oldest event that the bus retains because this subscription still needs
/// it.
///
/// With --remove, the bus deletes the subscription, and no longer keeps events for it. A subscriber that
/// later connects with this name gets a new subscription. The command prints one line:
/// {"removed","lag_events"}. If `serve` has the bus open, the command sends the request to this server. If
/// another program has the bus open, the command fails.
#[derive(Args)]
pub(crate) struct Flags {
    /// Directory of an event bus
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
    /// Subscription to remove, because its subscriber will never return
    #[arg(long, value_name = "NAME", conflicts_with = "json")]
    remove: Option<String>,
}

/// The output of `--remove`.
#[derive(Serialize)]
struct Removed<'a> {
    removed: &'a str,
    /// The number of events that the subscriber had not acknowledged.
    lag_events: u64,
}

/// Prints the subscriptions, or removes one.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    if let Some(name) = &flags.remove {
        return remove(&flags.directory, name);
    }
    let bus = OfflineBus::read(&flags.directory)?;
    let outcome = bus.outcome;
    let statuses = bus.start(BusConfig::default()).statuses();
    let document = SubscriptionDocument::new(statuses);
    let subscriptions = &document.subscriptions;
    let head = ["name", "state", "since", "acknowledged", "delivered", "lag", "pins", "filter", "gap"];
    let mut rows = Vec::new();
    if subscriptions.is_empty() {
        warn(format_args!("{}: there is no durable subscription", flags.directory.display()));
    } else {
        rows.push(head.map(str::to_string));
    }
    rows.extend(subscriptions.iter().map(row));
    print_report(&document, flags.json, |out| print_table(&rows, out))?;
    Ok(outcome)
}

fn remove(directory: &Path, name: &str) -> Result<Outcome, Failure> {
    let status = OfflineBus::read(directory)?.start(BusConfig::default()).status_of(directory, name)?;
    match BusAccess::open(directory)? {
        BusAccess::Files(locked) => {
            let bus = open_to_maintain(&locked)?;
            check_no_backup(directory, bus.events())?;
            let removed = bus.remove(name);
            bus.close().map_err(Failure::problem)?;
            removed.map_err(Failure::problem)?;
        }
        BusAccess::Server(server) => server.answer(async |client| client.remove_subscription(name).await)?,
    }
    print_json(&Removed { removed: name, lag_events: status.lag_events })?;
    Ok(Outcome::Sound)
}

/// The cell for a missing value.
const NONE: &str = "-";

fn row(subscription: &SubscriptionDescription) -> [String; 9] {
    let or_none = |text: Option<String>| text.unwrap_or_else(|| NONE.to_string());
    [
        or_none(subscription.name.clone()),
        subscription.state.to_string(),
        or_none(subscription.since.clone()),
        subscription.acknowledged.to_string(),
        subscription.delivered.to_string(),
        format!("{} events, {} bytes", subscription.lag_events, subscription.lag_bytes),
        or_none(subscription.pins.map(|pinned| pinned.to_string())),
        describe_filter(&subscription.filter),
        or_none(subscription.gap.as_ref().map(Gap::to_text)),
    ]
}

fn describe_filter(filter: &FilterDescription) -> String {
    let domains: Vec<_> = filter.domains.iter().map(u8::to_string).collect();
    let parts = [("domain", &domains), ("source", &filter.sources), ("type", &filter.types)];
    let parts = parts.into_iter().filter(|(_, values)| !values.is_empty());
    let parts: Vec<_> = parts.map(|(name, values)| format!("{name} {}", values.join("|"))).collect();
    if parts.is_empty() { "all".to_string() } else { parts.join(", ") }
}
