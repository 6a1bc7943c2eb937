//! The thread that records the events of the log on this node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use strandline::bus::{EventBus, EventBusError, SubscribeRequest};
use strandline::{AppendError, EventDraft, ReadError, Seq};
use strandline_core::cluster::{EventBlock, SubscriptionChange, decode_event, encode_event};
use tokio::sync::{mpsc, watch};

use super::{ChangeAnswer, EventAnswer, Stop};
use crate::error::ClusterOpenError;

/// The time after which a full disk is tried again.
const FULL_RETRY: Duration = Duration::from_secs(1);

/// A record of the log, with the clients of this node that wait for it.
pub(super) struct Work {
    pub(super) block: EventBlock,
    /// The publishers of all events. Empty if the record comes from another node.
    pub(super) events: Vec<Option<EventAnswer>>,
    /// The clients that wait for the changes. Empty if the record comes from another node.
    pub(super) changes: Vec<Option<ChangeAnswer>>,
}

/// Applies the records of the log to the bus of this node.
pub(super) struct Recorder {
    pub(super) bus: EventBus,
    pub(super) stop: Arc<Stop>,
    /// The end of the recorded events.
    pub(super) recorded: watch::Sender<Seq>,
    /// The number of records that are not applied yet.
    pub(super) unapplied: Arc<AtomicUsize>,
}

/// The reason why events were not recorded.
enum Failure {
    /// There was no space. The events can be recorded later.
    Full(AppendError),
    /// The node cannot continue.
    Stopped(String),
}

impl From<AppendError> for Failure {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::NoSpace
            | AppendError::TooManyFiles
            | AppendError::Full { .. }
            | AppendError::NotNext { .. } => Self::Full(error),
            error => Self::Stopped(error.to_string()),
        }
    }
}

impl Drop for Recorder {
    /// Stops the node if this thread ends, even by a panic.
    fn drop(&mut self) {
        self.stop.set("the thread that records its events has ended");
    }
}

impl Recorder {
    /// Records events until the channel is closed or the node stops.
    pub(super) fn run(self, mut work: mpsc::Receiver<Work>) {
        while let Some(work) = work.blocking_recv() {
            if let Err(why) = self.apply(work) {
                tracing::error!("the node stopped: {why}");
                self.stop.set(&why);
            }
            if self.stop.get().is_some() {
                return;
            }
            self.recorded.send_replace(self.bus.events().durable_end());
            self.unapplied.fetch_sub(1, Ordering::SeqCst);
        }
    }

    fn apply(&self, Work { block, events, changes }: Work) -> Result<(), String> {
        // The changes come first. So if the journal has an event, the node has all changes before it.
        self.apply_changes(&block, changes)?;
        while let Err(failure) = self.record(&block) {
            match failure {
                Failure::Stopped(why) => return Err(why),
                Failure::Full(why) => {
                    tracing::error!("the events from {} on cannot be recorded: {why}", block.first);
                }
            }
            if self.stop.get().is_some() {
                return Ok(());
            }
            std::thread::sleep(FULL_RETRY);
        }
        for (answer, number) in events.into_iter().zip(block.first.get()..) {
            if let Some(answer) = answer {
                answer.send(Ok(Seq::new(number)));
            }
        }
        Ok(())
    }

    /// Applies the changes of subscriptions, and answers the clients of this node that wait for them.
    fn apply_changes(&self, block: &EventBlock, answers: Vec<Option<ChangeAnswer>>) -> Result<(), String> {
        let decoded = block.changes.iter().map(|change| SubscriptionChange::decode(change));
        let decoded = decoded.collect::<Result<Vec<_>, _>>().map_err(|error| error.to_string())?;
        let acknowledged = decoded.iter().filter_map(|change| match change {
            SubscriptionChange::Acknowledged { name, sequence } => Some((&**name, *sequence)),
            _ => None,
        });
        let acknowledged = self.bus.force_acknowledge_all(&acknowledged.collect::<Vec<_>>());
        let mut acknowledged = acknowledged.into_iter();
        let mut answers = answers.into_iter();
        for change in &decoded {
            let answer = answers.next().flatten();
            let result = match change {
                SubscriptionChange::Acknowledged { .. } => acknowledged.next().unwrap_or(Ok(())),
                SubscriptionChange::Removed { name } => self.bus.remove(name),
                SubscriptionChange::Subscribed { name, filter, after, connects } => {
                    let after = after.unwrap_or(block.first.previous());
                    let request = SubscribeRequest::durable(name).filter(filter.clone());
                    // All nodes create the subscription with the same position.
                    let added = self.bus.add_subscription(&request, after);
                    if let Some(ChangeAnswer::Subscriber(request, answer)) = answer {
                        // The client may be gone. Then the connection ends at once.
                        let _ = answer.send(added.and_then(|()| self.bus.subscribe(*request)));
                        continue;
                    }
                    added.and_then(|()| match connects {
                        true => {
                            let ended = self.end_connection(request);
                            self.bus.handle_connected_elsewhere(name);
                            ended
                        }
                        false => self.bus.force_acknowledge(name, after),
                    })
                }
            };
            if let Some(ChangeAnswer::Done(answer)) = answer {
                let _ = answer.send(result);
            }
        }
        Ok(())
    }

    /// Ends the connection of a subscriber to this node, because it has connected to another one.
    fn end_connection(&self, request: SubscribeRequest) -> Result<(), EventBusError> {
        let id = request.name.as_deref().and_then(|name| self.bus.find(name));
        match id.and_then(|id| self.bus.subscription(id)) {
            // The new connection ends at once, and so does the older one.
            Some(known) if known.state.is_connected() || *known.filter != request.filter => {
                self.bus.subscribe(request).map(drop)
            }
            _ => Ok(()),
        }
    }

    /// Records the events that the journal does not have yet, and compares the others.
    fn record(&self, block: &EventBlock) -> Result<(), Failure> {
        let events = self.bus.events();
        let known = usize::try_from(block.first.until(events.durable_end())).unwrap_or(usize::MAX);
        let (known, new) = block.events.split_at(known.min(block.events.len()));
        compare(&self.bus, block.first, known).map_err(|error| Failure::Stopped(error.to_string()))?;
        let mut last = None;
        for (event, number) in new.iter().zip(block.first.get() + known.len() as u64..) {
            let draft = decode_event(event).map_err(|error| Failure::Stopped(error.to_string()))?;
            last = Some(self.append(Seq::new(number), draft, last)?);
        }
        last.map_or(Ok(()), |last| last.wait().map(drop))?;
        Ok(())
    }

    /// Appends an event. If too many wait for a commit, first waits for the previous one.
    fn append(
        &self,
        number: Seq,
        draft: EventDraft<'_>,
        previous: Option<Ticket>,
    ) -> Result<Ticket, AppendError> {
        match (self.bus.events().append_nowait_if_next(number, draft), previous) {
            (Err(AppendError::Full { .. }), Some(previous)) => {
                previous.wait()?;
                self.bus.events().append_nowait_if_next(number, draft)
            }
            (appended, _) => appended,
        }
    }
}

type Ticket = strandline::Ticket<strandline::EventFraming>;

/// Reads up to `count` events of a journal, as the log has them. Stops before the total exceeds `bytes_max`,
/// but returns at least one event. If the oldest of them were trimmed, returns only the others.
pub(super) fn read_events(
    bus: &EventBus,
    from: Seq,
    count: usize,
    bytes_max: usize,
) -> Result<Vec<Bytes>, ReadError> {
    let end = Seq::new(from.get().saturating_add(count as u64));
    let (mut events, mut bytes) = (Vec::new(), 0_usize);
    for event in bus.events().events(from..end) {
        let event = event?;
        let encoded = encode_event(event.as_event().into(), event.timestamp());
        bytes = bytes.saturating_add(encoded.len() + 4);
        if bytes > bytes_max && !events.is_empty() {
            break;
        }
        events.push(encoded);
    }
    Ok(events)
}

/// Compares events of the log with those in the journal. Ignores events that were trimmed.
pub(super) fn compare(bus: &EventBus, first: Seq, events: &[Bytes]) -> Result<(), ClusterOpenError> {
    let own = read_events(bus, first, events.len(), usize::MAX);
    let own = own.map_err(|error| ClusterOpenError::Session(Box::new(error)))?;
    let trimmed = events.len() - own.len().min(events.len());
    match own.iter().zip(&events[trimmed..]).position(|(own, event)| own != event) {
        None => Ok(()),
        Some(at) => {
            let number = Seq::new(first.get() + (trimmed + at) as u64);
            Err(ClusterOpenError::Differs { what: "event", number })
        }
    }
}
