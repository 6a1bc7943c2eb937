//! Follows a journal, and copies its events.

use std::time::Duration;

use async_nats::HeaderMap;
use bytes::Bytes;
use strandline::bus::EVENT_JOURNAL;
use strandline::session::{EVENTS, INPUT};
use strandline::tools::{faults_after, read_any_membership};
use strandline::{FollowError, InspectError, ReadStep};
use strandline_cluster::nats::{Relay, RelayedEvent};
use strandline_core::cluster::Lineage;
use strandline_core::storage::{Batch, Event, FramingKind, HistoryId, Refusal, Tags};
use strandline_core::store::EventIds;
use strandline_core::{EventFraming, Listing, RecordFraming, Seq};
use strandline_http::cloud_event::{CloudEvent, encode_tags};
use strandline_http::tools::to_json;
use tokio::runtime::Runtime;

use super::Flags;
use crate::input::following::{Following, WAIT};
use crate::input::server_flags::{log_connection_failures, runtime};
use crate::input::source::Source;
use crate::outcome::{Failure, Outcome, problem, warn};
use crate::output::records::{Printable, rfc3339};

/// The number of events that are copied at once.
const BATCH: usize = 1_000;
/// The number of payload bytes after which a batch is copied.
const BATCH_BYTES: usize = 8 << 20;
/// The header with the history of the journal from which a message was copied.
pub(super) const HISTORY: &str = "Strandline-History";
/// The header with the tags of an event.
pub(super) const TAGS: &str = "ce-strandlinetags";
/// The header of an erased event.
pub(super) const ERASED: &str = "ce-strandlineerased";
/// The wait for records with `--once`. It only distinguishes a torn tail from a running write.
const ONCE_WAIT: Duration = Duration::from_millis(20);
const REPLACED: &str = "the journal was replaced; start again";

/// Copies events until the command is interrupted, or up to the last one with `--once`.
pub(crate) fn run(flags: &Flags) -> Result<Outcome, Failure> {
    log_connection_failures();
    let is_session = flags.journal.is_none() && Source::one(&flags.directory, Some(INPUT)).is_ok();
    let journal = if is_session { Some(EVENTS) } else { flags.journal.as_deref() };
    let source = Source::one(&flags.directory, journal)?;
    match source.kind() {
        FramingKind::Event => Copier::open::<EventFraming>(flags, &source)?.run::<EventFraming>(flags.once),
        FramingKind::Record => {
            Copier::open::<RecordFraming>(flags, &source)?.run::<RecordFraming>(flags.once)
        }
    }
}

/// Copies the records of one journal.
pub(super) struct Copier<'a> {
    pub(super) source: &'a Source,
    pub(super) runtime: Runtime,
    pub(super) relay: Relay,
    stream: &'a str,
    /// The history of the journal to which the copied events belong.
    history: Option<HistoryId>,
    /// The history that the stream names.
    named: Option<HistoryId>,
    ids: EventIds,
    /// Whether the journal has a loss, which its copy then has too.
    outcome: Outcome,
}

impl<'a> Copier<'a> {
    /// Opens the stream, and checks that it has the beginning of the same journal.
    fn open<F: Printable>(flags: &'a Flags, source: &'a Source) -> Result<Self, Failure> {
        let first = match source.files()?.listing {
            Listing::Segments(_) => source.read::<F>(None, None)?.next_seq(),
            Listing::Bare { .. } => F::FIRST_SEQ,
        };
        if first == Seq::ZERO {
            return Err(problem!(
                "{}: a stream has no event 0, with which a plain journal begins; copy a bus, a journal of events or the events of a session",
                source.name()
            ));
        }

        let histories = source.manifest().unwrap_or_default().history;
        let history = histories.current();
        let membership = read_any_membership(source.disk()).map_err(|why| problem!("{why}"))?;
        let lineage = match membership {
            Some(membership) if source.name() == EVENT_JOURNAL => membership.lineage,
            _ => Lineage::default(),
        };
        let ids = EventIds::of_store(lineage.store(&histories));
        let found = source.inspect_end::<F>()?;
        let end = found.report.end;
        let outcome = Outcome::lacking(None, faults_after(&found));

        let runtime = runtime()?;
        let target = (&*flags.stream, flags.replicas);
        let login = flags.nats.login(&flags.to)?;
        let relay = runtime.block_on(Relay::open(&flags.to, login, target, first, history))?;
        let next = relay.next();
        let stream = &*flags.stream;
        let named = relay.history();
        let mut copier = Self { source, runtime, relay, stream, history, named, ids, outcome };

        let problem = if next < first {
            "some events were removed before they were copied; copy to a new stream".to_owned()
        } else if next > end {
            "the journal ends before that; choose the stream of this journal".to_owned()
        } else if history.is_none() && named.is_some() {
            "the journal has no manifest, which identifies it; open it for writing, and start again"
                .to_owned()
        } else if let Some(number) = copier.first_difference::<F>(&histories)? {
            format!(
                "its event {number} differs from the one in the journal; choose the stream of this journal, or after a restore copy to a new stream"
            )
        } else {
            copier.name_history()?;
            warn(format_args!("{}: copying to {stream} from event {next} on", source.name()));
            return Ok(copier);
        };
        Err(problem!("{}: stream {stream} continues with event {next}, but {problem}", source.name()))
    }

    /// Stores the history of the journal in the stream. Fails if the stream would keep another one, whose journal
    /// could then skip the events that are copied now.
    fn name_history(&mut self) -> Result<(), Failure> {
        let stream = self.stream;
        let named = self.named;
        let Some(history) = self.history.filter(|history| named != Some(*history)) else { return Ok(()) };
        if let Err(error) = self.runtime.block_on(self.relay.set_history(history)) {
            let problem = anyhow::anyhow!(
                "{error}; allow $JS.API.STREAM.UPDATE.{stream}, or give the stream the metadata strandline.history={history}, which identifies this journal once the messages are removed"
            );
            if named.is_some() {
                return Err(Failure::cannot_run(problem));
            }
            warn(format_args!("{problem}"));
        } else {
            self.named = Some(history);
        }
        Ok(())
    }

    fn run<F: Printable>(mut self, once: bool) -> Result<Outcome, Failure> {
        let end = if once { Some(self.source.await_proof::<F>()?.end) } else { None };
        let mut following = Following::<F>::start(self.source, self.relay.next())?;
        let problem = loop {
            let next = following.next_seq();
            match following.next_batch(if once { ONCE_WAIT } else { WAIT }) {
                Ok(ReadStep::Records(records)) => {
                    // A restored journal begins its own history only when a writer opens it.
                    let history = self.source.manifest().unwrap_or_default().history;
                    if history.current().is_none() || history.current() == self.history {
                        self.copy(&records)?;
                        continue;
                    }
                    if self.history.is_some_and(|old| !history.fits_before::<F>(old, next)) {
                        break REPLACED.to_owned();
                    }
                    self.history = history.current();
                    self.name_history()?;
                    // These records may still be those of the old history.
                    following = Following::<F>::start(self.source, next)?;
                }
                Ok(ReadStep::TimedOut | ReadStep::Closed) => {
                    let Some(end) = end else { continue };
                    return Ok(self.outcome.and(self.source.left_out(next..end)));
                }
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
                    break REPLACED.to_owned();
                }
                Err(error) => return Err(self.source.failure(error)),
            }
        };
        Err(problem!("{}: {problem}", self.source.name()))
    }

    /// Returns the message for a record.
    pub(super) fn message<F: Printable>(&self, record: F::Record<'_>) -> Result<RelayedEvent, Failure> {
        let event = F::as_event(&record).map(|event| event.verbatim());
        let tags = event.map_or(Tags::NONE, |event| event.tags);
        let mut headers = event.map_or_else(HeaderMap::new, headers_of);
        if !tags.is_empty() {
            let place = |error| Failure::problem(error).context(format!("event {}", F::seq(record)));
            let encoded_tags = encode_tags(&Vec::from_iter(tags)).map_err(place)?;
            headers.insert(TAGS, encode(&encoded_tags));
        }
        if tags.is_erased() {
            headers.insert(ERASED, "true");
        }
        let is_structured = headers.get("Content-Type").is_some();
        if !is_structured && let Some(event) = &event {
            headers.insert("ce-id", self.ids.id(event));
        }
        if let Some(history) = self.history {
            headers.insert(HISTORY, history.to_string());
        }

        // In the structured mode, an SDK reads only the payload.
        let json = match &event {
            Some(event) if !tags.is_empty() && is_structured => Some(to_json(event, self.ids)),
            _ => None,
        };
        let payload = Bytes::copy_from_slice(json.as_deref().map_or(F::payload(record), str::as_bytes));
        Ok(RelayedEvent { number: F::seq(record), headers, payload })
    }

    fn copy<F: Printable>(&mut self, records: &Batch<F>) -> Result<(), Failure> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        for record in records.records() {
            let message = self.message::<F>(record)?;
            bytes += message.payload.len();
            batch.push(message);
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

/// Returns the headers of a message, as in the CloudEvents binding for NATS.
fn headers_of(event: Event<'_>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if std::str::from_utf8(event.payload).ok().and_then(CloudEvent::read).is_some() {
        // The payload already has all attributes.
        headers.insert("Content-Type", "application/cloudevents+json");
        return headers;
    }
    headers.insert("ce-specversion", "1.0");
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
