//! Receives the events of a subscription, and reconnects after a lost connection.

mod connection;

use std::time::Duration;

use serde::Deserialize;
use strandline::bus::SubscribeRequest;
use strandline_core::Seq;
use strandline_core::remote::TIMEOUT_MS;
use strandline_core::storage::HistoryId;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::abandoned::Abandoned;
use super::error::ClientError;
use super::missed::Missed;
use super::nodes::Holder;
use super::route::Route;
use super::sse::Message;
use super::{Client, no_answer};
use crate::Gap;
use connection::OpenStream;

/// A stream is dead if nothing arrives for this time, not even a heartbeat.
const SILENCE_MAX: Duration = Duration::from_secs(45);

/// A result of [`Subscriber::recv`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// An event.
    Event {
        /// The sequence number.
        sequence: u64,
        /// The event type.
        event_type: String,
        /// The CloudEvent in JSON. [`CloudEvent::tags`](crate::cloud_event::CloudEvent::tags) returns its tags.
        data: String,
    },
    /// Events that are not delivered. A durable subscriber has to acknowledge
    /// [`resume_after`](Gap::resume_after).
    Gap(Gap),
    /// The server has delivered all missed events, and waits for an acknowledgement before it sends new ones.
    AwaitingAck {
        /// The event to acknowledge.
        sequence: u64,
    },
}

/// Receives the events of a subscription. After a lost connection, it reconnects and continues after the last
/// event that it returned.
#[derive(Debug)]
pub struct Subscriber {
    client: Client,
    /// The node of the connection, or of the next attempt to connect.
    route: Route,
    abandoned: Abandoned,
    /// Whether the server ended the last connection, perhaps because the subscription was removed.
    may_be_removed: bool,
    request: SubscribeRequest,
    /// The event after which the next connection continues: the last received one, or the end of a gap. At
    /// first, this is the position that the caller requested.
    last: Option<u64>,
    /// The history to which `last` and `processed` belong. `None` if the server has reported none.
    history: Option<HistoryId>,
    /// Whether the caller may still have events whose numbers the server has reused.
    has_old_numbers: bool,
    /// The last event, or end of a gap, that [`recv`](Self::recv) returned.
    returned: Option<u64>,
    /// The last event that the caller acknowledged.
    processed: Option<u64>,
    /// The time of the next attempt to acknowledge `processed`. `None` if the server has confirmed it.
    retry_ack_at: Option<Instant>,
    ack_failures: usize,
    /// Whether a connection has succeeded. The server then knows the position that the caller requested.
    has_connected: bool,
    /// Whether `last` comes from the server. A 0 then no longer asks for all retained events.
    has_position: bool,
    logged: Logged,
    connection: Option<OpenStream>,
    /// Whether to fetch the events of a gap if they are retained.
    fetches_missed: bool,
    /// The newest gap whose events are fetched. It stays here after the last of these events was returned,
    /// because the acknowledgement of that event has to end the gap.
    missed: Option<Missed>,
}

/// The most serious failure that was logged since the last message arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Logged {
    Nothing,
    Disconnection,
    /// A proxy's page or certificate, which an operator may have to correct.
    OtherProgram,
}

#[derive(Deserialize)]
struct AwaitingAck {
    sequence: u64,
}

#[derive(Deserialize)]
struct Subscribed {
    connection: u64,
    #[serde(default)]
    given_up: u64,
}

impl Subscriber {
    pub(super) fn new(client: Client, request: SubscribeRequest) -> Self {
        let last = request.last_sequence.map(Seq::get);
        Self {
            route: Route::of_subscriber(&client),
            abandoned: Abandoned::default(),
            may_be_removed: false,
            client,
            request,
            last,
            history: None,
            has_old_numbers: false,
            returned: None,
            processed: None,
            retry_ack_at: None,
            ack_failures: 0,
            has_connected: false,
            has_position: false,
            logged: Logged::Nothing,
            connection: None,
            fetches_missed: false,
            missed: None,
        }
    }

    /// Fetches missed events page by page if there are more than the server replays. [`recv`](Self::recv)
    /// then returns these events instead of a gap, and continues with the event after them. For events that
    /// are no longer retained or cannot be read, `recv` still returns a gap. If the bus has lost its newest
    /// events, `recv` returns that gap, and then the missed events that the bus has.
    ///
    /// The server stores the position of a durable subscriber only after the last of the fetched events. If
    /// the program ends before that, its next run gets all of them again.
    #[must_use]
    pub fn fetch_missed(self) -> Self {
        Self { fetches_missed: true, ..self }
    }

    /// Waits for the next event, gap or request to acknowledge. Connects first if necessary, and tries again
    /// after temporary failures.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if the failure is not temporary. The next call connects again.
    pub async fn recv(&mut self) -> Result<Received, ClientError> {
        loop {
            match self.receive().await {
                Ok(Some(delivered)) => {
                    match &delivered {
                        Received::Event { sequence, .. } => self.returned = Some(*sequence),
                        Received::Gap(gap) => self.returned = Some(gap.resume_after),
                        Received::AwaitingAck { .. } => {}
                    }
                    return Ok(delivered);
                }
                Ok(None) => {}
                Err(error) => self.recover(error).await?,
            }
        }
    }

    /// Acknowledges all events up to `sequence`. Does nothing without a durable subscription.
    ///
    /// If the server cannot be reached, or does not know the connection because it restarted, this returns
    /// `Ok`. [`recv`](Self::recv) then repeats the acknowledgement, after a pause or after the next connect.
    ///
    /// # Errors
    /// Returns a [`ClientError`] for any other failure.
    pub async fn acknowledge(&mut self, sequence: u64) -> Result<(), ClientError> {
        let Some(name) = &self.request.name else { return Ok(()) };
        if self.has_old_numbers && Some(sequence) > self.last {
            // Repeating this acknowledgement would skip the new events with these numbers.
            return Ok(());
        }

        // The server continues only when the end of a fetched gap is acknowledged.
        let sequence = match &self.missed {
            Some(missed) if missed.covers(sequence) => {
                let ends_gap = missed.is_complete() && self.returned <= Some(sequence);
                if !ends_gap {
                    self.processed = Some(sequence);
                    return Ok(());
                }
                missed.resume_after()
            }
            _ => sequence,
        };
        self.processed = Some(sequence);

        // Events keep arriving while the server asks for a pause, and one later acknowledgement covers them.
        let can_send = self.retry_ack_at.is_none() || self.client.nodes.pause(self.route.node()).is_zero();
        let connection = if can_send { self.connection_in_history() } else { None };
        let Some(connection) = connection else {
            self.postpone_ack();
            return Ok(());
        };

        let answer = self.client.acknowledge_at(self.route.node(), name, connection, sequence);
        match self.route.attempt(answer).await {
            Ok(()) => {
                self.ack_failures = 0;
                self.retry_ack_at = None;
            }
            Err(error) if self.client.can_retry(&error) || error.is_unknown() => {
                self.postpone_ack();
                if self.client.nodes.are_several() && error.is_node_failure() {
                    self.disconnect(&error);
                    self.route.move_on(&error);
                }
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Ends the connection. With several nodes, first repeats an unconfirmed acknowledgement for up to a
    /// minute, so that the next run does not get its events again. With one server, repeats it for a few
    /// seconds if the answer is a temporary one.
    ///
    /// # Errors
    /// Returns a [`ClientError`] if these repetitions fail.
    pub async fn close(mut self) -> Result<(), ClientError> {
        // Events are discarded from here on, and the end of a fetched gap would acknowledge them.
        self.fetches_missed = false;
        self.missed = None;
        if !self.client.nodes.are_several() {
            let Some(name) = &self.request.name else { return Ok(()) };
            let Some(connection) = self.connection_in_history() else { return Ok(()) };
            let Some(sequence) = self.unconfirmed() else { return Ok(()) };
            return match self.client.acknowledge(name, connection, sequence).await {
                Err(error) if error.is_temporary_answer() || self.client.is_detour(&error) => Err(error),
                _ => Ok(()),
            };
        }

        let confirm = async {
            while self.unconfirmed().is_some() {
                match self.receive().await {
                    Ok(Some(Received::Gap(_))) => return Err(ClientError::Answer("it reports a gap".into())),
                    Ok(_) => {}
                    Err(error) => self.recover(error).await?,
                }
            }
            Ok(())
        };
        timeout(Duration::from_millis(TIMEOUT_MS), confirm).await.map_err(|_| no_answer())?
    }

    /// Returns the number of the current connection, for [`Client::acknowledge`]. `None` without a connection
    /// or a durable subscription.
    #[must_use]
    pub fn connection(&self) -> Option<u64> {
        self.connection.as_ref()?.number()
    }

    /// Returns the number of the current connection, if its events belong to the history of `processed`.
    fn connection_in_history(&self) -> Option<u64> {
        let connection = self.connection.as_ref()?;
        if connection.history == self.history { connection.number() } else { None }
    }

    fn postpone_ack(&mut self) {
        self.retry_ack_at = Some(self.route.retry_time(self.ack_failures));
        self.ack_failures = self.ack_failures.saturating_add(1);
    }

    /// Prepares the next attempt after a failure, or returns the error if it is final.
    async fn recover(&mut self, error: ClientError) -> Result<(), ClientError> {
        let was_connected = self.connection.take().is_some();
        if was_connected && matches!(error, ClientError::Ended) && self.abandoned.take() {
            // Stay at this node, because it knows whether the subscription was removed.
            self.may_be_removed = true;
            self.disconnect(&"an earlier attempt to connect may have ended this connection");
            sleep_until(self.route.retry_time(0)).await;
        } else if self.client.can_retry(&error) {
            if error.is_foreign() {
                self.log(Logged::OtherProgram, &error);
            }
            self.disconnect(&error);
            self.route.move_on(&error);
            if !self.route.pause().await {
                self.route.reset();
                return Err(error);
            }
        } else {
            return Err(error);
        }
        Ok(())
    }

    fn log(&mut self, kind: Logged, reason: &dyn std::fmt::Display) {
        if kind > self.logged {
            self.logged = kind;
            let has_several = self.client.nodes.are_several();
            let node = if has_several { format!("{}: ", self.route.name()) } else { String::new() };
            tracing::warn!("reconnecting: {node}{reason}");
        }
    }

    fn disconnect(&mut self, reason: &dyn std::fmt::Display) {
        self.connection = None;
        self.log(Logged::Disconnection, reason);

        // The pages of a node that is behind end early, which would skip the rest of the gap. So subscribe
        // after the last fetched event, and let the next node report its own gap.
        if self.client.nodes.are_several() && self.is_fetching() {
            self.missed = None;
            self.has_connected = false;
        }
    }

    /// Whether events of a gap are still to be returned.
    fn is_fetching(&self) -> bool {
        self.missed.as_ref().is_some_and(|missed| !missed.is_complete())
    }

    /// Returns the next result from the connection. `None` if the caller has to call again.
    async fn receive(&mut self) -> Result<Option<Received>, ClientError> {
        if self.is_fetching() {
            return self.next_missed().await;
        }
        if self.connection.is_none() {
            self.connection = Some(self.connect().await?);
        }
        let Some(connection) = &mut self.connection else { return Ok(None) };
        let Some(message) = connection.messages.pop_front() else {
            self.wait_for_messages().await?;
            return Ok(None);
        };

        // The gap for a position of another history precedes all other messages with a number. Until one of
        // them arrives, the next connection has to name the old history again.
        if message.id.is_some() || message.event == "strandline.awaiting_ack" {
            self.history = connection.history;
            self.has_position = true;
        }
        let delivered = self.parse_message(message)?;
        let Some(sequence) = delivered.as_ref().and_then(|delivered| self.already_received(delivered)) else {
            if let Some(Received::Event { sequence, .. }) = delivered {
                self.last = Some(sequence);
            }
            return Ok(delivered);
        };

        // The server has delivered an event again because an acknowledgement was lost. Repeat the
        // acknowledgement.
        if let Some(processed) = self.unconfirmed().filter(|processed| *processed <= sequence) {
            self.acknowledge(processed).await?;
        }
        Ok(None)
    }

    /// Waits until data arrives, an acknowledgement is due, or another node is better.
    async fn wait_for_messages(&mut self) -> Result<(), ClientError> {
        let Some(connection) = &mut self.connection else { return Ok(()) };
        // An acknowledgement can fail although the stream stays open. The server may then be waiting for this
        // acknowledgement, so repeat it when it is due.
        let due = self.retry_ack_at.unwrap_or_else(|| connection.last_data_at + SILENCE_MAX);
        let read = tokio::select! {
            biased;
            read = timeout_at(due, connection.read()) => read,
            () = self.route.better_node() => {
                self.disconnect(&"the node is not ready");
                self.route.move_on(&no_answer());
                return Ok(());
            }
        };
        let Ok(messages) = read else {
            if let Some(processed) = self.unconfirmed() {
                self.acknowledge(processed).await?;
            }
            return Ok(());
        };

        let messages = messages?;
        if let Some(retry) = connection.parser.retry_ms {
            self.route.limits.pauses.set_first(retry);
        }
        if !messages.is_empty() {
            self.logged = Logged::Nothing;
            self.route.reset();
        }
        connection.messages.extend(messages);
        Ok(())
    }

    /// Returns the next event of a gap. `None` if the caller has to call again.
    async fn next_missed(&mut self) -> Result<Option<Received>, ClientError> {
        let Some(missed) = &mut self.missed else { return Ok(None) };
        let next = missed.next(&self.client, &mut self.route, self.history).await?;
        self.logged = Logged::Nothing;
        self.route.reset();

        match &next {
            Some(Received::Event { sequence, .. }) => self.last = Some(*sequence),
            // The journal was replaced. Connect again, because the server then reports a gap with the
            // position to continue from.
            Some(Received::Gap(gap)) if gap.reason == "past_end" => {
                self.missed = None;
                self.connection = None;
                return Ok(None);
            }
            Some(Received::Gap(gap)) => self.last = Some(gap.resume_after),
            _ => {
                self.last = Some(missed.resume_after());
                if self.processed >= self.returned {
                    // The caller has acknowledged all events of the gap, so acknowledge the gap now.
                    self.processed = self.last;
                    self.retry_ack_at = Some(Instant::now());
                }
            }
        }
        Ok(next)
    }

    /// Returns the event that the caller has to acknowledge if the server awaits `sequence`. At the end of a
    /// fetched gap, that is the last event that the caller received. `None` if the caller has acknowledged
    /// this event.
    fn awaited(&self, sequence: u64) -> Option<u64> {
        let is_gap = self.missed.as_ref().is_some_and(|missed| missed.resume_after() == sequence);
        if is_gap {
            self.returned.filter(|returned| self.processed < Some(*returned))
        } else {
            Some(sequence)
        }
    }

    /// Returns the acknowledged event if the server has not confirmed it yet.
    fn unconfirmed(&self) -> Option<u64> {
        if self.retry_ack_at.is_some() { self.processed } else { None }
    }

    /// Returns the number of this event if the caller has already received it, or acknowledged it.
    fn already_received(&self, delivered: &Received) -> Option<u64> {
        self.request.name.as_ref()?;
        match *delivered {
            Received::Event { sequence, .. } => (self.last >= Some(sequence)).then_some(sequence),
            Received::AwaitingAck { sequence } => (self.unconfirmed() >= Some(sequence)).then_some(sequence),
            Received::Gap(_) => None,
        }
    }

    fn parse_message(&mut self, message: Message) -> Result<Option<Received>, ClientError> {
        let bad = |error: serde_json::Error| ClientError::Answer(error.to_string());
        match (&*message.event, message.id) {
            ("strandline.gap", _) => Ok(self.take_gap(serde_json::from_str(&message.data).map_err(bad)?)),
            ("strandline.awaiting_ack", None) => {
                let AwaitingAck { sequence } = serde_json::from_str(&message.data).map_err(bad)?;
                Ok(self.awaited(sequence).map(|sequence| Received::AwaitingAck { sequence }))
            }
            ("strandline.subscribed", None) => {
                let Subscribed { connection: number, given_up } =
                    serde_json::from_str(&message.data).map_err(bad)?;
                if given_up > 0 {
                    tracing::warn!(
                        "{given_up} waiting events do not match the new filter of the subscription, and will not be delivered; use a separate subscription for each filter"
                    );
                }
                if let (Some(connection), Some(subscription)) =
                    (&mut self.connection, self.request.name.clone())
                {
                    let holder = Holder { subscription, connection: number, node: self.route.node() };
                    connection.holder = Some(self.client.nodes.register(holder));
                }
                Ok(None)
            }
            ("strandline.ended", None) => Err(ClientError::Ended),
            ("strandline.shutdown", None) => {
                Err(ClientError::Connection(std::io::Error::other("the server shut down")))
            }
            // The client continues at this position if the connection breaks before the next event.
            ("strandline.live" | "", Some(id)) => {
                self.last = id.parse().ok().or(self.last);
                Ok(None)
            }
            (_, Some(id)) => {
                let sequence = id
                    .parse()
                    .map_err(|_| ClientError::Answer(format!("`{id}` is not a sequence number")))?;
                Ok(Some(Received::Event { sequence, event_type: message.event, data: message.data }))
            }
            // Ignore messages that a later version of the server may add.
            (_, None) => Ok(None),
        }
    }

    /// Returns a gap, unless its events are fetched instead.
    fn take_gap(&mut self, mut gap: Gap) -> Option<Received> {
        let filter = self.request.filter.clone();
        self.retry_ack_at = None;
        self.missed = None;
        if self.fetches_missed && gap.events.is_some() {
            self.missed = Some(Missed::new(gap, self.last, filter));
            return None;
        }

        if gap.reason == "past_end" {
            self.processed = None;
            self.has_old_numbers = true;
        }
        if self.fetches_missed
            && let Some(after) = gap.missed_after.take()
        {
            // The gap comes first, because the events can have numbers that the caller knows.
            self.missed = Some(Missed::new(Gap { from: after, ..gap.clone() }, Some(after), filter));
            gap.resume_after = after;
        }
        // Continue after the gap, even if its end is lower than the last position. This happens if the journal
        // was deleted, because its numbers then start again.
        self.last = Some(gap.resume_after);
        Some(Received::Gap(gap))
    }
}
