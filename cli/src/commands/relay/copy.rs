//! Follows a journal, and copies its events.

use async_nats::HeaderMap;
use bytes::Bytes;
use strandline::session::{EVENTS, INPUT};
use strandline::tools::{faults_after, read_membership};
use strandline::{Batch, FollowError, InspectError, ReadStep, Refusal};
use strandline_cluster::nats::{Relay, RelayedEvent};
use strandline_core::{Event, EventFraming, FramingKind, HistoryId, Listing, RecordFraming, Seq};
use strandline_http::cloud_event::{CloudEvent, encode_tags};
use tokio::runtime::Runtime;

use super::Flags;
use crate::input::following::Following;
use crate::input::server_flags::{log_connection_failures, runtime};
use crate::input::source::Source;
use crate::outcome::{Failure, Outcome, warn};
use crate::output::records::{Printable, rfc3339};

/// The number of events that are copied at once.
const BATCH: usize = 1_000;
/// The number of payload bytes after which a batch is copied.
const BATCH_BYTES: usize = 8 << 20;
/// The number of the newest messages that are compared with a node of a cluster.
const COMPARED_FOR_NODE: u64 = 1_000;
/// The header with the history of the journal from which a message was copied.
const HISTORY: &str = "Strandline-History";
/// The header with the tags of an event. The payload of a CloudEvent need not have them.
const TAGS: &str = "ce-strandlinetags";

/// Copies events until the command is interrupted, or up to the last one with `--once`.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    log_connection_failures();
    let is_session = flags.journal.is_none() && Source::one(&flags.directory, Some(INPUT)).is_ok();
    let journal = if is_session { Some(EVENTS) } else { flags.journal.as_deref() };
    let source = Source::one(&flags.directory, journal)?;
    match source.kind() {
        FramingKind::Event => Copier::<EventFraming>::open(flags, &source, headers_of)?.run(flags.once),
        FramingKind::Record => {
            Copier::<RecordFraming>::open(flags, &source, |_| HeaderMap::new())?.run(flags.once)
        }
    }
}

/// Copies the records of one journal.
struct Copier<'a, F: Printable> {
    source: &'a Source,
    runtime: Runtime,
    relay: Relay,
    /// The history of the journal when it was compared with the stream.
    history: Option<HistoryId>,
    headers: fn(F::Record<'_>) -> HeaderMap,
    /// Whether the journal has a loss, which its copy then has too.
    outcome: Outcome,
}

impl<'a, F: Printable> Copier<'a, F> {
    /// Opens the stream, and checks that it has the beginning of the same journal.
    fn open(
        flags: &Flags,
        source: &'a Source,
        headers: fn(F::Record<'_>) -> HeaderMap,
    ) -> Result<Self, Failure> {
        let first = match source.files()?.listing {
            Listing::Segments(_) => source.read::<F>(None, None)?.next_seq(),
            Listing::Bare { .. } => F::FIRST_SEQ,
        };
        if first == Seq::ZERO {
            return Err(Failure::problem(anyhow::anyhow!(
                "{}: a stream has no event 0, with which a plain journal begins; copy a bus, a journal of events or the events of a session",
                source.name()
            )));
        }
        let history = source.manifest().unwrap_or_default().history.current();
        let found = source.inspect_end::<F>()?;
        let (end, outcome) = (found.report.end, Outcome::lacking(None, faults_after(&found)));
        let (runtime, target) = (runtime()?, (&*flags.stream, flags.replicas));
        let login = flags.nats.login(&flags.to)?;
        let relay = runtime.block_on(Relay::open_in(&flags.to, login, target, first, history))?;
        let (next, last) = (relay.next(), runtime.block_on(relay.last())?);
        let problem = match last {
            _ if next < first => "some events were removed before they were copied; copy to a new stream",
            _ if next > end => "the journal ends before that; choose the stream of this journal",
            last if next > first && last.is_some() && read_payload::<F>(source, next.previous())? != last => {
                "its last event differs from the one in the journal; choose the stream of this journal"
            }
            _ if differs::<F>(source, &runtime, &relay)? => {
                "the journal has reused some of its numbers, as after a restore, or is another one; copy to a new stream"
            }
            _ => {
                if let Some(history) = history.filter(|_| relay.history() != history)
                    && let Err(error) = runtime.block_on(relay.set_history(history))
                {
                    warn(format_args!(
                        "{error}; allow $JS.API.STREAM.UPDATE.{}, or give the stream the metadata strandline.history={history}, which identifies this journal once the messages are removed",
                        flags.stream
                    ));
                }
                warn(format_args!("{}: copying to {} from event {next} on", source.name(), flags.stream));
                return Ok(Self { source, runtime, relay, history, headers, outcome });
            }
        };
        let (name, stream) = (source.name(), &flags.stream);
        Err(Failure::problem(anyhow::anyhow!(
            "{name}: stream {stream} continues with event {next}, but {problem}"
        )))
    }

    fn run(mut self, once: bool) -> Result<Outcome, Failure> {
        let mut following = Following::<F>::start(self.source, self.relay.next())?;
        let problem = loop {
            let next = following.next_seq();
            match following.next_batch(!once) {
                Ok(ReadStep::Records(records)) => self.copy(&records)?,
                Ok(ReadStep::TimedOut | ReadStep::Closed) if once => return Ok(self.outcome),
                Ok(ReadStep::TimedOut | ReadStep::Closed) => {}
                Ok(ReadStep::Trimmed { first }) => {
                    let last = first.previous();
                    break format!(
                        "the events from {next} to {last} were removed before they were copied; copy to a new stream"
                    );
                }
                Err(FollowError::Refused(refusal))
                    if !matches!(
                        refusal,
                        Refusal::Unreadable { .. } | Refusal::UnsupportedVersion { .. }
                    ) =>
                {
                    break format!("event {next} is corrupt; run `strandline verify`");
                }
                Ok(ReadStep::PastEnd { .. })
                | Err(FollowError::Replaced { .. } | FollowError::Inspect(InspectError::NoJournal(_))) => {
                    break "the journal was replaced; start again".to_owned();
                }
                Err(error) => return Err(self.source.failure(error)),
            }
        };
        Err(Failure::problem(anyhow::anyhow!("{}: {problem}", self.source.name())))
    }

    fn copy(&mut self, records: &Batch<F>) -> Result<(), Failure> {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        let history = self.history.map(|history| history.to_string());
        for (record, tags) in records.records().tagged() {
            let payload = Bytes::copy_from_slice(F::payload(record));
            bytes += payload.len();
            let mut headers = (self.headers)(record);
            if !tags.is_empty() {
                let place = |error| Failure::problem(error).context(format!("event {}", F::seq(record)));
                headers.insert(TAGS, encode(&encode_tags(&Vec::from_iter(tags)).map_err(place)?));
            }
            history.iter().for_each(|history| headers.insert(HISTORY, history.as_str()));
            batch.push(RelayedEvent { number: F::seq(record), headers, payload });
            if batch.len() == BATCH || bytes >= BATCH_BYTES {
                self.runtime.block_on(self.relay.copy(&batch))?;
                batch.clear();
                bytes = 0;
            }
        }
        self.runtime.block_on(self.relay.copy(&batch))?;
        Ok(())
    }
}

/// Returns whether the stream has other events than the journal, among those that no history proves equal. Fails
/// if one is removed on either side, because continuing could skip the event that has its number now.
fn differs<F: Printable>(source: &Source, runtime: &Runtime, relay: &Relay) -> Result<bool, Failure> {
    let (next, history) = (relay.next(), source.manifest().unwrap_or_default().history);
    let last = runtime.block_on(relay.event(next.previous()))?;
    let names = [last.and_then(|last| last.headers.get(HISTORY)?.as_str().parse().ok()), relay.history()];
    let shared = names.into_iter().filter_map(|id| history.shared_end(id?)).max();
    let is_foreign = shared.is_none() && names != [None, None];
    let branch = shared.or_else(|| history.branch_points().min()).unwrap_or(next);
    // The events from the first number on are compared, and those from the second on must not be removed.
    let (compared, required) = if !is_foreign {
        (branch, branch)
    } else if matches!(read_membership(source.disk()), Ok(Some(node)) if node.left_at.is_none()) {
        // The nodes of a cluster have the same events, each in its own history.
        (branch.min(Seq::new(next.get().saturating_sub(COMPARED_FOR_NODE))), branch.min(next.previous()))
    } else {
        (Seq::ZERO, Seq::ZERO)
    };
    let (compared, required) = (compared.max(relay.origin()), required.max(relay.origin()));
    if compared >= next {
        return Ok(false);
    }
    let (mut reader, mut removed) = (source.read::<F>(Some(compared), None)?, required.until(next));
    while reader.next_seq() < next {
        let batch = match reader.next_batch() {
            ReadStep::Records(batch) => batch,
            ReadStep::Trimmed { .. } => continue,
            _ => break,
        };
        for record in batch.records().filter(|record| F::seq(*record) < next) {
            let Some(copy) = runtime.block_on(relay.event(F::seq(record)))? else { continue };
            if copy.payload != F::payload(record) {
                return Ok(true);
            }
            removed -= u64::from(copy.number >= required);
        }
    }
    if removed == 0 {
        return Ok(false);
    }
    let why = if is_foreign {
        "the stream has followed another journal or another copy of this one".to_owned()
    } else {
        format!("a restore or a salvage has reused the numbers from {required} on")
    };
    let otherwise = history.current().map(|current| {
        format!(
            ", or if this one has got the present events, give it the metadata strandline.history={current}"
        )
    });
    Err(Failure::problem(anyhow::anyhow!(
        "{}: {why}, and {removed} messages or events up to {} are removed and cannot be compared; copy to a new stream{}",
        source.name(),
        next.previous(),
        otherwise.unwrap_or_default()
    )))
}

/// Returns the payload of one event, or `None` if it was removed.
fn read_payload<F: Printable>(source: &Source, number: Seq) -> Result<Option<Bytes>, Failure> {
    let mut reader = source.read::<F>(Some(number), None)?;
    let ReadStep::Records(batch) = reader.next_batch() else { return Ok(None) };
    let mut records = batch.records().filter(|record| F::seq(*record) == number);
    Ok(records.next().map(|record| Bytes::copy_from_slice(F::payload(record))))
}

/// Returns the headers of a message, as in the CloudEvents binding for NATS.
fn headers_of(event: Event<'_>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if std::str::from_utf8(event.payload).ok().and_then(CloudEvent::read).is_some() {
        // The payload already has all attributes.
        headers.insert("Content-Type", "application/cloudevents+json");
        return headers;
    }
    headers.insert("ce-specversion", "1.0");
    headers.insert("ce-id", event.seq.to_string());
    headers.insert("ce-type", encode(event.event_type));
    headers.insert("ce-source", encode(event.source));
    if let Some(time) = rfc3339(event.timestamp) {
        headers.insert("ce-time", time);
    }
    headers
}

/// Encodes the characters that a header must not contain, as the CloudEvents binding for HTTP does.
fn encode(text: &str) -> String {
    let encode = |byte: u8| match byte {
        b'"' | b'%' | ..=b' ' | 0x7f.. => format!("%{byte:02X}"),
        _ => char::from(byte).to_string(),
    };
    text.bytes().map(encode).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headers_have_only_visible_ascii_characters() {
        assert_eq!(encode("/shop/ö 1%\r\n"), "/shop/%C3%B6%201%25%0D%0A");
    }
}
