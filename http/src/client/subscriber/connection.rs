//! Opens the stream of a subscriber at its position, and reads the messages from it.

use std::collections::VecDeque;
use std::sync::Arc;

use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use strandline::bus::SubscribeRequest;
use strandline_core::storage::HistoryId;
use tokio::time::{Instant, timeout_at};

use super::{SILENCE_MAX, Subscriber};
use crate::client::ClientError;
use crate::client::nodes::Holder;
use crate::client::sse::{Message, Parser};
use crate::parameters::write_filter;
use crate::stream::message::BEFORE_FIRST;

/// An open stream of events.
#[derive(Debug)]
pub(super) struct OpenStream {
    body: Incoming,
    pub(super) parser: Parser,
    pub(super) messages: VecDeque<Message>,
    /// The time when data last arrived.
    pub(super) last_data_at: Instant,
    /// The number and the node, which acknowledgements need. `None` until the server has sent the number.
    pub(super) holder: Option<Arc<Holder>>,
    /// The history of the events on this connection.
    pub(super) history: Option<HistoryId>,
    /// The failure of a read ahead, which the next read returns.
    failure: Option<ClientError>,
}

impl OpenStream {
    pub(super) fn number(&self) -> Option<u64> {
        self.holder.as_ref().map(|holder| holder.connection)
    }

    /// Waits for the next bytes and returns the messages that they complete.
    pub(super) async fn read(&mut self) -> Result<Vec<Message>, ClientError> {
        if let Some(failure) = self.failure.take() {
            return Err(failure);
        }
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

impl Subscriber {
    /// Waits until `deadline` for the next message. Returns whether [`recv`](Self::recv) will return a new event at
    /// once, whose acknowledgement can cover the earlier ones.
    pub async fn has_event_by(&mut self, deadline: Instant) -> bool {
        if self.is_fetching() {
            return false;
        }
        let Some(connection) = &mut self.connection else { return false };
        while connection.messages.is_empty() && connection.failure.is_none() {
            match timeout_at(deadline, connection.read()).await {
                Ok(Ok(messages)) => connection.messages.extend(messages),
                Ok(Err(failure)) => connection.failure = Some(failure),
                Err(_) => break,
            }
        }

        let Some(Message { event, id: Some(id), .. }) = connection.messages.front() else { return false };
        let is_event = !event.is_empty() && !event.starts_with("strandline.");
        is_event && id.parse().ok() > self.last
    }

    /// Returns the parameter that names the last received event. If the server's journal ends before this
    /// event, the server knows that the client followed another journal.
    fn received_parameter(&self) -> String {
        let is_durable = self.request.name.is_some();
        match self.last {
            Some(received) if self.has_connected && is_durable => format!("&delivered={received}"),
            _ => String::new(),
        }
    }

    pub(super) async fn connect(&mut self) -> Result<OpenStream, ClientError> {
        let node = self.route.node();
        if let Some(name) = &self.request.name
            && self.client.nodes.are_several()
        {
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
        let is_unchecked =
            self.history.is_some() && connection.as_ref().is_ok_and(|opened| opened.history.is_none());
        if is_unchecked && self.request.name.is_some() {
            // The numbers come from a server that ran alone. A node cannot tell whether its cluster has the same
            // events under them, so continue at the position that the cluster has stored.
            self.history = None;
            self.last = None;
            self.returned = None;
            self.processed = None;
            self.retry_ack_at = None;
            self.missed = None;
            self.has_old_numbers = true;
            connection = self.open_stream(node).await;
        }

        let may_take_effect = connection.as_ref().is_err_and(ClientError::may_take_effect);
        self.abandoned.end(&self.client, may_take_effect);
        connection
    }

    async fn open_stream(&mut self, node: usize) -> Result<OpenStream, ClientError> {
        let mut path = format!("/v1/events?{}{}", query(&self.request), self.received_parameter());
        let is_durable = self.request.name.is_some();
        // The server has stored the position of a durable subscriber, unless an acknowledgement was lost.
        let processed = if is_durable && self.has_connected { self.unconfirmed() } else { self.last };
        // For a durable subscription, the header `Last-Event-ID` only reports what was received. The query
        // contains the position.
        if is_durable && let Some(processed) = processed {
            path += &format!("&last_sequence={processed}");
        }
        let mut head = self.client.request_in(node, self.history, &path);
        if !is_durable && let Some(last) = self.last {
            let id = if last == 0 && self.has_position { BEFORE_FIRST.into() } else { last.to_string() };
            head = head.header("last-event-id", id);
        }

        let response = self.route.attempt(self.client.stream(node, head)).await?;
        let history = crate::history::read(response.headers());
        self.has_connected = true;
        self.history = self.history.or(history);
        Ok(OpenStream {
            body: response.into_body(),
            parser: Parser::default(),
            messages: VecDeque::new(),
            last_data_at: Instant::now(),
            holder: None,
            history,
            failure: None,
        })
    }
}

/// Returns the parameters that name the subscription and select its events.
fn query(request: &SubscribeRequest) -> String {
    let SubscribeRequest { name, filter, .. } = request;
    let mut query = form_urlencoded::Serializer::new(String::new());
    query.extend_pairs(name.iter().map(|name| ("subscription", name)));
    write_filter(&mut query, filter);
    query.finish()
}
