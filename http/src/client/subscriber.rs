//! Receives the events of a subscription, and reconnects after a lost connection.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, StatusCode};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use serde::Deserialize;
use strandline::bus::SubscribeRequest;
use strandline_core::{HistoryId, Seq};
use tokio::time::{Instant, timeout, timeout_at};

use super::abandoned::Abandoned;
use super::backoff::Backoff;
use super::error::ClientError;
use super::missed::Missed;
use super::nodes::Holder;
use super::readiness::IdleWatch;
use super::route::{REPEAT_FOR, Route};
use super::sse::{Message, Parser};
use super::{ANSWER_BYTES_MAX, Client, in_time, no_answer, refused};
use crate::Gap;
use crate::follow::message::{BEFORE_FIRST, GapDocument};
use crate::parameters::write_filter;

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
    idle: IdleWatch,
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
    ack_backoff: Backoff,
    /// Whether a connection has succeeded. The server then knows the position that the caller requested.
    has_connected: bool,
    /// Whether `last` comes from the server. A 0 then no longer asks for all retained events.
    has_position: bool,
    /// Whether the connection is lost and a warning was logged.
    is_disconnected: bool,
    backoff: Backoff,
    connection: Option<Connection>,
    /// Whether to fetch the events of a gap if they are retained.
    fetches_missed: bool,
    /// The newest gap whose events are fetched. It stays here after the last of these events was returned,
    /// because the acknowledgement of that event has to end the gap.
    missed: Option<Missed>,
}

#[derive(Debug)]
struct Connection {
    body: Incoming,
    parser: Parser,
    messages: VecDeque<Message>,
    /// The time when data last arrived.
    last_data_at: Instant,
    /// The number and the node, which acknowledgements need. `None` until the server has sent the number.
    holder: Option<Arc<Holder>>,
    /// The history of the events on this connection.
    history: Option<HistoryId>,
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

/// Returns the parameters that name the subscription and select its events.
fn query(request: &SubscribeRequest) -> String {
    let SubscribeRequest { name, filter, .. } = request;
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(name.iter().map(|name| ("subscription", name)));
    write_filter(&mut query, filter);
    query.finish()
}

impl Subscriber {
    pub(super) fn new(client: Client, request: SubscribeRequest) -> Self {
        let (last, backoff) = (request.last_sequence.map(Seq::get), client.backoff(client.seed));
        let ack_backoff = client.backoff(client.seed ^ 1);
        Self {
            route: Route::new(&client),
            idle: IdleWatch::new(),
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
            ack_backoff,
            has_connected: false,
            has_position: false,
            is_disconnected: false,
            backoff,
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
                    self.route.handle_success();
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
        let gap = self.missed.as_ref().filter(|missed| missed.covers(sequence));
        let is_end = |missed: &Missed| missed.is_complete() && self.returned <= Some(sequence);
        let sequence = match gap.map(|missed| (is_end(missed), missed.resume_after())) {
            None => sequence,
            Some((true, resume_after)) => resume_after,
            Some((false, _)) => {
                self.processed = Some(sequence);
                return Ok(());
            }
        };
        self.processed = Some(sequence);
        let in_history = self.connection.as_ref().filter(|connection| connection.history == self.history);
        // Events keep arriving while the server asks for a pause, and one later acknowledgement covers them.
        let can_send = self.retry_ack_at.is_none() || self.route.pause().is_zero();
        let Some(connection) = in_history.and_then(Connection::number).filter(|_| can_send) else {
            self.retry_ack_at = Some(Instant::now() + self.ack_backoff.next());
            return Ok(());
        };
        let answer = self.client.acknowledge_at(self.route.node(), name, connection, sequence);
        match self.route.attempt(answer).await {
            Ok(()) => {
                self.ack_backoff.reset();
                self.retry_ack_at = None;
            }
            Err(error) if self.client.can_retry(&error) || error.is_unknown() => {
                self.retry_ack_at = Some(Instant::now() + self.ack_backoff.next());
                if self.client.nodes.are_several() && error.is_node_failure() {
                    self.disconnect(&error);
                    self.route.move_on();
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
        (self.fetches_missed, self.missed) = (false, None);
        if !self.client.nodes.are_several() {
            let connection = self.connection.as_ref().filter(|connection| connection.history == self.history);
            let open = self.request.name.as_ref().zip(connection.and_then(Connection::number));
            let Some(((name, number), sequence)) = open.zip(self.unconfirmed()) else { return Ok(()) };
            let answer = self.client.acknowledge(name, number, sequence).await;
            return answer.or_else(|error| if error.is_temporary_answer() { Err(error) } else { Ok(()) });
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
        timeout(REPEAT_FOR, confirm).await.map_err(|_| no_answer())?
    }

    /// Returns the number of the current connection, for [`Client::acknowledge`]. `None` without a connection
    /// or a durable subscription.
    #[must_use]
    pub fn connection(&self) -> Option<u64> {
        self.connection.as_ref()?.number()
    }

    /// Prepares the next attempt after a failure, or returns the error if it is final.
    async fn recover(&mut self, error: ClientError) -> Result<(), ClientError> {
        let was_connected = self.connection.take().is_some();
        if was_connected && matches!(error, ClientError::Ended) && self.abandoned.take() {
            // Stay at this node, because it knows whether the subscription was removed.
            self.may_be_removed = true;
            self.disconnect(&"an earlier attempt to connect may have ended this connection");
        } else if self.client.can_retry(&error) {
            self.disconnect(&error);
            self.route.move_on();
        } else {
            return Err(error);
        }
        self.backoff.pause().await;
        Ok(())
    }

    fn disconnect(&mut self, reason: &dyn std::fmt::Display) {
        self.connection = None;
        let has_several = self.client.nodes.are_several();
        // Log only the first failure since the last message arrived.
        if !std::mem::replace(&mut self.is_disconnected, true) {
            let node = if has_several { format!("{}: ", self.route.name()) } else { String::new() };
            tracing::warn!("reconnecting: {node}{reason}");
        }
        // The pages of a node that is behind end early, which would skip the rest of the gap. So subscribe
        // after the last fetched event, and let the next node report its own gap.
        if has_several && self.missed.take_if(|missed| !missed.is_complete()).is_some() {
            self.has_connected = false;
        }
    }

    /// Returns the next result from the connection. `None` if the caller has to call again.
    async fn receive(&mut self) -> Result<Option<Received>, ClientError> {
        if self.missed.as_ref().is_some_and(|missed| !missed.is_complete()) {
            return self.next_missed().await;
        }
        if self.connection.is_none() {
            self.connection = Some(self.connect().await?);
        }
        let Some(connection) = &mut self.connection else { return Ok(None) };
        let Some(message) = connection.messages.pop_front() else {
            return self.wait_for_messages().await.map(|()| None);
        };
        // The gap for a position of another history precedes all other messages with a number. Until one of
        // them arrives, the next connection has to name the old history again.
        if message.id.is_some() || message.event == "strandline.awaiting_ack" {
            (self.history, self.has_position) = (connection.history, true);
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
            node = self.idle.better_node(&self.client, self.route.node()) => {
                self.disconnect(&"the node is not ready");
                self.route.move_to(node);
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
            self.backoff.set_first(Duration::from_millis(retry));
        }
        if !messages.is_empty() {
            (self.is_disconnected, self.idle) = (false, IdleWatch::new());
            self.backoff.reset();
        }
        connection.messages.extend(messages);
        Ok(())
    }

    /// Returns the next event of a gap. `None` if the caller has to call again.
    async fn next_missed(&mut self) -> Result<Option<Received>, ClientError> {
        let Some(missed) = &mut self.missed else { return Ok(None) };
        let next = missed.next(&self.client, &mut self.route, self.history).await?;
        self.is_disconnected = false;
        self.backoff.reset();
        match &next {
            Some(Received::Event { sequence, .. }) => self.last = Some(*sequence),
            // The journal was replaced. Connect again, because the server then reports a gap with the
            // position to continue from.
            Some(Received::Gap(gap)) if gap.reason == "past_end" => {
                (self.missed, self.connection) = (None, None);
                return Ok(None);
            }
            Some(Received::Gap(gap)) => self.last = Some(gap.resume_after),
            _ => {
                self.last = Some(missed.resume_after());
                if self.processed >= self.returned {
                    // The caller has acknowledged all events of the gap, so acknowledge the gap now.
                    (self.processed, self.retry_ack_at) = (self.last, Some(Instant::now()));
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
        self.processed.filter(|_| self.retry_ack_at.is_some())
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
    fn take_gap(&mut self, GapDocument { mut gap, missed_after }: GapDocument) -> Option<Received> {
        let filter = self.request.filter.clone();
        (self.retry_ack_at, self.missed) = (None, None);
        if self.fetches_missed && gap.events.is_some() {
            self.missed = Some(Missed::new(gap, self.last, filter));
            return None;
        }
        if gap.reason == "past_end" {
            (self.processed, self.has_old_numbers) = (None, true);
        }
        if let Some(after) = missed_after.filter(|_| self.fetches_missed) {
            // The gap comes first, because the events can have numbers that the caller knows.
            self.missed = Some(Missed::new(Gap { from: after, ..gap.clone() }, Some(after), filter));
            gap.resume_after = after;
        }
        // Continue after the gap, even if its end is lower than the last position. This happens if the journal
        // was deleted, because its numbers then start again.
        self.last = Some(gap.resume_after);
        Some(Received::Gap(gap))
    }

    /// Returns the parameter that names the last received event. If the server's journal ends before this
    /// event, the server knows that the client followed another journal.
    fn received_parameter(&self) -> String {
        let received = self.last.filter(|_| self.has_connected && self.request.name.is_some());
        received.map(|received| format!("&delivered={received}")).unwrap_or_default()
    }

    async fn connect(&mut self) -> Result<Connection, ClientError> {
        let node = self.route.node();
        if let Some(name) = self.request.name.as_ref().filter(|_| self.client.nodes.are_several()) {
            if self.may_be_removed {
                // Connecting would create a removed subscription again.
                let exists = self.route.attempt(self.client.has_subscription(node, name)).await?;
                self.may_be_removed = false;
                if !exists {
                    return Err(ClientError::Ended);
                }
            }
            self.abandoned.begin(&self.client, node);
        }
        let mut connection = self.open_stream(node).await;
        let is_unchecked = self.history.is_some() && connection.as_ref().is_ok_and(|it| it.history.is_none());
        if is_unchecked && self.request.name.is_some() {
            // The numbers come from a server that ran alone. A node cannot tell whether its cluster has the same
            // events under them, so continue at the position that the cluster has stored.
            (self.history, self.last, self.returned, self.processed) = (None, None, None, None);
            (self.retry_ack_at, self.missed, self.has_old_numbers) = (None, None, true);
            connection = self.open_stream(node).await;
        }
        self.abandoned.end(&self.client, connection.as_ref().is_err_and(ClientError::may_take_effect));
        self.idle = IdleWatch::new();
        connection
    }

    async fn open_stream(&mut self, node: usize) -> Result<Connection, ClientError> {
        let mut path = format!("/v1/events?{}{}", query(&self.request), self.received_parameter());
        let is_durable = self.request.name.is_some();
        // The server has stored the position of a durable subscriber, unless an acknowledgement was lost.
        let processed = if is_durable && self.has_connected { self.unconfirmed() } else { self.last };
        // For a durable subscription, the header `Last-Event-ID` only reports what was received. The query
        // contains the position.
        if let Some(processed) = processed.filter(|_| is_durable) {
            path += &format!("&last_sequence={processed}");
        }
        let mut head = self.client.request_in(node, self.history, &path);
        if let Some(last) = self.last.filter(|_| !is_durable) {
            let id = if last == 0 && self.has_position { BEFORE_FIRST.into() } else { last.to_string() };
            head = head.header("last-event-id", id);
        }
        let response = self.route.attempt(self.client.stream(node, head)).await?;
        let content_type =
            response.headers().get(CONTENT_TYPE).map(HeaderValue::as_bytes).unwrap_or_default();
        let media_type = content_type.split(|byte| *byte == b';').next().unwrap_or_default();
        let is_stream = media_type.trim_ascii().eq_ignore_ascii_case(b"text/event-stream");
        let history = crate::history::read(response.headers());
        let (status, body) = (response.status(), response.into_body());
        if status == StatusCode::OK {
            if !is_stream {
                return Err(ClientError::Answer("it is not a stream of events".into()));
            }
            self.has_connected = true;
            self.history = self.history.or(history);
            return Ok(Connection {
                body,
                parser: Parser::default(),
                messages: VecDeque::new(),
                last_data_at: Instant::now(),
                holder: None,
                history,
            });
        }
        let body = in_time(Limited::new(body, ANSWER_BYTES_MAX).collect()).await?;
        Err(refused(status, &body.map(|body| body.to_bytes()).unwrap_or_default()))
    }
}

impl Connection {
    fn number(&self) -> Option<u64> {
        self.holder.as_ref().map(|holder| holder.connection)
    }

    /// Waits for the next bytes and returns the messages that they complete.
    async fn read(&mut self) -> Result<Vec<Message>, ClientError> {
        let silent = |_| {
            std::io::Error::new(std::io::ErrorKind::TimedOut, "the server sent nothing, not even a heartbeat")
        };
        let frame = timeout_at(self.last_data_at + SILENCE_MAX, self.body.frame()).await.map_err(silent)?;
        self.last_data_at = Instant::now();
        match frame {
            Some(frame) => match frame?.into_data() {
                Ok(bytes) => Ok(self.parser.feed(&bytes)?),
                Err(_) => Ok(Vec::new()),
            },
            None => Err(ClientError::Connection(std::io::Error::new(
                std::io::ErrorKind::UnexpectedEof,
                "the server ended the stream",
            ))),
        }
    }
}
