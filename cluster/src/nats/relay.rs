//! Copies the events of a journal into a stream, each once and in order.

use std::time::Duration;

use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::{self, stream};
use async_nats::{ConnectOptions, HeaderMap};
use bytes::Bytes;
use strandline_core::Seq;

use super::{NatsError, TIMEOUT, connect_client, get_or_create};

/// The time before the next attempt if the stream accepts no events.
const RETRY: Duration = Duration::from_millis(500);
/// The space for the headers of a message, in bytes.
const HEADERS_MAX: usize = 8 << 10;

/// Copies events into a stream. The number of an event is its number in the stream. So the last number of the
/// stream shows where to continue, and no event is copied twice, even by two relays at the same time.
pub struct Relay {
    context: jetstream::Context,
    stream: stream::Stream,
    subject: String,
    next: Seq,
}

/// An event for the stream.
#[derive(Clone, Debug)]
pub struct RelayedEvent {
    /// The number of the event.
    pub number: Seq,
    /// The headers of the message.
    pub headers: HeaderMap,
    /// The payload.
    pub payload: Bytes,
}

impl Relay {
    /// Opens the stream `name`, or creates one for events from `first` on. A new stream stores each event on
    /// `replicas` servers, and gets the events under the subject `name`.
    ///
    /// # Errors
    /// Returns a [`NatsError`] if no server answers, or the stream cannot be opened.
    pub async fn open(
        servers: &str,
        options: ConnectOptions,
        (name, replicas): (&str, usize),
        first: Seq,
    ) -> Result<Self, NatsError> {
        let client = connect_client(servers, options).await?;
        let mut context = jetstream::new(client);
        context.set_timeout(TIMEOUT);
        let config = stream::Config {
            name: name.to_owned(),
            num_replicas: replicas,
            first_sequence: (first > Seq::new(1)).then_some(first.get()),
            ..stream::Config::default()
        };
        let stream = get_or_create(&context, name, &config).await?;
        let subject = match &stream.cached_info().config.subjects[..] {
            [subject] if !subject.contains(['*', '>']) => subject.clone(),
            _ => {
                let why = "it needs exactly one subject, without wildcards; choose another stream";
                return Err(NatsError::Stream { name: name.into(), why: why.into() });
            }
        };
        let next = Seq::new(stream.cached_info().state.last_sequence).next();
        Ok(Self { context, stream, subject, next })
    }

    /// Returns the number of the next event.
    #[must_use]
    pub const fn next(&self) -> Seq {
        self.next
    }

    /// Returns the payload of the last event in the stream. `None` if the stream has no events.
    ///
    /// # Errors
    /// Returns a [`NatsError`] if the event cannot be read.
    pub async fn last(&self) -> Result<Option<Bytes>, NatsError> {
        Ok(self.event(self.next.previous()).await?.map(|event| event.payload))
    }

    /// Returns an event that the stream had when it was opened. `None` if it did not have this one.
    ///
    /// # Errors
    /// Returns a [`NatsError`] if the event cannot be read.
    pub async fn event(&self, number: Seq) -> Result<Option<RelayedEvent>, NatsError> {
        let info = self.stream.cached_info();
        if info.state.messages == 0 || number.get() < info.state.first_sequence {
            return Ok(None);
        }
        match self.stream.get_raw_message(number.get()).await {
            Ok(message) => {
                Ok(Some(RelayedEvent { number, headers: message.headers, payload: message.payload }))
            }
            Err(error) => Err(NatsError::Stream {
                name: info.config.name.as_str().into(),
                why: error.to_string().into(),
            }),
        }
    }

    /// Copies events. Waits until the stream has all of them, also while it accepts none.
    ///
    /// # Errors
    /// Returns [`NatsError::TooLong`] if an event is longer than the servers accept. All events before it are copied.
    pub async fn copy(&mut self, events: &[RelayedEvent]) -> Result<(), NatsError> {
        let max = self.context.client().max_payload();
        let too_long = events.iter().position(|event| event.payload.len() + HEADERS_MAX > max);
        let (events, rest) = events.split_at(too_long.unwrap_or(events.len()));
        self.copy_all(events).await?;
        match rest.first() {
            Some(event) => Err(NatsError::TooLong { event: event.number, found: event.payload.len(), max }),
            None => Ok(()),
        }
    }

    async fn copy_all(&mut self, events: &[RelayedEvent]) -> Result<(), NatsError> {
        while let Some(rest) = events.iter().position(|event| event.number >= self.next) {
            let rest = &events[rest..];
            let Err(error) = self.try_copy(rest).await else { break };
            tracing::warn!("event {} cannot be copied, trying again: {error}", self.next);
            tokio::time::sleep(RETRY).await;
            // The stream may have got some of the events without an answer, or from another relay.
            let Ok(info) = self.stream.get_info().await else { continue };
            let end = Seq::new(info.state.last_sequence).next();
            let other = |event| NatsError::OtherMessage { stream: info.config.name.as_str().into(), event };
            if end < self.next {
                return Err(other(end));
            }
            let copied = self.next..end;
            for event in rest.iter().filter(|event| copied.contains(&event.number)) {
                let Ok(message) = self.stream.get_raw_message(event.number.get()).await else { break };
                if message.payload != event.payload {
                    return Err(other(event.number));
                }
                self.next = event.number.next();
            }
        }
        Ok(())
    }

    async fn try_copy(&mut self, events: &[RelayedEvent]) -> Result<(), async_nats::Error> {
        let mut answers = Vec::with_capacity(events.len());
        for RelayedEvent { number, headers, payload } in events {
            let message = PublishMessage::build().payload(payload.clone()).headers(headers.clone());
            let message = message.expected_last_sequence(number.previous().get());
            answers.push(self.context.send_publish(self.subject.clone(), message).await?);
        }
        for (answer, event) in answers.into_iter().zip(events) {
            answer.await?;
            self.next = event.number.next();
        }
        Ok(())
    }
}
